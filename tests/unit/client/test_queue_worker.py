"""A queue worker over a queue that is a list in this test."""

import asyncio
import os
import signal
import threading
from collections.abc import AsyncIterator
from typing import cast

import pytest

from flo import (
    FloClient,
    MessageHandled,
    QueueContext,
    QueueMessageHandler,
    StreamContext,
    ValidationError,
)
from flo._worker import inflight
from flo._worker import loop as loop_module
from flo.wire.messages import queue as wire
from flo.wire.messages.outcomes import DeliveryOutcome
from tests.unit.client.fake_node import FakeCluster
from tests.unit.client.fake_queue import FakeQueue
from tests.unit.client.scripted import Scripted, scripted
from tests.unit.client.witness import Witness


@pytest.fixture
async def there() -> AsyncIterator[Scripted]:
    async with scripted() as there:
        yield there


@pytest.fixture
def queue(there: Scripted) -> FakeQueue:
    return FakeQueue(there)


async def test_each_message_is_handled_and_acknowledged(there: Scripted, queue: FakeQueue) -> None:
    contexts: list[QueueContext] = []

    async def handle(ctx: QueueContext) -> None:
        contexts.append(ctx)
        if ctx.id == 2:
            raise ZeroDivisionError

    queue.put(1, 2, 3)
    worker = there.client.new_queue_worker(queue="mail", handler=handle)
    async with asyncio.TaskGroup() as tasks, worker:
        tasks.create_task(worker.start())
        assert sorted(await queue.until(DeliveryOutcome.DONE, 2)) == [1, 3]
        assert await queue.until(DeliveryOutcome.FAILED, 1) == [2]
    first = contexts[0]
    assert (first.namespace, first.queue, first.text(), first.headers) == (
        "default",
        "mail",
        "1",
        {},
    )
    assert (first.attempt, first.delivery_count, first.json()) == (1, 1, 1)


async def test_reports_share_requests(there: Scripted, queue: FakeQueue) -> None:
    async def handle(_: QueueContext) -> None:
        pass

    queue.put(*range(1, 101))
    worker = there.client.new_queue_worker(
        queue="mail", handler=handle, concurrency=50, batch_size=50
    )
    async with asyncio.TaskGroup() as tasks, worker:
        tasks.create_task(worker.start())
        await queue.until(DeliveryOutcome.DONE, 100)
    assert len(queue.requests) < 20


async def test_it_takes_ahead_what_can_begin_soon(there: Scripted, queue: FakeQueue) -> None:
    gate = asyncio.Event()

    async def handle(ctx: QueueContext) -> None:
        if ctx.id > 20:
            await gate.wait()

    queue.put(*range(1, 100))
    worker = there.client.new_queue_worker(queue="mail", handler=handle, concurrency=1)
    async with asyncio.TaskGroup() as tasks, worker:
        tasks.create_task(worker.start())
        await queue.until(DeliveryOutcome.DONE, 20)
        assert queue.counts[0] == 1
        assert max(queue.counts) == 10
        await there.node.until(lambda _: len(queue.leased) == 11)
        await there.client.ping()
        worker.stop()
        back = await queue.until(DeliveryOutcome.UNSEEN, 1)
        assert 21 not in back
        assert len(queue.leased) == 1, "only what is being handled"
        gate.set()


