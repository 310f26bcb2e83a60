"""A node that cannot reach the leader sends its calls through a peer that can."""

import pytest

from cluster.raft.messages import MalformedMessageError
from cluster.routing.messages import (
    FORWARD,
    FORWARD_CANCEL,
    FORWARD_REPLY,
    NOT_LEADER,
    READ,
    RELAY,
    RELAYED,
    RESULT,
    ROUTES,
    UNKNOWN,
)
from flo.wire.messages.core import CallContext, Counter, KvGet, KvIncr, KvPut, Stored, Value
from flo.wire.messages.queue import DELIVERY_CONSUME, QueueConfigure, QueueDequeue
from flo.wire.status import Ran, Reason
from tests.support.builds import interpreted_only
from tests.support.memory_files import Crash
from tests.unit.node.kit import Calls
from tests.unit.node.relay_kit import NS, Net, Q, payloads

INCR = KvIncr(NS, b"count", 1)
both_cuts = pytest.mark.parametrize("cut", [Net.cut, Net.close])


def consuming(nodes=3):
    """A message that is taken for a caller who does not get it is lost."""
    net = Net(nodes)
    net.ask(1, QueueConfigure(NS, Q, DELIVERY_CONSUME))
    return net


def count_of(answer):
    assert isinstance(answer, Counter), answer
    return answer.value


@both_cuts
@pytest.mark.parametrize("replicas", [(1, 2, 3), (1, 2)], ids=["with a replica", "without"])
def test_calls_go_around_a_cut_link(cut, replicas):
    net = Net(replicas=replicas)
    cut(net, 1, 3)
    assert isinstance(net.ask(3, KvPut(NS, b"k", b"v"), within_s=1.2), Stored)
    assert net.ask(3, KvGet(NS, b"k"), within_s=0.1) == Value(1, b"v")
    assert net.nodes[1].group.is_leader
    assert not net.in_transit


@pytest.mark.parametrize("lost", [(3, 1), (1, 3)], ids=["the call", "its answer"])
def test_a_write_that_was_under_way_takes_effect_once(lost):
    net = Net()
    assert count_of(net.ask(3, INCR)) == 1
    net.held.add(lost)
    answers, _ = net.start(3, INCR)
    net.run(0.1)
    net.cut(1, 3)
    assert count_of(net.answer(answers, 1.2)) == 2
    net.heal()
    net.run(0.5)
    assert count_of(net.ask(3, INCR)) == 3


@both_cuts
def test_a_call_that_was_blocked_before_the_cut_gets_its_message(cut):
    net = consuming()
    answers, _ = net.blocked(3)
    cut(net, 1, 3)
    net.run(1.2)
    assert net.waiting == 1
    net.enqueue()
    assert payloads(net.answer(answers, 0.1)) == [b"m"]


def test_so_does_one_whose_answer_was_lost_in_the_cut():
    net = consuming()
    answers, _ = net.blocked(3)
    net.cut(1, 3)
    net.enqueue(b"first")
    net.enqueue(b"second")
    assert payloads(net.answer(answers, 1.2)) == [b"first"]
    assert payloads(net.ask(3, QueueDequeue(NS, Q, 5))) == [b"second"]


@pytest.mark.parametrize("was_blocked", [True, False], ids=["blocked there", "held on the way"])
def test_the_first_try_takes_nothing_after_its_call_has_ended(was_blocked):
    net = consuming()
    net.ask(3, QueueDequeue(NS, Q, 1, 50))  # It leaves a session for the next one.
    if not was_blocked:
        net.cut(1, 3)
    answers, call = net.blocked(3)
    net.cut(1, 3)
    call.stop_waiting()
    assert payloads(net.answer(answers, 1.2)) == []
    net.enqueue()
    net.let_pass_up_to(FORWARD_CANCEL, 3, 1)
    net.run(0.1)
    net.heal()
    net.run(0.5)
    assert payloads(net.ask(2, QueueDequeue(NS, Q))) == [b"m"]


def test_a_relayed_call_can_be_stopped_and_cancelled():
    net = Net()
    net.close(1, 3)
    net.run(1)
    (answers, stopped), (_, cancelled) = net.blocked(3), net.blocked(3)
    assert net.waiting == net.in_transit == 2
    stopped.stop_waiting()
    cancelled.cancel()
    assert payloads(net.answer(answers, 0.1)) == []
    assert net.waiting == net.in_transit == 0


