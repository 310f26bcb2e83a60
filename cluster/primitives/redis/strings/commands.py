"""Commands on strings."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.chunks import is_collection
from cluster.primitives.redis.command import ALL_KEYS, KEY_PAIRS, Command
from cluster.primitives.redis.keys.expiry import UNITS, expire_at, time_from, time_of
from cluster.primitives.redis.numbers import (
    DIGIT_COST,
    INT_MAX,
    INT_MIN,
    add_decimals,
    digits_in,
    to_int,
)
from cluster.primitives.redis.replies import (
    OK,
    ONE,
    SYNTAX,
    ZERO,
    CommandError,
    array,
    bulk,
    decimal,
    integer,
    null,
    wrong_arity,
)
from cluster.primitives.redis.strings.parts import ChunkedStringEditor

if TYPE_CHECKING:
    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database


class _SetGetExOptions:
    """Those of SET, or of GETEX."""

    __slots__ = ("condition", "expiry", "from_now", "gets", "given_ms", "has_time", "time")

    def __init__(self, words: Words, *, of_set: bool) -> None:
        self.condition = b""
        self.expiry = b""
        self.time = b""
        self.gets = False
        self.has_time = self.from_now = False
        self.given_ms = 0
        """These three are for SET only, whose time is checked before its key."""
        at = 0
        while at < len(words):
            word = words[at].upper()
            at += 1
            if of_set and word in (b"NX", b"XX") and self.condition in (b"", word):
                self.condition = word
            elif of_set and word == b"GET":
                self.gets = True
            elif self.expiry not in (b"", word):
                raise CommandError(SYNTAX)
            elif word == (b"KEEPTTL" if of_set else b"PERSIST"):
                self.expiry = word
            elif word in UNITS and at < len(words):
                self.expiry, self.time = word, words[at]
                at += 1
            else:
                raise CommandError(SYNTAX)
        if of_set and self.expiry in UNITS:
            step_ms, self.from_now = UNITS[self.expiry]
            self.has_time, self.given_ms = True, to_int(self.time) * step_ms


def _get(db: Database, words: Words) -> bytes:
    return db.value_of(db.string(words[1]))


def _mget(db: Database, words: Words) -> bytes:
    db.spend(len(words) - 1, 0)
    items: list[bytes] = []
    nbytes = 0
    for key in words[1:]:
        record = db.find(key)
        if record is not None and record.head:
            record = None if is_collection(record) else db.whole(record)
        items.append(db.value_of(record))
        nbytes += len(items[-1])
        db.check_reply(nbytes)
    return array(items)


def _strlen(db: Database, words: Words) -> bytes:
    return integer(ChunkedStringEditor(db, words[1]).length)


def _getrange(db: Database, words: Words) -> bytes:
    start, end = to_int(words[2]), to_int(words[3])
    value = ChunkedStringEditor(db, words[1])
    if end < start < 0:
        return bulk(b"")
    start = max(0, start + value.length) if start < 0 else start
    end = max(0, end + value.length) if end < 0 else end
    return bulk(value.read(start, min(end + 1, value.length)))


def _set(db: Database, words: Words) -> bytes:
    key = words[1]
    if len(words) == 3:
        db.put(key, words[2], 0)
        return OK
    options = _SetGetExOptions(words[3:], of_set=True)
    at_ms = time_from(db, words[0], options.given_ms, options.from_now) if options.has_time else 0
    record = db.string(key) if options.gets else db.find(key)
    if options.condition == (b"XX" if record is None else b"NX"):
        return db.value_of(record) if options.gets else null(db.resp3)
    if options.expiry == b"KEEPTTL":
        _change(db, key, record, words[2])
    elif 0 < at_ms <= db.now_ms:
        db.delete(key)
    else:
        db.put(key, words[2], at_ms)
    return db.value_of(record) if options.gets else OK


def _setex(db: Database, words: Words) -> bytes:
    unit = b"EX" if words[0].upper() == b"SETEX" else b"PX"
    db.put(words[1], words[3], time_of(db, words[0], unit, words[2]))
    return OK


def _getset(db: Database, words: Words) -> bytes:
    reply = _get(db, words)
    db.put(words[1], words[2], 0)
    return reply


def _getdel(db: Database, words: Words) -> bytes:
    reply = _get(db, words)
    db.delete(words[1])
    return reply


def _getex(db: Database, words: Words) -> bytes:
    options = _SetGetExOptions(words[2:], of_set=False)
    record = ChunkedStringEditor(db, words[1]).record
    found = None if record is None else db.whole(record)
    if record is not None and options.expiry in UNITS:
        expire_at(db, words[1], record, time_of(db, words[0], options.expiry, options.time))
    elif record is not None and options.expiry and record.expires_at_ms:
        db.put_like(words[1], record, 0)
    return db.value_of(found)


def _mset(db: Database, words: Words) -> bytes:
    """Also SETNX and MSETNX."""
    name = words[0].lower().decode()
    if len(words) % 2 == 0:
        raise CommandError(wrong_arity(name))
    db.spend(len(words) // 2, 0)
    for key in words[1::2]:
        if db.find(key) is not None and name != "mset":
            return ZERO
    for at in range(1, len(words), 2):
        db.put(words[at], words[at + 1], 0)
    return OK if name == "mset" else ONE


def _append(db: Database, words: Words) -> bytes:
    value = ChunkedStringEditor(db, words[1])
    value.write(value.length, words[2])
    value.save()
    return integer(value.length)


def _setrange(db: Database, words: Words) -> bytes:
    offset, part = to_int(words[2]), words[3]
    if offset < 0:
        raise CommandError("ERR offset is out of range")
    value = ChunkedStringEditor(db, words[1])
    if part:
        value.write(offset, part)
        value.save()
    return integer(value.length)


def _incr(db: Database, words: Words) -> bytes:
    return _add(db, words[1], to_int(words[2]) if len(words) > 2 else 1)


def _decr(db: Database, words: Words) -> bytes:
    decrement = to_int(words[2]) if len(words) > 2 else 1
    if decrement == INT_MIN:
        raise CommandError("ERR decrement would overflow")
    return _add(db, words[1], -decrement)


def _add(db: Database, key: bytes, increment: int) -> bytes:
    record = db.string(key)
    total = to_int(_number(record)) + increment
    if not INT_MIN <= total <= INT_MAX:
        raise CommandError("ERR increment or decrement would overflow")
    text = decimal(total)
    _change(db, key, record, text)
    return b":%b\r\n" % text


def _incrbyfloat(db: Database, words: Words) -> bytes:
    record = db.string(words[1])
    value = _number(record)
    db.spend(0, DIGIT_COST * (digits_in(value) + digits_in(words[2])))
    total = add_decimals(value, words[2])
    _change(db, words[1], record, total)
    return bulk(total)


def _number(record: Record | None) -> bytes:
    """The eight bytes of one of Flo's counters are no number here, even if they look like one."""
    return b"0" if record is None else b"" if record.counter else record.value


