"""Decides when each partition of a node flushes its applied changes to its store.

The more changes a flush has, the more of them share a page. So partitions collect changes until the
node's budget is used, and then the largest collection is flushed. Its commits keep pace with the
changes that are applied meanwhile. One such flush runs at a time, and partitions whose changes are
old wait for it in order.
"""

from __future__ import annotations

from math import ceil, inf
from typing import TYPE_CHECKING, Final

from cluster.partition.replica import UNFLUSHED_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.partition.partition import Partition
    from cluster.util.clock import Clock

FLUSH_EVERY_S = 3.0
"""Approximate time that changes stay in memory only. A longer time merges more changes into one
write; a shorter one leaves less to apply again after a crash."""
BUSY_FLUSH_EVERY_S: Final = 10.0
"""The flush interval of a partition that has many unflushed changes and is still applying
entries."""
MACHINE_BYTES: Final = 64 << 20
"""A machine's memory budget for unflushed changes. During a flush, pacing usually keeps the excess
under a quarter. At an excess of half, replicas flush in one commit."""
PARTITION_BYTES: Final = 24 << 20
"""A partition is flushed when its unflushed changes reach this size. More would slow down scans,
which keep the changed keys sorted."""
APPLY_S_MAX: Final = 1.5
"""Limit on the total time spent applying a node's unflushed entries, which a restart after a crash
must replay."""
MANY_KEYS_BYTES = 512 << 20
"""When a node's stored keys, collection elements and workflow runs exceed this size, flushes begin
at an eighth of the usual memory limit for unflushed changes. Few changes share a page then, and
replay after a power cut reads a page from disk for each change."""
_BYTES_LEAST: Final = 256 << 10
"""The minimum share of the budget for unflushed changes that a partition gets, however many
partitions there are."""
_UNSLICED_BYTES: Final = 2 << 20
"""Limit of unflushed changes for a state that must be flushed in one commit, which takes up to 30
ms."""
_CHECK_BYTES: Final = 8 << 10
"""The memory limit for unflushed changes is checked whenever the node's total has grown by this
many bytes times the partition count (at least 8)."""
_LAG_MAX: Final = 0.125
"""How far a multi-commit flush may fall behind schedule, as a fraction of its rows, before applying
entries pauses for it."""
WAIT_S: Final = 2.0
"""Once a partition has waited this long to flush, the flushes ahead of it speed up to one commit
per Raft loop iteration."""
_CHECKS_PER_ROUND: Final = 16
"""The number of ticks in which every partition is checked once for a due flush. On an idle node,
they take about a second."""
_WORK_S: Final = 0.005
"""The time that one tick may spend finding and running due flushes. The remaining partitions wait
for later ticks."""


class FlushPace:
    """Back-pressure from flushing on applying, shared by the partitions of a node."""

    __slots__ = ("grown_bytes", "is_late")

    def __init__(self) -> None:
        self.grown_bytes = 0
        """The total bytes that applying has added to the unflushed changes since startup. It never
        decreases."""
        self.is_late = False
        """Whether partitions with many changes must apply nothing until a flush has caught up."""


