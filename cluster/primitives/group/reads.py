"""Reads of groups, and the records of their responses."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias, cast

from cluster.levels import FIRST, OUTCOMES
from cluster.primitives.group import dead_letters as letters
from cluster.primitives.group import rows as rows
from cluster.primitives.group.members import find_member, scan_members
from cluster.primitives.group.retained_settings import find_kept
from cluster.primitives.group.rows import Group, decode_group
from cluster.primitives.group.take import DELIVERY
from cluster.primitives.objects import name_of_id, object_key, read_object
from cluster.primitives.stream.gaps import count_from
from cluster.primitives.stream.pages import RecordPage
from cluster.primitives.stream.reads import PAGE_BYTES_MAX, find_stream, headers_of, recorded
from cluster.primitives.stream.rows import (
    GROUP_KIND,
    STREAM_KIND,
    Headers,
    Id,
    Stream,
    find_content,
    find_record,
    get_record,
    is_gone,
    next_id,
    records_prefix,
    scan_records,
    stream_name,
    unpack_ids,
)
from flo.wire.messages.group import GroupMode
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction

PENDING_MAX = 1_000
"""Maximum entries in one list of pending ones."""
CONSUMERS_MAX = 1_000
LOOKED_MAX = 10_000
"""Maximum entries that one read scans, including those of other consumers or trimmed records."""
_ENTRY_BYTES = 22
_unpack_deliveries: Final = DELIVERY.iter_unpack

Listed: TypeAlias = tuple[int, int, int, bytes]
"""ms, sequence, deliveries, consumer"""
Delivered: TypeAlias = tuple[int, int, int, Headers, bytes, int, int | None]
"""A record as in `stream.reads`, token, lane"""


class _StreamAndGroup(NamedTuple):
    stream: Stream
    group: Group
    prefix: bytes


def expand(txn: ReadTransaction, result: Result) -> Result:
    """The response to a read or claim: `(0, stream name, records)`; for a claim also the id to
    continue from, None at the end. From level 5 on, each record also has its token and lane.

    Records that were trimmed or deleted since are left out. The result stored for this sequence
    number may belong to another command; it is returned unchanged.
    """
    form = result[1] if len(result) > 1 else None
    if form not in (b"delivered", b"read", b"claimed"):
        return result
    stream_id, packed = cast(int, result[2]), cast(bytes, result[3])
    full = name_of_id(txn, stream_id)
    name = b"" if full is None else stream_name(full)
    if form == b"delivered":
        answer: Result = (0, name, _deliveries(txn, stream_id, packed))
    else:
        found = [find_record(txn, stream_id, of) for of in unpack_ids(packed)]
        answer = (0, name, tuple([recorded(row) for row in found if row is not None]))
    return answer if len(result) == 4 else answer + result[4:]


def _deliveries(txn: ReadTransaction, stream_id: int, packed: bytes) -> tuple[Delivered, ...]:
    found: list[Delivered] = []
    delivery: tuple[int, int, int, int]
    for delivery in _unpack_deliveries(packed):
        ms, sequence, token, slot = delivery
        content = find_content(txn, stream_id, ms, sequence)
        if content is not None:
            partition, packed_headers, payload = content
            headers = headers_of(packed_headers) if packed_headers else ()
            lane = None if slot == rows.NO_SLOT else slot
            found.append((ms, sequence, partition, headers, payload, token, lane))
    return tuple(found)


def pending(
    txn: ReadTransaction,
    names: tuple[bytes, bytes, bytes],
    consumer: bytes | None,
    *,
    max_bytes: int,
    stamp_ms: int = 0,
) -> Result:
    """`(0, entries)` in the order of the records, of all consumers or one. For one consumer, only
    the oldest 10,000 entries of the group are searched."""
    found = _find(txn, names, stamp_ms)
    if found is None:
        return 0, ()
    most = found.group.pending
    if consumer is not None:
        member = find_member(txn, found.prefix, consumer)
        most = 0 if member is None else member.entries
    most = min(most, PENDING_MAX)
    listed: list[Listed] = []
    room = max_bytes
    if most:
        entries = rows.scan_entries(txn, found.prefix, found.stream.first)
        for key, entry in islice(entries, LOOKED_MAX):
            if consumer is not None and entry.consumer != consumer:
                continue
            room -= _ENTRY_BYTES + len(entry.consumer)
            if listed and room < 0:
                break
            listed.append((*rows.id_of_key(key), entry.counted, entry.consumer))
            if len(listed) == most:
                break
    return 0, tuple(listed)


def group_info(
    txn: ReadTransaction, names: tuple[bytes, bytes, bytes], *, now_ms: int, level: int = FIRST
) -> Result:
    """`(0, mode, settings, cursor, pending, lag, consumers)`, each consumer `(name, pending,
    active)`. A missing group looks like a new one.

    From level 5 on it continues with: whether there are more consumers; the number of dead letters;
    the pauses after failures.
    """
    found = _find(txn, names, now_ms)
    if found is None:
        stream = find_stream(txn, names[0], names[1], now_ms)
        kept = find_kept(txn, object_key(STREAM_KIND, *names[:2]), names[2])
        lag = 0 if stream is None else stream.count
        group = kept or Group(0, 0)
        described = _describe(group, (), lag, 0)
        return described if level < OUTCOMES else (*described, False, 0, group.retries)
    stream, group, prefix = found
    gone, parked_gone = _trimmed(txn, found)
    consumers: list[tuple[bytes, int, bool]] = []
    has_more = False
    for name, member in scan_members(txn, prefix):
        active = group.mode != GroupMode.EXCLUSIVE or group.holds(name, now_ms)
        if not member.joined or (
            level >= OUTCOMES and member.is_gone(now_ms) and name != group.holder
        ):
            continue
        has_more = len(consumers) == CONSUMERS_MAX
        if has_more:
            break
        consumers.append((name, member.entries - gone.get(name, 0), active))
    lag = _lag(txn, found) - parked_gone
    described = _describe(group, tuple(consumers), lag, sum(gone.values()))
    if level < OUTCOMES:
        return described
    dead = group.letters
    if group.swept < stream.first or stream.deleted:
        dead = letters.count(txn, stream, group)
    return *described, has_more, dead, group.retries


def dead_letters(
    txn: ReadTransaction,
    names: tuple[bytes, bytes, bytes],
    start: Id,
    *,
    limit: int,
    max_bytes: int,
    stamp_ms: int = 0,
) -> Result:
    """Dead letters by id, in the form of a claim's response."""
    found = _find(txn, names, stamp_ms)
    if found is None:
        return 0, names[1], (), None
    stream, group, _ = found
    page, cursor = RecordPage(names[1], max_bytes, PAGE_BYTES_MAX), None
    tokens: list[int] = []
    for looked, (of, entry) in enumerate(letters.scan(txn, group, max(start, stream.first))):
        if looked == letters.LETTERS_MAX:
            cursor = of
            break
        if is_gone(txn, stream, of):
            continue
        if len(tokens) == limit or not page.add(get_record(txn, stream.stream_id, of)):
            cursor = of
            break
        tokens.append(entry.deliveries)
    if page.refused is not None:
        return int(Reason.FIELD_TOO_LONG), page.refused
    listed = tuple(
        (*recorded(row), token, None) for row, token in zip(page.rows, tokens, strict=True)
    )
    return 0, names[1], listed, cursor


