"""The handler of orders, which change a run from outside."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.levels import ROLLBACK_OUTCOMES
from cluster.primitives.runs import (
    blocking,
    clock,
    event_listeners,
    flow_control,
    lanes,
    refusals,
    rollbacks,
    rows,
    steps,
    stopping,
)
from cluster.primitives.runs.dropping import drop_failed_undos, drop_steps
from cluster.primitives.runs.moves import (
    enlist,
    fence,
    function_of,
    move,
    note,
    note_whole,
    save,
    withdraw,
)
from cluster.primitives.runs.record import (
    CANCELLED,
    COMPLETED,
    FAILED,
    HELD,
    OUTSIDE,
    PACED,
    READY,
    Run,
    find_run,
)
from cluster.primitives.stored_texts import NOTIFYING_CALLERS
from cluster.state.commands import ARGUMENTS_AT
from flo.wire.messages.run_edits import (
    EDITED,
    HEAD_BYTES_MAX,
    StepEdit,
    bytes_of_edited,
    encode_edited,
)
from flo.wire.messages.run_sagas import COMPENSATES, RUNNING, UNFINISHED, SagaAbortState
from flo.wire.phrases import STEP_PATCHED
from flo.wire.run_terms import (
    DATA_BYTES_MAX,
    NAME_BYTES_MAX,
    UNDELIVERED,
    RunControlAction,
    StepKind,
    StepStatus,
)

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.commands import Result


def order(context: Context, command: Fields) -> Result:
    namespace, run_id, what, number, data = command[ARGUMENTS_AT:]
    run = find_run(context.txn, namespace, run_id)
    if run is None:
        return refusals.no_run(run_id)
    run.cached = b""  # Whatever an order changes, a replay sees it.
    if what == RunControlAction.RETRY:
        return _retry(context, run, number)
    if what == RunControlAction.ROLL_BACK:
        if rollbacks.outcome_of(context.txn, run) != UNFINISHED:
            return 0, False, run.state
        return refuse_unsettled(context, run) or _reopen(context, run, None, rolls_back=True)
    if what in (RunControlAction.CANCEL, RunControlAction.FORCE_CANCEL):
        return _cancel(context, run, data, is_forced=what == RunControlAction.FORCE_CANCEL)
    if what == RunControlAction.PATCH:
        return _patch(context, run, number, data)
    if what == RunControlAction.EDIT:
        return _edit(context, run, number, data)
    if what == RunControlAction.DELETE:
        return _delete(context, run)
    if what == RunControlAction.RESUME and not run.paused and blocking.repeat_steps(context, run):
        note(context, run, b"resumed")
        save(context, run)
        return 0, True, run.state
    if what == RunControlAction.UNBLOCK or (
        what == RunControlAction.RESUME and run.blocked and not run.paused
    ):
        return _unblock(
            context, run, data[:NAME_BYTES_MAX] if what == RunControlAction.UNBLOCK else b""
        )
    if run.has_ended or run.paused == (what == RunControlAction.PAUSE):
        return 0, False, run.state
    function = function_of(context, run)
    withdraw(context, function, run)
    run.paused = not run.paused
    enlist(context, function, run)
    if run.paused:
        flow_control.step_aside(context, run)
    elif run.gate == OUTSIDE:
        flow_control.come_back(context, function, run)
    if run.blocked and not run.paused:
        blocking.unblock(context, run)
    note(context, run, b"paused" if run.paused else b"resumed")
    save(context, run)
    return 0, True, run.state


def _cancel(context: Context, run: Run, reason: bytes, *, is_forced: bool) -> Result:
    if run.has_ended:
        return 0, False, run.state
    error = reason or b"the run was cancelled"
    if is_forced:
        stopping.ask(context, run, CANCELLED, error)
    elif run.restarts:
        run.restarts = False
        save(context, run)
        return 0, True, run.state
    if context.level >= ROLLBACK_OUTCOMES and stopping.stop_of(context, run) is not None:
        if not is_forced and not rollbacks.is_stuck(context.txn, run, context.stamp_ms):
            return 0, False, run.state
        run.rollback = RUNNING  # It may have begun at a lower level.
    note(context, run, b"cancelled", reason)
    stopping.stop(context, run, CANCELLED, error)
    return 0, True, run.state


def _unblock(context: Context, run: Run, worker: bytes) -> Result:
    if not run.blocked or run.paused:
        return 0, False, run.state
    blocking.unblock(context, run, worker)
    save(context, run)
    return 0, True, run.state


def refuse_unsettled(context: Context, run: Run) -> Result | None:
    if not run.has_ended:
        return refusals.not_now(run, b"cancel it first, or wait for its end")
    if run.callers:
        return refusals.not_now(run, NOTIFYING_CALLERS.at(context.level))
    return None


def _delete(context: Context, run: Run) -> Result:
    refusal = refuse_unsettled(context, run)
    if refusal is not None:
        return refusal
    clock.remove(context, run)
    return 0, True, run.state


def _retry(context: Context, run: Run, first: int | None) -> Result:
    refusal = refuse_unsettled(context, run)
    if refusal is not None:
        return refusal
    if run.state == COMPLETED and first is None:
        return refusals.not_now(run, b"name the step from which it shall run again, 0 for all")
    if first and first >= run.steps:
        return refusals.no_step(run)
    run.restarts = (
        context.level >= ROLLBACK_OUTCOMES
        and (
            stopping.memo_of(context, run) == COMPENSATES
            or stopping.stop_of(context, run) is not None
        )
        and rollbacks.outcome_of(context.txn, run) == UNFINISHED
    )
    return _reopen(context, run, first, rolls_back=run.restarts)


def _reopen(context: Context, run: Run, first: int | None, *, rolls_back: bool) -> Result:
    """Makes an ended run ready: for its code, or for the rest of its rollback."""
    txn, function = context.txn, function_of(context, run)
    birth = rows.need(txn, run, rows.BIRTH)
    data = rows.input_of(txn, run, birth)
    labels, version = birth[rows.BIRTH_LABELS_AT], birth[rows.BIRTH_VERSION_AT]
    demand = function.add_demand(labels, version, context.level)
    if not demand:
        return refusals.TOO_MANY_DEMANDS
    run.demand = demand
    output, _, error = rows.need(txn, run, rows.END)
    if rolls_back:
        drop_failed_undos(context, run)
        state = FAILED if run.state == COMPLETED else run.state  # No stop ends as completed.
        stopping.add_rollback(context, run, SagaAbortState(state, True, error))
    else:
        stopping.forget(context, run)
        drop_steps(context, run, run.steps if first is None else first)
    note(context, run, b"retried", error or output)
    rows.delete(txn, run, rows.END)
    rows.delete(txn, run, rows.MESSAGE_KEYS)  # Dropped steps need their messages again.
    fence(context, run)
    make_ready(context, run, data, labels, rolls_back=rolls_back)
    return 0, True, run.state


def make_ready(
    context: Context, run: Run, data: bytes, labels: tuple[bytes, ...], *, rolls_back: bool
) -> None:
    """Gives an ended run a new deadline and a place in line, and saves it."""
    txn, function = context.txn, function_of(context, run)
    run_ms = 0 if rolls_back else function.settings.run_ms
    run.run_end_ms = context.stamp_ms + run_ms if run_ms else 0
    run.failures, run.ended_ms, run.only_called = 0, 0, False
    if not rolls_back:
        event_listeners.add_cancellers(txn, run, function.rules, data, labels)
    if flow_control.has_lanes(context, function.rules):
        run.lane, run.gate = lanes.key_of(function, data), PACED
        if run.attempt:
            flow_control.count_retry(context, run)
        flow_control.advance(context, run)
    else:
        move(context, run, READY)
    save(context, run)


def _edit(context: Context, run: Run, number: int | None, data: bytes) -> Result:
    if run.by_engine:
        return refusals.NO_EDITS
    head, newline, output = data.partition(b"\n")
    if not newline or len(head) > HEAD_BYTES_MAX:
        return refusals.NO_HEAD
    return _patch(context, run, number, output, head)


def _patch(
    context: Context, run: Run, number: int | None, output: bytes, head: bytes | None = None
) -> Result:
    """With a head it is an edit."""
    if run.state == HELD:
        return refusals.not_now(run, b"pause it, and wait for the end of its task")
    if number is None or number >= run.steps:
        return refusals.no_step(run)
    step = steps.read_step(context.txn, run, number)
    if step.status in (StepStatus.DROPPED, StepStatus.ABANDONED):
        return refusals.out_of_range(b"the run no longer uses step %d: name another one" % number)
    edited, kept = b"", 0
    if head is not None:
        former = step.output[:DATA_BYTES_MAX]  # A longer note could not be imported.
        edited = encode_edited(StepEdit(number, step.status, step.ended_ms, head, former))
        kept = bytes_of_edited(edited)
    error = refusals.excess(run, kept + len(output) - len(step.output))
    if error:
        return refusals.out_of_range(error)
    if edited:
        note_whole(context, run, EDITED, edited)
        run.nbytes += kept
    else:
        note(context, run, b"patched", STEP_PATCHED % number + step.output)
    step.set_output(run, output)
    if step.status == steps.OPEN:
        steps.end_wait(context, run, step, steps.DONE)
    else:
        step.status = steps.DONE
        if step.kind == StepKind.POST and step.detail == UNDELIVERED:
            step.detail = b""
        step.write(context.txn, run)
    run.unseen += steps.URGENT
    steps.wake(context, run)
    if run.blocked:
        blocking.unblock(context, run)
    save(context, run)
    return 0, True, run.state
