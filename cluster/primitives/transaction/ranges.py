"""Reads the ranges of a serializable transaction, and validates them at its commit."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

from cluster.levels import COMMIT_CONDITIONS
from cluster.primitives.kv.chunks import is_collection, length_of, whole
from cluster.primitives.kv.commands import kv_scan
from cluster.primitives.kv.queries import find
from flo.wire.messages.kv_ranges import RANGE_BYTES_MAX, RANGE_KEYS_MAX
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.kv.commands import ScanPage
    from cluster.primitives.view import ReadView, Result
    from cluster.state.commands import Result as Kept
    from cluster.state.store import ReadTransaction

DIGEST_BYTES: Final = 16
_FRAMING_BYTES: Final = 24
_TOO_LARGE: Final = (
    int(Reason.TXN_TOO_LARGE),
    b"a range in a transaction has more than 1,000 keys or 1 MiB: use a longer prefix, or "
    b"kv.items outside the transaction",
)


def read_ranges(view: ReadView, args: Sequence[Any]) -> Result:
    """`(0, ranges, keys)`, as in `KvRanges`. Redis collections count as missing."""
    namespace, prefixes, keys, values = args
    if view.level < COMMIT_CONDITIONS:
        return int(Reason.UNKNOWN_OP), b"the cluster's upgrade has not finished"
    room = RANGE_BYTES_MAX + RANGE_KEYS_MAX * _FRAMING_BYTES
    ranges: list[object] = []
    for prefix in prefixes:
        page = _scan(view.txn, view.stamp_ms, namespace, prefix)
        entries: list[object] = []
        last = b""
        for last, record in page.entries:
            view.check_time(record.expires_at_ms)
            if values and not is_collection(record):
                room -= len(last) + len(record.value) + _FRAMING_BYTES
                entries.append((last, record.version, record.value, record.counter))
        if page.more and not page.withholds and page.end != last:
            return int(Reason.SHARD_BUSY), b"the range's expired keys are still being removed"
        if page.more or room < 0:
            return _TOO_LARGE
        ranges.append((_digest(page), tuple(entries)))
    states: list[object] = []
    for key in keys:
        found = find(view, namespace, key)
        if found is None or is_collection(found):
            states.append((0, b"", False))
            continue
        room -= length_of(found) if values else 0
        if room < 0:
            return _TOO_LARGE
        value = whole(view.txn, found).value if values else b""
        states.append((found.version, value, found.counter))
    return 0, tuple(ranges), tuple(states)


def refuse_changed(
    context: Context, namespace: bytes, prefix: bytes, _count: int, digest: bytes
) -> Kept | None:
    page = _scan(context.txn, context.stamp_ms, namespace, prefix)
    if page.more or _digest(page) != digest:
        return int(Reason.CAS_MISMATCH), b"a range that the transaction has read has changed"
    return None


def _scan(txn: ReadTransaction, stamp_ms: int, namespace: bytes, prefix: bytes) -> ScanPage:
    most, size = RANGE_KEYS_MAX, RANGE_BYTES_MAX
    return kv_scan(
        txn, stamp_ms, namespace, prefix, b"", limit=most, max_bytes=size, withheld_bytes=size + 1
    )


def _digest(page: ScanPage) -> bytes:
    rows = [b"%b\x00%d" % (key, it.version) for key, it in page.entries if not is_collection(it)]
    return blake2b(b"\x00".join(rows), digest_size=DIGEST_BYTES).digest()
