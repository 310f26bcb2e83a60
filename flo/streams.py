"""Stream operations, reached as `client.stream`.

Appending creates a stream. Records stay until they are trimmed, ordered by id, whoever reads them.
A consumer group shares the records of a stream among its consumers: each is delivered to one of
them, and again if it is not acknowledged in time.

Every operation may be given `timeout_ms`, else the client's counts. All raise `FloError`.
"""

import builtins
from collections.abc import AsyncGenerator, Iterable
from functools import partial
from typing import cast

from flo._rpc.retry_loop import persist
from flo._stream_groups import GroupOperations
from flo._validation.batches import items_of
from flo._validation.checks import age_s_of, block_ms_of, limit_of, options_of, within
from flo._validation.names import decode_key, encode_prefix, encode_text
from flo._validation.stream_arguments import (
    id_of,
    item_of,
    partition_of,
    read_result,
    records_limit,
    retention_of,
    steps_of,
    wire_id,
)
from flo.argument_types import Duration, Payload
from flo.exceptions import ValidationError
from flo.stream_types import (
    StreamAlterOptions,
    StreamAppendOptions,
    StreamAppendResult,
    StreamCreateOptions,
    StreamID,
    StreamInfo,
    StreamInfoOptions,
    StreamItem,
    StreamListOptions,
    StreamListResult,
    StreamReadOptions,
    StreamReadResult,
    StreamRecord,
    StreamSummary,
    StreamTrimOptions,
    StreamTrimResult,
)
from flo.wire.limits import RETENTION_AGE_S_MAX, STREAM_PARTITIONS_MAX
from flo.wire.messages import stream as wire
from flo.wire.messages.core import Deleted

_FOLLOW_BLOCK_MS = 30_000


