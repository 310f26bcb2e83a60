"""Handlers write within a bounded credit, and a refusal costs their work no attempt."""

import asyncio
import gc
import logging
import weakref
from collections import Counter
from functools import partial
from time import monotonic

import pytest

from flo import GroupMode, NonRetryableError, RateLimitedError, ServerError, sync
from flo._rpc.handler_scope import HandlerScope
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
            if len(refused_at) == (1 if kind == "queue" else 2):
                await client.queue.set_limits("out", max_messages=0)
            raise
        done.append(monotonic())

    await fill_queue(client)
    work = await KINDS[kind](client, handle)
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

    work = await KINDS[kind](client, handle)
    await work.add("1")
    async with in_background(work.serve()):
        await until(lambda: calls)
        await one.order("cluster", "unfreeze")
        await until(lambda: len(calls) == 2, timeout_s=20)
    assert await client.kv.get("1")


@pytest.mark.nightly
@pytest.mark.parametrize("kind", ["queue", "job", "step"])
async def test_a_refused_backlog_is_read_slowly_and_blocks_nothing(client, kind):
    seen = Counter()

    async def handle(item):
        seen[item] += 1
        await client.queue.enqueue("out", item)

    await fill_queue(client)
    work = await KINDS[kind](client, handle)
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
    work = await KINDS["stream"](client, handle, mode=GroupMode.EXCLUSIVE)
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
    work = await KINDS["queue"](client, handle)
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
