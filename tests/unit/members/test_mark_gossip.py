"""Peers expose an old copy of a directory, however often it has restarted without them."""

from copy import deepcopy
from functools import partial
from itertools import combinations
from random import Random
from types import SimpleNamespace

import pytest

from cluster.membership.mark_gossip import COPY_WAIT_S, SINCE_LEVEL, SyncPositionGossip
from cluster.storage.log_marks import STARTS_MAX, WalSyncPositions
from tests.support.memory_files import MemoryStorage

NODES = (1, 2, 3)


class Cluster:
    def __init__(self, seed):
        self.rng, self.now, self.messages, self.running = Random(seed), 0.0, [], {}
        self.rollbacks = []
        self.addresses = dict(zip(NODES, NODES, strict=True))
        self.files = {node: MemoryStorage().create("marks") for node in NODES}
        self.run(*NODES)

    def start(self, *nodes):
        """Stops the others."""
        self.running = {}
        self.add(*nodes)

    def add(self, *nodes):
        for node in nodes:
            devices = SimpleNamespace(
                clock=SimpleNamespace(monotonic=lambda: self.now),
                network=SimpleNamespace(
                    send=lambda *sent, by=node: self.messages.append((by, *sent))
                ),
                checkpoint_executor=SimpleNamespace(submit=lambda sync: sync()),
            )
            document = SimpleNamespace(nodes=dict.fromkeys(NODES))
            topology = SimpleNamespace(node_id=node, document=document)
            marks, start_id = WalSyncPositions(self.files[node]), self.rng.getrandbits(62) | 1
            marks.note_address(bytes.fromhex(f"{node:032}"), self.addresses[node])
            self.running[node] = SyncPositionGossip(
                marks, f"{node:032}", start_id, topology, devices
            )
            self.running[node].on_rollback = partial(self.rollbacks.append, node)

    def link(self, one, other):
        self.running[one].connected(other, f"{other:032}", SINCE_LEVEL)
        self.running[other].connected(one, f"{one:032}", SINCE_LEVEL)
        self.deliver()

    def deliver(self):
        while self.messages:
            sender, receiver, message = self.messages.pop(0)
            self.running[receiver].receive(sender, message)

    def write(self):
        self.now += COPY_WAIT_S
        for each in self.running.values():
            each._marks.note_synced(each._marks.batch + self.rng.randint(1, 20), 1, 1)
            each.tick()
        self.deliver()

    def run(self, *nodes):
        self.start(*nodes)
        for pair in self.rng.sample(pairs := list(combinations(nodes, 2)), len(pairs)):
            self.link(*pair)
        self.write()

    def run_at_random(self):
        for _ in range(self.rng.randrange(12)):
            self.run(*self.rng.sample(NODES, self.rng.randint(1, 3)))
            assert not any(each.loss or each.outdated for each in self.running.values())
            assert not self.rollbacks


@pytest.mark.parametrize("first", range(0, 300, 15))
@pytest.mark.nightly(after=1)
def test_restarts_accuse_nobody_and_hide_no_old_copy(first):
    for seed in range(first, first + 15):
        cluster = Cluster(seed)
        rng = cluster.rng
        cluster.run_at_random()
        cluster.run(1, 3)
        copy = deepcopy(cluster.files[1])
        cluster.write()
        for _ in range(rng.randrange(3)):
            cluster.run(1, 3)
        cluster.files[1] = copy
        for _ in range(rng.choice([1, 2, 5, 10])):
            cluster.run(1, 2)
        (lost,) = [
            it for it in WalSyncPositions(cluster.files[3]).peers.values() if it.address == 1
        ]
        reached = WalSyncPositions(copy).batch
        if reached >= lost.last and rng.random() < 0.5:
            cluster.addresses[1] = 4
            cluster.run(1, 2)
        cluster.start(*NODES)
        old, _, witness = cluster.running.values()
        cluster.rollbacks.clear()
        for pair in rng.sample(list(combinations(NODES, 2)), 3):
            cluster.link(*pair)
            if 3 in pair:
                assert witness.delays_replication, seed
        assert old.loss, seed
        assert old.has_bypassed_earlier == (3 in old.bypassed) == (reached > lost.first), seed
        assert witness.outdated == {1}, seed
        assert 3 in cluster.rollbacks, seed


def test_a_copy_that_has_not_served_has_bypassed_nobody():
    cluster = Cluster(0)
    cluster.run(1, 3)
    copy = deepcopy(cluster.files[1])
    cluster.run(1, 3)
    cluster.files[1] = copy
    cluster.run(*NODES)
    assert cluster.running[1].loss
    assert not cluster.running[1].bypassed


def test_a_rollback_is_reported_without_the_old_copy_until_all_members_have_met():
    def reports_at_a_link():
        cluster.start(2, 3)
        cluster.rollbacks.clear()
        cluster.link(2, 3)
        return 3 in cluster.rollbacks

    cluster = Cluster(0)
    assert not reports_at_a_link()
    cluster.run(1, 3)
    copy = deepcopy(cluster.files[1])
    cluster.write()
    cluster.files[1] = copy
    cluster.run(1, 2)
    assert reports_at_a_link()
    cluster.write()
    assert reports_at_a_link()
    for each in cluster.running.values():
        each._admitted[1] = b"its successor"
    cluster.write()
    assert not reports_at_a_link()


def test_the_first_unconfirmed_starts_are_kept_until_all_nodes_have_met():
    cluster = Cluster(0)
    cluster.run(1, 2)
    (first,) = WalSyncPositions(cluster.files[1]).unconfirmed
    for _ in range(STARTS_MAX):
        cluster.run(1, 2)
    kept = WalSyncPositions(cluster.files[1]).unconfirmed
    assert (len(kept), kept[0]) == (STARTS_MAX, first)
    cluster.add(3)
    cluster.link(1, 3)
    assert not WalSyncPositions(cluster.files[1]).unconfirmed
