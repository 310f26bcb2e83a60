"""Decides how large a node's log may be before it is compacted.

A replica that keeps a recovery snapshot needs a new copy of its state before its log entries can be
dropped. So a longer log means fewer copies, but it takes space, and more time at a start. It is
therefore long only while it is written quickly: then the copies would compete with it for the disk.
"""

from math import exp
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.util.clock import Clock

SNAPSHOT_BYTES_PER_S: Final = 16 << 20
"""The write rate that snapshots may cause before the log's limit is raised to make them rarer."""
STATES_MAX: Final = 4
"""The upper bound of the WAL's adaptive size limit, as a multiple of the total size of the node's
partition data."""
LONG_BYTES_MAX: Final = 8 << 30
"""Fast writes or lagging replicas raise the log's limit to at most this size, since a restart reads
the whole log."""
FREE_SPACE_SHARES: Final = 8
"""The log's size limit is raised to at most the available disk space divided by this. Even when the
log overshoots as far as `LogSizeGuard` allows, half of that space is still free."""
_MEAN_OVER_S: Final = 5.0


class LogSizes(Protocol):
    """The part of `Wal` that reports its size."""

    @property
    def segment_bytes(self) -> int: ...

    @property
    def bytes_in_use(self) -> int: ...

    def last_sequence_before(self, *, keep_bytes: int) -> int: ...


class LogSizeLimit:
    """The size limit of the log: `least`, or half the size of the states, or more while writes are
    fast.

    `free_bytes` tells the free space of the disk, or None if that is unknown. `member_count` is the
    number of nodes on this machine whose logs share that disk.
    """

    def __init__(
        self,
        wal: LogSizes,
        clock: "Clock",
        least: int,
        free_bytes: "Callable[[], int | None]",
        member_count: int = 1,
    ) -> None:
        self._member_count = member_count
        self._wal = wal
        self._clock = clock
        self._least = least
        self._free_bytes = free_bytes
        # A start may find a log that was written quickly: it is no reason to refuse writes.
        was_long = wal.bytes_in_use > least
        self._bytes_per_s = float(STATES_MAX * SNAPSHOT_BYTES_PER_S) if was_long else 0.0
        self._checked_at = clock.monotonic()
        self._sequence = wal.last_sequence_before(keep_bytes=0)

    def update(self, state_bytes: int) -> int:
        """Measures the write rate, and returns the log's size limit. `state_bytes` is the size of
        the states that keep a snapshot."""
        self._measure()
        usual = max(self._least, state_bytes // 2)
        wanted = int(state_bytes * min(self._bytes_per_s / SNAPSHOT_BYTES_PER_S, float(STATES_MAX)))
        return self.longer(usual, wanted)

    def longer(self, usual: int, wanted: int) -> int:
        """Raises the log's size limit from `usual` towards `wanted`, as far as the disk has
        space."""
        if wanted <= usual:
            return usual
        room = (self._free_bytes() or 0) // self._member_count + self._wal.bytes_in_use
        return max(
            usual, min(wanted, LONG_BYTES_MAX // self._member_count, room // FREE_SPACE_SHARES)
        )

    def _measure(self) -> None:
        """Updates a moving mean of the log's speed, by the segments that were filled."""
        now = self._clock.monotonic()
        seconds = now - self._checked_at
        if seconds <= 0:
            return
        sequence = max(self._sequence, self._wal.last_sequence_before(keep_bytes=0))
        bytes_per_s = (sequence - self._sequence) * self._wal.segment_bytes / seconds
        self._bytes_per_s += (bytes_per_s - self._bytes_per_s) * (1 - exp(-seconds / _MEAN_OVER_S))
        self._checked_at, self._sequence = now, sequence
