"""Sets, the algebra of sets and sorted sets, and SORT in the random comparison."""

from tests.resp.area import Area, shape, unordered
from tests.resp.connection import Command, Reply, words
from tests.resp.grammar import Arguments

_OPERATIONS = ("INTER", "UNION", "DIFF")
_AGGREGATE = "AGGREGATE SUM|AGGREGATE MIN|AGGREGATE MAX"
_SORT = "ASC|DESC|ALPHA|LIMIT index index"
_NUMBERS = (b"", b" 1", b"1\0x", *words("1.0 01 -0 0 inf -inf 1e3 0x10 .5"))


def _fill(arguments: Arguments) -> list[Command]:
    """Redis has an encoding of its own for up to 512 integers."""
    rng, commands = arguments.rng, list[Command]()
    for key in arguments.keys_of["set"]:
        more = [b"m%d" % each for each in range(rng.choice((0, 0, 12, 150)))]
        commands += [(b"DEL", key), (b"SADD", key, *rng.sample(arguments.members, 7), *more)]
    key = arguments.word("numbers")
    numbers = [b"%d" % rng.randint(-400, 400) for _ in range(rng.choice((5, 30, 900)))]
    return [*commands, (b"DEL", key), (b"SADD", key, *numbers)]


def _adjust(command: Command) -> list[Command]:
    name = command[0].upper()
    if name == b"SPOP" and len(command) > 1:
        # The servers take different members.
        return [command, (b"SCARD", command[1]), (b"DEL", command[1])]
    if name.startswith(b"SORT") and len(command) > 1:
        if b"GET" in command[2:-1]:
            command = command[: command.index(b"GET")]
        if b"ALPHA" not in command[2:3]:
            # Redis takes the `errno` of an earlier number for an element's. ZADD clears it.
            return [(b"ZADD", command[1], *words("XX 1.5 nobody")), command]
    return [command]


def _one_zero(_command: Command, reply: Reply) -> object:
    return reply.raw.replace(b"$2\r\n-0\r\n", b"$1\r\n0\r\n").replace(b",-0\r\n", b",0\r\n")


def _collated(command: Command, reply: Reply) -> object:
    """Redis compares texts up to their first NUL, and leaves a set in its internal order."""
    options = {each.upper() for each in command[2:]}
    if b"NOSORT" in options and reply.items:  # The scripts, which say "no", compare the order.
        return shape(command, reply)
    if b"ALPHA" in options and reply.items:
        return [text.partition(b"\0")[0] for text in reply.texts]
    return reply.raw


AREA = Area(
    forms=(
        "SADD set member [member]",
        "SADD numbers number [number]",
        "SREM set member [member]",
        "SMOVE set set member",
        "SPOP set [index]",
        "SRANDMEMBER set [count]",
        "SCARD set",
        "SISMEMBER set member",
        "SMISMEMBER set member [member]",
        "SMEMBERS set",
        "SSCAN set 0 [MATCH glob|COUNT count]",
        *(f"S{each} set [set]" for each in _OPERATIONS),
        *(f"S{each}STORE target set [set]" for each in _OPERATIONS),
        "SINTERCARD <set> [LIMIT index]",
        "SINTERCARD index set [set]",
        *(f"Z{each} <scored> [WITHSCORES|{_AGGREGATE}|WEIGHTS score]" for each in _OPERATIONS),
        *(
            f"Z{each} 3 scored scored scored WEIGHTS score score score WITHSCORES [{_AGGREGATE}]"
            for each in _OPERATIONS[:2]
        ),
        *(
            f"Z{each}STORE target <scored> [{_AGGREGATE}|WEIGHTS weight weight]"
            for each in _OPERATIONS
        ),
        "ZUNION index scored [scored]",
        "ZINTERCARD <scored> [LIMIT index|WITHSCORES]",
        f"SORT sortable [{_SORT}|STORE target]",
        f"SORT key ALPHA [{_SORT}|BY NOSORT]",
        f"SORT key BY NOSORT [{_SORT}] STORE target",
        f"SORT_RO numbers [{_SORT}|STORE target]",
    ),
    types=("set", "numbers"),
    words={
        "number": lambda each: each.mostly(each.score(), _NUMBERS, _NUMBERS),
        "scored": lambda each: each.word(each.rng.choice(("zset", "zset", "set"))),
        "sortable": lambda each: each.word(each.rng.choice(("numbers", "key"))),
        "target": lambda each: each.word(each.rng.choice(("key", "key", "set"))),
        # No product is -0, which Redis would store.
        "weight": lambda each: each.rng.choice(words("1 2 3 1.1 1e300 inf x")),
    },
    one_partition=(
        *(kind + each for kind in "SZ" for each in _OPERATIONS),
        *("SMOVE", "SORT"),
    ),
    fill=_fill,
    adjust=_adjust,
    contents=("SMEMBERS key", "SCARD key"),
    normalisers={
        **dict.fromkeys(words("SMEMBERS SINTER SUNION SDIFF"), unordered),
        **dict.fromkeys(words("SPOP SRANDMEMBER"), shape),
        **dict.fromkeys(words("ZINTER ZUNION"), _one_zero),
        **dict.fromkeys(words("SORT SORT_RO"), _collated),
    },
    scans={b"SSCAN": 1},
    scripts=(
        f"SADD s a; SRANDMEMBER s {-(2**63)}; SRANDMEMBER s {2**63 - 1}; SPOP s 0; SPOP s; TYPE s",
        "SADD s a b; SADD t a; WATCH t; SMOVE s t a; SADD t a; SPOP t 0; MULTI; EXEC",
        "SADD s a; SET t 1 EX 1000; SUNIONSTORE t s; TTL t; SINTERSTORE t s no; EXISTS t",
        "RPUSH l 3 1.0 2 1; SORT l; SORT l BY no DESC LIMIT 1 2; SORT l DESC STORE l; LPOP l 9",
        "ZADD z 1 c 2 b 3 a; SORT z BY no; SORT z BY no DESC LIMIT 1 5; SORT z BY no LIMIT 3 1",
        "COMMAND GETKEYS SORT a LIMIT 0 1 STORE b STORE c; COMMAND GETKEYS ZUNIONSTORE a 2 b c",
    ),
)
