"""Keeps the pauses short in which the event loop of a node stores applied changes.

A megabyte of large values is stored in a millisecond. A megabyte of small rows all over a large
tree takes fifteen, since each row has a page of its own. So each replica measures its stores, and
collects as many changes as it can store in `STORE_S`.
"""

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.util.clock import Clock

STORE_S: Final = 0.025
"""Time of a store at the limit; most take three quarters of it."""
BYTES_LEAST: Final = 1 << 20
"""Smaller stores would repeat the upper pages of the trees too often, and so load a disk further
that is slow already."""
_BYTES_FIRST: Final = 2 << 20


class StateFlushCooldown:
    """Shared by the replicas of a node: after a store, the loop gets as much time for other work.

    Under an even load all partitions reach their limits together, and their stores would add up to
    one long pause.
    """

    __slots__ = ("until",)

    def __init__(self) -> None:
        self.until = 0.0


class StateFlushThrottle:
    """When one replica stores: from three quarters of its limit on unless the loop rests, and at
    its limit in any case. The limit never exceeds `bytes_max`."""

    __slots__ = ("_begun", "_bytes_max", "_clock", "_limit", "_rest")

    def __init__(self, bytes_max: int, clock: "Clock", rest: StateFlushCooldown) -> None:
        self._bytes_max = bytes_max
        self._clock = clock
        self._rest = rest
        self._limit = min(_BYTES_FIRST, bytes_max)
        self._begun = 0.0

    def limit_to(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._limit = min(self._limit, bytes_max)

    def is_due(self, nbytes: int) -> bool:
        """Whether to store now, with so many bytes of changes in memory."""
        if 4 * nbytes < 3 * self._limit:
            return False
        return nbytes >= self._limit or self._clock.monotonic() >= self._rest.until

    def begin(self) -> None:
        """Called before each store."""
        self._begun = self._clock.monotonic()

    def stored(self, nbytes: int) -> None:
        """Called after a store of so many bytes has succeeded."""
        now = self._clock.monotonic()
        seconds = now - self._begun
        self._rest.until = now + seconds
        limit = self._limit
        if seconds <= STORE_S and 2 * nbytes < limit:
            return  # A small store has mostly fixed costs, which say nothing about a large one.
        fitting = int(nbytes * STORE_S / max(seconds, 0.001))
        # In steps: the process may just have been paused, or the next changes be of another kind.
        limit = max(limit // 8, min(fitting, 2 * limit), BYTES_LEAST)
        self._limit = min(limit, self._bytes_max)