class StateFlushScheduler:
    """Schedules the flushes of a node's partitions by size and age. Call `after_turn` and `tick`.
    Each tick checks the age of a few partitions, so that they do not all flush at once.

    A partition whose changes exceed its limit flushes them by itself; see `Replica.apply`.
    """

    def __init__(
        self, partitions: Mapping[int, Partition], clock: Clock, bytes_max: int = MACHINE_BYTES
    ) -> None:
        self.pace = FlushPace()
        self.is_behind = False
        """Whether the last tick ended before it had found and run all due flushes."""
        self._partitions = partitions
        self._clock = clock
        self._memory_bytes = self._bytes_max = bytes_max
        self._tight_bytes = 0
        self._has_many_keys = False
        self._least_bytes = UNFLUSHED_BYTES_MAX
        """The unflushed bytes that each partition may hold even when the node's budget is used
        up."""
        self._turn: list[int] = []
        self._flushed_at: dict[int, float] = {}
        self._seen: dict[int, int] = {}
        """Maps each partition to its applied index when the age of its unflushed changes was last
        checked."""
        self._check_at_bytes = 0
        self._flushing: Partition | None = None
        """The one partition whose multi-commit flush this scheduler is pacing, or None."""
        self._waiting: dict[int, float] = {}
        """The partitions that wait to begin a multi-commit flush, in order, each with the time when
        it began to wait."""
        self._has_waited = False
        """Whether the latest flush went to a partition that had been waiting its turn to flush. The
        flag makes such flushes alternate with those forced by the memory limit, so that neither
        kind starves."""
        self._begun_at_bytes = 0
        self._within_bytes = 1
        """Paces the running multi-commit flush: it should finish before the node's partitions
        together have applied this many bytes of changes since it began."""

    def limit_to(self, bytes_max: int, *, tight_bytes: int) -> None:
        """Lowers the budget for unflushed changes to what the disk has space for. `tight_bytes` is
        0 unless the disk is nearly full; each partition then flushes at that size at the latest,
        and in one commit."""
        self._bytes_max = min(self._memory_bytes, bytes_max)
        if tight_bytes or self._tight_bytes:
            self._tight_bytes = tight_bytes
            self._set_limits()

    def after_turn(self) -> None:
        pace = self.pace
        if pace.grown_bytes < self._check_at_bytes and not pace.is_late:
            return
        self._check_at_bytes = pace.grown_bytes + _CHECK_BYTES * max(8, len(self._partitions))
        if self._flushing is None and self._waiting and not self._has_waited:
            self._flush_next()
        elif self._flushing is None:
            self._keep_budget()
        elif pace.is_late or self._lag(self._flushing) > 0:
            self._write_slice(self._flushing)
        self._set_limits()

    def tick(self) -> None:
        """Writes the next commit of the flush in progress, and flushes the next few partitions
        unless they were flushed recently."""
        now = begun = self._clock.monotonic()
        if self._flushing is not None:
            self._write_slice(self._flushing)
        elif self._waiting:
            self._flush_next()
        if self._waiting and now >= next(iter(self._waiting.values())) + WAIT_S:
            self._expedite_flush()
        for _ in range(ceil(len(self._partitions) / _CHECKS_PER_ROUND)):
            if not self._turn:
                self._turn = list(self._partitions)
                self._limit_replay()
            partition = self._partitions.get(self._turn.pop())
            if partition is not None and self._is_old(partition, now):
                self._flush_or_wait(partition, now)
                now = self._clock.monotonic()
                if now > begun + _WORK_S:
                    break
        self.is_behind = now > begun + _WORK_S or self._is_taken

    @property
    def _is_taken(self) -> bool:
        """Whether a multi-commit flush is running or queued, so that another has to wait."""
        return self._flushing is not None or bool(self._waiting)

    def _is_old(self, partition: Partition, now: float) -> bool:
        number, replica = partition.partition_id, partition.replica
        is_quiet = self._seen.get(number) == replica.applied_index
        self._seen[number] = replica.applied_index
        age_s = now - self._flushed_at.get(number, 0.0)
        if not replica.needs_slices:
            return age_s >= FLUSH_EVERY_S
        # Namespace quotas count only flushed data.
        is_urgent = is_quiet or bool(replica.quotas.namespaces)
        wait_s = FLUSH_EVERY_S if is_urgent else max(FLUSH_EVERY_S, BUSY_FLUSH_EVERY_S)
        return age_s >= wait_s

    def _keep_budget(self) -> None:
        """Flushes the partition with the most unflushed changes, if it or the node is over its
        budget."""
        total = most = 0
        largest: Partition | None = None
        for partition in self._partitions.values():
            nbytes = 0 if partition.is_stopped else partition.replica.unflushed_bytes
            total += nbytes
            if nbytes > most and partition.can_flush:
                largest, most = partition, nbytes
        budget = self._bytes_max // 8 if self._has_many_keys else self._bytes_max
        is_full = total >= budget and most >= self._least_bytes // 2
        if largest is not None and (is_full or most >= PARTITION_BYTES):
            self._flush(largest)

    def _limit_replay(self) -> None:
        """Bounds the replay time after a crash: marks the partitions whose unflushed entries took
        longest to apply as due, until the others total less than `APPLY_S_MAX`."""
        running = [each for each in self._partitions.values() if not each.is_stopped]
        self._has_many_keys = sum([each.replica.key_bytes for each in running]) > MANY_KEYS_BYTES
        times = [(each.replica.unflushed_apply_s, each.partition_id) for each in running]
        total_s = sum([apply_s for apply_s, _ in times])
        if total_s < APPLY_S_MAX:
            return
        self._expedite_flush()
        times.sort()
        while times and total_s >= APPLY_S_MAX:
            apply_s, number = times.pop()
            total_s -= apply_s
            self._flushed_at[number] = -inf

    def _expedite_flush(self) -> None:
        partition = self._flushing
        if partition is not None and partition.replica.sliced is not None:
            partition.flush()

    def _flush_or_wait(self, partition: Partition, now: float) -> None:
        if self._is_taken and partition.replica.needs_slices:
            self._waiting.setdefault(partition.partition_id, now)
        else:
            self._flush(partition)

    def _flush_next(self) -> None:
        number = next(iter(self._waiting))
        del self._waiting[number]
        partition = self._partitions.get(number)
        if partition is not None:
            self._flush(partition)
            self._has_waited = True

    def _flush(self, partition: Partition) -> None:
        self._flushed_at[partition.partition_id] = self._clock.monotonic()
        self._waiting.pop(partition.partition_id, None)
        replica = partition.replica
        if not replica.needs_slices or not partition.can_flush:
            partition.flush()
            return
        self._flushing, self._begun_at_bytes = partition, self.pace.grown_bytes
        self._has_waited = False
        self._within_bytes = max(1, min(replica.unflushed_bytes // 2, self._bytes_max // 5))
        partition.flush_slice()

    def _write_slice(self, partition: Partition) -> None:
        """Writes the next commit of a partition's multi-commit flush. A busy partition is left to
        finish by itself, so that it delays no other."""
        if partition.replica.sliced is not None and partition.can_flush:
            partition.flush_slice()
        elif partition.replica.sliced is not None:
            partition.flush()
        if partition.replica.sliced is None or not partition.can_flush:
            self._flushing = None
        self.pace.is_late = self._flushing is not None and self._lag(partition) > _LAG_MAX

    def _lag(self, partition: Partition) -> float:
        """How far a partition's multi-commit flush is behind schedule: the fraction of its rows
        that should be written by now to keep up with new changes, minus the fraction that is
        written."""
        sliced = partition.replica.sliced
        if sliced is None:
            return 1.0
        due = (self.pace.grown_bytes - self._begun_at_bytes) / self._within_bytes
        return due - sliced.share_done

    def _set_limits(self) -> None:
        """Sets the size of unflushed changes at which each replica flushes by itself, in one
        commit."""
        partitions = self._partitions.values()
        share = max(_BYTES_LEAST, self._memory_bytes // max(1, len(partitions)))
        least = self._least_bytes = min(share, _UNSLICED_BYTES, self._tight_bytes or share)
        total = sum([each.replica.unflushed_bytes for each in partitions if not each.is_stopped])
        room = self._bytes_max * 3 // 2 - total
        for partition in partitions:
            replica = partition.replica
            replica.may_slice = not self._tight_bytes
            nbytes = replica.unflushed_bytes
            # Adjacent rows share their pages anyway, so slices would only add work.
            is_whole = least // 2 < nbytes < 2 * least and replica.has_adjacent_changes
            most = nbytes + room if replica.can_slice and not is_whole else 0
            replica.unflushed_bytes_max = max(least, min(most, 2 * PARTITION_BYTES))
