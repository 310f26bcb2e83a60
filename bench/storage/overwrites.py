"""The cost of overwriting small values at the full rate."""

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from random import Random
from typing import cast

import uvloop

from bench.harness.cluster_view import ask, wait_until_settled
from bench.harness.costs import CostMeter
from bench.harness.fill import fill_keys
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tables import TablePrinter
from bench.load.closed_loop import run_load
from bench.load.frames import NAMESPACE, Workload, key_of, payload, zipfian
from bench.load.window import MeasurementWindow, WindowResult
from flo.wire.messages.core import KvPut
from flo.wire.messages.kv import History, KvHistory, NamespaceSet

HOT_KEYS = 64
DISTRIBUTIONS = ("uniform", "zipf", "hot")
VERSIONS = {"full": 65, "empty": 1, "off": 1}
"""For each kind of history, how often every key is written before the measurement."""
COLUMNS = {
    "written_bytes": "bytes/put/node",
    "cpu_us": "CPU us/put/node",
    "ops_s": "puts/s",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "max_ms": "max ms",
    "errors": "errors",
    "other_cores": "others",
    "state_mb": "state MB",
}
_DRAWS_PER_KEY, _DRAWS_MAX = 100, 2_000_000
"""The keys are drawn before the measurement, which repeats them if it is longer."""


@dataclass(frozen=True)
class OverwritePlan:
    keys: int
    distributions: Sequence[str]
    value_bytes: int
    outstanding: int
    seconds: float
    rest_s: float


def choose_keys(distribution: str, keys: int, rng: Random) -> Iterator[int]:
    """Independent draws of numbers below `keys`. The popular ones are scattered among all."""
    if distribution == "zipf":
        yield from map(rng.sample(range(keys), keys).__getitem__, zipfian(rng, keys))
    among = rng.sample(range(keys), HOT_KEYS) if distribution == "hot" else range(keys)
    while True:
        yield rng.choice(among)


def measure_overwrites(
    cluster: MeasuredCluster, plan: OverwritePlan, history: str, tables: TablePrinter
) -> None:
    """Fills a new cluster, and adds a row for each distribution.

    Raises RuntimeError and OSError if a node fails.
    """
    tables.progress.doing(f"history {history}")
    uvloop.run(_fill(cluster, plan, history, tables))
    time.sleep(plan.rest_s)
    for distribution in plan.distributions:
        tables.progress.doing(f"history {history}, {distribution}")
        workload = _puts(plan, distribution, cluster.partitions)
        meter = CostMeter(cluster.pids())
        sample = uvloop.run(_overwrite(cluster, plan, workload))
        tables.progress.detail("waiting for the last stores")
        cost = meter.finish(len(sample.latencies), plan.rest_s)
        cells: dict[str, object] = {
            "history": history,
            "distribution": distribution,
            **cost._asdict(),
            "ops_s": round(sample.per_second),
            "p50_ms": round(sample.percentile_ms(50), 1),
            "p99_ms": round(sample.percentile_ms(99), 1),
            "max_ms": round(sample.percentile_ms(100), 1),
            "errors": sample.errors,
            "other_cores": round(sample.other_cpu_s / sample.seconds, 2),
            "state_mb": round(max(cluster.disk_mb(node)["state"] for node in cluster.processes)),
        }
        tables.add(f"history {history}, {distribution}", cells)


async def _fill(
    cluster: MeasuredCluster, plan: OverwritePlan, history: str, tables: TablePrinter
) -> None:
    await wait_until_settled(cluster)
    port = cluster.client_ports[1]
    if history == "off":
        for partition in range(cluster.partitions):
            ask(port, NamespaceSet(partition, NAMESPACE, 0))
    keys, value = map(key_of, range(plan.keys)), payload(plan.value_bytes)
    await fill_keys(cluster, keys, value, tables.progress.detail, VERSIONS[history])
    kept = len(cast(History, ask(port, KvHistory(NAMESPACE, key_of(0), VERSIONS["full"]))).entries)
    if kept < VERSIONS[history]:
        tables.say(f"a full history has {kept} versions of this size")


def _puts(plan: OverwritePlan, distribution: str, partitions: int) -> Workload:
    draws = min(_DRAWS_PER_KEY * plan.keys, max(_DRAWS_MAX, plan.keys))
    value = payload(plan.value_bytes)
    return Workload.of_draws(
        partitions,
        islice(choose_keys(distribution, plan.keys, Random(1)), draws),
        lambda number: KvPut(NAMESPACE, key_of(number), value),
    )


async def _overwrite(
    cluster: MeasuredCluster, plan: OverwritePlan, workload: Workload
) -> WindowResult:
    """Without a warm-up, whose stores could not be told from those of the window."""
    await wait_until_settled(cluster)
    return await run_load(
        cluster.addresses,
        workload,
        leaders=await cluster.leaders(),
        outstanding=plan.outstanding,
        window=MeasurementWindow(plan.seconds, 0.0),
        cpu_seconds=cluster.cpu_seconds,
    )
