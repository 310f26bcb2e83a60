"""The bytes of each namespace in one replica's store. They are in memory, not part of the state."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv import keyspace
from cluster.primitives.runs.record import read_run
from cluster.primitives.usage.weights import RUNS, kind_of, namespace_of, weigh, weigh_run
from cluster.state.errors import CorruptState
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.usage.scan import UsageScan
    from cluster.state.overlay import Overlay
    from cluster.state.yield_points import YieldPoints

LAZILY: Final = 1
SOON: Final = 2
"""How urgently somebody wants a new scan."""


class UsageMeter:
    """A scan counts all namespaces. Each store then updates the sums of those with a limit."""

    def __init__(self, index: int) -> None:
        self.last: UsageScan | None = None
        """The latest complete scan."""
        self.scan: UsageScan | None = None
        """The one in progress."""
        self.wanted = 0
        self.wants_store = False
        self.quota_changes = -1
        """`Quotas.changes` when the tracked namespaces were last compared with the limits."""
        self.index = index
        """The last stored entry."""
        self._deltas: list[tuple[list[int], int, int]] = []

    def track_only(self, limited: frozenset[bytes]) -> bool:
        """Stops tracking all others. False if some of them need a new scan."""
        tracked: frozenset[bytes] = frozenset()
        for scan in (self.last, self.scan):
            if scan is not None:
                tracked = scan.tracked & limited
                scan.tracked = tracked
        return tracked == limited

    def before_store(self, changes: Overlay, yield_points: YieldPoints) -> None:
        """Compares the changed records with the stored ones."""
        self.begin_store(changes, yield_points)
        if self._tracking():
            for table in (Table.KV, Table.RUNS):
                self.compare(changes, table, changes.changed(table), yield_points)

    def begin_store(self, changes: Overlay, yield_points: YieldPoints) -> None:
        """The same for long keys alone; `compare` follows. No scan may advance until `stored`."""
        self._deltas = []
        self._compare(changes, list(changes.long_keys), yield_points, are_runs=False)

    def compare(
        self, changes: Overlay, table: Table, keys: list[bytes], yield_points: YieldPoints
    ) -> None:
        """The same for some changed rows of any table."""
        if table == Table.RUNS:
            self._compare(changes, keys, yield_points, are_runs=True)
        elif table == Table.KV and self._tracking():
            short = [key for key in keys if len(key) < keyspace.PIECE_BYTES]
            self._compare(changes, short, yield_points, are_runs=False)

    def stored(self, index: int) -> None:
        self.index = index
        for totals, kind, delta in self._deltas:
            totals[kind] += delta
        self._deltas = []

    def _tracking(self) -> list[UsageScan]:
        return [scan for scan in (self.last, self.scan) if scan is not None and scan.tracked]

    def _compare(
        self, changes: Overlay, keys: list[bytes], yield_points: YieldPoints, *, are_runs: bool
    ) -> None:
        compare = self._compare_runs if are_runs else self._compare_keys
        try:
            for scan in self._tracking():
                compare(scan, changes, keys, yield_points)
        except CorruptState:
            # No entry needed this row, so the replica continues. The next scan reports it.
            self.last, self.scan, self.quota_changes = None, None, -1

    def _compare_keys(
        self, scan: UsageScan, changes: Overlay, keys: list[bytes], yield_points: YieldPoints
    ) -> None:
        below, counted = changes.below, scan.all_counted
        for full in keys:
            yield_points.step()
            namespace = namespace_of(full)
            if namespace in scan.tracked and scan.has_passed(full, is_run=False):
                old = weigh(below, full, keyspace.get_unflushed(below, full), all_counted=counted)
                record = keyspace.get_unflushed(changes, full)
                delta = weigh(changes, full, record, all_counted=counted) - old
                self._deltas.append((scan.totals[namespace], kind_of(full), delta))

    def _compare_runs(
        self, scan: UsageScan, changes: Overlay, keys: list[bytes], yield_points: YieldPoints
    ) -> None:
        below = changes.below
        for key in keys:
            yield_points.step()
            if scan.has_passed(key, is_run=True):
                old, new = read_run(below, key), read_run(changes, key)
                if old is not None and old.namespace in scan.tracked:
                    self._deltas.append((scan.totals[old.namespace], RUNS, -weigh_run(below, old)))
                if new is not None and new.namespace in scan.tracked:
                    self._deltas.append((scan.totals[new.namespace], RUNS, weigh_run(changes, new)))
