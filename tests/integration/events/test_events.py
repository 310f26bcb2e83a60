"""Events through the public API: triggers, waits and cancel_on."""

import asyncio
import json
from dataclasses import dataclass

import pytest

import flo.sync
from cluster.engine.host.inline import was_busy
from cluster.testing import ClockedNode
from flo import App, Context, FloError, NonRetryableError, StepError
from flo.functions._history.reasons import reasons
from flo.functions._store import system_keys as _system
from flo.wire.messages.run import FunctionDefine, FunctionList, RunGet, RunStart
from flo.wire.messages.run_ids import parse_id
from flo.wire.messages.stream import StreamAppend
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state
from tests.support.editions import both_editions


@dataclass
class Order:
    id: int
    amount: int = 0


async def result_of(client, run_id):
    return await client.runs.get(run_id).result(PATIENCE_S)


async def stored(client):
    return [json.loads(each.payload) for each in (await client.stream.read("@events")).records]


@both_editions
async def test_an_event_starts_each_function_that_it_fits_once(node, client, app):
    @app.function(on=["order.placed", "order.*"], backoff=0)
    async def fulfil(order: Order) -> int:
        return order.amount

    @app.function(on="*.placed")
    def count() -> str:
        return "counted"

    assert (await client.emit("order.placed", Order(1))).runs == {}, "nobody has announced yet"
    await node.serve(app).announce()
    first = await client.emit("order.placed", Order(7, 100), key="7")
    assert [await result_of(client, run) for run in first.runs.values()] == ["counted", 100]
    assert (await client.runs.get(first.runs["count"]).details()).labels == ()
    again = await client.emit("order.placed", Order(7, 5), key="7")
    assert (again.id, again.runs, again.existed) == (first.id, first.runs, True)
    other = await client.emit("order.paid", {"id": "seven"}, key="7")
    assert "expected int" in await error_of(client.runs.get(other.runs["fulfil"]))
    assert len(await client.runs.list()) == 3
    record = (await stored(client))[1]
    assert (record["id"], record["key"], record["data"]["amount"]) == (first.id, "7", 100)


async def test_a_key_is_kept_for_a_day_and_a_record_for_a_week(node, client):
    first = await client.emit("tick", key="k")
    await node.clock.advance("23h")
    assert (await client.emit("tick", key="k")).id == first.id
    await node.clock.advance("2h")
    assert (await client.emit("tick", key="k")).id != first.id
    await node.clock.advance("150h")
    assert len(await stored(client)) == 1


async def test_a_worker_withdraws_what_its_function_has_lost(client):
    async def announce(**options):
        app = App(edition=2)
        app.function(name="f", **options)(lambda: None)
        await client.new_worker(app).announce()

    await announce(on="a", every="1h")
    assert list((await client.emit("a")).runs) == ["f"]
    assert len(await client.schedules.list()) == 1
    await announce(on="b")
    assert [list((await client.emit(name)).runs) for name in "ab"] == [[], ["f"]]
    assert await client.schedules.list() == []
    await announce()
    assert (await client.emit("b")).runs == {}


@pytest.mark.parametrize(("edition", "owner_check"), [(1, []), (2, [FunctionList])])
async def test_a_plain_function_needs_no_new_request(client, app, monkeypatch, owner_check):
    plain, gateway, sent = app.function(name="f")(lambda: None), client.runs._gateway, []
    for name in ("ask", "write"):
        real = getattr(gateway, name)
        monkeypatch.setattr(gateway, name, lambda *a, real=real: sent.append(a[0]) or real(*a))
    await client.new_worker(app).announce()
    await client.start(plain)
    await client.start("f")
    assert list(map(type, sent)) == [*owner_check, FunctionDefine, RunStart, RunStart]


async def test_a_refused_emit_puts_no_mark_on_later_starts(client, app, monkeypatch):
    """Before the upgrade a mark counts as a label, so no worker would take the run."""

    async def refuse(*_):
        raise FloError("this is available after the upgrade")

    app.function(name="f")(lambda: None)
    await client.new_worker(app).announce()
    monkeypatch.setattr(_system, "commit", refuse)
    with pytest.raises(FloError, match="upgrade"):
        await client.emit("a")
    gateway, run = client.runs._gateway, await client.start("f")
    body = RunGet(gateway.namespace, parse_id(run.id), whole=True)
    assert (await gateway.ask(body, gateway.home(b"f"))).labels == ()


async def test_a_schedule_of_the_decorator_runs_with_the_moved_clock(node, app):
    ticks = []
    app.function(name="tick", every="1h")(lambda: ticks.append(1))
    node.serve(app)
    await node.clock.advance("3h")
    assert len(ticks) == 3


