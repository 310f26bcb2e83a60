"""Retention of streams: finds the records beyond a bound, and removes them.

Trimming only moves the first id of a stream, however many records are before it. Their rows are
deleted later, a few with each append and the rest as garbage.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from cluster.primitives.objects import name_of_id
from cluster.primitives.stream.gaps import deleted_after, pass_gaps
from cluster.primitives.stream.rows import (
    Id,
    RecordRow,
    Stream,
    delete_record,
    get_record,
    newest_id,
    next_id,
    previous_id,
    record_key,
    records_prefix,
    scan_records,
    topic_of,
)
from cluster.state.checksum import corrupt
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.state.store import ReadTransaction

AGE_TIMER = 4
"""Timer kind for removing old records; the timer holds the stream's id."""

_WALKED = 64
"""Records that are checked one by one before a binary search begins."""
SWEPT_MIN = 16
"""Rows that a command deletes at once, beside two for each record that it appends."""
_WORD = 64


class RetentionBounds(NamedTuple):
    """Which records to keep: those after `after`, at or after `since_ms`, the newest `max_len`, the
    newest with `max_bytes` in total, and those from `ordinal` on. None means no such bound."""

    after: Id | None = None
    since_ms: int | None = None
    max_len: int | None = None
    max_bytes: int | None = None
    ordinal: int | None = None

    def keep(self, txn: ReadTransaction, stream: Stream, row: RecordRow) -> bool:
        """Whether to keep a record; if so, all later ones are kept too."""
        count, nbytes = stream.appended - row.ordinal, stream.appended_bytes - row.bytes_before
        if stream.deleted and (self.max_len is not None or self.max_bytes is not None):
            missing = deleted_after(txn, stream, row.ordinal)
            count, nbytes = count - missing[0], nbytes - missing[1]
        return (
            (self.after is None or row.id > self.after)
            and (self.since_ms is None or row.id[0] >= self.since_ms)
            and (self.max_len is None or count <= self.max_len)
            and (self.max_bytes is None or nbytes <= self.max_bytes)
            and (self.ordinal is None or row.ordinal >= self.ordinal)
        )


def find_first_kept(
    txn: ReadTransaction, stream: Stream, bounds: RetentionBounds
) -> RecordRow | None:
    """The first record to keep; None if there is none."""
    if not stream.count:
        return None
    start = stream.first
    for row in islice(scan_records(txn, stream, start), _WALKED):
        if bounds.keep(txn, stream, row):
            return row
        start = next_id(row.id)
    low, high = _number(start), _number(newest_id(txn, stream))
    found: RecordRow | None = None
    while low <= high:
        middle = (low + high) // 2
        row = next(scan_records(txn, stream, _id(middle)))
        if bounds.keep(txn, stream, row):
            found, high = row, middle - 1
        else:
            low = _number(row.id) + 1
    return found


def retain(context: Context, stream: Stream, *, appended: int) -> None:
    """Removes records that exceed the stream's own limits of length and size."""
    too_long = stream.max_len and stream.count > stream.max_len
    if too_long or (stream.max_bytes and stream.payload_bytes > stream.max_bytes):
        bounds = RetentionBounds(max_len=stream.max_len or None, max_bytes=stream.max_bytes or None)
        kept = find_first_kept(context.txn, stream, bounds)
        if kept is None:
            # The newest record stays even if it exceeds the size limit: its append was
            # acknowledged.
            kept = get_record(context.txn, stream.stream_id, newest_id(context.txn, stream))
        # Two rows for each new record also reduce a backlog.
        remove_before(context, stream, kept, rows=2 * appended + SWEPT_MIN)


def remove_before(context: Context, stream: Stream, kept: RecordRow | None, *, rows: int) -> None:
    """Removes the records before `kept`, or all; deletes up to `rows` of their rows at once.

    The caller marks the stream as changed, and wakes its groups.
    """
    if kept is None:
        # An import sets the last id before the records come, and the others may still follow.
        last = (
            newest_id(context.txn, stream) if stream.count and not stream.deleted else stream.last
        )
        stream.first_ms, stream.first_sequence = next_id(last)
        stream.removed, stream.removed_bytes = stream.appended, stream.appended_bytes
    else:
        stream.first_ms, stream.first_sequence = kept.id
        stream.removed, stream.removed_bytes = kept.ordinal, kept.bytes_before
    if stream.deleted:
        pass_gaps(context, stream)
    _sweep(context, stream, rows)


def set_age_timer(context: Context, stream: Stream) -> None:
    """Sets the timer for removing the oldest record."""
    at_ms = 0
    if stream.max_age_ms and stream.count:
        oldest = next(scan_records(context.txn, stream, stream.first))
        at_ms = oldest.id[0] + stream.max_age_ms
    if at_ms == stream.age_timer_ms:
        return
    drop_age_timer(context, stream)
    if at_ms:
        context.timers.add(context.txn, at_ms, AGE_TIMER, records_prefix(stream.stream_id))
    stream.age_timer_ms = at_ms


def drop_age_timer(context: Context, stream: Stream) -> None:
    if stream.age_timer_ms:
        what = records_prefix(stream.stream_id)
        context.timers.remove(context.txn, stream.age_timer_ms, AGE_TIMER, what)
        stream.age_timer_ms = 0


def age_due(context: Context, what: bytes) -> None:
    """Removes records that are too old, when the timer runs."""
    full = name_of_id(context.txn, int.from_bytes(what, "big"))
    stream = None if full is None else context.streams.get(context.txn, full)
    if full is None or stream is None:
        raise corrupt(Table.TIMERS, what, "a retention timer refers to a missing stream")
    stream.age_timer_ms = 0
    bounds = RetentionBounds(since_ms=too_old_ms(context, stream.max_age_ms) + 1)
    kept = find_first_kept(context.txn, stream, bounds)
    remove_before(context, stream, kept, rows=SWEPT_MIN)
    set_age_timer(context, stream)
    context.streams.changed(full, stream)
    wake_groups(context, full, stream)


def wake_groups(context: Context, full: bytes, stream: Stream) -> None:
    """Wakes blocked group reads after a trim: leases on trimmed records may have kept others from
    being delivered."""
    if stream.groups:
        context.touch(topic_of(full), 1)


def too_old_ms(context: Context, age_ms: int) -> int:
    """Records up to this time are older than `age_ms`."""
    return context.stamp_ms - age_ms


def _sweep(context: Context, stream: Stream, most: int) -> None:
    """Deletes up to `most` rows of removed records; the rest becomes garbage."""
    txn, prefix = context.txn, records_prefix(stream.stream_id)
    end = record_key(stream.stream_id, stream.first)
    rows: list[tuple[bytes, bytes]] = []
    for key, row in txn.scan(Table.STREAM_RECORDS, prefix):
        if key >= end:
            break
        if len(rows) == most:
            last = record_key(stream.stream_id, previous_id(stream.first))
            context.garbage.add(txn, Table.STREAM_RECORDS, prefix, last)
            break
        rows.append((key, row))
    for key, row in rows:
        delete_record(txn, key, row)


def _number(of: Id) -> int:
    return of[0] << _WORD | of[1]


def _id(number: int) -> Id:
    return number >> _WORD, number & (1 << _WORD) - 1
