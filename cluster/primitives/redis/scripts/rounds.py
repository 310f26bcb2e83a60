"""Scripts run at the leader only, in *rounds*; the log has their effects.

A round runs requests on an overlay above the applied state. Each becomes a command `EFFECTS`, with
the Redis commands that changed something and with its result. These commands begin the entry that
follows the applied one, which has the time of the round, so they find what the scripts found.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

from cluster.gate.refusals import NO_SPACE
from cluster.primitives.context import Context
from cluster.primitives.redis import running
from cluster.primitives.redis.database import Database
from cluster.primitives.redis.growth import DATA, growth_of_all, reply_of
from cluster.primitives.redis.replies import TooMuchError, error
from cluster.primitives.redis.running import ENTRY_WORK_MAX, PIPELINE_BYTES_MAX, PIPELINE_WORK_MAX
from cluster.primitives.redis.scripts.calls import RequestScriptHost, draw_of
from cluster.primitives.redis.scripts.stopwatch import SECONDS, Stopwatch
from cluster.state.commands import REPLIES
from cluster.state.overlay import Overlay
from cluster.state.packing import pack, pack_large, unpack
from cluster.util.byte_budget import LARGE_BYTES
from flo.wire.messages.redis import TAGGED

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.redis.command import Words
    from cluster.state.commands import Command, Result
    from cluster.state.store import ReadTransaction
    from flo.wire.messages.redis import Watched

WriteCommand: TypeAlias = "tuple[int, int, int, int, bytes, int, bytes, Watched, int]"
"""namespace, flags, commands, watched keys, and the limits of the client's node (`MEMORY_SHIFT`)"""
EffectsCommand: TypeAlias = tuple[int, int, int, int, bytes, int, int, bytes, bytes, int]
"""namespace, flags, place, commands (or nothing), result, size limit of values. The *place* counts
the earlier commands of the round that have effects."""

EFFECTS: Final = 0xF066


def apply_effects(context: Context, command: EffectsCommand) -> Result:
    _, _, _, _, namespace, flags, place, packed, result, value_bytes_max = command
    if place != context.effects_run:
        # The session has held an earlier one back, as a repetition. This one has seen its effects.
        return running.NOT_YET
    db = Database(context.txn, namespace, flags, context.stamp_ms, context.stamp_ms)
    db.write_in(context, value_bytes_max, packed)
    commands = running.decode(packed, db.limits.effects, db.yield_points) if packed else None
    outcome: Any = unpack(result)
    if commands is not None:
        # Long work ends its request, so it has the last reply.
        db.yield_points.position = max(0, len(outcome[2]) - 1) if len(outcome) > 2 else 0
        context.effects_run += 1
        for number, words in enumerate(commands):
            db.step(2)
            db.draw = draw_of(place, number)
            running.run(db, words)
            context.redis_work += 1 + db.take_work()
    return cast("Result", outcome)