async def test_a_wait_gets_the_next_event_with_its_value(node, client, app):
    @app.function
    async def paid(ctx: Context, order: int) -> int:
        found = await ctx.wait_for("paid", Order, match={"id": order}, timeout="1d", default=None)
        return -1 if found is None else found.amount

    node.serve(app)
    await client.emit("paid", Order(1, 5))
    runs = [await client.start(paid, order) for order in (1, 1, 2)]
    details = [await in_state(run, "waiting") for run in runs]
    assert "the event 'paid' with id=1" in reasons(details[0])[0]
    for data in ({"id": "1"}, None, Order(1, 10), Order(1, 20)):
        await client.emit("paid", data)
    await node.clock.advance("23h")
    assert [(await run.details()).output for run in runs] == [b"10", b"10", None]
    await node.clock.advance("2h")
    assert await runs[2].result(PATIENCE_S) == -1


async def test_waits_end_with_the_first_match_or_fail_on_another_type(node, client, app):
    @app.function
    def blocking(ctx: flo.sync.Context) -> list[object]:
        first = ctx.wait_for("n", int)
        ctx.emit("got", first)
        try:
            return [first, ctx.wait_for("m", int)]
        except StepError as error:
            return [first, "expected int" in str(error)]

    node.serve(app)
    run = await client.start(blocking)
    await in_state(run, "waiting")
    await client.emit("n", 1)
    await client.emit("n", 2)
    await node.clock.advance(0)
    await client.emit("m", "text")
    assert await run.result(PATIENCE_S) == [1, True]


@both_editions
async def test_a_run_emits_once_and_misses_no_quick_answer(node, client, app):
    failures = [RuntimeError("crash")]

    @app.function(on="question")
    async def answer(ctx: Context, order: Order) -> None:
        await ctx.emit("answer", Order(order.id, 42))

    @app.function(backoff=0)
    async def ask(ctx: Context) -> tuple[str, int]:
        event = await ctx.emit("question", Order(1))
        found = await ctx.wait_for("answer", Order, match={"id": 1})
        if failures:
            raise failures.pop()
        return event, found.amount

    await node.serve(app).announce()
    run = await client.start(ask)
    event, amount = await run.result(PATIENCE_S)
    question, _ = await stored(client)
    assert (question["id"], question["source"], amount) == (event, run.id, 42)


async def test_an_event_cancels_the_runs_before_it_and_starts_its_own(node, client, app):
    @app.function(on="edited", cancel_on={"edited": "id", "closed": None})
    async def index(ctx: Context, order: Order) -> None:
        await ctx.sleep("1h")

    await node.serve(app).announce()
    orders = [Order(1), Order(2), Order(1), Order(1)]
    runs = [(await client.emit("edited", each)).runs["index"] for each in orders]
    await node.clock.advance(0)
    states = [(await client.runs.get(run).status()).state for run in runs]
    assert states == ["cancelled", "waiting", "cancelled", "waiting"]
    closed = await client.emit("closed")
    assert closed.id in await error_of(client.runs.get(runs[1]))


@pytest.mark.parametrize("by_name", [False, True])
async def test_an_event_before_a_start_never_cancels_it(node, client, app, by_name):
    @app.function(cancel_on="stop")
    async def work(ctx: Context) -> None:
        await ctx.sleep("1h")

    target = "work" if by_name else work

    async def restart(ctx: Context, pause: bool) -> str:
        await ctx.emit("stop")
        if pause:
            await ctx.sleep(0)
        return (await ctx.start(target)).id

    # In several partitions, so that the emit is a post on its way.
    restarts = [app.function(name=f"restart{at}")(restart) for at in range(4)]
    await node.serve(app).announce()

    async def check(run_id):
        await node.clock.advance(0)
        assert [each.id for each in await client.runs.list(work, states=["waiting"])] == [run_id]
        labels = (await client.runs._gateway.ask(*_whole(client, run_id))).labels
        last = (await client.stream.info("@events")).last_id
        assert labels == (b'@flo.after="%016x%016x"' % (last.timestamp_ms, last.sequence),)

    await client.emit("stop")
    await check((await client.start(target)).id)
    for at, each in enumerate(restarts):
        await check(await client.call(each, at % 2 == 1, timeout=PATIENCE_S))


@pytest.mark.parametrize("pause", [False, True])
async def test_a_start_waits_for_an_emit_that_is_slow(node, client, app, monkeypatch, pause):
    @app.function(cancel_on="stop")
    async def work(ctx: Context) -> None:
        await ctx.sleep("1h")

    @app.function
    async def restart(ctx: Context) -> str:
        await ctx.emit("stop")
        if pause:
            await ctx.sleep(0)
        return (await ctx.start(work)).id

    gateway, late = node.serve(app)._gateway, []
    write = gateway.write

    async def deliver(post):
        await asyncio.sleep(0.2)
        await write(post, gateway.home(b"@events"))

    def hold_back(body, slot):
        if held := [each for each in getattr(body, "posts", ()) if type(each) is StreamAppend]:
            late.append(asyncio.create_task(deliver(*held)))
            body = body._replace(posts=tuple(each for each in body.posts if each not in held))
        return write(body, slot)

    monkeypatch.setattr(gateway, "write", hold_back)
    run = client.runs.get(await client.call(restart, timeout=PATIENCE_S))
    await late[0]
    await node.clock.advance(0)
    assert (await run.status()).state == "waiting"


