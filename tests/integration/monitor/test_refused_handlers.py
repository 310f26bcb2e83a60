"""Handlers write within a bounded credit, and a refusal costs no attempt except the only one."""

import asyncio
import gc
import logging
import threading
import weakref
from collections import Counter
from contextlib import suppress
from functools import partial
from time import monotonic

import pytest

from flo import (
    App,
    Context,
    GroupMode,
    NonRetryableError,
    RateLimitedError,
    RetryPolicy,
    ServerError,
    StepError,
    UnavailableError,
    sync,
)
from flo._rpc.handler_scope import HandlerScope
from flo._rpc.observer import CallRetried
from flo._worker.postponing import SLOT_PAUSE_S
from tests.integration.kit import eventually
from tests.integration.worker_kinds import KINDS, in_background
from tests.support.waiting import until

NATIVE = [each for each in KINDS if each != "flowli"]
"""Flowli keeps its jobs and leases in a Redis database."""


@pytest.fixture
async def client(one):
    await one.start(1)
    async with one.client() as connected:
        yield connected


async def make_full(nodes, client):
    await client.namespaces.set_limit("default", max_bytes=1)
    replicas = [it.replica for core in nodes.running.values() for it in core.partitions.values()]
    await until(lambda: all(each.quotas.full for each in replicas))


async def fill_queue(client):
    await client.queue.set_limits("out", max_messages=1)
    await client.queue.enqueue("out", b"")


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("kind", NATIVE)
async def test_handlers_drain_a_full_namespace_and_producers_stay_refused(one, client, kind):
    done, left_behind, has_ended = set(), [], asyncio.Event()

    async def produce_later():
        await has_ended.wait()
        await client.kv.put("late", b"v")

    async def handle(item):
        await other.kv.put(f"result-{item}", b"ok")
        await client.queue.enqueue(f"next-{item}", b"ok")
        async with client.kv.transaction(item) as txn:
            await txn.put(item, b"ok")
        await client.emit("handled", {})
        left_behind.append(asyncio.create_task(produce_later()))
        done.add(item)

    work = await KINDS[kind](client, handle)
    for item in range(20):
        await work.add(str(item))
    await make_full(one, client)
    async with one.client() as other, in_background(work.serve()):
        await until(lambda: done, timeout_s=20)
        with pytest.raises(RateLimitedError):
            await work.add("more")
        await until(lambda: len(done) == 20)
    has_ended.set()
    errors = await asyncio.gather(*left_behind, return_exceptions=True)
    assert set(map(type, errors)) == {RateLimitedError}


@pytest.mark.nightly
async def test_the_body_of_a_blocking_loop_has_the_credit(one, client):
    def consume():
        with sync.FloClient(one.endpoints) as blocking:
            for _ in blocking.queue.consume("work"):
                blocking.kv.put("result", b"ok")
                break
            with pytest.raises(RateLimitedError):
                blocking.kv.put("more", b"v")

    await client.queue.enqueue("work", b"m")
    await make_full(one, client)
    await asyncio.to_thread(consume)


@pytest.mark.nightly
async def test_the_credit_ends_at_the_ceiling_under_any_leader(three):
    async def spend(client, prefix):
        with HandlerScope():
            for count in range(2000):
                try:
                    await client.kv.put(f"{prefix}{count}", bytes(2000))
                except RateLimitedError:
                    return 2000 * count
        raise AssertionError("the credit has no end")

    async with three.client() as client:
        await client.kv.put("k", bytes(30_000))
        await make_full(three, client)
        await until(lambda: all(each._parts.usage._full_at for each in three.running.values()))
        assert 1_000_000 < await spend(client, "a") < 2_000_000
    await three.stop(next(node for node in three.running if three.leads(node)))
    await three.ready()
    async with three.client() as client:
        assert await spend(client, "b") == 0


@pytest.mark.nightly(after=2)
@pytest.mark.parametrize("kind", KINDS)
async def test_a_refused_handler_keeps_its_attempt_and_pauses(client, kind):
    refused_at, done = [], []

    async def handle(item):
        try:
            await client.queue.enqueue("out", item)
        except RateLimitedError:
            refused_at.append(monotonic())
            if len(refused_at) == 2:
                await client.queue.set_limits("out", max_messages=0)
            raise
        done.append(monotonic())

    await fill_queue(client)
    work = await KINDS[kind](client, handle, attempts=2)
    await work.add("1")
    async with in_background(work.serve()):
        await until(lambda: done, timeout_s=20)
    assert done[0] - refused_at[0] > 0.9 * len(refused_at)


