"""Earlier versions of keys: a ring of the last 64 for each key, kept for a while after its
deletion.

HISTORY has rows of two kinds, both under a digest of the full key:

    digest + slot   an overwritten version; the slot is its write number modulo 64
    digest          the head of a deleted or expired key: its last version, and its grave number

GRAVES has a row for each dead (deleted or expired) key, in order of death. A key that is created
again continues its ring and loses its tombstone. Beyond a maximum number and age, tombstones and
their rings are deleted. So a deletion is remembered for an hour (`DEAD_MS`), unless more than
`DEAD_KEYS_MAX` (10,000) other keys of the partition die after it.

Where history is bounded in bytes (see `bounds`), a key keeps the newest versions that fit, and
counts them in its record. What a deleted key keeps must fit too, with its last value. All of them
together keep `DEAD_BYTES_MAX`; beyond it the oldest lose their values. An expired key keeps none.
Heads and tombstones stay for the same time nevertheless: a head without a value still has the
number of the last version.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.history_rows import (
    SLOTS,
    DeletedKeyHeader,
    earlier_of,
    excess_at,
    forget,
    missing,
    pack_version,
    put_head,
    put_version,
    read_head,
    read_version,
    slot_of,
)
from cluster.primitives.kv.history_rows import KeyVersion as KeyVersion
from cluster.primitives.kv.history_rows import digest_of as digest_of
from cluster.primitives.kv.keyspace import Record
from cluster.primitives.kv.retained_versions import (
    COUNTER,
    NOTHING,
    RING,
    UNIT_BYTES,
    VERSION_BYTES,
    RetainedVersions,
    excess_of,
)
from cluster.primitives.kv.system import is_system
from cluster.primitives.kv.tombstones import DEAD_KEYS_MAX as DEAD_KEYS_MAX
from cluster.primitives.kv.tombstones import DEAD_MS as DEAD_MS
from cluster.primitives.kv.tombstones import Tombstones as Tombstones
from cluster.state.checksum import seal
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.context import Context
    from cluster.state.store import ReadTransaction, WriteTransaction

_COUNT_BYTES, _ENTRY_BYTES = 4, 20
"""Bytes of a response beside the values: once, and for each version."""

SMALL_BYTES: Final = UNIT_BYTES - VERSION_BYTES
RING_BYTES: Final = RING * UNIT_BYTES

_HISTORY: Final = Table.HISTORY


def keep(context: Context, full: bytes, record: Record) -> RetainedVersions | None:
    """Stores the version that is about to be overwritten, if it may be kept; returns which earlier
    versions the key has then."""
    if is_system(full):
        return NOTHING
    if record.kind:
        return None
    value, writes, kept = record.value, record.writes, record.kept
    bounds = context.bounds
    limit = bounds.limit_of(full) if bounds.named else bounds.default
    digest = digest_of(full)
    # Where all versions are small, 64 always fit, and nothing needs to be counted.
    if limit is not None and not (
        kept is None and len(value) <= SMALL_BYTES and limit >= RING_BYTES and bounds.all_counted
    ):
        kept = _make_room(context, digest, record, limit, RING - 1)
        if kept is not None:
            excess = excess_of(value)
            if kept.nbytes + UNIT_BYTES + excess > limit:
                return kept
            kept = RetainedVersions(kept.number + 1, kept.excess + excess)
            if bounds.all_counted and kept == (min(writes, RING), 0):
                kept = None
    # As `put_version` does, but this runs for every put.
    slot = digest + SLOTS[writes % RING]
    version = record.version | COUNTER if record.counter else record.version
    context.txn.put(_HISTORY, slot, seal(slot, pack_version(version, record.created_ms) + value))
    return kept


def record_deletion(
    context: Context, full: bytes, record: Record, *, expired: bool = False
) -> None:
    """Moves the last record of a deleted key to the history. Where that is bounded, an expired key
    keeps no value."""
    if is_system(full) or record.kind:
        return
    digest = digest_of(full)
    value, writes, kept = record.value, record.writes, record.kept
    limit = context.bounds.limit_of(full)
    held: tuple[int, int] | None = None
    has_value = True
    if limit is not None:
        if expired:
            limit = 0
        counted = _make_room(context, digest, record, limit, RING) if writes > 1 else NOTHING
        if counted is not None:
            nbytes = counted.nbytes + UNIT_BYTES + excess_of(value)
            has_value = nbytes <= limit
            kept, held = counted, (counted.number, nbytes if has_value else 0)
    number = context.new_id()
    last = KeyVersion(record.version, record.created_ms, value, record.counter)
    put_head(context.txn, digest, DeletedKeyHeader(writes, number, last, kept, has_value))
    context.tombstones.add(context.txn, number, context.stamp_ms, (digest, writes), held)
    if held is not None and has_value:
        context.tombstones.empty_oldest(context.txn)


def revive(context: Context, full: bytes) -> tuple[int, RetainedVersions | None]:
    """Continues the history of a key that is created again; returns its number of writes, 0 if
    unknown, and which earlier versions it has."""
    digest = digest_of(full)
    txn = context.txn
    head = read_head(txn, digest)
    if head is None:
        return 0, None
    writes, number, last, kept, has_value = head
    txn.delete(_HISTORY, digest)
    context.tombstones.remove(txn, number)
    if not has_value:
        return writes, NOTHING
    version, created_ms, value, counter = last
    return writes, keep(
        context, full, Record(version, 0, value, created_ms, writes, counter=counter, kept=kept)
    )


def erase(context: Context, full: bytes, stored: Record | None) -> None:
    """Deletes the history of a key that keeps none from now on; `stored` is its present record."""
    if stored is not None:
        writes, kept = stored.writes, stored.kept
    elif context.tombstones.count:
        writes, kept = revive(context, full)
        writes += 1
    else:
        return
    if writes > 1:
        forget(context.txn, digest_of(full), writes, earlier_of(writes, kept))


def read_versions(
    txn: ReadTransaction, full: bytes, stored: Record | None, limit: int, max_bytes: int
) -> list[KeyVersion]:
    """The remembered versions of a key, newest first, including the current one.

    `stored` is the key's present record, even if that has expired. A dead key whose last value was
    not kept has none. Returns at most `limit` versions, and as many as fit in `max_bytes`, but at
    least one. Raises `CorruptState`.
    """
    digest = digest_of(full)
    if stored is not None:
        writes, kept = stored.writes, stored.kept
        newest = KeyVersion(stored.version, stored.created_ms, stored.value, stored.counter)
    else:
        head = read_head(txn, digest)
        if head is None or not head.has_value:
            return []
        writes, newest, kept = head.writes, head.last, head.kept
    versions = [newest]
    room = max_bytes - _COUNT_BYTES - len(newest.value) - _ENTRY_BYTES
    for number in range(writes - 1, writes - 1 - earlier_of(writes, kept), -1):
        if len(versions) == limit:
            break
        earlier = read_version(txn, digest, number)
        room -= len(earlier.value) + _ENTRY_BYTES
        if room < 0:
            break
        versions.append(earlier)
    return versions


def restore(txn: WriteTransaction, full: bytes, number: int, version: KeyVersion) -> bool:
    """Imports an earlier version of a key that does not exist yet; false when it has a history.

    Versions are numbered from 1. They are invisible until the key itself is imported with their
    number.
    """
    digest = digest_of(full)
    if txn.get(_HISTORY, digest) is not None:
        return False
    put_version(txn, slot_of(digest, number), version)
    return True


def count_restored(txn: ReadTransaction, full: bytes, wanted: int) -> int:
    """The number of imported earlier versions of a new key: `wanted` if all are there, else 0."""
    digest = digest_of(full)
    slots = (slot_of(digest, number) for number in range(1, min(wanted, RING) + 1))
    return wanted if all(txn.get(_HISTORY, slot) is not None for slot in slots) else 0


def count_earlier(context: Context, full: bytes, writes: int) -> RetainedVersions | None:
    """Counts the versions of a key before its write number `writes`, and deletes those that exceed
    the bound. None: there is none."""
    limit = context.bounds.limit_of(full)
    if limit is None:
        return None
    return _count(context, digest_of(full), writes, limit)


def scan_earlier(
    txn: ReadTransaction, full: bytes, record: Record, after: int
) -> Iterator[KeyVersion]:
    """The versions of a key between `after` and `record`, oldest first."""
    if record.writes <= 1:
        return
    digest = digest_of(full)
    numbers = range(record.writes - earlier_of(record.writes, record.kept), record.writes)
    start = 0
    if after:
        start = bisect_right(
            numbers, after, key=lambda number: read_version(txn, digest, number).version
        )
    for number in numbers[start:]:
        yield read_version(txn, digest, number)


def _make_room(
    context: Context, digest: bytes, record: Record, limit: int, most: int
) -> RetainedVersions | None:
    """Deletes the oldest versions until the record's own fits beside the others; returns what is
    left. None: the versions are not counted yet, and this entry cannot do it."""
    kept, writes = record.kept, record.writes
    if kept is None:
        if context.bounds.all_counted or writes <= 1:
            kept = RetainedVersions(min(writes - 1, RING), 0)
        elif context.bounds.room <= 0:
            return None
        else:
            kept = _count(context, digest, writes, limit)
    number, excess = kept
    needed = UNIT_BYTES + excess_of(record.value)
    txn = context.txn
    while number and (number > most or number * UNIT_BYTES + excess + needed > limit):
        key = slot_of(digest, writes - number)
        if excess:
            excess -= excess_at(txn, key)
        if not txn.delete(_HISTORY, key):
            raise missing(key)
        number -= 1
    return RetainedVersions(number, excess)


def _count(context: Context, digest: bytes, writes: int, limit: int) -> RetainedVersions:
    """Counts versions from before there was a bound, newest first, and deletes those beyond it."""
    txn, bounds = context.txn, context.bounds
    number = total = 0
    earliest = writes - earlier_of(writes, None)
    for write in range(writes - 1, earliest - 1, -1):
        excess = excess_at(txn, slot_of(digest, write))
        bounds.room -= UNIT_BYTES + excess
        if (number + 1) * UNIT_BYTES + total + excess > limit:
            break
        number += 1
        total += excess
    for write in range(earliest, writes - number):
        key = slot_of(digest, write)
        bounds.room -= UNIT_BYTES + excess_at(txn, key)
        txn.delete(_HISTORY, key)
    return RetainedVersions(number, total)
