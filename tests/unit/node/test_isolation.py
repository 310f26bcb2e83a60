"""When a node without a majority disconnects its clients."""

from itertools import pairwise

import pytest

from cluster.control.topology import CONTROL
from cluster.raft.timing import LatencyTracker
from cluster.routing.isolation import START_S, Isolation
from cluster.routing.reachability import Reachability
from cluster.routing.routes import RelayRoutes
from cluster.util.outage import LIFETIME_MAX_S

TICK_S = 0.08


class Node:
    """Node 1. Partition 1 has a replica on every node."""

    def __init__(self, nodes=(1, 2, 3), first=(1, 2, 3), *, gone=()):
        self.gone, self.now, self.timing = set(gone), 0.0, LatencyTracker()
        self.routes = RelayRoutes(1, lambda *_: True)
        groups = {CONTROL: nodes, 0: first, 1: nodes}
        reach = Reachability(1, groups, lambda node: node not in self.gone, self.routes)
        self.isolation = Isolation(reach, self.timing, 0.5, self.now)
        self.run(1)

    def run(self, seconds, *, without=None):
        """Whether the first connection is due."""
        self.gone = self.gone if without is None else set(without)
        for _ in range(round(seconds / TICK_S)):
            self.now += TICK_S
            self.isolation.tick(self.now)
        return self.isolation.ends(0.0)


def test_only_a_lasting_loss_of_the_majority_counts():
    node = Node()
    assert not node.run(60, without=[2])
    for _ in range(5):
        assert not node.run(2.8, without=[2, 3])
        assert not node.run(0.1, without=[3])
    assert node.run(3.2, without=[2, 3])
    assert not node.run(0.1, without=[2])


def test_the_restart_of_one_of_two_nodes_closes_nothing():
    assert not Node((1, 2), (2,)).run(60, without=[2])


def test_a_node_that_reaches_the_others_through_a_relay_keeps_its_clients():
    node = Node((1, 2, 3, 4, 5))
    node.routes.relays = {3: 2, 4: 2, 5: 2}
    assert not node.run(60, without=[3, 4, 5])


def test_its_own_freeze_is_no_cut():
    node = Node()
    node.now += 600
    assert not node.run(2.5, without=[2, 3])


def test_a_starting_node_and_distant_ones_have_more_time():
    starting, distant = Node(gone=[2, 3]), Node()
    assert [starting.run(START_S), starting.run(3)] == [False, True]
    distant.timing.round_trip_s = 0.5
    distant.run(1)
    distant.timing.round_trip_s = 0.0
    assert [distant.run(5.8, without=[2, 3]), distant.run(0.4)] == [False, True]


@pytest.mark.parametrize(("first", "is_lost"), [((1, 2, 3), False), ((1, 3, 4), True)])
def test_a_partition_with_its_majority_on_this_side_keeps_its_clients(first, is_lost):
    node = Node((1, 2, 3, 4, 5), first)
    assert node.run(4, without=[3, 4, 5])
    assert [node.isolation.ends(0.0, each) for each in (0, 1)] == [is_lost, True]


def test_a_client_that_comes_back_is_disconnected_less_and_less_often():
    node, opened = Node(), [0.0]
    while node.now < 300:
        node.run(TICK_S, without=[2, 3])
        if node.isolation.ends(opened[-1]):
            opened.append(node.now)
    lives = [round(later - earlier) for earlier, later in pairwise(opened[1:])]
    assert lives[:5] == [3, 6, 12, 24, LIFETIME_MAX_S]
    assert set(lives[5:]) == {LIFETIME_MAX_S}
