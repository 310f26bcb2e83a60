"""Reads of keys: pure functions of a view."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.primitives.kv.chunks import is_collection, length_of, whole
from cluster.primitives.kv.commands import IS_COLLECTION, kv_get, kv_history, kv_scan
from cluster.primitives.kv.documents import json_get
from cluster.primitives.kv.retained_versions import COUNTER
from cluster.state.commands import ARG_NAME_AT, ARG_NAMESPACE_AT, EMPTY
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.view import ReadView, Result

GET = 0x101
MGET = 0x102
SCAN = 0x104
EXISTS = 0x115
HISTORY = 0x105
JSON_GET = 0x10C
TTL = 0xF034
WAIT_GET = 0x10101
"""A blocking get: an internal code, outside the range of the wire protocol."""
SCAN_WITHHOLDING = 0x10104
"""A scan with one more argument: the size from which it leaves out a first value."""
_SCAN_LIMIT_AT: Final = 3
_SCAN_MAX_BYTES_AT: Final = 4
_SCAN_KEYS_ONLY_AT: Final = 5
_SCAN_WITHHELD_BYTES_AT: Final = 6
_UNRESOLVED = -1


def marked(version: int, *, counter: bool) -> int:
    """A version in a response of a partition: that of a counter has the highest bit."""
    return version | COUNTER if counter else version


def find(view: ReadView, namespace: bytes, key: bytes) -> Record | None:
    """The record of a key that has not expired. Raises `ClockBehindError`."""
    record = kv_get(view.txn, view.stamp_ms, namespace, key)
    if record is not None:
        view.check_time(record.expires_at_ms)
    return record


def get(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, version, value)`, with a `marked` version."""
    record = find(view, cast(bytes, args[ARG_NAMESPACE_AT]), cast(bytes, args[ARG_NAME_AT]))
    if record is None:
        return (Reason.NOT_FOUND,)
    if record.head:
        return _get_with_head(view, record)
    return 0, marked(record.version, counter=record.counter), record.value


def _get_with_head(view: ReadView, record: Record) -> Result:
    if is_collection(record):
        return IS_COLLECTION
    return 0, record.version, whole(view.txn, record).value


def wait_get(view: ReadView, args: Sequence[object]) -> Result:
    """Like `get`, but returns EMPTY when the call must wait.

    A wait for a change returns EMPTY first with new arguments, which hold the current version (0:
    none), and then waits for another one, which is lower after a rollback.
    """
    namespace, key, for_change, before = cast("tuple[bytes, bytes, bool, int]", tuple(args))
    record = find(view, namespace, key)
    if for_change and before == _UNRESOLVED:
        return EMPTY, (namespace, key, True, 0 if record is None else record.version)
    if record is None or (for_change and record.version == before):
        return (EMPTY,)
    if record.head:
        return _get_with_head(view, record)
    return 0, marked(record.version, counter=record.counter), record.value


def exists(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, exists, version)`"""
    record = find(view, cast(bytes, args[ARG_NAMESPACE_AT]), cast(bytes, args[ARG_NAME_AT]))
    return (0, False, 0) if record is None else (0, True, record.version)


def ttl(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, version, left_ms)`; None for a key that does not expire."""
    record = find(view, cast(bytes, args[ARG_NAMESPACE_AT]), cast(bytes, args[ARG_NAME_AT]))
    if record is None:
        return (Reason.NOT_FOUND,)
    return 0, record.version, record.expires_at_ms - view.now_ms if record.expires_at_ms else None


def mget(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, entries)` with `(found, version, value)` of the first keys, as many as fit in the
    answer, but at least one. Versions are `marked`."""
    namespace, keys, room = cast("tuple[bytes, Sequence[bytes], int]", tuple(args))
    found: list[tuple[bool, int, bytes]] = []
    for key in keys:
        record = find(view, namespace, key)
        if record is None or is_collection(record):
            found.append((False, 0, b""))
            continue
        room -= length_of(record)
        if room < 0 and found:
            break
        value = whole(view.txn, record).value
        found.append((True, marked(record.version, counter=record.counter), value))
    return 0, found


def history(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, versions)` with `(version, created_ms, value)`; versions are `marked`. An expired key is
    not checked against the clock, as its history stays the same after its deletion."""
    namespace, key, limit, max_bytes = cast("tuple[bytes, bytes, int, int]", tuple(args))
    versions = kv_history(view.txn, namespace, key, limit=limit, max_bytes=max_bytes)
    if not versions:
        return (Reason.NOT_FOUND,)
    return 0, [
        (marked(version, counter=counter), created_ms, value)
        for version, created_ms, value, counter in versions
    ]


def read_json(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, version, part)`"""
    namespace, key, path = cast("tuple[bytes, bytes, bytes]", tuple(args))
    record = find(view, namespace, key)
    return json_get(None if record is None else whole(view.txn, record), path)


def scan(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, entries, end, versions)` with `(key, value)`; `end` is the last key scanned if more may
    follow, else None. Versions come with values only; they are `marked`, and 0 for a collection.
    In place of a withheld value, there are no entries, and its key follows as a fifth item."""
    namespace, prefix, after = (cast(bytes, arg) for arg in args[:_SCAN_LIMIT_AT])
    limit, max_bytes = cast(int, args[_SCAN_LIMIT_AT]), cast(int, args[_SCAN_MAX_BYTES_AT])
    withholds = len(args) > _SCAN_WITHHELD_BYTES_AT
    page = kv_scan(
        view.txn,
        view.stamp_ms,
        namespace,
        prefix,
        after,
        limit=limit,
        max_bytes=max_bytes,
        keys_only=bool(args[_SCAN_KEYS_ONLY_AT]),
        withheld_bytes=cast(int, args[_SCAN_WITHHELD_BYTES_AT]) if withholds else 0,
    )
    if page.withholds:
        return 0, [], None, [], page.end
    for _, record in page.entries:
        view.check_time(record.expires_at_ms)
    entries = [(key, record.value) for key, record in page.entries]
    versions = [
        0 if is_collection(record) else marked(record.version, counter=record.counter)
        for _, record in ([] if args[_SCAN_KEYS_ONLY_AT] else page.entries)
    ]
    return 0, entries, page.end if page.more else None, versions
