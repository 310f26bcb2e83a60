"""Jobs, their handles and their workers, on a real node."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest

import flo.sync
from flo import (
    App,
    ConflictError,
    NonRetryableError,
    NotFoundError,
    PutOptions,
    RequestTimeoutError,
    ValidationError,
)
from flo.functions._runtime.worker import presence as _presence
from flo.functions._store import leases
from tests.integration.functions.kit import error_of, in_state
from tests.support.editions import both_editions
from tests.support.waiting import until


@dataclass
class Order:
    id: str
    amount: int


async def double(order: Order) -> Order:
    return Order(order.id, 2 * order.amount)


@both_editions
async def test_a_key_is_one_run_however_the_function_is_named(node, client, app):
    job = app.function(spread=True)(double)
    first = await client.start(job, Order("7", 1), key="k")
    again = await client.start("double", {"id": "8", "amount": 5}, key="k")
    assert (first.id, first.existed, again.existed) == (again.id, False, True)
    with pytest.raises(TimeoutError, match="continues"):
        await first.result("10ms")
    node.serve(app)
    assert await first.result() == Order("7", 2)
    assert await again.result() == {"id": "7", "amount": 2}
    with pytest.raises(ConflictError):
        await first.send("late")


@pytest.mark.parametrize(("edition", "attempts"), [(1, 1), (2, 20)])
async def test_bad_input_is_told_to_the_caller(node, client, app, attempts):
    job = app.function(backoff=0)(double)
    no_json = app.function(name="no_json")(lambda: {"a": [object()]})
    large = app.function(name="large")(lambda: "x" * (8 << 20))
    with pytest.raises(NotFoundError, match="'double' is not defined"):
        await client.start("double")
    with pytest.raises(ValidationError, match=r"input of double at \$.amount: expected int"):
        await client.start(job, Order("7", "1"))
    with pytest.raises(ValidationError, match=r"@app\.function"):
        await client.start(double, Order("7", 1))
    with pytest.raises(ValidationError, match="not a run id"):
        client.runs.get("7")
    for wrong in ({"delay": -1}, {"priority": 256}, {"key": ""}, {"labels": {"a": []}}):
        with pytest.raises(ValidationError, match=next(iter(wrong))):
            await client.start(job, Order("7", 1), **wrong)
    node.serve(app)
    await client.call(job, Order("7", 1))
    run = await client.start("double", {"id": "7"})
    assert "$.amount: this field of Order is missing" in await error_of(run)
    assert (await run.status()).attempt == attempts
    assert "$.a[0]: expected plain JSON" in await error_of(await client.start(no_json))
    assert "8388610 bytes: at most 8388608" in await error_of(await client.start(large))


@pytest.mark.parametrize(("edition", "default"), [(1, 3), (2, 20)])
async def test_each_kind_of_failure_uses_its_attempts(node, client, app, default):
    async def hangs():
        await asyncio.Event().wait()

    async def cancels():
        raise asyncio.CancelledError

    def refuses():
        raise NonRetryableError("no")

    cases = [
        (lambda: 1 / 0, "ZeroDivisionError", default),
        (lambda: next(iter(())), "StopIteration", default),
        (lambda: sys.exit(3), "SystemExit: 3", default),
        (hangs, "timeout of 0.01 s", default),
        (cancels, "CancelledError", default),
        (refuses, "NonRetryableError: no", 1),
    ]
    for code, text, _ in cases:
        app.function(name=text, backoff=0, timeout="10ms" if code is hangs else None)(code)
    node.serve(app)
    for _, text, attempts in cases:
        run = await client.start(app.functions[text])
        assert text in await error_of(run)
        assert (await run.status()).attempt == attempts


async def test_a_worker_keeps_to_its_concurrency_and_returns_the_surplus(node, client, app):
    running, most, go = set(), [], asyncio.Event()

    @app.function(spread=True, attempts=1)
    async def job(number: int) -> int:
        running.add(number)
        most.append(len(running))
        await go.wait()
        running.remove(number)
        return number

    runs = await asyncio.gather(*(client.start(job, number) for number in range(40)))
    node.serve(app, concurrency=3)
    while len(await client.runs.list(job, states=["running"])) != 3:  # noqa: ASYNC110
        await asyncio.sleep(0.02)
    go.set()
    assert [await run.result() for run in runs] == list(range(40))
    assert (max(most), len(most)) == (3, 40)
    listed = await client.runs.list()
    assert {each.id for each in listed} == {run.id for run in runs}
    times = [each.created_ms for each in await client.runs.list(limit=7)]
    assert times == sorted((each.created_ms for each in listed), reverse=True)[:7]
    assert [each.counts["completed"] for each in await client.runs.functions()] == [40]


async def test_priority_delay_labels_and_pause_decide_what_is_taken(node, client, app):
    done = []
    job = app.function(name="job")(lambda name: done.append(name))
    await client.start(job, "late", delay="1h")
    await client.start(job, "usual")
    await client.start(job, "urgent", priority=200)
    labelled = await client.start(job, "gpu", labels={"gpus": 2})
    paused = await client.start(job, "paused")
    await paused.pause()
    node.serve(app, concurrency=1)
    await node.clock.advance("2h")
    assert done == ["urgent", "usual", "late"]
    await paused.resume()
    await paused.result()
    async with client.new_worker(app, labels={"gpus": 2.0, "zone": "a"}) as worker:
        working = asyncio.create_task(worker.start())
        await labelled.result()
    await working


async def test_a_lease_outlasts_jumps_and_a_cancel_interrupts(node, client, app, monkeypatch):
    monkeypatch.setattr(leases, "_TOUCH_EVERY_S_MAX", 0.02)
    ended = asyncio.Event()

    @app.function(lease="2m")
    async def job() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    node.serve(app)
    run = await client.start(job)
    await in_state(run, "running")
    for _ in range(3):
        await node.clock.jump("1d")
    with pytest.raises(TimeoutError, match=run.id):
        await node.clock.advance("1s", timeout="10ms")
    assert ((await run.status()).attempt, ended.is_set()) == (1, False)
    assert await run.cancel("enough")
    await ended.wait()
    assert await error_of(run) == "enough"


async def test_a_cancelled_worker_gives_its_runs_back(client, app):
    @app.function(attempts=1, lease="1h")
    async def job() -> None:
        working.cancel()
        await asyncio.Event().wait()

    run = await client.start(job)
    working = asyncio.create_task(client.new_worker(app).start())
    await asyncio.wait([working])
    assert (await in_state(run, "ready")).status.failures == 0


async def test_a_worker_registers_again_and_stops_when_drained(client, app, monkeypatch):
    monkeypatch.setattr(_presence, "HEARTBEAT_S", 0.01)
    app.function(double)

    async def listed() -> None:
        while not (await client.worker.list()).workers:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    working = asyncio.create_task(client.new_worker(app, worker_id="w").start())
    await listed()
    await client.worker.deregister("w")
    await listed()
    await client.worker.drain("w")
    await working
    assert not (await client.worker.list()).workers


async def test_a_worker_warns_once_of_each_outage(node, app, caplog, monkeypatch):
    outage, send = [False, True, True, False, True, True], _presence.LocalWorkerRegistration._send

    async def failing(presence, body):
        if outage and outage.pop():
            raise RequestTimeoutError("no answer")
        return await send(presence, body)

    monkeypatch.setattr(_presence, "HEARTBEAT_S", 0.01)
    monkeypatch.setattr(_presence.LocalWorkerRegistration, "_send", failing)
    app.function(double)
    node.serve(app)
    await until(lambda: not outage)
    assert caplog.text.count("could not send a heartbeat") == 2


async def test_a_bad_label_is_refused_in_plain_words(client):
    with pytest.raises(ValidationError, match=r"^labels: [a-z]"):
        await client.start("double", labels={"gpu": "x" * 300})


async def test_a_worker_says_once_what_its_code_lacks(node, client, app, caplog, monkeypatch):
    monkeypatch.setattr(_presence, "WARN_EVERY_S", 0.01)
    new = App(edition=2)
    app.function(name="job")(lambda: "old")
    runs = [
        await client.start(new.function(name="job", version=2)(lambda: "new")),
        await client.start(new.function(name="other")(lambda: "new")),
    ]
    await client.start(App("foreign", edition=2).function(name="foreign")(lambda: None))
    node.serve(app)
    await until(lambda: "version 2 of 'job'" in caplog.text and "'other'" in caplog.text)
    await node.clock.advance("1h")
    assert caplog.text.count("runs need") == 2
    node.serve(new)
    assert [await run.result() for run in runs] == ["new", "new"]


async def test_the_outbox_of_a_transaction_leaves_only_with_its_commit(node, client, app):
    job = app.function(double)
    await client.kv.put("old", b"1")
    async with await client.kv.begin("a") as txn:
        txn.outbox.kv.incr("count")
        with pytest.raises(ValidationError, match="condition"):
            txn.outbox.kv.put("k", b"", PutOptions(cas_version=1))
        txn.outbox.kv.put("k", bytes(700_000))
        with pytest.raises(ValidationError, match="several transactions"):
            txn.outbox.kv.put("k", bytes(700_000))
    with pytest.raises(NotFoundError, match="'unknown' is not defined"):
        async with client.kv.transaction("a") as txn:
            txn.outbox.start("unknown")
    async with client.kv.transaction("a") as txn:
        await txn.put("a", b"1")
        txn.outbox.kv.incr("count")
        txn.outbox.kv.delete("old")
        txn.outbox.queue.enqueue("mail", "hello")
        txn.outbox.stream.append("events", {"a": 1})
        run_id = txn.outbox.start(job, Order("7", 2), key="7")
    node.serve(app)
    assert await client.runs.get(run_id, job).result() == Order("7", 4)
    await node.clock.advance(0)
    assert (await client.kv.counter("count"), await client.kv.get("old")) == (1, None)
    assert [m.payload for m in (await client.queue.dequeue("mail", 9)).messages] == [b"hello"]
    assert [r.payload for r in (await client.stream.read("events")).records] == [b'{"a":1}']


@both_editions
async def test_a_blocking_program_has_it_all(node, app):
    job, threads = app.function(double), set()

    @app.function
    def flow(ctx: flo.sync.Context, order: Order) -> list[int]:
        threads.add(threading.current_thread().name)
        ctx.sleep_until(ctx.now())
        ctx.outbox.kv.incr("flows")
        ctx.send(ctx.run_id, "own", 3)
        orders = ctx.map(job, [ctx.call(job, order), ctx.step(double, order)])
        answer = ctx.first(lambda: ctx.sleep("1d"), lambda: ctx.receive("answer", int))
        ctx.checkpoint()
        return [each.amount for each in orders] + [answer, ctx.receive("own", int)]

    def program():
        with flo.sync.FloClient(node.endpoint) as client, ThreadPoolExecutor() as pool:
            with client.new_worker(app, concurrency=1) as worker:
                working = pool.submit(worker.run)
                run = client.start(flow, Order("7", 1))
                run.send("answer", 9)
                assert run.result(30) == [4, 4, 9, 3]
            working.result()

    await asyncio.to_thread(program)
    await node.clock.advance(0)
    assert await node.client().kv.counter("flows") == 1
    assert all(name.startswith("flo function") for name in threads)
