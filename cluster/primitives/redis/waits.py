"""Blocking commands: a try that finds nothing has the result `EMPTY`, and is made again later."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.levels import SCRIPTS
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.kept import LIST, STREAM
from cluster.primitives.redis import running
from cluster.primitives.redis.command import Wait
from cluster.primitives.redis.database import Database
from cluster.primitives.redis.replies import CommandError
from cluster.primitives.redis.table import COMMANDS, look_up
from cluster.primitives.redis.topics import key_topic, wait_topics
from cluster.state.commands import EMPTY, REPLIES
from cluster.state.machine import read_level
from flo.wire.redis_messages import RESP3, TAG, TAGGED

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.operation import Topics
    from cluster.primitives.redis.command import Words
    from cluster.primitives.view import Result as ReadResult
    from cluster.primitives.view import View
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction

TakeCommand: TypeAlias = tuple[int, int, int, int, bytes, int, bytes, int]
"""namespace, flags, one command, and the size limit of values at the client's node"""

_NULLS: Final = (b"*-1\r\n", b"$-1\r\n", b"_\r\n")
_NOTHING: Final[Result] = (EMPTY,)
_NO_WAIT: Final = Wait(0, (), 0)
_PUSHES: Final = (b"LPUSH", b"RPUSH", b"lpush", b"rpush")


def take(context: Context, command: TakeCommand) -> Result:
    _, _, _, _, namespace, flags, packed, value_bytes_max = command
    commands = running.decode(packed)
    if commands is None or len(commands) > 1:
        return running.MALFORMED
    flags &= TAGGED | RESP3
    db = Database(context.txn, namespace, flags, context.stamp_ms, context.stamp_ms)
    db.write_in(context, value_bytes_max)
    if not running.is_here(db, commands, context):
        return running.ELSEWHERE
    wait, replies = _wait_of(commands), cast("tuple[bytes, ...]", ())
    if context.redis_work < running.ENTRY_WORK_MAX:
        replies = (running.run(db, commands[0]),)
        context.redis_work += 1 + db.take_work()
        if wait.keys and replies[0] in _NULLS:
            return _NOTHING
    if len(wait.keys) > 1 or not db.changes:
        # It may have been woken for data that it has left to the next call.
        for key in wait.keys:
            if wait.kind == STREAM or keyspace.get(context.txn, db.prefix + key) is not None:
                context.touch(key_topic(wait.kind, db.prefix + key), 1)
    return 0, REPLIES, replies


def await_data(view: View, args: Sequence[object]) -> ReadResult:
    commands = running.decode(cast(bytes, args[2]))
    if commands is None or len(commands) > 1:
        return running.MALFORMED
    flags = cast(int, args[1]) & (TAGGED | RESP3)
    db = Database(view.txn, cast(bytes, args[0]), flags, view.stamp_ms, view.now_ms)
    reply = running.run(db, commands[0])
    return _NOTHING if reply in _NULLS and _wait_of(commands).keys else (0, REPLIES, (reply,))


def topics_of(args: Sequence[object]) -> Topics:
    wait = _wait_of(running.decode(cast(bytes, args[2])))
    return wait_topics(wait.kind, _full_keys(args, wait.keys), wait.line)


def finds(args: Sequence[object], txn: ReadTransaction) -> bool:
    """False only if none of the keys exists. Only a try can tell what a stream has for a group."""
    wait = _wait_of(running.decode(cast(bytes, args[2])))
    if wait.kind == STREAM or not wait.keys:
        return True
    if read_level(txn)[0] < SCRIPTS:
        return True  # The try is refused, which tells the client why.
    return any(keyspace.get(txn, full) is not None for full in _full_keys(args, wait.keys))


def pushed_to(command: Sequence[object]) -> Topics:
    """The topics of the lists that a request pushes to."""
    packed = cast(bytes, command[6])
    if b"PUSH" not in packed and b"push" not in packed:
        return ()
    commands = running.decode(packed) or ()
    keys = tuple([words[1] for words in commands if len(words) > 2 and words[0] in _PUSHES])
    return tuple([key_topic(LIST, full) for full in _full_keys(command[4:6], keys)])


def _wait_of(commands: tuple[Words, ...] | None) -> Wait:
    """Has no keys if the command does not block, or has a mistake, which running it tells."""
    row = None if commands is None or len(commands) > 1 else look_up(COMMANDS, commands[0])
    if commands is None or row is None or row.blocks is None:
        return _NO_WAIT
    if row.mistake_in(commands[0], b"", is_tagged=True) is not None:
        return _NO_WAIT
    try:
        return row.blocks(commands[0]) or _NO_WAIT
    except CommandError:
        return _NO_WAIT


def _full_keys(args: Sequence[object], keys: Words) -> list[bytes]:
    prefix = cast(bytes, args[0]) + (b"\x00" + TAG if cast(int, args[1]) & TAGGED else b"\x00")
    return [prefix + key for key in keys]