async def test_what_cannot_begin_goes_back_to_others(
    there: Scripted, queue: FakeQueue, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The handler became slow after it had been fast."""
    monkeypatch.setattr(loop_module, "PATIENCE_S", 0.02)
    gate = asyncio.Event()

    async def handle(ctx: QueueContext) -> None:
        if ctx.id > 20:
            await gate.wait()

    queue.put(*range(1, 100))
    worker = there.client.new_queue_worker(queue="mail", handler=handle, concurrency=1)
    async with asyncio.TaskGroup() as tasks, worker:
        tasks.create_task(worker.start())
        await queue.until(DeliveryOutcome.UNSEEN, 1)
        await there.node.until(lambda _: len(queue.leased) == 1)
        gate.set()


async def test_a_queue_that_forgets_gives_only_what_begins(there: Scripted) -> None:
    queue = FakeQueue(there, delivery=wire.DELIVERY_CONSUME)
    handled: list[int] = []

    async def handle(ctx: QueueContext) -> None:
        handled.append(ctx.id)
        if len(handled) == 10:
            worker.stop()

    queue.put(*range(1, 100))
    worker = there.client.new_queue_worker(queue="mail", handler=handle, concurrency=2)
    await worker.start()
    assert len(handled) + len(queue.ready) == 99


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
async def test_a_signal_stops_it_in_good_order(
    there: Scripted, queue: FakeQueue, number: signal.Signals
) -> None:
    before = signal.getsignal(number)
    started, gate = asyncio.Event(), asyncio.Event()

    async def handle(_: QueueContext) -> None:
        started.set()
        await gate.wait()

    queue.put(1)
    worker = there.client.new_queue_worker(queue="mail", handler=handle)
    running = asyncio.create_task(worker.run())
    await started.wait()
    os.kill(os.getpid(), number)
    await there.node.until(lambda node: not any(each.parked for each in node.connections))
    assert signal.getsignal(number) is before, "the second one ends the process"
    assert not running.done()
    gate.set()
    await running
    assert queue.of(DeliveryOutcome.DONE) == [1]


@pytest.mark.parametrize(
    "options", [{"concurrency": 0}, {"batch_size": 101}, {"message_timeout": 0}]
)
async def test_odd_settings_are_refused(there: Scripted, options: dict[str, int]) -> None:
    (name,) = options

    async def handle(_: QueueContext) -> None:
        pass

    with pytest.raises(ValidationError, match=name):
        there.client.new_queue_worker(queue="mail", handler=handle, **options)


@pytest.mark.parametrize("returns", [True, False])
async def test_what_it_has_may_come_back_with_its_connection(
    there: Scripted, queue: FakeQueue, returns: bool
) -> None:
    async def handle(_: QueueContext) -> None:
        worker.stop()

    queue.put(1)
    worker = there.client.new_queue_worker(
        queue="mail", handler=handle, return_on_disconnect=returns
    )
    await worker.start()
    context = there.node.of_type(wire.QueueDequeue)[0].context
    assert context is not None
    assert context.returns is returns


async def test_an_observer_is_told() -> None:
    witness = Witness()

    async def handle(_: QueueContext) -> None:
        worker.stop()

    async with FakeCluster() as cluster, FloClient(cluster.endpoints, observer=witness) as client:
        FakeQueue(Scripted(client, cluster.nodes[0])).put(1)
        worker = client.new_queue_worker(queue="mail", handler=handle)
        await worker.start()
    (event,) = witness.of(MessageHandled)
    assert (event.queue, event.seq, event.error) == ("mail", 1, None)


async def test_a_plain_handler_that_needs_the_loop_ends_the_worker(
    there: Scripted, queue: FakeQueue
) -> None:
    """Or else each message would be done once for each delivery, and then be a dead letter."""
    done: list[int] = []

    def handle(ctx: QueueContext) -> None:
        asyncio.get_running_loop()
        done.append(ctx.id)

    queue.put(1, 2, 3)
    worker = there.client.new_queue_worker(queue="mail", handler=handle, concurrency=1)
    with pytest.raises(ValidationError, match=r"handle uses the event loop.*to_thread"):
        await worker.start()
    assert done == [1]
    assert await queue.until(DeliveryOutcome.UNSEEN, 1) == [1]


def test_what_cannot_be_called_or_looks_like_a_list_is_refused() -> None:
    client = FloClient("localhost:9000")
    with pytest.raises(ValidationError, match="expected a function, not None"):
        client.new_queue_worker(queue="mail", handler=cast("QueueMessageHandler", None))

    async def handle(_: StreamContext) -> None: ...

    with pytest.raises(ValidationError, match=r"expected a list, such as \['events'\]"):
        client.new_stream_worker(streams="events", group="billing", handler=handle)
    with pytest.raises(ValidationError, match="message_timeout of None: expected seconds"):
        client.new_stream_worker(
            stream="events", group="billing", handler=handle, message_timeout=cast("float", None)
        )


async def test_the_lease_is_renewed_while_a_plain_handler_blocks(
    there: Scripted, queue: FakeQueue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inflight, "LEASE_MS", 60)
    gate = threading.Event()
    queue.put(1)
    async with there.client.new_queue_worker(queue="mail", handler=lambda _: gate.wait(20)) as it:
        running = asyncio.create_task(it.start())
        await queue.until(DeliveryOutcome.HELD, 3)
        gate.set()
    await running
    assert queue.of(DeliveryOutcome.DONE) == [1]


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("returns", [False, True])
async def test_a_plain_handler_that_drops_a_coroutine_acknowledges_nothing(
    there: Scripted, queue: FakeQueue, returns: bool
) -> None:
    def handle(_: QueueContext) -> object:
        calls = [there.client.kv.put("sent", 1)]
        return calls if returns else None

    queue.put(1)
    worker = there.client.new_queue_worker(queue="mail", handler=handle)
    with pytest.raises(ValidationError, match=r"calls KVOperations\.put without await.*flo\.sync"):
        await asyncio.wait_for(worker.start(), 10)
    assert await queue.until(DeliveryOutcome.UNSEEN, 1) == [1]
    assert queue.of(DeliveryOutcome.DONE) == []


async def test_a_plain_handler_may_free_the_coroutine_of_another_thread(
    there: Scripted, queue: FakeQueue
) -> None:
    garbage = [there.client.kv.get("k")]
    queue.put(1)
    async with there.client.new_queue_worker(queue="mail", handler=lambda _: garbage.clear()) as it:
        running = asyncio.create_task(it.start())
        with pytest.warns(RuntimeWarning, match="never awaited"):
            assert await queue.until(DeliveryOutcome.DONE, 1) == [1]
    await running
