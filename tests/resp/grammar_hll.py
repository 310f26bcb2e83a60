"""HyperLogLog in the random comparison. Other commands leave its keys alone: the servers may
store the same registers in different bytes."""

from cluster.primitives.redis.hll import encoding as hll_format
from tests.resp.area import Area
from tests.resp.connection import Command, Reply
from tests.resp.grammar import Arguments


def _fill(arguments: Arguments) -> list[Command]:
    """Values become dense at about 1,700 elements."""
    rng = arguments.rng
    first, count = rng.randrange(3000), rng.choice((1, 40, 40, 1200, 2500))
    elements = [b"%d" % each for each in range(first, first + count)]
    return [(b"PFADD", arguments.own("hll1", "hll2", "hll3"), *elements)]


def _sketch(arguments: Arguments) -> bytes:
    return arguments.own("hll1", "hll2", "hll3", "hll4")


def _registers(_command: Command, reply: Reply) -> object:
    return hll_format.registers_of(reply.text) if reply.text.startswith(b"HYLL") else reply.raw


_SPARSE = "SETRANGE p 0 HYLL; SETBIT p 39 1; SETBIT p 120 1"
_ALL = "PFCOUNT p; PFCOUNT p no; PFMERGE q p; EXISTS q; PFADD p a; DEL p q"
AREA = Area(
    forms=(
        "PFADD sketch [value]",
        "PFADD sketch member [member]",
        "PFCOUNT sketch",
        "PFCOUNT sketch [sketch|sketch|sketch|zset]",
        "PFMERGE sketch [sketch|sketch|sketch|zset]",
        "DEL sketch",
    ),
    words={"sketch": _sketch},
    one_partition=("PFCOUNT", "PFMERGE"),
    fill=_fill,
    normalisers={b"GET": _registers},
    scripts=(
        "PFADD p; PFADD p; PFCOUNT p; EXPIRE p 1000; PFADD p a b; PFMERGE p no; TTL p; TYPE p",
        "PFADD p a; WATCH p; PFADD p a; MULTI; EXEC; WATCH p; PFMERGE p; MULTI; EXEC",
        f"SET p text; {_ALL}; SET p HYLL; {_ALL}; LPUSH p a; {_ALL}",
        f"{_SPARSE}; {_ALL}; {_SPARSE}; APPEND p !!; {_ALL}",
        f"PFADD p b c; APPEND p hello; {_ALL}; PFADD p b; SETRANGE p 4 x; {_ALL}",
        f"PFADD p b; SETBIT p 39 0; {_ALL}",
        "PFADD p a; SETRANGE p 8 abcdefgh; PFCOUNT p; PFCOUNT p p; PFADD p b; PFCOUNT p",
    ),
)
