"""Questions to all nodes: who is waited for, and what is dropped."""

from collections import deque
from random import Random

import pytest

from cluster.control.devices import NodeEnvironment
from cluster.levels import SCRIPTS
from cluster.raft.messages import MalformedMessageError
from cluster.raft.timing import LatencyTracker
from cluster.routing.broadcast import (
    ANSWER,
    BACKLOG_BYTES_MAX,
    PATIENCE_S,
    QUESTION,
    WINDOW_BYTES,
    WORK_PER_PASS,
    QueryBroadcaster,
)
from cluster.state.packing import pack
from tests.unit.node.kit import ManualClock, packed_and_back


class Node:
    """It is its own network. A question is `(work, answer, ...)`."""

    def __init__(self, clock):
        self.timing = LatencyTracker()
        self.broadcast = QueryBroadcaster(clock, self.timing)
        self.sent, self.callbacks, self.served, self.is_full = deque(), deque(), [], False
        later = self.callbacks.append
        self.broadcast.devices = NodeEnvironment(clock, Random(0), self, None, None, later, later)
        self.broadcast.serve = self.serve

    def serve(self, question):
        for _ in range(question[0]):
            yield 1
        self.served.append(question[1])
        return (question[1],)

    def has_capacity(self, node_id):
        return not self.is_full

    def send(self, node_id, message):
        self.sent.append(packed_and_back(message))
        return True

    def flush(self):
        """Messages are on the wire as soon as they are sent."""


class Pair:
    def __init__(self):
        self.clock = ManualClock()
        self.one, self.two = Node(self.clock), Node(self.clock)
        self.ask = self.one.broadcast.ask
        self.connect()

    def connect(self, level=SCRIPTS):
        self.one.broadcast.connected(2, level)
        self.two.broadcast.connected(1, SCRIPTS)

    def disconnect(self):
        self.one.broadcast.disconnected(2)
        self.two.broadcast.disconnected(1)
        self.one.sent.clear()

    def settle(self):
        one, two = self.one, self.two
        while one.sent or two.sent or one.callbacks or two.callbacks:
            for number, node, other in ((1, one, two), (2, two, one)):
                while node.sent:
                    other.broadcast.receive(number, node.sent.popleft())
                if node.callbacks:
                    node.callbacks.popleft()()

    def tick(self, seconds):
        self.clock.advance(seconds)
        self.one.broadcast.tick(self.clock.monotonic())


@pytest.fixture
def pair():
    return Pair()


def test_a_distant_peer_has_its_round_trip_more(pair):
    pair.one.timing.round_trip_s = 0.3
    poll = pair.ask((1, "a"))
    pair.tick(0.3 + 0.9 * PATIENCE_S)
    pair.settle()
    assert poll.answers == [("a",), ("a",)]


def test_only_the_first_question_waits_for_a_silent_peer(pair):
    first, done = pair.ask((1, "a")), []
    first.on_done = lambda: done.append(list(first.answers))
    pair.tick(0.9 * PATIENCE_S)
    assert done == []
    pair.tick(0.2 * PATIENCE_S)
    assert done == [[("a",)]]
    assert not pair.ask((1, "b")).awaited
    pair.settle()
    third = pair.ask((1, "c"))
    pair.settle()
    assert (pair.two.served, third.answers) == (["a", "b", "c"], [("c",), ("c",)])


def test_a_question_that_the_link_refuses_does_not_stop_later_ones(pair):
    pair.one.send = lambda _node, _message: False
    pair.ask((1, "lost", bytes(WINDOW_BYTES)), messages=1)
    del pair.one.send
    pair.ask((1, "next"))
    pair.settle()
    assert pair.two.served == ["next"]
    assert pair.one.broadcast.dropped["peer"] == 1


def test_a_slow_link_carries_one_window_and_then_messages_are_dropped(pair):
    count = BACKLOG_BYTES_MAX // WINDOW_BYTES
    for number in range(count + 3):
        pair.ask((1, number, bytes(WINDOW_BYTES)), messages=2)
    assert len(pair.one.sent) == 1
    pair.settle()
    assert pair.two.served == list(range(count))
    assert pair.one.broadcast.dropped == {"backlog": 0, "peer": 6, "subscriber": 0}


def test_long_work_takes_several_passes_and_its_backlog_has_a_limit(pair):
    pair.disconnect()
    long_one = pair.ask((3 * WORK_PER_PASS - 1, "long"))
    count = BACKLOG_BYTES_MAX // WINDOW_BYTES
    for number in range(count):
        pair.ask((0, number, bytes(WINDOW_BYTES)), messages=1)
    pair.tick(2 * PATIENCE_S)
    pair.one.callbacks.popleft()()
    assert (pair.one.served, bool(long_one.awaited)) == ([], True)
    pair.one.callbacks.popleft()()
    assert pair.one.served == ["long", *range(count - 1)]
    assert pair.one.broadcast.dropped["backlog"] == 1


def test_a_lost_connection_ends_the_wait_and_its_answers_do_not_reach_the_next(pair):
    polls = [pair.ask((2 * WORK_PER_PASS, "old", bytes(WINDOW_BYTES)), 1) for _ in range(2)]
    pair.two.broadcast.receive(1, pair.one.sent.popleft())
    pair.disconnect()
    pair.connect()
    while pair.two.callbacks:
        pair.two.callbacks.popleft()()
    assert (pair.two.served, list(pair.two.sent)) == (["old"], [])
    pair.settle()
    assert [(each.answers, each.awaited) for each in polls] == [([("old",)], set())] * 2
    assert pair.one.broadcast.dropped["peer"] == 1


def test_an_older_release_is_not_asked(pair):
    pair.disconnect()
    pair.connect(SCRIPTS - 1)
    assert (pair.ask((1, "a")).awaited, list(pair.one.sent)) == (set(), [])


@pytest.mark.parametrize(("is_full", "answers"), [(False, 2), (True, 1)])
def test_a_long_answer_needs_room_on_the_link(pair, is_full, answers):
    def serve(_question):
        yield 1
        return (bytes(100_000),)

    pair.two.broadcast.serve, pair.two.is_full = serve, is_full
    poll = pair.ask((1, "a"))
    pair.settle()
    assert (len(poll.answers), poll.awaited) == (answers, set())


@pytest.mark.parametrize(
    "message", [[QUESTION], [ANSWER, 1, "x"], [QUESTION, 1, b"\xc1"], [ANSWER, 1, pack(3)]]
)
def test_a_malformed_message_is_refused(pair, message):
    with pytest.raises(MalformedMessageError):
        pair.one.broadcast.receive(2, message)


def test_a_question_without_sense_holds_up_no_other(pair, caplog):
    pair.ask(())
    pair.ask((1, "a"))
    pair.settle()
    assert pair.two.served == ["a"]
    assert "failed to handle a broadcast" in caplog.text
