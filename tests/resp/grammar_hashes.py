"""Hashes in the random comparison."""

import platform

from tests.resp.area import Area, shape, unordered, unordered_pairs
from tests.resp.connection import Command, words
from tests.resp.grammar import Arguments

_INCREMENT = "long_double" if platform.machine() == "x86_64" else "X"


def _fill(arguments: Arguments) -> list[Command]:
    """Redis changes the encoding of a hash above 128 fields."""
    key, rng = arguments.word("hash"), arguments.rng
    more = [b"m%d" % each for each in range(rng.choice((0, 0, 12, 150)))]
    pairs = [word for each in arguments.members + more for word in (each, arguments.integer())]
    return [(b"DEL", key), (b"HSET", key, *pairs)]


AREA = Area(
    forms=(
        "HSET hash member value [member value]",
        "HMSET hash member value [member value]",
        "HSETNX hash member value",
        "HDEL hash member [member]",
        "HINCRBY hash member integer",
        f"HINCRBYFLOAT hash member {_INCREMENT}",
        "HGET hash member",
        "HMGET hash member [member]",
        "HEXISTS hash member",
        "HSTRLEN hash member",
        "HLEN hash",
        "HGETALL hash",
        "HKEYS hash",
        "HVALS hash",
        "HSCAN hash 0 [MATCH glob|COUNT count]",
        "HRANDFIELD hash",
        "HRANDFIELD hash count [WITHVALUES]",
    ),
    types=("hash",),
    fill=_fill,
    contents=("HGETALL key", "HLEN key"),
    normalisers={
        **dict.fromkeys(words("HKEYS HVALS"), unordered),
        b"HGETALL": unordered_pairs,
        b"HRANDFIELD": shape,
    },
    scans={b"HSCAN": 2},
    scripts=(
        "HSET h a 1; WATCH h; HSET h a 1; MULTI; EXEC; WATCH h; HSETNX h a 2; MULTI; EXEC",
        f"HSET h a 1; HRANDFIELD h {-(2**63)}; HRANDFIELD h {2**63 - 1}; HSCAN h x; HSCAN no 0 X",
        f"HSET h a 1; HRANDFIELD h {2**62} WITHVALUES; HRANDFIELD h {2**62 - 1} WITHVALUES",
        f"HRANDFIELD h {-(2**62)} WITHVALUES; HRANDFIELD h -100000000",
        "HINCRBYFLOAT h a inf; EXISTS h; HSET h a inf; HINCRBYFLOAT h a 1",
    ),
)
