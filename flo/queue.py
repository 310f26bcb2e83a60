"""Queue operations, available as `client.queue`."""

import builtins
import signal
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from functools import partial
from itertools import zip_longest
from typing import Unpack, cast

from flo._rpc.caller import RpcCaller
from flo._rpc.retry_loop import persist
from flo._util.delivered import set_origin
from flo._util.signals import listening, watching
from flo._validation.batches import items_of
from flo._validation.checks import (
    block_ms_of,
    count_of,
    lease_ms_of,
    limit_of,
    ms_within,
    options_of,
    retries_of,
    seqs_of,
    within_if_given,
)
from flo._validation.keywords import given_twice, merged
from flo._validation.names import decode_key, encode_key, encode_namespace, encode_prefix
from flo._validation.queue_items import item_of, messages_of, page_of, read_cursor, steps_of
from flo._worker.acks import QueueAcknowledger
from flo._worker.consuming import LeasedMessageBuffer
from flo._worker.leases import LEASE_MS
from flo.argument_types import Duration, Payload
from flo.exceptions import ServerError, ValidationError
from flo.keywords import (
    DequeueKeywords,
    DlqListKeywords,
    DlqRequeueKeywords,
    EnqueueKeywords,
    NackKeywords,
    NamespaceKeyword,
    QueueConfigureKeywords,
    QueueListKeywords,
    QueueTouchKeywords,
)
from flo.queue_types import (
    AckOptions,
    Delivery,
    DequeueOptions,
    DequeueResult,
    DlqListOptions,
    DlqRequeueOptions,
    EnqueueOptions,
    Message,
    MessageSeq,
    NackOptions,
    PeekOptions,
    QueueConfigureOptions,
    QueueInfo,
    QueueItem,
    QueueListOptions,
    QueueListResult,
    QueueTouchOptions,
    QueueUsage,
)
from flo.wire.limits import (
    LEASE_MS_MAX,
    QUEUE_ATTEMPTS_MAX,
    QUEUE_SEQUENCES_MAX,
    QUOTA_MAX,
    TTL_MS_MAX,
)
from flo.wire.messages import queue as wire
from flo.wire.messages.core import Body, Deleted, Result
from flo.wire.messages.outcomes import CANNOT_KEEP, KEEPS_NONE, DeliveryOutcome
from flo.wire.messages.usage import QueueSetLimits, QueueUsageRead, QueueUsageResult
from flo.wire.status import Reason

_FOLLOW_BLOCK_MS = 30_000


