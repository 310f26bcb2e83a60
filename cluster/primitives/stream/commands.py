"""Handlers of stream commands.

The first record, configuration or group creates a stream. Ids are made from the applied time and
never go back: while the time stands still, the sequence number counts on.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import CHOSEN_RETENTION, HISTORY, OUTCOMES
from cluster.primitives.group.retained_settings import keep_settings
from cluster.primitives.group.rows import EVERYBODY
from cluster.primitives.objects import forget_id, name_id, object_key
from cluster.primitives.queue.dedup import DEDUP_MS, key_of
from cluster.primitives.stored_texts import NO_STREAM_PARTITION
from cluster.primitives.stream import dedup
from cluster.primitives.stream.gaps import count_from, gaps_prefix
from cluster.primitives.stream.keys import live_stream, remove_key, renew_key
from cluster.primitives.stream.rows import (
    FIRST_ID,
    GROUP_KIND,
    SEQUENCE_MAX,
    STREAM_KIND,
    Id,
    Stream,
    append_records,
    encode_headers,
    key_hash_of,
    newest_id,
    next_id,
    pack_id,
    records_prefix,
    topic_of,
    unpack_ids,
    upset_topic_of,
)
from cluster.primitives.stream.trim import (
    SWEPT_MIN,
    RetentionBounds,
    drop_age_timer,
    find_first_kept,
    remove_before,
    retain,
    set_age_timer,
    too_old_ms,
    wake_groups,
)
from cluster.state.checksum import seal, unseal
from cluster.state.commands import ARGUMENTS_AT
from cluster.state.store import Table
from flo.wire.messages.engine_terms import EVENTS, KEEP_S, KEPT_S
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.stream.layouts import (
        AlterCommand,
        AppendCommand,
        AppendIfCommand,
        AppendKeyedCommand,
        CreateCommand,
        DeleteStreamCommand,
        TrimCommand,
    )
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction, WriteTransaction

GROUP_TABLES: Final = (Table.GROUP_PENDING, Table.GROUP_DUE, Table.GROUP_MEMBERS)
"""Tables whose keys begin with the ids of stream and group."""

_LAST_OF_DELETED: Final = b"deleted stream"
"""META key of the last id of any stream that was deleted at the time in that id."""

_DONE: Final[Result] = (0,)
_NOT_FOUND: Final[Result] = (int(Reason.NOT_FOUND), b"no such stream")


def append(context: Context, command: AppendCommand) -> Result:
    """Appends records, all with the same time and consecutive sequence numbers."""
    _, _, _, _, namespace, name, items, partition, key = command
    full = object_key(STREAM_KIND, namespace, name)
    stream = live_stream(context, full)
    refusal = _refuse_append(context, stream, partition, len(items))
    if refusal is not None:
        return refusal
    if stream is None:
        stream = open_stream(context, full)
    key_hash = 0 if key is None else key_hash_of(key)
    if partition is None:
        partition = key_hash % stream.partition_count
    packed = [(encode_headers(each) if each else b"", payload) for payload, each in items]
    first = add_records(context, full, stream, packed, partition=partition, key_hash=key_hash)
    return 0, first[0], first[1]


def append_keyed(context: Context, command: AppendKeyedCommand) -> Result:
    """`(0, records)`: appends records with keys of their own. Each is answered with its id in two
    parts and 0; or, if its deduplication key was used recently, with that record's id and 1."""
    _, _, _, _, namespace, name, items, partition = command
    full = object_key(STREAM_KIND, namespace, name)
    stream = live_stream(context, full)
    refusal = _refuse_append(context, stream, partition, len(items))
    if refusal is not None:
        return refusal
    if stream is None:
        stream = open_stream(context, full)
    added: list[tuple[int, int, int]] = []
    for payload, headers, key, dedup_name in items:
        dedup_key = key_of(stream.stream_id, dedup_name) if dedup_name else b""
        earlier = dedup.holder_of(context, dedup_key) if dedup_key else None
        if earlier is not None:
            added.append((earlier[0], earlier[1], 1))
            continue
        key_hash = 0 if key is None else key_hash_of(key)
        part = key_hash % stream.partition_count if partition is None else partition
        record = (encode_headers(headers) if headers else b"", payload)
        of = add_records(context, full, stream, [record], partition=part, key_hash=key_hash)
        if dedup_key:
            dedup.remember(context, dedup_key, of, context.stamp_ms + DEDUP_MS)
        added.append((of[0], of[1], 0))
    return 0, tuple(added)