class ScriptBatchExecution:
    """`applied` is the context of the state machine, whose state is `txn`. `rest` is that of
    `Stopwatch`."""

    def __init__(
        self,
        applied: Context,
        txn: ReadTransaction,
        stamp_ms: int,
        rest: Callable[[], None] | None,
    ) -> None:
        self._watch = Stopwatch(SECONDS, rest)
        self._partition = applied.posts.partition
        self._partition_count = applied.posts.partition_count
        self._context = context = Context(self._partition, self._partition_count)
        context.yield_points.maybe_yield = self._watch.rest
        context.yield_points.meter = self._watch.meter
        self.yield_points = context.yield_points
        context.txn = Overlay(txn, context.yield_points)
        context.stamp_ms = max(stamp_ms, applied.stamp_ms)
        context.level = applied.level
        context.bounds = applied.bounds
        context.revision = applied.revision
        context.is_sweeping = applied.is_sweeping
        context.last_id = applied.last_id
        context.one_revision = True  # No script sees the history of a key.
        self._place = 0
        self.nbytes = 0
        """Of the commands that `run` has returned."""
        self.is_over = False
        """True if no further request may run."""
        self.growth_max = DATA
        self.refusal: Result = NO_SPACE
        """Effects with a higher growth get this result."""

    def run(self, asked: Command) -> Command:
        """Runs a request, and returns the command for the log."""
        _, session, sequence, floor, namespace, flags, packed, watched, size_limits = cast(
            "WriteCommand", asked
        )
        context = self._context
        context.revision += 1
        db = Database(context.txn, namespace, flags, context.stamp_ms, context.stamp_ms)
        db.write_in(context, size_limits)
        calls = RequestScriptHost(
            self._watch, db.limits, self._partition, self._partition_count, self._place
        )
        calls.request_flags, db.scripting = flags, calls
        commands = running.decode(packed, db.limits.commands, db.yield_points)
        outcome = self._run(db, calls, commands, watched)
        encode = pack_large if self.yield_points.meter.nbytes > LARGE_BYTES else pack
        result = encode(outcome)
        effects = encode(calls.effects) if calls.effects else b""
        place = self._place
        if effects:
            self._place += 1
        self.nbytes += len(effects) + len(result)
        self.is_over = context.redis_work >= ENTRY_WORK_MAX or calls.is_spoiled
        head = (EFFECTS, session, sequence, floor)
        # Without the memory limit: effects must not fail where their script has passed.
        return (*head, namespace, flags & TAGGED, place, effects, result, db.value_bytes_max)

    def _run(
        self,
        db: Database,
        calls: RequestScriptHost,
        commands: tuple[Words, ...] | None,
        watched: Watched,
    ) -> Result:
        if commands is None:
            return running.MALFORMED
        if not running.is_here(db, commands, self._context):
            return running.ELSEWHERE
        if not db.is_atomic:
            return 0, REPLIES, self._pipeline(db, calls, commands)
        try:
            for key, version in watched:
                db.step()
                if db.has_changed(key, version):
                    return running.CHANGED
            replies = running.run_all(db, commands)
            calls.check(sum([len(reply) for reply in replies]))
        except TooMuchError as excess:
            calls.effects, calls.is_spoiled = [], True
            return running.undone(excess)
        if self._drops_effects(calls, 0):
            return self.refusal
        self._context.redis_work += len(commands) + len(watched) + db.take_work()
        return 0, REPLIES, replies

    def _drops_effects(self, calls: RequestScriptHost, first: int) -> bool:
        """Drops the effects from `first` on, if there is no space for them."""
        if self.growth_max == DATA or growth_of_all(calls.effects[first:]) <= self.growth_max:
            return False
        del calls.effects[first:]
        calls.is_spoiled = True
        return True

    def _pipeline(
        self, db: Database, calls: RequestScriptHost, commands: tuple[Words, ...]
    ) -> tuple[bytes, ...]:
        """Runs the first commands, at least one."""
        replies: list[bytes] = []
        work = nbytes = 0
        most = db.limits.effects_bytes
        for words in commands:
            effects = len(calls.effects)
            db.yield_points.position = len(replies)
            reply = running.run(db, words)
            if self._drops_effects(calls, effects):
                reply = reply_of(self.refusal)
            elif calls.nbytes + nbytes + len(reply) > most:
                del calls.effects[effects:]
                text = (
                    f"ERR the reply has more than {most >> 20} MiB: send this command in a "
                    "pipeline without scripts"
                )
                reply, calls.is_spoiled = error(text), True
            replies.append(reply)
            work += 1 + db.take_work()
            nbytes += len(reply)
            is_full = work >= PIPELINE_WORK_MAX or nbytes + calls.nbytes >= PIPELINE_BYTES_MAX
            if is_full or calls.is_spoiled:
                break
        self._context.redis_work += work
        return tuple(replies)
