"""Restarts a replica on its damaged state if no intact copy exists, here or on another node.

Such a *degraded* replica refuses the requests that need a damaged row, and serves the others.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from cluster.findings.partitions import SALVAGE, awaits_copy
from cluster.state.errors import CorruptState
from cluster.storage.lmdb_errors import DISK_ERRORS
from cluster.storage.snapshots import SnapshotDamaged

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.partition.partition import Partition
    from cluster.raft.types import NodeId
    from cluster.storage.wal import Wal
    from cluster.upkeep.compaction import Compaction
    from cluster.upkeep.replica_host import ReplicaHost
    from cluster.upkeep.reports import PeerStatusReports
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")

_INTACT_FOR_S: Final = 10.0
"""The first reports of a peer that has restarted may lack its damage."""


class DegradedReplicaRestarter:
    """Call `tick` often. `reopen` loads a stopped replica's stored state again, `voters` returns
    the other voters of a partition."""

    def __init__(
        self,
        partitions: Mapping[int, Partition],
        compaction: Compaction,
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
        self._compaction = compaction
        self._host = host
        self._wal = wal
        self._reports = reports
        self._clock = clock
        self._voters = voters
        self._reopen = reopen
        self._request_turn = request_turn
        self._attempts: dict[int, tuple[Partition, int | None]] = {}
        """A stopped replica, with the LSN at which its log is durable; None if it stays stopped."""
        self._repair_at: dict[int, float] = {}

    def tick(self) -> None:
        for number, partition in [each for each in self._partitions.items() if each[1].damage]:
            if not partition.broken:
                self._look_for_copy(number, partition)
            elif self._lacks_copy(number, partition) and not self._compaction.receives(number):
                self._resume(number, partition)

    def may_resume(self, number: int) -> bool:
        """Whether a stopped replica may yet restart, rebuilt or degraded."""
        if self._compaction.has_new_damage(number):
            return True
        has_given_up = self._attempts.get(number) == (self._partitions[number], None)
        return self._compaction.cannot_rebuild(number) and not has_given_up

    def _is_damaged_on(self, node: NodeId, number: int) -> bool:
        report = self._reports.of(node)
        return report is not None and number in report.vitals.damaged

    def _lacks_copy(self, number: int, partition: Partition) -> bool:
        if not (awaits_copy(partition.broken) or self._compaction.cannot_rebuild(number)):
            return False
        return all(self._is_damaged_on(node, number) for node in self._voters(number))

    def _look_for_copy(self, number: int, partition: Partition) -> None:
        """Stops a degraded replica for a repair, once a peer is intact again."""
        now = self._clock.monotonic()
        if not any(
            self._reports.has_running_replica(node, number)
            and not self._is_damaged_on(node, number)
            for node in self._voters(number)
        ):
            self._repair_at.pop(number, None)
        elif now >= self._repair_at.setdefault(number, now + _INTACT_FOR_S):
            del self._repair_at[number]
            partition.replica.is_degraded = False
            partition.stop_damaged(partition.damage)

    def _resume(self, number: int, partition: Partition) -> None:
        known, lsn = self._attempts.get(number, (None, None))
        if known is not partition:
            is_stuck = partition.replica.failure is not None or partition.replica.is_degraded
            may_resume = not is_stuck or self._withdraw_entry(number, partition)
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
            partition.broken = "the replica was reopened with its damaged state"  # Ends a repair.
            self._host.replace(number)
            self._partitions[number].damage = partition.damage
            logger.error(
                "partition %d is damaged and has no intact copy, so requests that need the "
                "damaged data fail: %s",
                *(number, SALVAGE),
            )

    def _withdraw_entry(self, number: int, partition: Partition) -> bool:
        """Whether the log can be applied again. An only replica removes an entry of its own term
        that it has failed to apply, and the later ones: nobody has seen their results, and their
        callers were told that the outcome is unknown."""
        failure, group, log = partition.replica.failure, partition.group, self._wal.group(number)
        if failure is None or failure.first != failure.last:
            return False
        index = failure.last
        if index <= group.applied_index:  # Only its response needed the damaged row.
            return not partition.replica.is_degraded
        if group.members.peers or log.term_at(index) != group.leads_term:
            return False
        logger.warning(
            "partition %d: discarded the unacknowledged log entries from index %d onward",
            number,
            index,
        )
        log.set_hard_state(log.hard_state._replace(commit=index - 1))
        log.truncate_from(index)
        return True
