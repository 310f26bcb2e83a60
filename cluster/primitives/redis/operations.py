"""The operations that carry Redis commands: reads, and commands of the log."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.levels import CONFIRMED_POPS, LARGE_REDIS, REDIS, SCRIPTS
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.flushes import flushed_at
from cluster.primitives.operation import Operation
from cluster.primitives.redis import layouts, running, unconfirmed, waits
from cluster.primitives.redis.channels import BARRED_ALL
from cluster.primitives.redis.database import Database
from cluster.primitives.redis.replies import TooMuchError
from cluster.primitives.redis.scripts.calls import RequestScriptHost
from cluster.primitives.redis.scripts.rounds import EFFECTS, apply_effects
from cluster.primitives.redis.scripts.stopwatch import SECONDS, Stopwatch
from cluster.primitives.redis.table import COMMANDS, look_up
from cluster.primitives.redis.unconfirmed_rows import ID_BYTES
from cluster.primitives.transaction.commands import keep_history
from cluster.state.commands import ARG_NAMESPACE_AT, REPLIES
from cluster.state.fields import NAME, U64, VALUE, Bytes, ListOf, Number
from cluster.state.overlay import Overlay
from cluster.state.yield_points import YieldPoints
from flo.wire.messages.redis import (
    ATOMIC,
    COMMANDS_MAX,
    FLAGS_MAX,
    LARGE_COMMANDS_MAX,
    REDIS_AWAIT,
    REDIS_READ,
    REDIS_TAKE,
    REDIS_WRITE,
    SCRIPTED,
    RedisBlockingPop,
    RedisBlockingRead,
    RedisRead,
    RedisReplies,
    RedisWrite,
    Watched,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.operation import Arguments
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.scripts.rounds import WriteCommand
    from cluster.primitives.view import ReadView
    from cluster.primitives.view import Result as ReadResult
    from cluster.state.commands import Result


_SMALL_PACKED_BYTES_MAX: Final = (3 << 20) + 64
"""Below the level `LARGE_REDIS`, where a request must fit in one log entry."""


def _read(view: ReadView, args: Sequence[object]) -> ReadResult:
    commands, flags = (
        running.decode(cast(bytes, args[layouts.ARG_COMMANDS_AT]), yield_points=view.yield_points),
        cast(int, args[layouts.ARG_FLAGS_AT]),
    )
    if commands is None:
        return running.MALFORMED
    db = Database(view.txn, cast(bytes, args[ARG_NAMESPACE_AT]), flags, view.stamp_ms, view.now_ms)
    db.read_in(view)
    db.revision = view.recent.last
    if db.is_tagged and len(commands) > 1:
        db.may_be_flushed = flushed_at(view.txn, db.prefix) >= 0
    if flags & SCRIPTED:
        watch = Stopwatch(SECONDS, view.yield_points.offer, view.yield_points.meter)
        db.yield_points = YieldPoints(watch.rest, watch.meter)
        db.scripting = RequestScriptHost(watch, db.limits, view.partition, view.partition_count)
    if not db.is_atomic:
        return running.run_pipeline(db, commands)
    try:
        return 0, REPLIES, running.run_all(db, commands)
    except TooMuchError as excess:
        return running.undone(excess)


def _write(context: Context, command: WriteCommand) -> Result:
    _, _, _, _, namespace, flags, packed, watched, size_limits = command
    if context.redis_work >= running.ENTRY_WORK_MAX:
        return running.NOT_YET
    db = Database(context.txn, namespace, flags, context.stamp_ms, context.stamp_ms)
    db.write_in(context, size_limits, packed)
    commands = running.decode(packed, db.limits.commands, db.yield_points)
    if commands is None:
        return running.MALFORMED
    if not running.is_here(db, commands, context):
        return running.ELSEWHERE
    if not db.is_atomic:
        return running.run_pipeline(db, commands)
    context.flush_streams()
    try:
        result = _transaction(db, commands, watched, context)
    except TooMuchError as excess:
        context.undo_streams()
        result = running.undone(excess)
    context.redis_work += len(commands) + len(watched) + db.take_work()
    return result


def _transaction(
    db: Database, commands: tuple[Words, ...], watched: Watched, context: Context
) -> Result:
    """Runs on an overlay, which `TooMuchError` leaves behind."""
    for key, version in watched:
        db.step()
        if db.has_changed(key, version):
            return running.CHANGED
    below = context.txn
    db.txn = overlay = Overlay(below, db.yield_points)
    with context.as_one(overlay):
        replies = running.run_all(db, commands)
        for full in context.changed:
            db.step(2)
            keep_history(context, full, keyspace.get(below, full))
    overlay.write_to(below, db.yield_points)
    return 0, REPLIES, replies


def _is_scripted(command: Sequence[object]) -> bool:
    return cast(int, command[layouts.REDIS_FLAGS_AT]) & SCRIPTED != 0


def _count_of(packed: bytes) -> int:
    """Of a msgpack array with more than 15 items."""
    return int.from_bytes(packed[1 : 3 if packed[0] == 0xDC else 5], "big")


def _level_of_write(command: Sequence[object]) -> int:
    """A transaction must not run in part; in a pipeline each command gets its own error."""
    packed = cast(bytes, command[layouts.REDIS_COMMANDS_AT])
    is_many = packed[:1] >= b"\xdc" and _count_of(packed) > COMMANDS_MAX
    if (
        is_many
        or len(packed) > _SMALL_PACKED_BYTES_MAX
        or len(cast("Watched", command[layouts.REDIS_WATCHED_AT])) > COMMANDS_MAX
    ):
        return LARGE_REDIS
    if _is_scripted(command):
        return SCRIPTS
    commands = (
        running.decode(packed) if cast(int, command[layouts.REDIS_FLAGS_AT]) & ATOMIC else None
    )
    rows = [look_up(COMMANDS, words) for words in commands or ()]
    return max([REDIS, *[row.level for row in rows if row is not None]])


def _slot(body: tuple[object, ...]) -> int:
    return cast(int, body[1])


def _arguments(body: RedisRead | RedisBlockingPop | RedisBlockingRead) -> Arguments:
    return body.namespace, body.flags, body.commands


def _write_arguments(body: RedisWrite) -> Arguments:
    return body.namespace, body.flags, body.commands, body.watched


def _wait_ms(body: RedisBlockingPop | RedisBlockingRead) -> int:
    return body.wait_ms


def _replies(result: ReadResult) -> RedisReplies:
    if result[1] != REPLIES:
        raise TypeError("no replies")
    return tuple.__new__(RedisReplies, result[2:])


NOTHING_CAME: Final = RedisReplies((b"",))
_LAYOUT: Final = (NAME, Number(0, FLAGS_MAX), VALUE)
_WAITING: Final = (NAME, Number(0, FLAGS_MAX | waits.WAITED), VALUE)
_WRITE_FLAGS: Final = Number(0, FLAGS_MAX | BARRED_ALL)
_NUMBERS: Final = Bytes(ID_BYTES * unconfirmed.SETTLED_MAX)
_READ: Final = Operation(
    REDIS_READ, "read", _LAYOUT, _read, slot=_slot, arguments=_arguments, answer=_replies
)
_AWAIT: Final = _READ._replace(
    code=REDIS_AWAIT,
    layout=_WAITING,
    run=waits.await_data,
    empty=NOTHING_CAME,
    wait_ms=_wait_ms,
    waits_for=waits.topics_of,
    after_waiting=waits.after_waiting,
)
REDIS_OPERATIONS: Final = (
    _READ,
    Operation(
        REDIS_WRITE,
        "write",
        (NAME, _WRITE_FLAGS, VALUE, ListOf((NAME, U64), LARGE_COMMANDS_MAX), U64),
        _write,
        slot=_slot,
        arguments=_write_arguments,
        answer=_replies,
        grows=True,
        level=REDIS,
        needs=_level_of_write,
        rows_at=layouts.REDIS_WATCHED_AT,
        announces=waits.pushed_to,
        is_scripted=_is_scripted,
    ),
    _AWAIT,
    _AWAIT._replace(
        code=REDIS_TAKE,
        effect="write",
        layout=(NAME, Number(0, FLAGS_MAX | waits.WAITED | waits.KEPT), VALUE, U64),
        run=waits.take,
        grows=True,
        level=SCRIPTS,
        takes_turns=True,
        needs=waits.level_of_take,
        finds=waits.finds,
        fails=waits.fails,
    ),
    Operation(
        EFFECTS,
        "write",
        (NAME, Number(0, FLAGS_MAX), U64, VALUE, VALUE, U64),
        apply_effects,
        requests=(),
        level=SCRIPTS,
    ),
    Operation(
        unconfirmed.SETTLE_POPS,
        "write",
        (Bytes(ID_BYTES), _NUMBERS, _NUMBERS),
        unconfirmed.settle,
        requests=(),
        level=CONFIRMED_POPS,
    ),
)
