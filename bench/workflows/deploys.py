"""Measures the latency of puts while large workflows are deployed, and without, in turn."""

import asyncio
import time
from collections.abc import Callable
from itertools import count
from statistics import median
from typing import NamedTuple, TypedDict

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.load.frames import Workload
from bench.load.paced import PacedLoad
from bench.load.window import WindowResult
from bench.runs.flo_program import NAMESPACE
from flo import FloClient

_WORKFLOW = "large"
_KEYS = 10_000
_VALUE_BYTES = 128
_STEP = """
  step{number}:
    run: "@actions/action{number}"
    input: {{order: $.input.order, attempt: {number}}}
    retry: {{max_attempts: 3}}
    transitions: {{success: {then}, failure: flo.Failed}}"""
_PAUSE_PER_WINDOW = 0.25
"""Before each window, so that what a deployment leaves to do counts less for the quiet one."""


class DeployPlan(NamedTuple):
    source_bytes: int
    rate: int
    """Puts a second."""
    window_s: float
    rounds: int
    """Each has a quiet window and one with deployments."""


class PutLatencyStats(TypedDict):
    """All windows of one kind."""

    puts: int
    errors: int
    p50_ms: float
    p99_ms: float
    max_ms: float
    p99_ms_reps: list[float]


class DeployResults(TypedDict):
    source_bytes: int
    deployments: int
    deployment_s: float
    quiet: PutLatencyStats
    deploying: PutLatencyStats


def steps_of(source_bytes: int) -> str:
    """The part of a definition below its version, of at least this size."""
    text = "start: {sleep: 0, transitions: {success: step0}}\nsteps:"
    number = 0
    while len(text) < source_bytes:
        text += _STEP.format(number=number, then=f"step{number + 1}")
        number += 1
    return text + _STEP.format(number=number, then="flo.Completed")


async def run_deploys(
    cluster: MeasuredCluster, plan: DeployPlan, doing: Callable[[str], object]
) -> DeployResults:
    """The first deployment is not measured, since it starts the engines."""
    await wait_until_settled(cluster)
    steps, versions = steps_of(plan.source_bytes), count()
    puts = Workload.puts(keys=_KEYS, value_bytes=_VALUE_BYTES, partitions=cluster.partitions)
    quiet: list[tuple[float, float]] = []
    deploying: list[tuple[float, float]] = []
    durations: list[float] = []

    async def deploy() -> float:
        begun = time.perf_counter()
        head = f"kind: Workflow\nname: {_WORKFLOW}\nversion: {next(versions)}\n"
        await client.workflow.create(_WORKFLOW, head + steps)
        return time.perf_counter() - begun

    async with FloClient(cluster.endpoints, namespace=NAMESPACE) as client:
        await deploy()
        async with PacedLoad(list(cluster.addresses.values()), {"put": puts}, plan.rate) as load:
            await asyncio.sleep(plan.window_s)
            for _ in range(plan.rounds):
                doing("puts, without and with deployments")
                begun = time.perf_counter()
                await asyncio.sleep(plan.window_s)
                quiet.append((begun, begun := time.perf_counter()))
                while time.perf_counter() < begun + plan.window_s:
                    durations.append(await deploy())
                deploying.append((begun, time.perf_counter()))
                await asyncio.sleep(plan.window_s * _PAUSE_PER_WINDOW)
    return {
        "source_bytes": len(steps),
        "deployments": len(durations),
        "deployment_s": round(median(durations), 3),
        "quiet": _puts([load.between(*window)["put"] for window in quiet]),
        "deploying": _puts([load.between(*window)["put"] for window in deploying]),
    }


def _puts(windows: list[WindowResult]) -> PutLatencyStats:
    whole = WindowResult(latencies=[each for window in windows for each in window.latencies])
    return {
        "puts": len(whole.latencies),
        "errors": sum(window.errors for window in windows),
        "p50_ms": round(whole.percentile_ms(50), 2),
        "p99_ms": round(whole.percentile_ms(99), 2),
        "max_ms": round(whole.percentile_ms(100), 2),
        "p99_ms_reps": [round(window.percentile_ms(99), 1) for window in windows],
    }


def table(row: DeployResults) -> str:
    quiet, deploying = row["quiet"], row["deploying"]
    titles = "".join(f"{each:>10}" for each in ("puts", "errors", "p50 ms", "p99 ms", "max ms"))
    lines = [f"{'':<10}{titles}   p99 of each window"]
    for name, each in (("quiet", quiet), ("deploying", deploying)):
        times = "".join(f"{ms:>10.2f}" for ms in (each["p50_ms"], each["p99_ms"], each["max_ms"]))
        windows = " ".join(map(str, each["p99_ms_reps"]))
        lines.append(f"{name:<10}{each['puts']:>10,}{each['errors']:>10,}{times}   {windows}")
    lines.append(
        f"p99 {deploying['p99_ms'] - quiet['p99_ms']:+.2f} ms during {row['deployments']}"
        f" deployments of {row['source_bytes'] >> 10} KiB, of which the median took"
        f" {row['deployment_s']:.2f} s"
    )
    return "\n".join(lines)
