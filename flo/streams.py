"""Stream operations, reached as `client.stream`.

Appending creates a stream. Records stay until they are trimmed, ordered by id, whoever reads them.
A consumer group shares the records of a stream among its consumers: each is delivered to one of
them, and again if it is not acknowledged in time.

Every operation may be given `timeout_ms`, else the client's counts. All raise `FloError`.
"""

import builtins
from collections.abc import AsyncGenerator, Callable, Iterable
from functools import partial
from typing import cast

from flo._rpc.caller import Caller
from flo._rpc.retry_loop import persist
from flo._validation.batches import items_of
from flo._validation.checks import (
    age_s_of,
    block_ms_of,
    limit_of,
    ms_within,
    ms_within_if_given,
    options_of,
    retries_of,
    within,
)
from flo._validation.names import (
    decode_key,
    encode_key,
    encode_namespace,
    encode_prefix,
    encode_text,
)
from flo._validation.stream_arguments import (
    claim_result,
    id_of,
    ids_of,
    item_of,
    partition_of,
    place_of,
    read_result,
    records_limit,
    retention_of,
    settings_of,
    steps_of,
    wire_id,
    wire_ids,
)
from flo._worker.acks import GroupDesk
from flo.argument_types import Duration, Payload
from flo.exceptions import ValidationError
from flo.stream_types import (
    FIRST_ID,
    GroupInfo,
    GroupMember,
    GroupSummary,
    PendingEntry,
    StreamAlterOptions,
    StreamAppendOptions,
    StreamAppendResult,
    StreamClaimResult,
    StreamCreateOptions,
    StreamGroupAckOptions,
    StreamGroupConfigureOptions,
    StreamGroupCreateOptions,
    StreamGroupJoinOptions,
    StreamGroupNackOptions,
    StreamGroupReadOptions,
    StreamGroupTouchOptions,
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
from flo.wire.limits import (
    GROUP_LIST_LIMIT_MAX,
    LEASE_MS_MAX,
    READ_LIMIT_MAX,
    RETENTION_AGE_S_MAX,
    STREAM_PARTITIONS_MAX,
)
from flo.wire.messages import group as group_wire
from flo.wire.messages import stream as wire
from flo.wire.messages.core import Body, Deleted, Result
from flo.wire.messages.outcomes import Outcome, Retries
from flo.wire.messages.queue import Purged
from flo.wire.routing import stream_home

_FOLLOW_BLOCK_MS = 30_000

_MODES = tuple(group_wire.GroupMode)


class StreamOperations:
    """The stream operations of one client.

    Example:
        await client.stream.append("events", b"created")
        for record in (await client.stream.read("events")).records:
            print(record.id, record.payload)
    """

    def __init__(self, caller: Callable[[], Caller], namespace: bytes) -> None:
        self._caller = caller
        self._default_namespace = namespace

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

    async def group_read(
        self,
        stream: str,
        group: str,
        consumer: str,
        options: StreamGroupReadOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> StreamReadResult:
        """Reads records for a consumer: first those to be delivered again, then new ones.

        No other consumer gets them until they are returned, or not acknowledged in time.

        Example:
            options = StreamGroupReadOptions(count=10, block_ms=5000)
            taken = await client.stream.group_read("events", "billing", "worker-1", options)
            done = [record.id for record in taken.records]
            await client.stream.group_ack("events", "billing", done)
        """
        return await self._group_take((stream, group, consumer), options, timeout_ms=timeout_ms)

    async def group_ack(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID],
        options: StreamGroupAckOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Acknowledges records.

        It also counts after the end of the ack timeout, unless another consumer has got the record
        since: then it is ignored. So are ids that are not pending.

        Raises NotFoundError when there is no such stream or group.

        Example:
            taken = await client.stream.group_read("events", "billing", "worker-1")
            done = [record.id for record in taken.records]
            await client.stream.group_ack("events", "billing", done)
        """
        options = options_of(options, StreamGroupAckOptions)
        desk = self._group_desk(stream, group, options.consumer, options.namespace)
        await desk.report_all(ids_of(ids), Outcome.DONE, timeout_ms=timeout_ms)

    async def group_nack(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID],
        options: StreamGroupNackOptions | None = None,
        *,
        delay_ms: Duration | None = None,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Returns records, to be delivered again, at once or after `delay_ms`.

        What another consumer has got since is ignored. A delay gives up the order of an exclusive
        or key-shared group: later records do not wait for these.

        Example:
            taken = await client.stream.group_read("events", "billing", "worker-1")
            failed = [record.id for record in taken.records]
            await client.stream.group_nack("events", "billing", failed, delay_ms=5000)
        """
        options = options_of(options, StreamGroupNackOptions)
        given = options.delay_ms if delay_ms is None else delay_ms
        pause_ms = ms_within("delay_ms", given, 0, LEASE_MS_MAX)
        desk = self._group_desk(stream, group, options.consumer, options.namespace)
        await desk.report_all(ids_of(ids), Outcome.BACK, pause_ms or None, timeout_ms=timeout_ms)

    async def group_touch(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID],
        options: StreamGroupTouchOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Extends the ack timeout of records. What another consumer has got since is ignored.

        Example:
            taken = await client.stream.group_read("events", "billing", "worker-1")
            slow = [record.id for record in taken.records]
            await client.stream.group_touch("events", "billing", slow)
        """
        options = options_of(options, StreamGroupTouchOptions)
        extend_ms = ms_within_if_given("extend_ms", options.extend_ms, 0, LEASE_MS_MAX)
        desk = self._group_desk(stream, group, options.consumer, options.namespace)
        await desk.report_all(ids_of(ids), Outcome.HELD, extend_ms, timeout_ms=timeout_ms)

    async def group_claim(
        self,
        stream: str,
        group: str,
        consumer: str,
        min_idle_ms: Duration,
        start_id: StreamID = FIRST_ID,
        count: int = 100,
        options: StreamGroupReadOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> StreamClaimResult:
        """Moves pending records to a consumer, from `start_id` on.

        With a `min_idle_ms` of 0, it returns only the consumer's own records; otherwise also those
        of others that were delivered at least that long ago. Records that the consumer already has
        are returned again: this counts as a delivery and restarts their ack timeout, but never
        takes them away.

        Example:
            claimed = await client.stream.group_claim("events", "billing", "worker-2", 60_000)
            print(len(claimed.records), claimed.done)
        """
        namespace, name = self._place(stream, options_of(options, StreamGroupReadOptions).namespace)
        idle_ms = ms_within("min_idle_ms", min_idle_ms, 0, LEASE_MS_MAX)
        body = group_wire.GroupClaim(
            namespace,
            name,
            group_name(group, "group"),
            group_name(consumer, "consumer"),
            idle_ms,
            place_of(start_id),
            records_limit(count),
        )
        return claim_result(await self._write(body, name, timeout_ms))

    async def group_pending(
        self,
        stream: str,
        group: str,
        consumer: str = "",
        options: StreamGroupReadOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> builtins.list[PendingEntry]:
        """Lists delivered records without an acknowledgement, of one consumer or all; up to 1,000.

        For one consumer, it searches only the oldest 10,000 of the group.

        Example:
            for entry in await client.stream.group_pending("events", "billing"):
                print(entry.id, entry.consumer, entry.delivery_count)
        """
        namespace, name = self._place(stream, options_of(options, StreamGroupReadOptions).namespace)
        who = group_name(consumer, "consumer") if consumer else None
        body = group_wire.GroupPending(namespace, name, group_name(group, "group"), who)
        result = cast(group_wire.PendingList, await self._read(body, name, timeout_ms))
        return [
            PendingEntry(id_of(place), decode_key(owner), deliveries)
            for place, deliveries, owner in result.entries
        ]

    async def group_create(
        self,
        stream: str,
        group: str,
        options: StreamGroupCreateOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Creates a consumer group with its own settings.

        Groups with default settings are created by their first read.

        Raises ConflictError when the group exists in another mode.

        Example:
            options = StreamGroupCreateOptions(mode=GroupMode.EXCLUSIVE, max_deliver=3)
            await client.stream.group_create("events", "ledger", options)
        """
        options = options_of(options, StreamGroupCreateOptions)
        if options.mode not in _MODES:
            raise ValidationError(f"mode of {options.mode!r}: give a GroupMode")
        namespace, name = self._place(stream, options.namespace)
        body = group_wire.GroupCreate(
            namespace,
            name,
            group_name(group, "group"),
            options.mode,
            wire_id(options.start),
            options.tail,
            settings_of(options),
        )
        retries = retries_of(options.retry_ms, options.retry_max_ms)
        await self._write(body, name, timeout_ms)
        await self._set_retries(body, retries, timeout_ms)

    async def group_configure(
        self,
        stream: str,
        group: str,
        options: StreamGroupConfigureOptions,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Changes the settings of a group. Its mode never changes.

        Raises NotFoundError when there is no such stream or group.

        Example:
            await client.stream.group_join("events", "billing", "worker-1")
            options = StreamGroupConfigureOptions(max_deliver=3, retry_ms=5000)
            await client.stream.group_configure("events", "billing", options)
        """
        options = options_of(options, StreamGroupConfigureOptions)
        namespace, name = self._place(stream, options.namespace)
        body = group_wire.GroupConfigure(
            namespace, name, group_name(group, "group"), settings_of(options)
        )
        retries = retries_of(options.retry_ms, options.retry_max_ms)
        await self._write(body, name, timeout_ms)
        await self._set_retries(body, retries, timeout_ms)

    async def group_join(
        self,
        stream: str,
        group: str,
        consumer: str,
        options: StreamGroupJoinOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Adds a consumer to a group, and creates the group if needed. Reading does that too.

        Example:
            await client.stream.group_join("events", "billing", "worker-1")
        """
        namespace, name = self._place(stream, options_of(options, StreamGroupJoinOptions).namespace)
        body = group_wire.GroupJoin(
            namespace, name, group_name(group, "group"), group_name(consumer, "consumer")
        )
        await self._write(body, name, timeout_ms)

    async def group_leave(
        self,
        stream: str,
        group: str,
        consumer: str,
        options: StreamGroupJoinOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Removes a consumer from a group. Records it has not acknowledged stay pending.

        Example:
            await client.stream.group_leave("events", "billing", "worker-1")
        """
        namespace, name = self._place(stream, options_of(options, StreamGroupJoinOptions).namespace)
        body = group_wire.GroupLeave(
            namespace, name, group_name(group, "group"), group_name(consumer, "consumer")
        )
        await self._write(body, name, timeout_ms)

    async def group_info(
        self,
        stream: str,
        group: str,
        *,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> GroupInfo:
        """Returns position and consumers of a group. One that does not exist looks like a new one.

        Example:
            await client.stream.group_join("events", "billing", "worker-1")
            print((await client.stream.group_info("events", "billing")).lag)
        """
        space, name = self._place(stream, namespace)
        body = group_wire.GroupInfo(space, name, group_name(group, "group"))
        found = cast(group_wire.GroupInfoResult, await self._read(body, name, timeout_ms))
        return GroupInfo(
            found.mode,
            id_of(found.cursor),
            found.pending,
            found.lag,
            found.settings.ack_timeout_ms or 0,
            found.settings.max_deliver or 0,
            [GroupMember(decode_key(who), count, active) for who, count, active in found.consumers],
            found.dead,
            found.retries.first_ms,
            found.retries.max_ms,
            found.has_more,
        )

    async def groups(
        self, stream: str, *, namespace: str | None = None, timeout_ms: Duration | None = None
    ) -> builtins.list[GroupSummary]:
        """Lists the consumer groups of a stream, by name.

        Those that are `kept` belonged to a stream of this name that was deleted: only their
        settings are left, until `group_delete`, or until the stream is there again.

        Example:
            await client.stream.group_join("events", "billing", "worker-1")
            for group in await client.stream.groups("events"):
                print(group.name, group.consumers, group.lag)  # billing 1 0
        """
        space, name = self._place(stream, namespace)
        found: list[GroupSummary] = []
        cursor: bytes | None = b""
        while cursor is not None:
            body = group_wire.GroupList(space, name, GROUP_LIST_LIMIT_MAX, cursor)
            page = cast(group_wire.GroupListing, await self._read(body, name, timeout_ms))
            found += (GroupSummary(decode_key(each.name), *each[1:]) for each in page.groups)
            cursor = page.cursor
        return found

    async def group_delete(
        self,
        stream: str,
        group: str,
        *,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> bool:
        """Deletes a group; returns whether it existed. The records stay.

        Example:
            await client.stream.group_delete("events", "billing")
        """
        space, name = self._place(stream, namespace)
        body = group_wire.GroupDelete(space, name, group_name(group, "group"))
        return bool(cast(Deleted, await self._write(body, name, timeout_ms)).existed)

    async def group_dlq_list(
        self,
        stream: str,
        group: str,
        start_id: StreamID = FIRST_ID,
        count: int = 100,
        *,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> StreamClaimResult:
        """Lists the dead letters of a group that are still in its stream, from `start_id` on.

        Lists up to `count`, at most 1,000; continue with `next_cursor` until it is `done`.

        Example:
            for letter in (await client.stream.group_dlq_list("events", "billing")).records:
                print(letter.id, letter.payload)
        """
        space, name = self._place(stream, namespace)
        body = group_wire.GroupDlqList(
            space, name, group_name(group, "group"), place_of(start_id), records_limit(count)
        )
        return claim_result(await self._read(body, name, timeout_ms))

    async def group_dlq_requeue(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID] | None = None,
        *,
        delay_ms: Duration = 0,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> int:
        """Delivers dead letters to the group again, with a delivery count of 0; None: all.

        They are delivered after `delay_ms`. Others are ignored. Returns for how many it asked.

        Example:
            await client.stream.group_dlq_requeue("events", "billing", delay_ms=60_000)
        """
        space, name = self._place(stream, namespace)
        pause_ms = ms_within("delay_ms", delay_ms, 0, LEASE_MS_MAX)
        where = (space, name, group_name(group, "group"))
        if ids is not None:
            asked = wire_ids(ids)
            await self._write(group_wire.GroupDlqRequeue(*where, asked, pause_ms), name, timeout_ms)
            return len(asked)
        count, start, done = 0, FIRST_ID, False
        while not done:
            page = group_wire.GroupDlqList(*where, place_of(start), READ_LIMIT_MAX)
            found = claim_result(await self._read(page, name, timeout_ms))
            start, done = found.next_cursor, found.done
            asked = wire_ids(record.id for record in found.records)
            if asked:
                await self._write(
                    group_wire.GroupDlqRequeue(*where, asked, pause_ms), name, timeout_ms
                )
            count += len(asked)
        return count

    async def group_dlq_purge(
        self,
        stream: str,
        group: str,
        *,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> int:
        """Forgets all dead letters of a group; returns how many there were.

        The records stay in the stream, and in the stream of dead letters, `events.dlq`.

        Example:
            print(await client.stream.group_dlq_purge("events", "billing"), "dead letters")
        """
        space, name = self._place(stream, namespace)
        body = group_wire.GroupDlqPurge(space, name, group_name(group, "group"))
        return cast(Purged, await self._write(body, name, timeout_ms)).removed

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

    async def _group_take(
        self,
        place: tuple[str, str, str],
        options: StreamGroupReadOptions | None,
        *,
        timeout_ms: Duration | None = None,
        returns: bool = False,
        expires: bool = False,
    ) -> StreamReadResult:
        """As `group_read`; with `returns`, the records come back when the connection ends, with
        `expires` 30 s later, unless their leases were renewed."""
        options = options_of(options, StreamGroupReadOptions)
        wait_ms = block_ms_of(options.block_ms)
        stream, group, consumer = place
        namespace, name = self._place(stream, options.namespace)
        body = group_wire.GroupRead(
            namespace,
            name,
            group_name(group, "group"),
            group_name(consumer, "consumer"),
            records_limit(options.count),
            wait_ms,
        )
        caller = self._caller()
        result = await caller.call(
            body,
            partition=caller.partition_of(namespace, stream_home(name)),
            # As with a dequeue, a blocking read gets a session of its own.
            is_write=not wait_ms,
            timeout_ms=timeout_ms,
            wait_ms=wait_ms,
            returns=returns,
            expires=expires,
        )
        return read_result(result)

    def _group_desk(self, stream: str, group: str, consumer: str, space: str | None) -> GroupDesk:
        namespace, name = self._place(stream, space)
        where = (namespace, name, group_name(group, "group"))
        return GroupDesk(self._caller, where, encode_text(consumer, "consumer name"))

    async def _set_retries(
        self,
        of: group_wire.GroupCreate | group_wire.GroupConfigure,
        retries: Retries | None,
        timeout_ms: Duration | None,
    ) -> None:
        if retries is not None:
            body = group_wire.GroupSetRetries(of.namespace, of.stream, of.group, retries)
            await self._write(body, of.stream, timeout_ms)

    async def _write(self, body: Body, name: bytes, timeout_ms: Duration | None) -> Result:
        caller = self._caller()
        partition = caller.partition_of(_namespace_of(body), stream_home(name))
        return await caller.call(body, partition=partition, is_write=True, timeout_ms=timeout_ms)

    async def _read(
        self, body: Body, name: bytes, timeout_ms: Duration | None, wait_ms: int = 0
    ) -> Result:
        caller = self._caller()
        partition = caller.partition_of(_namespace_of(body), stream_home(name))
        return await caller.call(body, partition=partition, timeout_ms=timeout_ms, wait_ms=wait_ms)

    def _place(self, stream: str, override: str | None) -> tuple[bytes, bytes]:
        namespace = self._namespace(override)
        return namespace, encode_key(namespace, stream, "stream name")

    def _namespace(self, override: str | None) -> bytes:
        return self._default_namespace if override is None else encode_namespace(override)


def _age_of(options: StreamTrimOptions) -> int | None:
    """Refuses limits that no server accepts: a mistake here must not empty a stream."""
    max_age_s = age_s_of("max_age_seconds", options.max_age_seconds, 1, RETENTION_AGE_S_MAX)
    bounds = (options.max_len, max_age_s, options.max_bytes)
    if options.before is None and bounds == (None, None, None):
        raise ValidationError("trim: give before, max_len, max_age_seconds or max_bytes")
    if any(bound is not None and bound < 1 for bound in bounds):
        raise ValidationError("trim: a bound is at least 1; delete removes a whole stream")
    return max_age_s


def _namespace_of(body: Body) -> bytes:
    return cast(group_wire.GroupDelete, body).namespace


def group_name(name: str, what: str) -> bytes:
    encoded = encode_text(name, f"{what} name")
    if not 1 <= len(encoded) <= 255 or b"\x00" in encoded:
        raise ValidationError(f"{what} name of {len(encoded)} bytes: 1 to 255, without NUL")
    return encoded
