"""Pops and moves of lists, and the pops of sorted sets that take several keys or block.

A blocking command runs as its plain form does; `waits.py` makes it try again.
"""

from __future__ import annotations

from functools import partial
from math import ceil
from typing import TYPE_CHECKING, Final, cast

from cluster.levels import SCRIPTS
from cluster.primitives.kv.retained_versions import LIST, ZSET
from cluster.primitives.redis.command import (
    NO_KEYS,
    ONE_KEY,
    TWO_KEYS,
    BlockedOnKeys,
    Command,
    counted_keys,
)
from cluster.primitives.redis.lists.commands import pop_several, side_of
from cluster.primitives.redis.lists.rows import LEFT, RIGHT, ListRows, open_list, take_from
from cluster.primitives.redis.numbers import at_least, to_float
from cluster.primitives.redis.replies import (
    SYNTAX,
    CommandError,
    array,
    bulk,
    double,
    null,
    null_array,
    wrong_arity,
)
from cluster.primitives.redis.topics import key_topic
from cluster.primitives.redis.zsets.ranges import by_rank
from cluster.primitives.redis.zsets.rows import SCORE_BYTES, open_zset, score_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

_SIDES: Final = {LIST: (b"LEFT", b"RIGHT"), ZSET: (b"MIN", b"MAX")}
_PUSHES: Final = (b"LPUSH", b"RPUSH")
_PAIR_BYTES: Final = 40
"""At most what RESP adds to an entry of a sorted set."""
_PART_BYTES: Final = 256 << 10
_TIMEOUT_MS_END: Final = 2.0**63
_SECONDS_DIGITS_MAX: Final = 9
"""So many digits are always a valid timeout."""


def _timeout_ms(text: bytes) -> int:
    milliseconds = 1000 * to_float(text, "ERR timeout is not a float or out of range")
    if not -1 <= milliseconds < _TIMEOUT_MS_END:  # In Redis, a larger one overflows.
        raise CommandError("ERR timeout is negative")
    return max(0, ceil(milliseconds))


def _side_in(word: bytes, kind: int) -> int:
    if word.upper() not in _SIDES[kind]:
        raise CommandError(SYNTAX)
    return _SIDES[kind].index(word.upper())


def _is_blocking(words: Words) -> bool:
    return words[0][0] in b"Bb"


# --- one key ---


def _pop(db: Database, words: Words) -> bytes:
    if len(words) > 3:
        raise CommandError(wrong_arity(words[0].lower().decode()))
    has_count, side = len(words) == 3, side_of(words[0])
    count = at_least(0, words[2], "ERR value is out of range, must be positive") if has_count else 1
    record = db.find(words[1])
    if record is None:
        return null_array(db.resp3) if has_count else null(db.resp3)
    if not has_count:
        return bulk(take_from(db, words[1], record, side))
    return pop_several(ListRows(db, words[1], record), side, count)


# --- from one list to another ---


def _parse_move(words: Words) -> tuple[int, int, int]:
    """The sides of source and target, and the timeout."""
    taken, given = RIGHT, LEFT
    if len(words) > 4:
        taken, given = _side_in(words[3], LIST), _side_in(words[4], LIST)
    return taken, given, _timeout_ms(words[-1]) if _is_blocking(words) else 0


def _move(db: Database, words: Words) -> bytes:
    taken, given, _ = _parse_move(words)
    source = open_list(db, words[1])
    if not source.count:
        return null(db.resp3)
    target = source if words[2] == words[1] else open_list(db, words[2])
    element = source.outermost(taken)[1]
    target.afford(given, [element])
    source.pop_one(taken, element)
    target.push(given, [element])
    target.save()
    if target is source:  # The list has not grown, but has an element for the next who waits.
        db.writing().touch(key_topic(LIST, db.prefix + words[1]), 1)
    else:
        source.save()
    return bulk(element)


def _move_waits(words: Words) -> BlockedOnKeys:
    """Nothing is given back: the element of a client that is gone is in the target."""
    return BlockedOnKeys(LIST, words[1:2], _parse_move(words)[2], narrow=_same_move)


