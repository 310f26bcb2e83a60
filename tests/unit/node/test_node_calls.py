"""Calls to one other node, and what a machine's monitor makes of them."""

import asyncio
from random import Random
from types import SimpleNamespace

import pytest

from cluster.control.devices import NodeEnvironment
from cluster.control.document import LEAVING, NodeRecord
from cluster.levels import MACHINES
from cluster.monitor.exposition import merged
from cluster.monitor.machine import MachineMonitor
from cluster.monitor.monitor import NodeMonitor
from cluster.raft.messages import MalformedMessageError
from cluster.routing.node_calls import ANSWER_BYTES_MAX, CALL, CURSOR, NodeToNodeRpc
from tests.support.builds import interpreted_only


class Side:
    def __init__(self, node, other):
        self.node, self.sent = node, []
        clock = SimpleNamespace(monotonic=lambda: 0.0)
        self.calls = NodeToNodeRpc(clock)
        network = SimpleNamespace(has_capacity=lambda _: True, send=self._send, flush=None)
        self.calls.devices = NodeEnvironment(clock, Random(0), network, None, None, id, id)
        self.calls.connected(other, MACHINES)

    def _send(self, _node, message):
        self.sent.append(message)
        return True

    def deliver_to(self, other):
        while self.sent:
            other.calls.receive(self.node, self.sent.pop(0))


def test_a_call_ends_once_by_answer_time_or_loss():
    one, two, heard = Side(1, 2), Side(2, 1), []
    two.calls.serve[CURSOR] = lambda question, answer: answer((bytes(question[0]),))
    for subject, size in ((CURSOR, 1), (CURSOR, ANSWER_BYTES_MAX), (99, 1)):
        assert one.calls.call(2, subject, (size,), 1.0, heard.append)
    one.deliver_to(two)
    two.deliver_to(one)
    assert heard == [(b"\0",), (), ()]

    for timeout_s in (1.0, 9.0):
        one.calls.call(2, CURSOR, (1,), timeout_s, heard.append)
    one.calls.tick(1.0)
    assert heard[3:] == [()]
    one.calls.disconnected(2)
    one.calls.connected(2, MACHINES)
    one.deliver_to(two)
    two.deliver_to(one)
    assert heard[3:] == [(), ()]


def test_an_answer_is_not_sent_on_a_later_connection():
    one, two, answers = Side(1, 2), Side(2, 1), []
    two.calls.serve[CURSOR] = lambda _, answer: answers.append(answer)
    one.calls.call(2, CURSOR, (), 1.0, print)
    one.deliver_to(two)
    two.calls.disconnected(1)
    two.calls.connected(1, MACHINES)
    answers[0]((1,))
    assert not two.sent


def test_earlier_releases_are_not_called():
    one = Side(1, 2)
    one.calls.connected(3, MACHINES - 1)
    assert not one.calls.call(3, CURSOR, (), 1.0, print)
    assert not one.sent


@pytest.mark.parametrize("message", [[CALL], [CALL, 1, CURSOR, b"\xc1"], [CALL, 1, CURSOR, b"\1"]])
def test_a_malformed_call_is_refused(message):
    with pytest.raises(MalformedMessageError):
        Side(1, 2).calls.receive(2, message)


def monitor_of(side, issues, still_led):
    """Node 3 does not answer, nor does node 4, which leaves."""
    nodes = dict.fromkeys((1, 2, 3), NodeRecord()) | {4: NodeRecord(LEAVING)}
    document = SimpleNamespace(nodes=nodes, siblings=lambda _: list(nodes))
    topology = SimpleNamespace(node_id=side.node, document=document, replicas=[(1,), (2,), (3,)])
    own = SimpleNamespace(
        issues_for_machine=lambda: issues, hand_over=lambda: asyncio.sleep(0, still_led)
    )
    return MachineMonitor(own, topology, side.calls)


async def test_a_machine_answers_for_all_members():
    one, two = Side(1, 2), Side(2, 1)
    machine = monitor_of(one, [], [])
    monitor_of(two, ["behind"], [1])
    asked = asyncio.gather(machine.issues(), machine.issues(), machine.hand_over())
    calls = 0
    while not asked.done():
        await asyncio.sleep(0)
        calls += len(one.sent)
        one.deliver_to(two)
        two.deliver_to(one)
    issues = ["node 2: behind", "node 3: the member does not respond"]
    assert (asked.result(), calls) == ([issues, issues, [1, 2]], 2)


def test_a_silent_member_is_not_ready_in_the_metrics():
    assert b'\nflo_ready{member_id="3"} 0.0\n' in merged({3: None}, as_openmetrics=False)


@interpreted_only("it calls a method on a stand-in")
@pytest.mark.parametrize(
    ("member", "voters", "counts"), [(1, (1, 2), False), (1, (4, 2), True), (0, (1, 2), True)]
)
def test_a_further_member_holds_its_machine_back_only_where_its_vote_is_missed(
    member, voters, counts
):
    monitor = SimpleNamespace(
        issues=lambda: ["no copy"],
        is_stopping=False,
        _is_closed=lambda: False,
        _unready=lambda _: {0: "no copy"},
        _clock=SimpleNamespace(monotonic=lambda: 0.0),
        _sources=SimpleNamespace(
            config=SimpleNamespace(member=member),
            topology=SimpleNamespace(node_id=4, groups={0: voters}),
        ),
    )
    assert bool(NodeMonitor.issues_for_machine(monitor)) == counts
