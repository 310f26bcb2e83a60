"""Runs the commands that scripts call, and notes the effects of their request."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.channels import BARRED_ALL, SERVER, barred, owner_of
from cluster.primitives.redis.replies import (
    ZERO,
    CommandError,
    TooMuchError,
    bulk,
    bulks,
    error,
    shown,
    status,
)
from cluster.primitives.redis.running import UNKNOWN, run, run_row
from cluster.primitives.redis.scripts.host import ScriptHost
from cluster.primitives.redis.scripts.publications import check_channel, with_publications
from cluster.primitives.redis.table import PUBLIC, look_up
from cluster.state.overlay import Overlay
from flo.wire.phrases import ALL_NAMESPACES, PERMISSION_NEEDED, SCRIPT_TOO_LONG
from flo.wire.routing import partition_of

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.limits import Limits
    from cluster.primitives.redis.scripts.host import Script
    from cluster.primitives.redis.scripts.stopwatch import Stopwatch

CALLS_MAX = 500_000
"""Of a script, or of all scripts of a transaction."""
_WORD_BYTES: Final = 5
_DRAWS_PER_PLACE: Final = 10_001
"""Part of what log entries do. Effects beyond it share seeds with the next place, without harm."""
_WORK_PER_S: Final = 200_000
"""Elements that take as long as a second of a script."""

_NOT_ALLOWED: Final = "ERR This Redis command is not allowed from script"
_READ_ONLY: Final = "ERR Write commands are not allowed from read-only scripts."
_WRONG_ARITY: Final = "ERR Wrong number of args calling Redis command from script"
_AT_NODE: Final = {
    b"time": (1,),
    b"ping": (1, 2),
    b"echo": (2,),
    b"publish": (3,),
    b"spublish": (3,),
}
"""Commands of the node that scripts may call, with their numbers of words."""
_OF_CONNECTIONS: Final = frozenset(
    b"multi exec discard unwatch select auth hello quit reset wait client config command info"
    b" flushall subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe"
    b" pubsub".split()
)
"""Its other commands."""


class RequestScriptHost(ScriptHost):
    """The scripts of one request. `place` counts the earlier requests of its round with effects."""

    def __init__(
        self, watch: Stopwatch, limits: Limits, partition: int, partition_count: int, place: int = 0
    ) -> None:
        self.effects: list[Words] = []
        """The commands that have changed something, in order."""
        self.nbytes = 0
        self.is_spoiled = False
        """A script has exceeded a limit: the state shows changes that are not among `effects`."""
        self.request_flags = 0
        """They name the channels that the client's key does not permit."""
        self._partition = partition
        self._partition_count = partition_count
        self._place = place
        self._watch = watch
        self._limits = limits
        self._has_run = False
        self._calls = 0
        self._published: list[Words] = []

    def run(self, db: Database, script: Script, *, may_write: bool) -> bytes:
        watch, was_atomic, resp3 = self._watch, db.is_atomic, db.resp3
        effects, nbytes, began = len(self.effects), self.nbytes, watch.used
        elements, bytes_spent = db.elements, db.nbytes
        db.is_atomic, self._published = True, []
        goes_on, self._has_run = was_atomic and self._has_run, True
        if not goes_on:
            self._calls = 0
        watch.start(goes_on)
        try:
            reply = script.run(partial(self._call, db, may_write), watch)
            self.check(len(reply))
        except TooMuchError:
            del self.effects[effects:]
            self.nbytes, self.is_spoiled = nbytes, True
            raise
        finally:
            watch.stop()
            db.extra_work += int((watch.used - began) * _WORK_PER_S)
            db.elements, db.nbytes = elements, bytes_spent
            db.is_atomic, db.resp3 = was_atomic, resp3
        for each in self._published:
            self.nbytes -= _bytes_of(each)  # The reply has them.
        return with_publications(reply, self._published)

    def run_effect(self, db: Database, words: Words) -> bytes:
        return run(db, words)

    def record(self, db: Database, row: Command, words: Words) -> bytes:
        assert row.run is not None, (
            "this Redis command is handled by the node, and cannot run in a partition"
        )
        changes, db.draw = db.changes, draw_of(self._place, len(self.effects))
        try:
            reply = row.run(db, words)
        finally:
            db.draw = -1
        if db.changes != changes:
            self.effects.append(words)
            self.nbytes += _bytes_of(words)
            if db.is_atomic:
                self.check(0)
        return reply

    def check(self, reply_bytes: int) -> None:
        """Raises `TooMuchError` unless a log entry can carry the effects and such replies."""
        limits = self._limits
        if self.nbytes + reply_bytes > limits.effects_bytes or len(self.effects) > limits.effects:
            raise TooMuchError(
                "ERR script too large: its writes, messages and reply have more than"
                f" {limits.effects_bytes >> 20} MiB or {limits.effects} commands; work in smaller"
                " parts"
            )

    def _call(self, db: Database, may_write: bool, words: Words, resp3: bool) -> bytes:
        self._calls += 1
        if self._calls > CALLS_MAX:
            raise TooMuchError(
                f"ERR {SCRIPT_TOO_LONG}: more than {CALLS_MAX} commands; it changed nothing."
                " Work in smaller parts"
            )
        db.resp3 = resp3
        db.elements = db.nbytes = 0  # Time limits their sum; replicas too count each by itself.
        txn = db.txn
        if isinstance(txn, Overlay):
            db.reserved = 2 * txn.nbytes  # Earlier changes, and the pages that will store them.
        reply = self._reply_to(db, may_write, words)
        self._watch.earn(db.elements, len(reply))
        return reply

    def _reply_to(self, db: Database, may_write: bool, words: Words) -> bytes:
        row = look_up(PUBLIC, words)
        try:
            if row is None:
                return self._call_node(db, may_write, words)
            self._allow(db, row, words)
            if row.is_write and not may_write:
                return error(_READ_ONLY)
            return run_row(db, row, words)
        except TooMuchError:
            raise
        except CommandError as failure:
            return error(str(failure))

    def _allow(self, db: Database, row: Command, words: Words) -> None:
        context = db.context
        if context is not None and row.level > context.level:
            raise CommandError(UNKNOWN)  # The replicas would not run it.
        mistake = row.mistake_in(words, db.namespace, db.is_tagged, db.limits)
        if mistake is not None and not row.takes(len(words)):
            raise CommandError(_WRONG_ARITY)
        if not row.is_for_scripts:
            raise CommandError(_NOT_ALLOWED)
        if mistake is not None:
            raise CommandError(mistake)
        if db.is_tagged:
            return
        if not row.has_keys:
            raise CommandError(f"CROSSSLOT '{row.name}' needs all partitions: send it by itself")
        for key in row.keys_in(words):
            if partition_of(db.namespace, key, self._partition_count) != self._partition:
                raise CommandError(
                    f"CROSSSLOT '{shown(key)}' lives in another partition than the script's keys: "
                    "use the same hash tag for all keys, or a numbered database"
                )

    def _call_node(self, db: Database, may_write: bool, words: Words) -> bytes:
        name = words[0].lower()
        if name in _OF_CONNECTIONS:
            raise CommandError(_NOT_ALLOWED)
        if name not in _AT_NODE:
            raise CommandError("ERR Unknown Redis command called from script")
        if len(words) not in _AT_NODE[name]:
            raise CommandError(_WRONG_ARITY)
        if name == b"time":
            return bulks([b"%d" % (db.now_ms // 1000), b"%d" % (db.now_ms % 1000 * 1000)])
        if len(words) < 3:
            return bulk(words[1]) if len(words) == 2 else status(b"PONG")
        if not may_write:
            raise CommandError(_READ_ONLY)
        check_channel(words[1])
        if self.request_flags & BARRED_ALL:
            _check_permission(self.request_flags, words[1])
        db.check_value(len(words[2]))
        self.nbytes += _bytes_of(words)
        self.check(0)
        self._published.append((name, words[1], words[2]))
        return ZERO  # Nobody has it before the commit.


def _check_permission(flags: int, channel: bytes) -> None:
    owner = owner_of(channel)
    if flags & barred(owner):
        where = ALL_NAMESPACES if owner == SERVER else f"the namespace of database {owner}"
        raise CommandError(
            f"NOPERM publishing to '{shown(channel)}' {PERMISSION_NEEDED} write in {where},"
            " which the client's key lacks"
        )


def draw_of(place: int, effect: int) -> int:
    """The seed of an effect; see `Database.draw`."""
    return place * _DRAWS_PER_PLACE + effect


def _bytes_of(words: Words) -> int:
    nbytes = 0
    for word in words:
        nbytes += len(word) + _WORD_BYTES
    return nbytes
