"""`ctx.outbox` and `txn.ack` on real nodes."""

import asyncio
import pickle
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace

import pytest

from flo import (
    App,
    BadRequestError,
    CrossShardError,
    Delivery,
    FloClient,
    GroupMode,
    LeaseLostError,
    Message,
    QueueContext,
    TxnFinishedError,
    ValidationError,
    sync,
)
from flo._worker import loop, postponing
from flo._worker.acks import DeliveryReport
from flo.wire.messages.outcomes import DeliveryOutcome

Q, S, N = "{t}queue", "{t}stream", "{t}n"


@pytest.fixture
async def client(flo_cluster, flo_namespace):
    async with FloClient(flo_cluster.endpoints, namespace=flo_namespace, timeout_ms=60_000) as c:
        await c.queue.configure(Q, backoff="1ms")
        await c.queue.enqueue(Q, 1)
        yield c


async def until(read, expected):
    async with asyncio.timeout(30):
        while await read() != expected:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


@asynccontextmanager
async def running(worker):
    task = asyncio.create_task(worker.start())
    try:
        yield
    finally:
        worker.stop()
        await task


async def work_until(client, handler, count):
    async with running(client.new_queue_worker(queue=Q, handler=handler)):
        await until(lambda: client.kv.counter(N), count)
    assert await client.kv.counter(N) == count


async def held(client):
    info = await client.queue.info(Q)
    return info.ready + info.leased + info.delayed


async def take(client):
    return (await client.queue.dequeue(Q, block="20s")).messages[0]


def count_and_ack(client, item, key=N):
    async def function(txn):
        await txn.incr(key)
        await txn.ack(item)

    return client.kv.transact(key, function)


async def test_only_the_attempt_that_returns_writes(client):
    await client.kv.put("{t}text", "no counter")

    async def handle(ctx):
        ctx.outbox.kv.incr("{t}text")  # Its target rejects it.
        await asyncio.to_thread(lambda: ctx.outbox.kv.incr(N, 10**ctx.attempt))
        if ctx.attempt == 1:
            raise RuntimeError
        if ctx.attempt == 2:
            await ctx.nack()

    await work_until(client, handle, 1000)
    assert await held(client) == 0


async def test_a_thread_writes_to_all_partitions_and_starts_a_run(client):
    keys, runs = [N, *map(str, range(12))], []

    @App(edition=2).function
    async def ship(order: int) -> None: ...

    def write(ctx):
        runs.append(ctx.outbox.start(ship, 7))
        for key in keys:
            ctx.outbox.kv.incr(key)

    await work_until(client, lambda ctx: asyncio.to_thread(write, ctx), 1)
    await until(lambda: asyncio.gather(*map(client.kv.counter, keys)), [1] * len(keys))
    assert len(runs) == 1


async def test_an_explicit_ack_commits_and_closes_the_outbox(client):
    seen = []

    async def handle(ctx):
        ctx.outbox.kv.incr(N)
        await asyncio.gather(ctx.ack(), ctx.ack())
        with pytest.raises(TxnFinishedError, match="before the handler acknowledges"):
            ctx.outbox.kv.incr(N)
        seen.append((await client.kv.counter(N), await held(client)))
        raise RuntimeError

    await work_until(client, handle, 1)
    assert seen == [(1, 0)]


async def test_a_stale_delivery_does_not_fail_those_that_share_its_request(client):
    await client.queue.enqueue_batch(Q, [10, 100])
    together, runs = asyncio.Barrier(3), []

    async def handle(ctx):
        runs.append(ctx.json())
        ctx.outbox.kv.incr(N, ctx.json())
        if ctx.json() == 10:
            done = DeliveryReport(ctx.id, DeliveryOutcome.DONE)
            await client.queue._acknowledger(Q, None).report([done])
        await together.wait()

    await work_until(client, handle, 101)
    assert runs == [1, 10, 100]


