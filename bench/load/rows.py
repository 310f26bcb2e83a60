"""The results of one operation under one load, as printed and as stored."""

import statistics
from collections.abc import Callable, Sequence
from typing import Literal, NotRequired, TypedDict

from bench.load.window import WindowResult

VALUE_BYTES = 128
"""Default size of values and payloads."""

Clients = Literal["leaders", "spread", "follower"]
"""Whether requests go to the leader of their partition, to all nodes equally, or to a follower."""


class RatioToCompetitor(TypedDict):
    """One of our figures divided by that of another system."""

    median: float
    lowest: float
    highest: float
    reps: list[float]
    """In each repetition."""


class PairedRatios(TypedDict):
    """The ratios of a row. One is None if a figure was 0 in some repetition."""

    ours: str
    """The system whose figures are divided."""
    ops_s: RatioToCompetitor | None
    p50_ms: RatioToCompetitor | None
    p99_ms: RatioToCompetitor | None
    server_cpu: RatioToCompetitor | None
    """For each operation."""
    rounds: int
    """How many turns of each system count."""
    repeated: int
    """Further rounds, which were discarded because CPU was stolen."""
    disturbed: int
    """Rounds with stolen CPU that count, as no retry was left."""


class ResultRow(TypedDict):
    """Medians over the repetitions, for successful operations."""

    system: str
    """"flo", or the peer that was measured."""
    operation: str
    clients: Clients
    outstanding: int
    """Number of concurrent operations."""
    value_bytes: int
    ops_s: float
    ops_s_reps: list[int]
    p50_ms: float
    p99_ms: float
    errors: int
    """Refused operations in all repetitions."""
    server_cpu_s_per_kop: float
    """CPU seconds of all servers for 1,000 operations; 0 for a user's cluster."""
    server_units_per_kop: float
    """The same in calibration units (see `bench.harness.calibration`); 0 if not measured."""
    unit_s: float
    """CPU seconds of such a unit at that time."""
    client_cpu_s_per_kop: float
    """CPU seconds of the load generator."""
    other_cores: float
    """Average number of cores used by other processes."""
    by_second: list[list[int]]
    """For each repetition, the number of operations that ended in each full second."""
    redis_benchmark_ops_s: NotRequired[float]
    """What that program reached with the same commands."""
    version: NotRequired[str]
    """Of the system's servers, in a comparison."""
    paired: NotRequired[PairedRatios]
    """In the row of a system that took turns with ours."""


def row(
    system: str,
    operation: str,
    clients: Clients,
    outstanding: int,
    samples: Sequence[WindowResult],
    *,
    value_bytes: int = VALUE_BYTES,
) -> ResultRow:
    """The row of these repetitions; costs are 0 if nothing succeeded."""

    def median(value: Callable[[WindowResult], float]) -> float:
        return statistics.median(map(value, samples))

    return {
        "system": system,
        "operation": operation,
        "clients": clients,
        "outstanding": outstanding,
        "value_bytes": value_bytes,
        "ops_s": round(median(lambda sample: sample.per_second), 1),
        "ops_s_reps": [round(sample.per_second) for sample in samples],
        "p50_ms": round(median(lambda sample: sample.percentile_ms(50)), 3),
        "p99_ms": round(median(lambda sample: sample.percentile_ms(99)), 3),
        "errors": sum(sample.errors for sample in samples),
        "server_cpu_s_per_kop": round(median(lambda each: _per_kop(each, each.server_cpu_s)), 5),
        "server_units_per_kop": round(median(_units_per_kop), 3),
        "unit_s": round(median(lambda sample: sample.unit_s), 3),
        "client_cpu_s_per_kop": round(median(lambda each: _per_kop(each, each.client_cpu_s)), 5),
        "other_cores": round(
            statistics.mean(sample.other_cpu_s / sample.seconds for sample in samples), 2
        ),
        "by_second": [sample.by_second for sample in samples],
    }


def title() -> str:
    """The first line of a table of rows."""
    return (
        f"{'system':<10} {'operation':<10} {'clients':<8} {'outstanding':>11} {'bytes':>6}"
        f" {'ops/s':>9} {'p50 ms':>8} {'p99 ms':>8} {'errors':>6} {'server':>8}"
        f" {'units':>7} {'unit s':>6} {'client':>8} {'others':>7}"
    )


def line(row: ResultRow, *, has_server: bool = True) -> str:
    """The line of a table below `title`. `has_server`: whether the servers' CPU time is known."""
    server = f"{row['server_cpu_s_per_kop']:.3f}" if has_server else "-"
    units = f"{row['server_units_per_kop']:.2f}" if has_server else "-"
    return (
        f"{row['system']:<10} {row['operation']:<10} {row['clients']:<8} {row['outstanding']:>11}"
        f" {row['value_bytes']:>6} {row['ops_s']:>9,.0f} {row['p50_ms']:>8.2f}"
        f" {row['p99_ms']:>8.2f} {row['errors']:>6} {server:>8}"
        f" {units:>7} {row['unit_s']:>6.2f}"
        f" {row['client_cpu_s_per_kop']:>8.3f}"
        f" {row['other_cores']:>7.2f}"
    )


def _units_per_kop(sample: WindowResult) -> float:
    return _per_kop(sample, sample.server_cpu_s / sample.unit_s) if sample.unit_s else 0.0


def _per_kop(sample: WindowResult, cpu_s: float) -> float:
    return 1000 * cpu_s / len(sample.latencies) if sample.latencies else 0.0
