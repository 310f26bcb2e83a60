"""Decides when each partition of a node stores its applied changes on disk."""

from math import ceil
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.util.clock import Clock

STORE_EVERY_S = 3.0
"""Approximate time that changes stay in memory only. A longer time merges more changes into one
write; a shorter one leaves less to apply again after a crash."""
_LOOKS_PER_ROUND = 16
"""Every partition is checked once in this many ticks, which an idle node has in a second."""
_WORK_S = 0.005
"""Time limit of one tick; the remaining partitions are checked in the next ones."""


class FlushablePartition(Protocol):
    """The part of `Partition` that stores changes."""

    def store(self) -> None:
        """Stores applied changes on disk, if that is possible now."""
        ...


class StateFlushScheduler:
    """Checks a few partitions with each tick, so that they do not all store at once.

    A partition with many changes stores them without being told; see `Replica.apply`.
    """

    def __init__(self, partitions: "Mapping[int, FlushablePartition]", clock: "Clock") -> None:
        self._partitions = partitions
        self._clock = clock
        self._turn: list[int] = []
        self._stored_at: dict[int, float] = {}
        self.is_behind = False
        """Whether the last tick ran out of time."""

    def tick(self) -> None:
        """Stores the changes of the next few partitions, except those that stored recently."""
        now = begun = self._clock.monotonic()
        self.is_behind = False
        for _ in range(ceil(len(self._partitions) / _LOOKS_PER_ROUND)):
            if not self._turn:
                self._turn = list(self._partitions)
            number = self._turn.pop()
            is_due = now >= self._stored_at.get(number, 0.0) + STORE_EVERY_S
            if is_due and number in self._partitions:
                self._stored_at[number] = now
                self._partitions[number].store()
                now = self._clock.monotonic()
                if now > begun + _WORK_S:
                    self.is_behind = True
                    break
