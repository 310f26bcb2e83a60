"""Runs that exceed a limit. From level 20 on, one with compensations is stopped and rolled back.

Its task may go on for a little, as after a cancel, since running steps may need an undo. The steps
of the rollback have room of their own.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.levels import ROLLBACK_ROOM
from cluster.primitives.runs import refusals, stopping
from cluster.primitives.runs.ending import abort
from cluster.primitives.runs.layouts import NEW_STEP_ID_AT, NEW_STEP_OUTPUT_AT
from cluster.primitives.runs.moves import save
from cluster.primitives.runs.record import FAILED, HELD, Run
from cluster.primitives.runs.steps import bytes_of_step
from flo.wire import run_terms as terms
from flo.wire.limits import cut_text
from flo.wire.messages.run_memos import split_memo
from flo.wire.messages.run_sagas import (
    COMPENSATES,
    HAS_UNDOS,
    ROLLBACK,
    ROLLBACK_BYTES,
    ROLLED_BACK,
    UNDO,
    WIND_DOWN_BYTES,
    WIND_DOWN_STEPS,
    decode_stop,
    steps_with_rollback,
)

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.rows import Row


def is_saga(context: Context, run: Run, new_memo: bytes | None = None) -> bool:
    """Whether it is rolled back at a limit. `new_memo` is that of a report."""
    if context.level < ROLLBACK_ROOM or run.by_engine:
        return False
    memos = [stopping.memo_of(context, run), split_memo(new_memo or b"")[1]]
    return any(it in (COMPENSATES, HAS_UNDOS) or decode_stop(it) is not None for it in memos)


def shortened(new: tuple[Row, ...]) -> tuple[Row, ...]:
    """Beyond a limit, the errors of undos are cut."""
    return tuple(
        [_shortened(step) if step[NEW_STEP_ID_AT].startswith(UNDO) else step for step in new]
    )


def _shortened(step: Row) -> Row:
    error = cut_text(step[NEW_STEP_OUTPUT_AT], terms.SHORT_ERROR_BYTES_MAX)
    return (*step[:NEW_STEP_OUTPUT_AT], error, *step[NEW_STEP_OUTPUT_AT + 1 :])


def has_room(run: Run, new: tuple[Row, ...]) -> bool:
    """Whether a saga can take these steps at all."""
    nbytes = run.nbytes + sum([bytes_of_step(step) for step in new])
    return (
        run.steps + len(new) <= steps_with_rollback(refusals.steps_max_of(run))
        and nbytes <= refusals.bytes_max_of(run) + ROLLBACK_BYTES
    )


def is_of_rollback(new: tuple[Row, ...]) -> bool:
    return any(
        step[NEW_STEP_ID_AT] in (ROLLBACK, ROLLED_BACK) or step[NEW_STEP_ID_AT].startswith(UNDO)
        for step in new
    )


def may_wind_down(run: Run, nbytes: int = 0) -> bool:
    """Whether the run would be over its limit of steps or bytes, but by little."""
    steps = run.steps - refusals.steps_max_of(run)
    over = run.nbytes + nbytes - refusals.bytes_max_of(run)
    is_near = steps <= WIND_DOWN_STEPS and over <= WIND_DOWN_BYTES
    return is_near and (steps > 0 or over > 0) and run.waits <= terms.WAITS_MAX


def fail(context: Context, run: Run, error: bytes) -> None:
    """For a run that has no room for a post. Saves it."""
    if not is_saga(context, run):
        abort(context, run, FAILED, error)
        return
    asked = stopping.ask(context, run, FAILED, error)
    if asked is not None and run.state != HELD:
        stopping.begin(context, run, asked)
    save(context, run)
