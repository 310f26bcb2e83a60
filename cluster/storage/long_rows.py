"""Verifies the rows of keys that exceed LMDB's key size limit. Such a key is split into a chain of
pieces, one row each, which continues in the table LONG. Each row's checksum also covers the earlier
pieces of its key. `cluster.primitives.kv.keyspace` has the layout."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.state.checksum import corrupt, is_sealed, unseal
from cluster.state.store import PIECE_BYTES, Table
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction

_ID_BYTES: Final = 8
_INNER_BYTES: Final = _ID_BYTES + PIECE_BYTES
_PATHS_MAX: Final = 8192


class LongRowVerifier:
    """Verifies the rows of long keys, which are stored as a trie of key pieces. It caches the CRC
    of the path to each trie node (child id) that a lookup passes."""

    def __init__(self) -> None:
        self._paths: dict[bytes, int] = {}

    def note(self, table: Table, key: bytes, value: bytes) -> None:
        """If this row is an inner node of the trie that stores long keys, caches the CRC of the key
        prefix up to its child, for verifying the child's rows. Called for rows that are read or
        written."""
        if not _is_inner(table, key):
            return
        child = unseal(table, key, value)
        above = 0 if table == Table.KV else self._paths.get(key[:_ID_BYTES])
        if len(self._paths) >= _PATHS_MAX:
            self._paths.clear()
        if above is None:
            self._paths.pop(child, None)
        else:
            self._paths[child] = crc32(key[-PIECE_BYTES:], above)

    def verify(self, txn: ReadTransaction, key: bytes, value: bytes, sought: bytes) -> bool:
        """Verifies the checksum of a row that a search for `sought` has found. Returns false if
        that is impossible, since the path to the row's trie node is unknown. Raises
        `CorruptState`."""
        if not _ID_BYTES <= len(key) < _INNER_BYTES:
            unseal(Table.LONG, key, value)
            return True
        child, piece = key[:_ID_BYTES], key[_ID_BYTES:]
        path = self._paths.get(child)
        if path is None:
            path = self._paths.get(sought[:_ID_BYTES])
            if path is None or not is_sealed(crc32(piece, path), value):
                return False
            # Its child id is damaged, unless two paths have the same CRC.
            path = self._find_path(txn, child)
        if path is None or not is_sealed(crc32(piece, path), value):
            raise corrupt(Table.LONG, key, "the checksum does not match")
        return True

    def _find_path(self, txn: ReadTransaction, child: bytes) -> int | None:
        """Computes the CRC of the key prefix that leads to `child`, a node of the trie that stores
        long keys, by scanning the tables LONG and KV. None if the node is unreachable."""
        for table in (Table.LONG, Table.KV):
            for key, value in txn.scan(table, b""):
                if _is_inner(table, key) and unseal(table, key, value) == child:
                    if table == Table.LONG:
                        self._find_path(txn, key[:_ID_BYTES])
                    self.note(table, key, value)
                    return self._paths.get(child)
        return None


def _is_inner(table: Table, key: bytes) -> bool:
    if len(key) == PIECE_BYTES:
        return table == Table.KV
    return len(key) == _INNER_BYTES and table == Table.LONG
