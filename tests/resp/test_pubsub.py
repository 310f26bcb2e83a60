"""Publish and subscribe on one node: what Redis does, and the limits."""

from contextlib import ExitStack, closing
from itertools import groupby
from secrets import randbits

import pytest

from cluster.primitives.redis.scripts.publications import CHANNEL_BYTES_MAX
from cluster.protocols.resp.pubsub import GLOB_BYTES_MAX
from cluster.protocols.resp.subscriptions import CLIENT_BYTES_MAX, LISTED_BYTES_MAX, NODE_BYTES_MAX
from tests.resp.connection import Connection, words
from tests.resp.grammar_pubsub import CHANNELS, PUBLISHER, random_steps

FENCE = b"fence"


def until_fence(connection, commands=()):
    connection.send([*commands, (b"PING", FENCE)])
    replies = []
    while FENCE not in (reply := connection.read()).raw:
        replies.append(reply)
    return replies


def comparable(replies):
    """Without the orders that come from the hash tables of Redis, and the values of HELLO."""

    def run_of(reply):
        head = reply.texts[0] if reply.items else b""
        return head, reply.texts[-1] if head == b"pmessage" else b""

    found = []
    for (head, _), group in groupby(replies, run_of):
        run = list(group)
        if head == b"pmessage":
            found += sorted(each.raw for each in run)
        elif head.endswith(b"unsubscribe"):
            found.append([(each.kind, head, each.items[2].raw) for each in run])
            found.append(sorted(each.items[1].raw for each in run))
        elif head == b"server":
            found += [each.kind for each in run]
        else:
            for each in run:
                is_listing = each.items and all(
                    item.kind == b"$" and item.text in CHANNELS for item in each.items
                )
                found.append((each.kind, sorted(each.texts)) if is_listing else each.raw)
    return found


def transcript(ports, protocol, steps):
    """What each client gets after each step. `ports` has one for each client."""
    with ExitStack() as stack:
        clients = [stack.enter_context(closing(Connection(port, protocol))) for port in ports]
        clients[0].call("FLUSHALL")
        seen = []
        for number, commands in steps:
            own = comparable(until_fence(clients[number], commands))
            seen.append((commands, own, [comparable(until_fence(each)) for each in clients]))
        for each in clients:
            until_fence(each, [(b"RESET",)])
        return seen


@pytest.mark.parametrize(
    ("fixed", "fresh"), [(3, 0), pytest.param(100, 50, marks=pytest.mark.long)]
)
def test_same_replies_and_messages(ports, protocol, fixed, fresh, only_seed):
    chosen = [*range(fixed), *(randbits(48) for _ in range(fresh))]
    for seed in chosen if only_seed is None else [only_seed]:
        steps = list(random_steps(seed))
        theirs, ours = (transcript([port] * 4, protocol, steps) for port in ports)
        for expected, found in zip(theirs, ours, strict=True):
            assert found == expected, f"pytest tests/resp/test_pubsub.py --seed {seed}"


@pytest.mark.parametrize(
    "script",
    [
        "CLIENT REPLY OFF; SUBSCRIBE a; PING; PUBLISH a 1; UNSUBSCRIBE; CLIENT REPLY ON",
        "CLIENT REPLY OFF; PUBLISH a 1; PUBLISH a 2; SUBSCRIBE; CLIENT REPLY ON",
        "CLIENT REPLY SKIP; PUBLISH a 1; PUBLISH a 2; CLIENT REPLY SKIP; SUBSCRIBE a; PING",
        "SUBSCRIBE a; WATCH k; MULTI; DISCARD; UNSUBSCRIBE; MULTI; PUBSUB NUMSUB a; EXEC",
        "MULTI; PUBSUB CHANNELS a b; PUBLISH a 1; PUBSUB NUMPAT; EXEC",
    ],
)
def test_same_in_rare_cases(ports, protocol, script):
    steps = [(0, [words(each) for each in script.split(";")])]
    assert transcript([ports.flo], protocol, steps) == transcript([ports.redis], protocol, steps)


@pytest.fixture
def connect(flo_port):
    with ExitStack() as stack:
        yield lambda protocol=2: stack.enter_context(closing(Connection(flo_port, protocol)))
    with closing(Connection(flo_port)) as client:
        while client.call("CLIENT LIST TYPE pubsub").text:
            pass


