"""A simulated cluster with one partition, whose links can be delayed and cut."""

from collections import deque
from dataclasses import replace

from cluster.gate.request import ClientRequest
from cluster.protocols.flo_handler import V2
from flo.wire.messages.queue import QueueDequeue, QueueEnqueue, QueueMessages
from tests.simulation.node import RARE_THINGS, WAL
from tests.simulation.world import World, unpacked

STEP_S = 0.02
NS, Q = b"default", b"jobs"
_ROOMY = replace(RARE_THINGS, wal=replace(WAL, segment_bytes=64_000), is_new_cluster=True)


class Net:
    """Node 1 leads. `old` nodes neither send nor read routes, like releases up to 0.12.0."""

    def __init__(self, nodes=3, *, replicas=None, old=()):
        placed = replicas and (replicas,)
        self.world = World(1, nodes, replicas=placed, setup=_ROOMY, log_bytes_max=1 << 20)
        self.nodes = self.world.nodes
        for node in self.nodes.values():
            node.dispatcher.timeout_s = 5.0
            if node.node_id in old:
                node.forwarding.routes.connected = node.forwarding.routes.hear = lambda *_: None
        self.delay_s = 0.0
        self.held = set()
        """Directions whose messages wait, as those of TCP do when its packets are lost."""
        self.on_way = {ends: deque() for ends in self.world.links}
        self.kinds = set()
        """Of all messages so far, with their receivers."""
        for pair in self.world.pairs:
            self.world.connect(*pair)
        self.run(2)
        assert self.nodes[1].group.is_ready

    def cut(self, a, b):
        """Neither end is told."""
        self.held |= {(a, b), (b, a)}

    def close(self, a, b):
        self.world.disconnect(a, b)
        self.on_way[a, b].clear()
        self.on_way[b, a].clear()

    def let_pass_up_to(self, kind, a, b):
        """Delivers the held messages before the first one of a kind."""
        way = self.on_way[a, b]
        while unpacked(way[0][1])[0] != kind:
            self.nodes[b].receive(a, way.popleft()[1])

    def heal(self):
        self.held.clear()
        for pair in self.world.pairs:
            self.world.connect(*pair)

    def run(self, seconds):
        for _ in range(round(seconds / STEP_S)):
            self.world.clock.now += STEP_S
            running = [node for node in self.nodes.values() if node.runs]
            for node in running:
                node.tick()
            for _ in range(4):
                for node in running:
                    node.run_callbacks()
                self._carry()
            self.world.check()

    def _carry(self):
        now = self.world.clock.now
        for (a, b), link in self.world.links.items():
            way = self.on_way[a, b]
            while link.queue:
                way.append((now + self.delay_s, link.queue.popleft()))
                self.kinds.add((unpacked(way[-1][1])[0], b))
            while way and way[0][0] <= now and (a, b) not in self.held and self.nodes[b].runs:
                self.nodes[b].receive(a, way.popleft()[1])

    def start(self, node, body, context=None):
        """The list that gets the response, and the call if it may block."""
        answers = []
        return answers, self.nodes[node].router.run(
            ClientRequest(body, context, V2), answers.append
        )

    def answer(self, answers, within_s=5.2):
        for _ in range(round(within_s / STEP_S)):
            if not answers:
                self.run(STEP_S)
        assert len(answers) == 1, f"{len(answers)} answers after {within_s} s"
        return answers[0]

    def ask(self, node, body, context=None, within_s=5.2):
        return self.answer(self.start(node, body, context)[0], within_s)

    def blocked(self, node, context=None):
        """A dequeue that has found nothing yet."""
        answers, call = self.start(node, QueueDequeue(NS, Q, 1, 30_000), context)
        self.run(0.2 + 12 * self.delay_s)
        assert not answers
        return answers, call

    def enqueue(self, payload=b"m", node=1):
        self.ask(node, QueueEnqueue(NS, Q, payload))

    @property
    def waiting(self):
        return len(self.nodes[1].partition.waiting)

    @property
    def in_transit(self):
        return sum(len(node.forwarding.transit) for node in self.nodes.values())


def payloads(answer):
    assert isinstance(answer, QueueMessages), answer
    return [message.payload for message in answer.messages]
