"""Queue operations, reached as `client.queue`.

A queue is there once something is put into it, and keeps its messages on a majority of replicas. A
message that is dequeued is leased: it is gone when it is acknowledged, and comes back when it is
not, in time. After five deliveries (a setting) it is put aside as a dead letter. Messages with the
lowest priority number come first, and of those the oldest.

Every operation may be given `timeout_ms`, else the client's counts. All raise `FloError`.
"""

import signal
from collections.abc import AsyncGenerator, Iterable, Sequence
from functools import partial
from itertools import zip_longest
from typing import cast

from flo._queue_admin import QueueAdministration
from flo._rpc.retry_loop import persist
from flo._util.signals import listening, watching
from flo._validation.batches import items_of
from flo._validation.checks import (
    block_ms_of,
    count_of,
    lease_ms_of,
    ms_within,
    options_of,
    seqs_of,
)
from flo._validation.queue_items import item_of, messages_of, steps_of
from flo._worker.acks import QueueDesk
from flo._worker.consuming import Consumption
from flo._worker.leases import LEASE_MS
from flo.argument_types import Duration, Payload
from flo.queue_types import (
    AckOptions,
    Delivery,
    DequeueOptions,
    DequeueResult,
    EnqueueOptions,
    Message,
    MessageSeq,
    NackOptions,
    PeekOptions,
    QueueItem,
    QueueTouchOptions,
)
from flo.queue_types import DlqListOptions as DlqListOptions
from flo.queue_types import DlqRequeueOptions as DlqRequeueOptions
from flo.queue_types import QueueConfigureOptions as QueueConfigureOptions
from flo.queue_types import QueueInfo as QueueInfo
from flo.queue_types import QueueListOptions as QueueListOptions
from flo.queue_types import QueueListResult as QueueListResult
from flo.wire.limits import LEASE_MS_MAX
from flo.wire.messages import queue as wire
from flo.wire.messages.outcomes import Outcome

_FOLLOW_BLOCK_MS = 30_000


