"""Handlers of key commands, and reads of keys.

An expired key counts as missing everywhere, whether it is deleted yet or not. A missing key has
version 0. Conditions are tested when the log entry is applied, so two clients cannot both pass the
same test.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.levels import BOUNDED, COUNTERS
from cluster.primitives.kv import history, keyspace
from cluster.primitives.kv.chunks import is_collection, length_of, whole
from cluster.primitives.kv.databases import account
from cluster.primitives.kv.keyspace import Record
from cluster.primitives.kv.layouts import IF_ABSENT, IF_PRESENT
from cluster.primitives.kv.plain import put_plain
from cluster.primitives.kv.retained_versions import STRING
from flo.wire.counters import COUNTER_BYTES, is_decimal, is_text, number_of
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.kv.layouts import (
        DeleteCommand,
        ExpireCommand,
        IncrCommand,
        IncrTtlCommand,
        PutCommand,
    )
    from cluster.primitives.kv.retained_versions import RetainedVersions
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction

EXPIRES_AT_MS_MAX: Final = (2**64 - 1) // 1_000_000
"""The protocol sends times as 64-bit nanoseconds; this is the last one that fits."""

EXPIRED_ROWS_MAX = 4096
"""Expired keys, not deleted yet, that one page of a scan may skip."""

_COUNTER_MIN: Final = -(2**63)
_COUNTER_MAX: Final = 2**63 - 1

_CAS_MISMATCH: Final = int(Reason.CAS_MISMATCH)
_CONDITION_FAILED: Final = int(Reason.CONDITION_FAILED)
_NOT_FOUND: Result = (int(Reason.NOT_FOUND),)
_OUT_OF_RANGE: Result = (int(Reason.OUT_OF_RANGE),)
TTL_TOO_LONG: Result = (
    int(Reason.OUT_OF_RANGE),
    b"the time to live is too long: the key would expire after the year 2554",
)
_WRONG_TYPE: Result = (int(Reason.WRONG_TYPE),)
IS_COLLECTION: Result = (
    int(Reason.WRONG_TYPE),
    b"the key holds a collection of Redis: use a Redis client, or delete the key first",
)
_IS_TEXT: Result = (
    int(Reason.WRONG_TYPE),
    b"the value is text of 8 bytes, not a counter: count under another key, or delete this one"
    b" first",
)


def put(context: Context, command: PutCommand) -> Result:
    """Sets a key if the conditions CAS, IF_ABSENT and IF_PRESENT hold, tested in this order.
    Without a TTL, the key keeps none."""
    _, _, _, _, namespace, key, value, ttl_ms, flags, cas = command
    full = namespace + b"\x00" + key
    row = keyspace.get_row(context.txn, full)
    if cas is None and not flags and not ttl_ms:
        revision = put_plain(context, full, row, value)
        if revision:
            return 0, revision
    stored = None if row is None else keyspace.read_record(context.txn, full, row)
    if stored is not None and is_collection(stored) and live(stored, context.stamp_ms) is not None:
        return IS_COLLECTION
    if cas is not None or flags:
        refusal = _check_conditions(_version_at(stored, context.stamp_ms), flags, cas)
        if refusal is not None:
            return refusal
    expires_at_ms = context.stamp_ms + ttl_ms if ttl_ms else 0
    if expires_at_ms > EXPIRES_AT_MS_MAX:
        return TTL_TOO_LONG
    return 0, store(context, full, stored, expires_at_ms, value)


def delete(context: Context, command: DeleteCommand) -> Result:
    """Deletes a key. A missing key is an error only if a version was expected."""
    _, _, _, _, namespace, key, cas = command
    full = namespace + b"\x00" + key
    record = live(keyspace.get(context.txn, full), context.stamp_ms)
    if cas is not None and (record is None or record.version != cas):
        return _CAS_MISMATCH, 0 if record is None else record.version
    if record is None:
        return 0, False
    remove(context, full, record)
    return 0, True


def incr(context: Context, command: IncrCommand) -> Result:
    """Adds to a counter, a signed 64-bit little endian value. A missing key counts from 0.

    From level 6 on the record is marked as a counter, and text of 8 bytes is refused. From level 21
    on decimal text counts too. It stays text, which JSON and Redis clients can still read.
    """
    _, _, _, _, namespace, key, delta = command
    return _add(context, namespace + b"\x00" + key, delta, 0)


def incr_ttl(context: Context, command: IncrTtlCommand) -> Result:
    """Like `incr`, with a time to live for a missing key."""
    _, _, _, _, namespace, key, delta, ttl_ms = command
    expires_at_ms = context.stamp_ms + ttl_ms if ttl_ms else 0
    if expires_at_ms > EXPIRES_AT_MS_MAX:
        return TTL_TOO_LONG
    return _add(context, namespace + b"\x00" + key, delta, expires_at_ms)


def _add(context: Context, full: bytes, delta: int, expires_at_ms: int) -> Result:
    stored = keyspace.get(context.txn, full)
    record = live(stored, context.stamp_ms)
    if record is None:
        total = delta
    elif is_collection(record):
        return IS_COLLECTION
    elif context.level >= COUNTERS and not record.counter and is_decimal(record.value):
        total = int(record.value) + delta
        if not _COUNTER_MIN <= total <= _COUNTER_MAX:
            return _OUT_OF_RANGE
        text = str(total).encode()
        return 0, store(context, full, stored, record.expires_at_ms, text, kind=record.kind), total
    elif len(record.value) != COUNTER_BYTES:
        return _WRONG_TYPE
    elif context.level >= BOUNDED and not record.counter and is_text(record.value):
        return _IS_TEXT
    else:
        total = number_of(record.value) + delta
        expires_at_ms = record.expires_at_ms
    if not _COUNTER_MIN <= total <= _COUNTER_MAX:
        return _OUT_OF_RANGE
    value = total.to_bytes(COUNTER_BYTES, "little", signed=True)
    is_marked = context.level >= BOUNDED
    return 0, store(context, full, stored, expires_at_ms, value, counter=is_marked), total


def expire(context: Context, command: ExpireCommand) -> Result:
    """Sets a key's time to live; 0 removes it. The version stays, so that a lease can be
    renewed."""
    _, _, _, _, namespace, key, ttl_ms, cas = command
    full = namespace + b"\x00" + key
    record = live(keyspace.get(context.txn, full), context.stamp_ms)
    if cas is not None and (record is None or record.version != cas):
        return _CAS_MISMATCH, 0 if record is None else record.version
    if record is None:
        return _NOT_FOUND
    expires_at_ms = context.stamp_ms + ttl_ms if ttl_ms else 0
    if expires_at_ms > EXPIRES_AT_MS_MAX:
        return TTL_TOO_LONG
    context.expiry.move(context.txn, full, old_ms=record.expires_at_ms, new_ms=expires_at_ms)
    renewed = replace(record, expires_at_ms=expires_at_ms)
    account(context, full, record, renewed)
    keyspace.put(context.txn, full, renewed)
    return (0,)


def kv_history(
    txn: ReadTransaction, namespace: bytes, key: bytes, *, limit: int, max_bytes: int
) -> list[history.KeyVersion]:
    """The remembered versions of a key, newest first, even if the key was deleted.

    Returns at most `limit` versions, and as many as fit in `max_bytes`, but at least one. Raises
    `CorruptState`.
    """
    full = namespace + b"\x00" + key
    stored = keyspace.get(txn, full)
    if stored is not None and stored.kind:
        if is_collection(stored) or stored.flushed:
            return []
        stored = whole(txn, stored)
    return history.read_versions(txn, full, stored, limit, max_bytes)


def kv_get(txn: ReadTransaction, stamp_ms: int, namespace: bytes, key: bytes) -> Record | None:
    """The record of a key that has not expired by the applied time.

    If a record has expired by the caller's clock, the caller must first commit an entry with the
    current time, and read again. Raises `CorruptState`.
    """
    return live(keyspace.get(txn, namespace + b"\x00" + key), stamp_ms)


class ScanPage(NamedTuple):
    """Keys in byte order with their records.

    If `more` is true, there may be keys after `end`; there are none between the last entry and
    `end`. If `withholds` is true, `end` is the first key, and was left out for its size.
    """

    entries: list[tuple[bytes, Record]]
    more: bool
    end: bytes = b""
    withholds: bool = False


def kv_scan(
    txn: ReadTransaction,
    stamp_ms: int,
    namespace: bytes,
    prefix: bytes,
    after: bytes,
    *,
    limit: int,
    max_bytes: int,
    keys_only: bool = False,
    withheld_bytes: int = 0,
) -> ScanPage:
    """Unexpired keys of a namespace that start with `prefix` and sort after `after` (`b""`: all).

    Returns at most `limit` keys, and as many as fit in `max_bytes` of keys and values, but at least
    one, unless more than `EXPIRED_ROWS_MAX` expired keys come first. With `keys_only` the records
    have empty values. A first value of `withheld_bytes` or more is left out, unless that is 0.
    Raises `CorruptState`.
    """
    assert limit > 0, f"invalid scan page size: {limit} keys"
    skip = len(namespace) + 1
    head = namespace + b"\x00"
    entries: list[tuple[bytes, Record]] = []
    room = max_bytes
    expired = 0
    end = b""
    for full, stored in keyspace.scan(txn, head + prefix, head + after if after else b""):
        key = full[skip:]
        record = live(stored, stamp_ms)
        if record is None:
            end = key
            expired += 1
            if expired == EXPIRED_ROWS_MAX:
                return ScanPage(entries, more=True, end=end)
            continue
        if keys_only:
            record = Record(record.version, record.expires_at_ms, b"")
        length = length_of(record)
        if not entries and 0 < withheld_bytes <= length:
            return ScanPage(entries, more=True, end=key, withholds=True)
        room -= len(key) + length
        if entries and (room < 0 or len(entries) == limit):
            return ScanPage(entries, more=True, end=end)
        entries.append((key, whole(txn, record)))
        end = key
    return ScanPage(entries, more=False)


def live(record: Record | None, stamp_ms: int) -> Record | None:
    """The record, or None if it has expired or its database was flushed."""
    if record is None or record.flushed or 0 < record.expires_at_ms <= stamp_ms:
        return None
    return record


def _version_at(record: Record | None, stamp_ms: int) -> int:
    alive = live(record, stamp_ms)
    return 0 if alive is None else alive.version


def _check_conditions(version: int, flags: int, cas: int | None) -> Result | None:
    if cas is not None and cas != version:
        return _CAS_MISMATCH, version
    if (flags & IF_ABSENT and version) or (flags & IF_PRESENT and not version):
        return _CONDITION_FAILED, version
    return None


def store(
    context: Context,
    full: bytes,
    stored: Record | None,
    expires_at_ms: int,
    value: bytes,
    *,
    counter: bool = False,
    kind: int = 0,
) -> int:
    """Writes a key under the next revision, which it returns. `stored` is the key's present record,
    even if that has expired. For a collection, `value` is its head."""
    old_ms = 0 if stored is None else stored.expires_at_ms
    if old_ms or expires_at_ms:
        context.expiry.move(context.txn, full, old_ms=old_ms, new_ms=expires_at_ms)
    writes = 0 if stored is None else stored.writes
    kept: RetainedVersions | None = None
    if context.one_revision:
        context.changed[full] = None
    elif kind:
        history.erase(context, full, stored)
    elif stored is not None:
        kept = history.keep(context, full, stored)
    elif context.tombstones.count:
        writes, kept = history.revive(context, full)
    revision = new_version(context, full)
    record = Record(
        revision, expires_at_ms, value, context.stamp_ms, writes + 1, counter=counter, kept=kept
    )
    record.kind = kind
    if kind > STRING:
        record.head, record.value = value, b""
    account(context, full, stored, record)
    keyspace.put(context.txn, full, record)
    return revision


def new_version(context: Context, full: bytes) -> int:
    """Numbers a write of this key, and tells those who watch it."""
    revision = context.next_revision()
    if not context.one_revision:
        context.recent.written.add(revision, full)
    if context.listening:
        context.touch(b"k" + full, 1)
    return revision


def remove(context: Context, full: bytes, record: Record) -> None:
    """Deletes an existing key; this change has a revision of its own."""
    account(context, full, record, None)
    keyspace.delete(context.txn, full)
    context.expiry.move(context.txn, full, old_ms=record.expires_at_ms, new_ms=0)
    if context.one_revision:
        context.changed[full] = None
    else:
        history.record_deletion(context, full, record)
    revision = context.next_revision()
    if not context.one_revision:
        context.recent.add_gone(revision, full)
    if context.listening:
        context.touch(b"k" + full, 1)
