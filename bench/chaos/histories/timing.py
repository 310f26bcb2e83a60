"""What the judge of leases may assume about the clocks of leaders.

Moments are of the judge's monotonic clock, in seconds.
"""

from bisect import bisect_left
from collections.abc import Iterable
from dataclasses import dataclass

CLOCKS_S = 0.05
"""How far the clock of a leader on this machine and the judge's may be apart."""
OTHER_CLOCKS_S = 1.0
"""The same for the clocks of other machines among each other; beyond it, nodes warn."""

Span = tuple[float, float]


@dataclass(frozen=True)
class ClockAssumptions:
    """By default all leaders have the judge's clock."""

    slack_s: float = CLOCKS_S
    """By so much a lease may end early, as the next leader has another clock."""
    unsteady: tuple[Span, ...] = ()
    """In order and apart. Within them, the time of a partition may leap."""
    ahead_s: float = 0.0
    """From the first of those on, the time of a partition may be so far ahead."""
    has_own_clock: bool = True
    """Whether the stamps of leaders can be held against the judge's clock."""

    @classmethod
    def with_jumps(cls, unsteady: Iterable[Span], ahead_s: float) -> "ClockAssumptions":
        """For leaders on this machine whose clocks were set within these spans."""
        merged: list[Span] = []
        for since, to in sorted(unsteady):
            if merged and since <= merged[-1][1]:
                merged[-1] = (merged[-1][0], max(to, merged[-1][1]))
            else:
                merged.append((since, to))
        return cls(unsteady=tuple(merged), ahead_s=ahead_s)

    @classmethod
    def of_other_machines(cls, offsets: Iterable[Span]) -> "ClockAssumptions":
        """Each of `offsets` bounds how far the clock of some leader was ahead of the judge's.

        Where they prove that the clocks differ, leases are trusted so much less.
        """
        bounds = list(offsets)
        apart_s = max(low for low, _ in bounds) - min(high for _, high in bounds) if bounds else 0
        return cls(OTHER_CLOCKS_S + max(0.0, apart_s), has_own_clock=False)

    def sure_until(self, begun: float, lease_s: float) -> float:
        """The earliest end of a lease that began at `begun` or later."""
        end = begun + lease_s - self.slack_s
        span = self._next_span(begun)
        return end if span is None else min(end, max(begun, span[0]))

    def may_stamp(self, start: float, end: float, stamp: float) -> bool:
        """Whether a leader may have given this stamp between two moments."""
        if not self.has_own_clock:
            return True
        has_jumped = bool(self.unsteady) and self.unsteady[0][0] <= end
        if stamp > end + self.slack_s + (self.ahead_s if has_jumped else 0.0):
            return False
        span = self._next_span(start)
        return stamp >= start - self.slack_s or (span is not None and span[0] <= end)

    def __str__(self) -> str:
        if not self.has_own_clock:
            return f"clocks may differ by {self.slack_s:.1f} s"
        return (
            f"clocks jumped during {len(self.unsteady)} intervals" if self.unsteady else "one clock"
        )

    def _next_span(self, moment: float) -> Span | None:
        """The first that is not over at this moment."""
        index = bisect_left(self.unsteady, moment, key=lambda span: span[1])
        return self.unsteady[index] if index < len(self.unsteady) else None


ONE_CLOCK = ClockAssumptions()
