"""The keyspace events of each command, as Redis 7.0 sends them.

A rule looks at a command that has run. So commands do nothing for notifications, and cost nothing
more while those are off. A rule must not change a row, or spend work.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.primitives.kv import keyspace
from cluster.primitives.kv.notifier import (
    EXPIRED,
    GENERIC,
    HASHES,
    LISTS,
    NEW,
    SETS,
    STREAMS,
    STRINGS,
    ZSETS,
)
from cluster.primitives.redis.keys.expiry import UNITS
from cluster.primitives.redis.replies import OK
from cluster.primitives.redis.streams.entries import member_of
from cluster.primitives.redis.streams.handle import StreamHandle, stored_stream
from cluster.primitives.redis.streams.reads import consumer_of
from cluster.primitives.redis.topics import count_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.kv.notifier import KeyspaceEvents
    from cluster.primitives.redis.command import Command, Words
    from cluster.primitives.redis.database import Database

_NULLS: Final = (b"$-1\r\n", b"_\r\n")
_STAYS: Final = (True, True)


class _ExecutedCommand:
    """A command that has run without an error. `before` is what its probe has found."""

    __slots__ = ("_changed", "_events", "before", "db", "has_changed", "reply", "row", "words")

    def __init__(self, db: Database, row: Command, words: Words, events: KeyspaceEvents) -> None:
        self.db = db
        self.row = row
        self.words = words
        self.reply = b""
        self.has_changed = False
        self.before: list[int] = []
        self._events = events
        self._changed: dict[bytes, tuple[bool, bool]] = {}

    def perform(self, function: Callable[[Database, Words], bytes]) -> None:
        db = self.db
        changes, self._events.changed = db.changes, self._changed
        try:
            self.reply = function(db, self.words)
        finally:
            self._events.changed = None
        self.has_changed = db.changes != changes

    def change_of(self, key: bytes) -> tuple[bool, bool] | None:
        self.db.step()
        return self._changed.get(self.db.prefix + key)

    def tell(self, kind: int, name: bytes, key: bytes) -> None:
        """The first event of a key that was made follows a `new`."""
        if self.change_of(key) == (False, True):
            self.tell_new(key)
        self._events.add(kind, self.db.prefix, name, key)

    def tell_new(self, key: bytes) -> None:
        self._changed[self.db.prefix + key] = _STAYS
        self._events.add(NEW, self.db.prefix, b"new", key)

    def tell_if_gone(self, key: bytes) -> bool:
        if self.change_of(key) != (True, False):
            return False
        del self._changed[self.db.prefix + key]
        self._events.add(GENERIC, self.db.prefix, b"del", key)
        return True


_Rule: TypeAlias = "Callable[[_ExecutedCommand], None]"


def run_observed(db: Database, row: Command, words: Words, events: KeyspaceEvents) -> bytes:
    """Runs a command of a log entry, and adds its events."""
    function, context = row.run, db.context
    assert function is not None, (
        "this Redis command is handled by the node, and cannot run in a partition"
    )
    assert context is not None, "a read-only command cannot emit keyspace notifications"
    if db.namespace not in events.served:
        return function(db, words)
    if events.flags & EXPIRED and context.expiry.earliest_ms <= context.stamp_ms:
        for key in row.keys_in(words):
            db.step()
            stored = keyspace.get(db.txn, db.prefix + key)
            if stored is not None:
                events.note_if_expired(db.prefix + key, stored)
    rule, probe = RULES.get(row.name), _PROBES.get(row.name)
    if rule is None:
        return function(db, words)
    run = _ExecutedCommand(db, row, words, events)
    if probe is not None:
        run.before = probe(run)
    run.perform(function)
    if run.has_changed or rule is _set:
        rule(run)
    return run.reply


# --- keys and strings ---


def _event(kind: int, name: bytes, at: int, run: _ExecutedCommand) -> None:
    """One event for the key in word `at`, and `del` if nothing is left of it."""
    run.tell(kind, name, run.words[at])
    run.tell_if_gone(run.words[at])


def _stored(kind: int, name: bytes, at: int, run: _ExecutedCommand) -> None:
    """The result replaces key number `at`; an empty one deletes it."""
    key = run.row.keys_in(run.words)[at]
    if not run.tell_if_gone(key):
        run.tell(kind, name, key)


def _del(run: _ExecutedCommand) -> None:
    for key in run.row.keys_in(run.words):
        run.tell_if_gone(key)


def _set(run: _ExecutedCommand) -> None:
    key, options = run.words[1], [word.upper() for word in run.words[3:]]
    if b"GET" not in options:
        is_set = run.reply == OK
    else:
        is_set = (b"XX" if run.reply in _NULLS else b"NX") not in options
    if not is_set:
        return
    change = run.change_of(key)
    if change is None:  # Its time was over, so it was not stored. Redis stores it for a moment.
        run.tell_new(key)
    run.tell(STRINGS, b"set", key)
    if not UNITS.keys().isdisjoint(options):
        run.tell(GENERIC, b"expire", key)
    if change is None or not change[1]:
        run.tell(EXPIRED, b"expired", key)


def _setex(run: _ExecutedCommand) -> None:
    run.tell(STRINGS, b"set", run.words[1])
    run.tell(GENERIC, b"expire", run.words[1])


def _mset(run: _ExecutedCommand) -> None:
    for key in run.words[1::2]:
        run.tell(STRINGS, b"set", key)


def _expire(run: _ExecutedCommand) -> None:
    """Also GETEX."""
    if not run.tell_if_gone(run.words[1]):
        persists = run.words[-1].upper() == b"PERSIST"
        run.tell(GENERIC, b"persist" if persists else b"expire", run.words[1])


def _rename(run: _ExecutedCommand) -> None:
    run.tell_new(run.words[2])
    run.tell(GENERIC, b"rename_from", run.words[1])
    run.tell(GENERIC, b"rename_to", run.words[2])


def _copy(run: _ExecutedCommand) -> None:
    run.tell_new(run.words[2])
    run.tell(GENERIC, b"copy_to", run.words[2])


def _bitfield(run: _ExecutedCommand) -> None:
    """If all its changes have failed, it has only made or lengthened the key."""
    changes = sum([word.upper() in (b"SET", b"INCRBY") for word in run.words[2:]])
    if changes > sum([run.reply.count(null) for null in _NULLS]):
        run.tell(STRINGS, b"setbit", run.words[1])
    elif run.change_of(run.words[1]) == (False, True):
        run.tell_new(run.words[1])


# --- collections ---


def _key_in(reply: bytes) -> bytes:
    """The first element of an array."""
    start = reply.index(b"$") + 1
    end = reply.index(b"\r\n", start)
    return reply[end + 2 : end + 2 + int(reply[start:end])]


def _popped(kind: int, name: bytes, run: _ExecutedCommand) -> None:
    """Of several keys, the reply names one."""
    key = _key_in(run.reply)
    run.tell(kind, name, key)
    run.tell_if_gone(key)


_POPS: Final = {
    b"LEFT": (LISTS, b"lpop"),
    b"RIGHT": (LISTS, b"rpop"),
    b"MIN": (ZSETS, b"zpopmin"),
    b"MAX": (ZSETS, b"zpopmax"),
}


def _mpop(at: int, run: _ExecutedCommand) -> None:
    """Word `at` is the number of keys."""
    kind, name = _POPS[run.words[at + 1 + int(run.words[at])].upper()]
    _popped(kind, name, run)


def _move(run: _ExecutedCommand) -> None:
    words = run.words
    taken, given = (words[3].upper(), words[4].upper()) if len(words) > 4 else (b"RIGHT", b"LEFT")
    run.tell(LISTS, b"lpush" if given == b"LEFT" else b"rpush", words[2])
    _event(LISTS, _POPS[taken][1], 1, run)


def _size_of_target(run: _ExecutedCommand) -> list[int]:
    db = run.db
    db.settle()
    record = keyspace.get(db.txn, db.prefix + run.words[2])
    return [] if record is None else [record.version, count_of(record.head)]


def _smove(run: _ExecutedCommand) -> None:
    _event(SETS, b"srem", 1, run)
    if _size_of_target(run) != run.before:
        run.tell(SETS, b"sadd", run.words[2])


def _zadd(run: _ExecutedCommand) -> None:
    """Only with `INCR` is the reply no integer."""
    run.tell(ZSETS, b"zadd" if run.reply.startswith(b":") else b"zincr", run.words[1])


# --- streams ---


def _length(run: _ExecutedCommand) -> list[int]:
    stream = stored_stream(run.db, run.words[1])
    return [0 if stream is None else stream.count]


def _xadd(run: _ExecutedCommand) -> None:
    key = run.words[1]
    before = 0 if run.change_of(key) == (False, True) else run.before[0]
    run.tell(STREAMS, b"xadd", key)
    if _length(run)[0] <= before:
        run.tell(STREAMS, b"xtrim", key)


def _consumers(run: _ExecutedCommand) -> list[int]:
    """For each key, 1 if the group has the command's consumer."""
    words = run.words
    found: list[int] = []
    group, consumer = consumer_of(words) if run.row.name == "xreadgroup" else (words[2], words[3])
    for key in run.row.keys_in(words):
        stream = stored_stream(run.db, key)
        named = None if stream is None else StreamHandle(run.db, key, stream)
        its = None if named is None else named.group(group)
        member = None if named is None or its is None else member_of(named, its, consumer)
        found.append(0 if member is None else 1)
    return found


