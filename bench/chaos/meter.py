"""Counts calls by the second in which they end."""

import statistics
import time
from collections import Counter

from bench.chaos.result import PerSecondCallStats


class ThroughputMeter:
    """Its seconds count from `began`, on the monotonic clock."""

    def __init__(self) -> None:
        self.began = time.monotonic()
        self.total = 0
        """Calls that have succeeded."""
        self._seconds: list[PerSecondCallStats] = []
        self._succeeded: Counter[str] = Counter()
        self._failed = 0
        self._latencies_ms: list[float] = []

    def note(self, load: str, start: float | None, *, is_ok: bool = True) -> None:
        """A call has just ended. `start` is None for one that waits on purpose."""
        now = time.monotonic()
        self._close_before(now)
        if not is_ok:
            self._failed += 1
            return
        self.total += 1
        self._succeeded[load] += 1
        if start is not None:
            self._latencies_ms.append((now - start) * 1000)

    def seconds(self) -> list[PerSecondCallStats]:
        """All that are over."""
        self._close_before(time.monotonic())
        return list(self._seconds)

    def _close_before(self, now: float) -> None:
        while len(self._seconds) < int(now - self.began):
            found = sorted(self._latencies_ms)
            p50 = round(statistics.median(found), 2) if found else None
            p99 = round(found[len(found) * 99 // 100], 2) if found else None
            at_s = len(self._seconds)
            self._seconds.append(
                PerSecondCallStats(at_s, dict(self._succeeded), self._failed, p50, p99)
            )
            self._succeeded, self._failed, self._latencies_ms = Counter(), 0, []
