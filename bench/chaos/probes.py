"""Writes through each node to each partition, whose responses the liveness check judges."""

import asyncio
import time
from collections.abc import AsyncGenerator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from itertools import product

from bench.chaos.catch_ups import CatchUpMeter
from bench.chaos.cluster import ChaosCluster
from bench.chaos.disk_faults import key_in_each_partition
from bench.chaos.histories.liveness import ProbeWrite, covered_s, measured
from bench.chaos.lost_time import StallMeter
from bench.chaos.result import PhaseResult
from bench.chaos.waiting import EXPECTED, PATIENCE_S
from flo import FloClient

_EVERY_S = 0.25


class WriteProbes:
    """The writes of one phase. Times count from `origin`, on the monotonic clock."""

    def __init__(self, cluster: ChaosCluster, origin: float) -> None:
        self._origin = origin
        self._keys = key_in_each_partition(cluster.reach.namespace, cluster.partitions, "probe")
        self._writes: list[ProbeWrite] = []
        self.lost = StallMeter(cluster.directory, self.now_s)
        self.catch_ups = CatchUpMeter()
        self.began_s = self.ended_s = self.now_s()

    def now_s(self) -> float:
        return round(time.monotonic() - self._origin, 3)

    async def write(self, clients: Mapping[int, FloClient]) -> None:
        """Until it is cancelled. Writes overlap, so no time-out of a client adds to a wait."""
        async with asyncio.TaskGroup() as group:
            while True:
                for node, partition in product(clients, self._keys):
                    self._writes.append(ProbeWrite(node, partition, self.now_s()))
                    group.create_task(self._put(clients[node], self._writes[-1]))
                await asyncio.sleep(_EVERY_S)

    async def run_for(self, seconds: float) -> None:
        """Returns when the machine has run the nodes for so long, or after a minute."""
        while (now_s := self.now_s()) - self.began_s < PATIENCE_S:
            if now_s - self.began_s - covered_s(self.lost.spans, self.began_s, now_s) >= seconds:
                return
            await asyncio.sleep(_EVERY_S)

    def measure(self, phase: PhaseResult) -> PhaseResult:
        """The phase with its end and its worst wait."""
        ended = replace(phase, ended_s=self.ended_s)
        return measured(ended, self._writes, self.lost.spans, self.catch_ups.spans)

    async def _put(self, client: FloClient, write: ProbeWrite) -> None:
        with suppress(*EXPECTED):
            await client.kv.put(self._keys[write.partition], b"")
            write.acknowledged_s = self.now_s()


@asynccontextmanager
async def probing(
    cluster: ChaosCluster, clients: Mapping[int, FloClient], origin: float, *, was_cut: bool = False
) -> AsyncGenerator[WriteProbes]:
    """Writes through the client of each node, and measures lost time, until the block ends.
    With `was_cut`, it also measures how the replicas catch up."""
    probes = WriteProbes(cluster, origin)
    async with asyncio.TaskGroup() as group:
        writing = group.create_task(probes.write(clients))
        watching = group.create_task(probes.lost.watch(cluster.processes[n].pid for n in clients))
        ports = [cluster.client_ports[n] for n in clients] if was_cut else []
        following = group.create_task(probes.catch_ups.watch(ports, probes.now_s))
        yield probes
        probes.ended_s = probes.now_s()
        writing.cancel()
        watching.cancel()
        following.cancel()
