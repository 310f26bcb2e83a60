"""Gives the space of deleted data back to the file system.

LMDB reuses free pages, but never shortens its file. So a state that has shrunk is replaced by a new
snapshot, which has no free pages, and the log's later entries are applied again. The replica serves
while the snapshot is written, and copied if it is kept. It stops only for a rename, after it has
handed its leadership over. A crash at any step leaves the log, and the old state or the snapshot.
"""

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol

from cluster.findings.rows import size
from cluster.upkeep.space import SpaceUsage, space_of

if TYPE_CHECKING:
    from cluster.partition.partition import Partition
    from cluster.upkeep.compaction import Compaction
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")

SHRUNK_FOR_S: Final = 15.0
NODE_BYTES_MIN: Final = 64 << 20
"""The total bytes by which a node's states must have shrunk before their files are compacted
automatically."""
STATE_BYTES_MIN: Final = 1 << 20
"""The least reclaimable space for which a state file is compacted."""
_REQUESTED_SHARE: Final = 20
"""A requested compaction skips a state file unless at least 1/`_REQUESTED_SHARE` of it is free."""
_SPARE_BYTES: Final = 64 << 20
"""Disk space that must remain for the log, besides the copies that compacting a state makes."""
_CHECK_EVERY_S: Final = 1.0
_RETRY_S: Final = 60.0
_DRAIN_S: Final = 1.0
"""How long a leader waits for open transactions to end before it transfers leadership."""
_NEW_LEADER_S: Final = 0.25
"""How long a new leader waits before it transfers leadership: the former leader may have handed
over to compact its own state."""
_SWITCH_S: Final = 15.0
"""How long a state's compaction waits for another replica to lead, and for backups and snapshot
transfers to end."""


class StateInstaller(Protocol):
    """The part of `SnapshotInstaller` that replaces a state by its own snapshot."""

    def reinstall(self, partition: int) -> None: ...

    def installs(self, partition: int) -> bool: ...


class _CompactionJob:
    """The progress of compacting one replica's state file."""

    def __init__(self, partition: "Partition", state_bytes: int) -> None:
        self.partition = partition
        self.state_bytes = state_bytes
        self.index = partition.replica.applied_index
        self.staged_at: float | None = None
        self.term = partition.group.term
        self.hand_over_at = 0.0
        self.handed_over_term = 0
        self.is_installing = False


