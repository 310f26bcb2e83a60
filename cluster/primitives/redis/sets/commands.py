"""Commands on sets."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.levels import SCRIPTS
from cluster.primitives.kv.retained_versions import SET
from cluster.primitives.redis.command import ALL_KEYS, NO_KEYS, TWO_KEYS, Command, counted_keys
from cluster.primitives.redis.hashes.field_reads import checked_bulks, draw, scan, to_count, whole
from cluster.primitives.redis.hashes.field_rows import HashRows, open_set
from cluster.primitives.redis.numbers import at_least
from cluster.primitives.redis.replies import (
    ONE,
    SYNTAX,
    ZERO,
    CommandError,
    array,
    bulk,
    integer,
    null,
    set_of,
)
from cluster.primitives.redis.sets.algebra import SetOperand, combine, intersection, to_limit

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

_NOT_POSITIVE: Final = "ERR value is out of range, must be positive"


def _sadd(db: Database, words: Words) -> bytes:
    members = open_set(db, words[1])
    added = members.store(dict.fromkeys(db.each(words[2:]), b""))
    members.save()
    return integer(added)


def _srem(db: Database, words: Words) -> bytes:
    members = open_set(db, words[1])
    removed = members.remove(words[2:])
    members.save()
    return integer(removed)


def _smove(db: Database, words: Words) -> bytes:
    source, member = open_set(db, words[1]), words[3]
    if not source.count:
        return ZERO
    target = open_set(db, words[2])
    if source.value(member) is None:
        return ZERO
    if words[1] != words[2]:
        target.store({member: b""})
        target.save()
        source.remove([member])
        source.save()
    return ONE


def _spop(db: Database, words: Words) -> bytes:
    if len(words) > 3:
        raise CommandError(SYNTAX)
    count = at_least(0, words[2], _NOT_POSITIVE) if len(words) == 3 else 1
    members = open_set(db, words[1])
    drawn = [member for member, _ in draw(members, count)]
    items = checked_bulks(db, drawn)
    for member in drawn:
        members.take_out(member, len(member))
    members.save()
    if len(words) == 3:
        return set_of(items, db.resp3)
    return items[0] if items else null(db.resp3)


def _srandmember(db: Database, words: Words) -> bytes:
    if len(words) > 3:
        raise CommandError(SYNTAX)
    count = to_count(words[2]) if len(words) == 3 else 1
    drawn = [member for member, _ in draw(open_set(db, words[1]), count)]
    if len(words) == 3:
        return array(checked_bulks(db, drawn))
    return bulk(drawn[0]) if drawn else null(db.resp3)


def _scard(db: Database, words: Words) -> bytes:
    return integer(open_set(db, words[1]).count)


def _sismember(db: Database, words: Words) -> bytes:
    return ZERO if open_set(db, words[1]).value(words[2]) is None else ONE


def _smismember(db: Database, words: Words) -> bytes:
    members = open_set(db, words[1])
    return array([ZERO if members.value(each) is None else ONE for each in words[2:]])


def _smembers(db: Database, words: Words) -> bytes:
    members = open_set(db, words[1])
    db.check_reply(members.nbytes)
    head = (b"~%d\r\n" if db.resp3 else b"*%d\r\n") % members.count
    return whole(members, head, names=True, values=False)


def _sscan(db: Database, words: Words) -> bytes:
    return scan(db, words, SET)


def _sources(db: Database, keys: Words) -> list[SetOperand]:
    return [SetOperand(db, key, takes_zset=False) for key in keys]


def _combine(db: Database, words: Words) -> bytes:
    return set_of(checked_bulks(db, list(combine(words[0], _sources(db, words[1:])))), db.resp3)


def _store(db: Database, words: Words) -> bytes:
    members = combine(words[0], _sources(db, words[2:]))
    target = HashRows(db, words[1], SET, None)
    target.replace(dict.fromkeys(members, b""))
    return integer(len(members))


def _sintercard(db: Database, words: Words) -> bytes:
    count, limit = at_least(1, words[1], "ERR numkeys should be greater than 0"), 0
    if count > len(words) - 2:
        raise CommandError("ERR Number of keys can't be greater than number of args")
    for at in range(2 + count, len(words), 2):
        if words[at].upper() != b"LIMIT" or at + 1 == len(words):
            raise CommandError(SYNTAX)
        limit = to_limit(words[at + 1])
    return integer(len(intersection(_sources(db, words[2 : 2 + count]), limit=limit)))


_row: Final = partial(Command, level=SCRIPTS)
_on_all: Final = partial(Command, level=SCRIPTS, keys=ALL_KEYS)
_R: Final = "readonly"
_MEMBERS: Final = "key member [member ...]"
_KEYS: Final = "key [key ...]"
SET_COMMANDS: Final[list[Command]] = [
    _row(f"SADD {_MEMBERS}", -3, "write", _sadd, "Adds members."),
    _row(f"SREM {_MEMBERS}", -3, "write", _srem, "Removes members."),
    _row("SMOVE source target member", 4, "write", _smove, "Moves a member.", keys=TWO_KEYS),
    _row("SPOP key [count]", -2, "write", _spop, "Pops random members."),
    _row("SRANDMEMBER key [count]", -2, _R, _srandmember, "Draws members."),
    _row("SCARD key", 2, _R, _scard, "Counts the members."),
    _row("SISMEMBER key member", 3, _R, _sismember, "Checks whether a member exists."),
    _row(f"SMISMEMBER {_MEMBERS}", -3, _R, _smismember, "Checks which members exist."),
    _row("SMEMBERS key", 2, _R, _smembers, "Returns all members."),
    _row(
        "SSCAN key cursor [MATCH pattern] [COUNT count]",
        -3,
        _R,
        _sscan,
        "Iterates over the elements with a cursor.",
    ),
    _on_all(f"SINTER {_KEYS}", -2, _R, _combine, "Returns the members that all sets have."),
    _on_all(f"SUNION {_KEYS}", -2, _R, _combine, "Returns the members that any set has."),
    _on_all(f"SDIFF {_KEYS}", -2, _R, _combine, "Returns the members that only the first set has."),
    _on_all(f"SINTERSTORE target {_KEYS}", -3, "write", _store, "Stores an intersection."),
    _on_all(f"SUNIONSTORE target {_KEYS}", -3, "write", _store, "Stores a union."),
    _on_all(f"SDIFFSTORE target {_KEYS}", -3, "write", _store, "Stores a difference."),
    _row(
        f"SINTERCARD numkeys {_KEYS} [LIMIT limit]",
        -3,
        _R,
        _sintercard,
        "Counts the members that all sets have.",
        keys=NO_KEYS,
        find_keys=counted_keys(1),
    ),
]