def append_if(context: Context, command: AppendIfCommand) -> Result:
    """Like `append_keyed`, if the last remaining record has this id; 0-0 stands for none."""
    code, _, _, _, namespace, name, items, partition, ms, sequence = command
    stream = live_stream(context, object_key(STREAM_KIND, namespace, name))
    last_ms, last = FIRST_ID if stream is None else newest_id(context.txn, stream)
    if last_ms != ms or last != sequence:
        text = f"the stream's last id is {last_ms}-{last}, not {ms}-{sequence}: read it again"
        return int(Reason.CONDITION_FAILED), text.encode()
    return append_keyed(context, (code, 0, 0, 0, namespace, name, items, partition))


def _refuse_append(
    context: Context, stream: Stream | None, partition: int | None, count: int
) -> Result | None:
    partitions = 1 if stream is None else stream.partition_count
    if partition is not None and partition >= partitions:
        text = NO_STREAM_PARTITION.at(context.level, partition=partition, count=partitions)
        return int(Reason.OUT_OF_RANGE), text
    return None if count else (int(Reason.OUT_OF_RANGE), b"an append without records")


def add_records(
    context: Context,
    full: bytes,
    stream: Stream,
    items: list[tuple[bytes, bytes]],
    *,
    partition: int,
    key_hash: int,
    first: Id | None = None,
) -> Id:
    """Appends one or more records, given as packed headers and payload; returns the id of the
    first. A given `first` must be after the last id."""
    count = len(items)
    if not stream.partitions:
        stream.partitions = 1
    began = _new_id(context, stream, count) if first is None else first
    append_records(context.txn, stream, began, items, partition=partition, key_hash=key_hash)
    context.streams.changed(full, stream)
    if stream.max_len or stream.max_bytes:
        retain(context, stream, appended=count)
    if stream.max_age_ms and not stream.age_timer_ms:
        set_age_timer(context, stream)
    renew_key(context, full, stream)
    context.touch(topic_of(full), count)
    return began


def _new_id(context: Context, stream: Stream, count: int) -> Id:
    """The first of so many ids with the same time. A Redis client may have chosen the last one."""
    ms, sequence = next_id(stream.last if stream.appended else _last_of_deleted(context.txn))
    if ms < context.stamp_ms:
        return context.stamp_ms, 0
    return (ms, sequence) if sequence + count - 1 <= SEQUENCE_MAX else (ms + 1, 0)


def trim(context: Context, command: TrimCommand) -> Result:
    """Removes the oldest records, up to the farthest bound; with dry_run it only counts them."""
    namespace, name, before_ms, before_sequence, max_len, max_age_s, max_bytes, dry_run = command[
        ARGUMENTS_AT:
    ]
    full = object_key(STREAM_KIND, namespace, name)
    stream = live_stream(context, full)
    if stream is None:
        return 0, 0, 0
    bounds = RetentionBounds(
        None if before_ms is None else (before_ms, before_sequence or 0),
        None if max_age_s is None else too_old_ms(context, max_age_s * 1000) + 1,
        max_len,
        max_bytes,
    )
    kept = find_first_kept(context.txn, stream, bounds)
    removed = stream.count - count_from(context.txn, stream, kept)
    if removed and not dry_run:
        remove_before(context, stream, kept, rows=SWEPT_MIN)
        context.streams.changed(full, stream)
        renew_key(context, full, stream)
        wake_groups(context, full, stream)
    return 0, removed, 0 if kept is None else kept.id[1]


def create(context: Context, command: CreateCommand) -> Result:
    """Creates a stream. If it exists with the same number of partitions, this sets its
    retention."""
    _, _, _, _, namespace, name, partitions, *bounds = command
    full = object_key(STREAM_KIND, namespace, name)
    stream = live_stream(context, full) or open_stream(context, full)
    if stream.partitions not in (0, partitions):
        text = f"the stream exists with another number of partitions: {stream.partitions}"
        return int(Reason.CONDITION_FAILED), text.encode()
    stream.partitions = partitions
    if name == EVENTS and bounds[1] and context.level >= HISTORY:
        age_s = stream.max_age_ms // 1000
        if bounds[1] == KEPT_S and age_s not in (0, KEEP_S) and context.level >= CHOSEN_RETENTION:
            # The first entity or projection lifts the usual limit, but not an operator's.
            bounds[1] = age_s
        # Every emitter, also one of an earlier release, sets the usual limit now and then.
        bounds[1] = max(bounds[1], age_s)
    _set_retention(context, full, stream, bounds)
    return _DONE


