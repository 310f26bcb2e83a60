"""Nodes in the test's own event loop, whose keys are managed without a door."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

from cluster import Node, NodeConfig
from cluster.storage.wal_config import WalConfig
from cluster.testing import HOST, free_ports
from flo._keys import digest_of, new_key, root_key
from flo.wire.access_messages import RIGHTS, KeyCreate, KeyRemove, KeysChanged
from flo.wire.messages import CallContext

SECRET = b"0123456789abcdef" * 4
ROOT_KEY = root_key(SECRET)
PATIENCE_S = 60


class Nodes:
    """`nodes[1]` is the running node 1."""

    def __init__(self, directory, count, **settings):
        ports = free_ports(2 * count)
        members = ",".join(f"{n}={HOST}:{ports[count + n - 1]}" for n in range(1, count + 1))
        self.settings = {
            n: {
                "data_dir": directory / f"node-{n}",
                "node_id": n,
                "listen": f"{HOST}:{ports[n - 1]}",
                "members": members,
                "partition_count": 2,
                "secret": SECRET,
                "wal": WalConfig(segment_bytes=5 << 20),
                **settings,
            }
            for n in range(1, count + 1)
        }
        self.nodes = {}

    def endpoint(self, node=1):
        return self.settings[node]["listen"]

    def gate(self, node=1):
        return self.nodes[node]._core.router.admission.gate

    async def start(self, node, **settings):
        self.nodes[node] = Node(NodeConfig(**{**self.settings[node], **settings}))
        await self.nodes[node].start()

    async def stop(self, node):
        await self.nodes.pop(node).stop()

    async def stop_all(self):
        await asyncio.gather(*map(self.stop, list(self.nodes)))

    async def ask(self, body, node=1):
        """The answer to a request with all rights."""
        context = CallContext(deadline_ms=PATIENCE_S * 1000)
        return await self.nodes[node]._connector.ask(body, context)

    async def create_key(self, name, right="write", namespace="", *, node=1, **more):
        """Returns the key, which is in force on all running nodes."""
        key = new_key()
        fields = (name.encode(), digest_of(key.encode()), RIGHTS[right], namespace.encode())
        answer = await self.ask(KeyCreate(*fields, **more), node)
        assert isinstance(answer, KeysChanged), answer
        return key

    async def remove_key(self, name, *, node=1):
        answer = await self.ask(KeyRemove(name.encode()), node)
        assert isinstance(answer, KeysChanged), answer
        return answer


@asynccontextmanager
async def running(directory, count=1, **settings):
    """`settings` are those of `NodeConfig`, for all nodes."""
    nodes = Nodes(directory, count, **settings)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(nodes.stop_all)
        for node in nodes.settings:
            await nodes.start(node)
        for each in nodes.nodes.values():
            await each.ready(PATIENCE_S)
        yield nodes


def has_new_votes(node):
    """Whether a node that has lost its disk votes again in all partitions."""
    parts = node._core._parts
    if (
        node._core._data.directory.is_founder
        or parts.groups.keys() != parts._topology.groups.keys()
    ):
        return False
    known = parts._topology.configurations
    return all(each.group.members.own in known[at].voters for at, each in parts.groups.items())
