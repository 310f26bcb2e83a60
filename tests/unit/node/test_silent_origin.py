"""A leader takes nothing for a node that has fallen silent."""

import random

import pytest

from cluster.state.packing import pack
from flo.wire.messages.core import CallContext, KvGet, KvPut, OpenSession
from flo.wire.messages.group import GroupRead
from flo.wire.messages.queue import DELIVERY_CONSUME, QueueConfigure, QueueDequeue
from flo.wire.messages.redis import RedisBlockingPop, RedisWrite
from flo.wire.messages.run import FunctionDefine, RunStart, RunTaskPoll, ServedFunction
from flo.wire.messages.run_ids import new_id
from flo.wire.messages.stream import StreamAppend, StreamItem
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


def packed(line):
    return pack((tuple(line.split()),))


def writing(line):
    return RedisWrite(NS, 0, 0, packed(line))


def popping(line):
    return RedisBlockingPop(NS, 0, 0, packed(line), 30_000)


TAKES = {
    "group read": (
        [],
        lambda worker: GroupRead(NS, b"s", b"g", worker, 1, 30_000),
        lambda item: StreamAppend(NS, b"s", (StreamItem(item),)),
    ),
    "run": (
        [FunctionDefine(NS, 0, b"f")],
        lambda worker: RunTaskPoll(NS, 0, (ServedFunction(b"f"),), worker, wait_ms=30_000),
        lambda item: RunStart(NS, new_id(0, 0, item[-1]), b"f", item),
    ),
    "XREADGROUP": (
        [writing(b"XGROUP CREATE s g $ MKSTREAM")],
        lambda worker: popping(b"XREADGROUP GROUP g %b COUNT 1 BLOCK 0 STREAMS s >" % worker),
        lambda item: writing(b"XADD s * field %b" % item),
    ),
    "BLMOVE": (
        [],
        lambda worker: popping(b"BLMOVE jobs %b RIGHT LEFT 0" % worker),
        lambda item: writing(b"LPUSH jobs %b" % item),
    ),
}
"""What must come first, a worker's take, and the request that adds an item."""


@pytest.mark.parametrize("kind", TAKES)
def test_the_same_holds_for_every_kind_of_take(kind):
    net, (preparations, take, add) = Net(), TAKES[kind]
    for each in preparations:
        net.ask(1, each)
    first, _ = net.start(3, take(b"silent"))
    net.run(0.2)
    second, _ = net.start(2, take(b"other"))
    net.run(0.2)
    assert net.waiting == 2
    silence(net, 3)
    net.run(0.5)
    net.ask(1, add(b"item-a"))
    assert "item-a" in repr(net.answer(second, 0.04))
    net.ask(1, add(b"item-b"))
    net.held.clear()
    assert "item-b" in repr(net.answer(first, 1.5))


def test_the_read_with_which_a_lock_is_awaited_takes_nothing_and_stays():
    net = Net()
    answers, _ = net.start(3, KvGet(NS, b"lock", wait_ms=30_000))
    net.run(0.2)
    silence(net, 3)
    net.run(0.5)
    assert net.waiting == 1
    net.ask(1, KvPut(NS, b"lock", b"changed"))
    net.held.clear()
    assert net.answer(answers, 1.5).value == b"changed"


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
