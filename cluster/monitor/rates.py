"""The requests to all nodes during the last hour, from the counters in their reports.

A node's *traffic* is: the milliseconds since its start, its answered requests, the failed ones
among them, and the buckets of their durations. Later releases may add numbers at the end.
"""

from collections import deque
from typing import TYPE_CHECKING, TypedDict

from cluster.gate.counts import BOUNDS_S

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from cluster.gate.counts import RequestStats

_SAMPLES_MAX = 720
"""An hour, with one every five seconds."""
_COUNTERS = 2 + len(BOUNDS_S) + 1


class RateSample(TypedDict):
    """The requests to all nodes during one interval, which ends at `at_ms`."""

    at_ms: int
    requests_per_s: float
    failures_per_s: float
    p50_ms: float | None
    p99_ms: float | None


def traffic_of(counts: "RequestStats", running_s: float) -> tuple[int, ...]:
    """Without pings and questions about the cluster: watching it shall not look like load."""
    counters = [0] * _COUNTERS
    for tally in counts.tallies.values():
        if tally.is_work:
            failed = tally.refused + tally.unknown
            counters[0] += tally.prompt + tally.waited + failed
            counters[1] += failed
            for place, count in enumerate(tally.durations.buckets, 2):
                counters[place] += count
    return (int(running_s * 1000), *counters)


class RequestRateHistory:
    def __init__(self) -> None:
        self.samples: deque[RateSample] = deque(maxlen=_SAMPLES_MAX)
        self._traffic: dict[int, tuple[int, ...]] = {}
        self._per_s: dict[int, list[float]] = {}

    def note(self, traffic: "Mapping[int, tuple[int, ...]]") -> None:
        """Takes the newest traffic of each node that is there. A node's rates are by its own clock,
        so it does not matter when its reports arrive."""
        known = {node: each for node, each in traffic.items() if len(each) > _COUNTERS}
        per_s: dict[int, list[float]] = {}
        for node, now in known.items():
            before = self._traffic.get(node, now)
            more = [now[place] - before[place] for place in range(1 + _COUNTERS)]
            if not more[0] and node in self._per_s:
                per_s[node] = self._per_s[node]
            elif more[0] and min(more) >= 0:  # Otherwise it is new, or has restarted.
                per_s[node] = [1000 * each / more[0] for each in more[1:]]
        self._traffic, self._per_s = known, per_s

    def sample(self, at_ms: int) -> None:
        """Adds what was noted last to `samples`."""
        sums = [sum([each[at] for each in self._per_s.values()], 0.0) for at in range(_COUNTERS)]
        self.samples.append(
            {
                "at_ms": at_ms,
                "requests_per_s": round(sums[0], 2),
                "failures_per_s": round(sums[1], 2),
                "p50_ms": _quantile_ms(sums[2:], 0.5),
                "p99_ms": _quantile_ms(sums[2:], 0.99),
            }
        )


def _quantile_ms(buckets: "Sequence[float]", share: float) -> float | None:
    """Interpolated within its bucket, as Prometheus does it."""
    wanted, lower = sum(buckets) * share, 0.0
    if not wanted:
        return None
    for place, upper in enumerate(BOUNDS_S):
        if buckets[place] >= wanted:
            return round(1000 * (lower + (upper - lower) * wanted / buckets[place]), 3)
        wanted, lower = wanted - buckets[place], upper
    return 1000 * lower
