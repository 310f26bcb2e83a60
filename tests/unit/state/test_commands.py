"""The encoding of log entries: old ones stay readable, and unknown ones are refused."""

from __future__ import annotations

from typing import cast

import pytest

from cluster.primitives.kv import layouts
from cluster.primitives.kv.layouts import INCR, PUT
from cluster.primitives.kv.namespaces import NAMESPACE_SET
from cluster.primitives.kv.removal import DELETE_PREFIX
from cluster.primitives.table import COMMANDS, RULES, is_command
from cluster.primitives.transaction.layouts import TXN_COMMIT
from cluster.primitives.usage.operations import NAMESPACE_MARK
from cluster.state import commands
from cluster.state.commands import OPEN_SESSION, Command, decode_entry, encode_entry
from cluster.state.errors import UnknownCommand
from cluster.state.packing import pack
from flo.wire.admin.usage_ops import NAMESPACE_LIMIT, QUEUE_LIMIT
from tests.unit.state import export_kit, stream_kit
from tests.unit.state.export_kit import bring_back
from tests.unit.state.helpers import (
    Triple,
    delete,
    expire,
    incr,
    json_delete,
    json_set,
    open_session,
    put,
    within,
)
from tests.unit.state.queue_bench import EVERY_COMMAND, dequeue, enqueue, touch

RUN = bytes(16)
POSTS = ((INCR, b"n", b"k", 1), (0xF046, b"n", RUN, b"m", b"data"))
STEPS = ((b"id", b"name", 3, 0, b"", None, RUN, True),)
RULED = (True, 1, False, b"id", 2, 3, 4, 5, ((b"stop", b""),))
OF_RUNS = {
    0xF040: (b"n", b"f", 0, (3, 9, 1, 2, 0, 0, 5, False), b"{}"),
    0xF042: (b"n", RUN, b"f", b"input", 0, 10, (b"a=1",), 1),
    0xF043: (b"n", ((b"f", None),), b"w", 256, (), 0),
    0xF044: (b"n", RUN, 7, 1, b"w", 1, b"", b"", None, STEPS, (0,), b"", ((b"k", b"", 0),), POSTS),
    0xF045: (b"n", b"w", ((RUN, 7),), 0, False),
    0xF046: POSTS[1][1:],
    0xF047: (b"n", RUN, 4, 0, b"patch"),
    0xF018: (0, POSTS[:1], ((b"n", b"k", 0),), POSTS, ()),
    0xF04B: (0, POSTS[:1], ((b"n", b"k", 0),), POSTS),
    0xF04D: (*POSTS[1][1:], b"key"),
    0xF04E: (b"n", RUN, b"f", b"input", 0, 10, (), 1, b"k", (), 0, b"m", b"data", b"key", True),
    0xF070: (b"n", 3, b"f", 0, (3, 9, 1, 2, 0, 0, 5, False), b"{}", RULED),
    0xF071: (b"n", b"w", 256, 0),
    0xF075: (b"n", RUN, None, b"0f", b"why"),
    0xF077: (b"n", ((b"k", 0),), ((b"k", None, 0),), POSTS),
    0xF07E: (b"n", RUN, 7, 1, (b"a",)),
    0x1F040: (3, (5, 8, 9), (*POSTS, (0x1F043, b"n", RUN, RUN, 0))),
    0x1F041: (3, 9),
    0x1F048: (b"n", RUN, b"f", b"input", 0, 10, (), 1, b"key", ((b"name", b"value"),), 99),
}

ALL: list[Command] = [
    within(Triple(7, 12, 9), put(b"k", b"v", ttl_ms=2**44, flags=3, cas=2**64 - 1)),
    delete(b"k", cas=5),
    incr(b"k", -(2**63)),
    (0xF01A, *incr(b"k")[1:], 60_000),
    expire(b"k", 0),
    json_set(b"k", b"$.a", b"1", bytes_max=2**32),
    json_delete(b"k"),
    open_session(2**64 - 1),
    (0xF0B3, 0, 0, 0, 7, 1),
    (NAMESPACE_SET, 0, 0, 0, b"default", 2**64 - 1),
    (NAMESPACE_LIMIT, 0, 0, 0, b"default", 2**64 - 1),
    (NAMESPACE_MARK, 0, 0, 0, b"default", 1, 1),
    (QUEUE_LIMIT, 0, 0, 0, b"default", b"q", 2**50, None),
    (DELETE_PREFIX, 0, 0, 0, b"default", b"a/", b"a/7", 128),
    (TXN_COMMIT, 0, 0, 0, 2**64 - 1, ((PUT, *put(b"k", b"v")[4:]), (INCR, b"default", b"n", 1))),
    *((code, 0, 0, 0, *fields) for code, fields in OF_RUNS.items()),
    (0xF061, 0, 0, 0, b"redis0", 5, b"\x91\x91\xc4\x06dbsize", ((b"k", 7),), 1 << 20),
    (0xF064, 0, 0, 0, b"redis0", 1, b"\x91\x93\xc4\x05BLPOP\xc4\x01k\xc4\x010", 1 << 20),
    (0xF066, 0, 0, 0, b"redis0", 1, 0, b"\x90", b"\x90", 1 << 20),
    (0xF067, 0, 0, 0, bytes(8), bytes(16), b""),
    *EVERY_COMMAND,
    *stream_kit.EVERY_COMMAND,
    *export_kit.EVERY_COMMAND,
]


