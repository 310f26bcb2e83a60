"""Nodes for the tests of `cluster.backup`: simulated ones without faults, and one on real files."""

from collections import deque
from dataclasses import replace
from random import Random

from cluster import NodeConfig
from cluster.assembly.core import NodeAssembly
from cluster.assembly.data import OpenNodeStorage
from cluster.control.devices import NodeEnvironment
from cluster.control.topology import Topology
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.membership.peer_handler import NodePeerHandler
from flo.wire.messages.core import KvPut
from flo.wire.routing import partition_of
from tests.simulation.node import WITH_RUNS
from tests.simulation.world import World
from tests.unit.node.kit import ManualClock
from tests.unit.node.small_cluster import InlineExecutor

NAMESPACE = b"n"
STEP_S = 0.002
_TICK_EVERY = 10


class Stepped:
    """Nothing happens but in `step`."""

    def start(self, body, node=1):
        """The list that gets the response."""
        answers = []
        self.router_of(node).run(ClientRequest(body, None, ProtocolLimits()), answers.append)
        return answers

    def until(self, done):
        for _ in range(5_000):
            if done():
                return
            self.step()
        raise AssertionError("it does not happen")

    def run(self, seconds):
        for _ in range(round(seconds / STEP_S)):
            self.step()

    def answer(self, answers):
        self.until(lambda: answers)
        (answer,) = answers
        return answer

    def ask(self, body, node=1):
        return self.answer(self.start(body, node))


class Calm(Stepped):
    """Node 1 leads partition 0, and node 2 partition 1. A message takes a step."""

    def __init__(self):
        setup = replace(WITH_RUNS, has_timers=True, is_new_cluster=True)
        replicas = ((1, 2, 3), (2, 3, 4))
        self.world = World(0, 4, log_bytes_max=24_000, replicas=replicas, setup=setup)
        self.nodes, self._steps = self.world.nodes, 0
        for pair in self.world.pairs:
            self.world.connect(*pair)
        self.leaders = [self.nodes[1].partitions[0], self.nodes[2].partitions[1]]
        self.until(lambda: all(each.group.is_ready for each in self.leaders))
        for number in (0, 1):
            self.ask(put(number))

    def router_of(self, node):
        return self.nodes[node].router

    def step(self):
        self.world.clock.now += STEP_S
        self._steps += 1
        for a, b in self.world.links:
            self.world.deliver(a, b, 1000)
        for node in self.nodes.values():
            if not self._steps % _TICK_EVERY:
                node.tick()
            for _ in range(3):
                node.run_callbacks()
        self.world.check()


def put(partition, value=b"1"):
    """Of the one key that the tests use in a partition of `Calm`."""
    keys = (b"%d" % each for each in range(100))
    key = next(each for each in keys if partition_of(NAMESPACE, each, 2) == partition)
    return KvPut(NAMESPACE, key, value)


class _SlowClock(ManualClock):
    """Each reading takes so long that work in short steps makes one at a time."""

    def monotonic(self):
        self.advance(0.001)
        return self.now


class Alone(Stepped):
    """A node with one partition in LMDB; it is its own network. Its timers never run."""

    def __init__(self, directory):
        config = NodeConfig(directory, partition_count=1)
        self.clock, self.data, self._callbacks = _SlowClock(), OpenNodeStorage(config), deque()
        executor, soon = InlineExecutor(), self._callbacks.append
        devices = NodeEnvironment(self.clock, Random(0), self, executor, executor, soon, soon)
        topology = Topology(config, self.data.directory.founding)
        handler = NodePeerHandler(self.data.directory, topology, self.clock)
        self.parts = NodeAssembly(config, topology, self.data, devices, handler, on_failure=_fail)
        self.until(lambda: self.partition.group.is_ready)

    @property
    def partition(self):
        return self.parts.groups[0]

    def router_of(self, _node):
        return self.parts.router

    def step(self):
        self.parts.tick()
        self.settle()

    def settle(self):
        """Runs turns, but no tick."""
        while self._callbacks:
            self._callbacks.popleft()()

    def fill(self, count, value):
        answers = [self.start(KvPut(NAMESPACE, b"%d" % each, value)) for each in range(count)]
        self.settle()
        assert all(each and hasattr(each[0], "version") for each in answers)
        self.partition.flush()

    def close(self):
        self.parts.backups.stop()
        self.data.close()

    def connected(self, _node):
        return False

    has_capacity = connected

    def flush(self):
        """It sends nothing."""


def _fail(error):
    raise AssertionError from error