def _same_move(words: Words, _kept: list[int]) -> Words:
    """Its source is a list or missing. A target of another type is an error, as in Redis."""
    return words


# --- the first of several keys ---


class _PopArguments:
    """`count` is 0 for the commands that take one element, and reply without nested arrays."""

    __slots__ = ("count", "keys", "kind", "side", "timeout_ms")

    def __init__(self, words: Words) -> None:
        name = words[0].upper().removeprefix(b"B")
        self.kind = ZSET if name.startswith(b"Z") else LIST
        self.keys: Words = words[1:-1]
        self.side = LEFT if name in (b"LPOP", b"ZPOPMIN") else RIGHT
        self.count = 0
        self.timeout_ms = 0
        if not name.endswith(b"MPOP"):
            self.timeout_ms = _timeout_ms(words[-1])
        elif _is_blocking(words):
            self._parse_counted(words[2:])
            self.timeout_ms = _timeout_ms(words[1])
        else:
            self._parse_counted(words[1:])

    def _parse_counted(self, words: Words) -> None:
        end = 1 + at_least(1, words[0], "ERR numkeys should be greater than 0")
        if end >= len(words):
            raise CommandError(SYNTAX)
        self.keys, self.side, self.count = words[1:end], _side_in(words[end], self.kind), 1
        options = words[end + 1 :]
        if len(options) > 1 and options[0].upper() == b"COUNT":
            self.count = at_least(1, options[1], "ERR count should be greater than 0")
            options = options[2:]
        if options:
            raise CommandError(SYNTAX)


def _pop_element(db: Database, words: Words) -> bytes:
    """BLPOP and BRPOP."""
    if len(words[-1]) > _SECONDS_DIGITS_MAX or not words[-1].isdigit():
        _timeout_ms(words[-1])
    side = LEFT if words[0][1] in b"Ll" else RIGHT
    for at in range(1, len(words) - 1):
        key = words[at]
        record = db.find(key)
        if record is not None:
            return b"*2\r\n%b%b" % (bulk(key), bulk(take_from(db, key, record, side)))
        db.spend(1, 0)
    return null_array(db.resp3)


def _pop_first(db: Database, words: Words) -> bytes:
    pop = _PopArguments(words)
    for key in pop.keys:
        taken = _from_list(db, key, pop) if pop.kind == LIST else _from_zset(db, key, pop)
        if taken:
            return array([bulk(key), *taken])
        db.spend(1, 0)
    return null_array(db.resp3)


def _from_list(db: Database, key: bytes, pop: _PopArguments) -> list[bytes]:
    """What follows the key in the reply."""
    rows = open_list(db, key)
    return [pop_several(rows, pop.side, pop.count)] if rows.count else []


def _from_zset(db: Database, key: bytes, pop: _PopArguments) -> list[bytes]:
    zset = open_zset(db, key)
    if not zset.count:
        return []
    entries = by_rank(zset, 0, (pop.count or 1) - 1, back=pop.side == RIGHT)
    db.check_reply(sum([len(entry) + _PAIR_BYTES for entry in entries]))
    pairs = [[bulk(entry[SCORE_BYTES:]), double(score_of(entry), db.resp3)] for entry in entries]
    for entry in entries:
        zset.remove(entry)
    zset.save()
    return [array([array(pair) for pair in pairs])] if pop.count else pairs[0]


def _pop_waits(words: Words) -> BlockedOnKeys:
    pop = _PopArguments(words)
    give_back = partial(_undoing, pop)
    return BlockedOnKeys(
        pop.kind, pop.keys, pop.timeout_ms, give_back=give_back, narrow=_narrow_pop
    )


def _narrow_pop(words: Words, kept: list[int]) -> Words:
    pop = _PopArguments(words)
    keys = [pop.keys[at] for at in kept]
    if not pop.count:
        return (words[0], *keys, words[-1])
    return (*words[:2], b"%d" % len(keys), *keys, *words[3 + len(pop.keys) :])


