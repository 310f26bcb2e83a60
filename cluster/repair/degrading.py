"""Restarts a replica on its damaged state if no intact copy exists, here or on another node.

Such a *degraded* replica refuses the requests that need a damaged row, and serves the others.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from cluster.findings.partitions import SALVAGE
from cluster.partition.status import ReplicaStatus, StopCause
from cluster.repair import rules
from cluster.repair.rules import Action
from cluster.state.errors import CorruptState
from cluster.storage.lmdb_errors import DISK_ERRORS
from cluster.storage.snapshots import SnapshotDamaged

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.partition.partition import Partition
    from cluster.raft.types import NodeId
    from cluster.repair.installer import SnapshotInstaller
    from cluster.storage.wal import Wal
    from cluster.upkeep.replica_host import ReplicaHost
    from cluster.upkeep.reports import PeerStatusReports
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")


class DegradedReplicaRestarter:
    """Restarts damaged replicas as degraded, and stops them for repair once a peer has an intact
    copy. Call `tick` often. `reopen` loads a stopped replica's stored state again, `voters` returns
    the other voters of a partition."""

    def __init__(
        self,
        partitions: Mapping[int, Partition],
        installer: SnapshotInstaller,
        host: ReplicaHost,
        *,
        wal: Wal,
        reports: PeerStatusReports,
        clock: Clock,
        voters: Callable[[int], list[NodeId]],
        reopen: Callable[[int], None],
        request_turn: Callable[[int], None],
    ) -> None:
        self._partitions = partitions
        self._installer = installer
        self._host = host
        self._wal = wal
        self._reports = reports
        self._clock = clock
        self._voters = voters
        self._reopen = reopen
        self._request_turn = request_turn
        self._attempts: dict[int, tuple[Partition, int | None]] = {}
        """By partition, the stopped replica and the LSN that must be durable before it is reopened;
        the LSN is None if it stays stopped."""
        self._intact_since: dict[int, float] = {}
        """By degraded partition, since when another voter reports an intact replica."""

    def tick(self) -> None:
        for number, partition in [each for each in self._partitions.items() if each[1].damage]:
            if partition.status is ReplicaStatus.DEGRADED:
                self._look_for_copy(number, partition)
            elif self._lacks_copy(number, partition) and not self._installer.receives(number):
                self._resume(number, partition)

    def needs_operator(self, number: int) -> bool:
        """Whether a DAMAGED replica will be neither rebuilt, nor copied, nor degraded."""
        action = self._installer.repair_of(number)
        has_given_up = self._attempts.get(number) == (self._partitions[number], None)
        return action is Action.ASK_OPERATOR or (action is Action.DEGRADE and has_given_up)

    def _is_damaged_on(self, node: NodeId, number: int) -> bool:
        report = self._reports.of(node)
        return report is not None and number in report.vitals.damaged

    def _lacks_copy(self, number: int, partition: Partition) -> bool:
        action = rules.without_repair(
            partition.status,
            cannot_rebuild=self._installer.cannot_rebuild(number),
            voters_damaged=[self._is_damaged_on(node, number) for node in self._voters(number)],
        )
        return action is Action.DEGRADE

    def _look_for_copy(self, number: int, partition: Partition) -> None:
        """Stops a degraded replica for a repair, once a peer is intact again."""
        now = self._clock.monotonic()
        if not any(
            self._reports.has_running_replica(node, number)
            and not self._is_damaged_on(node, number)
            for node in self._voters(number)
        ):
            self._intact_since.pop(number, None)
        elif rules.while_degraded(now - self._intact_since.setdefault(number, now)) is Action.COPY:
            del self._intact_since[number]
            partition.replica.is_degraded = False
            partition.stop_damaged(partition.damage)

    def _resume(self, number: int, partition: Partition) -> None:
        known, lsn = self._attempts.get(number, (None, None))
        if known is not partition:
            may_resume = self._prepare_log(number, partition)
            self._attempts[number] = partition, self._wal.lsn if may_resume else None
            self._request_turn(number)
        elif lsn is not None and lsn <= self._wal.durable_lsn:
            self._attempts[number] = partition, None
            try:
                self._reopen(number)
            except (CorruptState, SnapshotDamaged, *DISK_ERRORS) as error:
                logger.error(
                    "partition %d: cannot reopen the damaged state file to serve its undamaged "
                    "data: %s",
                    number,
                    error,
                )
                return
            del self._attempts[number]
            reopened = StopCause("the replica was reopened with its damaged state")
            partition.transition(ReplicaStatus.CLOSED, reopened)  # Ends a download for it.
            self._host.replace(number)
            self._partitions[number].transition(ReplicaStatus.DEGRADED, damage=partition.damage)
            logger.error(
                "partition %d is damaged and has no intact copy, so requests that need the "
                "damaged data fail: %s",
                *(number, SALVAGE),
            )

    def _prepare_log(self, number: int, partition: Partition) -> bool:
        """Truncates the log if necessary; returns whether a degraded replica can apply it."""
        failure, group, log = partition.replica.failure, partition.group, self._wal.group(number)
        entry: rules.FailedEntry | None = None
        index = 0
        if failure is not None:
            index = failure.last
            entry = rules.FailedEntry(
                is_known=failure.first == index,
                is_applied=index <= group.applied_index,
                is_of_own_term=log.term_at(index) == group.leads_term,
                has_peers=bool(group.members.peers),
            )
        action = rules.before_degrading(entry, was_degraded=partition.replica.is_degraded)
        if action is Action.TRUNCATE_AND_DEGRADE:
            logger.warning(
                "partition %d: discarded the unacknowledged log entries from index %d onward",
                *(number, index),
            )
            log.set_hard_state(log.hard_state._replace(commit=index - 1))
            log.truncate_from(index)
        return action is not Action.ASK_OPERATOR
