"""Keeps some disk space free, so that consumers and deletes can still run and drain a full cluster.

It measures the disk, tells leaders which writes they may admit, and makes the node save space as
free space falls towards that reserve. `cluster/storage/DESIGN.md` has the reasons.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, Protocol

from cluster.findings.cluster_view import SPACE_CRITICAL, SPACE_FULL
from cluster.findings.rows import size
from cluster.primitives.growth import NONE, WORK
from cluster.storage import files
from cluster.upkeep.hole_punching import HolePunchScheduler
from cluster.upkeep.spare_snapshots import SpareSnapshots
from cluster.upkeep.watermarks import DiskSpaceWatermarks

if TYPE_CHECKING:
    from cluster.config.node import NodeConfig
    from cluster.findings.cluster_view import NodeHealth
    from cluster.partition.partition import Partition
    from cluster.partition.space_admission import DiskBudget
    from cluster.partition.storing import StateFlushScheduler
    from cluster.storage.wal import Wal
    from cluster.upkeep.checkpointing import CheckpointScheduler
    from cluster.upkeep.compaction import Compaction
    from cluster.upkeep.reclaiming import SpaceReclaimer
    from cluster.upkeep.reports import PeerStatusReports
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.storage")

_CHECK_EVERY_S: Final = 0.1
_COMPACT_EVERY_S: Final = 15.0
_GROWTH_MAX: Final = {SPACE_FULL: WORK, SPACE_CRITICAL: NONE}
_COPIES: Final = 3
"""The estimated bytes of disk space used per byte of a command: one in the WAL, and two in LMDB,
whose pages may be half empty."""
_FLUSHES_PER_RESERVE: Final = 128
"""On a nearly full disk, a flush is limited to the reserve divided by this. Each small change may
copy a page, so a flush can take many times its size."""
_BUDGETS_PER_HEADROOM: Final = 64
"""A node's unflushed changes are limited to the disk's headroom divided by this. A flush can take
many times its size, and each partition keeps the pages of two flushes."""


class DiskConsumers(Protocol):
    """The parts of a node that use disk space."""

    groups: dict[int, Partition]
    disk_budget: DiskBudget
    storing: StateFlushScheduler
    checkpointing: CheckpointScheduler
    compaction: Compaction
    reclaiming: SpaceReclaimer

    @property
    def waiting_bytes(self) -> int: ...

    def state_bytes(self) -> int: ...

    def is_replaceable(self, partition: int) -> bool: ...


class DiskReserve:
    """Measures the free disk space, and derives the limits for admission, flushes and compaction.
    Call `tick` often."""

    def __init__(
        self,
        config: NodeConfig,
        parts: DiskConsumers,
        wal: Wal,
        reports: PeerStatusReports,
        *,
        clock: Clock,
    ) -> None:
        self.pressure = ""
        self.marks: DiskSpaceWatermarks | None = None
        self._config = config
        self._parts = parts
        self._wal = wal
        self._reports = reports
        self._clock = clock
        self._limits = parts.compaction.disk_limits
        self._punching = HolePunchScheduler(parts.groups, clock)
        self._snapshots = SpareSnapshots(parts.groups, wal, self._limits.without_snapshot)
        self._check_at = self._compact_at = 0.0

    def tick(self, *, is_idle: bool) -> None:
        if self._punching.queue:
            self._punching.step()
        if self._limits.is_tight or (not is_idle and self._clock.monotonic() >= self._check_at):
            self.check()

    def check(self) -> None:
        self._check_at = self._clock.monotonic() + _CHECK_EVERY_S
        marks = self._measure()
        if marks is None:
            return
        pressure = marks.pressure(was_full=self.marks is None or self.pressure in _GROWTH_MAX)
        if pressure != self.pressure:
            self._report(pressure, marks)
        self._snapshots.check(marks, self._parts.is_replaceable)
        self.marks, self.pressure = marks, pressure
        self._limit_admission(marks)
        self._parts.storing.limit_to(
            marks.headroom // _BUDGETS_PER_HEADROOM,
            tight_bytes=marks.reserve // _FLUSHES_PER_RESERVE if marks.is_tight else 0,
        )
        if marks.is_tight or self._limits.is_tight:
            self._save_space(marks)
        self._limit_compaction(marks)

    def describe(self, vitals: NodeHealth) -> NodeHealth:
        if self.marks is None:
            return vitals
        return vitals._replace(
            space=self.pressure,
            reserve_bytes=self.marks.reserve,
            headroom_bytes=max(0, self.marks.headroom),
            lacks_snapshots=bool(self._limits.without_snapshot),
        )

    def _measure(self) -> DiskSpaceWatermarks | None:
        free, wal = files.free_bytes(self._config.data_dir), self._wal
        if free is None:
            return None
        unstored = snapshots = 0
        for partition in self._parts.groups.values():
            latest = partition.snapshots.latest
            snapshots += 0 if latest is None else latest.size
            unstored += 0 if partition.is_stopped else partition.replica.unflushed_bytes
        return DiskSpaceWatermarks(
            free=free - unstored,
            data=self._parts.state_bytes() + unstored + snapshots,
            log=wal.bytes_on_disk,
            segment=wal.segment_bytes,
            log_limit=self._config.limits.log_bytes_max,
        )

    def _limit_admission(self, marks: DiskSpaceWatermarks) -> None:
        budget = self._parts.disk_budget
        pressures = self._reports.space() | {self._config.node_id: self.pressure}
        full = {node: _GROWTH_MAX[each] for node, each in pressures.items() if each in _GROWTH_MAX}
        if budget.full and not full:
            for partition in self._parts.groups.values():
                partition.space.forget_credit()
        budget.full.clear()
        budget.full.update(full)
        budget.left = (marks.free - marks.reserve // 4) // _COPIES - self._parts.waiting_bytes
        budget.withheld = marks.reserve // 8 // _COPIES

    def _limit_compaction(self, marks: DiskSpaceWatermarks) -> None:
        limits, self._parts.compaction.pins.marks = self._limits, marks
        is_critical = self.pressure == SPACE_CRITICAL
        is_critical = is_critical or (marks.is_tight and self._wal.has_oversized_segment)
        limits.is_tight = marks.is_tight
        limits.log_bytes = marks.segment if is_critical else marks.log_max
        spare = 0 if is_critical else max(0, marks.headroom) // 4 + marks.reserve // 4
        limits.long_log_bytes = limits.log_bytes + spare
        limits.urgent_snapshot_bytes = marks.free - marks.reserve // 4
        limits.snapshot_bytes = min(marks.headroom, marks.free - marks.reserve) // 2
        self._wal.keep_one_spare(is_on=marks.is_tight)

    def _save_space(self, marks: DiskSpaceWatermarks) -> None:
        parts, now = self._parts, self._clock.monotonic()
        parts.checkpointing.tight_bytes = marks.reserve // 8 if marks.is_tight else 0
        parts.reclaiming.spare_bytes = min(parts.reclaiming.spare_bytes, marks.reserve // 4)
        self._punching.check()
        needs_copies = self.pressure in _GROWTH_MAX and not self._punching.is_supported
        if needs_copies and now >= self._compact_at:
            self._compact_at = now + _COMPACT_EVERY_S
            parts.reclaiming.compact_all()

    def _report(self, pressure: str, marks: DiskSpaceWatermarks) -> None:
        self._reports.report_now()
        folder = self._config.data_dir
        if pressure in _GROWTH_MAX and self.pressure not in _GROWTH_MAX:
            logger.error(
                "no space for new data in %s: %s are free, and %s are reserved for consumers and"
                " deletes. Free space on this disk, or consume or delete data",
                *(folder, size(max(0, marks.free)), size(marks.reserve)),
            )
        elif self.pressure in _GROWTH_MAX and pressure not in _GROWTH_MAX:
            logger.warning("there is space for new data in %s again", folder)