async def test_nothing_of_an_ordered_group_commits_before_a_stale_record(client):
    await client.stream.group_create(S, "g", mode=GroupMode.KEY_SHARED)
    await client.stream.append_batch(S, [1, 2, 3], partition_key="k")

    async def handle(ctx):
        ctx.outbox.stream.append("{t}out", ctx.payload)
        ctx.outbox.kv.incr(N)
        if (ctx.json(), ctx.attempt) == (1, 1):
            await ctx.touch()
            (again,) = (await client.stream.group_claim(S, "g", ctx.consumer, 0, count=1)).records
            # Another delivery has failed, while the records behind it keep their tokens.
            failed = DeliveryReport(again.id, DeliveryOutcome.FAILED, 300)
            await client.stream._group_acknowledger(S, "g", "", None).report([failed])

    async with running(client.new_stream_worker(stream=S, group="g", handler=handle)):
        await until(lambda: client.kv.counter(N), 3)
    assert [each.json() for each in (await client.stream.read("{t}out")).records] == [1, 2, 3]


async def test_a_full_queue_costs_no_attempt(client, monkeypatch):
    monkeypatch.setattr(loop, "SLOT_PAUSE_S", 0)
    monkeypatch.setattr(postponing, "DELAY_MS_MIN", 1)
    await client.queue.configure(Q, max_attempts=2)
    await client.queue.enqueue("{t}full", 0)
    await client.queue.set_limits("{t}full", max_messages=1)
    runs = []

    async def handle(ctx):
        runs.append(ctx.attempt)
        if len(runs) == 3:
            await client.queue.purge("{t}full")
        ctx.outbox.queue.enqueue("{t}full", 1)
        ctx.outbox.kv.incr(N)

    await work_until(client, handle, 1)
    assert runs == [1, 1, 1]


async def test_a_refused_commit_uses_the_only_attempt(client):
    await client.queue.configure(Q, max_attempts=1)
    await client.queue.enqueue("{t}full", 0)
    await client.queue.set_limits("{t}full", max_messages=1)
    runs = []

    async def handle(ctx):
        runs.append(ctx.attempt)
        ctx.outbox.queue.enqueue("{t}full", 1)

    async def has_ended():
        return len(runs) > 1 or (await client.queue.info(Q)).dead == 1

    async with running(client.new_queue_worker(queue=Q, handler=handle)):
        await until(has_ended, True)
    assert runs == [1]


async def test_a_full_queue_takes_the_outbox_of_its_own_handlers(client):
    await client.queue.set_limits(Q, max_messages=2)

    async def handle(ctx):
        ctx.outbox.kv.incr(N)
        for _ in range(2 if ctx.json() < 3 else 0):
            ctx.outbox.queue.enqueue(Q, ctx.json() + 1)

    await work_until(client, handle, 7)
    assert await held(client) == 0


@pytest.mark.nightly
@pytest.mark.parametrize("targets", [{Q: Q}, {Q: "{t}other", "{t}other": Q}])
async def test_a_cycle_of_full_queues_names_its_remedy(client, caplog, targets):
    async def handle(ctx):
        if ctx.json() == 1:
            await client.queue.enqueue(targets[ctx.queue], 2)
        else:
            ctx.outbox.kv.incr(N)

    async def have_all_warned():
        warnings = "".join(each for each in caplog.messages if "remove the limit of one" in each)
        return all(f"the queue {name!r}" in warnings for name in targets)

    await client.queue.enqueue("{t}other", 1)
    for name in targets:
        await client.queue.set_limits(name, max_messages=1)
    async with AsyncExitStack() as stack:
        for name in targets:
            worker = client.new_queue_worker(queue=name, handler=handle)
            await stack.enter_async_context(running(worker))
        await until(have_all_warned, True)
        await client.queue.set_limits(Q, max_messages=0)
        await until(lambda: client.kv.counter(N), len(targets))


async def test_a_consume_queue_has_an_outbox_but_nothing_to_acknowledge(client):
    await client.queue.configure(Q, delivery=Delivery.CONSUME)
    with pytest.raises(ValidationError, match=r"Delivery\.LEASE"):
        await count_and_ack(client, await take(client))
    await client.queue.enqueue(Q, 2)

    async def handle(ctx):
        ctx.outbox.kv.incr(N, 5)

    await work_until(client, handle, 5)


async def test_a_handler_cannot_lose_its_outbox_to_txn_ack(client):
    await client.queue.enqueue(Q, 2)
    refused = []

    async def handle(ctx):
        try:
            if ctx.json() == 1:
                ctx.outbox.kv.incr(N)
            await count_and_ack(client, ctx.message)
            ctx.outbox.kv.incr(N)
        except (ValidationError, TxnFinishedError) as error:
            refused.append("use txn.outbox" in str(error))

    await work_until(client, handle, 2)
    assert refused == [True, True]


