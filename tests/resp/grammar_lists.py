"""Lists, and the pops of lists and sorted sets that take several keys or block."""

from tests.resp.area import Area
from tests.resp.connection import Command, words

_SHORT = b"0.001"
_TIMEOUTS = words("2 1.5 3e0 0x2")
_NO_TIMEOUTS = (b"", b" 1", *words("-1 -0.002 nan inf -inf 1e16 1e5000 soon"))
_BLOCKING = (
    "BLPOP list [list] timeout",
    "BRPOP list [list] timeout",
    "BLMOVE list list side side timeout",
    "BRPOPLPUSH list list timeout",
    "BLMPOP timeout <list> side [COUNT count]",
    "BZPOPMIN zset [zset] timeout",
    "BZPOPMAX zset [zset] timeout",
    "BZMPOP timeout <zset> end [COUNT count]",
)
_FORMS = (
    "LPUSH list element [element]",
    "RPUSH list element [element]",
    "LPUSHX list element [element]",
    "RPUSHX list element [element]",
    "LPOP list [index]",
    "RPOP list [index]",
    "LLEN list",
    "LRANGE list index index",
    "LINDEX list index",
    "LSET list index element",
    "LINSERT list BEFORE element element",
    "LINSERT list AFTER element element",
    "LREM list index element",
    "LTRIM list index index",
    "LTRIM list count -1",
    "LPOS list element [RANK count|COUNT count|MAXLEN count]",
    "LMOVE list list side side",
    "RPOPLPUSH list list",
    "LMPOP <list> side [COUNT count]",
    "ZMPOP <zset> end [COUNT count]",
    *_BLOCKING,
)


def _fill(arguments) -> list[Command]:
    """Some lists have had so many insertions at one place that their gaps are used up."""
    rng, key = arguments.rng, arguments.word("list")
    elements = [arguments.word("element") for _ in range(rng.choice((1, 6, 20, 150)))]
    insert = (b"LINSERT", key, rng.choice((b"BEFORE", b"AFTER")), rng.choice(elements))
    inserts = [(*insert, b"i%d" % number) for number in range(rng.choice((0, 0, 0, 25)))]
    return [(b"RPUSH", key, *elements), *inserts]


def _adjust(command: Command) -> list[Command]:
    """Only a pop with the shortest timeout may find nothing; for others the last key is filled."""
    name = command[0].upper()
    if not name.startswith(b"B"):
        return [command]
    if name.endswith(b"MPOP"):
        has_keys = len(command) > 4 and command[2] in (b"1", b"2", b"3")
        timeout, at = command[1:2], min(2 + int(command[2]), len(command) - 1) if has_keys else 0
    else:
        if b"POPL" not in name and command[-2:-1] and command[-2] in _ALL_TIMEOUTS:
            command = command[:-1]  # The timeout would be a key, perhaps of another partition.
        timeout, at = command[-1:], 1 if name in (b"BLMOVE", b"BRPOPLPUSH") else len(command) - 2
    if at < 1 or timeout[0] not in _TIMEOUTS:
        return [command]
    fill = (b"ZADD", command[at], b"1.5") if b"Z" in name else (b"RPUSH", command[at])
    return [(*fill, b"waited for"), command]


_ALL_TIMEOUTS = (_SHORT, *_TIMEOUTS, *_NO_TIMEOUTS)
AREA = Area(
    forms=_FORMS,
    types=("list",),
    words={
        "element": lambda each: each.mostly(each.rng.choice(each.members[:5]), [each.value()]),
        "side": lambda each: each.word(each.rng.choice(("LEFT", "RIGHT"))),
        "end": lambda each: each.word(each.rng.choice(("MIN", "MAX"))),
        "timeout": lambda each: each.mostly(each.rng.choice(_TIMEOUTS), [_SHORT], _NO_TIMEOUTS),
    },
    one_partition=("LMOVE", "RPOPLPUSH", "LMPOP", "ZMPOP", *_BLOCKING),
    fill=_fill,
    adjust=_adjust,
    contents=("LLEN key", "LRANGE key 0 -1"),
    scripts=(
        "MULTI; BLPOP a b 0; BRPOP a 0; BLMOVE a b LEFT LEFT 0; BRPOPLPUSH a b 0; EXEC",
        "MULTI; BLMPOP 0 1 a LEFT; BZPOPMIN a 0; BZPOPMAX a 0; BZMPOP 0 1 a MIN; EXEC",
        "BLMOVE a b LEFT LEFT 0.001; BZMPOP 0.0001 1 a MAX",
        "RPUSH a x; EXPIRE a 1000; LMOVE a a LEFT RIGHT; TTL a; LPOP a 0; LPOP a 1 2; LPOP b 0",
        "RPUSH a x; SET s 1; LMOVE a s LEFT LEFT; LMOVE b s LEFT LEFT; BLPOP b s a 0; BLPOP a s 0",
        "LMPOP 0 a LEFT; LMPOP 2 a LEFT; LMPOP 9223372036854775807 a LEFT; BLMPOP x x a LEFT",
        "RPUSH a 1 2 3 4 5 6 7 8 9 10 11 12; EXPIRE a 1000; LTRIM a 5 5; TTL a; LPUSH a 0",
    ),
)