def test_a_blocked_read_misses_no_change_while_its_relay_is_replaced():
    net = Net(5)
    net.ask(1, KvPut(NS, b"k", b"old"))
    net.close(1, 5)
    net.run(1)
    answers, _ = net.start(5, KvGet(NS, b"k", wait_ms=30_000, wait_for_change=True))
    net.run(0.2)
    net.cut(2, 5)
    net.ask(1, KvPut(NS, b"k", b"new"))
    assert net.answer(answers, 1.2) == Value(2, b"new")


@both_cuts
@pytest.mark.parametrize("end", [1, 5], ids=["to the leader", "to the origin"])
def test_another_peer_takes_over_when_a_link_of_the_relay_is_cut(cut, end):
    net = consuming(5)
    net.close(1, 5)
    net.run(1)
    answers, _ = net.blocked(5)
    assert len(net.nodes[2].forwarding.transit) == 1
    cut(net, 2, end)
    net.run(0.6)
    assert net.waiting == 1
    net.enqueue()
    assert payloads(net.answer(answers, 0.1)) == [b"m"]
    net.heal()
    net.run(0.2)
    assert not net.in_transit


def test_the_end_of_the_origin_ends_its_blocked_calls():
    net = Net()
    net.close(1, 3)
    net.run(1)
    net.blocked(3)
    net.close(2, 3)
    net.run(0.1)
    assert net.waiting == net.in_transit == 0


def test_a_restarted_origin_may_number_its_calls_anew():
    net = Net()
    net.close(1, 3)
    for _ in range(5):
        net.ask(3, INCR)
    net.world.crash(3, Crash.PROCESS)
    net.close(2, 3)
    net.world.restart(3)
    net.world.connect(2, 3)
    net.run(0.1)
    assert count_of(net.ask(3, INCR, within_s=0.1)) == 6


def test_calls_return_to_a_link_that_has_healed():
    net = consuming()
    net.close(1, 3)
    net.run(1)
    answers, _ = net.blocked(3)
    net.heal()
    net.run(0.2)
    net.ask(3, INCR)
    net.run(0.2)
    assert (net.waiting, net.in_transit) == (1, 0)
    net.enqueue()
    assert payloads(net.answer(answers, 0.1)) == [b"m"]


def test_a_leader_is_found_that_was_elected_behind_the_cut():
    net = Net(5)
    answers, _ = net.blocked(5)
    net.close(2, 5)
    net.nodes[1].paused = True
    net.run(1)
    assert net.nodes[2].group.is_ready
    net.enqueue(node=5)
    assert payloads(net.answer(answers, 0.2)) == [b"m"]


def test_a_node_that_reaches_only_one_of_four_peers_serves_its_clients():
    net = Net(5)
    for other in (1, 2, 3):
        net.close(other, 5)
    assert count_of(net.ask(5, INCR, CallContext(deadline_ms=4000))) == 1


def test_distant_nodes_relay_within_the_time_of_a_call():
    net = consuming()
    net.delay_s = 0.15
    net.run(1)
    blocked, _ = net.blocked(3)
    assert count_of(net.ask(3, INCR)) == 1
    assert (RELAY, 2) not in net.kinds
    net.cut(1, 3)
    assert count_of(net.ask(3, INCR, CallContext(deadline_ms=4500))) == 2
    net.enqueue()
    assert payloads(net.answer(blocked, 1.0)) == [b"m"]


@pytest.mark.parametrize("delay_s", [0.0, 0.15])
@pytest.mark.parametrize("node", [1, 2])
def test_a_node_that_stands_still_for_a_slow_sync_is_no_cut_link(node, delay_s):
    net = Net()
    net.delay_s = delay_s
    net.run(1)
    net.ask(3, INCR)
    net.nodes[node].paused = True
    answers, _ = net.start(3, INCR, CallContext(deadline_ms=4500))
    net.run(1.2)
    net.nodes[node].paused = False
    assert count_of(net.answer(answers)) == 2
    assert not [kind for kind, _ in net.kinds if kind == RELAY]


