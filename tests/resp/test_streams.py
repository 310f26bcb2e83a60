"""Streams on a real node: beside Redis, with blocking reads, and with Flo's own clients."""

import time
from contextlib import ExitStack, closing
from random import Random

import pytest

from flo.sync import FloClient
from flo.wire.resp import decode_reply
from tests.resp.comparison import Comparison
from tests.resp.connection import TIMEOUT_S, Connection, words
from tests.resp.grammar import Arguments
from tests.resp.grammar_streams import AREA
from tests.resp.scenarios import Step

_KEYS = ("DEL stream", "RENAME stream stream", "COPY stream stream REPLACE", "TYPE stream")


@pytest.mark.parametrize("seeds", [2, pytest.param(60, marks=pytest.mark.long)])
def test_same_replies_to_streams_alone(ports, protocol, seeds):
    """Among the commands of all types, those of one group rarely meet."""
    for seed in range(seeds):
        rng = Random(f"{seed} {protocol}")
        arguments = Arguments(rng, areas=[AREA])
        commands = []
        for number in range(300):
            if number % 25 == 0:
                commands += AREA.fill(arguments)
            command = arguments.command(rng.choice(AREA.forms * 2 + _KEYS))
            commands += AREA.adjust(arguments.garbled(command) if rng.random() < 0.05 else command)
        steps = [Step(0, command, is_pipelined=True) for command in commands]
        Comparison(ports, protocol).check(steps, f"seed {seed}")


@pytest.fixture
def block(flo_port, flo):
    """Sends a command that waits; returns a function that reads its reply."""

    def blocked():
        return int(flo.call("INFO clients").text.partition(b"blocked_clients:")[2].split()[0])

    def block(line):
        client, before = stack.enter_context(closing(Connection(flo_port))), blocked()
        client.send([words(line)])
        deadline = time.monotonic() + TIMEOUT_S
        while blocked() == before:
            assert time.monotonic() < deadline
        for _ in range(2):  # The first follows the opening of its session, the second its call.
            flo.call("INCR barrier")
        return lambda: decode_reply(client.read().raw)

    with ExitStack() as stack:
        yield block


@pytest.fixture
def native(flo_port):
    with FloClient(f"127.0.0.1:{flo_port}") as client:
        yield client.with_namespace("redis0")


def test_every_reader_gets_what_comes_after_dollar(flo, block):
    flo.call("XADD a 1 f old")
    readers = [block("XREAD BLOCK 0 STREAMS missing a $ $") for _ in range(2)]
    flo.call("XADD a 2 f new")
    assert [read() for read in readers] == [[[b"a", [[b"2-0", [b"f", b"new"]]]]]] * 2


def test_each_group_gets_a_record_once(flo, block):
    for group in "gh":
        flo.call(f"XGROUP CREATE a {group} $ MKSTREAM")
    first, second, other = [
        block(f"XREADGROUP GROUP {names} COUNT 1 BLOCK 0 STREAMS a >")
        for names in ("g 1", "g 2", "h 1")
    ]
    flo.call("XADD a 1 f v")
    assert first() == other() == [[b"a", [[b"1-0", [b"f", b"v"]]]]]
    flo.call("XADD a 2 f v")
    assert second() == [[b"a", [[b"2-0", [b"f", b"v"]]]]]


@pytest.mark.parametrize(
    "change", ["DEL a", "XGROUP DESTROY a g", "PEXPIRE a 1", "FLUSHDB", "RENAME a b", "SET a 1"]
)
def test_consumers_learn_that_their_group_is_gone(flo, block, change):
    flo.call("XGROUP CREATE a g $ MKSTREAM")
    readers = [block(f"XREADGROUP GROUP g {name} BLOCK 0 STREAMS a >") for name in "cd"]
    flo.call(change)
    for read in readers:
        assert ("WRONGTYPE" if change.startswith("SET") else "NOGROUP") in str(read())


def test_moving_the_group_back_wakes_a_consumer(flo, block):
    flo.call("XADD a 1 f v")
    flo.call("XGROUP CREATE a g $")
    read = block("XREADGROUP GROUP g c BLOCK 0 STREAMS a >")
    flo.call("XGROUP SETID a g 0")
    assert read() == [[b"a", [[b"1-0", [b"f", b"v"]]]]]


def test_flo_s_client_shares_the_stream(flo, block, native):
    flo.call("XGROUP CREATE a g $ MKSTREAM")
    readers = [
        block("XREAD BLOCK 0 STREAMS a $"),
        block("XREADGROUP GROUP g c BLOCK 0 STREAMS a >"),
    ]
    native.stream.append("{.}a", b"body")
    assert [read()[0][1][0][1] for read in readers] == [[b"payload", b"body"]] * 2
    flo.call(f"XADD a MAXLEN 1 {2**62 - 1}-{2**64 - 1} text", b"x" * 2**20, b"binary", b"\xff!")
    last = native.stream.read("{.}a").records[-1]
    assert last.headers == {"text": "x" * 2**20, "binary": "?!"}
