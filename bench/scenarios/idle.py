"""Measures the CPU time of nodes that have nothing to do."""

import asyncio
import time
from pathlib import Path
from typing import TypedDict

from bench.harness.cluster_view import wait_until_settled
from bench.harness.local_cluster import LocalCluster


class IdleNodeUsage(TypedDict):
    node: int
    cpu_percent: float
    """Of one core."""


def cpu_ns(pid: int) -> int:
    """The time that the threads of a process have run. /proc/PID/stat counts in steps of 10 ms."""
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(each.read_text().split()[0]) for each in threads)


async def run_idle(
    cluster: LocalCluster, *, settle_s: float, seconds: float
) -> list[IdleNodeUsage]:
    """Prints and returns each node's share."""
    await wait_until_settled(cluster)
    await asyncio.sleep(settle_s)
    pids = {node: process.pid for node, process in cluster.processes.items()}
    began_ns, before = time.monotonic_ns(), {node: cpu_ns(pid) for node, pid in pids.items()}
    await asyncio.sleep(seconds)
    passed_ns = time.monotonic_ns() - began_ns
    rows: list[IdleNodeUsage] = [
        {"node": node, "cpu_percent": round(100 * (cpu_ns(pid) - before[node]) / passed_ns, 3)}
        for node, pid in pids.items()
    ]
    for row in rows:
        print(f"node {row['node']}: {row['cpu_percent']:.2f} % of a core")
    return rows
