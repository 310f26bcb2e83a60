"""What is done to the cluster. Each fault makes sure that it happened, or raises
`FaultHadNoEffect`.

A new one is a class with `inject` and `heal`, a line in a table, and its name in `catalog.py`.
"""

import asyncio
import signal
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any, Protocol

from bench.chaos.cluster import ChaosCluster, Downtime
from bench.chaos.link_faults import CutClients, CutLinks, IsolateNode, RefuseClients, RefusePeers
from bench.chaos.power import LostWrites
from bench.chaos.proofs import FaultHadNoEffect as FaultHadNoEffect
from bench.chaos.proofs import until as until

_AT_LEADER = 0.6


class Fault(Protocol):
    """One fault, injected once and healed once."""

    silenced: Sequence[int]
    """Nodes that cannot lead meanwhile."""
    majority: bool
    """Whether a majority of the nodes is well, and in contact."""

    @property
    def busy(self) -> Sequence[int]:
        """Nodes that another fault must leave alone."""
        ...

    async def inject(self, cluster: Any) -> None:  # noqa: ANN401
        """`cluster` is the kind of `ClusterUnderTest` that the fault's catalog is made for."""

    async def heal(self, cluster: Any) -> None: ...  # noqa: ANN401


class TargetPicker:
    """Draws what a fault is about: often the node that leads most, else any."""

    def __init__(
        self,
        rng: Random,
        nodes: Sequence[int],
        spared: Collection[int] = (),
        *,
        is_harsh: bool = False,
    ) -> None:
        """`nodes`: all of them, those that lead more before those that lead less. `one` draws none
        of `spared`, and with `is_harsh` always the first."""
        self.nodes = list(nodes)
        self._free = [node for node in nodes if node not in spared]
        self._at_leader = 1.0 if is_harsh else _AT_LEADER
        self._rng = rng

    def another_rng(self) -> Random:
        return Random(self._rng.getrandbits(64))

    def one(self) -> int:
        is_at_leader = self._rng.random() < self._at_leader
        return self._free[0] if is_at_leader else self._rng.choice(self._free)

    def two(self) -> tuple[int, int]:
        one = self.one()
        return one, self._rng.choice(self.others(one))

    def most(self) -> list[int]:
        """More than half of the nodes."""
        one = self.one()
        return [one, *self._rng.sample(self.others(one), len(self.nodes) // 2)]

    def others(self, node: int) -> list[int]:
        return [each for each in self.nodes if each != node]


Kinds = dict[str, Callable[[TargetPicker], Fault]]
"""Faults by their names."""


@dataclass
class KillNodes:
    """kill -9, of one or more at the same moment."""

    silenced: Sequence[int]

    def __post_init__(self) -> None:
        self.majority = len(self.silenced) == 1

    @property
    def busy(self) -> Sequence[int]:
        return self.silenced

    async def inject(self, cluster: ChaosCluster) -> None:
        for node in self.silenced:
            cluster.signal(node, signal.SIGKILL)
        for node in self.silenced:
            await asyncio.to_thread(cluster.kill, node)
            code = cluster.processes[node].returncode
            assert code == -signal.SIGKILL, cluster.with_log(node, f"exited with code {code}")
            await _until_closed(cluster, node)

    async def heal(self, cluster: ChaosCluster) -> None:
        await start(cluster, self.silenced)


@dataclass
class PowerCut:
    """kill -9, and what was not synced is lost, all of it or parts. Needs the disks of `power`."""

    silenced: Sequence[int]
    rng: Random = field(repr=False)
    losses: list[LostWrites] = field(default_factory=list[LostWrites])

    def __post_init__(self) -> None:
        self._kill = KillNodes(self.silenced)
        self.majority = self._kill.majority

    @property
    def busy(self) -> Sequence[int]:
        return self.silenced

    async def inject(self, cluster: ChaosCluster) -> None:
        await self._kill.inject(cluster)
        for node in self.silenced:
            loss = await asyncio.to_thread(cluster.disks[node].cut, self.rng)
            self.losses.append(loss)

    async def heal(self, cluster: ChaosCluster) -> None:
        await self._kill.heal(cluster)


@dataclass
class TerminateNode:
    """SIGTERM: the node hands its leaderships over and stops."""

    silenced: Sequence[int]
    majority: bool = True

    @property
    def busy(self) -> Sequence[int]:
        return self.silenced

    async def inject(self, cluster: ChaosCluster) -> None:
        for node in self.silenced:
            code = await asyncio.to_thread(cluster.terminate, node)
            assert code == 0, cluster.with_log(node, f"exited with code {code} on SIGTERM")
            await _until_closed(cluster, node)

    async def heal(self, cluster: ChaosCluster) -> None:
        await start(cluster, self.silenced)


@dataclass
class PauseNode:
    """SIGSTOP: the node is silent, and knows nothing of the time that passes."""

    silenced: Sequence[int]
    majority: bool = True

    @property
    def busy(self) -> Sequence[int]:
        return self.silenced

    async def inject(self, cluster: ChaosCluster) -> None:
        for node in self.silenced:
            cluster.signal(node, signal.SIGSTOP)
            await until(f"node {node} is stopped", partial(cluster.is_stopped, node))
            cluster.stops[node].append(Downtime(time.monotonic()))

    async def heal(self, cluster: ChaosCluster) -> None:
        for node in self.silenced:
            if not cluster.is_stopped(node):
                raise FaultHadNoEffect(f"node {node} kept running while it should have been paused")
            cluster.stops[node][-1].to = time.monotonic()
            cluster.signal(node, signal.SIGCONT)
            await until(f"node {node} resumes", partial(cluster.goes_on, node))


FAULTS: Kinds = {
    "kill a node": lambda draw: KillNodes([draw.one()]),
    "kill a majority": lambda draw: KillNodes(draw.most()),
    "kill all": lambda draw: KillNodes(draw.nodes),
    "terminate a node": lambda draw: TerminateNode([draw.one()]),
    "pause a node": lambda draw: PauseNode([draw.one()]),
    "isolate a node": lambda draw: IsolateNode(draw.one()),
    "mute a node": lambda draw: IsolateNode(draw.one(), hears=True),
    "deafen a node": lambda draw: IsolateNode(draw.one(), is_heard=True),
    "cut a pair": lambda draw: CutLinks([pair := draw.two(), (pair[1], pair[0])]),
    "cut one way of a pair": lambda draw: CutLinks([draw.two()]),
    "refuse peers of a node": lambda draw: RefusePeers([draw.one()]),
    "refuse clients of a node": lambda draw: RefuseClients([draw.nodes[0]]),
    "cut requests to a node": lambda draw: CutClients([draw.nodes[0]], answers=False),
    "cut answers of a node": lambda draw: CutClients([draw.nodes[0]], answers=True),
}

POWER_FAULTS: Kinds = {
    "cut the power of all": lambda draw: PowerCut(draw.nodes, draw.another_rng()),
    "cut the power of a node": lambda draw: PowerCut([draw.one()], draw.another_rng()),
}


async def _until_closed(cluster: ChaosCluster, node: int) -> None:
    """An engine that was just being started has the node's sockets for a moment."""
    await until(f"node {node} stops accepting connections", lambda: not cluster.listens(node))


async def start(cluster: ChaosCluster, nodes: Sequence[int]) -> None:
    """Starts nodes that were stopped, all at once."""
    await asyncio.gather(*(asyncio.to_thread(cluster.start, node) for node in nodes))
