"""SORT with BY and GET in the random comparison. Its texts differ from each other, as the order of
equal ones is not defined."""

from tests.resp.area import Area
from tests.resp.connection import Command
from tests.resp.grammar import Arguments

_OPTIONS = "ASC|DESC|LIMIT index index|GET pattern|GET pattern|GET #"
_WEIGHTS = ("weight*", "hash*->weight", "text*", "no*", "hash*->no", "hash*")
_PATTERNS = (*_WEIGHTS, "hash*->text", "*", "weight1", "weight*->", "weight*->a", "weight**")


def _fill(arguments: Arguments) -> list[Command]:
    rng, own = arguments.rng, arguments.own
    ids = [b"%d" % each for each in rng.sample(range(12), 7)]
    commands: list[Command] = [
        (b"DEL", own("list"), own("set"), own("zset")),
        (b"RPUSH", own("list"), *ids, *ids[:2]),
        (b"SADD", own("set"), *ids),
        (
            b"ZADD",
            own("zset"),
            *(word for each in ids for word in (b"%d" % rng.randrange(3), each)),
        ),
    ]
    for each in ids:
        text, weight = b"%c%b" % (rng.randrange(97, 123), each), b"%d" % rng.randint(-3, 3)
        commands.append((b"SET", own("text") + each, text))
        if rng.random() < 0.7:
            commands.append((b"SET", own("weight") + each, weight))
            commands.append((b"HSET", own("hash") + each, b"weight", weight + b".5", b"text", text))
    return commands


def _adjust(command: Command) -> list[Command]:
    """Redis takes the `errno` of an earlier number for a weight's. ZADD clears it."""
    return [(b"ZADD", command[1], b"XX", b"1.5", b"nobody"), command] if command[1:] else [command]


AREA = Area(
    forms=(
        f"SORT ids BY weights [{_OPTIONS}]",
        f"SORT ids [{_OPTIONS}|BY weights] STORE sorted",
        f"SORT ids BY texts ALPHA [{_OPTIONS}|STORE sorted]",
        f"SORT ids [BY weights] BY NOSORT [{_OPTIONS}] STORE sorted",
        f"SORT_RO ids [{_OPTIONS}|BY weights] GET pattern",
    ),
    words={
        "ids": lambda each: each.own("list", "set", "zset"),
        "sorted": lambda each: each.own("sorted"),
        "weights": lambda each: each.own(*_WEIGHTS),
        "texts": lambda each: each.own("text*"),
        "pattern": lambda each: each.own(*_PATTERNS),
    },
    one_partition=("SORT",),
    fill=_fill,
    adjust=_adjust,
    scripts=(
        "RPUSH l c a d b; MSET wa x wb x; SORT l BY w* ALPHA; SORT l BY w* ALPHA DESC;"
        " SORT l BY no GET w* GET # DESC LIMIT 1 2; SORT l BY # GET w; SORT l BY w*",
        "RPUSH l l a; SET a 1; SORT l ALPHA GET * GET *->f STORE a; SORT l BY no GET * STORE l",
    ),
)
