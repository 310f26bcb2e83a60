"""Members change: nodes join, are removed, lose their disk, or return after their removal.

A fault only begins its change. A second fault may come while replicas move, so the wait for the
plan, `ChaosCluster.settle`, follows the healing of both.
"""

import asyncio
import shutil
from collections.abc import Sequence
from dataclasses import dataclass

from bench.chaos.cluster import NODES, ChaosCluster
from bench.chaos.faults import KillNodes, Kinds, start

_NODES_MAX = 5


@dataclass
class JoinNode:
    """A node joins. If that makes too many, `spare` is removed at once."""

    spare: int
    silenced: Sequence[int] = ()
    majority: bool = True
    _changed: Sequence[int] = ()

    @property
    def busy(self) -> Sequence[int]:
        return self._changed or [self.spare]

    async def inject(self, cluster: ChaosCluster) -> None:
        await cluster.join()
        self._changed = cluster.nodes[-1:]
        if len(cluster.nodes) > _NODES_MAX:
            await cluster.remove(self.spare)
            self._changed = [self.spare, *self._changed]

    async def heal(self, cluster: ChaosCluster) -> None:
        """`settle` follows."""


@dataclass
class RemoveNode:
    """A node is removed, after another has joined if it is needed."""

    silenced: Sequence[int]
    is_dead: bool
    majority: bool = True

    @property
    def busy(self) -> Sequence[int]:
        return self.silenced

    async def inject(self, cluster: ChaosCluster) -> None:
        if len(cluster.nodes) == NODES:
            await cluster.join()
            if self.is_dead:
                # A partition that moves may have two voters for a moment, and then needs both.
                await cluster.settle()
        if self.is_dead:
            await KillNodes(self.silenced).inject(cluster)
        await cluster.remove(self.silenced[0])

    async def heal(self, cluster: ChaosCluster) -> None:
        """`settle` follows."""


@dataclass
class LoseDisk:
    """kill -9, and a start on an empty directory."""

    silenced: Sequence[int]
    majority: bool = True

    @property
    def busy(self) -> Sequence[int]:
        return self.silenced

    async def inject(self, cluster: ChaosCluster) -> None:
        await KillNodes(self.silenced).inject(cluster)
        node = self.silenced[0]
        if node in cluster.disks:
            await asyncio.to_thread(cluster.disks[node].wipe)
        else:
            await asyncio.to_thread(shutil.rmtree, cluster.directory / f"node-{node}")

    async def heal(self, cluster: ChaosCluster) -> None:
        await start(cluster, self.silenced)


MEMBER_FAULTS: Kinds = {
    "add a node": lambda draw: JoinNode(draw.one()),
    "remove a node": lambda draw: RemoveNode([draw.one()], is_dead=False),
    "remove a dead node": lambda draw: RemoveNode([draw.one()], is_dead=True),
    "empty a directory": lambda draw: LoseDisk([draw.one()]),
}
