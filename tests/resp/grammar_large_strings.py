"""Strings that are stored in chunks, in the random comparison. The commands of all other areas meet
these keys too."""

from cluster.primitives.kv.chunks import CHUNK_BYTES, EDITED_BYTES_MAX, WHOLE_BYTES_MAX
from tests.resp.area import Area
from tests.resp.connection import Command
from tests.resp.grammar import Arguments

_EDGES = (4, EDITED_BYTES_MAX, CHUNK_BYTES, 2 * CHUNK_BYTES, WHOLE_BYTES_MAX, 9 * CHUNK_BYTES)


def _edge(arguments: Arguments, unit: int = 1) -> bytes:
    rng = arguments.rng
    return b"%d" % (unit * rng.choice(_EDGES) + rng.randint(-2 * unit, 2 * unit))


def _data(arguments: Arguments) -> bytes:
    rng = arguments.rng
    return rng.randbytes(rng.choice((0, 1, 5, int(_edge(arguments)))))


def _fill(arguments: Arguments) -> list[Command]:
    dense, sparse = arguments.keys_of["large"]
    return [
        (b"SET", dense, arguments.rng.randbytes(WHOLE_BYTES_MAX + 1)),
        (b"SETBIT", sparse, b"%d" % (8 * _EDGES[-1]), b"1"),
    ]


AREA = Area(
    forms=(
        "SETBIT large edge_bit bit",
        "GETBIT large edge_bit",
        "BITFIELD large INCRBY field edge_bit operand GET field edge_bit",
        "BITCOUNT large edge edge",
        "BITPOS large bit edge",
        "BITOP XOR large large large",
        "SETRANGE large edge blob",
        "GETRANGE large edge edge",
        "APPEND large blob",
        "STRLEN large",
        "SET large blob [GET] [KEEPTTL]",
        "RENAME large large",
        "COPY large large REPLACE",
    ),
    types=("large",),
    words={"edge": _edge, "edge_bit": lambda each: _edge(each, 8), "blob": _data},
    one_partition=("BITOP", "RENAME", "COPY"),
    fill=_fill,
    scripts=(
        "SETRANGE b 70000 x; EXPIRE b 1000; APPEND b y; COPY b c; RENAME b d; TTL c; TTL d; TYPE d;"
        " GETEX d PERSIST; TTL d; MGET b c d; INCR d; LPUSH d x; PFADD d x; GETRANGE d -3 -1;"
        " RPUSH l d; SORT l BY nosort GET *; GETSET d 1; INCR d; GETDEL c; DBSIZE",
        "SETBIT b 900000 1; WATCH b; SETBIT b 900000 1; MULTI; EXEC; WATCH b; SETBIT b 5 1; MULTI;"
        " EXEC; BITFIELD c OVERFLOW FAIL SET u1 900000 5; STRLEN c; COPY c d; BITPOS d 1; GET d",
    ),
)
