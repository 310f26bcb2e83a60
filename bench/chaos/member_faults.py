"""Members change: nodes join, are removed, lose their disk, or return after their removal."""

import asyncio
import json
import shutil
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.chaos.cluster import NODES, ChaosCluster
from bench.chaos.faults import Draw, Fault, Ineffective, Kill, start
from bench.chaos.proxy import Link
from bench.chaos.waiting import PATIENCE_S, eventually
from bench.cluster_view import ask, digests_of
from bench.local_cluster import LocalCluster
from flo.wire.member_messages import REMOVE, MembersChange
from flo.wire.messages import ClusterStatusRequest

_NODES_MAX = 5
_EXIT_REMOVED = 5
_POLL_S = 0.1

WITHOUT_PEER_LINKS = ("kill a node", "kill all", "terminate a node", "pause a node")
"""The other faults that a `ChangingCluster` can have."""


class ChangingCluster(ChaosCluster):
    """Only the connections of clients pass links."""

    def __init__(self, directory: Path, shim: Path | None = None) -> None:
        assert shim is None, "a joining node has no disk whose power can be cut"
        super().__init__(directory)
        self.peer_links = {}
        self._leaving: list[int] = []

    async def join(self) -> None:
        node = self.add()
        self.stops[node] = []
        self.client_links[node] = Link(self.client_ports[node])
        await self.client_links[node].open()
        await start(self, [node])

    async def remove(self, node: int) -> None:
        """Returns when the cluster has accepted it; it refuses while a majority is at stake."""
        port = next(port for other, port in self.client_ports.items() if other != node)
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                await asyncio.to_thread(ask, port, MembersChange(REMOVE, node))
            except RuntimeError as refusal:
                if time.monotonic() > deadline:
                    raise Ineffective(f"node {node} is not removed: {refusal}") from refusal
                await asyncio.sleep(_POLL_S)
            else:
                self._leaving.append(node)
                return

    async def settle(self) -> None:
        """Returns when the plan is reached, and removed nodes have ended. Those that were dead are
        started once more."""
        leaving, self._leaving = self._leaving, []
        staying = [node for node in self.nodes if node not in leaving]
        await eventually(
            f"nodes {staying} reach the plan", lambda: asyncio.to_thread(self._is_reached, staying)
        )
        for node in leaving:
            await asyncio.to_thread(self._see_off, node)
        for node, link in self.client_links.items():
            if node not in staying:
                link.lead_to(self.client_ports[staying[node % len(staying)]])

    async def check_replicas(self) -> None:
        """Call it when the replicas are level, and nothing is written any more."""
        for partition in range(self.partitions):

            async def agree(partition: int = partition) -> bool:
                found = await asyncio.to_thread(digests_of, self, partition)
                assert len(found) == NODES, f"partition {partition} has the replicas {found}"
                if len({index for index, _ in found}) > 1:
                    return False
                assert len(set(found)) == 1, f"partition {partition} differs"
                return True

            await eventually(f"the replicas of partition {partition} are level", agree)

    def _see_off(self, node: int) -> None:
        if self.processes[node].poll() not in (None, _EXIT_REMOVED):
            assert self.processes[node].returncode < 0, f"node {node} has failed"
            self.start(node)  # Its directory does not know of the removal.
        self.processes[node].wait(PATIENCE_S)
        code = self.forget(node)
        assert code == _EXIT_REMOVED, f"the removed node {node} has ended with {code}"

    def _is_reached(self, staying: list[int]) -> bool:
        """Whether all know just these nodes, and each partition has its replicas and no others."""
        holders: dict[int, list[int]] = {number: [] for number in range(self.partitions)}
        named: dict[int, list[int]] = {}
        for node in staying:
            status = json.loads(ask(self.client_ports[node], ClusterStatusRequest()).document)
            if status["plan"]["moving"] or [each["id"] for each in status["nodes"]] != staying:
                return False
            for row in status["partitions"]:
                if row["learning"] or not row["takes_part"] or not row["votes"]:
                    return False
                holders[row["partition"]].append(node)
                named[row["partition"]] = sorted(row["replicas"])
        return holders == named

    def _members(self, node: int) -> str:
        return LocalCluster._members(self, node)


@dataclass
class Join:
    """A node joins. If that makes too many, `spare` is removed at once."""

    spare: int
    silenced: Sequence[int] = ()
    majority: bool = True

    @property
    def busy(self) -> Sequence[int]:
        return [self.spare]

    async def inject(self, cluster: ChangingCluster) -> None:
        await cluster.join()
        if len(cluster.nodes) > _NODES_MAX:
            await cluster.remove(self.spare)

    async def heal(self, cluster: ChangingCluster) -> None:
        """`settle` follows."""


@dataclass
class Remove:
    """A node is removed, after another has joined if it is needed."""

    silenced: Sequence[int]
    is_dead: bool
    majority: bool = True

    @property
    def busy(self) -> Sequence[int]:
        return self.silenced

    async def inject(self, cluster: ChangingCluster) -> None:
        if len(cluster.nodes) == NODES:
            await cluster.join()
        if self.is_dead:
            await Kill(self.silenced).inject(cluster)
        await cluster.remove(self.silenced[0])

    async def heal(self, cluster: ChangingCluster) -> None:
        """`settle` follows."""


@dataclass
class LoseDisk:
    """kill -9, and a start on an empty directory."""

    silenced: Sequence[int]
    majority: bool = True

    @property
    def busy(self) -> Sequence[int]:
        return self.silenced

    async def inject(self, cluster: ChangingCluster) -> None:
        await Kill(self.silenced).inject(cluster)
        await asyncio.to_thread(shutil.rmtree, cluster.directory / f"node-{self.silenced[0]}")

    async def heal(self, cluster: ChangingCluster) -> None:
        await start(cluster, self.silenced)


MEMBER_FAULTS: dict[str, Callable[[Draw], Fault]] = {
    "add a node": lambda draw: Join(draw.one()),
    "remove a node": lambda draw: Remove([draw.one()], is_dead=False),
    "remove a dead node": lambda draw: Remove([draw.one()], is_dead=True),
    "empty a directory": lambda draw: LoseDisk([draw.one()]),
}