def test_messages_pass_a_command_that_blocks(flo, connect):
    subscriber = connect(3)
    subscriber.send(map(words, ("SUBSCRIBE a", "BZPOPMIN z 0", "PING")))
    assert subscriber.read().texts == [b"subscribe", b"a", b"1"]
    while b" flags=Pb " not in flo.call("CLIENT LIST").text:
        pass
    assert flo.call("PUBLISH a 1").text == b"1"
    assert subscriber.read().texts == [b"message", b"a", b"1"]
    flo.call("ZADD z 1 x")
    assert subscriber.read().texts == [b"z", b"x", b"1"]
    assert subscriber.read().text == b"PONG"


def test_subscribers_are_listed_counted_and_killed(flo, connect):
    subscriber = connect()
    until_fence(subscriber, map(words, ("SUBSCRIBE a b c", "PSUBSCRIBE a b", "SSUBSCRIBE a")))
    assert b" flags=P db=0 sub=3 psub=2 ssub=1 " in flo.call("CLIENT LIST TYPE pubsub").text
    assert b"flags=P" not in flo.call("CLIENT LIST TYPE normal").text
    expected = words("pubsub_channels:3 pubsub_patterns:2 pubsubshard_channels:1")
    assert set(expected) <= set(flo.call("INFO stats").text.split())
    assert flo.call("CLIENT KILL TYPE pubsub").text == b"1"
    with pytest.raises(ConnectionError):
        subscriber.read()
    assert flo.call("PUBLISH a 1").text == b"0"


def test_names_have_limits_and_a_refused_command_subscribes_to_nothing(flo):
    channel, glob = b"c" * (CHANNEL_BYTES_MAX + 1), b"p" * (GLOB_BYTES_MAX + 1)
    too_long = b"ERR the channel has 4097 bytes: at most 4096"
    assert flo.call("SUBSCRIBE a", channel).text == too_long
    assert too_long in flo.call("EVAL", PUBLISHER, b"0", channel, b"x").text
    pipeline = [(b"PUBLISH", name, b"x") for name in (b"a", channel, channel[1:])]
    assert [each.text for each in until_fence(flo, pipeline)] == [b"0", too_long, b"0"]
    in_multi = until_fence(flo, [(b"MULTI",), *pipeline, (b"EXEC",)])[-1]
    assert in_multi.texts == [b"0", too_long, b"0"]
    for line in ("PSUBSCRIBE a", "PUBSUB CHANNELS"):
        assert flo.call(line, glob).text == b"ERR the pattern has 1025 bytes: at most 1024"
    assert b"value_bytes_max" in flo.call("PUBLISH a", bytes(17 << 20)).text
    assert b" sub=0 psub=0 " in flo.call("CLIENT INFO").text


def test_subscriptions_have_limits(flo, connect):
    fitting = CLIENT_BYTES_MAX // (8192 + 64 * GLOB_BYTES_MAX)
    globs = [b"%01024d" % each for each in range(fitting + 1)]
    clients = [connect() for _ in range(NODE_BYTES_MAX // CLIENT_BYTES_MAX)]
    assert b"32 MiB per connection" in clients[0].call("PSUBSCRIBE", *globs).text
    costly = [b"*" + each[1:] for each in globs[:16]]
    assert b"32 MiB per connection" in clients[0].call("PSUBSCRIBE", *costly).text
    for client in clients:
        assert len(until_fence(client, [(b"PSUBSCRIBE", *globs[1:])] * 2)) == 2 * fitting
    assert b"128 MiB per node" in flo.call("PSUBSCRIBE", globs[0]).text
    until_fence(clients[0], [(b"RESET",)])
    assert connect().call("PSUBSCRIBE", globs[0]).texts[2] == b"1"


def test_a_listing_has_a_limit(flo, connect):
    names = [b"%04096d" % each for each in range(LISTED_BYTES_MAX // 4096)]
    until_fence(connect(), [(b"SUBSCRIBE", *names)])
    assert b"use a pattern that matches fewer" in flo.call("PUBSUB CHANNELS").text
    assert flo.call("PUBSUB CHANNELS *511").texts == names[-1:]


def test_a_subscriber_that_does_not_read_is_disconnected_and_others_miss_nothing(flo, connect):
    stalled, reading = [connect() for _ in range(3)], connect()
    for each in (*stalled, reading):
        each.call("SUBSCRIBE a")
    for number in range(100):
        message = b"%01000000d" % number
        receivers = flo.call("PUBLISH a", message).text
        assert reading.read().texts[2] == message
        if receivers == b"1":
            break
    assert (receivers, number > 30) == (b"1", True)
    flo.call("SET k", message)
    assert flo.call("GET k").text == message
    for each in stalled:
        with pytest.raises(ConnectionError):
            until_fence(each)
