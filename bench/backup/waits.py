"""Rates and waits of a paced load, in periods that are known only afterwards."""

import itertools
import statistics
from bisect import bisect_left
from operator import add

from bench.backup.commands import TimeSpan
from bench.harness.tables import Row
from bench.load.paced import RequestOutcomes
from bench.load.window import WindowResult
from cluster.backup.write_barriers import HOLD_S

_AFTER_CUT_S = 0.05
_SLIDE_S = 0.05


class LatencyStats:
    def __init__(self, record: RequestOutcomes, rate: int) -> None:
        self._rate = rate
        self._puts = sorted(zip(record.due, record.waited, strict=True))
        self._answered = sorted(map(add, record.due, record.waited))
        self._refused = sorted(record.failed)
        self._longest = max(record.waited, default=0.0)

    def during(self, spans: list[TimeSpan]) -> Row:
        """Rates count a put when it was answered, waits when it was due."""
        seconds = sum(each.seconds for each in spans)
        per_second = sum(_count(self._answered, each) for each in spans) / seconds
        sample = WindowResult(latencies=[waited for each in spans for _, waited in self._due(each)])
        return {
            "seconds": round(seconds, 1),
            "puts_s": round(per_second),
            "share_percent": round(100 * per_second / self._rate, 1),
            "worst_second_percent": round(100 * min(map(self._worst, spans)) / self._rate, 1),
            "p99_ms": round(sample.percentile_ms(99), 1),
            "max_ms": round(sample.percentile_ms(100), 1),
            "errors": sum(_count(self._refused, each) for each in spans),
        }

    def around(self, moments: list[float]) -> Row:
        """Of the longest wait at each moment."""
        longest = [1000 * self._longest_at(each) for each in moments]
        return {
            "windows": len(longest),
            "median_ms": round(statistics.median(longest), 1),
            "max_ms": round(max(longest), 1),
        }

    def _longest_at(self, moment: float) -> float:
        begun = moment - HOLD_S
        puts = self._due(TimeSpan(begun - self._longest, moment + _AFTER_CUT_S))
        return max((waited for due, waited in puts if due + waited >= begun), default=0.0)

    def _due(self, span: TimeSpan) -> list[tuple[float, float]]:
        first, end = (bisect_left(self._puts, (each,)) for each in span)
        return self._puts[first:end]

    def _worst(self, span: TimeSpan) -> float:
        length = min(1.0, span.seconds)
        steps = range(int((span.seconds - length) / _SLIDE_S) + 1)
        starts = (span.begun + step * _SLIDE_S for step in steps)
        return min(_count(self._answered, TimeSpan(at, at + length)) for at in starts) / length


def midway(moments: list[float]) -> list[float]:
    return [(first + second) / 2 for first, second in itertools.pairwise(moments)]


def spread(spans: list[TimeSpan], count: int) -> list[float]:
    """So many moments, evenly over spans of about the same length."""
    places = (divmod((number + 0.5) * len(spans) / count, 1) for number in range(count))
    return [spans[int(at)].begun + share * spans[int(at)].seconds for at, share in places]


def _count(ordered: list[float], span: TimeSpan) -> int:
    return bisect_left(ordered, span.ended) - bisect_left(ordered, span.begun)
