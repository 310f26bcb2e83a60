"""Limits the size of a node's log, installs received snapshots, and rebuilds damaged states.

The log can drop entries that a state's checkpoint covers, and its snapshot if it keeps one. When
the log exceeds its limit (`log_bound`, `retention`), the partitions that need its oldest segments
are compacted, after a new checkpoint or snapshot if the last one is too old; then these segments
are released. The log stays just below its limit: so the few released segments are reused, and one
snapshot serves several rounds.

All decisions are made on the event loop, between turns. Blocking jobs run in one thread, one at a
time.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, TypeVar

from cluster.findings.partitions import AWAITS_COPY, awaits_copy
from cluster.state.errors import CorruptState
from cluster.storage.records import HardState
from cluster.storage.sealed_files import DataDirectoryError
from cluster.storage.snapshots import SnapshotDamaged
from cluster.storage.wal_errors import WalFailed
from cluster.upkeep.disk_limits import DiskLimits
from cluster.upkeep.log_bound import LogSizeLimit
from cluster.upkeep.log_guard import LogSizeGuard
from cluster.upkeep.replica_host import ReplicaHost as ReplicaHost  # noqa: TC001
from cluster.upkeep.retention import Retention
from cluster.upkeep.space import space_of
from cluster.upkeep.stopped_logs import MOVE_AT, StoppedLogs
from cluster.util.failure import DAMAGED

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Executor, Future

    from cluster.partition.partition import Partition
    from cluster.storage.group_log import GroupLog
    from cluster.storage.snapshots import IncomingSnapshot, PendingSnapshot, SnapshotInfo
    from cluster.storage.wal import Wal
    from cluster.upkeep.checkpointing import CheckpointScheduler
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")

_T = TypeVar("_T")

INSTALLING = "a snapshot is being installed"
"""Reason for retiring a partition while its snapshot is installed."""
REBUILDING = "its state was damaged and is being rebuilt"

_RETRY_S = 5.0
"""Delay after a failed job, for example for lack of space."""
_SYNC_S = 1.0
"""How long new snapshots wait while a retired replica waits for the log's sync."""
_NO_PARTITION = -1
_LOOK_EVERY_S = 0.1
"""Interval for checking all partitions, of which a node may have a thousand; after a job it checks
at once."""


def restore_point(wal: Wal, number: int, latest: SnapshotInfo | None, applied_index: int) -> bool:
    """Called at a start: whether the state must be replaced by the snapshot. Adjusts the log to it
    if needed.

    A crash may have come after a received snapshot was published and before the log was reset to
    it. Raises OSError.
    """
    if latest is None:
        return False
    log = wal.group(number)
    if log.term_at(latest.last_index) != latest.last_term and latest.last_index > log.base_index:
        _set_log_to(number, log, latest)
        wal.sync_now()
    return applied_index < max(log.base_index, 1)


def _set_log_to(number: int, log: GroupLog, info: SnapshotInfo) -> None:
    """Makes the log continue after a snapshot that is on disk."""
    if info.last_term > log.hard_state.term:  # A stopped replica has not heard of later terms.
        log.set_hard_state(HardState(info.last_term, 0, log.hard_state.commit))
    if log.term_at(info.last_index) == info.last_term and info.last_index <= log.durable_index:
        log.compact(info.last_index)
    else:
        if log.last_index > 1:  # The log of a new replica loses nothing.
            logging.getLogger("flo.raft").info(
                "partition %d: discarded the log up to entry %d of term %d: a snapshot of entry %d"
                " of term %d replaces it",
                number,
                log.last_index,
                log.last_term,
                info.last_index,
                info.last_term,
            )
        log.reset(info.last_index, info.last_term)


