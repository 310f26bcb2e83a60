"""What a load costs its servers, including the work that they do after its last answer."""

import time
from collections.abc import Sequence
from pathlib import Path
from statistics import median_low
from typing import NamedTuple

from bench.harness.servers import ProcessTree
from bench.harness.tcp_stats import traffic_of

REST_S = 12.0
"""Longer than a node keeps changes in memory only."""
_SAMPLES = 8


class Cost(NamedTuple):
    """Of one operation, as the mean of the servers."""

    cpu_us: float
    written_bytes: int
    """Passed to the kernel, without the traffic of the connections that are still open."""


class CostMeter:
    """Counts from its creation, at which the servers should have nothing left to store."""

    def __init__(self, pids: Sequence[int]) -> None:
        self._pids = pids
        self._servers = ProcessTree(list(pids))
        self._cpu_before_s = self._servers.cpu_seconds()
        self._written_before = sum(map(_written, pids))

    def finish(self, operations: int, rest_s: float) -> Cost:
        """Waits for the pending stores. The CPU time of idle servers, which is that of the median
        part of this wait, does not count."""
        cpu_s = self._servers.cpu_seconds()
        parts: list[float] = []
        for _ in range(_SAMPLES):
            time.sleep(rest_s / _SAMPLES)
            before, cpu_s = cpu_s, self._servers.cpu_seconds()
            parts.append(cpu_s - before)
        cpu_s -= self._cpu_before_s + _SAMPLES * median_low(parts)
        written = sum(map(_written, self._pids)) - self._written_before
        count = max(1, operations) * len(self._pids)
        return Cost(round(1e6 * cpu_s / count, 1), round(written / count))


def _written(pid: int) -> int:
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields["wchar"]) - traffic_of(pid)[1]
