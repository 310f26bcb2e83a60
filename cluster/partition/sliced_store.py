"""A flush of many changes as a series of short commits.

Rows that share a page must be flushed together, or the page is written for each. So flushes are
large, and the event loop continues between their commits (slices). `cluster/storage/DESIGN.md` says
why nobody sees a state between two slices.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.partition.progress import RowCountingWriteTransaction
from cluster.state.store import Table, verified_writes
from cluster.state.yield_points import NO_YIELD_POINTS, sort_in_steps

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from cluster.partition.progress import RowCounter
    from cluster.primitives.usage.meter import UsageMeter
    from cluster.state.overlay import Overlay
    from cluster.state.store import WriteTransaction
    from cluster.state.yield_points import YieldPoints
    from cluster.storage.lmdb_store import LmdbStore

BATCH_ROWS = 64
"""Maximum rows per write batch. Each commit of an incremental flush writes as many batches as its
time allows, and at least one."""
_BATCH_BYTES: Final = 256 << 10
_SORTED_AT_ONCE: Final = 8192


class SlicedFlush:
    """Writes a replica's in-memory changes to LMDB in several short commits. `changes` cover the
    entries up to `index`, and must not be modified meanwhile."""

    def __init__(
        self, changes: Overlay, index: int, store: LmdbStore, meter: UsageMeter, rows: RowCounter
    ) -> None:
        self.changes = changes
        self.index = index
        self._store = store
        self._meter = meter
        self._rows = rows
        self._row_count = max(1, changes.count_rows(list(Table)))
        self._written_count = 0
        self._batches = self._in_order()
        self._uncommitted: list[tuple[Table, list[bytes]]] = []
        meter.begin_store(changes, NO_YIELD_POINTS)

    @property
    def share_done(self) -> float:
        return self._written_count / self._row_count

    def write_slice(self, has_time: Callable[[], bool]) -> bool:
        """Commits rows while `has_time` allows. True if no rows are left: `write_remainder` must
        follow. Raises `StoreFull`."""
        has_more = self._take()
        while has_more and not self._uncommitted and has_time():
            has_more = self._take()
        if self._uncommitted:
            with self._store.write_slice() as raw:
                txn, at = RowCountingWriteTransaction(verified_writes(raw), self._rows), 0
                while at < len(self._uncommitted):
                    self._write(txn, at)
                    at += 1
                    if has_more and has_time():
                        has_more = self._take()
            self._written_count += sum([len(keys) for _, keys in self._uncommitted])
            self._uncommitted = []
        return not has_more

    def write_remainder(self, txn: WriteTransaction, yield_points: YieldPoints) -> None:
        """Writes the rows that the flush's earlier commits have not written. It can be repeated if
        `txn` is rolled back. Raises `StoreFull`."""
        while self._take():
            yield_points.offer()
        for at in range(len(self._uncommitted)):
            self._write(txn, at)
            yield_points.offer()

    def _write(self, txn: WriteTransaction, at: int) -> None:
        table, keys = self._uncommitted[at]
        self.changes.write_rows(txn, table, keys)

    def _take(self) -> bool:
        """Selects the next batch of changed keys to write, or does one step of sorting them; false
        when no keys are left."""
        batch = next(self._batches, None)
        if batch is not None and batch[1]:
            self._meter.compare(self.changes, batch[0], batch[1], NO_YIELD_POINTS)
            self._uncommitted.append(batch)
        return batch is not None

    def _in_order(self) -> Iterator[tuple[Table, list[bytes]]]:
        size = max(1, min(BATCH_ROWS, _BATCH_BYTES * self._row_count // (self.changes.nbytes + 1)))
        for table in Table:
            for keys in self._passes(table):
                for run in sort_in_steps(keys, _SORTED_AT_ONCE):
                    if not run:
                        yield table, run
                    for at in range(0, len(run), size):
                        yield table, run[at : at + size]

    def _passes(self, table: Table) -> list[list[bytes]]:
        """The changed keys of a table, grouped in the order of writing. For keys that span several
        rows, deletions go first: the old rows would fail checksum verification beside the new
        ones."""
        keys = self.changes.changed(table)
        if table != Table.LONG:
            return [keys]
        deleted = {key for key in keys if self.changes.get(table, key) is None}
        return [list(deleted), [key for key in keys if key not in deleted]]
