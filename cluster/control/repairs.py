"""Lets the replicas of a node that has lost its disk learn before they vote."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from cluster.raft.learning import Learner
from cluster.storage.sealed_files import DataDirectoryError

if TYPE_CHECKING:
    from random import Random

    from cluster.clock import Clock
    from cluster.control.data_directory import DataDirectory
    from cluster.partition.partition import Partition

logger = logging.getLogger("flo.node")

_ARRIVAL_BITS = 61
_FINISH_AGAIN_S = 5.0
"""Delay before retrying to record the end of a repair on disk."""


class Repairs:
    def __init__(self, directory: DataDirectory, clock: Clock, rng: Random) -> None:
        self._directory = directory
        self._clock = clock
        self._rng = rng
        self._finish_at = 0.0

    def learner(self, number: int, retired: Partition | None) -> Learner | None:
        """Returns a learner while the partition is under repair; the old one if a snapshot replaced
        the replica."""
        if number not in self._directory.repairing:
            return None
        known = retired.group.learner if retired is not None else None
        return known or Learner(self._rng.getrandbits(_ARRIVAL_BITS))

    def finish(self, partition: Partition) -> None:
        """Lets a replica vote that has caught up. If that cannot be recorded, it asks again."""
        now = self._clock.monotonic()
        if now < self._finish_at:
            return
        try:
            self._directory.finish_repair(partition.partition_id)
        except DataDirectoryError as error:
            self._finish_at = now + _FINISH_AGAIN_S
            logger.error("partition %d is not repaired yet: %s", partition.partition_id, error)
            return
        partition.group.end_learning()
        logger.debug("partition %d is repaired: it votes again", partition.partition_id)
