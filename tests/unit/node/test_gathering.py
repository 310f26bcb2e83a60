"""Concurrent callers share a turn, a lone caller never waits, and no input is left behind."""

from collections import deque
from random import Random

import pytest

from cluster.partition.gathering import GATHER_S, LONE_TURNS, InputGatherer
from cluster.protocols.resp.batcher import CommandBatcher
from cluster.protocols.resp.client import Keyspace
from cluster.protocols.resp.in_flight import InFlightRequests
from cluster.protocols.resp.steps import request
from flo.wire.messages.core import KvPut
from flo.wire.status import Refusal
from tests.unit.node.acceptance_kit import DONE, connected, leader_among, put
from tests.unit.node.kit import ManualClock
from tests.unit.node.small_cluster import SmallCluster


def one_pass(callbacks):
    for _ in range(len(callbacks)):
        callbacks.popleft()()


class PollingNode:
    """A node whose event loop the test drives pass by pass."""

    def __init__(self, protocols):
        self.cluster = SmallCluster(owners=(1,), nodes=(1,))
        self.node = node = self.cluster.nodes[1]
        for _ in range(LONE_TURNS + 1):
            self.cluster.run(KvPut(b"ns", b"key", b"opens the session"))
        gatherer = node.turns.gatherer
        in_flight = InFlightRequests(node.dispatcher)
        self.batcher = CommandBatcher(node.router, gatherer.before_turn, in_flight)
        gatherer.count_commands = self.batcher.count_waiting
        self.protocols, self.replies = protocols, []
        self.first_index = node.partitions[0].group.last_index

    @property
    def entries(self):
        return self.node.partitions[0].group.last_index - self.first_index

    def poll(self, commands, seconds=0.0):
        """Reads so many commands, then runs the callbacks that are ready."""
        for _ in range(commands):
            if self.protocols[len(self.replies) % len(self.protocols)] == "flo":
                self.replies.append(self.cluster.start(KvPut(b"ns", b"key", b"value")).given)
            else:
                self.replies.append([])
                incr = request(Keyspace(b"redis0", 1), 0, (b"INCR", b"n"), writes=True)
                self.batcher.run(incr, self.replies[-1].append)
        self.cluster.clock.advance(seconds)
        one_pass(self.node.callbacks)


@pytest.fixture(params=["flo", "redis", "flo redis"])
def polling(request):
    return PollingNode(request.param.split())


def test_commands_of_successive_polls_share_an_entry(polling):
    for commands in (5, 2, 1):
        polling.poll(commands)
        assert polling.entries == 0
    polling.poll(0)
    assert polling.entries == 1
    assert [isinstance(reply, Refusal) for (reply,) in polling.replies] == [False] * 8


def test_a_steady_trickle_delays_a_turn_only_for_a_while(polling):
    for entries in range(3):
        for _ in range(4):
            assert polling.entries == entries
            polling.poll(3, 0.4 * GATHER_S)


def test_a_lone_caller_needs_no_further_poll_also_after_a_burst(polling):
    for commands in (9, *[1] * LONE_TURNS):
        polling.poll(commands)
        polling.poll(0)
    for _ in range(5):
        polling.poll(1)
        assert len(polling.replies[-1]) == 1


def test_committed_entries_are_answered_while_later_commands_gather():
    world = connected()
    leader = leader_among(world, 1, 2, 3)
    follower = leader.node_id % 3 + 1
    first = put(leader, b"first")
    leader.run_callbacks()
    world.deliver(leader.node_id, follower, 1000)
    world.nodes[follower].run_callbacks()
    world.deliver(follower, leader.node_id, 1000)
    index = leader.log.last_index
    for _ in range(3):
        put(leader, b"later")
    leader.run_callbacks(polls_once=True)
    assert (first.outcomes, leader.log.last_index) == ([DONE], index)
    put(leader, b"the first caller's next")
    leader.run_callbacks()
    assert leader.log.last_index == index + 1


@pytest.mark.parametrize("seed", range(10))
def test_any_input_gets_its_turn_in_time(seed):
    """Input also comes from turns, from senders, and between polls."""
    random, clock, ready, waiting, senders = Random(seed), ManualClock(), deque(), [], []
    pass_s = GATHER_S / 5

    def arrive(chance=0.3):
        while random.random() < chance:
            if random.random() < 0.5:
                waiting.append(clock.monotonic())
                gatherer.add()
            else:
                senders.append(clock.monotonic())
                gatherer.before_turn(send)

    def send():
        waiting.append(senders.pop(0))
        gatherer.add()
        arrive()

    def turn():
        waiting.clear()
        arrive()

    gatherer = InputGatherer(ready.append, clock, turn, arrive)
    gatherer.count_commands = senders.__len__
    for _ in range(500):
        arrive(random.choice((0, 0.8, 0.8)))
        clock.advance(pass_s)
        one_pass(ready)
        assert len(ready) == bool(waiting or senders)
        assert all(clock.monotonic() - at < GATHER_S + 2 * pass_s for at in waiting + senders)


def test_a_failing_sender_loses_neither_the_turn_nor_other_senders():
    ready, calls = deque(), []
    gatherer = InputGatherer(ready.append, ManualClock(), lambda: calls.append("turn"), pytest.fail)
    gatherer.before_turn(lambda: 1 / 0)
    gatherer.before_turn(lambda: calls.append("send"))
    with pytest.raises(ZeroDivisionError):
        one_pass(ready)
    one_pass(ready)
    assert calls == ["turn", "send", "turn"]