@pytest.mark.nightly
@pytest.mark.parametrize("kind", NATIVE)
async def test_a_handler_that_meets_a_freeze_keeps_its_attempt(one, client, kind):
    calls = []

    async def handle(item):
        if not calls:
            await one.order("cluster", "freeze")
        try:
            calls.append(await client.kv.put(item, b"ok"))
        except ServerError as error:
            calls.append(error)
            raise

    work = await KINDS[kind](client, handle, attempts=2)
    await work.add("1")
    async with in_background(work.serve()):
        await until(lambda: calls)
        await one.order("cluster", "unfreeze")
        await until(lambda: len(calls) == 2, timeout_s=20)
    assert await client.kv.get("1")


@pytest.mark.nightly(after=3)
@pytest.mark.parametrize("kind", KINDS)
async def test_a_full_queue_uses_the_only_attempt(client, kind):
    mails = []

    async def handle(item):
        mails.append(item)
        await client.queue.enqueue("out", item)

    async def has_ended():
        return len(mails) > 1 or await work.dead()

    await fill_queue(client)
    work = await KINDS[kind](client, handle)
    await work.add("1")
    async with in_background(work.serve()):
        await eventually("the work has failed", has_ended)
    assert mails == ["1"]


@pytest.mark.nightly
async def test_a_running_worker_learns_of_a_new_limit(client, monkeypatch):
    monkeypatch.setattr("flo._worker.sources.RECOVER_INTERVAL_S", 0)
    seen = []

    async def handle(item):
        seen.append(item)
        if item == "refused":
            await client.queue.enqueue("out", item)

    async def has_ended():
        return seen.count("refused") > 1 or await work.dead()

    await fill_queue(client)
    work = await KINDS["queue"](client, handle, attempts=2)
    async with in_background(work.serve()):
        for item in "ab":
            await work.add(item)
            await until(lambda item=item: item in seen)
            await client.queue.configure("work", max_attempts=1)
        await work.add("refused")
        await eventually("the work has failed", has_ended)
    assert seen == ["a", "b", "refused"]


@pytest.mark.nightly
@pytest.mark.parametrize(("of_function", "of_step"), [(1, 2), (2, 1)])
async def test_a_step_is_postponed_by_its_own_limit(client, of_function, of_step):
    app, mails = App(edition=2), []

    async def send() -> None:
        mails.append("mail")
        try:
            await client.queue.enqueue("out", b"")
        finally:
            await client.queue.set_limits("out", max_messages=0)

    @app.function(attempts=of_function)
    async def order(ctx: Context) -> None:
        with suppress(StepError):
            await ctx.options(attempts=of_step).step(send)

    await fill_queue(client)
    async with in_background(client.new_worker(app).start()):
        await (await client.start(order)).result(timeout=20)
    assert len(mails) == of_step


class Retries(list):
    """An observer that keeps the messages of the responses after which a call was repeated."""

    def __call__(self, event):
        if isinstance(event, CallRetried):
            self.append(event.cause)

    async def outlast(self, seconds, unless):
        """Returns once calls have been repeated for so long."""
        await until(lambda: self or unless())
        await asyncio.sleep(seconds)
        count = len(self)
        await until(lambda: len(self) > count or unless())


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("kind", KINDS)
async def test_the_only_attempt_waits_out_a_freeze(one, client, kind):
    mails, results, retries = [], [], Retries()

    async def handle(item):
        mails.append(item)
        await one.order("cluster", "freeze")
        results.extend(await asyncio.gather(other.kv.incr("n"), return_exceptions=True))

    work = await KINDS[kind](client, handle)
    await work.add("1")
    quick = {"timeout_ms": 500, "retry": RetryPolicy(max_attempts=1, max_backoff_ms=50)}
    async with one.client(observer=retries, **quick) as other, in_background(work.serve()):
        await retries.outlast(0.5, lambda: results)
        with pytest.raises(UnavailableError, match="frozen"):
            await other.kv.incr("n")
        await one.order("cluster", "unfreeze")
        await until(lambda: results)
    assert (mails, await client.kv.counter("n")) == (["1"], 1)


@pytest.mark.nightly
@pytest.mark.parametrize("way", ["outbox", "ack", "blocking"])
async def test_a_commit_or_blocking_call_waits_out_a_freeze(one, way):
    mails, retries, has_begun, is_frozen = [], Retries(), threading.Event(), threading.Event()

    def handle(ctx):
        mails.append(ctx.text())
        for _ in range(20):  # Later calls have a socket of their own.
            blocking.kv.put("k", b"")
        has_begun.set()
        assert is_frozen.wait(20)
        (blocking if way == "blocking" else ctx.outbox).kv.incr("n")
        if way == "ack":
            ctx.ack()

    await one.start(1)
    blocking = sync.FloClient(one.endpoints, observer=retries)
    await asyncio.to_thread(blocking.connect)
    async with one.client(observer=retries) as client:
        work = await KINDS["queue"](client, None)
        await work.add("1")
        async with in_background(client.new_queue_worker(queue="work", handler=handle).start()):
            await until(has_begun.is_set)
            await one.order("cluster", "freeze")
            is_frozen.set()
            await until(lambda: any("frozen" in each for each in retries), timeout_s=20)
            await one.order("cluster", "unfreeze")
            await eventually("the write has arrived", partial(client.kv.counter, "n"))
    await asyncio.to_thread(blocking.close)
    assert mails == ["1"]


