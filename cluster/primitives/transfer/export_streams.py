"""Exports a stream and its groups, for `cluster.primitives.transfer.export`."""

from __future__ import annotations

from heapq import merge
from operator import itemgetter
from typing import TYPE_CHECKING, TypeAlias, cast

from cluster.primitives.group import dead_letters
from cluster.primitives.group import rows as groups
from cluster.primitives.group.members import scan_members
from cluster.primitives.group.rows import DEAD, DELAYED, DUE, LEASED, PAUSED, Group, decode_group
from cluster.primitives.objects import object_key, read_object, scan_objects
from cluster.primitives.stream.dedup import scan_keys
from cluster.primitives.stream.keys import is_hidden, key_of
from cluster.primitives.stream.rows import (
    FIRST_ID,
    GROUP_KIND,
    STREAM_KIND,
    Id,
    Stream,
    decode_headers,
    is_gone,
    next_id,
    records_prefix,
    scan_records,
)
from cluster.state.timers import NEVER_MS
from flo.wire.messages.export import (
    ENTRY_DELAYED,
    ENTRY_DUE,
    ENTRY_LEASED,
    ENTRY_PARKED,
    ExportRowKind,
    Place,
    Row,
)
from flo.wire.messages.outcomes import RetryBackoff

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.group.rows import UnackedEntry
    from cluster.state.store import ReadTransaction

_Found: TypeAlias = "tuple[Place, Row | None]"

_STATES = {
    LEASED: ENTRY_LEASED,
    DELAYED: ENTRY_DELAYED,
    DUE: ENTRY_DUE,
    # These two are told apart by further fields.
    PAUSED: ENTRY_DELAYED,
    DEAD: ENTRY_DUE,
}


def scan_stream(
    txn: ReadTransaction, stamp_ms: int, named: tuple[bytes, bytes, Stream], after: Place
) -> Iterator[_Found]:
    """The rows of one stream, after a place inside it."""
    namespace, name, stream = named
    place: Place
    full = object_key(STREAM_KIND, namespace, name)
    if is_hidden(txn, full, stream, stamp_ms):
        yield (ExportRowKind.STREAM, namespace, name), None
        return
    begun = after[0] if after else 0
    if not begun:
        place = (ExportRowKind.STREAM, namespace, name)
        bounds = (stream.max_len, stream.max_age_ms, stream.max_bytes)
        expiry = [key_of(txn, full).expires_at_ms] if stream.has_key else []
        yield place, (*place, stream.partitions, *bounds, stream.last, *expiry)
    if begun in (0, ExportRowKind.STREAM, ExportRowKind.RECORD):
        start = next_id(cast("Id", after[3])) if begun == ExportRowKind.RECORD else FIRST_ID
        for row in scan_records(txn, stream, start):
            record = (ExportRowKind.RECORD, namespace, name, row.id)
            headers = decode_headers(row.headers)
            yield record, (*record, row.partition, row.key_hash, headers, row.payload)
        after = ()
    if not after or begun == ExportRowKind.STREAM_DEDUP:
        last = cast(bytes, after[3]) if after else b""
        for digest, of, until_ms in scan_keys(txn, stream.stream_id, last):
            place = (ExportRowKind.STREAM_DEDUP, namespace, name, digest)
            yield place, (*place, of, until_ms) if until_ms > stamp_ms else None
        after = ()
    for group_name, group in _scan_groups(txn, stream, after):
        inside = after if after[3:4] == (group_name,) else ()
        place = (ExportRowKind.GROUP, namespace, name, group_name)
        if not inside:
            yield place, (*place, *_settings(group))
        yield from _scan_group(txn, stream, group, (namespace, name, group_name), inside)


def _scan_groups(
    txn: ReadTransaction, stream: Stream, after: Place
) -> Iterator[tuple[bytes, Group]]:
    """Groups in order of name, beginning with the one that `after` is in, as it may have more
    rows."""
    head = object_key(GROUP_KIND, records_prefix(stream.stream_id), b"")
    start = b""
    if after:
        name = cast(bytes, after[3])
        start = head + name
        found = read_object(txn, start, decode_group)
        if found is not None:
            yield name, found
    for full, group in scan_objects(txn, head, start, decode_group):
        yield full[len(head) :], group


def _settings(group: Group) -> tuple[int | bytes | Id, ...]:
    return (
        *(group.mode, group.ack_timeout_ms, group.max_deliver, group.max_standbys, group.slots),
        *(group.cursor, group.lease_until_ms, group.holder),
        *(() if group.retries == RetryBackoff() else group.retries),
    )


def _scan_group(
    txn: ReadTransaction,
    stream: Stream,
    group: Group,
    names: tuple[bytes, ...],
    after: Place,
) -> Iterator[_Found]:
    """The consumers of a group, then its pending entries and dead letters."""
    place: Place
    prefix = groups.group_prefix(stream.stream_id, group.group_id)
    begun = after[0] if after else 0
    if begun != ExportRowKind.PENDING:
        last = cast(bytes, after[4]) if begun == ExportRowKind.CONSUMER else b""
        for consumer, member in scan_members(txn, prefix, last):
            place = (ExportRowKind.CONSUMER, *names, consumer)
            yield place, (*place, member.seen_ms) if member.joined else None
    start = next_id(cast("Id", after[4])) if begun == ExportRowKind.PENDING else FIRST_ID
    for of, entry in _scan_pending(txn, group, prefix, max(start, stream.first)):
        place = (ExportRowKind.PENDING, *names, of)
        if is_gone(txn, stream, of):
            yield place, None
            continue
        if entry is None:
            yield place, (*place, ENTRY_PARKED, None, 0, 0, b"")
            continue
        due_ms = None if entry.due_ms == NEVER_MS or entry.state == DEAD else entry.due_ms
        state = _STATES[entry.state]
        tail = (entry.deliveries, entry.delivered_ms, entry.consumer)
        more = (entry.excused, int(entry.state == PAUSED), int(entry.state == DEAD))
        yield place, (*place, state, due_ms, *tail, *(more if any(more) else ()))


def _scan_pending(
    txn: ReadTransaction, group: Group, prefix: bytes, start: Id
) -> Iterator[tuple[Id, UnackedEntry | None]]:
    """Entries and dead letters in the order of their records; None for a parked record."""
    # Generator expressions would read them all at once when compiled.
    entries = map(_with_id, groups.scan_entries(txn, prefix, start))
    parked = map(_without_entry, groups.scan_due(txn, prefix, start))
    dead = dead_letters.scan(txn, group, start)
    last: Id | None = None
    # A due entry has a row in both tables; the one with the entry comes first.
    for of, entry in merge(entries, parked, dead, key=itemgetter(0)):
        if of != last:
            yield of, entry
        last = of


def _with_id(found: tuple[bytes, UnackedEntry]) -> tuple[Id, UnackedEntry | None]:
    return groups.id_of_key(found[0]), found[1]


def _without_entry(found: tuple[bytes, int]) -> tuple[Id, UnackedEntry | None]:
    return groups.id_of_key(found[0]), None
