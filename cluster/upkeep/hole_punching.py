"""Frees the space of deleted data while the disk is nearly full; see `cluster.storage.holes`."""

import errno
import logging
from typing import TYPE_CHECKING, Final

from cluster.state.errors import CorruptState
from cluster.storage.lmdb_store import LmdbStore

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.partition.partition import Partition
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")

_STEP_S: Final = 0.005
_AGAIN_S: Final = 10.0
"""Interval for punching holes again without a new checkpoint, since a reader may have held pages
the last time."""


class HolePunchScheduler:
    """Returns the free pages of each state file to the file system, after each of its
    checkpoints."""

    def __init__(self, partitions: "Mapping[int, Partition]", clock: "Clock") -> None:
        self.is_supported = True
        self.queue: list[int] = []
        self._partitions = partitions
        self._clock = clock
        self._passes: dict[int, tuple[int, float]] = {}
        """Maps each partition to its checkpoint count and the time, both as of when its state file
        was last queued to have free pages returned to the file system."""

    def check(self) -> None:
        """Queues the states that may have new free pages."""
        if self.queue or not self.is_supported:
            return
        now = self._clock.monotonic()
        for number in self._partitions:
            store = self._store_of(number)
            count, at = self._passes.get(number, (-1, 0.0))
            if store is not None and (store.checkpoints.count != count or now >= at + _AGAIN_S):
                self._passes[number] = store.checkpoints.count, now
                self.queue.append(number)

    def step(self) -> None:
        until = self._clock.monotonic() + _STEP_S

        def has_time() -> bool:
            return self._clock.monotonic() < until

        while self.queue and has_time():
            number = self.queue.pop(0)
            store = self._store_of(number)
            try:
                if store is not None and not store.holes.punch(has_time):
                    self.queue.append(number)
            except CorruptState as damage:
                # With a damaged free list, LMDB may overwrite pages that are in use.
                self._partitions[number].stop_damaged(str(damage))
            except OSError as error:
                logger.warning(
                    "partition %d: cannot return the free pages of its state file to the file "
                    "system: %s",
                    number,
                    error,
                )
                if error.errno in (errno.EOPNOTSUPP, errno.ENOSYS):
                    self.is_supported, self.queue = False, []

    def _store_of(self, number: int) -> LmdbStore | None:
        """A partition's store, if holes may be punched in it. None if the replica is stopped or
        damaged, or may have an open write transaction, which uses free pages."""
        partition = self._partitions.get(number)
        if partition is None or partition.is_stopped or partition.damage or partition.is_changing:
            return None
        store = partition.replica.backing
        return store if isinstance(store, LmdbStore) else None
