"""The parser of RESP requests, on seeded random input."""

from collections import deque
from random import Random

import pytest

from cluster.primitives.redis.replies import bulks, too_long
from cluster.protocols.resp.reader import InvalidRequest, RespParser

VALUE_BYTES_MAX = 10_000


def parsed(data, rng=None):
    found = deque()
    reader, at = RespParser(found, VALUE_BYTES_MAX), 0
    while at < len(data):
        step = len(data) if rng is None else rng.choice((1, 1, 2, 3, 7, 50, 4000))
        reader.feed(data[at : at + step])
        at += step
    return list(found)


def commands(rng, lengths):
    def word():
        length = rng.choice(lengths)
        return (bytes(rng.choices(b"\r\n*$-1a\x00\xff", k=7)) * length)[:length]

    return [tuple(word() for _ in range(rng.randint(1, 4))) for _ in range(rng.randint(1, 5))]


def test_commands_arrive_whole_however_they_are_split():
    refusal = InvalidRequest(too_long(VALUE_BYTES_MAX + 1, VALUE_BYTES_MAX), False)
    for seed in range(300):
        rng = Random(seed)
        sent = commands(rng, (0, 1, 2, 9, 10, 99, VALUE_BYTES_MAX, VALUE_BYTES_MAX + 1))
        empty = (b"", b"", b"\r\n", b"*0\r\n", b"*-1\r\n")
        data = b"".join(bulks(list(words)) + rng.choice(empty) for words in sent)
        expected = [refusal if max(map(len, each)) > VALUE_BYTES_MAX else each for each in sent]
        assert parsed(data, rng) == expected, seed


def test_damaged_input_means_the_same_however_it_is_split():
    fatal = 0
    for seed in range(2000):
        rng = Random(seed)
        data = bytearray(b"".join(bulks(list(words)) for words in commands(rng, (0, 1, 12))))
        at = rng.randrange(len(data))
        data[at : at + rng.randrange(3)] = rng.choices(b"\r\n*$-09x\xff", k=rng.randrange(3))
        found = parsed(bytes(data))
        assert parsed(bytes(data), rng) == found, seed
        ends = [
            at
            for at, each in enumerate(found)
            if isinstance(each, InvalidRequest) and each.is_fatal
        ]
        assert ends in ([], [len(found) - 1]), seed
        fatal += len(ends)
    assert fatal > 1000


@pytest.mark.parametrize(
    ("head", "piece"),
    [(b"*1\r\n$400000000\r\n", b"x" * 6000), (b"*1000000\r\n", b"$1\r\nx\r\n" * 100)],
    ids=["long", "many"],
)
def test_a_refused_command_is_answered_at_once_and_not_kept(head, piece):
    found = deque()
    reader = RespParser(found, VALUE_BYTES_MAX)
    reader.feed(head)
    assert not found.pop().is_fatal
    for _ in range(100):
        reader.feed(piece)
    assert (reader.buffered_bytes, len(found)) == (0, 0)