def decode(payload):
    return decode_entry(payload, RULES.field_counts)


def test_every_command_survives_the_round_trip() -> None:
    assert decode(encode_entry(123, ALL)) == (123, tuple(ALL))


def test_every_command_has_a_handler_and_a_layout() -> None:
    assert {command[0] for command in ALL} == set(COMMANDS)


def test_a_clock_entry_has_no_commands() -> None:
    assert decode(encode_entry(5, [])) == (5, ())


def test_codes_and_bytes_never_change() -> None:
    codes = (layouts.PUT, layouts.DELETE, layouts.INCR, layouts.EXPIRE, commands.OPEN_SESSION)
    assert codes == (0x100, 0x103, 0x10B, 0x113, 0xF001)
    assert (layouts.JSON_SET, layouts.JSON_DELETE, TXN_COMMIT) == (0x10D, 0x10E, 0x111)
    assert encode_entry(7, [within(Triple(1, 2, 3), put(b"k", b"v"))]).hex() == (
        "930107919acd0100010203c40764656661756c74c4016bc401760000c0"
    )


@pytest.mark.parametrize(
    "payload",
    [
        pytest.param(b"\xc1", id="no msgpack"),
        pytest.param(pack((1, 5, ALL))[:-1], id="cut short"),
        pytest.param(pack((1, 5, ALL)) + b"\x00", id="something after the end"),
        pytest.param(pack(7), id="no entry"),
        pytest.param(pack((1, 5, (7,))), id="no command"),
        pytest.param(pack((1, 5, ((),))), id="empty command"),
        pytest.param(pack((2, 5, ())), id="newer entry version"),
        pytest.param(pack((1, 5, ((0x999, 0, 0, 0),))), id="newer command"),
        pytest.param(pack((1, 5, ((*incr(b"k"), 1),))), id="newer layout of a command"),
    ],
)
def test_unknown_versions_codes_and_layouts_are_refused(payload: bytes) -> None:
    with pytest.raises(UnknownCommand):
        decode(payload)


@pytest.mark.parametrize("command", ALL)
def test_command_with_correct_types_is_accepted(command: Command) -> None:
    assert is_command(command)
    # From another node, sequences come as lists.
    assert is_command(cast("list[object]", json_like(command)))


def json_like(item: object) -> object:
    """With lists for tuples."""
    if isinstance(item, tuple):
        return [json_like(each) for each in cast("tuple[object, ...]", item)]
    return item


@pytest.mark.parametrize(
    "command",
    [
        dequeue(0),
        dequeue(101),
        dequeue(visibility_ms=0),
        touch(*range(10_001)),
        touch(-1),
        enqueue(priority=256),
        enqueue(delay_ms=2**64 - 1),
        enqueue(dedup=b"k" * 256),
        bring_back([(0, (99, b"default", b"k"))]),
        bring_back([(0, (2, b"default", b"k", 1, 2, 3, b"v", 4))]),
        bring_back([(0, (7, b"default", b"s", b"1-0", 0, 0, (), b""))]),
    ],
)
def test_invalid_command_is_not_accepted_for_the_log(command: Command) -> None:
    assert not is_command(command)


def test_command_with_wrong_types_is_not_accepted() -> None:
    good = (PUT, 7, 1, 1, b"ns", b"key", b"value", 0, 0, None)
    assert is_command(good)
    assert is_command((*good[:-1], 3))
    assert not is_command(())
    assert not is_command(good[:-1])
    assert not is_command((0x999, *good[1:]))
    assert not is_command((PUT, 7, 1, 1, b"ns", "key", b"value", 0, 0, None))
    assert not is_command((PUT, None, 1, 1, b"ns", b"key", b"value", 0, 0, None))
    assert not is_command((PUT, -1, 1, 1, b"ns", b"key", b"value", 0, 0, None))
    assert not is_command((PUT, 7, 1, 1, b"ns", b"key", b"value", -(2**62), 0, None))
    assert not is_command((PUT, 7, 1, 1, b"ns", b"key", b"value", 0, 4, None))
    assert not is_command((PUT, 7, 1, 1, b"ns", b"k" * 5000, b"value", 0, 0, None))
    assert is_command((INCR, 7, 1, 1, b"ns", b"key", -(2**63)))
    assert not is_command((INCR, 7, 1, 1, b"ns", b"key", 2**63))
    assert not is_command((OPEN_SESSION, 0, 0, 0, -1))
