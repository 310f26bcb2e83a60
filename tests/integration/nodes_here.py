"""Real nodes in this process, on loopback and with real files, with so little log that snapshots
are needed all the time."""

import asyncio
import json
import shutil
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from pathlib import Path

from bench.harness.cluster_view import ask
from cluster.config.node import Limits
from cluster.storage.wal_config import WalConfig
from flo import FloClient
from flo.wire.messages.core import ClusterStatus, ClusterStatusRequest
from tests.integration.kit import eventually
from tests.support.live_files import read_each
from tests.support.nodes import InProcessNodes
from tests.support.waiting import until

SEGMENT_BYTES = 512 << 10
LOG_BYTES_MAX = 4 * SEGMENT_BYTES
PARTITIONS = 2
NODES_MAX = 7
VALUE_BYTES = 4_000

WAL = WalConfig(
    segment_bytes=SEGMENT_BYTES, batch_bytes_max=128 << 10, tail_bytes=64 << 10, groups_max=8
)
LIMITS = Limits(
    log_bytes_max=LOG_BYTES_MAX,
    value_bytes_max=32 << 10,
    batch_bytes_max=32 << 10,
    takeover_wait_s=0.2,
)


class NodesHere(InProcessNodes):
    """Three founding nodes, or as many as given; those with higher ids join when they start."""

    def __init__(self, directory: Path, founders: int = 3) -> None:
        settings = {"partition_count": PARTITIONS, "limits": LIMITS, "wal": WAL}
        super().__init__(directory, founders, joining=NODES_MAX - founders, **settings)
        for node in self.founders:
            self.settings[node]["peer_listen"] = self.peers[node]

    @property
    def endpoints(self) -> str:
        return ",".join(map(self.endpoint, sorted({*self.founders, *self.running})))

    async def stop(self, *nodes: int) -> None:
        for node in nodes:
            stopping = self.running.pop(node)
            await stopping.hand_over()
            await stopping.stop()

    async def lose_disk(self, node: int) -> None:
        """The node stops and all its data is gone."""
        await self.stop(node)
        shutil.rmtree(self.data_dir(node))

    # --- what nodes have ---

    def log_bytes(self, node: int) -> int:
        """On the disk, with segments that are ready."""
        segments = read_each((self.data_dir(node) / "wal").iterdir(), Path.stat)
        return sum(each.st_blocks * 512 for each in segments.values())

    async def log_is_bounded(self) -> bool:
        """By its limit, and the two segments that are ready.

        While a snapshot is made the log may be longer, by what is written meanwhile: how much that
        is depends on the disk.
        """
        most = max(self.log_bytes(node) for node in self.running)
        return most <= LOG_BYTES_MAX + 3 * SEGMENT_BYTES

    async def are_level(self) -> bool:
        """Everybody that runs has applied the same, and a digest proves it."""
        for number in range(PARTITIONS):
            partitions = [
                node.partitions[number]
                for node in self.running.values()
                if number in node.partitions
            ]
            if any(each.stop_reason for each in partitions):
                return False
            if len({each.group.applied_index for each in partitions}) > 1:
                return False
            assert len({each.replica.digest() for each in partitions}) == 1
        return True

    async def is_learning(self, node: int) -> bool:
        """As its status tells an operator."""
        request = ClusterStatusRequest(partition=None, digest=False)
        port = self.running[node].client_port
        answer = await asyncio.to_thread(ask, port, request, timeout_s=20)
        assert isinstance(answer, ClusterStatus)
        rows = json.loads(answer.document)["partitions"]
        return any(row["learning"] for row in rows)

    def leaders(self) -> list[int]:
        return [
            number
            for node in self.running.values()
            for number, partition in node.partitions.items()
            if partition.group.is_leader
        ]


@asynccontextmanager
async def nodes_here(directory: Path, *start: int, founders: int = 3) -> AsyncGenerator[NodesHere]:
    async with NodesHere(directory, founders) as nodes:
        await nodes.start(*(start or range(1, founders + 1)))
        yield nodes
        assert not nodes.failures


async def write(nodes: NodesHere, count: int, *, tag: str = "key", keys: int = 6) -> None:
    """Overwrites so few keys that the state, with their history, stays small. The log grows."""
    async with FloClient(nodes.endpoints) as client:
        limit = asyncio.Semaphore(32)

        async def one(number: int) -> None:
            async with limit:
                value = b"%s %d " % (tag.encode(), number) + bytes(VALUE_BYTES)
                await client.kv.put(f"{tag}-{number % keys}", value)

        async with asyncio.TaskGroup() as group:
            for number in range(count):
                group.create_task(one(number))


async def check_written(nodes: NodesHere, count: int, *, tag: str = "key", keys: int = 6) -> None:
    """Each key has one of the values written to it."""
    async with FloClient(nodes.endpoints) as client:
        for number in range(min(count, keys)):
            found = await client.kv.get(f"{tag}-{number}")
            assert found is not None, f"{tag}-{number} is gone"
            name, written, _ = found.value.split(b" ", 2)
            assert name == tag.encode()
            assert int(written) % keys == number


async def plan_reached(nodes: NodesHere) -> None:
    """All running nodes agree on plan and voters, and have their planned replicas."""

    def is_reached() -> bool:
        parts = [each._parts for each in nodes.running.values()]
        if len({each._topology.document.version for each in parts}) > 1:
            return False
        for each in parts:
            topology = each._topology
            plan = topology.document.plan
            if topology.configurations != parts[0]._topology.configurations:
                return False
            own = {at for at in plan if topology.node_id in plan[at].nodes}
            if own != set(each.groups) or not all(map(topology.is_settled, plan)):
                return False
            if not all(
                topology.configurations[at].names(each.groups[at].group.members.own) for at in own
            ):
                return False
        return True

    await until(is_reached, "the plan is reached")


async def all_level(nodes: NodesHere) -> None:
    await eventually("the replicas are level", nodes.are_level)
