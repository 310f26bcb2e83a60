"""Simulated nodes that exchange nothing but node heartbeats."""

from collections import Counter
from dataclasses import replace

from cluster.levels import LEVELS, NODE_HEARTBEATS
from tests.simulation.node import RARE_THINGS, WAL
from tests.simulation.releases import PRESENT
from tests.simulation.world import World, unpacked

STEP_S = 0.02
ROOMY = replace(RARE_THINGS, wal=replace(WAL, segment_bytes=64_000))


class Idle:
    """Three partitions without clients."""

    def __init__(self, nodes=3, old=()):
        ids = tuple(range(1, nodes + 1))
        placed = tuple(ids[n:] + ids[:n] for n in range(3))
        self.world = World(1, nodes, replicas=placed, setup=ROOMY, log_bytes_max=1 << 20)
        self.nodes = self.world.nodes
        for node in old:
            self.nodes[node].release = PRESENT._replace(
                levels=LEVELS[: NODE_HEARTBEATS - LEVELS[0].number]
            )
        self.sent = Counter()
        self.heal()
        self.run(3)

    def heal(self):
        for node in self.nodes.values():
            node.paused = False
            self.world.restart(node.node_id)
        for pair in self.world.pairs:
            self.world.connect(*pair)
        for link in self.world.links.values():
            link.cut = link.stalled = False

    def run(self, seconds):
        for _ in range(round(seconds / STEP_S)):
            self.world.clock.now += STEP_S
            running = [node for node in self.nodes.values() if node.runs]
            for node in running:
                node.tick()
            for _ in range(6):
                for node in running:
                    node.run_callbacks()
                for (a, b), link in self.world.links.items():
                    if self.nodes[b].runs and not link.stalled:
                        self.sent.update((a, b, unpacked(each)[0]) for each in link.queue)
                    self.world.deliver(a, b, 1000)
            self.world.check()

    def leaders(self, number=0):
        running = [node for node in self.nodes.values() if node.runs]
        return [node.node_id for node in running if node.partitions[number].group.is_ready]

    def terms(self):
        return [
            each.group.term for node in self.nodes.values() for each in node.partitions.values()
        ]

    def sleeps(self):
        running = [node for node in self.nodes.values() if node.runs]
        return all(each.is_asleep for node in running for each in node.partitions.values())

    def time_until_led(self):
        begun = self.world.clock.now
        while not self.leaders():
            assert self.world.clock.now < begun + 3
            self.run(STEP_S)
        return self.world.clock.now - begun

    def stall(self, node, seconds):
        self.nodes[node].paused = True
        self.run(seconds)
        self.nodes[node].paused = False
        self.run(1)
