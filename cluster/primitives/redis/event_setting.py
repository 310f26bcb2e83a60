"""`notify-keyspace-events`: its letters, and the commands with which a node reads and sets it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS
from cluster.primitives.kv.notifier import ALL, LETTERS, NEW, read_setting, write_setting
from cluster.primitives.redis.command import NO_KEYS, Command
from cluster.primitives.redis.numbers import at_least
from cluster.primitives.redis.replies import OK, CommandError, array, integer
from flo.wire.messages.engine_terms import ENGINE

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

GET: Final = b"flo.events"
SET: Final = b"flo.setevents"


def flags_of(letters: bytes) -> int:
    flags = 0
    for letter in set(letters):
        if letter not in LETTERS + b"A":
            raise CommandError(
                "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') -"
                " Invalid event class character. Use 'Ag$lshzxeKEtmdn'."
            )
        flags |= 1 << LETTERS.index(letter) if letter in LETTERS else ALL
    return flags


def letters_of(flags: int) -> bytes:
    """As Redis 7.0 shows them, which omits an `n` beside an `A`."""
    if flags & ALL == ALL:
        return b"A" + letters_of(flags & ~(ALL | NEW))
    return bytes([letter for place, letter in enumerate(LETTERS) if flags >> place & 1])


def _get(db: Database, _words: Words) -> bytes:
    version, flags = read_setting(db.txn)
    return array([integer(version), integer(flags)])


def _set(db: Database, words: Words) -> bytes:
    """The highest version stays, so all partitions agree after changes at the same time."""
    if db.namespace != ENGINE:  # A request there needs its permission in all namespaces.
        raise CommandError("ERR this is no command for clients: use CONFIG SET")
    version, flags = at_least(1, words[1], "ERR invalid version"), flags_of(words[2])
    if (version, flags) > read_setting(db.txn):
        context = db.writing()
        write_setting(context.txn, version, flags)
        context.notifier.is_stale = True
    return OK


EVENT_INTERNALS: Final = [
    Command("FLO.EVENTS", 1, "readonly", _get, "Serves CONFIG.", keys=NO_KEYS, level=LARGE_REDIS),
    Command(
        "FLO.SETEVENTS version flags",
        3,
        "write",
        _set,
        "Internal: stores the notify-keyspace-events setting.",
        keys=NO_KEYS,
        level=LARGE_REDIS,
    ),
]
