"""Traces of deleted keys, by which WATCH notices that a missing key has come and gone.

A key hashes to one of 1,024 rows. A row has hash and last version of its eight latest keys, and the
highest version among those that it has dropped. So the check errs only towards "yes", and only
after thousands of keys were written and deleted in between.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.history_rows import digest_of
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

_VERSION_BYTES: Final = 8
_HASH_BYTES: Final = 6
_TRACE_BYTES: Final = _VERSION_BYTES + _HASH_BYTES
_TRACES_MAX: Final = 8
_KEYS: Final = [b"trace" + bytes((number >> 2, number & 3)) for number in range(1024)]
_META: Final = Table.META


class _DeletedKeyMarker:
    __slots__ = ("hashed", "row", "version")

    def __init__(self, hashed: bytes, version: int, row: list[_DeletedKeyMarker]) -> None:
        self.hashed = hashed
        self.version = version
        self.row = row
        """The unwritten deletions of its row, in order."""


class DeletedKeyMarkerBuffer:
    """Deletions that are not in their rows yet. A lock or a queue's list is deleted again and
    again, which only replaces a version."""

    __slots__ = ("_latest", "_rows", "count")

    def __init__(self) -> None:
        self._latest: dict[bytes, _DeletedKeyMarker] = {}
        self._rows: dict[bytes, list[_DeletedKeyMarker]] = {}
        self.count = 0

    def leave(self, full: bytes, version: int) -> None:
        latest = self._latest.get(full)
        if latest is not None and latest.row[-1] is latest:
            latest.version = version
            return
        digest = digest_of(full)
        row = self._rows.setdefault(_key_of(digest), [])
        self._latest[full] = deletion = _DeletedKeyMarker(digest[:_HASH_BYTES], version, row)
        row.append(deletion)
        self.count += 1

    def flush(self, txn: WriteTransaction) -> None:
        for key, row in self._rows.items():
            body = _read(txn, key)
            for deletion in row:
                body = _with_trace(body, deletion.hashed, deletion.version)
            txn.put(_META, key, seal(key, body))
            row.clear()  # It is a cycle of references.
        self._latest, self._rows, self.count = {}, {}, 0


def _with_trace(body: bytes, hashed: bytes, version: int) -> bytes:
    at = _find(body, hashed)
    if at >= 0:
        body = body[:at] + body[at + _TRACE_BYTES :]
    elif len(body) == _VERSION_BYTES + _TRACES_MAX * _TRACE_BYTES:
        end = _VERSION_BYTES + _TRACE_BYTES
        body = max(body[:_VERSION_BYTES], body[end - _VERSION_BYTES : end]) + body[end:]
    return body + hashed + version.to_bytes(_VERSION_BYTES, "big")


def may_have_lived(txn: ReadTransaction, full: bytes, revision: int) -> bool:
    """Whether a key without a record may have been written after `revision`."""
    digest = digest_of(full)
    body = _read(txn, _key_of(digest))
    at = _find(body, digest[:_HASH_BYTES])
    version = body[:_VERSION_BYTES] if at < 0 else body[at + _HASH_BYTES : at + _TRACE_BYTES]
    return int.from_bytes(version, "big") > revision


def _key_of(digest: bytes) -> bytes:
    return _KEYS[digest[-1] << 2 | digest[-2] & 3]


def _read(txn: ReadTransaction, key: bytes) -> bytes:
    """The highest dropped version, then the traces."""
    row = txn.get(_META, key)
    return bytes(_VERSION_BYTES) if row is None else unseal(_META, key, row)


def _find(body: bytes, hashed: bytes) -> int:
    at = body.find(hashed, _VERSION_BYTES)
    while at > 0 and at % _TRACE_BYTES != _VERSION_BYTES:
        at = body.find(hashed, at + 1)
    return at
