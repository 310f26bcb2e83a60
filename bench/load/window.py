"""Measures a load: successful operations by second, and the CPU time of all processes."""

import os
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

_CLOCK_TICKS = os.sysconf("SC_CLK_TCK")
_BUSY_COLUMNS = (0, 1, 2, 5, 6, 7)
"""Columns of /proc/stat: user, nice, system, irq, softirq, steal; without idle time and disk
waits."""
_SHORTEST_LOOK_S = 0.001


@dataclass
class WindowResult:
    """The results of one window; latencies are in seconds, for successful operations."""

    seconds: float = 0.0
    server_cpu_s: float = 0.0
    latencies: list[float] = field(default_factory=list[float])
    errors: int = 0
    client_cpu_s: float = 0.0
    """Of the load generator."""
    other_cpu_s: float = 0.0
    """Of everything else on this machine."""
    by_second: list[int] = field(default_factory=list[int])
    """How many operations succeeded in each full second."""
    unit_s: float = 0.0
    """CPU seconds of a calibration unit at that time; 0 if not measured."""

    @property
    def per_second(self) -> float:
        return len(self.latencies) / self.seconds

    def percentile_ms(self, percent: float) -> float:
        """0 if nothing was answered."""
        ordered = sorted(self.latencies)
        if not ordered:
            return 0.0
        return 1000 * ordered[min(len(ordered) - 1, int(len(ordered) * percent / 100))]


@dataclass(frozen=True)
class MeasurementWindow:
    """The length of a measurement: some seconds, or until `count` operations are answered."""

    seconds: float = 4.0
    warmup_s: float = 1.0
    count: int | None = None
    hand_over: (
        Callable[[WindowResult, Callable[[float], Awaitable[None]]], Awaitable[WindowResult]] | None
    ) = None
    """Measures in place of `measure`, with its `sample` and `pause`."""

    def left_s(self, elapsed_s: float, answered: int) -> float:
        """How long to wait before the next check; 0 or less at the end."""
        if self.count is None:
            return self.seconds - elapsed_s
        if answered >= self.count:
            return 0.0
        # Half of the estimated rest: few checks, with the last one soon after the end.
        left = elapsed_s * (self.count - answered) / (2 * max(1, answered))
        return max(_SHORTEST_LOOK_S, left)


class _CpuTimes(NamedTuple):
    """CPU seconds so far."""

    servers: float
    own: float
    all: float


async def measure(
    sample: WindowResult,
    window: MeasurementWindow,
    cpu_seconds: Callable[[], float],
    pause: Callable[[float], Awaitable[None]],
    *,
    clock: Callable[[], float] = time.perf_counter,
) -> WindowResult:
    """Waits for the warm-up and the window, while a load records its results in `sample`.

    Returns the results of the window. `cpu_seconds` returns the CPU time of the servers so far;
    `pause` waits, and raises if the load has failed.
    """
    if window.hand_over is not None:
        return await window.hand_over(sample, pause)
    await pause(window.warmup_s)
    sample.latencies.clear()
    sample.errors = 0
    begun, before = clock(), _cpu(cpu_seconds)
    by_second: list[int] = []
    while True:
        elapsed = clock() - begun
        succeeded = len(sample.latencies)
        while len(by_second) + 1 <= elapsed:
            by_second.append(succeeded - sum(by_second))
        left = window.left_s(elapsed, succeeded + sample.errors)
        if left <= 0:
            break
        await pause(min(left, len(by_second) + 1 - elapsed))
    after = _cpu(cpu_seconds)
    servers, own = after.servers - before.servers, after.own - before.own
    return WindowResult(
        elapsed,
        servers,
        sample.latencies[:succeeded],
        sample.errors,
        client_cpu_s=own,
        other_cpu_s=max(0.0, after.all - before.all - servers - own),
        by_second=by_second,
    )


def machine_cpu_seconds() -> float:
    """CPU time of everything on this machine so far."""
    columns = Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:]
    return sum(int(columns[number]) for number in _BUSY_COLUMNS) / _CLOCK_TICKS


def _cpu(cpu_seconds: Callable[[], float]) -> _CpuTimes:
    return _CpuTimes(cpu_seconds(), time.process_time(), machine_cpu_seconds())