def alter(context: Context, command: AlterCommand) -> Result:
    """Changes the retention of a stream."""
    _, _, _, _, namespace, name, *bounds = command
    full = object_key(STREAM_KIND, namespace, name)
    stream = live_stream(context, full)
    if stream is None:
        return _NOT_FOUND
    if name == EVENTS and bounds[1] == 0 and context.level >= HISTORY:
        bounds[1] = KEPT_S  # A create would take no limit for one that is missing.
    _set_retention(context, full, stream, bounds)
    return _DONE


def delete(context: Context, command: DeleteStreamCommand) -> Result:
    """Deletes a stream and its groups; without force, only if it has no records and no groups.

    From level 5 on, settings of its groups are kept for a new stream of the same name.
    """
    _, _, _, _, namespace, name, force = command
    full = object_key(STREAM_KIND, namespace, name)
    stream = live_stream(context, full)
    if stream is None:
        return 0, False
    if not force and (stream.count or stream.groups):
        text = f"the stream has {stream.count} records and {stream.groups} groups: use force"
        return int(Reason.CONDITION_FAILED), text.encode()
    remove_key(context, full, stream)
    drop_stream(context, full, stream, keeps_settings=context.level >= OUTCOMES)
    return 0, True


def drop_stream(context: Context, full: bytes, stream: Stream, *, keeps_settings: bool) -> None:
    """Deletes a stream and its groups, but not its key."""
    txn = context.txn
    context.touch(upset_topic_of(full), EVERYBODY)
    if stream.last_ms == context.stamp_ms:
        _note_deleted(txn, stream.last)
    context.streams.delete(txn, full)
    forget_id(txn, stream.stream_id)
    drop_age_timer(context, stream)
    prefix = records_prefix(stream.stream_id)
    context.garbage.add(txn, Table.STREAM_RECORDS, prefix)
    if stream.deleted:
        context.garbage.add(txn, Table.STREAM_PARTS, gaps_prefix(stream.stream_id))
    if stream.groups:
        groups = object_key(GROUP_KIND, prefix, b"")
        if keeps_settings:
            keep_settings(context, full, groups)
        context.groups.forget(txn, groups)
        for key in [each for each in context.opened_groups if each[0] == full]:
            del context.opened_groups[key]
        context.garbage.add(txn, Table.KV, groups)
        for table in GROUP_TABLES:
            context.garbage.add(txn, table, prefix)


def open_stream(context: Context, full: bytes) -> Stream:
    """Creates a stream. The caller marks it as changed."""
    stream = Stream(context.new_id(), context.stamp_ms)
    context.streams.create(context.txn, full, stream)
    name_id(context.txn, stream.stream_id, full)
    return stream


def _note_deleted(txn: WriteTransaction, last: Id) -> None:
    """Remembers the last id of a deleted stream, so that a new one with the same name cannot reuse
    ids at the same applied time."""
    last = max(last, _last_of_deleted(txn))
    txn.put(Table.META, _LAST_OF_DELETED, seal(_LAST_OF_DELETED, pack_id(last)))


def _last_of_deleted(txn: ReadTransaction) -> Id:
    row = txn.get(Table.META, _LAST_OF_DELETED)
    if row is None:
        return FIRST_ID
    return unpack_ids(unseal(Table.META, _LAST_OF_DELETED, row))[0]


def _set_retention(context: Context, full: bytes, stream: Stream, bounds: list[int | None]) -> None:
    max_len, max_age_s, max_bytes = bounds
    if max_len is not None:
        stream.max_len = max_len
    if max_age_s is not None:
        stream.max_age_ms = 1000 * max_age_s
    if max_bytes is not None:
        stream.max_bytes = max_bytes
    context.streams.changed(full, stream)
    retain(context, stream, appended=0)
    set_age_timer(context, stream)
    wake_groups(context, full, stream)
