"""Watches a node's disk: what uses it, how fast it fills, and how long syncs take."""

import os
from collections import deque
from contextlib import suppress
from math import ceil
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.findings.disks import SLOW_SYNC_S
from cluster.gate.counts import BOUNDS_S
from cluster.partition.status import ReplicaStatus
from cluster.repair.node_quarantine import damaged_folders
from cluster.repair.rollback_files import rollback_files
from cluster.repair.state_quarantine import set_aside_bytes
from cluster.storage.files import free_bytes
from cluster.storage.lmdb_store import LmdbStore
from cluster.upkeep.space import space_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.findings.cluster_view import NodeHealth
    from cluster.monitor.sources import MonitoredComponents

EVERY_S = 60.0
_LOOKS_MIN, _LOOKS_MAX = 15, 60
"""Of the free space, for a trend."""
_PEAK_OF = 3
_NAMED_MAX = 8
_SLOW_LOOKS = 3
"""Intervals in a row with slow syncs that make a finding: a backup or a busy moment does not."""
_FIRST_SLOW_BUCKET = BOUNDS_S.index(SLOW_SYNC_S) + 1


def full_in_s(looks: "Sequence[tuple[float, int]]") -> int:
    """From times and free bytes: when nothing is left; 0 unless the space shrinks steadily.

    The lower rate of the two halves counts, so one large file is no trend. Of neighbouring looks
    the highest counts, since each snapshot takes space for a while.
    """
    if len(looks) < _LOOKS_MIN:
        return 0
    first, middle, last = [
        max(looks[at : at + _PEAK_OF], key=lambda look: (look[1], look[0]))
        for at in (0, (len(looks) - _PEAK_OF) // 2, len(looks) - _PEAK_OF)
    ]
    bytes_per_s = min(
        (first[1] - middle[1]) / (middle[0] - first[0]),
        (middle[1] - last[1]) / (last[0] - middle[0]),
    )
    return max(1, int(looks[-1][1] / bytes_per_s)) if bytes_per_s > 0 else 0


class DiskMonitor:
    """Call `look` about once a second."""

    def __init__(self, sources: "MonitoredComponents") -> None:
        self._sources = sources
        self._folder = sources.config.data_dir.absolute()
        self._device = _device_of(self._folder)
        self._next_look = 0.0
        self._free: deque[tuple[float, int]] = deque(maxlen=_LOOKS_MAX)
        self._syncs = 0
        self._slow_syncs = 0
        """Both at the last look."""
        self._was_stuck = False
        self._slow_looks = 0
        self._damaged_bytes: dict[Path, int] = {}
        stores = [each.replica.backing for each in sources.parts.partitions.values()]
        self._lacked_boot_id = any(
            isinstance(each, LmdbStore) and each.lacked_boot_id for each in stores
        )

    def look(self, now: float, vitals: "NodeHealth") -> "NodeHealth":
        """`vitals` with what is new about the disk."""
        self._was_stuck = self._was_stuck or self._sources.parts.turns.disk_is_stuck
        vitals = vitals._replace(
            compaction_lacks_bytes=self._sources.parts.reclaiming.lacking_bytes
        )
        groups = self._sources.parts.groups
        vitals = vitals._replace(full_maps=tuple(n for n in groups if groups[n].applying.map_full))
        groups = self._sources.parts.groups
        damaged = tuple(number for number, each in groups.items() if each.damage)
        degraded = tuple(n for n in damaged if groups[n].status is ReplicaStatus.DEGRADED)
        vitals = vitals._replace(damaged=damaged, degraded=degraded)
        freer, lacked_space = self._sources.parts.space_freer, bool(vitals.repair_lacks_bytes)
        vitals = vitals if freer is None else freer.describe(vitals)
        if lacked_space and not vitals.repair_lacks_bytes:
            vitals = self._with_damaged_folders(vitals)
        if vitals.rollback_files or now >= self._next_look:  # So that its findings end at once.
            paths = rollback_files(self._folder)[:_NAMED_MAX]
            vitals = vitals._replace(rollback_files=", ".join(map(_text_of, paths)))
        if now < self._next_look:
            return vitals
        self._next_look = now + EVERY_S
        vitals = self._with_damaged_folders(vitals)
        free = free_bytes(self._folder)
        if free is not None:
            self._free.append((now, free))
        partitions = self._sources.parts.partitions.values()
        return vitals._replace(
            data_dir=_text_of(self._folder),
            device=self._device,
            free_bytes=free or 0,
            state_bytes=sum(space_of(each).state_bytes for each in partitions),
            log_bytes=self._sources.data.wal.bytes_in_use,
            snapshot_bytes=self.snapshot_bytes(),
            full_in_s=full_in_s(list(self._free)),
            slow_syncs_percent=self._slow_percent(),
            lacked_boot_id=self._lacked_boot_id,
        )

    def _with_damaged_folders(self, vitals: "NodeHealth") -> "NodeHealth":
        """Each is measured once, as nothing writes to it."""
        folders, known = damaged_folders(self._folder), self._damaged_bytes
        self._damaged_bytes = {each: known.get(each) or _used_bytes(each) for each in folders}
        names = ", ".join(map(_text_of, folders[:_NAMED_MAX]))
        return vitals._replace(
            set_aside_bytes=set_aside_bytes(self._folder),
            damaged_folders=names + " and others" * (len(folders) > _NAMED_MAX),
            damaged_folder_bytes=sum(self._damaged_bytes.values()),
        )

    def snapshot_bytes(self) -> int:
        newest = [each.latest for each in list(self._sources.data.snapshots.values())]
        return sum(each.size for each in newest if each is not None)

    def _slow_percent(self) -> int:
        buckets = self._sources.parts.turns.policy.durations.buckets
        syncs, slow_syncs = sum(buckets), sum(buckets[_FIRST_SLOW_BUCKET:])
        count, slow = syncs - self._syncs, slow_syncs - self._slow_syncs
        if self._was_stuck and not slow:
            count, slow = count + 1, 1  # One that has not ended yet.
        self._syncs, self._slow_syncs, self._was_stuck = syncs, slow_syncs, False
        self._slow_looks = self._slow_looks + 1 if 100 * slow > count else 0
        return ceil(100 * slow / count) if self._slow_looks >= _SLOW_LOOKS else 0


def _text_of(path: Path) -> str:
    return str(path).encode(errors="backslashreplace").decode()


def _used_bytes(folder: Path) -> int:
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(OSError):
                total += 512 * Path(parent, name).lstat().st_blocks
    return total


def _device_of(folder: Path) -> str:
    """As `nvme0n1p2`; empty for a file system without a device of its own."""
    with suppress(OSError):
        number = folder.stat().st_dev
        link = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}")
        return link.readlink().name
    return ""
