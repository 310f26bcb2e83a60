"""Lets an idle node skip most periodic checks of its replicas.

Only the Raft loop changes what replicas hold. Once that loop has been idle for some seconds,
everything is flushed and compacted, and one check a second suffices to notice other events, such as
a read that found corruption.
"""

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.util.clock import Clock

BEGINS_AFTER_S: Final = 5.0
"""A node counts as idle once its Raft loop has had no work for this long, which exceeds the flush
interval."""
CHECK_EVERY_S: Final = 1.0


class IdleDetector:
    def __init__(self, clock: "Clock") -> None:
        self._clock = clock
        self._turns = -1
        self._begins_at = 0.0
        self._check_at = 0.0
        self.spares_tick = False
        """Whether this tick may skip the replicas' periodic maintenance, because the node is idle
        and has run it within the last second."""

    def tick(self, turns: int, *, has_work: bool) -> None:
        """Decides whether the node is idle, so that this tick may skip its checks (`spares_tick`).
        `turns` counts the Raft loop's iterations; `has_work` is whether a job waits for the next
        tick."""
        now = self._clock.monotonic()
        if has_work or turns != self._turns:
            self._turns, self._begins_at = turns, now + BEGINS_AFTER_S
        self.spares_tick = self._begins_at <= now < self._check_at
        if not self.spares_tick:
            self._check_at = now + CHECK_EVERY_S
