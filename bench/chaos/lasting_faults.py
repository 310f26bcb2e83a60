"""Conditions that last: distance, slow syncs and a cut link. A node is killed while they hold.

Writes through every running node show meanwhile whether the partitions commit in time.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from itertools import product

from bench.chaos.cluster import ChaosCluster
from bench.chaos.disk_faults import SlowSyncs, key_in_each_partition
from bench.chaos.faults import Draw, Fault, Kill, Kinds
from bench.chaos.histories.liveness import Write, bound_s, covered_s, measured
from bench.chaos.link_faults import Cut, Slow
from bench.chaos.lost_time import LostTime
from bench.chaos.proxy import HOST, Slowness
from bench.chaos.reach import Reach
from bench.chaos.result import Phase
from bench.chaos.waiting import EXPECTED, PATIENCE_S
from flo import FloClient

_WRITE_EVERY_S = 0.25
_BEYOND_BOUND_S = 4.0
"""A phase lasts so much longer than its bound, not counting lost time. Nodes need four seconds to
measure a longer round trip."""
_TIMEOUT_MS = 30_000


@dataclass
class Lasting:
    """`inject` starts the conditions. `hold` keeps them for one phase with all nodes, and for
    another without the victim."""

    busy: Sequence[int]
    victim: int
    round_trip_s: float = 0.0
    sync_s: float = 0.0
    cut: Sequence[int] = ()
    """The ends of a link."""
    silenced: Sequence[int] = field(init=False)
    majority: bool = field(init=False)
    _injected: list[Fault] = field(default_factory=list[Fault])

    def __post_init__(self) -> None:
        self.silenced = [self.victim]
        self.majority = not self.cut or self.victim in self.cut

    async def inject(self, cluster: ChaosCluster) -> None:
        if self.round_trip_s:
            await self._add(cluster, Slow(cluster.nodes, Slowness(self.round_trip_s / 2)))
        if self.sync_s:
            await self._add(cluster, SlowSyncs(cluster.nodes, self.sync_s))
        if self.cut:
            one, other = self.cut
            await self._add(cluster, Cut([(one, other), (other, one)]))

    async def hold(self, cluster: ChaosCluster, origin: float, phases: list[Phase]) -> None:
        """Appends each phase when it ends, with times that count from `origin`."""
        async with AsyncExitStack() as stack:
            clients = {
                n: await stack.enter_async_context(_client(cluster, n)) for n in cluster.nodes
            }
            phases.append(await self._phase(cluster, clients, lambda: time.monotonic() - origin))
            await clients.pop(self.victim).close()
            await self._add(cluster, Kill([self.victim]))
            phases.append(await self._phase(cluster, clients, lambda: time.monotonic() - origin))

    async def heal(self, cluster: ChaosCluster) -> None:
        """The conditions first: the start of a node takes many syncs."""
        for each in self._injected:
            await each.heal(cluster)

    async def _add(self, cluster: ChaosCluster, fault: Fault) -> None:
        await fault.inject(cluster)
        self._injected.append(fault)

    async def _phase(
        self, cluster: ChaosCluster, clients: dict[int, FloClient], now: Callable[[], float]
    ) -> Phase:
        async def put(write: Write) -> None:
            with suppress(*EXPECTED):
                await clients[write.node].kv.put(keys[write.partition], b"")
                write.acknowledged_s = now()

        keys = key_in_each_partition(cluster.reach.namespace, cluster.partitions, "probe")
        killed = None if self.victim in clients else self.victim
        has_majority = killed is None or self.majority
        bound, lost = bound_s(self.round_trip_s, self.sync_s), LostTime(cluster.directory, now)
        writes: list[Write] = []
        began_s = ended_s = now()
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(lost.watch(cluster.processes[n].pid for n in clients))]
            while ended_s - began_s < PATIENCE_S and (
                ended_s - began_s - covered_s(lost.spans, began_s, ended_s)
                < bound + _BEYOND_BOUND_S
            ):
                # They do not wait for earlier ones, so no client's time-out adds to a wait.
                for node, partition in product(clients, keys):
                    writes.append(Write(node, partition, now()))
                    tasks.append(group.create_task(put(writes[-1])))
                await asyncio.sleep(_WRITE_EVERY_S)
                ended_s = now()
            for each in tasks:
                each.cancel()
        conditions = self.round_trip_s, self.sync_s, list(self.cut), killed
        phase = Phase(round(began_s, 3), round(ended_s, 3), *conditions, has_majority, bound)
        return measured(phase, writes, lost.spans)


def _client(cluster: ChaosCluster, node: int) -> FloClient:
    """It reaches this node alone, which has to forward or relay its writes."""
    reach = Reach(f"{HOST}:{cluster.network.client_links[node].port}")
    return reach.client(_TIMEOUT_MS, only=reach.entrances[0])


def _drawn(draw: Draw, round_trips_s: Sequence[float], syncs_s: Sequence[float]) -> Lasting:
    rng = draw.another_rng()
    return Lasting(draw.nodes, draw.one(), rng.choice(round_trips_s), rng.choice(syncs_s))


def _cut(draw: Draw) -> Lasting:
    ends, victim = sorted(draw.two()), draw.one()
    return Lasting(sorted({*ends, victim}), victim, cut=ends)


LASTING_LINKS: Kinds = {
    "distance, then a kill": lambda draw: _drawn(draw, (0.15, 0.3), (0.0,)),
    "a cut link, then a kill": _cut,
}
LASTING_DISKS: Kinds = {
    "slow syncs, then a kill": lambda draw: _drawn(draw, (0.0,), (0.6, 1.2)),
    "distance and slow syncs, then a kill": lambda draw: _drawn(
        draw, (0.05, 0.15, 0.3), (0.1, 0.6, 1.2)
    ),
}
