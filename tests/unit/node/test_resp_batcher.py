"""Commands of several Redis clients in one request."""

from collections import deque

import pytest

from cluster.config.node import Limits
from cluster.gate.refusals import TOO_MANY_CALLS
from cluster.protocols.resp.batcher import JOINED_MAX, CommandBatcher
from cluster.protocols.resp.client import Keyspace
from cluster.protocols.resp.in_flight import InFlightRequests
from cluster.protocols.resp.steps import request
from cluster.routing.turn_delay import DELAY_S, TurnDelay
from flo.wire.resp import decode_reply
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.state.redis_bench import words_of


def answers_to(cluster, *commands):
    """Each command begins with the number of its database."""
    node, answers = cluster.nodes[1], [[] for _ in commands]
    pool = CommandBatcher(node.router, node.callbacks.append, InFlightRequests(node.dispatcher))
    for command, given in zip(commands, answers, strict=True):
        number, *words = words_of(command)
        space = Keyspace(b"redis" + number, len(cluster.replicas))
        pool.run(
            request(space, space.partition, tuple(words), writes=words[0] != b"GET"), given.append
        )
    cluster.settle()
    return [decode_reply(*each.replies) if len(each) == 1 else each for (each,) in answers]


def test_clients_of_one_database_share_a_log_command():
    cluster = SmallCluster(owners=(1,), nodes=(1,))
    answers_to(cluster, "0 SET opens session")
    partition = cluster.nodes[1].partitions[0]
    before = partition.commands_applied
    answers = answers_to(cluster, *["0 INCR n", "1 DECR n"] * (JOINED_MAX + 2))
    assert answers == [each for n in range(1, JOINED_MAX + 3) for each in (n, -n)]
    assert partition.commands_applied - before == 4


def test_those_behind_a_large_reply_run_once():
    cluster = SmallCluster()
    answers = answers_to(cluster, "1 SETRANGE k 299999 x", "1 GETEX k", "1 INCR n", "1 INCR n")
    assert answers == [300_000, bytes(299_999) + b"x", 1, 2]


def test_a_refusal_reaches_all():
    cluster = SmallCluster(limits=Limits(calls_max=1))
    answers = answers_to(cluster, "0 GET a", "1 GET a", "1 GET b")
    assert answers == [None, TOO_MANY_CALLS, TOO_MANY_CALLS]


class PollingNode:
    """A node whose event loop the test drives pass by pass."""

    def __init__(self):
        self.cluster = SmallCluster(owners=(1,), nodes=(1,))
        answers_to(self.cluster, "0 SET opens session")
        self.node = node = self.cluster.nodes[1]
        self.ready, self.replies = deque(), []
        self.delay = TurnDelay(self.ready.append, self.cluster.clock)
        self.pool = CommandBatcher(
            node.router, self.delay.before_turn, InFlightRequests(node.dispatcher)
        )
        self.delay.count_commands = self.pool.count_waiting
        self.first_index = node.partitions[0].group.last_index

    @property
    def entries(self):
        return self.node.partitions[0].group.last_index - self.first_index

    def poll(self, commands, seconds=0.0):
        """Reads so many commands, then runs the callbacks that are ready."""
        space = Keyspace(b"redis0", 1)
        for _ in range(commands):
            self.pool.run(request(space, 0, (b"INCR", b"n"), writes=True), self.replies.append)
        self.cluster.clock.advance(seconds)
        while self.node.callbacks:
            self.delay.call_soon(self.node.callbacks.popleft())
        for _ in range(len(self.ready)):
            self.ready.popleft()()


def test_commands_of_successive_polls_join_a_turn_that_was_requested_before():
    polling = PollingNode()
    polling.node.request_turn(0)
    for commands in (5, 2, 1):
        polling.poll(commands)
        assert polling.entries == 0
    polling.poll(0)
    assert polling.entries == 1
    polling.cluster.settle()
    assert [decode_reply(*each.replies) for each in polling.replies] == list(range(1, 9))


def test_a_steady_trickle_of_commands_delays_a_turn_only_for_a_while():
    polling = PollingNode()
    for entries in range(3):
        for _ in range(4):
            assert polling.entries == entries
            polling.node.request_turn(0)
            polling.poll(1, 0.4 * DELAY_S)


def test_a_turn_without_redis_commands_is_not_delayed():
    polling = PollingNode()
    turns = polling.node.turns.count
    polling.node.request_turn(0)
    polling.poll(0)
    assert polling.node.turns.count == turns + 1


def test_a_failing_callback_loses_no_turn():
    polling, turns = PollingNode(), []
    polling.delay.call_soon(lambda: turns.append(1))
    polling.delay.before_turn(lambda: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        polling.poll(0)
    polling.poll(0)
    assert turns == [1]