class StreamOperations(GroupOperations):
    """The stream operations of one client.

    Example:
        await client.stream.append("events", b"created")
        for record in (await client.stream.read("events")).records:
            print(record.id, record.payload)
    """

    async def append(
        self,
        stream: str,
        payload: Payload,
        options: StreamAppendOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> StreamAppendResult:
        """Appends a record, exactly once; returns its id.

        Example:
            options = StreamAppendOptions(headers={"type": "created"})
            appended = await client.stream.append("events", b"{}", options)
            print(appended.id)
        """
        options = options_of(options, StreamAppendOptions)
        item = StreamItem(payload, options.headers)
        (first,) = await self._append(stream, [item], options, timeout_ms)
        return StreamAppendResult(first)

    async def append_batch(
        self,
        stream: str,
        items: Iterable[Payload | StreamItem],
        options: StreamAppendOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> builtins.list[StreamID]:
        """Appends many records; returns their ids, in the same order.

        Up to 1,000 of them, and up to 512 KiB, are appended in one step, all or none; longer lists
        take several, and an error says nothing about the steps before. The headers in `options` are
        for plain payloads.

        Example:
            await client.stream.append_batch("events", [b"created", b"paid"])
        """
        options = options_of(options, StreamAppendOptions)
        whole = [
            item if isinstance(item, StreamItem) else StreamItem(item, options.headers)
            for item in items_of(items)
        ]
        return await self._append(stream, whole, options, timeout_ms)

    async def read(
        self,
        stream: str,
        options: StreamReadOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> StreamReadResult:
        """Reads records, oldest first. A stream that does not exist has none.

        Example:
            page = await client.stream.read("events", StreamReadOptions(count=10))
            if page.records:
                rest = StreamReadOptions(start=page.records[-1].id.next())
                await client.stream.read("events", rest)
        """
        options = options_of(options, StreamReadOptions)
        wait_ms = block_ms_of(options.block_ms)
        namespace, name = self._place(stream, options.namespace)
        body = wire.StreamRead(
            namespace,
            name,
            wire_id(options.start),
            wire_id(options.end),
            options.tail,
            partition_of(options.partition),
            records_limit(options.count),
            wait_ms,
        )
        return read_result(await self._read(body, name, timeout_ms, wait_ms))

    async def follow(
        self, stream: str, options: StreamReadOptions | None = None
    ) -> AsyncGenerator[StreamRecord, None]:
        """Yields records from `start` on, then new ones as they are appended, forever.

        Goes on at the same place after any outage, as long as the client is open; only permanent
        refusals end it. With `tail`, it begins with what is appended after the first question to
        the server. With an `end`, it stops at the first record after that.

        Example:
            await client.stream.append("events", b"created")
            async for record in client.stream.follow("events"):
                print(record.payload)  # b'created'
                break
        """
        given = options_of(options, StreamReadOptions)
        block_ms = block_ms_of(given.block_ms) or _FOLLOW_BLOCK_MS
        start, tail = given.start, given.tail
        if tail:
            # Skip existing records, but include those appended between two reads.
            where = StreamInfoOptions(given.namespace)
            info = await persist(self._caller, partial(self.info, stream, where))
            start = info.last_id.next()
        while True:
            # Read without the end: only a record after it proves that no earlier one is missing.
            options = StreamReadOptions(
                given.namespace,
                start,
                partition=given.partition,
                count=given.count,
                block_ms=block_ms,
            )
            found = await persist(self._caller, partial(self.read, stream, options))
            for record in found.records:
                if given.end is not None and record.id > given.end:
                    return
                start = record.id.next()
                yield record

    async def info(
        self,
        stream: str,
        options: StreamInfoOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> StreamInfo:
        """Returns the number of records, and the first and last id; zeros without such a stream.

        Example:
            print((await client.stream.info("events")).count)
        """
        namespace, name = self._place(stream, options_of(options, StreamInfoOptions).namespace)
        found = await self._read(wire.StreamInfo(namespace, name), name, timeout_ms)
        first, last, count, size, partitions = cast(wire.StreamInfoResult, found)
        return StreamInfo(count, size, id_of(first), id_of(last), partitions)

    async def trim(
        self,
        stream: str,
        options: StreamTrimOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> StreamTrimResult:
        """Removes the oldest records, up to the limits in `options`; at least one is needed.

        Example:
            await client.stream.trim("events", StreamTrimOptions(max_len=10_000))
        """
        options = options_of(options, StreamTrimOptions)
        namespace, name = self._place(stream, options.namespace)
        max_age_s = _age_of(options)
        body = wire.StreamTrim(
            namespace,
            name,
            wire_id(options.before),
            options.max_len,
            max_age_s,
            options.max_bytes,
            options.dry_run,
        )
        removed, first = cast(wire.Trimmed, await self._write(body, name, timeout_ms))
        return StreamTrimResult(removed, first)

    async def create(
        self,
        stream: str,
        options: StreamCreateOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Creates a stream with several partitions, or with limits.

        Streams with default settings are created by their first append.

        Raises ConflictError when it exists with another number of partitions.

        Example:
            await client.stream.create("clicks", StreamCreateOptions(partitions=4, max_len=100_000))
        """
        options = options_of(options, StreamCreateOptions)
        namespace, name = self._place(stream, options.namespace)
        partitions = within("partitions", options.partitions, 1, STREAM_PARTITIONS_MAX)
        body = wire.StreamCreate(namespace, name, partitions, retention_of(options))
        await self._write(body, name, timeout_ms)

    async def alter(
        self,
        stream: str,
        options: StreamAlterOptions,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Changes the limits of a stream. Raises NotFoundError.

        Example:
            await client.stream.append("events", b"created")
            await client.stream.alter("events", StreamAlterOptions(max_age_seconds=86_400))
        """
        options = options_of(options, StreamAlterOptions)
        namespace, name = self._place(stream, options.namespace)
        body = wire.StreamAlter(namespace, name, retention_of(options))
        await self._write(body, name, timeout_ms)

    async def delete(
        self,
        stream: str,
        *,
        force: bool = False,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> bool:
        """Deletes a stream with all its records; returns whether it existed.

        Without `force`, a stream with records or consumer groups raises ConflictError.

        Example:
            await client.stream.delete("events", force=True)
        """
        space, name = self._place(stream, namespace)
        result = await self._write(wire.StreamDelete(space, name, force), name, timeout_ms)
        return bool(cast(Deleted, result).existed)

    async def _append(
        self,
        stream: str,
        items: builtins.list[StreamItem],
        options: StreamAppendOptions,
        timeout_ms: Duration | None,
    ) -> builtins.list[StreamID]:
        namespace, name = self._place(stream, options.namespace)
        key = options.partition_key
        encoded = encode_text(key, "partition_key") if isinstance(key, str) else key
        partition = partition_of(options.partition)
        ids: list[StreamID] = []
        for batch in steps_of([item_of(item) for item in items]):
            body = wire.StreamAppend(namespace, name, batch, partition, encoded)
            result = await self._write(body, name, timeout_ms)
            time, sequence = cast(wire.Appended, result).id
            ids += (StreamID(time, sequence + place) for place in range(len(batch)))
        return ids

    async def list(
        self, options: StreamListOptions | None = None, *, timeout_ms: Duration | None = None
    ) -> StreamListResult:
        """Lists the streams of a namespace, by name.

        Example:
            for stream in (await client.stream.list()).streams:
                print(stream.name, stream.count)
        """
        options = options_of(options, StreamListOptions)
        namespace = self._namespace(options.namespace)
        prefix = encode_prefix(namespace, options.prefix, "prefix")
        body = wire.StreamList(namespace, prefix, limit_of(options.limit), options.cursor or b"")
        result = await self._caller().call(body, timeout_ms=timeout_ms)
        streams, cursor = cast(wire.StreamListing, result)
        return StreamListResult(
            [
                StreamSummary(decode_key(name), count, size, partitions, id_of(last))
                for name, count, size, partitions, last in streams
            ],
            cursor,
        )


def _age_of(options: StreamTrimOptions) -> int | None:
    """Refuses limits that no server accepts: a mistake here must not empty a stream."""
    max_age_s = age_s_of("max_age_seconds", options.max_age_seconds, 1, RETENTION_AGE_S_MAX)
    bounds = (options.max_len, max_age_s, options.max_bytes)
    if options.before is None and bounds == (None, None, None):
        raise ValidationError("trim: give before, max_len, max_age_seconds or max_bytes")
    if any(bound is not None and bound < 1 for bound in bounds):
        raise ValidationError("trim: a bound is at least 1; delete removes a whole stream")
    return max_age_s