@interpreted_only("it replaces a method of the routes")
@pytest.mark.parametrize("old", [1, 2], ids=["leader", "peer"])
def test_an_earlier_release_gets_no_relayed_call(old):
    net = Net(old=(old,))
    net.close(1, 3)
    refusal = net.ask(3, INCR)
    assert (refusal.reason, refusal.ran) == (Reason.LEADER_UNKNOWN, Ran.NO)
    assert not [kind for kind, _ in net.kinds if kind in (RELAY, RELAYED)]


# --- without any route ---

OF_FLOS_CLIENT = CallContext(deadline_ms=35_000, pings=True)


def isolated(net, context):
    answers, _ = net.blocked(3, context)
    net.close(1, 3)
    net.close(2, 3)
    net.run(2.8)
    assert not answers
    return answers


def test_an_isolated_node_gives_a_blocked_call_back():
    net = Net()
    refusal = net.answer(isolated(net, OF_FLOS_CLIENT), 0.4)
    assert (refusal.reason, refusal.ran) == (Reason.ANSWER_LOST, Ran.UNKNOWN)


@pytest.mark.parametrize(
    ("make", "context"),
    [
        (consuming, OF_FLOS_CLIENT),
        (lambda: Net(replicas=(1, 2)), OF_FLOS_CLIENT),
        (Net, CallContext(deadline_ms=35_000)),
    ],
    ids=["a queue that consumes", "no replica to tell", "a client without another node"],
)
def test_it_keeps_a_call_that_could_not_go_on_elsewhere_without_a_loss(make, context):
    net = make()
    answers = isolated(net, context)
    net.enqueue()
    net.run(3)
    net.heal()
    assert payloads(net.answer(answers, 0.5)) == [b"m"]


# --- at the relay, which is node 1 between origin 2 and target 3 ---

GET = [FORWARD, 0, 7, READ, 0x101, [0, 0, 0], [b"ns", b"k"]]


@pytest.fixture
def relay():
    calls = Calls()
    for node in (2, 3):
        calls.forwarding.receive(node, [FORWARD_REPLY, 0, 0, ROUTES, [100 + node, []]])
    calls.tick()
    assert calls.network.take() == [
        (2, [FORWARD_REPLY, 0, 0, ROUTES, [0, [3]]]),
        (3, [FORWARD_REPLY, 0, 0, ROUTES, [0, [2]]]),
    ]
    return calls


def test_only_the_target_can_answer(relay):
    relay.forwarding.receive(2, [RELAY, 3, GET])
    assert relay.network.take() == [(3, [RELAYED, 102, 7, [FORWARD, 0, -1, *GET[3:]]])]
    for node in (2, 3, 3):
        relay.reply(node, -1, RESULT, [0, node])
    assert relay.network.take() == [(2, [FORWARD_REPLY, 0, 7, RESULT, [0, 3]])]


def test_a_relay_fills_no_link_that_does_not_keep_up(relay):
    relay.forwarding.receive(2, [RELAY, 3, GET])
    relay.network.take()
    relay.network.slow = {2, 3}
    relay.reply(3, -1, RESULT, [0, b"large"])
    relay.forwarding.receive(2, [RELAY, 3, GET])
    assert [message[3] for _, message in relay.network.take()] == [UNKNOWN, NOT_LEADER]
    assert not len(relay.forwarding.transit)


def test_a_node_with_outdated_keys_does_not_relay(relay):
    relay.admission.gate.is_behind = True
    relay.tick()
    assert [message[4] for _, message in relay.network.take()] == [[0, []], [0, []]]
    relay.forwarding.receive(2, [RELAY, 3, GET])
    assert relay.network.take() == [(2, [FORWARD_REPLY, 0, 7, NOT_LEADER, 0])]


@pytest.mark.parametrize(
    "message",
    [
        [RELAY],
        [RELAY, 3],
        [RELAY, b"3", GET],
        [RELAY, 3, GET[:6]],
        [RELAY, 3, [RELAY, 2, GET]],
        [RELAYED, 102, GET],
        [RELAYED, 102, None, GET],
        [FORWARD_REPLY, 0, 0, ROUTES, 0],
        [FORWARD_REPLY, 0, 0, ROUTES, [102, [[3]]]],
    ],
)
def test_a_message_of_another_shape_is_told_apart(relay, message):
    with pytest.raises(MalformedMessageError):
        relay.forwarding.receive(2, message)
    assert not relay.network.sent
