"""Traces of deleted keys, by which WATCH notices that a missing key has come and gone.

A key hashes to one of 1,024 rows. A row has hash and last version of its eight latest keys, and the
highest version among those that it has dropped. So the answer errs only towards "yes", and only
after thousands of keys were written and deleted in between.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.past import digest_of
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

_VERSION_BYTES: Final = 8
_HASH_BYTES: Final = 6
_TRACE_BYTES: Final = _VERSION_BYTES + _HASH_BYTES
_TRACES_MAX: Final = 8


def leave_trace(txn: WriteTransaction, full: bytes, version: int) -> None:
    key, hashed, dropped, traces = _read(txn, full)
    at = _find(traces, hashed)
    if at >= 0:
        traces = traces[:at] + traces[at + _TRACE_BYTES :]
    elif len(traces) == _TRACES_MAX * _TRACE_BYTES:
        dropped, traces = max(dropped, traces[_HASH_BYTES:_TRACE_BYTES]), traces[_TRACE_BYTES:]
    body = dropped + traces + hashed + version.to_bytes(_VERSION_BYTES, "big")
    txn.put(Table.META, key, seal(key, body))


def may_have_lived(txn: ReadTransaction, full: bytes, revision: int) -> bool:
    """Whether a key without a record may have been written after `revision`."""
    _, hashed, dropped, traces = _read(txn, full)
    at = _find(traces, hashed)
    version = dropped if at < 0 else traces[at + _HASH_BYTES : at + _TRACE_BYTES]
    return int.from_bytes(version, "big") > revision


def _read(txn: ReadTransaction, full: bytes) -> tuple[bytes, bytes, bytes, bytes]:
    digest = digest_of(full)
    key = b"trace" + bytes((digest[-1], digest[-2] & 3))
    row = txn.get(Table.META, key)
    body = bytes(_VERSION_BYTES) if row is None else unseal(Table.META, key, row)
    return key, digest[:_HASH_BYTES], body[:_VERSION_BYTES], body[_VERSION_BYTES:]


def _find(traces: bytes, hashed: bytes) -> int:
    at = traces.find(hashed)
    while at > 0 and at % _TRACE_BYTES:
        at = traces.find(hashed, at + 1)
    return at
