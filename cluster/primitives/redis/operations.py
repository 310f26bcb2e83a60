"""The two operations that carry Redis commands: a read, and a command of the log."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.levels import NEWEST, REDIS
from cluster.primitives.kv import keyspace
from cluster.primitives.operation import Operation
from cluster.primitives.redis.database import Database, check_reply
from cluster.primitives.redis.listing import INTERNAL_COMMANDS
from cluster.primitives.redis.replies import CommandError, TooMuchError, error
from cluster.primitives.redis.table import GROUPS, by_name, look_up
from cluster.primitives.transaction.commands import keep_history
from cluster.state.commands import REPLIES
from cluster.state.fields import NAME, U64, VALUE, ListOf, Number
from cluster.state.overlay import Overlay
from cluster.state.packing import unpack
from flo.wire.redis_messages import (
    COMMANDS_MAX,
    DATABASES,
    FLAGS_MAX,
    REDIS_READ,
    REDIS_WRITE,
    TAG,
    RedisRead,
    RedisReplies,
    RedisWrite,
    Watched,
)
from flo.wire.routing import partition_of
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.operation import Arguments
    from cluster.primitives.redis.command import Words
    from cluster.primitives.view import Result as ReadResult
    from cluster.primitives.view import View
    from cluster.state.commands import Result

WriteCommand: TypeAlias = tuple[int, int, int, int, bytes, int, bytes, Watched, int]
"""namespace, flags, commands, watched keys, and the size limit of values at the client's node"""

ENTRY_WORK_MAX: Final = 20_000
"""After this many keys and elements, a log entry begins no further Redis command."""
PIPELINE_WORK_MAX: Final = 4096
PIPELINE_BYTES_MAX: Final = 256 << 10
"""After this much work, or so many bytes of replies, a request begins no further command."""

_COMMANDS: Final = by_name([*GROUPS.values(), INTERNAL_COMMANDS])

_NOT_YET: Final[Result] = (0, REPLIES, ())
_CHANGED: Final[Result] = (int(Reason.CAS_MISMATCH), b"a watched key has changed")
_MALFORMED: Final[Result] = (int(Reason.MALFORMED), b"these are no lists of a command's words")
_ELSEWHERE: Final[Result] = (int(Reason.WRONG_ROUTING_KEY), b"a key lives in another partition")
_UNKNOWN: Final = "ERR the partition does not know this command: finish the upgrade of all nodes"


def _read(view: View, args: Sequence[object]) -> ReadResult:
    commands = _decode(cast(bytes, args[2]))
    if commands is None:
        return _MALFORMED
    db = Database(view.txn, cast(bytes, args[0]), cast(int, args[1]), view.stamp_ms, view.now_ms)
    db.revision = view.recent.last
    if not db.is_atomic:
        return _pipeline(db, commands, None)
    try:
        return _all(db, commands, None)
    except TooMuchError as excess:
        return _undone(excess)


def _write(context: Context, command: WriteCommand) -> Result:
    _, _, _, _, namespace, flags, packed, watched, value_bytes_max = command
    if context.redis_work >= ENTRY_WORK_MAX:
        return _NOT_YET
    commands = _decode(packed)
    if commands is None:
        return _MALFORMED
    db = Database(context.txn, namespace, flags, context.stamp_ms, context.stamp_ms)
    db.write_in(context, value_bytes_max)
    if not _is_here(db, commands, context):
        return _ELSEWHERE
    if not db.is_atomic:
        return _pipeline(db, commands, context)
    try:
        result = _transaction(db, commands, watched, context)
    except TooMuchError as excess:
        result = _undone(excess)
    context.redis_work += len(commands) + len(watched) + db.take_work()
    return result


def _pipeline(db: Database, commands: tuple[Words, ...], context: Context | None) -> Result:
    """Runs the first commands, at least one."""
    replies: list[bytes] = []
    work = nbytes = 0
    for words in commands:
        reply = _run(db, words, context)
        replies.append(reply)
        work += 1 + db.take_work()
        nbytes += len(reply)
        if work >= PIPELINE_WORK_MAX or nbytes >= PIPELINE_BYTES_MAX:
            break
    if context is not None:
        context.redis_work += work
    return 0, REPLIES, tuple(replies)


