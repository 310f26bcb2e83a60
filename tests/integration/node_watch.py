"""Looks at node processes from outside while they work: memory, life, and what the machine does."""

import asyncio
import os
import threading
import time
from collections import deque
from pathlib import Path

from bench.harness.cluster_view import ReplicaStatus, replicas_of
from bench.harness.local_cluster import LocalCluster
from tests.integration.kit import eventually

_STEP_S = 0.05
_WINDOW_S = 0.5
"""The shortest time after which a follower may ask for votes."""
_STARVED_SHARE = 0.8
_LATE_S = 0.25
_SLOW_SYNC_S = 1.0
"""A node syncs several times before it answers, and its clients wait for 5 s."""
_OTHERS_SHARE = 0.1


class NodeWatch:
    """Samples all nodes of a cluster, and their disk, in two threads until the block ends."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self.peak_bytes = dict.fromkeys(cluster.processes, 0)
        """Anonymous memory: without files that are mapped, which the kernel may drop."""
        self.dead: set[int] = set()
        self.waited_share = 0.0
        """How much of some half second a node was ready to run, and got no processor."""
        self.latest_s = 0.0
        """How late a sample came: this process got no processor either, and has seen too little."""
        self._waits = {node: deque[tuple[float, float]]() for node in cluster.processes}
        self.slowest_sync_s = 0.0
        """Of one byte, on the disk of the nodes."""
        self.others_share = 0.0
        """How much of the time of all processors went to other programs, or to other guests of the
        host. Known when the block has ended."""
        self._ticks_before = self._ticks()
        self._ended = threading.Event()
        # A slow sync shall not delay the samples.
        self._threads = [
            threading.Thread(target=target, name="node watch", daemon=True)
            for target in (self._watch, self._sync)
        ]

    def __enter__(self) -> "NodeWatch":
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        for thread in self._threads:
            thread.join()
        (total, others), (total_before, others_before) = self._ticks(), self._ticks_before
        self.others_share = (others - others_before) / max(1, total - total_before)

    @property
    def is_disturbed(self) -> bool:
        """Calls may miss their deadlines: a node admits what it could do in the last second, and
        needs several times as long when other programs then take processors and disk."""
        return self.others_share > _OTHERS_SHARE or self.is_starved

    @property
    def is_starved(self) -> bool:
        """The machine, not the load, made a node stand still: then an election is right."""
        return (
            self.waited_share > _STARVED_SHARE
            or self.latest_s > _LATE_S
            or self.slowest_sync_s > _SLOW_SYNC_S
        )

    def _ticks(self) -> tuple[int, int]:
        """Of all processors: in total, and for others. The kernel's count as ours."""
        times = [int(each) for each in Path("/proc/stat").read_text().split()[1:9]]
        user, nice, *_, stolen = times
        nodes = [each.pid for each in self._cluster.processes.values() if each.returncode is None]
        ours = sum(
            int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11])
            for pid in (os.getpid(), *nodes)
        )
        return sum(times), user + nice + stolen - ours

    def _watch(self) -> None:
        begun = time.monotonic()
        while not self._ended.wait(_STEP_S):
            self.latest_s = max(self.latest_s, time.monotonic() - begun - _STEP_S)
            for node, process in self._cluster.processes.items():
                if process.poll() is None:
                    self._sample(node, process.pid)
                else:
                    self.dead.add(node)
            begun = time.monotonic()

    def _sync(self) -> None:
        with (self._cluster.directory / "watch").open("wb", buffering=0) as file:
            while not self._ended.wait(_STEP_S):
                begun = time.monotonic()
                file.write(b"x")
                os.fsync(file.fileno())
                self.slowest_sync_s = max(self.slowest_sync_s, time.monotonic() - begun)

    def _sample(self, node: int, pid: int) -> None:
        status = Path(f"/proc/{pid}/status").read_text()
        kib = int(status.partition("RssAnon:")[2].split()[0])
        self.peak_bytes[node] = max(self.peak_bytes[node], kib << 10)
        # Of its main thread, which does all the work.
        schedule = Path(f"/proc/{pid}/task/{pid}/schedstat").read_text()
        now, waited_s = time.monotonic(), int(schedule.split()[1]) / 1e9
        waits = self._waits[node]
        waits.append((now, waited_s))
        while len(waits) > 2 and now - waits[1][0] >= _WINDOW_S:
            waits.popleft()
        begun, waited_before_s = waits[0]
        if now - begun >= _WINDOW_S:
            share = (waited_s - waited_before_s) / (now - begun)
            self.waited_share = max(self.waited_share, share)


async def leaderships_of(cluster: LocalCluster) -> dict[tuple[int, int], tuple[int, int]]:
    """By node and partition: the term and the leader."""
    return {
        (node, row["partition"]): (row["term"], row["leader"])
        for node, row in await _replicas(cluster)
    }


async def wait_until_settled(cluster: LocalCluster) -> None:
    """Returns when every partition is led by the node that it prefers, and all nodes know."""

    async def settled() -> bool:
        return all(row["leader"] == row["replicas"][0] for _, row in await _replicas(cluster))

    await eventually("the preferred nodes lead", settled)


async def _replicas(cluster: LocalCluster) -> list[tuple[int, ReplicaStatus]]:
    return [
        (node, row)
        for node, port in cluster.client_ports.items()
        for row in await asyncio.to_thread(replicas_of, port)
    ]
