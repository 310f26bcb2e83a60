"""Commands on hashes."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.levels import SCRIPTS
from cluster.primitives.kv.retained_versions import HASH
from cluster.primitives.redis.command import Command
from cluster.primitives.redis.hashes.field_reads import (
    checked_bulks,
    draw,
    flat,
    scan,
    to_count,
    whole,
)
from cluster.primitives.redis.hashes.field_rows import open_hash
from cluster.primitives.redis.numbers import (
    DIGIT_COST,
    INT_MAX,
    INT_MIN,
    add_longs,
    digits_in,
    to_int,
    to_long,
)
from cluster.primitives.redis.replies import (
    OK,
    ONE,
    SYNTAX,
    ZERO,
    CommandError,
    array,
    bulk,
    integer,
    null,
    wrong_arity,
)

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.hashes.field_rows import HashRows


def _store(fields: HashRows, values: dict[bytes, bytes]) -> int:
    added = fields.store(values)
    fields.save()
    return added


def _hset(db: Database, words: Words) -> bytes:
    if len(words) % 2:
        raise CommandError(wrong_arity(words[0].lower().decode()))
    values = {words[at]: words[at + 1] for at in db.each(range(2, len(words), 2))}
    return integer(_store(open_hash(db, words[1]), values))


def _hmset(db: Database, words: Words) -> bytes:
    _hset(db, words)
    return OK


def _hsetnx(db: Database, words: Words) -> bytes:
    fields = open_hash(db, words[1])
    if fields.value(words[2]) is not None:
        return ZERO
    return integer(_store(fields, {words[2]: words[3]}))


def _hdel(db: Database, words: Words) -> bytes:
    fields = open_hash(db, words[1])
    removed = fields.remove(words[2:])
    fields.save()
    return integer(removed)


def _hincrby(db: Database, words: Words) -> bytes:
    total = to_int(words[3])
    fields = open_hash(db, words[1])
    old = fields.value(words[2])
    if old is not None:
        total += to_int(old, "ERR hash value is not an integer")
    if not INT_MIN <= total <= INT_MAX:
        raise CommandError("ERR increment or decrement would overflow")
    _store(fields, {words[2]: b"%d" % total})
    return integer(total)


def _hincrbyfloat(db: Database, words: Words) -> bytes:
    db.spend(0, DIGIT_COST * digits_in(words[3]))
    increment = to_long(words[3])
    if increment is None:
        raise CommandError("ERR value is NaN or Infinity")
    fields = open_hash(db, words[1])
    found = fields.value(words[2])
    old = b"0" if found is None else found
    db.spend(0, DIGIT_COST * digits_in(old))
    total = add_longs(to_long(old, "ERR hash value is not a float"), increment)
    _store(fields, {words[2]: total})
    return bulk(total)


def _hget(db: Database, words: Words) -> bytes:
    value = open_hash(db, words[1]).value(words[2])
    return null(db.resp3) if value is None else bulk(value)


def _hmget(db: Database, words: Words) -> bytes:
    fields = open_hash(db, words[1])
    items: list[bytes] = []
    nbytes = 0
    for field in words[2:]:
        value = fields.value(field)
        items.append(null(db.resp3) if value is None else bulk(value))
        nbytes += len(items[-1])
        db.check_reply(nbytes)
    return array(items)


def _hexists(db: Database, words: Words) -> bytes:
    return ZERO if open_hash(db, words[1]).value(words[2]) is None else ONE


def _hstrlen(db: Database, words: Words) -> bytes:
    return integer(len(open_hash(db, words[1]).value(words[2]) or b""))


def _hlen(db: Database, words: Words) -> bytes:
    return integer(open_hash(db, words[1]).count)


def _hgetall(db: Database, words: Words) -> bytes:
    fields = open_hash(db, words[1])
    db.check_reply(fields.nbytes)
    head = b"%%%d\r\n" % fields.count if db.resp3 else b"*%d\r\n" % (2 * fields.count)
    return whole(fields, head, names=True, values=True)


def _hkeys(db: Database, words: Words) -> bytes:
    fields = open_hash(db, words[1])
    return whole(fields, b"*%d\r\n" % fields.count, names=True, values=False)


def _hvals(db: Database, words: Words) -> bytes:
    fields = open_hash(db, words[1])
    return whole(fields, b"*%d\r\n" % fields.count, names=False, values=True)


def _hscan(db: Database, words: Words) -> bytes:
    return scan(db, words, HASH)


def _hrandfield(db: Database, words: Words) -> bytes:
    count = to_count(words[2]) if len(words) > 2 else 1
    if len(words) > 4 or (len(words) == 4 and words[3].upper() != b"WITHVALUES"):
        raise CommandError(SYNTAX)
    if len(words) == 4 and abs(count) > INT_MAX // 2:
        raise CommandError("ERR value is out of range")
    drawn = draw(open_hash(db, words[1]), count)
    if len(words) == 2:
        return bulk(drawn[0][0]) if drawn else null(db.resp3)
    if len(words) == 3:
        return array(checked_bulks(db, [field for field, _ in drawn]))
    items = checked_bulks(db, flat(drawn))
    if db.resp3:
        return array([array(items[at : at + 2]) for at in range(0, len(items), 2)])
    return array(items)


_row: Final = partial(Command, level=SCRIPTS)
_R: Final = "readonly"
_PAIRS: Final = "key field value [field value ...]"
HASH_COMMANDS: Final[list[Command]] = [
    _row(f"HSET {_PAIRS}", -4, "write", _hset, "Sets fields."),
    _row(f"HMSET {_PAIRS}", -4, "write", _hmset, "Sets fields."),
    _row("HSETNX key field value", 4, "write", _hsetnx, "Sets a field if it does not exist."),
    _row("HDEL key field [field ...]", -3, "write", _hdel, "Removes fields."),
    _row("HINCRBY key field increment", 4, "write", _hincrby, "Adds an integer to a field."),
    _row("HINCRBYFLOAT key field increment", 4, "write", _hincrbyfloat, "Adds a decimal number."),
    _row("HGET key field", 3, _R, _hget, "Returns a value."),
    _row("HMGET key field [field ...]", -3, _R, _hmget, "Returns several values."),
    _row("HEXISTS key field", 3, _R, _hexists, "Checks whether a field exists."),
    _row("HSTRLEN key field", 3, _R, _hstrlen, "Returns the length of a value."),
    _row("HLEN key", 2, _R, _hlen, "Counts the fields."),
    _row("HGETALL key", 2, _R, _hgetall, "Returns all fields with their values."),
    _row("HKEYS key", 2, _R, _hkeys, "Returns all fields."),
    _row("HVALS key", 2, _R, _hvals, "Returns all values."),
    _row(
        "HSCAN key cursor [MATCH pattern] [COUNT count]",
        -3,
        _R,
        _hscan,
        "Iterates over the elements with a cursor.",
    ),
    _row("HRANDFIELD key [count] [WITHVALUES]", -2, _R, _hrandfield, "Draws fields."),
]