class QueueOperations:
    """Queue operations, available as `client.queue`.

    The first enqueue creates a queue. Messages are stored on a majority of replicas, and delivered
    by lowest priority number, then oldest first. A dequeued message is leased: an acknowledgement
    deletes it, and otherwise it is redelivered when the lease expires. By default it becomes a dead
    letter after five deliveries. Any request can raise a `FloError`.

    Example:
        await client.queue.enqueue("mail", b"to Ada")
        taken = await client.queue.dequeue("mail")
        for message in taken.messages:
            await client.queue.ack("mail", [message.seq])
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._caller = caller
        self._default_namespace = namespace

    async def enqueue(
        self,
        queue: str,
        payload: Payload,
        options: EnqueueOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[EnqueueKeywords],
    ) -> MessageSeq:
        """Adds a message to a queue, exactly once.

        Args:
            queue: The queue's name.
            payload: Bytes, text (stored as UTF-8), or any other value (stored as JSON).
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `priority`, `delay`, `dedup_key` and `namespace`.

        Returns:
            The message's sequence number. If `dedup_key` matches an earlier message, nothing is
            added, and the result is that message's number with `repeated` set.

        Raises:
            RateLimitedError: The queue or its namespace is at its limit.

        Example:
            await client.queue.enqueue("mail", b"urgent", priority=0)
            await client.queue.enqueue("mail", b"in a minute", delay="1m")
        """
        options = merged(options, EnqueueOptions, keywords)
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
        **keywords: Unpack[EnqueueKeywords],
    ) -> builtins.list[int]:
        """Adds several messages to a queue.

        Up to 1,000 messages and 512 KiB are enqueued atomically. More are split into several
        requests, and after an error the earlier ones may have succeeded.

        Args:
            queue: The queue's name.
            items: Payloads, or `QueueItem` objects with their own settings.
            options: The keywords as an object.
            timeout_ms: Time limit of each request in milliseconds. Default: the client's.
            **keywords: `namespace`, and the `priority`, `delay` and `dedup_key` of plain payloads.

        Returns:
            One `MessageSeq` per item, in the same order.

        Raises:
            RateLimitedError: The queue or its namespace is at its limit.

        Example:
            await client.queue.enqueue_batch("mail", [b"to Ada", b"to Alan"])
        """
        plain = merged(options, EnqueueOptions, keywords)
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
        **keywords: Unpack[DequeueKeywords],
    ) -> DequeueResult:
        """Leases messages from a queue. Call `ack` for each after processing it.

        Args:
            queue: The queue's name.
            count: Maximum number of messages, 1 (default) to 100.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `block` (wait for the first message; default: no wait), `visibility` (lease
                duration; default: the queue's) and `namespace`.

        Returns:
            A `DequeueResult`, whose `messages` may be empty.

        Example:
            taken = await client.queue.dequeue("mail", 10, block="5s")
            await client.queue.ack("mail", [message.seq for message in taken.messages])
        """
        options = merged(options, DequeueOptions, keywords)
        return await self._take(queue, count, options, timeout_ms=timeout_ms)

    async def consume(
        self,
        queue: str,
        count: int = 10,
        options: DequeueOptions | None = None,
        **keywords: Unpack[DequeueKeywords],
    ) -> AsyncGenerator[Message, None]:
        """Yields a queue's messages one at a time as they arrive. Call `ack` for each.

        A message's lease is renewed while the loop body handles it. Afterwards the lease expires,
        and an unacknowledged message is redelivered. When the loop ends, prefetched messages are
        released at once, and do not count as delivered. The loop survives outages while the client
        is open; only a permanent error ends it.

        Args:
            queue: The queue's name.
            count: Maximum messages per fetch, 1 to 100 (default 10). No more are fetched than the
                body can start soon.
            options: The keywords as an object.
            **keywords: `visibility` (lease duration), `block` (duration of each long poll), both 30
                s by default, and `namespace`.

        Raises:
            SystemExit: SIGTERM arrived, and the body has finished its message. Only in the main
                thread, and if the program has no SIGTERM handler of its own.

        Example:
            await client.queue.enqueue("mail", b"to Ada")
            async for message in client.queue.consume("mail"):
                await client.queue.ack("mail", [message.seq])
                break
        """
        options = merged(options, DequeueOptions, keywords)
        count_of(count)
        lease_ms = lease_ms_of("visibility_ms", options.visibility_ms or LEASE_MS) or LEASE_MS
        block_ms = block_ms_of(options.block_ms) or _FOLLOW_BLOCK_MS
        waiting = DequeueOptions(options.namespace, block_ms, lease_ms)
        info = await persist(self._caller, partial(self.info, queue, namespace=options.namespace))
        # Without leases, a message that is taken and not yielded would be lost.
        is_leased = info.delivery is Delivery.LEASE
        consumption = LeasedMessageBuffer(
            self._caller,
            self._acknowledger(queue, options.namespace),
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
        **keywords: Unpack[NamespaceKeyword],
    ) -> None:
        """Acknowledges messages, which deletes them.

        Works even after the lease has expired, unless another consumer has since received the
        message. Such messages are ignored, as are plain integers for messages that are not leased.

        Args:
            queue: The queue's name.
            seqs: The `seq` of each message.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `namespace` (default: the client's).

        Example:
            taken = await client.queue.dequeue("mail")
            await client.queue.ack("mail", [message.seq for message in taken.messages])
        """
        acknowledger = self._acknowledger(queue, merged(options, AckOptions, keywords).namespace)
        await acknowledger.report_all(seqs_of(seqs), DeliveryOutcome.DONE, timeout_ms=timeout_ms)

    async def nack(
        self,
        queue: str,
        seqs: Sequence[int],
        options: NackOptions | None = None,
        *,
        delay_ms: Duration | None = None,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[NackKeywords],
    ) -> None:
        """Releases leased messages for redelivery, or makes them dead letters.

        Messages that another consumer has since received are ignored.

        Args:
            queue: The queue's name.
            seqs: The `seq` of each message.
            options: The keywords as an object.
            delay_ms: Milliseconds until redelivery. Overrides `options.delay_ms`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `to_dlq` (make them dead letters), `delay` (default 0) and `namespace`.

        Example:
            taken = await client.queue.dequeue("mail")
            await client.queue.nack("mail", [each.seq for each in taken.messages], delay_ms=5000)
        """
        options = merged(options, NackOptions, keywords)
        acknowledger = self._acknowledger(queue, options.namespace)
        if delay_ms is not None and "delay" in keywords:
            raise given_twice("delay", "delay_ms")
        given = options.delay_ms if delay_ms is None else delay_ms
        pause_ms = ms_within("delay_ms", given, 0, LEASE_MS_MAX)
        outcome = DeliveryOutcome.DEAD if options.to_dlq else DeliveryOutcome.BACK
        ms = None if options.to_dlq else pause_ms or None
        await acknowledger.report_all(seqs_of(seqs), outcome, ms, timeout_ms=timeout_ms)

    async def touch(
        self,
        queue: str,
        seqs: Sequence[int],
        options: QueueTouchOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[QueueTouchKeywords],
    ) -> None:
        """Extends the leases of messages.

        Messages that another consumer has since received are ignored.

        Args:
            queue: The queue's name.
            seqs: The `seq` of each message.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `extend` (lease duration from now; default: the queue's) and `namespace`.

        Example:
            taken = await client.queue.dequeue("mail")
            leased = [message.seq for message in taken.messages]
            await client.queue.touch("mail", leased, extend="1m")
        """
        options = merged(options, QueueTouchOptions, keywords)
        acknowledger = self._acknowledger(queue, options.namespace)
        extend_ms = lease_ms_of("extend_ms", options.extend_ms)
        await acknowledger.report_all(
            seqs_of(seqs), DeliveryOutcome.HELD, extend_ms, timeout_ms=timeout_ms
        )

    async def peek(
        self,
        queue: str,
        count: int = 1,
        options: PeekOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[NamespaceKeyword],
    ) -> DequeueResult:
        """Returns the next messages of a queue without leasing them.

        Args:
            queue: The queue's name.
            count: Maximum number of messages, 1 (default) to 100.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `namespace` (default: the client's).

        Example:
            print((await client.queue.peek("mail")).messages)
        """
        namespace, name = self._place(queue, merged(options, PeekOptions, keywords).namespace)
        body = wire.QueuePeek(namespace, name, count_of(count))
        return messages_of(await self._read(body, name, timeout_ms))

    async def dlq_list(
        self,
        queue: str,
        options: DlqListOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[DlqListKeywords],
    ) -> DequeueResult:
        """Lists one page of dead letters, oldest first.

        The result's `cursor` leads to the next page, even after a requeue. Nodes before 0.19.0
        return only the first page.

        Args:
            queue: The queue's name.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `limit` (1 to 1,000, default 100), `cursor` and `namespace`.

        Example:
            for letter in (await client.queue.dlq_list("mail")).messages:
                print(letter.seq, letter.delivery_count)
        """
        options = merged(options, DlqListOptions, keywords)
        namespace, name = self._place(queue, options.namespace)
        body = wire.QueueDlqPage(
            namespace, name, limit_of(options.limit), read_cursor(options.cursor)
        )
        try:
            return page_of(await self._read(body, name, timeout_ms))
        except ServerError as error:
            if error.reason is not Reason.UNKNOWN_OP or body.cursor:
                raise
        first = wire.QueueDlqList(namespace, name, body.limit)
        return messages_of(await self._read(first, name, timeout_ms))

    async def dlq_requeue(
        self,
        queue: str,
        seqs: Sequence[int] | None,
        options: DlqRequeueOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[DlqRequeueKeywords],
    ) -> int:
        """Moves dead letters back into the queue, with a delivery count of 0.

        Args:
            queue: The queue's name.
            seqs: The sequence numbers, or None for all dead letters. Numbers that are not dead
                letters are ignored.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds for each 10,000. Default: the client's.
            **keywords: `delay` (time until delivery, default 0) and `namespace`.

        Returns:
            The number requeued. With `seqs` and no delay, ignored numbers are counted too.

        Example:
            letters = (await client.queue.dlq_list("mail")).messages
            await client.queue.dlq_requeue("mail", [letter.seq for letter in letters])
        """
        options = merged(options, DlqRequeueOptions, keywords)
        namespace, name = self._place(queue, options.namespace)
        delay_ms = ms_within("delay_ms", options.delay_ms, 0, TTL_MS_MAX)
        asked = None if seqs is None else seqs_of(seqs)
        if asked is not None and not delay_ms:
            await self._write(wire.QueueDlqRequeue(namespace, name, asked), name, timeout_ms)
            return len(asked)
        after = wire.QueueDlqRequeueDelayed(namespace, name, delay_ms, asked)
        count = cast(wire.QueuePurgeResult, await self._write(after, name, timeout_ms)).removed
        if asked is None and count == QUEUE_SEQUENCES_MAX:
            # A request takes the oldest. Counting first ends the loop even if they fail again.
            left = await self.info(queue, namespace=options.namespace, timeout_ms=timeout_ms)
            for _ in range(0, left.dead, QUEUE_SEQUENCES_MAX):
                result = await self._write(after, name, timeout_ms)
                count += cast(wire.QueuePurgeResult, result).removed
        return count

    async def dlq_purge(
        self, queue: str, *, namespace: str | None = None, timeout_ms: Duration | None = None
    ) -> int:
        """Deletes all dead letters of a queue.

        Args:
            queue: The queue's name.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            The number of dead letters deleted.

        Example:
            print(await client.queue.dlq_purge("mail"), "dead letters thrown away")
        """
        space, name = self._place(queue, namespace)
        result = await self._write(wire.QueueDlqPurge(space, name), name, timeout_ms)
        return cast(wire.QueuePurgeResult, result).removed

    async def purge(
        self, queue: str, *, namespace: str | None = None, timeout_ms: Duration | None = None
    ) -> int:
        """Deletes all messages of a queue, including leased ones, but not its dead letters.

        Args:
            queue: The queue's name.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            The number of messages deleted.

        Example:
            print(await client.queue.purge("mail"), "messages thrown away")
        """
        space, name = self._place(queue, namespace)
        result = await self._write(wire.QueuePurge(space, name), name, timeout_ms)
        return cast(wire.QueuePurgeResult, result).removed

    async def delete(
        self,
        queue: str,
        *,
        force: bool = False,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> bool:
        """Deletes a queue and its settings.

        A new queue with the same name continues with higher sequence numbers.

        Args:
            queue: The queue's name.
            force: Delete the queue even if it holds messages or dead letters.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            Whether the queue existed.

        Raises:
            ConflictError: The queue is not empty, and `force` is not set.

        Example:
            await client.queue.enqueue("mail", b"to Ada")
            print(await client.queue.delete("mail", force=True))  # True
        """
        space, name = self._place(queue, namespace)
        result = await self._write(wire.QueueDelete(space, name, bool(force)), name, timeout_ms)
        return bool(cast(Deleted, result).existed)

    async def info(
        self, queue: str, *, namespace: str | None = None, timeout_ms: Duration | None = None
    ) -> QueueInfo:
        """Counts the ready, delayed, leased and dead messages of a queue.

        Args:
            queue: The queue's name.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            print((await client.queue.info("mail")).ready)
        """
        space, name = self._place(queue, namespace)
        result = await self._read(wire.QueueStats(space, name), name, timeout_ms)
        return _info(cast(wire.QueueSummary, result))

    async def list(
        self,
        options: QueueListOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[QueueListKeywords],
    ) -> QueueListResult:
        """Lists one page of a namespace's queues with their message counts, sorted by name.

        Args:
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `prefix`, `limit` (default 100), `cursor` and `namespace`.

        Example:
            for queue in (await client.queue.list()).queues:
                print(queue.name, queue.ready, queue.leased)
        """
        options = merged(options, QueueListOptions, keywords)
        namespace = self._namespace(options.namespace)
        prefix = encode_prefix(namespace, options.prefix, "prefix")
        body = wire.QueueList(namespace, prefix, limit_of(options.limit), options.cursor or b"")
        result = await self._caller().call(body, timeout_ms=timeout_ms)
        listing = cast(wire.QueueListing, result)
        return QueueListResult([_info(queue) for queue in listing.queues], listing.cursor)

    async def configure(
        self,
        queue: str,
        options: QueueConfigureOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[QueueConfigureKeywords],
    ) -> None:
        """Changes the settings of a queue, and creates it if needed.

        Args:
            queue: The queue's name.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: The settings to change: `delivery`, `visibility`, `max_attempts`, `backoff`,
                `max_backoff`.

        Example:
            await client.queue.configure("mail", max_attempts=10)
        """
        options = merged(options, QueueConfigureOptions, keywords)
        namespace, name = self._place(queue, options.namespace)
        delivery = None if options.delivery is None else int(options.delivery)
        body = wire.QueueConfigure(
            namespace,
            name,
            delivery,
            lease_ms_of("visibility_ms", options.visibility_ms),
            within_if_given("max_attempts", options.max_attempts, 1, QUEUE_ATTEMPTS_MAX),
        )
        change = retries_of(options.retry_ms, options.retry_max_ms)
        if change is None or body[2:] != (None, None, None):
            await self._write(body, name, timeout_ms)
        if change is not None:
            request = wire.QueueSetRetries(namespace, name, *change)
            try:
                await self._write(request, name, timeout_ms)
            except ServerError as error:
                if not request.keeps or error.reason not in CANNOT_KEEP:
                    raise
                await self._write(request._replace(keeps=KEEPS_NONE), name, timeout_ms)

    async def set_limits(
        self,
        queue: str,
        *,
        max_messages: int | None = None,
        max_bytes: int | None = None,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Limits the messages and payload bytes of a queue, and creates it if needed.

        An enqueue that would exceed a limit raises RateLimitedError. Dead letters do not count.
        Requires the `admin` permission.

        Args:
            queue: The queue's name.
            max_messages: Maximum number of messages. 0 removes the limit; None keeps it.
            max_bytes: Maximum total payload bytes. 0 removes the limit; None keeps it.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            ValidationError: Neither limit is passed, or one is out of range.

        Example:
            await client.queue.set_limits("mail", max_messages=100_000, max_bytes=1 << 30)
        """
        if max_messages is None and max_bytes is None:
            raise ValidationError(
                "no limit was passed: set max_messages or max_bytes; 0 removes a limit"
            )
        messages = within_if_given("max_messages", max_messages, 0, QUOTA_MAX)
        nbytes = within_if_given("max_bytes", max_bytes, 0, QUOTA_MAX)
        space, name = self._place(queue, namespace)
        await self._write(QueueSetLimits(space, name, messages, nbytes), name, timeout_ms)

    async def usage(
        self, queue: str, *, namespace: str | None = None, timeout_ms: Duration | None = None
    ) -> QueueUsage:
        """Returns a queue's message count, payload bytes and limits.

        Args:
            queue: The queue's name.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            print((await client.queue.usage("mail")).payload_bytes)
        """
        space, name = self._place(queue, namespace)
        result = await self._read(QueueUsageRead(space, name), name, timeout_ms)
        count, nbytes, max_messages, max_bytes = cast(QueueUsageResult, result)
        return QueueUsage(decode_key(name), count, nbytes, max_messages or None, max_bytes or None)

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
            # A blocking dequeue gets a session of its own: the shared one would have to keep all
            # later results meanwhile.
            is_write=not wait_ms,
            timeout_ms=timeout_ms,
            wait_ms=wait_ms,
            returns=returns,
        )
        found = messages_of(result)
        set_origin(found.messages, namespace, name)
        return found

    def _acknowledger(self, queue: str, namespace: str | None) -> QueueAcknowledger:
        return QueueAcknowledger(self._caller, *self._place(queue, namespace))

    async def _write(self, body: Body, name: bytes, timeout_ms: Duration | None) -> Result:
        caller = self._caller()
        namespace = cast("wire.QueuePurge", body).namespace
        partition = caller.partition_of(namespace, name)
        return await caller.call(body, partition=partition, is_write=True, timeout_ms=timeout_ms)

    async def _read(self, body: Body, name: bytes, timeout_ms: Duration | None) -> Result:
        caller = self._caller()
        namespace = cast("wire.QueuePurge", body).namespace
        partition = caller.partition_of(namespace, name)
        return await caller.call(body, partition=partition, timeout_ms=timeout_ms)

    def _place(self, queue: str, override: str | None) -> tuple[bytes, bytes]:
        namespace = self._namespace(override)
        return namespace, encode_key(namespace, queue, "queue name")

    def _namespace(self, override: str | None) -> bytes:
        return self._default_namespace if override is None else encode_namespace(override)


def _info(queue: wire.QueueSummary) -> QueueInfo:
    name, ready, delayed, leased, dead, delivery = queue
    return QueueInfo(decode_key(name), ready, delayed, leased, dead, Delivery(delivery))
