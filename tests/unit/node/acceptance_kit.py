"""Steps a simulated cluster and cuts its links."""

from cluster.primitives.kv.layouts import PUT
from cluster.primitives.view import Result
from cluster.raft.types import NodeId
from tests.simulation.node import SimNode
from tests.simulation.world import World

DONE, UNKNOWN = "done", "unknown"


class Teller:
    """Implements `Waiter`; `outcomes` is everything it was told."""

    def __init__(self) -> None:
        self.outcomes: list[str] = []

    def on_result(self, result: Result) -> None:
        assert result[0] == 0
        self.outcomes.append(DONE)

    def on_not_leader(self, leader: NodeId) -> None:
        self.outcomes.append("not leader")

    def on_unknown(self) -> None:
        self.outcomes.append(UNKNOWN)


def connected(size: int = 3) -> World:
    world = World(5, size, log_bytes_max=12_000)
    for pair in world.pairs:
        world.connect(*pair)
    run(world, world.node_ids, 100)
    return world


def step(world: World, nodes: tuple[NodeId, ...], count: int = 1000) -> None:
    """A moment for some nodes; up to `count` messages on each link between them."""
    world.clock.now += 0.01
    for node_id in nodes:
        world.nodes[node_id].tick()
        world.nodes[node_id].run_callbacks()
    for a, b in world.links:
        if a in nodes and b in nodes:
            world.deliver(a, b, count)
    for node_id in nodes:
        world.nodes[node_id].run_callbacks()


def run(world: World, nodes: tuple[NodeId, ...], rounds: int = 60) -> None:
    for _ in range(rounds):
        step(world, nodes)


def leader_among(world: World, *nodes: NodeId) -> SimNode:
    for _ in range(500):
        for node_id in nodes:
            if world.nodes[node_id].group.is_ready:
                return world.nodes[node_id]
        step(world, nodes)
    raise AssertionError("nobody is elected")


def put(node: SimNode, key: bytes, value: bytes = b"value") -> Teller:
    teller = Teller()
    command = (PUT, 0, 0, 0, b"ns", key, value, 0, 0, None)
    node.partition.submit(command, len(value), teller)
    node.turns.request(node.partition)
    return teller


def connect(world: World, a: NodeId, b: NodeId) -> None:
    world.connect(min(a, b), max(a, b))


def isolate(world: World, node: NodeId) -> None:
    for other in world.node_ids:
        if other != node:
            world.disconnect(min(node, other), max(node, other))
