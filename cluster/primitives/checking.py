"""Checks every row of a state, and the pages that lead to it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.primitives.kv.keyspace import PIECE_BYTES
from cluster.state.checksum import corrupt, unseal
from cluster.state.errors import CorruptState
from cluster.state.store import FileReadTransaction, Table, refuse_unfinished

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.state.store import RawRowScanner, ReadTransaction


def checked_rows(
    txn: ReadTransaction, after: tuple[int, bytes] = (0, b"")
) -> Iterator[tuple[int, bytes]]:
    """Yields table and key of each row that is intact, from which a later call can continue. Raises
    `CorruptState`.

    A store's own transaction also has its pages checked, and damage cannot crash the process. Only
    a call that runs from beginning to end checks all row counts and the free pages.
    """
    stored = txn.stored_rows() if isinstance(txn, FileReadTransaction) else None
    source = txn if stored is None else stored
    if after == (0, b""):
        refuse_unfinished(source)
    keys = _KvRowIntegrityChecker(source)
    first, last_key = after
    for number in range(first, len(Table)):
        table, start = Table(number), last_key + b"\x00" if last_key else b""
        if table == Table.KV:
            for full in keys.below(b"", b"", start):
                yield number, full
        elif table != Table.LONG:
            for key, value in source.scan(table, start):
                unseal(table, key, value)
                yield number, key
        last_key = b""
    if after == (0, b""):
        if sum(1 for _ in source.scan(Table.LONG, b"")) != keys.long_rows:
            raise CorruptState(
                "the table LONG, which stores long keys, has rows that belong to no key"
            )
        if stored is not None:
            stored.check_free_space()


class _KvRowIntegrityChecker:
    """Checks KV and LONG together: the checksum of a row of LONG covers its full key."""

    def __init__(self, source: ReadTransaction | RawRowScanner) -> None:
        self._source = source
        self.long_rows = 0

    def below(self, head: bytes, path: bytes, start: bytes) -> Iterator[bytes]:
        """The full keys below a child id, or all; see `keyspace`."""
        table = Table.LONG if head else Table.KV
        before = self.long_rows
        for key, row in self._source.scan(table, head + start[:PIECE_BYTES]):
            piece = key
            if head:
                if not key.startswith(head):
                    break
                piece = key[len(head) :]
                self.long_rows += 1
            if len(piece) < PIECE_BYTES:
                unseal(table, path + piece, row)
                yield path + piece
            else:
                rest = start[PIECE_BYTES:] if start.startswith(piece) else b""
                yield from self.below(unseal(table, key, row), path + piece, rest)
        if head and not start and self.long_rows == before:
            raise corrupt(table, path, "the continuation rows of a long key are missing")
