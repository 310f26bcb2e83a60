"""Seconds in as many columns as a picture has space for, with their extremes."""

import math
import statistics
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

from bench.chaos.result import ChaosResult, PerSecondCallStats

_STEPS_S = (1, 2, 5, 10, 15, 20, 30, 60, 120, 300, 600, 900, 1200, 1800, 3600, 7200, 14400, 21600)
CLOSE_UP_S = 60


@dataclass(frozen=True)
class TimeBucket:
    """A mean alone would hide a second without a response, so the worst second is kept as well."""

    from_s: int
    until_s: int
    succeeded: dict[str, float]
    """The mean of a second, by load."""
    least: int
    """Calls that succeeded in the worst second."""
    failed: int
    """In the second with the most."""
    p50_ms: float | None
    """The median of the seconds."""
    p99_ms: float | None
    """The highest of the seconds."""


def step_s(span_s: float, count: float) -> int:
    """The shortest round time of which `count` cover the span."""
    needed_s = span_s / count
    longest_s = _STEPS_S[-1] * math.ceil(needed_s / _STEPS_S[-1])
    return next((each for each in _STEPS_S if each >= needed_s), longest_s)


def columns_of(timeline: Iterable[PerSecondCallStats], width_s: int) -> list[TimeBucket]:
    parts: dict[int, list[PerSecondCallStats]] = defaultdict(list)
    for each in timeline:
        parts[each.at_s // width_s].append(each)
    return [_column(parts[index]) for index in sorted(parts)]


def _column(seconds: list[PerSecondCallStats]) -> TimeBucket:
    sums: Counter[str] = Counter()
    for each in seconds:
        sums.update(each.succeeded)
    medians = [each.p50_ms for each in seconds if each.p50_ms is not None]
    return TimeBucket(
        seconds[0].at_s,
        seconds[-1].at_s + 1,
        {load: count / len(seconds) for load, count in sums.items()},
        least=min(sum(each.succeeded.values()) for each in seconds),
        failed=max(each.failed for each in seconds),
        p50_ms=statistics.median(medians) if medians else None,
        p99_ms=max((each.p99_ms for each in seconds if each.p99_ms is not None), default=None),
    )


def end_s(result: ChaosResult) -> int:
    """Of the time with loads and faults; `result.seconds` includes the judging."""
    moments_s: list[float] = [1, *(each.at_s + 1 for each in result.timeline[-1:])]
    moments_s += (each.healed_s or each.began_s + 1 for each in result.rounds)
    return math.ceil(max(moments_s))


def minute_around(result: ChaosResult, at_s: float) -> range:
    """The seconds of a close-up."""
    from_s = max(0, min(int(at_s) - CLOSE_UP_S // 3, end_s(result) - CLOSE_UP_S))
    return range(from_s, from_s + CLOSE_UP_S)