class QueueOperations(QueueAdministration):
    """The queue operations of one client.

    Example:
        await client.queue.enqueue("mail", b"to Ada")
        taken = await client.queue.dequeue("mail")
        for message in taken.messages:
            await client.queue.ack("mail", [message.seq])
    """

    async def enqueue(
        self,
        queue: str,
        payload: Payload,
        options: EnqueueOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> MessageSeq:
        """Puts a message into a queue, exactly once; returns its sequence number.

        The number is `repeated` if an earlier message has the same dedup key: then it is that
        message's, and nothing was added.

        Example:
            await client.queue.enqueue("mail", b"urgent", EnqueueOptions(priority=0))
            await client.queue.enqueue("mail", b"in a minute", EnqueueOptions(delay_ms=60_000))
        """
        options = options_of(options, EnqueueOptions)
        item = item_of(QueueItem(payload, options.priority, options.delay_ms, options.dedup_key))
        namespace, name = self._place(queue, options.namespace)
        body = wire.QueueEnqueue(namespace, name, *item)
        result = await self._write(body, name, timeout_ms)
        sequence, repeated = cast(wire.Enqueued, result)
        return MessageSeq(sequence, repeated=repeated)

    async def enqueue_batch(
        self,
        queue: str,
        items: Iterable[Payload | QueueItem],
        options: EnqueueOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> list[int]:
        """Puts many messages into a queue; returns their sequence numbers, in the same order.

        Each is a `MessageSeq`, as from `enqueue`.

        Up to 1,000 messages, and up to 512 KiB, are enqueued in one step, all or none. Longer lists
        take several steps, and after an error the earlier ones may have succeeded. `options` apply
        to plain payloads.

        Example:
            await client.queue.enqueue_batch("mail", [b"to Ada", b"to Alan"])
        """
        plain = options_of(options, EnqueueOptions)
        namespace, name = self._place(queue, plain.namespace)
        encoded = [
            item_of(
                item
                if isinstance(item, QueueItem)
                else QueueItem(item, plain.priority, plain.delay_ms, plain.dedup_key)
            )
            for item in items_of(items)
        ]
        sequences: list[int] = []
        for batch in steps_of(encoded):
            result = await self._write(
                wire.QueueEnqueueBatch(namespace, name, batch), name, timeout_ms
            )
            numbers, repeated = cast(wire.EnqueuedBatch, result)
            sequences += (
                MessageSeq(number, repeated=is_repeated)
                for number, is_repeated in zip_longest(numbers, repeated, fillvalue=False)
            )
        return sequences

    async def dequeue(
        self,
        queue: str,
        count: int = 1,
        options: DequeueOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> DequeueResult:
        """Takes up to `count` messages, at most 100; with `block_ms` waits for a first one.

        Each is leased to the caller for its visibility time: acknowledge it when it is
        processed. The result may be empty.

        Example:
            taken = await client.queue.dequeue("mail", 10, DequeueOptions(block_ms=5000))
            await client.queue.ack("mail", [message.seq for message in taken.messages])
        """
        return await self._take(queue, count, options, timeout_ms=timeout_ms)

    async def consume(
        self, queue: str, count: int = 10, options: DequeueOptions | None = None
    ) -> AsyncGenerator[Message, None]:
        """Yields messages as they arrive, forever, one at a time.

        Acknowledge each one. While the loop's body works on a message, its lease (30 s, or
        `visibility_ms`) is renewed; afterwards it ends by itself, and what was not acknowledged
        comes again. Up to `count` messages are taken at a time, but only as many as the body can
        begin soon; what it has not begun when the loop ends goes back at once, and does not count
        as delivered.

        It goes on after any outage, as long as the client is open; only permanent refusals end it.
        SIGTERM lets the body finish its message, and then raises SystemExit where the next one was
        awaited, unless the program has its own handler, or the loop runs outside of the main
        thread.

        Example:
            await client.queue.enqueue("mail", b"to Ada")
            async for message in client.queue.consume("mail"):
                await client.queue.ack("mail", [message.seq])
                break
        """
        options = options_of(options, DequeueOptions)
        count_of(count)
        lease_ms = lease_ms_of("visibility_ms", options.visibility_ms or LEASE_MS) or LEASE_MS
        block_ms = block_ms_of(options.block_ms) or _FOLLOW_BLOCK_MS
        waiting = DequeueOptions(options.namespace, block_ms, lease_ms)
        info = await persist(self._caller, partial(self.info, queue, namespace=options.namespace))
        # Without leases, a message that is taken and not yielded would be lost.
        is_leased = info.delivery is Delivery.LEASE
        consumption = Consumption(
            self._caller,
            self._desk(queue, options.namespace),
            partial(self.dequeue, queue, options=waiting),
            most=count if is_leased else 1,
            lease_ms=lease_ms if is_leased else None,
        )
        with listening(consumption.end), watching(signal.SIGTERM):
            try:
                while (message := await consumption.next()) is not None:
                    yield message
            finally:
                await consumption.give_back()
        raise SystemExit(128 + signal.SIGTERM)

    async def ack(
        self,
        queue: str,
        seqs: Sequence[int],
        options: AckOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Acknowledges messages, which deletes them.

        It also counts after the end of the lease, unless another consumer has got the message
        since: then it is ignored. So are plain numbers of messages that are not leased.

        Example:
            taken = await client.queue.dequeue("mail")
            await client.queue.ack("mail", [message.seq for message in taken.messages])
        """
        desk = self._desk(queue, options_of(options, AckOptions).namespace)
        await desk.report_all(seqs_of(seqs), Outcome.DONE, timeout_ms=timeout_ms)

    async def nack(
        self,
        queue: str,
        seqs: Sequence[int],
        options: NackOptions | None = None,
        *,
        delay_ms: Duration | None = None,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Returns leased messages at once, or after `delay_ms`; with `to_dlq` makes them dead
        letters.

        What another consumer has got since is ignored.

        Example:
            taken = await client.queue.dequeue("mail")
            await client.queue.nack("mail", [each.seq for each in taken.messages], delay_ms=5000)
        """
        options = options_of(options, NackOptions)
        desk = self._desk(queue, options.namespace)
        given = options.delay_ms if delay_ms is None else delay_ms
        pause_ms = ms_within("delay_ms", given, 0, LEASE_MS_MAX)
        outcome = Outcome.DEAD if options.to_dlq else Outcome.BACK
        ms = None if options.to_dlq else pause_ms or None
        await desk.report_all(seqs_of(seqs), outcome, ms, timeout_ms=timeout_ms)

    async def touch(
        self,
        queue: str,
        seqs: Sequence[int],
        options: QueueTouchOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Extends leases, counted from now. What another consumer has got since is ignored.

        Example:
            taken = await client.queue.dequeue("mail")
            leased = [message.seq for message in taken.messages]
            await client.queue.touch("mail", leased, QueueTouchOptions(extend_ms=60_000))
        """
        options = options_of(options, QueueTouchOptions)
        desk = self._desk(queue, options.namespace)
        extend_ms = lease_ms_of("extend_ms", options.extend_ms)
        await desk.report_all(seqs_of(seqs), Outcome.HELD, extend_ms, timeout_ms=timeout_ms)

    async def peek(
        self,
        queue: str,
        count: int = 1,
        options: PeekOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> DequeueResult:
        """Returns the next messages, at most 100, without taking them.

        Example:
            print((await client.queue.peek("mail")).messages)
        """
        namespace, name = self._place(queue, options_of(options, PeekOptions).namespace)
        body = wire.QueuePeek(namespace, name, count_of(count))
        return messages_of(await self._read(body, name, timeout_ms))

    async def _take(
        self,
        queue: str,
        count: int,
        options: DequeueOptions | None,
        *,
        timeout_ms: Duration | None = None,
        returns: bool = False,
    ) -> DequeueResult:
        """As `dequeue`; with `returns`, the messages come back when the connection ends."""
        options = options_of(options, DequeueOptions)
        wait_ms = block_ms_of(options.block_ms)
        namespace, name = self._place(queue, options.namespace)
        visibility_ms = lease_ms_of("visibility_ms", options.visibility_ms)
        body = wire.QueueDequeue(namespace, name, count_of(count), wait_ms, visibility_ms)
        caller = self._caller()
        result = await caller.call(
            body,
            partition=caller.partition_of(namespace, name),
            # A blocking dequeue does not use the client's session, which would have to keep all
            # later results meanwhile. Messages of a lost answer are delivered again when their
            # lease ends.
            is_write=not wait_ms,
            timeout_ms=timeout_ms,
            wait_ms=wait_ms,
            returns=returns,
        )
        return messages_of(result)

    def _desk(self, queue: str, namespace: str | None) -> QueueDesk:
        return QueueDesk(self._caller, *self._place(queue, namespace))
