"""Replaces a replica's state by a snapshot: one that was received, or the node's own."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from cluster.findings.partitions import AWAITS_COPY
from cluster.partition.status import NO_CAUSE, ReplicaStatus, StopCause, damage_cause
from cluster.repair import rules
from cluster.repair.rules import Action
from cluster.state.errors import CorruptState
from cluster.storage.records import HardState

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.partition.partition import Partition
    from cluster.storage.group_log import GroupLog
    from cluster.storage.snapshots import IncomingSnapshot, SnapshotInfo
    from cluster.storage.wal import Wal
    from cluster.upkeep.checkpointing import CheckpointScheduler
    from cluster.upkeep.replica_host import ReplicaHost
    from cluster.upkeep.snapshot_jobs import SnapshotJobs
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")

_SYNC_S: Final = 1.0
"""How long new snapshots wait while a stopped replica waits for the log's sync."""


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


class SnapshotInstaller:
    """Call `tick` often, and `start_job` whenever the snapshot thread is free."""

    def __init__(
        self,
        *,
        wal: Wal,
        partitions: Mapping[int, Partition],
        host: ReplicaHost,
        checkpointing: CheckpointScheduler,
        clock: Clock,
        jobs: SnapshotJobs,
        request_turn: Callable[[int], None],
        has_peers: Callable[[int], bool],
    ) -> None:
        self._wal = wal
        self._partitions = partitions
        self._host = host
        self._checkpointing = checkpointing
        self._clock = clock
        self._jobs = jobs
        self._request_turn = request_turn
        self._has_peers = has_peers
        self._received: list[tuple[int, IncomingSnapshot]] = []
        self._installing: dict[int, int] = {}
        """The replicas that are INSTALLING or REBUILDING, each with the LSN that must be durable
        before its state is replaced."""
        self._rebuilt_for: dict[int, StopCause] = {}
        """By partition, the damage that its last rebuild was for; NO_CAUSE for a peer's copy."""
        self._not_rebuilt: dict[int, Partition] = {}
        """Stopped replicas that no intact snapshot and log can rebuild."""

    @property
    def has_work(self) -> bool:
        return bool(self._received or self._installing)

    def tick(self) -> None:
        """Begins the repair of each DAMAGED replica."""
        for number, partition in self._partitions.items():
            if partition.is_stopped and partition.status is ReplicaStatus.DAMAGED:
                self._begin_repair(number, partition)

    def start_job(self) -> bool:
        """Starts to install or to publish a snapshot; false if none is waiting."""
        installable = self._installable()
        if installable is not None:
            self._install(installable)
        elif self._received:
            self._publish_received(*self._received.pop(0))
        else:
            return False
        return True

    def stop(self) -> None:
        for _, incoming in self._received:
            incoming.discard()

    def snapshot_received(self, partition: int, incoming: IncomingSnapshot) -> None:
        """Queues a snapshot that was received completely, from the leader or for a repair."""
        self._received.append((partition, incoming))

    def reinstall(self, partition: int) -> None:
        """Replaces a state by its own newest snapshot. No snapshot may be arriving for it, and no
        job may be running: the replica would stay stopped until that ends."""
        self._jobs.next_check_at = self._clock.monotonic() + _SYNC_S
        self._partitions[partition].transition(ReplicaStatus.INSTALLING)
        self._schedule_install(partition)

    def installs(self, partition: int) -> bool:
        return partition in self._installing

    def receives(self, partition: int) -> bool:
        """Whether a received snapshot may still wait to be published."""
        is_in_use = self._jobs.uses(partition) or self._checkpointing.uses(partition)
        return is_in_use or any(number == partition for number, _ in self._received)

    def cannot_rebuild(self, partition: int) -> bool:
        """Whether a replica has stopped for damage, and this node has no intact copy of it."""
        is_known = self._not_rebuilt.get(partition) is self._partitions[partition]
        return is_known and partition not in self._installing

    def repair_of(self, number: int) -> Action:
        """The repair that a DAMAGED replica gets."""
        partition, before = self._partitions[number], self._rebuilt_for.get(number)
        facts = rules.DamageFacts(
            has_peers=self._has_peers(number),
            is_replaceable=self._host.is_replaceable(number),
            has_snapshot=partition.snapshots.latest is not None,
            has_whole_log=not self._wal.group(number).base_index,
            was_rebuilt=before is not None,
            is_same_damage=before == partition.stop_cause,
            cannot_rebuild=not self._host.can_rebuild or self.cannot_rebuild(number),
        )
        return rules.after_damage(facts)

    def forget(self, partition: int) -> None:
        """Drops the work that waits for a deleted replica."""
        for number, incoming in self._received:
            if number == partition:
                incoming.discard()
        self._received = [each for each in self._received if each[0] != partition]
        self._installing.pop(partition, None)
        self._rebuilt_for.pop(partition, None)
        self._not_rebuilt.pop(partition, None)

    def _begin_repair(self, number: int, partition: Partition) -> None:
        action = self.repair_of(number)
        if action is Action.REBUILD:
            logger.warning("partition %d: rebuilding its state from snapshot and log", number)
            self._rebuild(number, partition.stop_cause)
        elif action is Action.COPY:
            logger.warning("partition %d: %s", number, AWAITS_COPY)
            partition.transition(ReplicaStatus.AWAITING_COPY, partition.stop_cause)
        if action in (Action.COPY, Action.DEGRADE):
            self._not_rebuilt[number] = partition  # `DegradedReplicaRestarter` reads it.

    def _publish_received(self, number: int, incoming: IncomingSnapshot) -> None:
        partition = self._partitions[number]
        transfer = partition.transfer
        if partition.status is ReplicaStatus.AWAITING_COPY:
            self._publish_repair(number, incoming)
            return
        if incoming.info.last_index <= partition.group.commit_index:
            # The log has advanced meanwhile, and this node's own snapshot may be newer.
            transfer.discard_received()
            return

        def published(_: None) -> None:
            self._begin_install(number, incoming.info)

        def failed(error: Exception) -> None:
            transfer.failed(error)
            transfer.damaged_copies += isinstance(error, CorruptState)
            if partition.is_stopped:
                return
            action = rules.after_damaged_snapshots(
                transfer.damaged_copies, is_replaceable=self._host.is_replaceable(number)
            )
            if action is Action.COPY:
                cause = StopCause(f"The leader sends damaged snapshots: {error}")
                partition.transition(ReplicaStatus.AWAITING_COPY, cause)

        self._jobs.run(incoming.publish, published, number, failed)

    def _publish_repair(self, number: int, incoming: IncomingSnapshot) -> None:
        info, log = incoming.info, self._wal.group(number)

        def published(_: None) -> None:
            if info.last_index > log.base_index:
                _set_log_to(number, log, info)
            logger.info(
                "partition %d: installing a peer's state as of entry %d", number, info.last_index
            )
            self._rebuild(number, NO_CAUSE)

        if info.last_index < log.base_index:  # A leader sent it before the damage.
            incoming.discard()
        else:
            self._jobs.run(incoming.publish, published, number, lambda _: incoming.discard())

    def _begin_install(self, number: int, info: SnapshotInfo) -> None:
        """Resets the log to the snapshot; the state is replaced once that is durable.

        In this order, a start after a crash finds a state that is older than its log and uses the
        snapshot.
        """
        partition = self._partitions[number]
        if partition.is_stopped:
            return
        if info.last_index <= partition.group.commit_index:
            partition.transfer.discard_received()
            return
        partition.transition(ReplicaStatus.INSTALLING)
        _set_log_to(number, self._wal.group(number), info)
        self._schedule_install(number)
        logger.info("partition %d: installing the snapshot of entry %d", number, info.last_index)

    def _rebuild(self, number: int, damage: StopCause) -> None:
        self._rebuilt_for[number] = damage
        self._partitions[number].transition(ReplicaStatus.REBUILDING)
        self._schedule_install(number)

    def _schedule_install(self, number: int) -> None:
        self._jobs.reset_backoff(number)  # The replica is out of service until the job is done.
        self._installing[number] = self._wal.lsn
        self._request_turn(number)

    def _installable(self) -> int | None:
        for number, lsn in self._installing.items():
            is_due = lsn <= self._wal.durable_lsn and not self._jobs.is_backing_off(number)
            if is_due and not self._checkpointing.uses(number):
                return number
        return None

    def _install(self, number: int) -> None:
        partition = self._partitions[number]

        def reopened(_: None) -> None:
            del self._installing[number]
            self._host.replace(number)

        def failed(error: Exception) -> None:
            if partition.status is ReplicaStatus.REBUILDING and not isinstance(error, OSError):
                del self._installing[number]
                self._not_rebuilt[number] = partition
                damage = self._rebuilt_for.pop(number)
                if damage is NO_CAUSE:
                    partition.transition(ReplicaStatus.AWAITING_COPY)
                else:
                    partition.transition(ReplicaStatus.DAMAGED, damage)
            elif isinstance(error, CorruptState):
                del self._installing[number]
                partition.transition(ReplicaStatus.DAMAGED, damage_cause(str(error)))

        self._jobs.run(lambda: self._host.reopen_from_snapshot(number), reopened, number, failed)