def _joined(run: _ExecutedCommand) -> None:
    keys = zip(run.row.keys_in(run.words), run.before, _consumers(run), strict=True)
    for key in dict.fromkeys([key for key, was, is_there in keys if is_there > was]):
        run.tell(STREAMS, b"xgroup-createconsumer", key)


def _rules(rule: _Rule, names: str) -> dict[str, _Rule]:
    return dict.fromkeys(names.split(), rule)


def _as(kind: int, event: bytes, names: str) -> dict[str, _Rule]:
    return _rules(partial(_event, kind, event, 1), names)


def _as_named(kind: int, names: str, at: int = 1) -> dict[str, _Rule]:
    """Commands whose event has their own name."""
    events = {name: name.replace("|", "-").encode() for name in names.split()}
    return {name: partial(_event, kind, event, at) for name, event in events.items()}


def _stores(kind: int, names: str) -> dict[str, _Rule]:
    return {name: partial(_stored, kind, name.encode(), 0) for name in names.split()}


RULES: Final[dict[str, _Rule]] = {
    **_rules(_del, "del unlink getdel"),
    **_rules(_expire, "expire pexpire expireat pexpireat getex"),
    **_rules(_rename, "rename renamenx"),
    "copy": _copy,
    **_as_named(GENERIC, "persist"),
    "sort": partial(_stored, LISTS, b"sortstore", -1),
    "set": _set,
    **_rules(_setex, "setex psetex"),
    **_rules(_mset, "mset msetnx setnx getset"),
    **_as(STRINGS, b"incrby", "incr decr incrby decrby"),
    **_as_named(STRINGS, "append setrange incrbyfloat"),
    **_as_named(STRINGS, "setbit"),
    "bitfield": _bitfield,
    "bitop": partial(_stored, STRINGS, b"set", 0),
    **_as(STRINGS, b"pfadd", "pfadd pfmerge"),
    **_as(HASHES, b"hset", "hset hmset hsetnx"),
    **_as_named(HASHES, "hdel hincrby hincrbyfloat"),
    **_as(LISTS, b"lpush", "lpush lpushx"),
    **_as(LISTS, b"rpush", "rpush rpushx"),
    **_as_named(LISTS, "lpop rpop lset linsert lrem ltrim"),
    **_rules(_move, "lmove blmove rpoplpush brpoplpush"),
    "blpop": partial(_popped, LISTS, b"lpop"),
    "brpop": partial(_popped, LISTS, b"rpop"),
    **_rules(partial(_mpop, 1), "lmpop zmpop"),
    **_rules(partial(_mpop, 2), "blmpop bzmpop"),
    **_as_named(SETS, "sadd srem spop"),
    "smove": _smove,
    **_stores(SETS, "sinterstore sunionstore sdiffstore"),
    **_rules(_zadd, "zadd zincrby"),
    **_as_named(ZSETS, "zrem zremrangebyrank zremrangebyscore zremrangebylex zpopmin zpopmax"),
    "bzpopmin": partial(_popped, ZSETS, b"zpopmin"),
    "bzpopmax": partial(_popped, ZSETS, b"zpopmax"),
    **_stores(ZSETS, "zrangestore zinterstore zunionstore zdiffstore"),
    **_as(ZSETS, b"zadd", "geoadd"),
    **_stores(ZSETS, "geosearchstore"),
    **_rules(partial(_stored, ZSETS, b"georadiusstore", -1), "georadius georadiusbymember"),
    "xadd": _xadd,
    **_as_named(STREAMS, "xtrim xdel"),
    **_as_named(STREAMS, "xgroup|create xgroup|setid xgroup|destroy", 2),
    **_as_named(STREAMS, "xgroup|createconsumer xgroup|delconsumer", 2),
    **_rules(_joined, "xreadgroup xclaim xautoclaim"),
}
"""By name. Except for SET, a rule runs only if its command has changed anything."""
_PROBES: Final[dict[str, Callable[[_ExecutedCommand], list[int]]]] = {
    "smove": _size_of_target,
    "xadd": _length,
    "xreadgroup": _consumers,
    "xclaim": _consumers,
    "xautoclaim": _consumers,
}
"""They look at the state before a command whose reply does not tell enough."""
