"""Imports streams and their groups from an export."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from cluster.levels import LARGE_REDIS, SCRIPTS
from cluster.primitives.group import dead_letters
from cluster.primitives.group.conversion import convert
from cluster.primitives.group.lease import restore_lease
from cluster.primitives.group.retained_settings import take_kept
from cluster.primitives.group.rows import DELAYED, DUE, LEASED, NO_SLOT, PAUSED, UnackedEntry
from cluster.primitives.group.work import GroupUpdate, find_group, open_group
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.commands import live
from cluster.primitives.kv.history_rows import digest_of
from cluster.primitives.objects import object_key
from cluster.primitives.queue.rows import DIGEST_BYTES
from cluster.primitives.stream import dedup
from cluster.primitives.stream.commands import delete, open_stream
from cluster.primitives.stream.keys import live_stream, put_key
from cluster.primitives.stream.layouts import STREAM_DELETE
from cluster.primitives.stream.rows import (
    FIRST_ID,
    STREAM_KIND,
    Id,
    Stream,
    encode_headers,
    find_record,
    newest_id,
    next_id,
    put_record,
    records_prefix,
    scan_records,
    stream_name,
    topic_of,
)
from cluster.primitives.stream.rows import RecordRow as Record
from cluster.primitives.stream.trim import set_age_timer
from cluster.primitives.transfer.marks import ImportProgress, find_mark, put_mark
from cluster.state.timers import NEVER_MS
from flo.wire.messages.export import (
    CONSUMER_NAME_AT,
    ENTRY_DELAYED,
    ENTRY_DUE,
    ENTRY_LEASED,
    ENTRY_PARKED,
    EXISTS,
    EXPIRED,
    GROUP_CURSOR_AT,
    GROUP_FIRST_PAUSE_MS_AT,
    GROUP_MODE_AT,
    LEFT,
    NUMBERED_ROW_AT,
    PENDING_CONSUMER_AT,
    PENDING_EXCUSED_COUNT_AT,
    PENDING_ID_AT,
    PENDING_STATE_AT,
    RECORD_HEADERS_AT,
    RECORD_ID_AT,
    RECORD_PARTITION_AT,
    RECORD_PAYLOAD_AT,
    REFUSED,
    ROW_KIND_AT,
    ROW_NAMES_END,
    ROW_NAMESPACE_AT,
    STREAM_KEY_EXPIRY_AT,
    STREAM_LAST_ID_AT,
    THERE,
    WRITTEN,
    ExportRowKind,
    Numbered,
    Row,
)
from flo.wire.messages.group import GroupMode
from flo.wire.messages.outcomes import RetryBackoff
from flo.wire.routing import routing_part, stream_home

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.stream.rows import Headers

_STATES = {ENTRY_LEASED: LEASED, ENTRY_DELAYED: DELAYED}


def import_stream(
    context: Context, source: int, numbered: list[Numbered], *, replace: bool
) -> list[int]:
    """Imports rows of one stream; returns the outcome of each."""
    kind, namespace, name = cast(
        "tuple[int, bytes, bytes]", numbered[0][NUMBERED_ROW_AT][:ROW_NAMES_END]
    )
    full = object_key(STREAM_KIND, namespace, name)
    stream = live_stream(context, full)
    mark = None if stream is None else find_mark(context.txn, stream.stream_id, source)
    if stream is None or mark is None:
        if kind != ExportRowKind.STREAM:
            noted = find_mark(context.txn, _name_id(full), source)
            missing = REFUSED if noted is None else noted.number
            return [missing if stream is None else LEFT] * len(numbered)
        key_expiry = cast("tuple[int, ...]", numbered[0][NUMBERED_ROW_AT][STREAM_KEY_EXPIRY_AT:])
        if key_expiry:
            outcome = _check_key(context, source, full, key_expiry[0], replace=replace)
            if outcome != WRITTEN:
                return [outcome] + [EXPIRED if outcome == EXPIRED else LEFT] * (len(numbered) - 1)
        if stream is not None:
            if not replace:
                return [EXISTS] + [LEFT] * (len(numbered) - 1)
            delete(context, (STREAM_DELETE, 0, 0, 0, namespace, name, 1))
        stream, mark = open_stream(context, full), ImportProgress(source)
        if key_expiry:
            put_key(context, full, stream, key_expiry[0])
    work = _StreamImport(context, full, stream, mark)
    outcomes = [work.add(number, row) for number, row in numbered]
    work.finish()
    return outcomes


def _check_key(
    context: Context, source: int, full: bytes, expires_at_ms: int, *, replace: bool
) -> int:
    """Whether a stream with a key is written. If it is not, or may expire meanwhile, a mark keeps
    the outcome for the rows of later commands."""
    name, outcome = stream_name(full), WRITTEN
    if routing_part(stream_home(name)) != routing_part(name):
        return REFUSED  # The key would belong to another partition.
    if 0 < expires_at_ms <= context.stamp_ms:
        outcome = EXPIRED
    elif not replace and live(keyspace.get(context.txn, full[2:]), context.stamp_ms) is not None:
        outcome = EXISTS
    if outcome == EXISTS or expires_at_ms:
        put_mark(
            context.txn,
            _name_id(full),
            ImportProgress(source, LEFT if outcome == EXISTS else EXPIRED),
        )
    return outcome


def _name_id(full: bytes) -> int:
    """An id for the mark of a stream that is not there; no object has one so high."""
    return 1 << 63 | int.from_bytes(digest_of(full)[:8], "big")


class _StreamImport:
    """The import into one stream during one command."""

    def __init__(self, context: Context, full: bytes, stream: Stream, mark: ImportProgress) -> None:
        # Caches the record, so that groups find and change the same object.
        context.streams.changed(full, stream)
        self._context = context
        self._full = full
        self._stream = stream
        self._mark = mark
        self._group: GroupUpdate | None = None
        self._keeps_last = context.level >= LARGE_REDIS
        """The record with the exported last id may be deleted, and no id is used twice."""
        self._newest = newest_id(context.txn, stream) if self._keeps_last else FIRST_ID

    def add(self, number: int, row: Row) -> int:
        """Imports the next row; returns its outcome."""
        if number < self._mark.number:
            return THERE
        self._mark = self._mark._replace(number=number + 1)
        match row[ROW_KIND_AT]:
            case ExportRowKind.STREAM:
                return self._set(row)
            case ExportRowKind.RECORD:
                return self._append(row)
            case ExportRowKind.STREAM_DEDUP:
                return self._remember(row)
            case ExportRowKind.GROUP:
                return self._make_group(row)
            case _:
                return self._add_to_group(row)

    def finish(self) -> None:
        """Writes changed rows."""
        context, stream = self._context, self._stream
        self._leave_group()
        put_mark(context.txn, stream.stream_id, self._mark)
        if stream.max_age_ms and not stream.age_timer_ms:
            set_age_timer(context, stream)
        context.streams.changed(self._full, stream)

    def _set(self, row: Row) -> int:
        stream = self._stream
        partitions, max_len, max_age_ms, max_bytes = cast(
            "tuple[int, int, int, int]", row[ROW_NAMES_END:STREAM_LAST_ID_AT]
        )
        stream.partitions, stream.max_len = partitions, max_len
        stream.max_age_ms, stream.max_bytes = max_age_ms, max_bytes
        stream.last_ms, stream.last_sequence = cast("Id", row[STREAM_LAST_ID_AT])
        if stream.last != FIRST_ID:
            # The last id is ignored in a stream that never had a record.
            stream.appended = stream.removed = 1
        return WRITTEN

    def _append(self, row: Row) -> int:
        """Appends a record; refuses one that is not newer than the last."""
        stream = self._stream
        of = cast("Id", row[RECORD_ID_AT])
        partition, key_hash = cast("tuple[int, int]", row[RECORD_PARTITION_AT:RECORD_HEADERS_AT])
        newest = self._newest if self._keeps_last else stream.last
        if (stream.count and of <= newest) or partition >= stream.partition_count:
            return REFUSED
        if of < stream.first and self._context.level >= SCRIPTS:
            return REFUSED  # A client has appended and trimmed meanwhile.
        headers = encode_headers(cast("Headers", row[RECORD_HEADERS_AT]))
        payload = cast(bytes, row[RECORD_PAYLOAD_AT])
        place = (stream.appended, stream.appended_bytes)
        record = Record(of, *place, partition, key_hash, headers=headers, payload=payload)
        put_record(self._context.txn, stream, record)
        stream.partitions = stream.partition_count
        stream.last_ms, stream.last_sequence = max(of, stream.last) if self._keeps_last else of
        self._newest = of
        stream.appended += 1
        stream.appended_bytes += len(payload)
        self._context.touch(topic_of(self._full), 1)
        return WRITTEN

    def _remember(self, row: Row) -> int:
        context = self._context
        digest, of, until_ms = cast("tuple[bytes, Id, int]", row[ROW_NAMES_END:])
        if until_ms <= context.stamp_ms:
            return EXPIRED
        key = records_prefix(self._stream.stream_id) + digest
        if len(digest) != DIGEST_BYTES or dedup.holder_of(context, key) is not None:
            return REFUSED
        dedup.remember(context, key, of, until_ms)
        return WRITTEN

    # --- groups ---

    def _names(self, row: Row) -> tuple[bytes, bytes, bytes]:
        return cast("tuple[bytes, bytes, bytes]", row[ROW_NAMESPACE_AT:GROUP_MODE_AT])

    def _make_group(self, row: Row) -> int:
        self._leave_group()
        context, names = self._context, self._names(row)
        take_kept(context, self._full, names[2])
        if find_group(context, *names) is not None:
            self._mark = self._mark._replace(group_id=0)
            return EXISTS
        work = self._group = open_group(context, *names)
        group = work.group
        self._mark = self._mark._replace(group_id=group.group_id)
        group.mode, group.ack_timeout_ms, group.max_deliver, group.max_standbys, group.slots = cast(
            "tuple[int, int, int, int, int]", row[GROUP_MODE_AT:GROUP_CURSOR_AT]
        )
        convert(work)
        cursor, lease_until_ms, holder = cast(
            "tuple[Id, int, bytes]", row[GROUP_CURSOR_AT:GROUP_FIRST_PAUSE_MS_AT]
        )
        if len(row) > GROUP_FIRST_PAUSE_MS_AT:
            group.retries = RetryBackoff(*cast("tuple[int, int]", row[GROUP_FIRST_PAUSE_MS_AT:]))
        group.cursor_ms, group.cursor_sequence = cursor
        if cursor != FIRST_ID:
            following = next(scan_records(context.txn, self._stream, next_id(cursor)), None)
            appended = self._stream.appended
            group.cursor_ordinal = appended if following is None else following.ordinal
        if holder and group.mode == GroupMode.EXCLUSIVE:
            restore_lease(work, holder, lease_until_ms)
        return WRITTEN

    def _add_to_group(self, row: Row) -> int:
        work = self._group
        if work is None:
            work = find_group(self._context, *self._names(row))
            if work is None:
                return REFUSED
            if work.group.group_id != self._mark.group_id:
                return LEFT
            self._group = work
        if row[ROW_KIND_AT] == ExportRowKind.CONSUMER:
            consumer, seen_ms = cast("tuple[bytes, int]", row[CONSUMER_NAME_AT:])
            work.set_joined(consumer, joined=True)
            work.saw(consumer, seen_ms)
            return WRITTEN
        return self._add_pending(work, row)

    def _add_pending(self, work: GroupUpdate, row: Row) -> int:
        of = cast("Id", row[PENDING_ID_AT])
        state, due_ms, deliveries, delivered_ms = cast(
            "tuple[int, int | None, int, int]", row[PENDING_STATE_AT:PENDING_CONSUMER_AT]
        )
        consumer = cast(bytes, row[PENDING_CONSUMER_AT])
        excused, is_paused, is_dead = cast(
            "tuple[int, int, int]", row[PENDING_EXCUSED_COUNT_AT:] or (0, 0, 0)
        )
        record = find_record(self._context.txn, self._stream.stream_id, of)
        # A Redis client can move the cursor of a shared group back.
        may_lead = self._context.level >= SCRIPTS and work.group.mode == GroupMode.SHARED
        if record is None or (of > work.group.cursor and not may_lead) or excused > deliveries:
            return REFUSED
        if work.find(of) is not None or dead_letters.find(self._context.txn, work.group, of):
            return REFUSED
        work.group.may_lead = work.group.may_lead or of > work.group.cursor
        slot = work.slot_of(record.key_hash)
        if state == ENTRY_PARKED:
            if slot == NO_SLOT:
                return REFUSED
            work.park(of, slot)
            return WRITTEN
        if not consumer:
            return REFUSED
        if due_ms is None or state == ENTRY_DUE:
            # Only leases may last for ever.
            due_ms = self._context.stamp_ms if state == ENTRY_DELAYED else NEVER_MS
        held = _STATES.get(state, DUE)
        if held == DELAYED and is_paused and work.has_lane(slot):
            held = PAUSED
        entry = UnackedEntry(
            held, due_ms, deliveries, delivered_ms, slot=slot, consumer=consumer, excused=excused
        )
        if is_dead:
            dead_letters.add(self._context, work.group, of, entry)
        else:
            work.restore(of, entry)
        return WRITTEN

    def _leave_group(self) -> None:
        if self._group is not None:
            self._group.finish()
            self._group = None
