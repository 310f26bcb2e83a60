"""The figures of one workload on one system, as printed and as stored."""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from statistics import median
from typing import NamedTuple

from bench.load.window import WindowResult

_COLUMNS = {
    "ops_s": "done/s",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "server_cpu_ms": "server",
    "engine_cpu_ms": "engine",
    "worker_cpu_ms": "worker",
    "caller_cpu_ms": "caller",
    "other_cores": "others",
}


class CpuSample(NamedTuple):
    """The edge of a window: its time, and CPU seconds so far."""

    at: float
    server: float
    worker: float
    caller: float
    machine: float
    engine: float = 0.0


def windows(
    looks: Sequence[CpuSample], spans: Sequence[Sequence[float]], steps: int = 1
) -> list[dict[str, float]]:
    """The figures between each two looks; `spans` has the start and the end of each unit.

    For the rate and the CPU time, a unit counts as `steps`.
    """
    return [_window(first, last, spans, steps) for first, last in pairwise(looks)]


def _window(
    first: CpuSample, last: CpuSample, spans: Sequence[Sequence[float]], steps: int
) -> dict[str, float]:
    inside = [(start, end) for start, end in spans if end > first.at and start < last.at]
    if not inside:
        raise RuntimeError("no work was in flight during a measurement: raise --seconds")
    # Slow systems complete in bursts, so a unit on an edge counts with the part that is inside.
    done = sum((min(end, last.at) - max(start, first.at)) / (end - start) for start, end in inside)
    done *= steps
    sample = WindowResult(latencies=[end - start for start, end in inside])
    used = CpuSample(*(after - before for before, after in zip(first, last, strict=True)))
    ours = used.server + used.engine + used.worker + used.caller
    return {
        "ops_s": done / used.at,
        "p50_ms": sample.percentile_ms(50),
        "p99_ms": sample.percentile_ms(99),
        "server_cpu_ms": 1000 * used.server / done,
        "engine_cpu_ms": 1000 * used.engine / done,
        "worker_cpu_ms": 1000 * used.worker / done,
        "caller_cpu_ms": 1000 * used.caller / done,
        "other_cores": max(0, used.machine - ours) / used.at,
    }


def medians(figures: Sequence[Mapping[str, float]]) -> dict[str, float]:
    return {name: round(median(each[name] for each in figures), 3) for name in _COLUMNS}


def title() -> str:
    names = "".join(f"{name:>10}" for name in _COLUMNS.values())
    return f"{'system':<12}{'workload':<9}outstanding{names}   ours / theirs"


def line(system: str, workload: str, outstanding: int, figures: Mapping[str, float]) -> str:
    cells = "".join(f"{figures[name]:>10,.{0 if name == 'ops_s' else 2}f}" for name in _COLUMNS)
    return f"{system:<12}{workload:<9}{outstanding:>11}{cells}"


def ratios(ours: Mapping[str, float], theirs: Mapping[str, float]) -> str:
    """The end of another system's line."""
    rate, p50, p99 = (ours[name] / theirs[name] for name in ("ops_s", "p50_ms", "p99_ms"))
    return f"   done/s {rate:.2f}, p50 {p50:.2f}, p99 {p99:.2f}"
