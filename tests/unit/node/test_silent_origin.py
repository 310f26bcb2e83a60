"""A leader takes nothing for a node that has fallen silent."""

import random

import pytest

from flo.wire.messages.core import CallContext, OpenSession
from flo.wire.messages.queue import DELIVERY_CONSUME, QueueConfigure, QueueDequeue
from flo.wire.status import Ran
from tests.unit.node.relay_kit import NS, Net, Q, payloads


def consuming(*, is_relayed=False):
    net = Net()
    net.ask(1, QueueConfigure(NS, Q, DELIVERY_CONSUME))
    if is_relayed:
        net.close(1, 3)
        net.run(1)
    return net


def silence(net, node):
    net.cut(node, 1)
    net.cut(node, 2)


@pytest.mark.parametrize("is_relayed", [False, True])
def test_the_next_in_line_gets_the_message_and_the_silent_one_a_later_one(is_relayed):
    net = consuming(is_relayed=is_relayed)
    (first, _), (second, _) = net.blocked(3), net.blocked(2)
    silence(net, 3)
    net.run(0.5)
    net.enqueue(b"a")
    assert payloads(net.answer(second, 0.04)) == [b"a"]
    net.enqueue(b"b")
    net.held.clear()
    assert payloads(net.answer(first, 1.5)) == [b"b"]


@pytest.mark.parametrize("seed", range(4))
def test_every_message_arrives_once_whenever_the_silence_begins_and_ends(seed):
    rng, net = random.Random(seed), consuming()
    net.delay_s = 0.02
    waits = [net.start(rng.choice((2, 3)), QueueDequeue(NS, Q, 1, 30_000))[0] for _ in range(8)]
    for number in range(8):
        if rng.random() < 0.5:
            silence(net, 3)
        net.run(rng.uniform(0.2, 0.5))
        net.enqueue(b"%d" % number)
        if rng.random() < 0.6:
            net.held.clear()
    net.held.clear()
    got = [payload for each in waits for payload in payloads(net.answer(each, 2))]
    assert sorted(got) == [b"%d" % number for number in range(8)]


def test_a_client_with_a_session_leaves_an_isolated_node_and_recovers_what_was_consumed():
    net = consuming()
    session = net.ask(1, OpenSession(0)).session
    context = CallContext(session, 1, 1, deadline_ms=35_000, pings=True)
    answers, _ = net.blocked(3, context)
    silence(net, 3)
    net.enqueue()
    net.close(1, 3)
    net.close(2, 3)
    assert net.answer(answers, 4).ran == Ran.UNKNOWN
    assert payloads(net.ask(2, QueueDequeue(NS, Q), context)) == [b"m"]