def _whole(client, run_id):
    run = client.runs.get(run_id)
    return RunGet(b"default", run._run, whole=True), run._slot


async def test_a_transaction_starts_behind_the_events_so_far(node, client, app):
    @app.function(cancel_on="stop")
    async def work() -> None:
        raise NonRetryableError("no worker serves it")

    await client.emit("stop")
    async with client.kv.transaction("{a}") as txn:
        run_id = txn.outbox.start(work)
    await node.clock.advance(0)
    assert (await client.runs._gateway.ask(*_whole(client, run_id))).labels
    await client.emit("stop")
    assert "cancelled by the event" in await error_of(client.runs.get(run_id))


async def test_events_go_on_after_bad_records_and_a_deleted_stream(node, client, app, caplog):
    app.function(name="echo", on="say")(lambda text: text)
    await node.serve(app).announce()
    bad = (b"", b"\xff", b"[]", b"[" * 100_000, b'{"id": "e", "name": "say", "time_ms": NaN}')
    await client.stream.append_batch("@events", bad)
    assert await result_of(client, (await client.emit("say", "a")).runs["echo"]) == "a"
    assert caplog.text.count("which is not a valid event") >= len(bad)
    await client.stream.delete("@events", force=True)
    assert await result_of(client, (await client.emit("say", "b")).runs["echo"]) == "b"
    await node.clock.advance("2m")
    await client.emit("other")
    await node.clock.advance("8d")
    assert await stored(client) == [], "the new stream has got its retention"


async def test_namespaces_have_their_own_events(node, client, app):
    app.function(name="f", on="go")(lambda: None)
    await asyncio.gather(*(node.client(name).new_worker(app).announce() for name in ("a/b", "c")))
    assert (await client.emit("go")).runs == {}
    await node.client("a/b").emit("go")
    await node.clock.advance(0)
    assert [len(await node.client(name).runs.list()) for name in ("a/b", "c")] == [1, 0]


@both_editions
async def test_a_wait_before_a_checkpoint_hears_what_the_next_step_causes(node, client, app):
    async def cause() -> None:
        await client.emit("answer", 5)

    @app.function
    async def ask(ctx: Context) -> int:
        await ctx.sleep(0)
        answer = asyncio.create_task(ctx.wait_for("answer", int))
        await ctx.checkpoint()
        waits = await ctx.step(open_waits, ctx.run_id)
        await ctx.step(cause)
        return waits + await answer

    async def open_waits(run_id: str) -> int:
        return (await client.runs.get(run_id).status()).waits

    node.serve(app)
    assert await client.call(ask, timeout=PATIENCE_S) == 6


@both_editions
async def test_a_stopping_worker_stores_no_emit_without_its_wait(node, client, app):
    @app.function
    async def ask(ctx: Context) -> None:
        worker.stop()
        await ctx.emit("question")
        await ctx.wait_for("answer")

    worker = client.new_worker(app)
    run = await client.start(ask)
    await worker.start()
    assert (await run.details()).steps == ()


@pytest.mark.parametrize("namespace", [None, "default"])
@pytest.mark.extended(after=1)
async def test_triggers_and_waits_go_on_after_an_import(node, client, app, namespace):
    @app.function(on="go")
    async def waits(ctx: Context) -> int:
        return await ctx.wait_for("done", int)

    await node.serve(app).announce()
    first = await client.emit("go", key="k")
    await node.clock.advance(0)
    objects = [each async for each in client.export(namespace)]
    async with ClockedNode() as second:
        copy = second.client()
        await copy.import_objects(objects, source="copy")
        assert (await copy.emit("go", key="k")).id == first.id
        await copy.emit("done", 3)
        await copy.emit("go")
        await second.clock.advance(0)
        assert [(each.state, each.waits) for each in await copy.runs.list()] == [("ready", 0)] * 2


async def test_a_moved_clock_finds_the_engine_busy_until_its_first_request(node, client, app):
    app.function(name="count", on="tick")(lambda: None)
    supervisor = node._running._core.engine
    node.serve(app)
    async with asyncio.timeout(PATIENCE_S):
        while supervisor.running is None or not supervisor.running.was_heard():  # noqa: ASYNC110
            await asyncio.sleep(0)
    assert was_busy(supervisor)


async def test_the_follower_ends_sleeps_beside_a_wait_for_an_event(node, client, app):
    @app.function
    async def remind(ctx: Context) -> bool:
        paid = asyncio.create_task(ctx.wait_for("paid"))
        for _ in range(3):
            await ctx.sleep(0.05)
        return paid.done()

    node.serve(app)
    assert await (await client.start(remind)).result(PATIENCE_S) is False
