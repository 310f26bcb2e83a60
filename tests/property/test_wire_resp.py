"""Replies in RESP2, and the limits of the requests that carry Redis commands."""

from contextlib import suppress
from random import Random

import pytest

from flo.wire import ProtocolError
from flo.wire.messages.redis import COMMANDS_MAX, RedisWrite
from flo.wire.resp import DEPTH_MAX, ReplyError, decode_reply
from flo.wire.rules import checked


def some_reply(random, depth=0):
    if depth < 4 and random.random() < 0.4:
        items = [some_reply(random, depth + 1) for _ in range(random.randrange(4))]
        return [item for item, _ in items], b"*%d\r\n" % len(items) + b"".join(d for _, d in items)
    text = bytes(random.choices(b"\r\n$*1\xff", k=random.randrange(12)))
    number = random.randrange(-(2**63), 2**63)
    return random.choice(
        [
            (text, b"$%d\r\n%s\r\n" % (len(text), text)),
            (number, b":%d\r\n" % number),
            (b"OK", b"+OK\r\n"),
            (None, b"$-1\r\n"),
            (None, b"*-1\r\n"),
            (ReplyError("ERR no"), b"-ERR no\r\n"),
        ]
    )


def test_only_complete_replies_are_decoded():
    for seed in range(300):
        random = Random(seed)
        reply, data = some_reply(random)
        assert decode_reply(data) == reply, seed
        for wrong in (data[: random.randrange(len(data))], data + b"+\r\n"):
            with pytest.raises(ValueError, match="reply"):
                decode_reply(wrong)
        damaged = bytearray(data)
        damaged[random.randrange(len(data))] = random.choice(b"\r\n$*:-+09x")
        with suppress(ValueError):
            assert isinstance(decode_reply(bytes(damaged)), bytes | int | list | ReplyError | None)


@pytest.mark.parametrize(
    "line", [b"", b":", b":1_0", b"$-2", b"%0", b"$" + b"9" * 20, b"*1\r\n" * DEPTH_MAX + b"*0"]
)
def test_malformed_replies(line):
    with pytest.raises(ValueError, match="reply"):
        decode_reply(line + b"\r\n")


@pytest.mark.parametrize(
    "wrong",
    [
        {"slot": 1 << 16},
        {"flags": 16},
        {"namespace": b"n" * 64},
        {"watched": ((b"k", -1),)},
        {"watched": ((b"k",),)},
        {"watched": ((b"k", 1),) * (COMMANDS_MAX + 1)},
    ],
)
def test_fields_outside_their_limits(wrong):
    with pytest.raises(ProtocolError, match=next(iter(wrong))):
        checked(RedisWrite(b"n", 0, 0, b"\x90")._replace(**wrong), 1 << 20)
