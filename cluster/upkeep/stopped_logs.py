"""Keeps a replica that an error has stopped from holding the node's log.

Segments are released in order, so its few last entries would hold all later ones. They are written
again at the end of the log, in one batch: a crash leaves either the old copy or the new one. If
they are too many, the replica is repaired like a damaged one.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from cluster.findings.partitions import AWAITS_COPY, awaits_copy
from cluster.raft.types import InvariantBrokenError
from cluster.storage.wal_errors import WalDamaged, WalFailed
from cluster.util.failure import DAMAGED

if TYPE_CHECKING:
    from cluster.partition.partition import Partition
    from cluster.raft.heartbeats import NodeHeartbeats
    from cluster.storage.wal import Wal

logger = logging.getLogger("flo.snapshot")

MOVE_AT: Final = 2
"""Multiple of the log's limit; below `REFUSE_AT` of the guard."""
_OF_THE_LOG: Final = tuple(
    f"{each.__name__}:" for each in (InvariantBrokenError, WalDamaged, WalFailed)
)
"""Reasons that a peer's state does not cure. This log may have the only copy of an entry."""


class StoppedLogs:
    def __init__(self, wal: Wal) -> None:
        self._wal = wal
        self._unmovable: dict[int, Partition] = {}

    def move(self, partition: Partition, checkpoint: int | None) -> bool:
        """Moves the entries of a stopped replica that is not being installed; false if it cannot.
        Raises WalFailed."""
        number, why = partition.partition_id, partition.broken or ""
        log = self._wal.group(number)
        # A repair may begin at any moment, and relies on which entries are durable.
        if partition.damage or why.startswith(DAMAGED) or awaits_copy(why):
            return False
        if number in self._unmovable or log.durable_index < log.last_index:
            return False
        if not self._wal.has_capacity(log.move_bytes_max):
            return False
        try:
            is_moved = any(log.move_to_end(base) for base in self._bases(partition, checkpoint))
            problem = "they do not fit in one batch"
        except (OSError, WalDamaged) as error:
            is_moved, problem = False, str(error)
        if not is_moved:
            self._unmovable[number] = partition
            logger.error(
                "partition %d has stopped, and its entries keep the log from shrinking: %s",
                *(number, problem),
            )
        return is_moved

    def ask_for_copies(self, node_heartbeats: NodeHeartbeats) -> None:
        """Has a peer's state replace a replica whose entries cannot move, once the partition works
        without it. It keeps its vote, and the entries after that state."""
        for number, partition in list(self._unmovable.items()):
            why, peers = partition.broken or "", node_heartbeats.peers.items()
            if not why.startswith(_OF_THE_LOG) and any(
                number in peer.leads and node_heartbeats.is_alive(node) for node, peer in peers
            ):
                del self._unmovable[number]
                logger.warning("partition %d: replacing the stopped replica by a copy", number)
                partition.broken = f"{AWAITS_COPY}. {why}"

    def forget(self, number: int) -> None:
        self._unmovable.pop(number, None)

    def _bases(self, partition: Partition, checkpoint: int | None) -> list[int]:
        """After which entries its log may begin, the best first. A kept snapshot is of use only
        with all later entries, but the next start takes a new one."""
        latest, log = partition.snapshots.latest, self._wal.group(partition.partition_id)
        held = 0 if latest is None else latest.last_index
        covered = min(partition.replica.stored_index, checkpoint or held)
        bases = (min(covered, held), covered) if partition.snapshots.is_kept else (covered,)
        return sorted({max(log.base_index, each) for each in bases})
