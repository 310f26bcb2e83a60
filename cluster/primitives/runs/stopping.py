"""Cancels and timeouts. A run whose memo asks for it is rolled back by a worker before it ends."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import DEPLOYS, ROLLBACK_OUTCOMES, ROLLBACK_ROOM, WITHDRAWN_CALLS
from cluster.primitives.runs import event_listeners, flow_control, refusals, rows, steps
from cluster.primitives.runs.ending import abort, finish
from cluster.primitives.runs.layouts import WITHDRAW
from cluster.primitives.runs.moves import enlist, function_of, move, save, withdraw
from cluster.primitives.runs.record import FAILED, HELD, INSIDE, OUTSIDE, READY, WAITING, Run
from flo.wire.messages.run_memos import MARKS_BYTES_MAX, join_memo, split_memo
from flo.wire.messages.run_sagas import (
    COMPENSATES,
    FINISHED,
    HAS_UNDOS,
    ROLLBACK,
    ROLLED_BACK,
    RUNNING,
    SagaAbortState,
    decode_stop,
    encode_stop,
)
from flo.wire.run_terms import TEXT_BYTES_MAX, StepKind, StepStatus

if TYPE_CHECKING:
    from cluster.primitives.context import Context

_VALUE: Final = int(StepKind.VALUE)
_CUT: Final = int(StepStatus.CUT)


def memo_of(context: Context, run: Run) -> bytes:
    """The part that is not marks."""
    if not run.memo_bytes or run.by_engine or context.level < DEPLOYS:
        return b""
    return split_memo(rows.need(context.txn, run, rows.MEMO)[rows.MEMO_DATA_AT])[1]


def set_memo(context: Context, run: Run, rest: bytes) -> None:
    """Replaces the part of the memo that is not marks."""
    marks = split_memo((rows.get(context.txn, run, rows.MEMO) or (b"",))[rows.MEMO_DATA_AT])[0]
    memo = join_memo(marks[:MARKS_BYTES_MAX], rest)
    rows.put(context.txn, run, rows.MEMO, (memo,))
    run.memo_bytes = len(memo)


def stop_of(context: Context, run: Run) -> SagaAbortState | None:
    """None unless the run was stopped, and ends after its rollback."""
    memo = memo_of(context, run)
    return decode_stop(memo) if memo else None


def ask(context: Context, run: Run, state: int, error: bytes) -> SagaAbortState | None:
    """Marks a run as stopped, if it has compensations and was not stopped before."""
    memo = memo_of(context, run)
    if memo != COMPENSATES and (memo != HAS_UNDOS or state != FAILED):
        return None
    asked = SagaAbortState(state, False, error[:TEXT_BYTES_MAX])
    set_memo(context, run, encode_stop(asked))
    run.run_end_ms = 0
    if context.level >= ROLLBACK_OUTCOMES:
        run.rollback = run.rollback or RUNNING
    if run.listens:
        event_listeners.remove_cancellers(context.txn, run)
    if run.paused:
        function = function_of(context, run)
        withdraw(context, function, run)
        run.paused = False
        enlist(context, function, run)
    return asked


def stop(context: Context, run: Run, state: int, error: bytes) -> None:
    """Ends a run in this state, after its rollback if it has one, and saves it. A run that was
    stopped before ends at once."""
    asked = ask(context, run, state, error)
    if asked is None:
        abort(context, run, state, error)
        return
    if run.state != HELD:
        begin(context, run, asked)
    save(context, run)


def begin(context: Context, run: Run, asked: SagaAbortState) -> None:
    """Makes a stopped run ready for its rollback, or has it wait for the answers of its children
    first. It has no task, or its task is over."""
    steps.return_unseen(context, run)
    has_no_room = bool(refusals.excess(run, steps.bytes_of_step(_first_step(asked)), steps=1))
    is_over = run.rollback == FINISHED if run.rollback else _is_rolled_back(context, run)
    if (has_no_room and context.level < ROLLBACK_ROOM) or is_over:
        finish(context, run, asked.state, asked.error)
        return
    for step in steps.open_steps(context.txn, run):
        if step.kind != steps.CALL or not step.child or context.level < WITHDRAWN_CALLS:
            steps.end_wait(context, run, step, _CUT)
    add_rollback(context, run, asked)
    run.failures, run.cached = 0, b""
    if run.waits:
        withdraw_calls(context, run)
        move(context, run, WAITING)
        flow_control.stop_asking(context, run)
    elif run.gate == OUTSIDE:
        flow_control.advance(context, run)
    elif run.gate in (0, INSIDE):
        move(context, run, READY)


def _first_step(asked: SagaAbortState) -> rows.Row:
    return ROLLBACK, b"rollback", _VALUE, steps.DONE, asked.error, None, b"", False


def add_rollback(context: Context, run: Run, asked: SagaAbortState) -> None:
    """Makes any worker that takes the run execute its undos."""
    steps.add_step(context, run, _first_step(asked))
    set_memo(context, run, encode_stop(SagaAbortState(asked.state, True, asked.error)))


def withdraw_calls(context: Context, run: Run) -> None:
    """Leaves the children of a stopped run, which then wakes only when all have answered. One that
    has completed meanwhile may need an undo."""
    for step in steps.open_steps(context.txn, run):
        if step.kind == steps.CALL and step.child:
            post = (WITHDRAW, run.namespace, step.child, run.id, step.number)
            context.posts.add(context, post, can_wait=True)
    run.unseen, run.least = 0, steps.URGENT * run.waits


def begin_if_asked(context: Context, run: Run) -> None:
    """For a run whose task is over, and may have been stopped during it."""
    asked = stop_of(context, run)
    if asked is not None and not asked.has_begun:
        begin(context, run, asked)


def forget(context: Context, run: Run) -> None:
    """For a retry, after which the run can be stopped again."""
    run.rollback, run.restarts = 0, False
    memo = memo_of(context, run)
    if memo == COMPENSATES or decode_stop(memo) is not None:
        set_memo(context, run, b"" if _is_rolled_back(context, run) else COMPENSATES)


def _is_rolled_back(context: Context, run: Run) -> bool:
    return run.steps > 0 and steps.read_step(context.txn, run, run.steps - 1).id == ROLLED_BACK
