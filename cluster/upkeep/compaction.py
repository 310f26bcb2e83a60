"""Limits the size of a node's log, and takes snapshots.

The log can drop entries that a state's checkpoint covers, and its snapshot if it keeps one. When
the log exceeds its limit (`log_bound`, `retention`), the partitions that need its oldest segments
are compacted, after a new checkpoint or snapshot if the last one is too old; then these segments
are released. The log stays just below its limit: so the few released segments are reused, and one
snapshot serves several compactions.

All decisions are made on the event loop, between Raft loop iterations. `SnapshotJobs` runs the
blocking work.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from cluster.state.errors import CorruptState
from cluster.storage.snapshots import SnapshotDamaged
from cluster.storage.wal_errors import WalFailed
from cluster.upkeep.disk_limits import DiskLimits
from cluster.upkeep.log_bound import LogSizeLimit
from cluster.upkeep.log_guard import LogSizeGuard, cannot_flush
from cluster.upkeep.pins import Pins
from cluster.upkeep.retention import Retention
from cluster.upkeep.space import space_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.partition.partition import Partition
    from cluster.storage.snapshots import PendingSnapshot, SnapshotInfo
    from cluster.storage.wal import Wal
    from cluster.upkeep.checkpointing import CheckpointScheduler
    from cluster.upkeep.replica_host import ReplicaHost
    from cluster.upkeep.snapshot_jobs import SnapshotJobs
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")

_MOVE_AT = 2
"""When the shared log exceeds this multiple of its size limit, the entries of stalled replicas are
copied to its end, so that old segments can be freed. It is below `REFUSE_AT`, where writes are
refused. The size of these entries is added to the limit, there twice: so a move frees more than it
writes, and has room to finish."""
_PINNED_UNTIL = 2.5
"""The multiple up to which the log keeps entries for the receiver of a pinned state. It is between
`_MOVE_AT` and `REFUSE_AT`."""
_CHECK_EVERY_S = 0.1
"""Interval for checking all partitions, of which a node may have a thousand; after a job they are
checked at once."""


class Compaction:
    """Compacts the log of a node, and takes snapshots. Call `tick` often; it does not block.

    The callback `start_install` may begin installing a received snapshot, which has priority, and
    returns whether it had work. `move_stopped` is called to relocate the entries of a stalled
    replica that keep the log from shrinking.
    """

    def __init__(
        self,
        *,
        wal: Wal,
        partitions: dict[int, Partition],
        host: ReplicaHost,
        checkpointing: CheckpointScheduler,
        clock: Clock,
        jobs: SnapshotJobs,
        request_turn: Callable[[int], None],
        start_install: Callable[[], bool],
        move_stopped: Callable[[Partition], bool],
        log_bytes_max: int,
        free_bytes: Callable[[], int | None] = lambda: None,
        member_count: int = 1,
    ) -> None:
        self._wal = wal
        self._partitions = partitions
        self._host = host
        self._checkpointing = checkpointing
        self.disk_limits = DiskLimits()
        self.retention = Retention(wal, partitions, clock)
        self.pins = Pins(wal, clock)
        self._clock = clock
        self._jobs = jobs
        self._request_turn = request_turn
        self._start_install = start_install
        self._move_stopped = move_stopped
        self._free_bytes = free_bytes
        self._stalled: set[int] = set()
        """The partitions that need old segments, and that no checkpoint or snapshot can help."""
        self._log_bound = LogSizeLimit(wal, clock, log_bytes_max, free_bytes, member_count)
        self._bound = log_bytes_max
        self._pinned_bytes_max = 2 * log_bytes_max
        """The limit on a pinned partition's own entries."""
        # The log may be from a time when this member had the whole budget.
        self._guard = LogSizeGuard(wal, partitions, log_bytes_max * member_count)
        self._wanted: dict[int, int] = {}
        """Maps each partition to the index that a requested snapshot must cover."""
        self._awaited: dict[int, int] = {}
        """Maps each partition to the index of the entry that must be flushed before the log can be
        compacted."""

    @property
    def is_busy(self) -> bool:
        return self._jobs.is_busy

    @property
    def has_work(self) -> bool:
        return self._jobs.is_busy or bool(self._wanted) or self.pins.has_work

    def tick(self) -> None:
        """Starts the next job, if none is running."""
        if self._jobs.is_stopped:
            return
        self.retention.evict_old_entries()
        self.pins.tick(2 * self._guard.bound, self._pinned_bytes_max)
        try:
            if not self._jobs.is_busy and self._clock.monotonic() >= self._jobs.next_check_at:
                self._update_limits()
            self._guard.check(busy=self._jobs.is_busy or self._checkpointing.is_awaited)
            if not self._jobs.is_busy and not self._start_install():
                self._start_job()
        except WalFailed:
            self._jobs.is_stopped = True  # The node is about to stop because of it.

    def is_finished(self) -> bool:
        """Starts the work that is due; returns whether there is none."""
        self._jobs.next_check_at = 0.0
        self.tick()
        is_busy = self._jobs.is_busy or self._checkpointing.is_busy
        return not is_busy and self._wal.bytes_in_use <= self._bound

    def stop(self) -> None:
        """Starts no further jobs. A running one is finished, but its result is ignored."""
        self._jobs.is_stopped = True

    def want_snapshot(self, partition: int, index: int) -> bool:
        """Requests a snapshot that covers entry `index`; false if none can be written now."""
        may_work = self._may_copy(partition)
        may_work = may_work and self.disk_limits.fits_snapshot(self._partitions[partition])
        if may_work:
            self._wanted[partition] = index
            self._jobs.next_check_at = 0.0
        return may_work

    def stage(self, partition: int) -> bool:
        """Starts a copy of the newest snapshot that can replace the state, unless another job is
        running. Returns false if a job for this partition has just failed."""
        may_work = self._may_copy(partition)
        if may_work:
            self._read_snapshot(partition, self._partitions[partition].snapshots.stage)
        return may_work

    def check_snapshot(self, partition: int) -> bool:
        """Starts a check of the newest snapshot; false while another job is running."""
        return self._read_snapshot(partition, self._partitions[partition].snapshots.check)

    def _read_snapshot(self, number: int, job: Callable[[], None]) -> bool:
        """Starts a job that reads a partition's snapshot; false if another job is running. A
        snapshot that it finds damaged is replaced."""
        transfer = self._partitions[number].transfer

        def failed(error: Exception) -> None:
            if isinstance(error, SnapshotDamaged):
                transfer.snapshot_damaged()

        is_free = not self._jobs.is_busy and not self._jobs.is_stopped
        if is_free:
            self._jobs.run(job, lambda _: None, number, failed)
        return is_free

    def uses(self, partition: int) -> bool:
        """Whether a background snapshot or checkpoint job is working on this partition's
        replica."""
        return self._jobs.uses(partition) or self._checkpointing.uses(partition)

    def forget(self, partition: int) -> None:
        """Drops the work that waits for a deleted replica."""
        self._wanted.pop(partition, None)
        self._stalled.discard(partition)
        self._awaited.pop(partition, None)
        self._jobs.reset_backoff(partition)

    def _start_job(self) -> None:
        if self._clock.monotonic() >= self._jobs.next_check_at:
            self._jobs.next_check_at = self._clock.monotonic() + _CHECK_EVERY_S
            if not self._take_missing():
                self._bound_log()
            if not self._jobs.is_busy:
                self._take_wanted()

    # --- the log ---

    def _update_limits(self) -> None:
        """Decides which partitions keep a snapshot, and sets the log's size limit."""
        kept: list[Partition] = []
        for number, partition in self._partitions.items():
            has_space = number not in self.disk_limits.without_snapshot
            partition.snapshots.is_kept = has_space and not self._host.is_replaceable(number)
            if partition.snapshots.is_kept:
                kept.append(partition)
            else:
                self._drop_snapshot(number, partition)
        state_bytes = kept_bytes = self._host.state_bytes()
        if len(kept) < len(self._partitions):
            kept_bytes = sum([space_of(each).live_bytes for each in kept])
        short = self._log_bound.update(kept_bytes)
        long = self._log_bound.longer(short, state_bytes // 2)
        guarded, self._pinned_bytes_max = long, 2 * long
        short = min(short, self.disk_limits.log_bytes)
        long = min(long, self.disk_limits.long_log_bytes)
        self._bound = long if self.retention.wants_long_log(short, long) else short
        self._guard.follow(guarded + 2 * self._find_stalled())
        self._guard.limit_replicas(guarded)

    def _find_stalled(self) -> int:
        """Updates `_stalled`; returns the size of their entries."""
        wal, nbytes = self._wal, 0
        self._stalled.clear()
        if wal.bytes_in_use <= self._bound:
            return 0
        last = wal.last_sequence_before(keep_bytes=self._bound - wal.segment_bytes)
        for number, partition in self._partitions.items():
            index = wal.group(number).compaction_index(last)
            if index is not None and (
                partition.is_stopped
                or cannot_flush(partition)
                or index > partition.group.commit_index
                or self._is_pinned(partition, index)
            ):
                self._stalled.add(number)
                nbytes += wal.group(number).nbytes
        return nbytes

    def _is_pinned(self, partition: Partition, index: int) -> bool:
        """Whether to keep an entry for the receiver of a pinned state."""
        return (
            self.pins.holds_entry(partition, index)
            and self._wal.group(partition.partition_id).nbytes <= self._pinned_bytes_max
        )

    def _move_stalled(self) -> None:
        """Moves about one batch of entries, if the log is long enough."""
        logs, moved = [self._wal.group(number) for number in sorted(self._stalled)], 0
        nbytes = sum([log.nbytes for log in logs])
        if not logs or self._wal.bytes_in_use <= _MOVE_AT * (self._bound + nbytes):
            return
        free = self._free_bytes()
        for log in logs:
            if log.needed_sequence > self._wal.oldest_sequence:
                continue  # Its move would release nothing.
            # Half a copy frees nothing.
            fits = free is None or log.nbytes <= max(free, log.move_bytes_max)
            partition = self._partitions[log.group_id]
            if free is not None and partition.throttle.is_on:
                fits = log.nbytes <= free // 4  # A pinned state needs the rest.
            if (fits or log.is_moving) and self._move_stopped(partition):
                self._jobs.next_check_at = 0.0
                moved += log.nbytes
                if moved >= log.move_bytes_max:
                    return

    def _drop_snapshot(self, number: int, partition: Partition) -> None:
        """Deletes a temporary snapshot if it is unused, the disk is nearly full, or the log no
        longer has the entries after it."""
        snapshots = partition.snapshots
        latest = snapshots.latest
        if latest is None or snapshots.is_kept or partition.is_stopped:
            return
        base_index = self._wal.group(number).base_index
        if (self._checkpointing.index_of(number) or 0) < base_index:
            return  # A start would still need it.
        is_in_the_way = self.disk_limits.is_tight and self.retention.needed_from(partition) is None
        if (
            is_in_the_way
            or latest.last_index < base_index
            or self.retention.is_snapshot_unused(partition)
        ):
            try:
                snapshots.remove()
            except OSError as error:
                logger.error("partition %d: cannot delete its snapshot: %s", number, error)

    def _take_missing(self) -> bool:
        """Takes a new snapshot of a partition whose newest snapshot is lost, damaged, or older than
        the start of its log, if a follower or local recovery needs one. Without ample
        space, a follower gets a pinned state instead."""
        for number, partition in self._partitions.items():
            latest = partition.snapshots.latest
            held = latest.last_index if latest is not None else 0
            is_needed = partition.snapshots.is_kept or bool(partition.group.needing_snapshot)
            missing = is_needed and held < self._wal.group(number).base_index
            is_due = (missing or partition.transfer.wants_snapshot) and self._may_copy(number)
            if not is_due:
                continue
            if self.disk_limits.fits_snapshot(partition, is_urgent=partition.snapshots.is_kept):
                self._take(number, partition)
                return True
            self.pins.pin_for_follower(partition)
        return False

    def _take_wanted(self) -> None:
        for number in reversed(list(self._wanted)):
            if self._jobs.is_busy:
                return
            partition, index = self._partitions[number], self._wanted.pop(number)
            latest = partition.snapshots.latest
            if (latest is None or latest.last_index < index) and self._may_copy(number):
                partition.flush()
                # On a full disk the copy would lack the entry.
                if partition.replica.flushed_index >= index:
                    self._take(number, partition)
                elif partition.replica.sliced is not None and partition.can_flush:
                    self._wanted[number] = index

    def _bound_log(self) -> None:
        wal, bound = self._wal, self._bound
        in_use = wal.bytes_in_use
        if in_use <= bound:
            return
        self._move_stalled()
        last = wal.last_sequence_before(keep_bytes=bound - wal.segment_bytes)
        for number, partition in self._partitions.items():
            index = wal.group(number).compaction_index(last)
            if index is None or not self._may_work_on(number):
                continue
            # A slow or stuck reader of a snapshot must not make the log grow without limit.
            needed_from = self.retention.needed_from(partition)
            most = 2 * min(self._guard.bound, self.disk_limits.long_log_bytes)
            if needed_from is not None and index > needed_from and in_use <= most:
                continue
            if self._is_pinned(partition, index) and in_use <= _PINNED_UNTIL * self._guard.bound:
                continue
            if self.disk_limits.is_tight or number in self._stalled:
                index = min(index, partition.group.applied_index)
            if index > partition.group.applied_index:
                # The state needs these entries, even if a received snapshot covers them: a full
                # disk can keep it from applying committed ones.
                continue
            if self._compact(number, partition, index):
                return
        if wal.plan_release():
            self._jobs.run(wal.release, lambda _: None)

    def _compact(self, number: int, partition: Partition, index: int) -> bool:
        """Takes a step towards compacting a partition's log up to `index`. True if it took long or
        began a job: other work on the event loop then runs before the next partition's step."""
        log, replica, latest = (
            self._wal.group(number),
            partition.replica,
            partition.snapshots.latest,
        )
        held = 0 if latest is None else latest.last_index
        checkpoint, is_kept = self._checkpointing.index_of(number), partition.snapshots.is_kept
        is_kept = is_kept and not partition.damage  # A degraded replica takes no snapshot.
        # Compact as far as possible now: under fast writes, `index` could stay ahead of every
        # snapshot.
        covered = min(index, replica.flushed_index, checkpoint or held, held if is_kept else index)
        if covered > log.base_index:
            log.compact(covered)
            self._drop_snapshot(number, partition)
            self._jobs.next_check_at = 0.0
            self._request_turn(number)
            return False
        # `index` could also stay ahead of every flush that takes several turns.
        index = min(index, self._awaited.pop(number, index))
        stores = index > replica.flushed_index
        if stores:
            partition.flush()
            if index > replica.flushed_index:
                self._awaited[number] = index
                return False
            self._jobs.next_check_at = 0.0
        if checkpoint is not None and index > checkpoint:
            self._checkpointing.want(number)
        if is_kept and index > held and self.disk_limits.fits_snapshot(partition):
            self._take(number, partition)
        return stores or self._jobs.is_busy

    def _take(self, number: int, partition: Partition) -> None:
        def copied(copy: PendingSnapshot) -> None:
            term = self._wal.group(number).term_at(copy.applied_index)
            if term is None:
                # Its log was replaced meanwhile, because a snapshot was installed.
                copy.discard()
                return
            self._jobs.run(lambda: copy.publish(term), published, number)

        def published(info: SnapshotInfo) -> None:
            partition.transfer.snapshot_taken()
            self.retention.note_snapshot_use(number)
            logger.info("partition %d: snapshot of entry %d is written", number, info.last_index)

        def failed(error: Exception) -> None:
            if isinstance(error, CorruptState) and not partition.is_stopped:
                partition.stop_damaged(str(error))

        # A copy only has what is flushed, not the changes in memory.
        partition.flush()
        if partition.is_stopped:
            return
        self._jobs.run(partition.snapshots.take, copied, number, failed)

    def _may_work_on(self, number: int) -> bool:
        return not self._jobs.is_backing_off(number) and not self._partitions[number].is_stopped

    def _may_copy(self, number: int) -> bool:
        return self._may_work_on(number) and not self._partitions[number].damage
