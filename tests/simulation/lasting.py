"""A cluster under conditions that last: every message takes half a round trip, and every sync a
fixed time. Unlike the random schedule, this one keeps exact time, so it can check progress."""

import heapq
from collections import Counter
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from random import Random

from cluster.assembly.core import TICK_S
from cluster.config.node import Limits
from cluster.partition.snapshot_transfer import TransferConfig
from cluster.primitives.kv.layouts import PUT
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.core import CallContext
from flo.wire.status import Refusal
from tests.simulation.node import Setup
from tests.simulation.world import World

PARTITIONS = 6
_WRITE_EVERY_S = 0.25
"""For each partition. A disk whose syncs take 100 ms or more is then never idle."""
_NEWS_EVERY_S = 1.0
_PUT_ARGS = (b"ns", b"key", b"value", 0, 0, None)
_DEADLINE = CallContext(deadline_ms=30_000)
USUAL = Setup(
    Limits(),
    WalConfig(segment_bytes=1 << 20, batch_bytes_max=64 << 10, groups_max=8),
    message_bytes=32 << 10,
    window_bytes=8 << 20,
    transfer=TransferConfig(),
    has_timers=True,
    tells_timing=False,
    request_timeout_ms=4_500,
)


@dataclass(frozen=True)
class Conditions:
    round_trip_s: float
    sync_s: float

    @property
    def failover_s(self):
        """The promised time from a kill until every partition has acknowledged a new write."""
        return 1 + 6 * self.round_trip_s + 4 * self.sync_s

    def __str__(self):
        return f"{self.round_trip_s * 1000:.0f}ms-trip-{self.sync_s * 1000:.0f}ms-sync"


class Lasting:
    """Nodes with the product's timers. `conditions` and `sync_s`, by node, may change at any time.
    Without `has_news` the nodes hear no timing, as from an earlier release."""

    def __init__(self, conditions, *, seed=0, nodes=3, replicas=None, has_news=True, **setup):
        ids = tuple(range(1, nodes + 1))
        placed = tuple((ids * PARTITIONS)[n : n + (replicas or nodes)] for n in range(PARTITIONS))
        self.world = World(
            seed, nodes, replicas=placed, setup=replace(USUAL, **setup), log_bytes_max=64 << 20
        )
        self.nodes = self.world.nodes
        self.conditions = conditions
        self.sync_s = {}
        self.is_loaded = True
        self.outcomes = Counter()
        """Of the steady writes: "done", or the reason of a refusal."""
        self._rng = Random(seed)
        self._events, self._order = [], count()
        self._syncing = set()
        self._arrivals = dict.fromkeys(self.world.links, 0.0)
        for pair in self.world.pairs:
            self.world.connect(*pair)
        for node in self.nodes.values():
            node.slow_disk = True
            self._every(TICK_S, node, node.tick)
            if has_news:
                self._every(_NEWS_EVERY_S, node, partial(self._tell_news, node))
            for number in range(PARTITIONS):
                self._every(nodes * _WRITE_EVERY_S, node, partial(self._load, node, number))

    # --- time ---

    @property
    def now(self):
        return self.world.clock.now

    def run(self, seconds):
        self.run_until(lambda: False, seconds)

    def run_until(self, is_done, seconds):
        """Returns whether `is_done` came true within `seconds`."""
        until = self.now + seconds
        while not is_done() and self._events[0][0] <= until:
            at, _, node, action = heapq.heappop(self._events)
            self.world.clock.now = max(at, self.now)
            if node.runs:
                action()
                self.work(node)
        self.world.check()
        return is_done()

    def _at(self, at, node, action):
        heapq.heappush(self._events, (at, next(self._order), node, action))

    def _every(self, seconds, node, action):
        def again():
            self._at(self.now + seconds, node, again)
            action()

        self._at(self.now + seconds * self._rng.random(), node, again)

    def work(self, node):
        """Runs a node until it waits, and schedules what it has sent and begun to sync."""
        node.run_callbacks()
        while (
            node.callbacks or node.snapshot_executor.has_jobs or node.checkpoint_executor.has_jobs
        ):
            node.checkpoint_executor.run_next()
            node.snapshot_executor.run_next()
            node.run_callbacks()
        if node.executor.has_jobs and node not in self._syncing:
            self._syncing.add(node)
            sync_s = self.sync_s.get(node.node_id, self.conditions.sync_s)
            self._at(self.now + sync_s, node, partial(self._synced, node))
        for other in self.nodes.values():
            link = self.world.links.get((node.node_id, other.node_id))
            if link is not None and link.queue:
                self._send(node, other, partial(other.receive, node.node_id, *link.queue))
                link.queue.clear()

    def _synced(self, node):
        self._syncing.remove(node)
        node.executor.run_next()

    def _send(self, node, other, arrive):
        pair = node.node_id, other.node_id
        at = max(self._arrivals[pair], self.now + self.conditions.round_trip_s / 2)
        self._arrivals[pair] = at
        self._at(at, other, arrive)

    def _tell_news(self, node):
        for other in node.handler.linked:
            node.network.send(other, node.handler.news.tell())
        node.network.flush()

    # --- clients ---

    def _load(self, node, number):
        if self.is_loaded:
            self.write(node, number, lambda outcome: self.outcomes.update([outcome]))

    def write(self, node, number, done):
        def answered(outcome):
            done(outcome.reason if isinstance(outcome, Refusal) else outcome[0] or "done")

        node.dispatcher.write(number, PUT, _PUT_ARGS, _DEADLINE, answered)

    # --- faults ---

    def kill(self, node_id):
        """Ends a process. Its peers read what it has sent, and then the end of the stream."""
        node = self.nodes[node_id]
        node.alive = False
        for other in self.nodes.values():
            if other.runs:
                self._send(node, other, partial(self.world.lose, other.node_id, node_id))

    def kill_in_a_sync(self, node_id, rest_s):
        """Ends a process that waits for its disk: its connections stay open for `rest_s`."""
        self.freeze(node_id)
        self._at(self.now + rest_s, self.running[0], partial(self.kill, node_id))

    def freeze(self, node_id):
        """Stops a node for good, without a word to its peers."""
        self.nodes[node_id].paused = True

    # --- checks ---

    @property
    def running(self):
        return [node for node in self.nodes.values() if node.runs]

    def terms(self):
        return [
            max(
                node.partitions[number].group.term
                for node in self.running
                if number in node.partitions
            )
            for number in range(PARTITIONS)
        ]

    def is_settled(self):
        """Whether each partition has its preferred leader, so that no transfer is to come."""
        placed = enumerate(self.world.founding.replicas)
        return all(self.nodes[ids[0]].partitions[at].group.is_ready for at, ids in placed)

    def time_to_write(self, limit_s=60):
        """The liveness check: how long it takes until each partition has acknowledged a write
        that begins now at each running node."""
        begun, outcomes = self.now, []
        for node in self.running:
            for number in range(PARTITIONS):
                self.write(node, number, outcomes.append)
            self.work(node)
        wanted = len(self.running) * PARTITIONS
        self.run_until(lambda: len(outcomes) == wanted, limit_s)
        assert outcomes == ["done"] * wanted, f"writes after {self.now - begun:.1f} s: {outcomes}"
        return self.now - begun
