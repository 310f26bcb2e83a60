"""Blocked runs, which no worker could replay so far.

Such a run is delayed, and has a row `blocked line + position -> id` in LINES. Each block gives it
a new position, so a worker that follows the line misses no run that another one held meanwhile.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import OPERATOR_WAITS
from cluster.primitives.runs import flow_control, rows, steps
from cluster.primitives.runs.moves import (
    FAVOURED_LINES_MAX,
    enlist,
    function_of,
    move,
    note,
    withdraw,
)
from cluster.primitives.runs.record import DELAYED, HELD, INSIDE, READY, Run
from flo.wire.run_terms import BLOCKED, BLOCKED_MS_MAX, REASON_BYTES_MAX, StepKind

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context

_FAVOURED_MS: Final = 3000
"""How long an unblocked run waits for the worker that has asked for it."""
_STEP: Final = int(StepKind.STEP)
_ENDS_A_BLOCK: Final = (b"failed", b"lost", b"retried")


def block(context: Context, run: Run, reason: bytes, least_ms: int) -> None:
    """Delays a released run for as long as it has been blocked, within limits."""
    reason = reason[:REASON_BYTES_MAX].decode(errors="ignore").encode() or BLOCKED
    blocked_ms = context.stamp_ms - _note(context, run, reason)
    pause_ms = min(max(blocked_ms, least_ms, 1), BLOCKED_MS_MAX)
    move(context, run, DELAYED, context.stamp_ms + pause_ms)
    run.suspect = False  # Only now: it has selected the line that the run has just left.
    _enter(context, run, reason)


def _note(context: Context, run: Run, reason: bytes) -> int:
    """Tries between which nothing has happened share one note. Returns its time."""
    txn = context.txn
    if run.notes:
        place = rows.note_place(run.notes - 1)
        last = rows.get(txn, run, place)
        if last is not None and last[0] == BLOCKED:
            since_ms: int = last[2]
            if not run.steps or steps.read_step(txn, run, run.steps - 1).began_ms <= since_ms:
                rows.put(txn, run, place, (BLOCKED, reason, since_ms))
                return since_ms
    note(context, run, BLOCKED, reason)
    return context.stamp_ms


def _enter(context: Context, run: Run, reason: bytes) -> None:
    function = function_of(context, run)
    withdraw(context, function, run)
    run.blocked, run.position = reason, context.new_id()
    if run.rollback:
        context.hints.add(run)
    enlist(context, function, run)


def unblock(context: Context, run: Run, worker: bytes = b"") -> None:
    """Makes a blocked run ready: at first only for `worker`, if one is named."""
    if run.gate not in (0, INSIDE):
        flow_control.advance(context, run)
        return
    function = move(context, run, READY)
    if worker and len(function.lines) < FAVOURED_LINES_MAX:
        withdraw(context, function, run)
        run.favourite, run.due_ms = worker, context.stamp_ms + _FAVOURED_MS
        enlist(context, function, run)


def repeat_steps(context: Context, run: Run) -> bool:
    """Abandons the open steps with which a run waits for an operator, so that its next task does
    their work again. Returns whether it had any."""
    if not run.waits or run.state == HELD or run.by_engine or context.level < OPERATOR_WAITS:
        return False
    txn = context.txn
    numbers = [rows.step_of(place) for place, _ in rows.scan(txn, run, rows.WAIT)]
    found = [number for number in numbers if steps.read_step(txn, run, number).kind == _STEP]
    if found:
        steps.abandon(context, run, tuple(found))
        run.unseen += steps.URGENT
        steps.wake(context, run)
        if run.blocked:
            unblock(context, run)
    return bool(found)


def adopt(context: Context, run: Run, notes: Sequence[rows.Row]) -> None:
    """Blocks an imported run again. Its notes tell why it is delayed."""
    if run.state == DELAYED and run.due_ms > run.created_ms:
        for each in reversed(notes):
            if each[rows.NOTE_KIND_AT] == BLOCKED:
                _enter(context, run, each[rows.NOTE_DETAIL_AT][:REASON_BYTES_MAX] or BLOCKED)
            if each[rows.NOTE_KIND_AT] == BLOCKED or each[rows.NOTE_KIND_AT] in _ENDS_A_BLOCK:
                return
