"""The timestamps that a leader writes into its log entries.

Expiry, leases and delays depend on these timestamps alone, so they must never go back. While the
last known timestamp is ahead of the leader's wall clock, time continues from it at half speed:
leases and delays still end, and after twice the difference the time is right again.
"""

from typing import Final

from cluster.util.clock import Clock

_CATCHING_UP_MS: Final = 500
"""How fast log timestamps advance while they are ahead of the wall clock, in milliseconds per
second. They cannot go back, so they slow down until the clock catches up."""


class LeaderTimestamps:
    """Timestamps of one partition's leader, in unix milliseconds."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last_ms = 0
        self._last_at = clock.monotonic()

    def follow(self, stamp_ms: int) -> None:
        """Records a log entry's timestamp as a lower bound for the entries that this replica
        proposes next."""
        now = self._clock.monotonic()
        # Resetting `_last_at` at every timestamp would lose a fraction of a millisecond each time.
        if stamp_ms > self._continued_ms(now):
            self._last_ms = stamp_ms
            self._last_at = now

    def adopt(self, stamp_ms: int) -> None:
        """Notes a new timestamp of another leader, even if it is below this replica's own estimate.

        The estimate may be based on an entry which was never committed, or count an outage which a
        restarted leader has not counted. Time would then leap when this replica leads, and end
        leases early.
        """
        self._last_ms = stamp_ms
        self._last_at = self._clock.monotonic()

    def now_ms(self) -> int:
        """Returns the timestamp for an entry proposed now: the wall clock, but never less than a
        timestamp recorded since this replica last adopted another leader's time."""
        return max(self._clock.wall_ms(), self._continued_ms(self._clock.monotonic()))

    @property
    def ahead_ms(self) -> int | None:
        """How far the partition's time is ahead of this node's clock, at least 0; None before the
        first timestamp."""
        if not self._last_ms:
            return None
        return max(0, self._continued_ms(self._clock.monotonic()) - self._clock.wall_ms())

    def _continued_ms(self, now: float) -> int:
        return self._last_ms + int((now - self._last_at) * _CATCHING_UP_MS)