class Compaction:
    """Compacts the log of a node, and takes and installs snapshots. Call `tick` often; it does not
    block."""

    def __init__(
        self,
        *,
        wal: Wal,
        partitions: dict[int, Partition],
        host: ReplicaHost,
        checkpointing: CheckpointScheduler,
        clock: Clock,
        executor: Executor,
        call_soon_threadsafe: Callable[[Callable[[], None]], object],
        request_turn: Callable[[int], None],
        on_failure: Callable[[BaseException], None],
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
        self.stopped_logs = StoppedLogs(wal)
        self._clock = clock
        self._executor = executor
        self._call_soon_threadsafe = call_soon_threadsafe
        self._request_turn = request_turn
        self._on_failure = on_failure
        self._log_bound = LogSizeLimit(wal, clock, log_bytes_max, free_bytes, member_count)
        self._bound = log_bytes_max
        # The log may be from a time when this member had the whole budget.
        self._guard = LogSizeGuard(wal, partitions, log_bytes_max * member_count)
        self._busy = False
        self._busy_with = _NO_PARTITION
        self._stopped = False
        self._next_look = 0.0
        self._not_before: dict[int, float] = {}
        """By partition, the earliest time of the next attempt after a failed job."""
        self._installing: dict[int, int] = {}
        """Partitions whose log was reset to a snapshot, or whose state was damaged, with the LSN at
        which their log is durable."""
        self._damaged: dict[int, str] = {}
        """Why partitions stopped that were rebuilt since the start, or are being rebuilt."""
        self._not_rebuilt: dict[int, Partition] = {}
        """Stopped replicas that no intact snapshot and log can rebuild."""
        self._received: list[tuple[int, IncomingSnapshot]] = []
        self._wanted: dict[int, int] = {}
        """By partition, an entry that a backup wants the snapshot to have."""
        self._awaited: dict[int, int] = {}
        """By partition, an entry for whose store the log waits."""

    @property
    def is_busy(self) -> bool:
        return self._busy

    @property
    def has_work(self) -> bool:
        return self._busy or bool(self._wanted or self._received or self._installing)

    def tick(self) -> None:
        """Starts the next job, if none is running."""
        if self._stopped:
            return
        if self._host.can_rebuild:
            self._notice_damage()
        self.retention.evict_old_entries()
        try:
            if not self._busy and self._clock.monotonic() >= self._next_look:
                self._look()
            self._guard.look(busy=self._busy or self._checkpointing.is_awaited)
            if not self._busy:
                self._go_on()
        except WalFailed:
            self._stopped = True  # The node is about to stop because of it.

    def stop(self) -> None:
        """Starts no further jobs. A running one is finished, but its result is ignored."""
        self._stopped = True
        for _, incoming in self._received:
            incoming.discard()

    def snapshot_received(self, partition: int, incoming: IncomingSnapshot) -> None:
        """Queues a snapshot that was received completely, from the leader or for a repair."""
        self._received.append((partition, incoming))

    def want_snapshot(self, partition: int, index: int) -> bool:
        """Asks for a snapshot with this applied entry; false if a job has just failed there."""
        may_work = self._may_copy(partition)
        may_work = may_work and self.disk_limits.fits_snapshot(self._partitions[partition])
        if may_work:
            self._wanted[partition] = index
            self._next_look = 0.0
        return may_work

    def stage(self, partition: int) -> bool:
        """Has the newest snapshot copied for `reinstall`, unless another job is running; false if a
        job has just failed there."""
        may_work = self._may_copy(partition)
        if may_work:
            self._read_snapshot(partition, self._partitions[partition].snapshots.stage)
        return may_work

    def check_snapshot(self, partition: int) -> bool:
        """Has the newest snapshot checked; false while another job is running."""
        return self._read_snapshot(partition, self._partitions[partition].snapshots.check)

    def _read_snapshot(self, number: int, job: Callable[[], None]) -> bool:
        """Starts a job, unless one is running. A snapshot that it finds damaged is replaced."""
        transfer = self._partitions[number].transfer

        def failed(error: Exception) -> None:
            if isinstance(error, SnapshotDamaged):
                transfer.snapshot_damaged()

        is_free = not self._busy and not self._stopped
        if is_free:
            self._run(job, lambda _: None, number, failed)
        return is_free

    def has_new_damage(self, partition: int) -> bool:
        """Whether a replica has stopped for damage, and the next tick decides on a rebuild."""
        why = self._partitions[partition].broken or ""
        if not why.startswith(DAMAGED) or self.cannot_rebuild(partition):
            return False
        before = self._damaged.get(partition)
        return before is None or (why != before and not self._host.is_replaceable(partition))

    def cannot_rebuild(self, partition: int) -> bool:
        """Whether a replica has stopped for damage, and this node has no intact copy of it."""
        is_known = self._not_rebuilt.get(partition) is self._partitions[partition]
        return is_known and partition not in self._installing

    def reinstall(self, partition: int) -> None:
        """Replaces a state by its own newest snapshot. No snapshot may be arriving for it, and no
        job may be running: the replica would stay stopped until that ends."""
        self._not_before.pop(partition, None)
        self._next_look = self._clock.monotonic() + _SYNC_S
        self._partitions[partition].retire(INSTALLING)
        self._installing[partition] = self._wal.lsn
        self._request_turn(partition)

    def installs(self, partition: int) -> bool:
        return partition in self._installing

    def uses(self, partition: int) -> bool:
        """Whether a job of another thread works on a replica."""
        return (self._busy and self._busy_with == partition) or self._checkpointing.uses(partition)

    def receives(self, partition: int) -> bool:
        """Whether a received snapshot may still wait to be published."""
        return self.uses(partition) or any(number == partition for number, _ in self._received)

    def forget(self, partition: int) -> None:
        """Drops the work that waits for a deleted replica."""
        for number, incoming in self._received:
            if number == partition:
                incoming.discard()
        self._received = [each for each in self._received if each[0] != partition]
        self._installing.pop(partition, None)
        self._wanted.pop(partition, None)
        self._awaited.pop(partition, None)
        self._damaged.pop(partition, None)
        self._not_rebuilt.pop(partition, None)
        self._not_before.pop(partition, None)
        self.stopped_logs.forget(partition)

    def _go_on(self) -> None:
        installable = self._installable()
        if installable is not None:
            self._install(installable)
        elif self._received:
            self._publish_received(*self._received.pop(0))
        elif self._clock.monotonic() >= self._next_look:
            self._next_look = self._clock.monotonic() + _LOOK_EVERY_S
            if not self._take_missing():
                self._bound_log()
            if not self._busy:
                self._take_wanted()

    # --- the log ---

    def _look(self) -> None:
        """Decides which snapshots stay, and sets the log's limit."""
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
        short = self._log_bound.look(kept_bytes)
        long = self._log_bound.longer(short, state_bytes // 2)
        self._guard.follow(long)
        short = min(short, self.disk_limits.log_bytes)
        long = min(long, self.disk_limits.long_log_bytes)
        self._bound = long if self.retention.wants_long_log(short, long) else short

    def _drop_snapshot(self, number: int, partition: Partition) -> None:
        """Deletes one that is not kept, if nobody uses it or the log does not continue it."""
        snapshots = partition.snapshots
        latest = snapshots.latest
        if latest is None or snapshots.is_kept or partition.broken:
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
        """Takes a snapshot that is kept or that a follower needs, if the newest one is lost,
        damaged, or older than the start of the log."""
        for number, partition in self._partitions.items():
            latest = partition.snapshots.latest
            held = latest.last_index if latest is not None else 0
            is_needed = partition.snapshots.is_kept or bool(partition.group.needing_snapshot)
            missing = is_needed and held < self._wal.group(number).base_index
            is_due = (missing or partition.transfer.wants_snapshot) and self._may_copy(number)
            if is_due and self.disk_limits.fits_snapshot(partition):
                self._take(number, partition)
                return True
        return False

    def _take_wanted(self) -> None:
        while self._wanted and not self._busy:
            number, index = self._wanted.popitem()
            partition = self._partitions[number]
            latest = partition.snapshots.latest
            if (latest is None or latest.last_index < index) and self._may_copy(number):
                partition.store()
                # On a full disk the copy would lack the entry.
                if partition.replica.stored_index >= index:
                    self._take(number, partition)

    def _bound_log(self) -> None:
        wal, bound = self._wal, self._bound
        in_use = wal.bytes_in_use
        if in_use <= bound:
            return
        last = wal.last_sequence_before(keep_bytes=bound - wal.segment_bytes)
        for number, partition in self._partitions.items():
            index = wal.group(number).compaction_index(last)
            if index is not None and partition.broken and in_use > MOVE_AT * bound:
                self._move_stopped(number, partition)
            if index is None or not self._may_work_on(number):
                continue
            # A slow or stuck reader of a snapshot must not make the log grow without limit.
            needed_from = self.retention.needed_from(partition)
            most = 2 * min(self._guard.bound, self.disk_limits.long_log_bytes)
            if needed_from is not None and index > needed_from and in_use <= most:
                continue
            if self.disk_limits.is_tight:
                index = min(index, partition.group.applied_index)
            if index > partition.group.applied_index:
                # The state needs these entries, even if a received snapshot covers them: a full
                # disk can keep it from applying committed ones.
                continue
            if self._compact(number, partition, index):
                return
        if wal.plan_release():
            self._run(wal.release, lambda _: None)

    def _move_stopped(self, number: int, partition: Partition) -> None:
        checkpoint = self._checkpointing.index_of(number)
        if number not in self._installing and self.stopped_logs.move(partition, checkpoint):
            self._request_turn(number)

    def _compact(self, number: int, partition: Partition, index: int) -> bool:
        """Takes a step towards a log that begins after `index`. True if it took long or began a
        job: other work on the event loop then runs before the next partition's step."""
        log, replica, latest = (
            self._wal.group(number),
            partition.replica,
            partition.snapshots.latest,
        )
        held = 0 if latest is None else latest.last_index
        checkpoint, is_kept = self._checkpointing.index_of(number), partition.snapshots.is_kept
        is_kept = is_kept and not partition.damage  # A degraded replica takes no snapshot.
        # As far as it goes: under fast writes, `index` could stay ahead of every snapshot.
        covered = min(index, replica.stored_index, checkpoint or held, held if is_kept else index)
        if covered > log.base_index:
            log.compact(covered)
            self._drop_snapshot(number, partition)
            self._next_look = 0.0
            self._request_turn(number)
            return False
        # It could also stay ahead of every store that takes several turns.
        index = min(index, self._awaited.pop(number, index))
        stores = index > replica.stored_index
        if stores:
            partition.store()
            if index > replica.stored_index:
                self._awaited[number] = index
                return False
            self._next_look = 0.0
        if checkpoint is not None and index > checkpoint:
            self._checkpointing.want(number)
        if is_kept and index > held and self.disk_limits.fits_snapshot(partition):
            self._take(number, partition)
        return stores or self._busy

    def _take(self, number: int, partition: Partition) -> None:
        def copied(copy: PendingSnapshot) -> None:
            term = self._wal.group(number).term_at(copy.applied_index)
            if term is None:
                # Its log was replaced meanwhile, because a snapshot was installed.
                copy.discard()
                return
            self._run(lambda: copy.publish(term), published, number)

        def published(info: SnapshotInfo) -> None:
            partition.transfer.snapshot_taken()
            self.retention.note_snapshot_use(number)
            logger.info("partition %d: snapshot of entry %d is written", number, info.last_index)

        def failed(error: Exception) -> None:
            if isinstance(error, CorruptState) and not partition.broken:
                partition.stop_damaged(str(error))

        # A copy only has what is stored, not the changes in memory.
        partition.store()
        if partition.broken:
            return
        self._run(partition.snapshots.take, copied, number, failed)

    def _may_work_on(self, number: int) -> bool:
        due = self._clock.monotonic() >= self._not_before.get(number, 0.0)
        return due and self._partitions[number].broken is None

    def _may_copy(self, number: int) -> bool:
        return self._may_work_on(number) and not self._partitions[number].damage

    # --- installing ---

    def _publish_received(self, number: int, incoming: IncomingSnapshot) -> None:
        partition = self._partitions[number]
        if awaits_copy(partition.broken):
            self._publish_repair(number, incoming)
            return
        if incoming.info.last_index <= partition.group.commit_index:
            # The log has advanced meanwhile, and this node's own snapshot may be newer.
            partition.transfer.received_in_vain()
            return

        def published(_: None) -> None:
            self._begin_install(number, incoming.info)

        def failed(error: Exception) -> None:
            partition.transfer.failed(error)
            partition.transfer.damaged_copies += isinstance(error, CorruptState)
            # A leader of an earlier release copies its damage again and again.
            is_hopeless = partition.transfer.damaged_copies > 1 and not partition.broken
            if is_hopeless and self._host.is_replaceable(number):
                partition.retire(f"{AWAITS_COPY}. The leader sends damaged snapshots: {error}")

        self._run(incoming.publish, published, number, failed)

    def _publish_repair(self, number: int, incoming: IncomingSnapshot) -> None:
        info, log = incoming.info, self._wal.group(number)

        def published(_: None) -> None:
            if info.last_index > log.base_index:
                _set_log_to(number, log, info)
            logger.info(
                "partition %d: installing a peer's state as of entry %d", number, info.last_index
            )
            self._rebuild(number, AWAITS_COPY)

        if info.last_index < log.base_index:  # A leader sent it before the damage.
            incoming.discard()
        else:
            self._run(incoming.publish, published, number, lambda _: incoming.discard())

    def _begin_install(self, number: int, info: SnapshotInfo) -> None:
        """Resets the log to the snapshot; the state is replaced once that is durable.

        In this order, a start after a crash finds a state that is older than its log and uses the
        snapshot.
        """
        partition = self._partitions[number]
        if partition.broken:
            return
        if info.last_index <= partition.group.commit_index:
            partition.transfer.received_in_vain()
            return
        # Ignore earlier failures: the partition is out of service until the snapshot is installed.
        self._not_before.pop(number, None)
        partition.retire(INSTALLING)
        _set_log_to(number, self._wal.group(number), info)
        self._installing[number] = self._wal.lsn
        self._request_turn(number)
        logger.info("partition %d: installing the snapshot of entry %d", number, info.last_index)

    def _installable(self) -> int | None:
        durable, now = self._wal.durable_lsn, self._clock.monotonic()
        for number, lsn in self._installing.items():
            is_due = lsn <= durable and now >= self._not_before.get(number, 0.0)
            if is_due and not self._checkpointing.uses(number):
                return number
        return None

    def _install(self, number: int) -> None:
        def reopened(_: None) -> None:
            del self._installing[number]
            self._host.replace(number)

        def failed(error: Exception) -> None:
            if self._partitions[number].broken == REBUILDING and not isinstance(error, OSError):
                del self._installing[number]
                self._partitions[number].broken = self._damaged.pop(number)
                self._not_rebuilt[number] = self._partitions[number]
            elif isinstance(error, CorruptState):
                del self._installing[number]
                self._partitions[number].broken = f"{DAMAGED} {error}"

        self._run(lambda: self._host.reopen_from_snapshot(number), reopened, number, failed)

    def _notice_damage(self) -> None:
        """Rebuilds a state in which damage was found. The same damage again, or what is neither in
        snapshot nor log, is left to a peer's copy, to `degrading` or to the operator."""
        for number, partition in self._partitions.items():
            why = partition.broken
            if why is None or not self.has_new_damage(number):
                continue
            # Without peers to copy from, a snapshot that is about to be deleted counts too.
            snapshots, is_log_whole = partition.snapshots, not self._wal.group(number).base_index
            if is_log_whole if snapshots.latest is None else not self._host.is_replaceable(number):
                logger.warning("partition %d: rebuilding its state from snapshot and log", number)
                self._rebuild(number, why)
            else:
                self._not_rebuilt[number] = partition

    def _rebuild(self, number: int, why: str) -> None:
        """`why` is the replica's reason to stay stopped if this fails."""
        self._damaged[number] = why
        self._not_before.pop(number, None)
        self._partitions[number].broken = REBUILDING
        self._installing[number] = self._wal.lsn
        self._request_turn(number)

    # --- jobs ---

    def _run(
        self,
        job: Callable[[], _T],
        done: Callable[[_T], None],
        number: int = _NO_PARTITION,
        failed: Callable[[Exception], None] | None = None,
    ) -> None:
        self._busy, self._busy_with = True, number
        future = self._executor.submit(job)

        def finished() -> None:
            self._busy = False
            self._next_look = 0.0
            if self._stopped:
                return
            try:
                done(future.result())
            except (OSError, SnapshotDamaged, CorruptState, DataDirectoryError) as error:
                self._not_before[number] = self._clock.monotonic() + _RETRY_S
                logger.error("%s; retrying in %g s", _what_failed(number, error), _RETRY_S)
                if failed is not None:
                    failed(error)
            except Exception as bug:
                self._stopped = True
                self._on_failure(bug)

        def wake(_: Future[_T]) -> None:
            self._call_soon_threadsafe(finished)

        future.add_done_callback(wake)


def _what_failed(number: int, error: Exception) -> str:
    what = "deleting log segments" if number == _NO_PARTITION else f"partition {number}: snapshot"
    return f"{what}: {error}"