def _change(db: Database, key: bytes, record: Record | None, value: bytes) -> None:
    db.put(key, value, 0 if record is None else record.expires_at_ms)


_TIME: Final = "EX seconds|PX milliseconds|EXAT unix-seconds|PXAT unix-ms"
_PAIRS: Final = "key value [key value ...]"
STRING_COMMANDS: Final = [
    Command("GET key", 2, "readonly", _get, "Returns a value."),
    Command("MGET key [key ...]", -2, "readonly", _mget, "Returns several values.", keys=ALL_KEYS),
    Command("STRLEN key", 2, "readonly", _strlen, "Returns the length of a value."),
    Command("GETRANGE key start end", 4, "readonly", _getrange, "Returns a part of a value."),
    Command(f"SET key value [NX|XX] [GET] [{_TIME}|KEEPTTL]", -3, "write", _set, "Sets a value."),
    Command("SETNX key value", 3, "write", _mset, "Sets a key that does not exist."),
    Command("SETEX key seconds value", 4, "write", _setex, "Sets a value that expires."),
    Command("PSETEX key milliseconds value", 4, "write", _setex, "Sets a value that expires."),
    Command("GETSET key value", 3, "write", _getset, "Sets a value and returns the former one."),
    Command("GETDEL key", 2, "write", _getdel, "Returns a value and deletes its key."),
    Command(f"GETEX key [{_TIME}|PERSIST]", -2, "write", _getex, "Returns a value, sets its TTL."),
    Command(f"MSET {_PAIRS}", -3, "write", _mset, "Sets several keys.", keys=KEY_PAIRS),
    Command(f"MSETNX {_PAIRS}", -3, "write", _mset, "Sets keys if none exists.", keys=KEY_PAIRS),
    Command("APPEND key value", 3, "write", _append, "Appends to a value."),
    Command("SETRANGE key offset value", 4, "write", _setrange, "Overwrites a part of a value."),
    Command("INCR key", 2, "write", _incr, "Adds one to an integer."),
    Command("DECR key", 2, "write", _decr, "Subtracts one from an integer."),
    Command("INCRBY key increment", 3, "write", _incr, "Adds to an integer."),
    Command("DECRBY key decrement", 3, "write", _decr, "Subtracts from an integer."),
    Command("INCRBYFLOAT key increment", 3, "write", _incrbyfloat, "Adds to a decimal number."),
]