def _transaction(
    db: Database, commands: tuple[Words, ...], watched: Watched, context: Context
) -> Result:
    """Runs on an overlay, which `TooMuchError` leaves behind."""
    for key, version in watched:
        if db.has_changed(key, version):
            return _CHANGED
    below = context.txn
    db.txn = overlay = Overlay(below)
    with context.as_one(overlay):
        result = _all(db, commands, context)
        for full in context.changed:
            keep_history(context, full, keyspace.get(below, full))
    overlay.write_to(below)
    return result


def _all(db: Database, commands: tuple[Words, ...], context: Context | None) -> Result:
    replies: list[bytes] = []
    nbytes = 0
    for words in commands:
        replies.append(_run(db, words, context))
        nbytes += len(replies[-1])
        check_reply(nbytes)
    return 0, REPLIES, tuple(replies)


def _run(db: Database, words: Words, context: Context | None) -> bytes:
    row = look_up(_COMMANDS, words)
    if row is None or row.run is None or row.level > (NEWEST if context is None else context.level):
        return error(_UNKNOWN)
    mistake = row.mistake_in(words, db.namespace, db.is_tagged)
    if mistake is not None:
        return error(mistake)
    try:
        if row.is_write:
            if context is None:
                return error("ERR a read cannot carry a command that writes")
            for at in range(2, len(words)):
                db.check_value(len(words[at]))
        return row.run(db, words)
    except CommandError as failure:
        if db.is_atomic and isinstance(failure, TooMuchError):
            raise
        return error(str(failure))


def _undone(excess: TooMuchError) -> Result:
    return int(Reason.TXN_TOO_LARGE), str(excess).removeprefix("ERR ").encode()


def _decode(packed: bytes) -> tuple[Words, ...] | None:
    """None for anything else than commands: Flo's own clients may send any bytes."""
    try:
        commands = unpack(packed)
    except (ValueError, TypeError):
        return None
    if type(commands) is not tuple or not 0 < len(commands) <= COMMANDS_MAX:
        return None
    for words in commands:
        if type(words) is not tuple or not words:
            return None
        for word in words:
            if type(word) is not bytes:
                return None
    return commands


def _is_here(db: Database, commands: tuple[Words, ...], context: Context) -> bool:
    here, count = context.posts.partition, context.posts.partition_count
    if db.is_tagged:
        return homes(count).get(db.namespace) == here
    for words in commands:
        row = look_up(_COMMANDS, words)
        if row is not None and row.level <= context.level:
            for key in row.keys_in(words):
                if partition_of(db.namespace, key, count) != here:
                    return False
    return True


@cache
def homes(partition_count: int) -> dict[bytes, int]:
    """The partitions of the numbered databases."""
    return {namespace: partition_of(namespace, TAG, partition_count) for namespace in DATABASES}


def _slot(body: tuple[object, ...]) -> int:
    return cast(int, body[1])


def _read_arguments(body: RedisRead) -> Arguments:
    return body.namespace, body.flags, body.commands


def _write_arguments(body: RedisWrite) -> Arguments:
    return body.namespace, body.flags, body.commands, body.watched


def _replies(result: ReadResult) -> RedisReplies:
    if result[1] != REPLIES:
        raise TypeError("no replies")
    return tuple.__new__(RedisReplies, result[2:])


_LAYOUT: Final = (NAME, Number(0, FLAGS_MAX), VALUE)
REDIS_OPERATIONS: Final = (
    Operation(
        REDIS_READ, "read", _LAYOUT, _read, slot=_slot, arguments=_read_arguments, answer=_replies
    ),
    Operation(
        REDIS_WRITE,
        "write",
        (*_LAYOUT, ListOf((NAME, U64), COMMANDS_MAX), U64),
        _write,
        slot=_slot,
        arguments=_write_arguments,
        answer=_replies,
        grows=True,
        level=REDIS,
        rows_at=7,
    ),
)
