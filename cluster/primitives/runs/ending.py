"""The end of a run, and how its callers hear of it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import UNREAD_INPUT
from cluster.primitives.runs import (
    event_listeners,
    flow_control,
    options,
    rollbacks,
    rows,
    stopped_code,
)
from cluster.primitives.runs.hints import FAILURES_MIN
from cluster.primitives.runs.layouts import ANSWER
from cluster.primitives.runs.moves import ENDED, fence, function_of, move, note, save
from cluster.primitives.runs.record import COMPLETED, FAILED, HELD, TIMED_OUT, Run
from cluster.primitives.runs.refusals import shown, state_name
from cluster.primitives.runs.steps import DONE, end_first_wait, return_unseen
from flo.wire.messages.run_ids import ID_BYTES
from flo.wire.messages.run_sagas import RUNNING, UNFINISHED
from flo.wire.run_terms import TEXT_BYTES_MAX, StepStatus

if TYPE_CHECKING:
    from cluster.primitives.context import Context

_SUCCESS: Final = b"success"
_HINTS_MAX: Final = 1024
_STEP_FAILED: Final = int(StepStatus.FAILED)
_CUT: Final = int(StepStatus.CUT)


def finish(context: Context, run: Run, state: int, output: bytes, outcome: bytes = b"") -> None:
    """Ends a run with a result or an error. It leaves its children, and answers its callers."""
    while run.waits:
        end_first_wait(context, run, _CUT)
    function = move(context, run, state)
    function.remove_demand(run.demand)
    context.ends.add(run.namespace, run.function, state)
    if run.gate:
        flow_control.leave(context, function, run)
        run.owes = 0
    if run.listens:
        event_listeners.remove_cancellers(context.txn, run)
    keep_ms = function.settings.keep_ms
    if keep_ms and state in (FAILED, TIMED_OUT):
        keep_ms = max(keep_ms, options.option(context, function, options.KEEP_FAILED_MS))
    run.ended_ms, run.due_ms = context.stamp_ms, context.stamp_ms + keep_ms if keep_ms else 0
    run.paused = run.suspect = False
    run.cached = b""
    if run.rollback == RUNNING or (run.rollback and rollbacks.not_undone(context.txn, run)):
        run.rollback, run.restarts = UNFINISHED, False
        context.hints.add(run)
    if run.messages and not run.by_engine and context.level >= UNREAD_INPUT:
        name, _ = rows.need(context.txn, run, rows.first(context.txn, run, rows.MESSAGE))
        text = b"messages left at the run's end: %d, such as %b" % (run.messages, shown(name))
        note(context, run, b"unread", text)
    if state == COMPLETED:
        rows.put(context.txn, run, rows.END, (output, outcome or _SUCCESS, b""))
    else:
        _keep_error(context, run, output)
    answer_callers(context, run)
    if context.listening:
        context.touch(ENDED + run.id, 1)


def abort(context: Context, run: Run, state: int, error: bytes) -> None:
    """Ends a run against the will of its holder, and saves it."""
    if run.state != HELD:
        return_unseen(context, run)
    stopped_code.keep_place(context, run)
    fence(context, run)
    finish(context, run, state, error)
    save(context, run)


def count_failure(context: Context, run: Run, kind: bytes, error: bytes) -> int:
    """Notes a failed task, and returns the attempts that are left."""
    run.failures += 1
    if run.failures >= FAILURES_MIN:
        context.hints.add(run)
    flow_control.count_retry(context, run)
    note(context, run, kind, error)
    _keep_error(context, run, error)
    return max(0, function_of(context, run).settings.attempts - run.failures)


def _keep_error(context: Context, run: Run, error: bytes) -> None:
    text = error[:TEXT_BYTES_MAX].decode(errors="ignore").encode()
    rows.put(context.txn, run, rows.END, (b"", b"", text))


def add_caller(context: Context, run: Run, caller: bytes, step: int) -> None:
    """Has a wait end with this run, which may have ended already."""
    place = rows.caller_place(caller, step)
    if caller == run.id:
        refuse_caller(context, run.namespace, run.id, (caller, step), b"a run cannot call itself")
    elif not run.callers or rows.get(context.txn, run, place) is None:
        rows.insert(context.txn, run, place, ())
        run.callers += 1
        hints = context.posts.callers
        if len(hints) >= _HINTS_MAX:
            hints.clear()
        hints[run.number] = place
        if run.has_ended:
            answer_callers(context, run)


def answer_callers(context: Context, run: Run) -> None:
    """Answers as many callers as the entry has capacity for. The run's timer continues with the
    rest."""
    if not run.callers or context.posts.room <= 0:
        return
    end = end_of(context, run)
    while run.callers and context.posts.room > 0:
        place = _take_caller(context, run)
        answer = (ANSWER, run.namespace, place[1 : 1 + ID_BYTES], rows.step_of(place), run.id, *end)
        context.posts.add(context, answer)


def end_of(context: Context, run: Run) -> tuple[int, bytes, bytes]:
    """Status, output and detail of the ANSWER of an ended run."""
    output, outcome, error = rows.need(context.txn, run, rows.END)
    if run.state == COMPLETED:
        return DONE, output, outcome
    return _STEP_FAILED, error, state_name(run.state)


def _take_caller(context: Context, run: Run) -> bytes:
    """Removes the first caller, and returns its place."""
    run.callers -= 1
    place = context.posts.callers.pop(run.number, b"")
    if run.callers or not place or not rows.delete(context.txn, run, place):
        place = rows.first(context.txn, run, rows.CALLER)
        rows.delete(context.txn, run, place)
    return place


def refuse_caller(
    context: Context, namespace: bytes, child: bytes, wait: tuple[bytes, int], error: object
) -> None:
    """Ends the wait of a caller whose child does not exist."""
    context.posts.add(context, (ANSWER, namespace, *wait, child, _STEP_FAILED, error, b"refused"))
