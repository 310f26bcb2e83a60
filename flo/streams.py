"""Stream operations, available as `client.stream`."""

import builtins
from collections.abc import AsyncGenerator, Callable, Iterable
from dataclasses import replace
from functools import partial
from typing import Unpack, cast

from flo._rpc.caller import RpcCaller
from flo._rpc.retry_loop import persist
from flo._util.delivered import set_origin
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
from flo._validation.keywords import given_twice, merged
from flo._validation.names import (
    decode_key,
    encode_key,
    encode_namespace,
    encode_prefix,
    encode_text,
)
from flo._validation.stream_arguments import (
    appended_ids,
    appends_of,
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
    single_batch,
    wire_id,
    wire_ids,
)
from flo._worker.acks import GroupAcknowledger
from flo.argument_types import Duration, Payload
from flo.exceptions import ServerError, ValidationError
from flo.keywords import (
    GroupAckKeywords,
    GroupConfigureKeywords,
    GroupCreateKeywords,
    GroupNackKeywords,
    GroupReadKeywords,
    GroupTouchKeywords,
    NamespaceKeyword,
    StreamAlterKeywords,
    StreamAppendKeywords,
    StreamCreateKeywords,
    StreamListKeywords,
    StreamReadKeywords,
    StreamTrimKeywords,
)
from flo.stream_types import (
    FIRST_ID,
    LAST_ID,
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
from flo.wire.messages.outcomes import CANNOT_KEEP, KEEPS_NONE, DeliveryOutcome, RetryBackoff
from flo.wire.messages.queue import QueuePurgeResult
from flo.wire.routing import stream_home

_FOLLOW_BLOCK_MS = 30_000

_MODES = tuple(group_wire.GroupMode)


class StreamOperations:
    """Stream operations, available as `client.stream`.

    The first append creates a stream. Records are ordered by id, and are retained until trimmed;
    reading does not remove them. A consumer group delivers each record to one of its consumers, and
    redelivers it unless it is acknowledged in time. Any request can raise a `FloError`.

    Example:
        await client.stream.append("events", b"created")
        for record in (await client.stream.read("events")).records:
            print(record.id, record.payload)
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._caller = caller
        self._default_namespace = namespace

    async def append(
        self,
        stream: str,
        payload: Payload,
        options: StreamAppendOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[StreamAppendKeywords],
    ) -> StreamAppendResult:
        """Appends a record to a stream, exactly once.

        Args:
            stream: The stream's name.
            payload: Bytes, text (stored as UTF-8), or any other value (stored as JSON).
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `headers`, `partition`, `partition_key`, `dedup_key`, `expected_last_id` and
                `namespace`.

        Returns:
            A `StreamAppendResult` with the record's `id`. If `dedup_key` matches an earlier record,
            nothing is added: `id` is that record's, and `repeated` is true.

        Raises:
            ConflictError: The last id is not `expected_last_id`; `StreamID()` means no records.

        Example:
            appended = await client.stream.append("events", b"{}", headers={"type": "created"})
            print(appended.id)
        """
        options = merged(options, StreamAppendOptions, keywords)
        item = StreamItem(payload, options.headers, None, options.dedup_key)
        (first,) = await self._append(stream, [item], options, timeout_ms)
        return StreamAppendResult(first)

    async def append_batch(
        self,
        stream: str,
        items: Iterable[Payload | StreamItem],
        options: StreamAppendOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[StreamAppendKeywords],
    ) -> builtins.list[StreamID]:
        """Appends several records to a stream.

        Up to 1,000 records and 512 KiB are appended atomically. More are split into several
        requests, and after an error the earlier ones may have succeeded. With `expected_last_id`,
        more are refused.

        Args:
            stream: The stream's name.
            items: Payloads, or `StreamItem` objects with their own headers, `partition_key` and
                `dedup_key`.
            options: The keywords as an object.
            timeout_ms: Time limit of each request in milliseconds. Default: the client's.
            **keywords: `partition`, `partition_key`, `expected_last_id`, `namespace`, and the
                `headers` of plain payloads.

        Returns:
            The ids of the records, in the same order. For one that its `dedup_key` has skipped, it
            is the id of the earlier record, with `repeated` set.

        Raises:
            ValidationError: `options` has a `dedup_key`, which would skip all but the first record.
            ConflictError: The last id is not `expected_last_id`; `StreamID()` means no records.

        Example:
            await client.stream.append_batch("events", [b"created", b"paid"])
        """
        options = merged(options, StreamAppendOptions, keywords)
        if options.dedup_key:
            raise ValidationError(
                "dedup_key applies to one record: in a batch, pass "
                "StreamItem(payload, dedup_key=...)"
            )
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
        **keywords: Unpack[StreamReadKeywords],
    ) -> StreamReadResult:
        """Reads records from a stream, oldest first.

        Args:
            stream: The stream's name.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: The range (`start`, `end`, `tail`), `partition`, `count` (default 100),
                `block` (default: no wait) and `namespace`. `last` reads so many from the end of the
                range, in a time that does not depend on the stream's length.

        Returns:
            A `StreamReadResult`. Its `records` are empty if the stream does not exist.

        Example:
            page = await client.stream.read("events", count=10)
            if page.records:
                await client.stream.read("events", start=page.records[-1].id.next())
        """
        options = merged(options, StreamReadOptions, keywords)
        if options.last is not None:
            return StreamReadResult(await self._last(stream, options.last, options, timeout_ms))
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
        self,
        stream: str,
        options: StreamReadOptions | None = None,
        **keywords: Unpack[StreamReadKeywords],
    ) -> AsyncGenerator[StreamRecord, None]:
        """Yields a stream's records, and then new ones as they are appended.

        Resumes at the same position after an outage while the client is open. A permanent error
        ends it.

        Args:
            stream: The stream's name.
            options: The keywords as an object.
            **keywords: As for `read`. `start` is the first id. `tail` yields only records appended
                after the first request. With `end`, iteration stops when a later record arrives.
                `last` begins with so many existing records.

        Example:
            await client.stream.append("events", b"created")
            async for record in client.stream.follow("events"):
                print(record.payload)  # b'created'
                break
        """
        given = merged(options, StreamReadOptions, keywords)
        block_ms = block_ms_of(given.block_ms) or _FOLLOW_BLOCK_MS
        start, tail = given.start, given.tail
        if given.last is not None:
            first = replace(given, count=None, block_ms=None)
            for record in (await persist(self._caller, partial(self.read, stream, first))).records:
                start = record.id.next()
                yield record
        elif tail:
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
        **keywords: Unpack[NamespaceKeyword],
    ) -> StreamInfo:
        """Returns a stream's size and its first and last id; zeros if it does not exist.

        Args:
            stream: The stream's name.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `namespace` (default: the client's).

        Example:
            print((await client.stream.info("events")).count)
        """
        namespace, name = self._place(
            stream, merged(options, StreamInfoOptions, keywords).namespace
        )
        found = await self._read(wire.StreamInfo(namespace, name), name, timeout_ms)
        first, last, count, size, partitions = cast(wire.StreamInfoResult, found)
        return StreamInfo(count, size, id_of(first), id_of(last), partitions)

    async def trim(
        self,
        stream: str,
        options: StreamTrimOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[StreamTrimKeywords],
    ) -> StreamTrimResult:
        """Deletes the oldest records of a stream.

        Args:
            stream: The stream's name.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: At least one of the limits `before`, `max_len`, `max_age` and `max_bytes`;
                also `dry_run` and `namespace`.

        Returns:
            A `StreamTrimResult` with the number of records `removed`.

        Raises:
            ValidationError: No limit is set, or a limit is below 1.

        Example:
            await client.stream.trim("events", max_len=10_000)
        """
        options = merged(options, StreamTrimOptions, keywords)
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
        **keywords: Unpack[StreamCreateKeywords],
    ) -> None:
        """Creates a stream with several partitions or with retention limits.

        A stream with default settings is created by its first append.

        Args:
            stream: The stream's name.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `partitions` (default 1), `max_len`, `max_age`, `max_bytes` and `namespace`.

        Raises:
            ConflictError: The stream exists with a different number of partitions.

        Example:
            await client.stream.create("clicks", partitions=4, max_len=100_000)
        """
        options = merged(options, StreamCreateOptions, keywords)
        namespace, name = self._place(stream, options.namespace)
        partitions = within("partitions", options.partitions, 1, STREAM_PARTITIONS_MAX)
        body = wire.StreamCreate(namespace, name, partitions, retention_of(options))
        await self._write(body, name, timeout_ms)

    async def alter(
        self,
        stream: str,
        options: StreamAlterOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[StreamAlterKeywords],
    ) -> None:
        """Changes the retention limits of a stream.

        Args:
            stream: The stream's name.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: The new limits. None keeps a limit, and 0 removes it: `max_len`, `max_age`,
                `max_bytes`.

        Raises:
            NotFoundError: The stream does not exist.

        Example:
            await client.stream.append("events", b"created")
            await client.stream.alter("events", max_age="1d")
        """
        options = merged(options, StreamAlterOptions, keywords)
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
        """Deletes a stream and all its records.

        Args:
            stream: The stream's name.
            force: Delete the stream even if it has records or consumer groups.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            Whether the stream existed.

        Raises:
            ConflictError: The stream has records or groups, and `force` is not set.

        Example:
            await client.stream.delete("events", force=True)
        """
        space, name = self._place(stream, namespace)
        result = await self._write(wire.StreamDelete(space, name, force), name, timeout_ms)
        return bool(cast(Deleted, result).existed)

    async def list(
        self,
        options: StreamListOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[StreamListKeywords],
    ) -> StreamListResult:
        """Lists one page of a namespace's streams, sorted by name.

        Args:
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `prefix`, `limit` (default 100), `cursor` and `namespace`.

        Example:
            for stream in (await client.stream.list()).streams:
                print(stream.name, stream.count)
        """
        options = merged(options, StreamListOptions, keywords)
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
        **keywords: Unpack[GroupReadKeywords],
    ) -> StreamReadResult:
        """Reads records as a consumer of a group: first redeliveries, then new records.

        No other consumer receives them until `group_nack` releases them or the ack timeout expires.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            consumer: The consumer's name within the group.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `count` (default 100), `block` (default: no wait) and `namespace`.

        Returns:
            A `StreamReadResult`, whose `records` may be empty.

        Example:
            taken = await client.stream.group_read("events", "billing", "worker-1", block="5s")
            done = [record.id for record in taken.records]
            await client.stream.group_ack("events", "billing", done)
        """
        options = merged(options, StreamGroupReadOptions, keywords)
        return await self._group_take((stream, group, consumer), options, timeout_ms=timeout_ms)

    async def group_ack(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID],
        options: StreamGroupAckOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[GroupAckKeywords],
    ) -> None:
        """Acknowledges records, so that the group does not redeliver them.

        Works even after the ack timeout, unless another consumer has since received the record.
        Such records are ignored, as are ids that are not pending.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            ids: The `id` of each record.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `consumer` (optional) and `namespace`.

        Raises:
            NotFoundError: The stream or group does not exist.

        Example:
            taken = await client.stream.group_read("events", "billing", "worker-1")
            done = [record.id for record in taken.records]
            await client.stream.group_ack("events", "billing", done)
        """
        options = merged(options, StreamGroupAckOptions, keywords)
        acknowledger = self._group_acknowledger(stream, group, options.consumer, options.namespace)
        await acknowledger.report_all(ids_of(ids), DeliveryOutcome.DONE, timeout_ms=timeout_ms)

    async def group_nack(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID],
        options: StreamGroupNackOptions | None = None,
        *,
        delay_ms: Duration | None = None,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[GroupNackKeywords],
    ) -> None:
        """Releases pending records for redelivery.

        Records that another consumer has since received are ignored. A delay breaks the order of an
        exclusive or key-shared group: later records do not wait for these.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            ids: The `id` of each record.
            options: The keywords as an object.
            delay_ms: Milliseconds until redelivery. Overrides `options.delay_ms`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `consumer`, `delay` (default 0) and `namespace`.

        Example:
            taken = await client.stream.group_read("events", "billing", "worker-1")
            failed = [record.id for record in taken.records]
            await client.stream.group_nack("events", "billing", failed, delay_ms=5000)
        """
        options = merged(options, StreamGroupNackOptions, keywords)
        if delay_ms is not None and "delay" in keywords:
            raise given_twice("delay", "delay_ms")
        given = options.delay_ms if delay_ms is None else delay_ms
        pause_ms = ms_within("delay_ms", given, 0, LEASE_MS_MAX)
        acknowledger = self._group_acknowledger(stream, group, options.consumer, options.namespace)
        await acknowledger.report_all(
            ids_of(ids), DeliveryOutcome.BACK, pause_ms or None, timeout_ms=timeout_ms
        )

    async def group_touch(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID],
        options: StreamGroupTouchOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[GroupTouchKeywords],
    ) -> None:
        """Extends the ack timeout of pending records.

        Records that another consumer has since received are ignored.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            ids: The `id` of each record.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `extend` (from now; default: the group's ack timeout), `consumer` and
                `namespace`.

        Example:
            taken = await client.stream.group_read("events", "billing", "worker-1")
            slow = [record.id for record in taken.records]
            await client.stream.group_touch("events", "billing", slow)
        """
        options = merged(options, StreamGroupTouchOptions, keywords)
        extend_ms = ms_within_if_given("extend_ms", options.extend_ms, 0, LEASE_MS_MAX)
        acknowledger = self._group_acknowledger(stream, group, options.consumer, options.namespace)
        await acknowledger.report_all(
            ids_of(ids), DeliveryOutcome.HELD, extend_ms, timeout_ms=timeout_ms
        )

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
        **keywords: Unpack[NamespaceKeyword],
    ) -> StreamClaimResult:
        """Transfers pending records to a consumer.

        The consumer's own pending records are returned too. That counts as a delivery and restarts
        their ack timeout, but never takes them from the consumer.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            consumer: The consumer's name within the group.
            min_idle_ms: Claim other consumers' records that were delivered at least this many
                milliseconds ago. 0 returns only this consumer's own.
            start_id: The first id to consider. Default: the start of the stream.
            count: Maximum number of records, 1 to 1,000 (default 100).
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: Only `namespace` is used.

        Returns:
            One page of `records`. Pass `next_cursor` as `start_id` until `done` is True.

        Example:
            claimed = await client.stream.group_claim("events", "billing", "worker-2", 60_000)
            print(len(claimed.records), claimed.done)
        """
        namespace, name = self._place(
            stream, merged(options, StreamGroupReadOptions, keywords).namespace
        )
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
        found = claim_result(await self._write(body, name, timeout_ms))
        set_origin(found.records, namespace, name, body.group, body.consumer)
        return found

    async def group_pending(
        self,
        stream: str,
        group: str,
        consumer: str = "",
        options: StreamGroupReadOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[NamespaceKeyword],
    ) -> builtins.list[PendingEntry]:
        """Lists up to 1,000 records that a group has delivered but that are unacknowledged.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            consumer: List only this consumer's records, from among the group's oldest 10,000.
                Default: all consumers.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: Only `namespace` is used.

        Example:
            for entry in await client.stream.group_pending("events", "billing"):
                print(entry.id, entry.consumer, entry.delivery_count)
        """
        namespace, name = self._place(
            stream, merged(options, StreamGroupReadOptions, keywords).namespace
        )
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
        **keywords: Unpack[GroupCreateKeywords],
    ) -> None:
        """Creates a consumer group with its own settings.

        A group with default settings is created by its first read.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: The group's mode, start position and redelivery settings: `mode`, `start`,
                `tail`, `ack_timeout`, `max_deliver`, `max_standbys`, `backoff`, `max_backoff`.

        Raises:
            ConflictError: The group exists with a different mode.

        Example:
            await client.stream.group_create("events", "ledger", mode=GroupMode.EXCLUSIVE)
        """
        options = merged(options, StreamGroupCreateOptions, keywords)
        if options.mode not in _MODES:
            raise ValidationError(f"invalid mode {options.mode!r}: expected a GroupMode")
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
        options: StreamGroupConfigureOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[GroupConfigureKeywords],
    ) -> None:
        """Changes the settings of a consumer group. Its mode cannot be changed.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: The settings to change: `ack_timeout`, `max_deliver`, `max_standbys`,
                `backoff`, `max_backoff`.

        Raises:
            NotFoundError: The stream or group does not exist.

        Example:
            await client.stream.group_join("events", "billing", "worker-1")
            await client.stream.group_configure("events", "billing", max_deliver=3, backoff="5s")
        """
        options = merged(options, StreamGroupConfigureOptions, keywords)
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
        **keywords: Unpack[NamespaceKeyword],
    ) -> None:
        """Adds a consumer to a group, creating the group if needed, as `group_read` also does.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            consumer: The consumer's name within the group.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `namespace` (default: the client's).

        Example:
            await client.stream.group_join("events", "billing", "worker-1")
        """
        namespace, name = self._place(
            stream, merged(options, StreamGroupJoinOptions, keywords).namespace
        )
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
        **keywords: Unpack[NamespaceKeyword],
    ) -> None:
        """Removes a consumer from a group. Records it has not acknowledged stay pending.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            consumer: The consumer's name within the group.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `namespace` (default: the client's).

        Example:
            await client.stream.group_leave("events", "billing", "worker-1")
        """
        namespace, name = self._place(
            stream, merged(options, StreamGroupJoinOptions, keywords).namespace
        )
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
        """Returns a consumer group's position, settings and consumers.

        A group that does not exist is reported like a new one.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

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
        """Lists the consumer groups of a stream, sorted by name.

        Groups with `kept` set belonged to a deleted stream of this name. Only their settings
        remain, until `group_delete` or until the stream is created again.

        Args:
            stream: The stream's name.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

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
        """Deletes a consumer group. The stream's records are not affected.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            Whether the group existed.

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
        """Lists a group's dead letters whose records are still in the stream.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            start_id: The first id to consider. Default: the start of the stream.
            count: Maximum number of records, 1 to 1,000 (default 100).
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            One page of `records`. Pass `next_cursor` as `start_id` until `done` is True.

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
        """Redelivers dead letters to a group, with a delivery count of 0.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            ids: The record ids. Those that are not dead letters are ignored. Default: all dead
                letters.
            delay_ms: Milliseconds until delivery (default 0).
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit of each request in milliseconds. Default: the client's.

        Returns:
            The number of records requested, including ignored ones.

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
        """Clears a group's list of dead letters.

        The records remain in the stream, and in its dead-letter stream `<stream>.dlq`.

        Args:
            stream: The stream's name.
            group: The consumer group's name.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            The number of dead letters cleared.

        Example:
            print(await client.stream.group_dlq_purge("events", "billing"), "dead letters")
        """
        space, name = self._place(stream, namespace)
        body = group_wire.GroupDlqPurge(space, name, group_name(group, "group"))
        return cast(QueuePurgeResult, await self._write(body, name, timeout_ms)).removed

    async def _append(
        self,
        stream: str,
        items: builtins.list[StreamItem],
        options: StreamAppendOptions,
        timeout_ms: Duration | None,
    ) -> builtins.list[StreamID]:
        namespace, name = self._place(stream, options.namespace)
        records = [item_of(item, options.partition_key) for item in items]
        partition = partition_of(options.partition)
        if (last_id := wire_id(options.expected_last_id)) is not None:
            only = wire.StreamAppendIf(namespace, name, single_batch(records), partition, last_id)
            return appended_ids(await self._write(only, name, timeout_ms), len(records))
        ids: list[StreamID] = []
        for body in appends_of(namespace, name, records, partition):
            ids += appended_ids(await self._write(body, name, timeout_ms), len(body.records))
        return ids

    async def _last(
        self, stream: str, count: int, options: StreamReadOptions, timeout_ms: Duration | None
    ) -> builtins.list[StreamRecord]:
        within("last", count, 1, READ_LIMIT_MAX)
        if options.tail or options.count is not None or block_ms_of(options.block_ms):
            raise ValidationError(
                "last cannot be combined with tail, count or block: remove them, and use "
                "follow(last=...) to wait for further records"
            )
        namespace, name = self._place(stream, options.namespace)
        start, end = place_of(options.start or FIRST_ID), place_of(options.end or LAST_ID)
        partition = partition_of(options.partition)
        records: list[StreamRecord] = []
        while len(records) < count:  # Large records need several responses.
            body = wire.StreamReadLast(namespace, name, start, end, partition, count - len(records))
            page = read_result(await self._read(body, name, timeout_ms)).records
            records = page + records
            if not page or place_of(page[0].id) == start:
                break
            end = wire.StreamId(*divmod(int.from_bytes(page[0].id.to_bytes()) - 1, 1 << 64))
        return records

    async def _group_take(
        self,
        place: tuple[str, str, str],
        options: StreamGroupReadOptions | None,
        *,
        timeout_ms: Duration | None = None,
        returns: bool = False,
        expires: bool = False,
        free_keys: bool = False,
    ) -> StreamReadResult:
        """As `group_read`; with `returns`, the records come back when the connection ends, with
        `expires` 30 s later, unless their leases were renewed. For `free_keys` see `GroupRead`."""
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
            free_keys,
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
        found = read_result(result)
        set_origin(found.records, namespace, name, body.group, body.consumer)
        return found

    def _group_acknowledger(
        self, stream: str, group: str, consumer: str, space: str | None
    ) -> GroupAcknowledger:
        namespace, name = self._place(stream, space)
        where = (namespace, name, group_name(group, "group"))
        return GroupAcknowledger(self._caller, where, encode_text(consumer, "consumer name"))

    async def _set_retries(
        self,
        of: group_wire.GroupCreate | group_wire.GroupConfigure,
        change: tuple[RetryBackoff, int] | None,
        timeout_ms: Duration | None,
    ) -> None:
        if change is None:
            return
        body = group_wire.GroupSetRetries(of.namespace, of.stream, of.group, *change)
        try:
            await self._write(body, of.stream, timeout_ms)
        except ServerError as error:
            if not body.keeps or error.reason not in CANNOT_KEEP:
                raise
            await self._write(body._replace(keeps=KEEPS_NONE), of.stream, timeout_ms)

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
        raise ValidationError("trim: pass before, max_len, max_age_seconds or max_bytes")
    if any(bound is not None and bound < 1 for bound in bounds):
        raise ValidationError(
            "trim: each limit must be at least 1; use delete to remove a whole stream"
        )
    return max_age_s


def _namespace_of(body: Body) -> bytes:
    return cast(group_wire.GroupDelete, body).namespace


def group_name(name: str, what: str) -> bytes:
    encoded = encode_text(name, f"{what} name")
    if not 1 <= len(encoded) <= 255 or b"\x00" in encoded:
        raise ValidationError(
            f"{what} name of {len(encoded)} bytes: must be 1 to 255 bytes long, without NUL"
        )
    return encoded
