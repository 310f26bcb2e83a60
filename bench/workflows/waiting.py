"""Measures what workflows cost while they wait, beside the same cluster without them."""

import asyncio
import time
from collections.abc import Callable

import uvloop

from bench.harness.cluster_view import wait_until_settled
from bench.harness.footprint import memory_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.runs.flo_program import NAMESPACE, counts
from bench.runs.program import PATIENCE_S
from bench.runs.watching import disk_growth, entries, until_none
from flo import FloClient
from flo.wire.run_terms import RunState

PHASES = 3
_WORKFLOW = "waiting"
_FUNCTION = f"@workflow/{_WORKFLOW}"
_DEFINITION = f"""
kind: Workflow
name: {_WORKFLOW}
version: 1
start:
  wait_for_signal: {{type: approval, timeout_ms: 7d}}
  transitions: {{success: flo.Completed}}
"""
_OUTSTANDING = 256
_SETTLE_PER_IDLE = 0.5
"""Replicas store their changes only every few seconds, so an idle window begins later."""
_IDLE_LABELS = {
    "entries": "log entries in the window",
    "nodes_cpu_percent": "CPU of all nodes, % of a core",
    "engines_cpu_percent": "CPU of all engines, % of a core",
    "node_heap_mib": "heap of the largest node, MiB",
    "node_private_mib": "node memory with mapped state, MiB",
    "engine_heap_mib": "heap of the largest engine, MiB",
}
_LABELS = {
    "runs": "waiting workflows",
    "waiting_s": "time until all workflows are waiting, s",
    "idle_s": "length of each idle window, s",
    "state_bytes": "state of one replica, bytes per run",
    "log_bytes": "log of one replica, bytes per run",
    "snapshots_bytes": "snapshots of one replica, bytes per run",
}


def run_waiting(
    cluster: MeasuredCluster, count: int, idle_s: float, doing: Callable[[str], object]
) -> dict[str, float]:
    """Raises RuntimeError."""
    doing("idle without workflows")
    uvloop.run(_prepare(cluster))
    found = {f"empty_{name}": value for name, value in _idle(cluster, idle_s).items()}
    empty = {node: cluster.disk_mb(node) for node in cluster.client_ports}
    doing("starting workflows")
    begun = time.time()
    last = uvloop.run(_start(cluster, count))
    found["waiting_s"] = until_none(cluster, _FUNCTION, RunState.READY, RunState.HELD) - begun
    doing("idle with workflows")
    found |= _idle(cluster, idle_s) | disk_growth(cluster, empty, count)
    waiting = counts(cluster.endpoints, cluster.partitions, _FUNCTION)[RunState.WAITING]
    if waiting != count:
        raise RuntimeError(f"{count:,} workflows were started, but {waiting:,} are waiting")
    uvloop.run(_approve(cluster, last))
    found |= {"runs": count, "idle_s": idle_s}
    return {name: round(value, 2) for name, value in found.items()}


def table(row: dict[str, float]) -> str:
    lines = [f"{label:<40}{row[name]:>10,}" for name, label in _LABELS.items()]
    lines.append(f"\n{'while idle':<40}{'waiting':>10}{'empty':>10}")
    for name, label in _IDLE_LABELS.items():
        lines.append(f"{label:<40}{row[name]:>10,}{row[f'empty_{name}']:>10,}")
    return "\n".join(lines)


async def _prepare(cluster: MeasuredCluster) -> None:
    """One workflow runs to its end, so the engines are there and have loaded their code."""
    await wait_until_settled(cluster)
    async with FloClient(cluster.endpoints, namespace=NAMESPACE) as client:
        await client.workflow.create(_WORKFLOW, _DEFINITION)
    await _approve(cluster, await _start(cluster, 1))


async def _start(cluster: MeasuredCluster, count: int) -> str:
    """Returns the id of one run."""
    numbers, last = iter(range(count)), ""

    async def lane(client: FloClient) -> None:
        nonlocal last
        for number in numbers:
            last = await client.workflow.start(_WORKFLOW, {"order": number})

    async with FloClient(cluster.endpoints, namespace=NAMESPACE) as client:
        await asyncio.gather(*(lane(client) for _ in range(_OUTSTANDING)))
    return last


async def _approve(cluster: MeasuredCluster, run: str) -> None:
    async with FloClient(cluster.endpoints, namespace=NAMESPACE) as client:
        await client.workflow.signal(run, "approval")
        ended = await client.workflow.wait(run, timeout_ms=int(PATIENCE_S * 1000))
    if ended["status"] != "completed":
        raise RuntimeError(f"a workflow has not completed after its signal: {ended}")


def _idle(cluster: MeasuredCluster, idle_s: float) -> dict[str, float]:
    time.sleep(idle_s * _SETTLE_PER_IDLE)
    before = entries(cluster)
    nodes_s, engines_s = cluster.cpu_seconds(), cluster.engine_cpu_seconds()
    time.sleep(idle_s)
    nodes_s, engines_s = cluster.cpu_seconds() - nodes_s, cluster.engine_cpu_seconds() - engines_s
    node = max(map(cluster.memory, cluster.client_ports))
    return {
        "entries": entries(cluster) - before,
        "nodes_cpu_percent": 100 * nodes_s / idle_s,
        "engines_cpu_percent": 100 * engines_s / idle_s,
        "node_heap_mib": node.heap,
        "node_private_mib": node.private,
        "engine_heap_mib": max(memory_of(pid).heap for pid in cluster.engines()),
        "engines": len(cluster.engines()),
    }
