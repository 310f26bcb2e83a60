"""Blocking commands: an attempt that finds nothing has the result `EMPTY`, and is made again
later."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

from cluster.levels import CONFIRMED_POPS, LARGE_REDIS, SCRIPTS
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.retained_versions import LIST, STREAM
from cluster.primitives.redis import running, unconfirmed
from cluster.primitives.redis.command import BlockedOnKeys
from cluster.primitives.redis.database import Database, prefix_of
from cluster.primitives.redis.layouts import (
    ARG_COMMANDS_AT,
    ARG_FLAGS_AT,
    REDIS_COMMANDS_AT,
    REDIS_FLAGS_AT,
)
from cluster.primitives.redis.limits import SMALL
from cluster.primitives.redis.replies import WRONG_TYPE, CommandError, error
from cluster.primitives.redis.table import COMMANDS, look_up
from cluster.primitives.redis.topics import key_topic, wait_topics
from cluster.primitives.redis.unconfirmed_rows import ID_BYTES, TICKET_BYTES
from cluster.state.commands import ARG_NAMESPACE_AT, EMPTY, NAMESPACE_AT, REPLIES
from flo.wire.messages.redis import RESP3, TAGGED

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.operation import Topics
    from cluster.primitives.redis.command import Command, Words
    from cluster.primitives.view import ReadView
    from cluster.primitives.view import Result as ReadResult
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction

TakeCommand: TypeAlias = tuple[int, int, int, int, bytes, int, bytes, int]
"""namespace, flags, one command, and the size limit of values at the client's node"""

WAITED: Final = 16
"""Flag beside those of the protocol, which only nodes set, from level 19 on: the command has waited
before, so it passes over keys of another type."""
KEPT: Final = 32
"""Another one, from level 20 on: a ticket precedes the command, and what it pops is kept under that
until it is confirmed; see `unconfirmed.py`."""

_WRONG_TYPE: Final = error(WRONG_TYPE)
_NULLS: Final = (b"*-1\r\n", b"$-1\r\n", b"_\r\n")
_NOTHING: Final[Result] = (EMPTY,)
_NO_WAIT: Final = BlockedOnKeys(0, (), 0)
_PUSHES: Final = frozenset((b"LPUSH", b"RPUSH", b"lpush", b"rpush"))
_ANNOUNCED_BYTES_MAX: Final = 1 << 20
"""To look through a longer request would cost more than the early attempts save."""

RESTING_BYTES: Final = 4096
"""A longer blocking read may rest, so its call listens for data meanwhile; see
`cluster/routing/leader_wait.py`."""

KNOWN_MAX: Final = 2048
_KNOWN_BYTES_MAX: Final = 512
_KNOWN_KEYS_MAX: Final = 16
_known: Final[dict[tuple[bytes, int, bytes], BlockingRequest]] = {}
"""The latest short requests. Each is looked at several times on its way, and a worker sends the
same one again and again."""


class BlockingRequest:
    """What follows from the bytes of a blocking request alone."""

    __slots__ = ("_topics", "commands", "full_keys", "row", "wait")

    def __init__(self, namespace: bytes, flags: int, packed: bytes) -> None:
        commands = running.decode(packed)
        self.commands: tuple[Words, ...] = commands if commands and len(commands) == 1 else ()
        """One, or none if the request is malformed."""
        self.wait = _wait_of(self.commands[0]) if self.commands else _NO_WAIT
        """Has no keys if the command does not block, or has a mistake, which running it tells."""
        self.row = _checked(commands[0], namespace, flags) if commands and self.wait.keys else None
        """None unless the command blocks, and its words have no mistake."""
        prefix = prefix_of(namespace, flags)
        self.full_keys = [prefix + key for key in self.wait.keys]
        self._topics: Topics = ()

    def topics(self) -> Topics:
        if not self._topics:  # Only a leader needs them.
            self._topics = wait_topics(self.wait.kind, self.full_keys, self.wait.line)
        return self._topics


def blocking_of(namespace: bytes, flags: int, packed: bytes) -> BlockingRequest:
    if flags & KEPT:
        flags, packed = flags & ~KEPT, packed[TICKET_BYTES:]
    if len(packed) > _KNOWN_BYTES_MAX:
        return BlockingRequest(namespace, flags, packed)
    request = (namespace, flags, packed)
    blocking = _known.get(request)
    if blocking is None:
        blocking = BlockingRequest(namespace, flags, packed)
        if len(_known) >= KNOWN_MAX:
            _known.clear()
        if len(blocking.full_keys) <= _KNOWN_KEYS_MAX:
            _known[request] = blocking
    return blocking


def without_ticket(flags: int, packed: bytes) -> bytes:
    return packed[TICKET_BYTES:] if flags & KEPT else packed


def take(context: Context, command: TakeCommand) -> Result:
    _, _, _, _, namespace, flags, packed, size_limits = command
    blocking = blocking_of(namespace, flags, packed)
    commands, wait = blocking.commands, blocking.wait
    if not commands:
        return running.MALFORMED
    has_waited = flags & WAITED != 0
    is_kept = flags & KEPT != 0 and wait.give_back is not None
    flags &= TAGGED | RESP3
    db = Database(context.txn, namespace, flags, context.stamp_ms, context.stamp_ms)
    db.write_in(context, size_limits, packed)
    if not running.is_here(db, commands, context):
        return running.ELSEWHERE
    # If it is put off, the protocol handler calls again: after an empty reply with the flag.
    replies: tuple[bytes, ...] = (b"",) if has_waited else ()
    if context.redis_work < running.ENTRY_WORK_MAX:
        expiry_ms = (
            unconfirmed.expiry_of_first(context, blocking.full_keys, wait.kind) if is_kept else 0
        )
        reply = _run(db, blocking, context.level)
        if has_waited and reply == _WRONG_TYPE:
            reply = _run_narrowed(db, blocking)
        context.redis_work += 1 + db.take_work()
        if wait.keys and reply in _NULLS:
            return _NOTHING
        replies = (reply,)
        if is_kept and reply.startswith(b"*"):
            number, words = packed[ID_BYTES:TICKET_BYTES], packed[TICKET_BYTES:]
            pop = (number, namespace, flags, words, reply, expiry_ms)
            unconfirmed.keep(context, packed[:ID_BYTES], pop)
    if len(wait.keys) > 1 or not db.changes:
        # It may have been woken for data that it has left to the next call.
        for full in blocking.full_keys:
            if wait.kind == STREAM or keyspace.get(context.txn, full) is not None:
                context.touch(key_topic(wait.kind, full), 1)
    return 0, REPLIES, replies


