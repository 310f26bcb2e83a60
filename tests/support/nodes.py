"""Real nodes in the test's event loop, on loopback ports that stay reserved across restarts."""

import asyncio
import weakref

from cluster import Node, NodeConfig
from cluster.node import NodeCore
from cluster.testing import HOST, HeldPorts
from tests.support.waiting import TIMEOUT_S


class InProcessNodes:
    """Starts and stops `NodeCore`s. The `joining` nodes after the `founders` join when they start.

    `settings[node]` holds the arguments of `NodeConfig`, and `clocks[node]` an optional clock. A
    test may change both before it starts the node.
    """

    def __init__(self, directory, founders, *, joining=0, partition_count=2, **settings):
        count = founders + joining
        held = HeldPorts(2 * count)
        self._release_ports = weakref.finalize(self, held.close)
        self.ports = dict(enumerate(held.numbers[:count], 1))
        self.peer_ports = dict(enumerate(held.numbers[count:], 1))
        self.peers = {node: f"{HOST}:{port}" for node, port in self.peer_ports.items()}
        self.founders = range(1, founders + 1)
        self.members = ",".join(f"{node}={self.peers[node]}" for node in self.founders)
        self.settings = {}
        for node, port in self.ports.items():
            own = {"data_dir": directory / f"node-{node}", "listen": f"{HOST}:{port}"}
            if node in self.founders:
                own.update(node_id=node, members=self.members, partition_count=partition_count)
            else:
                own.update(peer_listen=self.peers[node])
            self.settings[node] = own | settings
        self.running = {}
        self.clocks = {}
        self.failures = []

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        await self.stop_all()
        self._release_ports()

    def endpoint(self, node=1):
        return self.settings[node]["listen"]

    def data_dir(self, node):
        return self.settings[node]["data_dir"]

    def config(self, node, **changed):
        settings = self.settings[node] | changed
        if node not in self.founders and "join" not in settings:
            settings["join"] = [
                self.peers[n] for n in dict.fromkeys([*self.running, *self.founders])
            ]
        return NodeConfig(**settings)

    async def start(self, *nodes, engine=None, **changed):
        """`changed` are arguments of `NodeConfig`, for this start only."""
        for node in nodes:
            starting = self._create(self.config(node, **changed), self.clocks.get(node), engine)
            await starting.start()
            self.running[node] = starting

    async def stop(self, *nodes):
        """Stops them together. A `NodeCore` hands no leadership over; a `Node` does."""
        await asyncio.gather(*(self.running.pop(node).stop() for node in nodes))

    async def stop_all(self):
        await self.stop(*self.running)

    def _create(self, config, clock, engine):
        return NodeCore(config, clock=clock, on_failure=self.failures.append, engine=engine)


class EmbeddedNodes(InProcessNodes):
    """The same with the public `Node`, which has an engine and a client."""

    async def ready(self):
        await asyncio.gather(*(node.ready(TIMEOUT_S) for node in self.running.values()))

    def client(self, node=1):
        return self.running[node].client()

    def _create(self, config, clock, engine):
        assert engine is None, "a Node always runs its own engine"
        return Node(config, clock=clock)
