"""Creates the replicas that the plan names on this node, and deletes those that have left.

`replicas.json` decides what exists. A replica enters it when its empty files are ready, and leaves
it before they are touched; a start removes whatever it does not name.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from cluster.control.document import CONTROL
from cluster.control.identity_row import is_only_row
from cluster.partition.status import ReplicaStatus, StopCause
from cluster.raft.configuration import NUMBER_BITS
from cluster.storage.files import is_disk_failure
from cluster.storage.missing_store import PlaceholderStore
from cluster.storage.sealed_files import DataDirectoryError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from concurrent.futures import Future

    from cluster.control.devices import NodeEnvironment, NodeStorage
    from cluster.control.topology import Topology
    from cluster.partition.partition import Partition

logger = logging.getLogger("flo.members")

_DELETED: Final = StopCause("this replica is being deleted")
_LOOK_EVERY_S: Final = 1.0
_AGAIN_S: Final = 5.0
_STALLED_S: Final = 3.0
"""A copy that gets nothing for so long does not hold up the next one."""
_PARTITIONS_PER_COPY: Final = 64
"""A node receives one copy at a time, and one more for so many partitions: those are small."""


class PartitionHost(Protocol):
    """The owner of a node's partitions."""

    @property
    def groups(self) -> Mapping[int, Partition]: ...

    def is_busy_with(self, number: int) -> bool:
        """Whether a job of another thread uses a replica."""
        ...

    def begin_replica(self, number: int) -> None:
        """Starts a replica whose data exists."""
        ...

    def end_replica(self, number: int) -> None:
        """Forgets a retired replica."""
        ...


class ReplicaManager:
    """Call `tick` often. Without `has_control` the node has no control partition."""

    def __init__(
        self,
        topology: Topology,
        data: NodeStorage,
        devices: NodeEnvironment,
        host: PartitionHost,
        *,
        has_control: bool,
    ) -> None:
        self._topology = topology
        self._data = data
        self._directory = data.directory
        self._devices = devices
        self._host = host
        self._has_control = has_control
        self._version = 0
        self._look_at = self._not_before = 0.0
        self._job: tuple[int, Future[None]] | None = None
        self._dropped_lsn = 0
        self.failure = ""
        """Why the last replica could not be created or deleted; empty after a success."""
        self._copies: dict[int, tuple[tuple[int, int], float]] = {}
        """The replicas that catch up: how far each was, and when it last got further."""

    def hurry(self) -> None:
        self._look_at = 0.0

    def succeed(self) -> bool:
        """Gives up the bootstrap replicas, as this directory turns out to replace a lost one.

        False if they have been in use: then they may hold the only copy of something.
        """
        groups = self._host.groups
        if not self._directory.is_founder or not all(map(self._is_unused, groups.values())):
            return False
        try:
            self._directory.succeed()
        except DataDirectoryError as error:
            logger.error(
                "cannot recreate the replicas that this node has lost; retrying: %s", error
            )
            return True
        for partition in groups.values():
            partition.transition(ReplicaStatus.CLOSED, _DELETED)
        self.hurry()
        return True

    def tick(self) -> None:
        """Raises WalFailed, and the error of a failed disk."""
        now = self._devices.clock.monotonic()
        if self._job is not None:
            if not self._job[1].done():
                return
            self._finish(*self._job)
        is_due = now >= self._look_at or self._version != self._topology.version or self._copies
        if is_due and now >= self._not_before:
            self._look_at, self._version = now + _LOOK_EVERY_S, self._topology.version
            self._go_on(now)

    def _go_on(self, now: float) -> None:
        numbers, plan = self._directory.replica_numbers, self._topology.document.plan
        for number, partition in self._host.groups.items():
            if number not in numbers or self._has_left(number, partition):
                self.hurry()
                if not self._host.is_busy_with(number):
                    self._delete(number, partition)
                return
        if self._count_copies(now) > self._topology.partition_count // _PARTITIONS_PER_COPY:
            return
        own = self._topology.node_id
        wanted = [at for at, each in plan.items() if at not in numbers and own in each.nodes]
        if CONTROL in wanted:
            wanted.remove(CONTROL)
            wanted = [CONTROL, *wanted] if self._has_control else wanted
        if wanted and self._data.wal.durable_lsn >= self._dropped_lsn:
            # The job reads the group's log, but only this thread may add one.
            self._data.wal.group(wanted[0])
            replica_number = self._devices.rng.getrandbits(NUMBER_BITS) | 1
            self._run(wanted[0], partial(self._data.create_replica, wanted[0], replica_number))

    def _is_unused(self, partition: Partition) -> bool:
        if partition.group.last_index <= 1:
            return True
        is_alone = self._data.is_new and not partition.group.members.peers
        is_empty = not partition.commands_applied and partition.is_idle
        if is_alone and not is_empty and partition.partition_id == CONTROL:
            return partition.read_applied(is_only_row) is True
        return is_alone and is_empty

    def _has_left(self, number: int, partition: Partition) -> bool:
        """Whether a committed configuration lacks a replica that knows no later one. A replica is
        promoted only after it has the entry that made it a learner, so it cannot vote by now."""
        topology, members = self._topology, partition.group.members
        if number == CONTROL or topology.node_id in topology.document.plan[number].nodes:
            return False
        if isinstance(partition.replica.backing, PlaceholderStore):
            return False  # Its state may have had a later configuration.
        committed = topology.configurations[number]
        is_newest = committed.entry > 0 and not members.current.is_after(committed)
        return is_newest and not committed.names_ancestor(members.own)

    def _count_copies(self, now: float) -> int:
        for number, (before, at) in list(self._copies.items()):
            partition = self._host.groups.get(number)
            if partition is None or partition.group.is_named:
                del self._copies[number]
                continue
            group = partition.group
            reached = group.last_index + group.applied_index, partition.transfer.received[0]
            if reached != before or self._host.is_busy_with(number):
                self._copies[number] = reached, now
            elif now >= at + _STALLED_S:
                del self._copies[number]
        return len(self._copies)

    def _delete(self, number: int, partition: Partition) -> None:
        try:
            self._directory.set_replica(number, None)
        except DataDirectoryError as error:
            self._failed(number, error)
            return
        partition.transition(ReplicaStatus.CLOSED, _DELETED)
        self._data.wal.group(number).drop()
        self._dropped_lsn = self._data.wal.lsn
        self._host.end_replica(number)
        logger.debug("partition %d: the replica on this node is deleted", number)
        self._run(number, self._data.detach_replica(number))

    def _run(self, number: int, job: Callable[[], None]) -> None:
        self._job = number, self._devices.snapshot_executor.submit(job)

    def _finish(self, number: int, job: Future[None]) -> None:
        self._job = None
        self.hurry()
        try:
            job.result()
            # Cleaning up after a failure does not end it.
            if self._devices.clock.monotonic() >= self._not_before:
                self.failure = ""
        except (OSError, DataDirectoryError) as error:
            self._failed(number, error)
        if number in self._directory.replica_numbers:
            self._host.begin_replica(number)
            self._copies[number] = (0, 0), self._devices.clock.monotonic()
        elif self.failure and number in self._data.replicas:
            # The plan may change before the next attempt, and nothing else would close it.
            self._run(number, self._data.detach_replica(number))

    def _failed(self, number: int, error: Exception) -> None:
        if is_disk_failure(error):
            raise error
        self._not_before = self._devices.clock.monotonic() + _AGAIN_S
        self.failure = str(error)
        logger.error("partition %d: cannot create or delete its replica yet: %s", number, error)
