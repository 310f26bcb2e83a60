"""Keeps a replica that has stopped, or cannot commit, from blocking the compaction of the log.

Segments are released in order, so its entries would hold all later ones. They are written again at
the end of the log. Below the level `COPIED_ENTRIES` they must fit in one batch. A failed replica
whose entries cannot be moved is repaired like a damaged one.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from cluster.levels import COPIED_ENTRIES
from cluster.partition.status import ReplicaStatus
from cluster.repair import rules
from cluster.repair.rules import Action
from cluster.storage.wal_errors import WalDamaged

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.partition.partition import Partition
    from cluster.raft.heartbeats import NodeHeartbeats
    from cluster.storage.wal import Wal

logger = logging.getLogger("flo.snapshot")


class StoppedLogs:
    def __init__(
        self,
        wal: Wal,
        checkpoint_of: Callable[[int], int | None],
        request_turn: Callable[[int], None],
        level: Callable[[], int],
    ) -> None:
        self._level = level
        self._wal = wal
        self._checkpoint_of = checkpoint_of
        self._request_turn = request_turn
        self._unmovable: dict[int, Partition] = {}

    def move(self, partition: Partition) -> bool:
        """Rewrites a batch of a replica's entries at the end of the log; false if that is not
        possible now. Raises WalFailed."""
        number = partition.partition_id
        log, in_steps = self._wal.group(number), self._level() >= COPIED_ENTRIES
        has_space = self._wal.has_capacity(min(log.nbytes, log.move_bytes_max))
        if number in self._unmovable or not log.can_move or not has_space:
            return False
        *better, last = self._bases(partition)
        try:
            is_moved = any(map(log.move_to_end, better)) or log.move_to_end(last, in_steps=in_steps)
            problem = "they do not fit in one batch"
        except (OSError, WalDamaged) as error:
            is_moved, problem = False, str(error)
        if is_moved:
            self._request_turn(number)
        elif partition.status is ReplicaStatus.FAILED:
            self._unmovable[number] = partition
            logger.error(
                "partition %d has stopped, and its entries keep the log from shrinking: %s",
                *(number, problem),
            )
        return is_moved

    def ask_for_copies(self, node_heartbeats: NodeHeartbeats) -> None:
        """Requests a peer's state for each stopped replica whose entries cannot be moved, once the
        partition works without it. The replica keeps its vote, and the entries after that state."""
        for number, partition in list(self._unmovable.items()):
            peers, cause = node_heartbeats.peers.items(), partition.stop_cause
            is_led = any(
                number in peer.leads and node_heartbeats.is_alive(at) for at, peer in peers
            )
            if partition.status is not ReplicaStatus.FAILED:  # Another repair has begun.
                del self._unmovable[number]
            elif rules.after_unmovable_log(cause, peer_leads=is_led) is Action.COPY:
                del self._unmovable[number]
                logger.warning("partition %d: replacing the stopped replica by a copy", number)
                partition.transition(ReplicaStatus.AWAITING_COPY, cause)

    def forget(self, number: int) -> None:
        self._unmovable.pop(number, None)

    def _bases(self, partition: Partition) -> list[int]:
        """The candidate base indexes for a stopped replica's moved log, the best first. A kept
        snapshot is of use only with all later entries, but the next start takes a new one."""
        latest, log = partition.snapshots.latest, self._wal.group(partition.partition_id)
        if not rules.may_compact_stopped(partition.status, has_damage=bool(partition.damage)):
            return [log.base_index]
        held = 0 if latest is None else latest.last_index
        checkpoint = self._checkpoint_of(partition.partition_id)
        covered = min(partition.replica.flushed_index, checkpoint or held)
        bases = (min(covered, held), covered) if partition.snapshots.is_kept else (covered,)
        return sorted({max(log.base_index, each) for each in bases})
