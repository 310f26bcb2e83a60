"""The operations on whole queues and their dead letters: a part of `client.queue`."""

from collections.abc import Callable, Sequence
from typing import cast

from flo._rpc.caller import Caller
from flo._validation.checks import (
    lease_ms_of,
    limit_of,
    ms_within,
    options_of,
    retries_of,
    seqs_of,
    within_if_given,
)
from flo._validation.names import decode_key, encode_key, encode_namespace, encode_prefix
from flo._validation.queue_items import messages_of
from flo.argument_types import Duration
from flo.queue_types import (
    Delivery,
    DequeueResult,
    DlqListOptions,
    DlqRequeueOptions,
    QueueConfigureOptions,
    QueueInfo,
    QueueListOptions,
    QueueListResult,
)
from flo.wire.limits import QUEUE_ATTEMPTS_MAX, TTL_MS_MAX
from flo.wire.messages import queue as wire
from flo.wire.messages.core import Body, Deleted, Result


class QueueAdministration:
    """The operations on queues, settings and dead letters."""

    def __init__(self, caller: Callable[[], Caller], namespace: bytes) -> None:
        self._caller = caller
        self._default_namespace = namespace

    async def dlq_list(
        self,
        queue: str,
        options: DlqListOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> DequeueResult:
        """Lists the dead letters, oldest first. A queue keeps the last 10,000.

        Example:
            for letter in (await client.queue.dlq_list("mail")).messages:
                print(letter.seq, letter.delivery_count)
        """
        options = options_of(options, DlqListOptions)
        namespace, name = self._place(queue, options.namespace)
        body = wire.QueueDlqList(namespace, name, limit_of(options.limit))
        return messages_of(await self._read(body, name, timeout_ms))

    async def dlq_requeue(
        self,
        queue: str,
        seqs: Sequence[int] | None,
        options: DlqRequeueOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> int:
        """Puts dead letters back into the queue, with a delivery count of 0; None is all of them.

        They are delivered at once, or after the `delay_ms` of `options`. Others are ignored.
        Returns for how many it asked.

        Example:
            letters = (await client.queue.dlq_list("mail")).messages
            await client.queue.dlq_requeue("mail", [letter.seq for letter in letters])
        """
        options = options_of(options, DlqRequeueOptions)
        namespace, name = self._place(queue, options.namespace)
        delay_ms = ms_within("delay_ms", options.delay_ms, 0, TTL_MS_MAX)
        asked = None if seqs is None else seqs_of(seqs)
        if asked is not None and not delay_ms:
            await self._write(wire.QueueDlqRequeue(namespace, name, asked), name, timeout_ms)
            return len(asked)
        after = wire.QueueDlqRequeueAfter(namespace, name, delay_ms, asked)
        return cast(wire.Purged, await self._write(after, name, timeout_ms)).removed

    async def dlq_purge(
        self, queue: str, *, namespace: str | None = None, timeout_ms: Duration | None = None
    ) -> int:
        """Deletes all dead letters; returns how many there were.

        Example:
            print(await client.queue.dlq_purge("mail"), "dead letters thrown away")
        """
        space, name = self._place(queue, namespace)
        result = await self._write(wire.QueueDlqPurge(space, name), name, timeout_ms)
        return cast(wire.Purged, result).removed

    async def purge(
        self, queue: str, *, namespace: str | None = None, timeout_ms: Duration | None = None
    ) -> int:
        """Deletes all messages, leased ones too, but not the dead letters; returns how many.

        Example:
            print(await client.queue.purge("mail"), "messages thrown away")
        """
        space, name = self._place(queue, namespace)
        result = await self._write(wire.QueuePurge(space, name), name, timeout_ms)
        return cast(wire.Purged, result).removed

    async def delete(
        self,
        queue: str,
        *,
        force: bool = False,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> bool:
        """Deletes a queue with its settings; returns whether it existed.

        Raises ConflictError when it holds messages or dead letters, unless `force` is set. A new
        queue of this name gives higher sequence numbers.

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

        Example:
            print((await client.queue.info("mail")).ready)
        """
        space, name = self._place(queue, namespace)
        result = await self._read(wire.QueueStats(space, name), name, timeout_ms)
        return _info(cast(wire.QueueSummary, result))

    async def list(
        self, options: QueueListOptions | None = None, *, timeout_ms: Duration | None = None
    ) -> QueueListResult:
        """Lists the queues of a namespace with their message counts, by name.

        Example:
            for queue in (await client.queue.list()).queues:
                print(queue.name, queue.ready, queue.leased)
        """
        options = options_of(options, QueueListOptions)
        namespace = self._namespace(options.namespace)
        prefix = encode_prefix(namespace, options.prefix, "prefix")
        body = wire.QueueList(namespace, prefix, limit_of(options.limit), options.cursor or b"")
        result = await self._caller().call(body, timeout_ms=timeout_ms)
        listing = cast(wire.QueueListing, result)
        return QueueListResult([_info(queue) for queue in listing.queues], listing.cursor)

    async def configure(
        self,
        queue: str,
        options: QueueConfigureOptions,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Changes the settings of a queue, or creates it.

        Example:
            await client.queue.configure("mail", QueueConfigureOptions(max_attempts=10))
        """
        options = options_of(options, QueueConfigureOptions)
        namespace, name = self._place(queue, options.namespace)
        delivery = None if options.delivery is None else int(options.delivery)
        body = wire.QueueConfigure(
            namespace,
            name,
            delivery,
            lease_ms_of("visibility_ms", options.visibility_ms),
            within_if_given("max_attempts", options.max_attempts, 1, QUEUE_ATTEMPTS_MAX),
        )
        retries = retries_of(options.retry_ms, options.retry_max_ms)
        if retries is None or body[2:] != (None, None, None):
            await self._write(body, name, timeout_ms)
        if retries is not None:
            await self._write(wire.QueueSetRetries(namespace, name, retries), name, timeout_ms)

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
