"""A cluster with measurements for each node."""

import asyncio
import time
from typing import NamedTuple

from bench.harness.cluster_view import replicas_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.scenarios.idle import cpu_ns

_CALM_S = 1.0
"""Pause after a load, in which most of its background work ends."""


class CpuSampledCluster(MeasuredCluster):
    """Records the CPU time of each node whenever `cpu_seconds` is called."""

    looks: tuple[dict[int, float], ...] = ()
    """The last two records: the start and end of a measured window."""

    def cpu_seconds(self) -> float:
        """CPU time of all nodes so far, user and system."""
        now = self.cpu_seconds_by_node()
        self.looks = (*self.looks, now)[-2:]
        return sum(now.values())

    def busiest_cpu_s(self) -> float:
        """CPU time of the busiest node in the last window."""
        begin, end = self.looks
        return max(end[node] - begin[node] for node in end)


class RaftApplyTotals(NamedTuple):
    """Totals over all replicas since the nodes started."""

    commands: int
    entries: int


async def applied(cluster: MeasuredCluster) -> RaftApplyTotals:
    """The current totals; two differences give the number of commands per entry."""
    commands = entries = 0
    for port in cluster.client_ports.values():
        for replica in await asyncio.to_thread(replicas_of, port):
            commands += replica["commands"]
            entries += replica["applied_index"]
    return RaftApplyTotals(commands, entries)


async def idle_percent(cluster: MeasuredCluster, seconds: float) -> float:
    """CPU usage of the busiest node without load, in percent of a core."""
    await asyncio.sleep(_CALM_S)
    begun, before = time.perf_counter(), _fine_cpu_s(cluster)
    await asyncio.sleep(seconds)
    elapsed, after = time.perf_counter() - begun, _fine_cpu_s(cluster)
    return 100 * max(after[node] - before[node] for node in after) / elapsed


def _fine_cpu_s(cluster: MeasuredCluster) -> dict[int, float]:
    """Exact to the nanosecond, but without threads that have ended."""
    return {node: cpu_ns(process.pid) / 1e9 for node, process in cluster.processes.items()}