@pytest.mark.nightly
@pytest.mark.parametrize("has_session", [True, False])
async def test_the_only_attempt_waits_out_a_failover(three, has_session):
    mails, results, retries = [], [], Retries()

    async def handle(item):
        mails.append(item)
        if has_session:
            await other.kv.put("n", b"")
            await other.kv.delete("n")
        await three.stop(2, 3)
        await until(lambda: not three.leads(1))
        results.extend(await asyncio.gather(other.kv.incr("n"), return_exceptions=True))

    async with three.client() as client, three.client(timeout_ms=1500, observer=retries) as other:
        work = await KINDS["job"](client, handle)
        await work.add("1")
        async with in_background(work.serve()):
            await until(lambda: results or sum("no leader" in each for each in retries) > 2)
            await three.start(2, 3)
            await until(lambda: results)
        assert (mails, await client.kv.counter("n")) == (["1"], 1), results


@pytest.mark.nightly
@pytest.mark.parametrize("kind", ["queue", "job", "step"])
async def test_a_refused_backlog_is_read_slowly_and_blocks_nothing(client, kind):
    seen = Counter()

    async def handle(item):
        seen[item] += 1
        await client.queue.enqueue("out", item)

    await fill_queue(client)
    work = await KINDS[kind](client, handle, attempts=2)
    for item in range(40):
        await work.add(str(item))
    began = monotonic()
    async with in_background(work.serve()):
        # Begun runs go first, so the last ones begin once the delay has grown to 2 s: after 20 s.
        await until(lambda: len(seen) == 40)
        assert seen.total() <= 10 * (1 + (monotonic() - began) / SLOT_PAUSE_S)
        assert not await work.dead()


@pytest.mark.nightly
async def test_a_postponed_record_keeps_its_place(client):
    done = []

    async def handle(item):
        try:
            await client.queue.enqueue("out", item)
        except RateLimitedError as error:
            await client.queue.set_limits("out", max_messages=0)
            raise RuntimeError("wrapped") from error
        done.append(item)

    await fill_queue(client)
    work = await KINDS["stream"](client, handle, attempts=2, mode=GroupMode.EXCLUSIVE)
    for item in "abcde":
        await work.add(item)
    async with in_background(work.serve()):
        await until(lambda: len(done) == 5, timeout_s=20)
    assert done == list("abcde")


async def test_the_faults_of_a_handler_still_count(client):
    async def handle(item):
        if item == "own":
            raise RateLimitedError("of another service", outcome="not_applied")
        if item == "never fits":
            await client.queue.enqueue_batch("out", [b"", b""])
        try:
            await client.queue.enqueue("out", b"")
        except RateLimitedError as error:
            if item == "group":
                raise ExceptionGroup("both", [error, KeyError()]) from None
            raise NonRetryableError("given up") from error

    async def are_dead():
        return await work.dead() == 4

    await fill_queue(client)
    work = await KINDS["queue"](client, handle, attempts=2)
    await client.queue.configure("work", backoff="1ms")
    for item in ("own", "never fits", "group", "given up"):
        await work.add(item)
    async with in_background(work.serve()):
        await eventually("all are dead letters", are_dead)


@pytest.mark.parametrize("kind", ["queue", "stream"])
async def test_a_handled_payload_is_freed_without_a_collection(client, kind, caplog):
    caplog.set_level(logging.CRITICAL, "flo.worker")  # Captured records keep their tracebacks.
    contexts = []

    async def handle(ctx):
        contexts.append(weakref.ref(ctx))
        await ctx.touch()
        if ctx.payload == b"fail":
            raise NonRetryableError("failed")

    work = await KINDS[kind](client, None)
    make = (
        partial(client.new_stream_worker, group="g")
        if kind == "stream"
        else client.new_queue_worker
    )
    for item in ("pass", "fail", "pass"):
        await work.add(item)
    gc.disable()
    try:
        async with in_background(make(**{kind: "work"}, handler=handle).start()):
            await until(lambda: [each() for each in contexts] == [None] * 3, timeout_s=10)
    finally:
        gc.enable()