def _undoing(pop: _PopArguments, reply: object) -> list[Words]:
    parts = cast("list[object]", reply)
    key = cast(bytes, parts[0])
    if pop.kind == LIST:
        elements = cast("list[bytes]", parts[1] if pop.count else parts[1:])
        return _in_parts((_PUSHES[pop.side], key), [[each] for each in elements[::-1]])
    pairs = cast("list[list[bytes]]", parts[1] if pop.count else [parts[1:]])
    # A member that was added again meanwhile keeps its new score.
    return _in_parts((b"ZADD", key, b"NX"), [pair[::-1] for pair in pairs])


def _in_parts(start: Words, groups: list[list[bytes]]) -> list[Words]:
    """A reply may be longer than a log entry."""
    parts: list[list[bytes]] = []
    nbytes = _PART_BYTES
    for group in groups:
        if nbytes >= _PART_BYTES:
            parts.append([*start])
            nbytes = 0
        parts[-1] += group
        nbytes += sum([len(word) + _PAIR_BYTES for word in group])
    return [tuple(part) for part in parts]


def _row(
    usage: str,
    arity: int,
    run: Callable[[Database, Words], bytes],
    summary: str,
    keys: tuple[int, int, int] | int,
) -> Command:
    """`keys` are positions, or the position of their number."""
    waits = _move_waits if run is _move else _pop_waits
    is_blocking = usage.startswith("B")
    return Command(
        usage,
        arity,
        "write blocking" if is_blocking else "write",
        run,
        summary,
        keys=NO_KEYS if isinstance(keys, int) else keys,
        level=SCRIPTS,
        find_keys=counted_keys(keys) if isinstance(keys, int) else None,
        blocks=waits if is_blocking else None,
    )


_BUT_LAST: Final = (1, -2, 1)
_KEYS: Final = "key [key ...] timeout"
_MOVE: Final = "source target LEFT|RIGHT LEFT|RIGHT"
_LISTS: Final = "numkeys key [key ...] LEFT|RIGHT [COUNT count]"
_ZSETS: Final = "numkeys key [key ...] MIN|MAX [COUNT count]"
LIST_POPS: Final = [
    _row("LPOP key [count]", -2, _pop, "Pops the first elements.", ONE_KEY),
    _row("RPOP key [count]", -2, _pop, "Pops the last elements.", ONE_KEY),
    _row(f"LMPOP {_LISTS}", -4, _pop_first, "Pops from the first non-empty list.", 1),
    _row(f"LMOVE {_MOVE}", 5, _move, "Moves an element to another list.", TWO_KEYS),
    _row("RPOPLPUSH source target", 3, _move, "Moves a list's tail to another's head.", TWO_KEYS),
    _row(f"BLPOP {_KEYS}", -3, _pop_element, "Pops the first element; blocks if empty.", _BUT_LAST),
    _row(f"BRPOP {_KEYS}", -3, _pop_element, "Pops the last element; blocks if empty.", _BUT_LAST),
    _row(f"BLMPOP timeout {_LISTS}", -5, _pop_first, "Blocking form of LMPOP.", 2),
    _row(f"BLMOVE {_MOVE} timeout", 6, _move, "Blocking form of LMOVE.", TWO_KEYS),
    _row("BRPOPLPUSH source target timeout", 4, _move, "Blocking form of RPOPLPUSH.", TWO_KEYS),
]
ZSET_POPS: Final = [
    _row(f"ZMPOP {_ZSETS}", -4, _pop_first, "Pops from the first non-empty sorted set.", 1),
    _row(f"BZPOPMIN {_KEYS}", -3, _pop_first, "Blocking form of ZPOPMIN.", _BUT_LAST),
    _row(f"BZPOPMAX {_KEYS}", -3, _pop_first, "Blocking form of ZPOPMAX.", _BUT_LAST),
    _row(f"BZMPOP timeout {_ZSETS}", -5, _pop_first, "Blocking form of ZMPOP.", 2),
]
