"""Deletes unreachable rows, a few per log entry.

Purging a queue or deleting a stream only drops its id at once. The rows are deleted later, so that
no entry is slow because a million of them became garbage.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

from cluster.state.checksum import seal, unseal
from cluster.state.store import Table
from cluster.state.yield_points import NO_YIELD_POINTS, YieldPoints

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.state.store import ReadTransaction, WriteTransaction

Drop: TypeAlias = "Callable[[WriteTransaction, bytes, bytes], None]"
"""A callback that deletes the rows which depend on a garbage row, given its key and value."""

ROWS_PER_ENTRY = 256
ROWS_PER_ROW = 4
"""How many obsolete rows, such as those of a purged queue, a log entry may delete for each row that
its commands touch, on top of a fixed allowance. Commands cannot create more garbage than that, so
the backlog does not grow."""


class GarbageCollector:
    """Deletes obsolete key ranges, such as a purged queue's rows, a few rows per log entry. In the
    GARBAGE table, `table (1 byte) + first key -> last key` marks a range, both ends included; an
    empty last key means all keys that begin with the first.

    `also` has functions that delete further rows together with a row, by table.
    """

    __slots__ = ("_also", "_any")

    def __init__(self, also: Mapping[Table, Drop] | None = None) -> None:
        self._any = False
        self._also = also or {}

    @property
    def pending(self) -> bool:
        """Whether any key ranges may still await incremental deletion."""
        return self._any

    def load(self, txn: ReadTransaction) -> None:
        """Checks whether the store has garbage."""
        self._any = any(True for _ in txn.scan(Table.GARBAGE, b""))

    def add(self, txn: WriteTransaction, table: Table, prefix: bytes, last: bytes = b"") -> None:
        """Marks rows of `table` as garbage: those whose key begins with `prefix`; or with `last`,
        those from `prefix` to `last`. No row may be added there any more."""
        key = bytes((table,)) + prefix
        txn.put(Table.GARBAGE, key, seal(key, last))
        self._any = True

    def collect(
        self, txn: WriteTransaction, work: int = 0, yield_points: YieldPoints = NO_YIELD_POINTS
    ) -> None:
        """Deletes some rows of the key ranges marked as obsolete, and the marker of each emptied
        range. The row limit grows linearly with `work`, the approximate number of rows that the log
        entry's commands touched."""
        budget = ROWS_PER_ENTRY + ROWS_PER_ROW * work
        while self._any and budget > 0:
            heap = next(iter(txn.scan(Table.GARBAGE, b"")), None)
            if heap is None:
                self._any = False
                return
            last = unseal(Table.GARBAGE, *heap)
            table = Table(heap[0][0])
            rows = self._first_rows(txn, heap[0], last, budget)
            for key, row in rows:
                yield_points.step()
                txn.delete(table, key)
                if table in self._also:
                    self._also[table](txn, key, row)
            budget -= len(rows)
            if budget > 0:
                txn.delete(Table.GARBAGE, heap[0])
                budget -= 1

    def _first_rows(
        self, txn: ReadTransaction, heap: bytes, last: bytes, most: int
    ) -> list[tuple[bytes, bytes]]:
        """The first `most` rows of a key range that is to be deleted. Values are included only if a
        callback needs them to delete dependent rows."""
        table, first = Table(heap[0]), heap[1:]
        rows: list[tuple[bytes, bytes]] = []
        for key, row in txn.scan(table, first):
            if len(rows) == most or (key > last if last else not key.startswith(first)):
                break
            rows.append((key, row if table in self._also else b""))
        return rows


def last_of_garbage(txn: ReadTransaction, table: Table, first: bytes) -> bytes:
    """Returns the last key of the range that begins at `first` and is marked for incremental
    deletion; empty once its rows are deleted."""
    key = bytes((table,)) + first
    row = txn.get(Table.GARBAGE, key)
    return b"" if row is None else unseal(Table.GARBAGE, key, row)


def is_garbage(txn: ReadTransaction, table: Table, prefix: bytes) -> bool:
    """Whether exactly this key prefix is queued for garbage collection, so that some of its rows
    may still exist."""
    return txn.get(Table.GARBAGE, bytes((table,)) + prefix) is not None
