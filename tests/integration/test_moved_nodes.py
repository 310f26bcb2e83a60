"""A node that comes back at another address is found by the others, who still have the old one."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from cluster.config.node import NodeConfig
from cluster.embedded import Node
from cluster.storage.wal_config import WalConfig
from cluster.testing import HeldPorts
from flo import FloClient
from tests.integration.kit import eventually
from tests.support.systems import linux_only

IDS = (1, 2, 3)
FORMER, NEW = "127.0.0.1", "127.0.0.2"


class Movable:
    """Three nodes in this process, each of which can be started again at another address."""

    def __init__(self, directory: Path, ports: list[int]) -> None:
        self._directory = directory
        self._ports = dict(zip(IDS, zip(ports[:3], ports[3:], strict=True), strict=True))
        self.nodes: dict[int, Node] = {}

    async def start(self, node_id: int, host: str = FORMER) -> None:
        """Its own entry is the only one in its member list that knows of the new address."""
        hosts = dict.fromkeys(IDS, FORMER) | {node_id: host}
        config = NodeConfig(
            self._directory / str(node_id),
            node_id=node_id,
            listen=f"{host}:{self._ports[node_id][0]}",
            members=",".join(f"{each}={hosts[each]}:{self._ports[each][1]}" for each in IDS),
            partition_count=4,
            wal=WalConfig(segment_bytes=5 << 20),
        )
        self.nodes[node_id] = Node(config)
        await self.nodes[node_id].start()

    async def move(self, node_id: int) -> None:
        await self.nodes.pop(node_id).stop()
        await self.start(node_id, NEW)

    async def check(self) -> None:
        """Every node answers for all partitions, within the time of a call."""
        await asyncio.gather(*(each.client().kv.scan() for each in self.nodes.values()))


@asynccontextmanager
async def movable(directory: Path) -> AsyncGenerator[Movable]:
    with HeldPorts(6) as held:
        cluster = Movable(directory, held.numbers)
        try:
            await asyncio.gather(*(cluster.start(each) for each in IDS))
            await asyncio.gather(*(each.ready() for each in cluster.nodes.values()))
            yield cluster
        finally:
            for node in cluster.nodes.values():
                await node.stop()


@linux_only
async def test_a_node_that_has_moved_is_found(tmp_path: Path) -> None:
    """Node 1 has the lowest id, so the others look for it."""
    async with movable(tmp_path) as cluster:
        await cluster.move(1)
        await cluster.check()

        async def clients_are_told() -> bool:
            async with FloClient(cluster.nodes[3].endpoint) as client:
                known = {node.endpoint for node in client.health().nodes}
            return cluster.nodes[1].endpoint in known

        await eventually("node 3 tells clients the new address", clients_are_told)


@linux_only
@pytest.mark.nightly
async def test_two_moved_nodes_find_each_other_through_the_third(tmp_path: Path) -> None:
    async with movable(tmp_path) as cluster:
        await cluster.move(1)
        await cluster.check()
        await cluster.move(2)
        await cluster.check()
        await cluster.nodes.pop(3).stop()
        await asyncio.gather(*(each.ready() for each in cluster.nodes.values()))