def _run(db: Database, blocking: BlockingRequest, level: int) -> bytes:
    row, words = blocking.row, blocking.commands[0]
    if row is None or row.level > level:
        return running.run(db, words)
    try:
        return running.run_row(db, row, words)
    except CommandError as failure:
        return error(str(failure))


def _run_narrowed(db: Database, blocking: BlockingRequest) -> bytes:
    """Runs the command without its keys of another type."""
    wait = blocking.wait
    narrow = wait.narrow
    if narrow is None:
        return _WRONG_TYPE
    kept: list[int] = []
    try:
        for at, key in enumerate(wait.keys):
            record = db.find(key)
            if record is None or record.kind == wait.kind:
                kept.append(at)
    except CommandError as failure:
        return error(str(failure))
    return running.run(db, narrow(blocking.commands[0], kept)) if kept else _NULLS[0]


def await_data(view: ReadView, args: Sequence[object]) -> ReadResult:
    blocking = _blocking_in(args)
    if not blocking.commands:
        return running.MALFORMED
    flags = cast(int, args[ARG_FLAGS_AT]) & (TAGGED | RESP3)
    db = Database(view.txn, cast(bytes, args[ARG_NAMESPACE_AT]), flags, view.stamp_ms, view.now_ms)
    db.set_level(view.level)
    if not blocking.wait.keys or len(cast(bytes, args[ARG_COMMANDS_AT])) > RESTING_BYTES:
        db.read_in(view)
    reply = running.run(db, blocking.commands[0])
    if reply == _WRONG_TYPE and cast(int, args[ARG_FLAGS_AT]) & WAITED:
        reply = _run_narrowed(db, blocking)
    return _NOTHING if reply in _NULLS and blocking.wait.keys else (0, REPLIES, (reply,))


def topics_of(args: Sequence[object]) -> Topics:
    return _blocking_in(args).topics()


def finds(args: Sequence[object], txn: ReadTransaction) -> bool:
    """False only if none of the keys exists. Only an attempt can tell what a stream has for a
    group."""
    blocking = _blocking_in(args)
    if blocking.wait.kind == STREAM or not blocking.full_keys:
        return True
    return any(keyspace.get(txn, full) is not None for full in blocking.full_keys)


def fails(args: Sequence[object], txn: ReadTransaction) -> bool:
    """Whether a pop meets a key of another type."""
    blocking = _blocking_in(args)
    if blocking.wait.kind == STREAM:
        return False
    for full in blocking.full_keys:
        record = keyspace.get(txn, full)
        if record is not None and record.kind != blocking.wait.kind:
            return True
    return False


def after_waiting(args: tuple[object, ...], level: int) -> tuple[object, ...]:
    fields: Sequence[Any] = args
    flags: int = fields[ARG_FLAGS_AT]
    if level < LARGE_REDIS or flags & WAITED:
        return args
    head: tuple[object, ...] = (args[ARG_NAMESPACE_AT], flags | WAITED)
    return head + args[ARG_COMMANDS_AT:]


def level_of_take(command: Sequence[object]) -> int:
    fields: Sequence[Any] = command
    flags: int = fields[REDIS_FLAGS_AT]
    if flags & KEPT:
        return CONFIRMED_POPS
    return LARGE_REDIS if flags & WAITED else SCRIPTS


def pushed_to(command: Sequence[object]) -> Topics:
    """The topics of the lists that a request pushes to."""
    packed = cast(bytes, command[REDIS_COMMANDS_AT])
    if len(packed) > _ANNOUNCED_BYTES_MAX or (b"PUSH" not in packed and b"push" not in packed):
        return ()
    start = key_topic(
        LIST, prefix_of(cast(bytes, command[NAMESPACE_AT]), cast(int, command[REDIS_FLAGS_AT]))
    )
    commands = running.decode(packed) or ()
    return tuple([start + words[1] for words in commands if len(words) > 2 and words[0] in _PUSHES])


def _blocking_in(args: Sequence[object]) -> BlockingRequest:
    fields: Sequence[Any] = args  # Casts would be calls.
    return blocking_of(fields[ARG_NAMESPACE_AT], fields[ARG_FLAGS_AT], fields[ARG_COMMANDS_AT])


def _checked(words: Words, namespace: bytes, flags: int) -> Command | None:
    row, is_tagged = look_up(COMMANDS, words), flags & TAGGED != 0
    is_right = row is not None and row.mistake_in(words, namespace, is_tagged, SMALL) is None
    return row if is_right else None


def _wait_of(words: Words) -> BlockedOnKeys:
    row = look_up(COMMANDS, words)
    if row is None or row.blocks is None or row.mistake_in(words, b"", True, SMALL) is not None:
        return _NO_WAIT
    try:
        return row.blocks(words) or _NO_WAIT
    except CommandError:
        return _NO_WAIT
