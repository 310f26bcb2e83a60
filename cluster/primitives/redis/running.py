"""Runs the commands of a request by their rows: in a read, in a log entry, or in a round."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Final

from cluster.levels import NEWEST
from cluster.primitives.redis.event_rules import run_observed
from cluster.primitives.redis.replies import CommandError, TooMuchError, error
from cluster.primitives.redis.table import COMMANDS, look_up
from cluster.state.commands import REPLIES
from cluster.state.packing import unpack, unpack_arrays
from cluster.state.yield_points import NO_YIELD_POINTS, YieldPoints
from flo.wire.messages.redis import DATABASES, LARGE_COMMANDS_MAX, TAG
from flo.wire.routing import partition_of
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.redis.command import Command, Words
    from cluster.primitives.redis.database import Database
    from cluster.state.commands import Result

ENTRY_WORK_MAX: Final = 20_000
"""After this many keys and elements, a log entry begins no further Redis command."""
PIPELINE_WORK_MAX: Final = 4096
PIPELINE_BYTES_MAX: Final = 256 << 10
"""After this much work, or so many bytes of replies, a request begins no further command."""
_LONG_BYTES: Final = 1 << 20
"""A longer request is decoded with yield points."""
_JOINED: Final = b"\xdd\x00\x00\x00"

NOT_YET: Final[Result] = (0, REPLIES, ())
CHANGED: Final[Result] = (int(Reason.CAS_MISMATCH), b"a watched key has changed")
MALFORMED: Final[Result] = (int(Reason.MALFORMED), b"these are no lists of a command's words")
ELSEWHERE: Final[Result] = (int(Reason.WRONG_ROUTING_KEY), b"a key lives in another partition")
UNKNOWN: Final = "ERR the partition does not know this command: finish the upgrade of all nodes"


def run_pipeline(db: Database, commands: tuple[Words, ...]) -> Result:
    """Runs the first commands, at least one."""
    replies: list[bytes] = []
    work = nbytes = 0
    db.may_hold, name = True, b""
    row: Command | None = None
    for words in commands:
        if words[0] != name:  # Commands of another name may read rows without `db`.
            db.settle()
            name, row = words[0], None
        if row is None or row.is_sub:
            row = _row_of(db, words)
        db.yield_points.position = len(replies)
        reply = _run(db, row, words)
        replies.append(reply)
        work += 1 + db.take_work()
        nbytes += len(reply)
        if work >= PIPELINE_WORK_MAX or nbytes >= PIPELINE_BYTES_MAX:
            break
    db.settle()
    context = db.context
    if context is not None:
        context.redis_work += work
    return 0, REPLIES, tuple(replies)


def run_all(db: Database, commands: tuple[Words, ...]) -> tuple[bytes, ...]:
    """The replies of a transaction. Raises `TooMuchError`."""
    replies: list[bytes] = []
    nbytes = 0
    for words in commands:
        replies.append(run(db, words))
        nbytes += len(replies[-1])
        db.check_reply(nbytes)
        db.step(2)
    return tuple(replies)


def run(db: Database, words: Words) -> bytes:
    """The reply of one command. Raises `TooMuchError` only if the database `is_atomic`."""
    return _run(db, _row_of(db, words), words)


def _row_of(db: Database, words: Words) -> Command | None:
    """None for a command that the partition does not run, or not at its level."""
    row, context = look_up(COMMANDS, words), db.context
    if row is None or row.run is None or row.level > (NEWEST if context is None else context.level):
        return None
    return row


def _run(db: Database, row: Command | None, words: Words) -> bytes:
    if row is None:
        return error(UNKNOWN)
    mistake = row.mistake_in(words, db.namespace, db.is_tagged, db.limits)
    if mistake is not None:
        return error(mistake)
    try:
        return run_row(db, row, words)
    except CommandError as failure:
        if db.is_atomic and isinstance(failure, TooMuchError):
            raise
        return error(str(failure))


def run_row(db: Database, row: Command, words: Words) -> bytes:
    """Runs a command without a mistake in its words. Raises `CommandError`."""
    function, scripting, context = row.run, db.scripting, db.context
    assert function is not None, (
        "this Redis command is handled by the node, and cannot run in a partition"
    )
    if row.is_write:
        if context is None:
            raise CommandError("ERR a read cannot carry a command that writes")
        if not db.words_fit:
            for at in range(2, len(words)):
                db.check_value(len(words[at]))
                if not at & 4095:
                    db.step(4096)
        if scripting is not None and not row.is_script:
            return scripting.record(db, row, words)
    if scripting is None and row.is_script:
        raise CommandError("ERR a request with scripts needs the flag SCRIPTED")
    if context is not None and context.events is not None:
        return run_observed(db, row, words, context.events)
    return function(db, words)


def undone(excess: TooMuchError) -> Result:
    """The result of a transaction that has exceeded a limit."""
    return int(Reason.TXN_TOO_LARGE), str(excess).removeprefix("ERR ").encode()


def decode(
    packed: bytes, most: int = LARGE_COMMANDS_MAX, yield_points: YieldPoints = NO_YIELD_POINTS
) -> tuple[Words, ...] | None:
    """None for anything else than commands: Flo's own clients may send any bytes."""
    is_long = len(packed) > _LONG_BYTES
    try:
        commands = unpack_arrays(packed, most, yield_points) if is_long else unpack(packed)
    except (ValueError, TypeError):
        return None
    if type(commands) is not tuple or not 0 < len(commands) <= most:
        return None
    for words in commands:
        if type(words) is not tuple or not words:
            return None
        if is_long:
            yield_points.step(1 + (len(words) >> 5))
        for word in words:
            if type(word) is not bytes:
                return None
    return commands


def joined_header(count: int) -> bytes:
    """Marks a read with up to 255 commands of different clients. It is an array's header that is
    longer than necessary, so every release decodes it."""
    return _JOINED + bytes((count,))


def is_joined(packed: bytes) -> bool:
    return packed.startswith(_JOINED)


def is_here(db: Database, commands: tuple[Words, ...], context: Context) -> bool:
    """Whether all their keys live in the context's partition."""
    here, count = context.posts.partition, context.posts.partition_count
    if db.is_tagged:
        return homes(count).get(db.namespace) == here
    for words in commands:
        row = look_up(COMMANDS, words)
        if row is not None and row.level <= context.level:
            for key in row.keys_in(words):
                db.step()
                if partition_of(db.namespace, key, count) != here:
                    return False
    return True


@cache
def homes(partition_count: int) -> dict[bytes, int]:
    """The partitions of the numbered databases."""
    return {namespace: partition_of(namespace, TAG, partition_count) for namespace in DATABASES}
