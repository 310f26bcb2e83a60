"""Conditions that last: distance, slow syncs and a cut link. A node is killed while they hold."""

import asyncio
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.cluster import ChaosCluster
from bench.chaos.disk_faults import SlowSyncs
from bench.chaos.faults import Fault, KillNodes, Kinds, TargetPicker
from bench.chaos.histories.liveness import bound_s
from bench.chaos.inspection import status_of
from bench.chaos.link_faults import CutLinks, SlowLinks
from bench.chaos.probes import probing
from bench.chaos.proxy import HOST, LinkDelay
from bench.chaos.result import PhaseResult
from flo import FloClient

_BEYOND_BOUND_S = 4.0
"""A phase lasts so much longer than its bound, not counting lost time. Nodes need four seconds to
measure a longer round trip."""
_PLACING_S = 15.0
_POLL_S = 0.25
_TIMEOUT_MS = 30_000


@dataclass
class SustainedFault:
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
            await self._add(cluster, SlowLinks(cluster.nodes, LinkDelay(self.round_trip_s / 2)))
        if self.sync_s:
            await self._add(cluster, SlowSyncs(cluster.nodes, self.sync_s))
        if self.cut:
            one, other = self.cut
            await self._add(cluster, CutLinks([(one, other), (other, one)]))

    async def hold(self, cluster: ChaosCluster, origin: float, phases: list[PhaseResult]) -> None:
        """Appends each phase when it ends, with times that count from `origin`."""
        async with AsyncExitStack() as stack:
            clients = {
                n: await stack.enter_async_context(_client(cluster, n)) for n in cluster.nodes
            }
            async with probing(cluster, clients, origin) as probes:
                phase = self._phase(probes.began_s, killed=None, may_hand_over=True)
                await probes.run_for(phase.bound_s + _BEYOND_BOUND_S)
                # Only slow syncs make a hand-over longer than a failover.
                is_placed = not self.sync_s or await _preferred_lead(cluster)
            phases.append(probes.measure(phase))
            await clients.pop(self.victim).close()
            await self._add(cluster, KillNodes([self.victim]))
            async with probing(cluster, clients, origin, was_cut=self.victim in self.cut) as probes:
                phase = self._phase(probes.began_s, killed=self.victim, may_hand_over=not is_placed)
                await probes.run_for(phase.bound_s + _BEYOND_BOUND_S)
            phases.append(probes.measure(phase))

    async def heal(self, cluster: ChaosCluster) -> None:
        """The conditions first: the start of a node takes many syncs."""
        for each in self._injected:
            await each.heal(cluster)

    async def _add(self, cluster: ChaosCluster, fault: Fault) -> None:
        await fault.inject(cluster)
        self._injected.append(fault)

    def _phase(self, now_s: float, *, killed: int | None, may_hand_over: bool) -> PhaseResult:
        conditions = self.round_trip_s, self.sync_s, list(self.cut), killed
        bound = bound_s(self.round_trip_s, self.sync_s, may_hand_over=may_hand_over)
        return PhaseResult(now_s, now_s, *conditions, killed is None or self.majority, bound)


async def _preferred_lead(cluster: ChaosCluster) -> bool:
    """Waits until each partition has its preferred leader, so that no hand-over is to come."""
    deadline = time.monotonic() + _PLACING_S
    while time.monotonic() < deadline:
        with suppress(OSError, RuntimeError):
            statuses = [await status_of(port) for port in cluster.client_ports.values()]
            rows = [row for each in statuses for row in each["partitions"]]
            if all(row["leader"] == row["replicas"][0] for row in rows):
                return True
        await asyncio.sleep(_POLL_S)
    return False


def _client(cluster: ChaosCluster, node: int) -> FloClient:
    """It reaches this node alone, which has to forward or relay its writes."""
    reach = ClientConnectSettings(f"{HOST}:{cluster.network.client_links[node].port}")
    return reach.client(_TIMEOUT_MS, only=reach.entrances[0])


def _drawn(
    draw: TargetPicker, round_trips_s: Sequence[float], syncs_s: Sequence[float]
) -> SustainedFault:
    rng = draw.another_rng()
    return SustainedFault(draw.nodes, draw.one(), rng.choice(round_trips_s), rng.choice(syncs_s))


def _cut(draw: TargetPicker) -> SustainedFault:
    ends, victim = sorted(draw.two()), draw.one()
    return SustainedFault(sorted({*ends, victim}), victim, cut=ends)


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