async def test_only_the_current_delivery_of_a_message_commits(client):
    first = await take(client)
    await client.queue.nack(Q, [first.seq], to_dlq=True)
    with pytest.raises(LeaseLostError):
        await count_and_ack(client, first)
    await client.queue.dlq_requeue(Q, [first.seq])
    second = await take(client)
    with pytest.raises(LeaseLostError):
        await count_and_ack(client, first)
    await client.kv.put("{t}text", "no counter")
    with pytest.raises(BadRequestError):
        await count_and_ack(client, second, "{t}text")
    await count_and_ack(client, second)
    with pytest.raises(LeaseLostError, match="wrote nothing"):
        await count_and_ack(client, second)
    assert (await client.kv.counter(N), await held(client)) == (1, 0)


async def test_only_the_current_delivery_of_a_record_commits(client):
    await client.stream.group_create(S, "g", max_deliver=1)
    await client.stream.append(S, 1)
    (first,) = (await client.stream.group_read(S, "g", "a")).records
    await client.stream.group_nack(S, "g", [first.id])
    assert not (await client.stream.group_read(S, "g", "a")).records
    await client.stream.group_dlq_requeue(S, "g", [first.id])
    (second,) = (await client.stream.group_read(S, "g", "b")).records
    with pytest.raises(LeaseLostError):
        await count_and_ack(client, first)
    await count_and_ack(client, second)
    with pytest.raises(LeaseLostError):
        await count_and_ack(client, second)
    assert (await client.kv.counter(N), await client.stream.group_pending(S, "g")) == (1, [])


async def test_the_origin_is_invisible_and_checked(client):
    (peeked,) = (await client.queue.peek(Q)).messages
    message = await take(client)
    copy = replace(message)
    for view in (repr, vars, pickle.dumps):
        assert view(message) == view(copy)
    for wrong in (peeked, copy, message.seq):
        with pytest.raises(ValidationError, match="pass the message or record itself"):
            await count_and_ack(client, wrong)
    place, namespace = client._open_caller().partition_of, client.namespace.encode()
    keys = (b"%d" % number for number in range(99))
    far = next(key for key in keys if place(namespace, key) != place(namespace, Q.encode()))
    with pytest.raises(CrossShardError, match="tag"):
        await count_and_ack(client, message, far)
    message._origin = (b"other", Q.encode())
    with pytest.raises(ValidationError, match="one namespace"):
        await count_and_ack(client, message)


async def test_consume_stops_renewing(client):
    messages = client.queue.consume(Q)
    message = await anext(messages)
    (holder,) = client._open_caller().kept._holders
    assert holder._leases._held
    await count_and_ack(client, message)
    assert not holder._leases._held
    await messages.aclose()


def test_the_blocking_client_commits_an_ack_alone(flo_cluster, flo_namespace):
    with sync.FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        client.queue.enqueue(Q, 1)
        message = next(iter(client.queue.consume(Q)))
        client.kv.transact(Q, lambda txn: txn.ack(message))
        assert (client.queue.info(Q).leased, client.queue.info(Q).ready) == (0, 0)


async def test_a_constructed_context_checks_writes():
    ctx = QueueContext(Message(1, b""), "default", Q)
    assert ctx.outbox.start("ship", 7)
    with pytest.raises(ValidationError):
        ctx.outbox.kv.put("", 1)
    await ctx.ack()


async def test_a_handler_that_catches_a_refused_ack_does_not_acknowledge(client, flo_cluster):
    async def handle(ctx):
        if ctx.attempt == 1:
            await other.queue.nack(Q, [ctx.id])
            await until(lambda: held_token(ctx), 2)
        with suppress(LeaseLostError):
            await count_and_ack(other, ctx.message)

    async def held_token(ctx):
        return ctx._delivery_handle.key.token

    async with FloClient(flo_cluster.endpoints, namespace=client.namespace) as other:
        await work_until(client, handle, 1)


async def test_an_ack_beside_the_context_cannot_drop_its_outbox(client):
    async def handle(ctx):
        ctx.outbox.kv.incr(N)
        with pytest.raises(ValidationError, match=r"use ctx\.ack"):
            await client.queue.ack(Q, [ctx.id])

    await work_until(client, handle, 1)