def _describe(
    group: Group, consumers: tuple[tuple[bytes, int, bool], ...], lag: int, gone: int
) -> Result:
    settings = (group.ack_timeout_ms, group.max_deliver, group.max_standbys, group.slots)
    return 0, group.mode, settings, group.cursor, group.pending - gone, lag, consumers


def _lag(txn: ReadTransaction, found: _StreamAndGroup) -> int:
    """The records after the cursor and the parked ones, including parked ones that are trimmed."""
    stream, group, prefix = found
    lag = group.parked
    if stream.deleted and group.parked:
        for key, _ in islice(rows.scan_due(txn, prefix, stream.first), LOOKED_MAX):
            lag -= is_gone(txn, stream, rows.id_of_key(key)) and rows.find_entry(txn, key) is None
    if group.cursor >= stream.last:
        return lag
    if not stream.deleted:
        return lag + stream.appended - max(group.cursor_ordinal, stream.removed)
    following = next(scan_records(txn, stream, next_id(group.cursor)), None)
    return lag + count_from(txn, stream, following)


def _trimmed(txn: ReadTransaction, found: _StreamAndGroup) -> tuple[dict[bytes, int], int]:
    """Counts that include trimmed records: entries by consumer, and parked records.

    If there are very many, some stay in the reported counts until the group's next commands remove
    them.
    """
    stream, group, prefix = found
    gone: dict[bytes, int] = {}
    parked = 0
    if group.swept < stream.first:
        for key, entry in islice(rows.scan_entries(txn, prefix, group.swept), LOOKED_MAX):
            if rows.id_of_key(key) >= stream.first:
                break
            gone[entry.consumer] = gone.get(entry.consumer, 0) + 1
        for key, _ in islice(rows.scan_due(txn, prefix, group.swept), LOOKED_MAX):
            if rows.id_of_key(key) >= stream.first:
                break
            parked += rows.find_entry(txn, key) is None
    return gone, parked


def _find(
    txn: ReadTransaction, names: tuple[bytes, bytes, bytes], stamp_ms: int
) -> _StreamAndGroup | None:
    namespace, stream_name_, name = names
    stream = find_stream(txn, namespace, stream_name_, stamp_ms)
    if stream is None:
        return None
    full = object_key(GROUP_KIND, records_prefix(stream.stream_id), name)
    group = read_object(txn, full, decode_group)
    if group is None:
        return None
    return _StreamAndGroup(stream, group, rows.group_prefix(stream.stream_id, group.group_id))
