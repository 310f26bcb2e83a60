"""Runs the scans that count the bytes of namespaces, one at a time and a few steps in each tick."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.bounds import HistoryLimits
from cluster.primitives.usage.meter import LAZILY, SOON
from cluster.primitives.usage.scan import UsageScan
from cluster.state.errors import CorruptState

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.partition.partition import Partition
    from cluster.state.store import ReadTransaction
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.node")

_TICK_S: Final = 0.004
_TICK_ROWS: Final = 2048
_PAUSE_PER_ROW_S: Final = {SOON: 50e-6, LAZILY: 1e-3}
"""The pause between two scans that measure storage usage, per row and partition, for urgent
(`SOON`) and background (`LAZILY`) requests. A row takes about 5 us, so repeated scans take 10 % or
0.5 % of a core."""
_AFTER_DAMAGE_S: Final = 60.0


class UsageScanScheduler:
    def __init__(self, partitions: Mapping[int, Partition], clock: Clock) -> None:
        self.has_work = False
        self._partitions = partitions
        self._clock = clock
        self._ended_at: dict[int, float] = {}

    def want(self, urgency: int) -> None:
        """Requests a new measurement of storage usage for each partition that this node leads and
        that has changed since it was last measured."""
        for partition in self._partitions.values():
            meter = partition.replica.meter
            is_old = meter.last is None or meter.last.index < partition.replica.applied_index
            if is_old and partition.group.is_leader:
                meter.wanted = max(meter.wanted, urgency)

    def tick(self) -> None:
        now = self._clock.monotonic()
        self.has_work = False
        for partition in self._partitions.values():
            replica = partition.replica
            meter = replica.meter
            is_asked = meter.wanted or meter.wants_store or meter.scan is not None
            if not is_asked and meter.quota_changes == replica.quotas.changes:
                continue
            if not partition.serves or partition.is_changing or replica.sliced is not None:
                continue
            if now >= self._ended_at.get(partition.partition_id, now):
                self._prepare(partition, now)
            can_scan = not partition.is_stopped and replica.sliced is None
            if meter.scan is not None and can_scan and not self.has_work:
                self._advance(partition, meter.scan, now + _TICK_S)
                self.has_work = meter.scan is not None

    def _prepare(self, partition: Partition, now: float) -> None:
        meter, quotas = partition.replica.meter, partition.replica.quotas
        is_due = meter.scan is None and meter.wanted > 0
        if is_due and meter.last is not None:
            pause_s = meter.last.rows * len(self._partitions) * _PAUSE_PER_ROW_S[meter.wanted]
            is_due = now >= self._ended_at[partition.partition_id] + pause_s
        if meter.quota_changes != quotas.changes:
            meter.quota_changes = quotas.changes
            is_due = not meter.track_only(frozenset(quotas.namespaces)) or is_due
        if is_due or meter.wants_store:
            meter.wants_store = False
            partition.flush()
        if is_due:
            meter.scan = UsageScan(meter.index, self._clock.wall_ms(), frozenset(quotas.namespaces))

    def _advance(self, partition: Partition, scan: UsageScan, until: float) -> None:
        meter, number = partition.replica.meter, partition.partition_id
        if not scan.rows:
            scan.index = meter.index  # The flush before the scan may have taken slices.
        try:
            with partition.replica.backing.read() as txn:
                damage = self._read(txn, scan, until)
        except CorruptState as error:
            damage = error
        if damage is not None:
            logger.warning(
                "partition %d: cannot measure the storage used by its namespaces: %s",
                number,
                damage,
            )
            meter.scan, meter.quota_changes = None, -1
            self._ended_at[number] = self._clock.monotonic() + _AFTER_DAMAGE_S
        elif scan.is_done:
            meter.last, meter.scan, meter.wanted = scan, None, 0
            self._ended_at[number] = self._clock.monotonic()

    def _read(self, txn: ReadTransaction, scan: UsageScan, until: float) -> CorruptState | None:
        """Advances a usage scan by one tick's worth of rows. Damage is returned, not raised: a
        damaged row that no client has asked for is left to the scrubber."""
        most = scan.rows + _TICK_ROWS
        try:
            if not scan.rows:
                bounds = HistoryLimits()
                bounds.load(txn)
                scan.all_counted = bounds.all_counted
            scan.step(txn)
            while not scan.is_done and scan.rows < most and self._clock.monotonic() < until:
                scan.step(txn)
        except CorruptState as error:
            return error
        return None
