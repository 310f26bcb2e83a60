"""Times to live."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.commands import EXPIRES_AT_MS_MAX
from cluster.primitives.redis.command import Command
from cluster.primitives.redis.numbers import INT_MAX, INT_MIN, to_int
from cluster.primitives.redis.replies import ONE, ZERO, CommandError, integer, shown

if TYPE_CHECKING:
    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

UNITS: Final = {b"EX": (1000, True), b"PX": (1, True), b"EXAT": (1000, False), b"PXAT": (1, False)}
"""Milliseconds of one step, and whether the time counts from now."""
_UNIT_OF: Final = {
    b"EXPIRE": b"EX",
    b"PEXPIRE": b"PX",
    b"EXPIREAT": b"EXAT",
    b"PEXPIREAT": b"PXAT",
    b"TTL": b"EX",
    b"PTTL": b"PX",
    b"EXPIRETIME": b"EXAT",
    b"PEXPIRETIME": b"PXAT",
}


def time_of(db: Database, name: bytes, unit: bytes, text: bytes, least: int = 1) -> int:
    """A time in unix milliseconds, at most the last one that a key can have."""
    step_ms, from_now = UNITS[unit]
    return time_from(db, name, to_int(text) * step_ms, from_now, least)


def time_from(db: Database, name: bytes, given_ms: int, from_now: bool, least: int = 1) -> int:
    """As `time_of`, for a time that is parsed already."""
    at_ms = given_ms + db.now_ms if from_now else given_ms
    if given_ms < least or at_ms > INT_MAX:
        raise CommandError(f"ERR invalid expire time in '{shown(name.lower())}' command")
    return min(at_ms, EXPIRES_AT_MS_MAX)


def expire_at(db: Database, key: bytes, record: Record, at_ms: int) -> None:
    if at_ms <= db.now_ms:
        db.delete(key)
    else:
        db.put_like(key, record, at_ms)


def _expire(db: Database, words: Words) -> bytes:
    options = _conditions(words[3:])
    at_ms = time_of(db, words[0], _UNIT_OF[words[0].upper()], words[2], INT_MIN)
    record = db.find(words[1])
    if record is None:
        return ZERO
    old_ms = record.expires_at_ms
    if (
        (b"NX" in options and old_ms)
        or (b"XX" in options and not old_ms)
        or (b"GT" in options and not 0 < old_ms < at_ms)
        or (b"LT" in options and 0 < old_ms <= at_ms)
    ):
        return ZERO
    expire_at(db, words[1], record, at_ms)
    return ONE


def _conditions(words: Words) -> set[bytes]:
    for word in words:
        if word.upper() not in (b"NX", b"XX", b"GT", b"LT"):
            raise CommandError(f"ERR Unsupported option {shown(word)}".rstrip("\r\n"))
    options = {word.upper() for word in words}
    if b"NX" in options and len(options) > 1:
        raise CommandError("ERR NX and XX, GT or LT options at the same time are not compatible")
    if b"GT" in options and b"LT" in options:
        raise CommandError("ERR GT and LT options at the same time are not compatible")
    return options


def _ttl(db: Database, words: Words) -> bytes:
    record = db.find(words[1])
    if record is None or not record.expires_at_ms:
        return integer(-2 if record is None else -1)
    step_ms, from_now = UNITS[_UNIT_OF[words[0].upper()]]
    ms = record.expires_at_ms - db.now_ms if from_now else record.expires_at_ms
    return integer((ms + step_ms // 2) // step_ms)


def _persist(db: Database, words: Words) -> bytes:
    record = db.find(words[1])
    if record is None or not record.expires_at_ms:
        return ZERO
    db.put_like(words[1], record, 0)
    return ONE


_IF: Final = "[NX|XX|GT|LT]"
EXPIRY_COMMANDS: Final = [
    Command(f"EXPIRE key seconds {_IF}", -3, "write", _expire, "Sets a time to live."),
    Command(f"PEXPIRE key milliseconds {_IF}", -3, "write", _expire, "Sets a time to live."),
    Command(f"EXPIREAT key unix-seconds {_IF}", -3, "write", _expire, "Sets an expiry time."),
    Command(f"PEXPIREAT key unix-ms {_IF}", -3, "write", _expire, "Sets an expiry time."),
    Command("TTL key", 2, "readonly", _ttl, "Returns the time to live in seconds."),
    Command("PTTL key", 2, "readonly", _ttl, "Returns the time to live in milliseconds."),
    Command("EXPIRETIME key", 2, "readonly", _ttl, "Returns the expiry time in seconds."),
    Command("PEXPIRETIME key", 2, "readonly", _ttl, "Returns the expiry time in milliseconds."),
    Command("PERSIST key", 2, "write", _persist, "Removes the time to live."),
]