class SpaceReclaimer:
    """Rewrites state files that have much free space, one at a time. Call `tick` often; it does not
    block.

    `hand_over` begins a transfer of leadership, and returns whether any replica can take it.
    """

    def __init__(
        self,
        partitions: "dict[int, Partition]",
        compaction: "Compaction",
        clock: "Clock",
        hand_over: "Callable[[Partition], bool]",
        free_bytes: Callable[[], int | None],
        *,
        installer: StateInstaller,
    ) -> None:
        self.space_of: Callable[[Partition], SpaceUsage] = space_of
        self.free_bytes = free_bytes
        self.spare_bytes = _SPARE_BYTES
        self.problem = ""
        """Why a state file was last skipped in the current compaction pass over the partitions;
        empty if none was."""
        self.lacking_bytes = 0
        """The additional free disk space that a skipped compaction needs; 0 if space was not the
        reason."""
        self._partitions = partitions
        self._compaction = compaction
        self._installer = installer
        self._clock = clock
        self._hand_over = hand_over
        self._peaks: dict[int, int] = {}
        """The peak live bytes of each state. Shrinkage is measured from it, since free pages that
        overwrites keep reusing are not wasted."""
        self._shrunk_at: dict[int, float] = {}
        self._queue: list[int] = []
        self._work: _CompactionJob | None = None
        self._check_at = 0.0
        self._retry_at = 0.0

    @property
    def left(self) -> int:
        """The number of states that are queued for compaction or being compacted."""
        return len(self._queue) + (self._work is not None)

    def compact_all(self) -> None:
        """Queues every state with enough reclaimable space for compaction."""
        if not self.left:
            self._begin_round([])
        taken = {*self._queue, -1 if self._work is None else self._work.partition.partition_id}
        for number, partition in self._partitions.items():
            if number not in taken and (
                partition.is_stopped or _has_waste(self.space_of(partition))
            ):
                self._queue.append(number)

    def tick(self) -> None:
        now = self._clock.monotonic()
        if now >= self._check_at:
            self._check_at = now + _CHECK_EVERY_S
            self._check(now)
        if self._work is None and self._queue:
            self._begin(self._queue.pop(0))
        if self._work is not None:
            self._advance(self._work, now)

    def _check(self, now: float) -> None:
        shrunk_at: dict[int, float] = {}
        lost = lost_for_long = 0
        for number, partition in self._partitions.items():
            space = self.space_of(partition)
            largest = max(space.state_bytes, space.snapshot_bytes)
            peak = max(space.live_bytes, min(largest, self._peaks.get(number, largest)))
            self._peaks[number] = peak
            if peak - space.live_bytes > max(space.live_bytes, STATE_BYTES_MIN):
                shrunk_at[number] = self._shrunk_at.get(number, now)
                lost += peak - space.live_bytes
                if now - shrunk_at[number] >= SHRUNK_FOR_S:
                    lost_for_long += peak - space.live_bytes
        self._shrunk_at = shrunk_at
        if self.left or now < self._retry_at:
            return
        if lost < NODE_BYTES_MIN:
            self.lacking_bytes = 0
        elif lost_for_long >= NODE_BYTES_MIN:
            self._begin_round(list(shrunk_at))

    def _begin_round(self, numbers: list[int]) -> None:
        self._queue, self.problem, self.lacking_bytes = numbers, "", 0

    def _begin(self, number: int) -> None:
        partition = self._partitions.get(number)
        if partition is None:
            return
        if not partition.serves:
            self._skip(partition, "the replica has stopped or has not joined its Raft group yet")
            return
        space, free = self.space_of(partition), self.free_bytes()
        needed = (2 if partition.snapshots.is_kept else 1) * space.live_bytes + self.spare_bytes
        if free is not None and free < needed:
            self.lacking_bytes = max(self.lacking_bytes, needed - free)
            self._skip(
                partition,
                f"compaction needs {size(needed)} of free space, but only {size(free)} are free",
            )
        else:
            self._work = _CompactionJob(partition, space.state_bytes)

    def _advance(self, work: _CompactionJob, now: float) -> None:
        partition, number = work.partition, work.partition.partition_id
        present, snapshots = self._partitions.get(number), partition.snapshots
        if work.is_installing:
            if present is not partition or not self._installer.installs(number):
                self._end(work, present)
        elif present is not partition or partition.is_stopped:
            self._skip(partition, "the replica has stopped or was replaced")
        elif snapshots.latest is None or snapshots.latest.last_index < work.index:
            if partition.disk_full or not self._compaction.want_snapshot(number, work.index):
                self._skip(
                    partition, "the snapshot cannot be written; see the node's log for the cause"
                )
        elif self._compaction.is_busy or self._compaction.uses(number):
            return
        elif not snapshots.is_staged:
            work.staged_at, work.handed_over_term = None, 0
            if not self._compaction.stage(number):
                self._skip(
                    partition, "the snapshot cannot be copied; see the node's log for the cause"
                )
        else:
            self._switch(work, now)

    def _switch(self, work: _CompactionJob, now: float) -> None:
        partition = work.partition
        if work.staged_at is None:
            work.staged_at = now
        is_in_use = partition.replica.is_frozen or partition.transfer.is_active
        if not is_in_use and self._may_stop(work, now - work.staged_at, now):
            work.is_installing = True
            self._installer.reinstall(partition.partition_id)
        elif now - work.staged_at >= _SWITCH_S:
            why = (
                "a backup or a replica transfer is using the state"
                if is_in_use
                else "no other replica has taken over leadership"
            )
            self._skip(partition, why)

    def _may_stop(self, work: _CompactionJob, waited_s: float, now: float) -> bool:
        """Whether the replica may stop for the file swap: another replica leads, or none can. A
        leader begins a leadership transfer. That delays writes, so it is tried once per term: a
        peer that also compacts may hand the leadership back."""
        partition, group = work.partition, work.partition.group
        if not group.is_leader:
            return bool(group.leader)
        if work.term != group.term:
            work.term, work.hand_over_at = group.term, now + _NEW_LEADER_S
        if work.handed_over_term == group.term or now < work.hand_over_at:
            return False
        partition.transactions.pause_begins(now + _DRAIN_S)
        if len(partition.transactions) and waited_s < _DRAIN_S:
            return False
        work.handed_over_term = group.term
        return not self._hand_over(partition)

    def _end(self, work: _CompactionJob, present: "Partition | None") -> None:
        self._work = None
        if present is None or present.is_stopped:
            return
        space = self.space_of(present)
        self._peaks[present.partition_id] = space.state_bytes
        self._shrunk_at.pop(present.partition_id, None)
        logger.info(
            "partition %d: compacted its state from %s to %s",
            *(present.partition_id, size(work.state_bytes), size(space.state_bytes)),
        )

    def _skip(self, partition: "Partition", why: str) -> None:
        self.problem = f"partition {partition.partition_id} was not compacted: {why}"
        logger.warning("%s", self.problem)
        if not partition.is_stopped:
            partition.snapshots.unstage()
        self._work, self._retry_at = None, self._clock.monotonic() + _RETRY_S


def _has_waste(space: SpaceUsage) -> bool:
    waste = max(space.state_bytes, space.snapshot_bytes) - space.live_bytes
    return waste >= max(STATE_BYTES_MIN, space.state_bytes // _REQUESTED_SHARE)
