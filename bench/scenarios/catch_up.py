"""Watches a restarted node until it has caught up with the others."""

import asyncio
import os
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from bench.harness.cluster_view import ReplicaStatus, replicas_of
from bench.harness.footprint import MemoryUsage, snapshots_in, written_mb
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tcp_stats import ReceivedBytesMeter

_LAG_S = 0.2
"""A node has caught up when it has applied everything that was committed this long ago."""
_GIVE_UP_S = 900.0
_MB = 1_000_000


@dataclass
class RestartTimings:
    """Measurements of a restart. Times are in seconds since the process started."""

    ready_s: float
    """When it listens."""
    level_s: float
    """When it has applied all committed entries, in every partition, and votes."""
    memory: MemoryUsage
    """At that time."""
    memory_most: MemoryUsage
    received_mb: float
    """From the other nodes."""
    written_mb: float
    """To the disk."""
    own_snapshots: int
    """Partitions of which it had a snapshot itself."""
    by_snapshot: int
    """Partitions that received a snapshot; the others needed the log alone."""


class _RestartMonitor:
    """Observations of one restarted node."""

    def __init__(self, cluster: MeasuredCluster, node: int, held: set[int]) -> None:
        self._cluster = cluster
        self._node = node
        self._others = [other for other in cluster.client_ports if other != node]
        self._held = held
        self._sent: set[Path] = set()
        """Snapshots of the other nodes. If this node has the same one, it was sent to it."""
        self._own: set[Path] = set()
        self._memory: list[MemoryUsage] = []
        self._received = ReceivedBytesMeter(
            cluster.processes[node].pid, but_port=cluster.client_ports[node]
        )

    def look(self) -> None:
        cluster = self._cluster
        for other in self._others:
            self._sent |= snapshots_in(cluster.data_dir(other))
        self._own |= snapshots_in(cluster.data_dir(self._node))
        self._memory.append(cluster.memory(self._node))
        self._received.look()

    def committed(self) -> dict[int, int]:
        """Commit index by partition, as reported by the leaders; partitions without a leader are
        missing."""
        return {
            row["partition"]: row["commit_index"]
            for other in self._others
            for row in replicas_of(self._cluster.client_ports[other])
            if row["role"] == "leader"
        }

    def is_level(self, committed: dict[int, int]) -> bool:
        try:
            rows = replicas_of(self._cluster.client_ports[self._node], timeout_s=_LAG_S)
        except OSError:  # It is too busy to answer.
            return False
        # After a lost disk the replicas appear one by one.
        if {row["partition"] for row in rows} != self._held:
            return False
        return all(
            _counts(row) and row["applied_index"] >= committed.get(row["partition"], 0)
            for row in rows
        )

    def result(
        self, *, ready_s: float, level_s: float, before: set[Path], kept: set[str]
    ) -> RestartTimings:
        """`kept`: the folders of the states whose files were not replaced."""
        got = (self._own - before) & self._sent
        # Where states have checkpoints, a received snapshot is renamed to the state at once.
        checkpoints = self._cluster.data_dir(self._node).glob("state/*/checkpoint")
        replaced = {path.parent.name for path in checkpoints} - kept
        got |= {path for path in self._sent if path.parent.name in replaced}
        return RestartTimings(
            ready_s=ready_s,
            level_s=level_s,
            memory=self._memory[-1],
            memory_most=max(self._memory, key=lambda memory: memory.heap),
            received_mb=self._received.total / _MB,
            written_mb=written_mb(self._cluster.processes[self._node].pid),
            own_snapshots=len({path.parent for path in before}),
            by_snapshot=len({path.parent for path in got}),
        )


async def start_and_watch(cluster: MeasuredCluster, node: int) -> RestartTimings:
    """Starts a stopped node; returns when it has caught up. RuntimeError after a timeout."""
    with ExitStack() as stack:
        states = {
            path.parent.name: stack.enter_context(path.open("rb")).fileno()
            for path in cluster.data_dir(node).glob("state/*/data.mdb")
        }
        return await _watch(cluster, node, states)


async def _watch(cluster: MeasuredCluster, node: int, states: dict[str, int]) -> RestartTimings:
    before = snapshots_in(cluster.data_dir(node))
    held = await asyncio.to_thread(_partitions_of, cluster, node)
    begun = time.perf_counter()
    await asyncio.to_thread(cluster.start, node)
    ready_s = time.perf_counter() - begun
    watch = _RestartMonitor(cluster, node, held)
    while time.perf_counter() - begun < _GIVE_UP_S:
        committed = await asyncio.to_thread(watch.committed)
        await asyncio.to_thread(watch.look)
        await asyncio.sleep(_LAG_S)
        if await asyncio.to_thread(watch.is_level, committed):
            level_s = time.perf_counter() - begun
            await asyncio.to_thread(watch.look)
            kept = {name for name, file in states.items() if os.fstat(file).st_nlink}
            return watch.result(ready_s=ready_s, level_s=level_s, before=before, kept=kept)
    raise RuntimeError(f"node {node} has not caught up with the others after {_GIVE_UP_S:g} s")


def _partitions_of(cluster: MeasuredCluster, node: int) -> set[int]:
    """Those with a replica on a stopped node, as the other nodes know."""
    ports = [port for other, port in cluster.client_ports.items() if other != node]
    rows = [row for port in ports for row in replicas_of(port)]
    return {row["partition"] for row in rows if node in row["replicas"]}


def _counts(row: ReplicaStatus) -> bool:
    is_whole = row["takes_part"] and not row["learning"] and row["broken"] is None
    return is_whole and row.get("votes", True)
