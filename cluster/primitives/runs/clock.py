"""What the one timer of a run does."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import EXCUSED_LEASES, FROZEN_LEASES
from cluster.primitives.runs import (
    flow_control,
    options,
    output,
    pushed,
    rows,
    stopped_code,
    stopping,
    tags,
)
from cluster.primitives.runs.announcing import announce_removal
from cluster.primitives.runs.ending import answer_callers, count_failure, finish
from cluster.primitives.runs.functions import function_key
from cluster.primitives.runs.layouts import FORGET
from cluster.primitives.runs.moves import (
    CHANGED,
    enlist,
    fence,
    function_of,
    lease,
    move,
    save,
    withdraw,
)
from cluster.primitives.runs.record import (
    DELAYED,
    HELD,
    INSIDE,
    LATE_LEASE,
    LATE_WORK,
    READY,
    RUN_TIMER,
    TIMED_OUT,
    Run,
    read_run,
)
from cluster.primitives.runs.refusals import shown
from cluster.primitives.runs.starting import forget_if_unused
from cluster.primitives.runs.taking import give_back
from cluster.primitives.runs.wait_timeouts import end_due
from cluster.primitives.stored_texts import LEASE_LOST
from cluster.state.checksum import corrupt
from cluster.state.store import Table
from flo.wire.messages.engine_terms import NAME_MARK, marked
from flo.wire.run_terms import NOTES_MAX, TASK_OVER

if TYPE_CHECKING:
    from cluster.primitives.context import Context

_GRACE_MS: Final = 1000
"""The second step for a task without a lease."""
_RUN_OVER: Final = b"the run did not end within the longest time that its function allows"


def run_due(context: Context, key: bytes) -> None:
    run = read_run(context.txn, key)
    if run is None:
        raise corrupt(Table.RUNS, key, "a timer refers to a missing run")
    run.at_ms = 0
    now_ms, before = context.stamp_ms, (run.state, run.order)
    if run.has_ended:
        if not run.callers:
            remove(context, run)
            return
        answer_callers(context, run)
    elif run.waits and context.posts.room <= 0:
        pass  # The timer stays due, for an entry with capacity.
    elif run.state != HELD and 0 < run.run_end_ms <= now_ms:
        stopping.stop(context, run, TIMED_OUT, _RUN_OVER)
        return
    else:
        end_due(context, run)
        if run.state == HELD:
            _look_at_task(context, run)
        elif run.queue:
            if 0 < run.due_ms <= now_ms:
                _open_to_all(context, run)
        elif run.state == DELAYED and run.due_ms <= now_ms:
            if run.gate in (0, INSIDE):
                move(context, run, READY)
            elif run.due_ms:
                flow_control.advance(context, run)
        elif run.state == READY and 0 < run.due_ms <= now_ms:
            _open_to_all(context, run)
    save(context, run, is_news=before != (run.state, run.order))


def _open_to_all(context: Context, run: Run) -> None:
    """Ends the wait of a ready run for its favourite worker."""
    function = function_of(context, run)
    withdraw(context, function, run)
    run.due_ms = 0
    enlist(context, function, run)


def _look_at_task(context: Context, run: Run) -> None:
    """Takes a run from its worker in two steps. The second counts from the entry that made the
    first, so an outage or a jump of the clock leaves a living worker time to show itself."""
    now_ms = context.stamp_ms
    if 0 < run.run_end_ms <= now_ms:
        stopping.ask(context, run, TIMED_OUT, _RUN_OVER)
    is_due = 0 < run.due_ms <= now_ms
    # Only an engine that shows itself has spent the task's time on an endpoint.
    is_over = 0 < run.task_end_ms <= now_ms
    is_overtime = 0 < run.run_end_ms <= now_ms or (
        is_over and not pushed.may_be_stranded(context, run)
    )
    if run.late:
        is_kept = run.late == LATE_LEASE and context.level >= FROZEN_LEASES
        if is_due and is_kept and context.freeze.excuses(context.level, run.due_ms - run.lease_ms):
            lease(context, run, run.lease_ms)
        elif is_due:
            _take_back(context, run)
    elif is_due or is_over or is_overtime:
        run.late = LATE_WORK if is_overtime else LATE_LEASE
        run.due_ms = now_ms + (run.lease_ms // 4 if run.lease_ms else _GRACE_MS)


def _take_back(context: Context, run: Run) -> None:
    is_past_deadline = 0 < run.run_end_ms <= context.stamp_ms
    if is_past_deadline:
        stopped_code.keep_place(context, run)
    elif _excuse(context, run):
        give_back(context, run)
        return
    fence(context, run)
    run.favourite = b""
    if is_past_deadline:
        finish(context, run, TIMED_OUT, _RUN_OVER)
        return
    lost = LEASE_LOST.at(context.level, worker=shown(run.holder).decode(), ms=run.lease_ms)
    error = TASK_OVER if run.late == LATE_WORK else lost
    left = count_failure(context, run, b"lost", error)
    if _has_lost_too_many(context, run):
        left = 0
    stop = stopping.stop_of(context, run)
    if stop is None and not left:
        stop = stopping.ask(context, run, TIMED_OUT, error)
    run.suspect = run.late == LATE_LEASE and (run.by_engine or left == 1 or run.failures > 1)
    if stop is not None and not stop.has_begun:
        stopping.begin(context, run, stop)
    elif left:
        move(context, run, READY)
    else:
        finish(context, run, TIMED_OUT if stop is None else stop.state, error)
    flow_control.step_aside(context, run)


def _excuse(context: Context, run: Run) -> bool:
    """Whether the lost task costs no attempt. A run of the engine becomes a suspect instead, so
    the next crash shows whether it is to blame."""
    is_lost = run.late == LATE_LEASE
    # After a freeze the lease was renewed once more, and each of its steps may have been late.
    leased_ms = run.lease_ms * (3 if context.level >= FROZEN_LEASES else 1)
    if context.freeze.excuses(context.level, run.due_ms - leased_ms if is_lost else run.taken_ms):
        return True
    if is_lost and run.by_engine and not run.suspect and context.level >= EXCUSED_LEASES:
        run.suspect = True
        return True
    return is_lost and pushed.excuse(context, run)


def _has_lost_too_many(context: Context, run: Run) -> bool:
    """Each lost lease may be a crash that this run has caused, and that has interrupted others."""
    most = options.option(context, function_of(context, run), options.LOST_LEASES_MAX)
    if not 0 < most <= min(run.failures, run.notes, NOTES_MAX):
        return False
    for number in range(run.notes - most, run.notes):
        row = rows.get(context.txn, run, rows.note_place(number))
        if row is None or row[rows.NOTE_KIND_AT] != b"lost":
            return False
    return True


def remove(context: Context, run: Run) -> None:
    """Removes an ended run that has no callers."""
    txn, function = context.txn, function_of(context, run)
    if run.at_ms:
        context.timers.remove(txn, run.at_ms, RUN_TIMER, run.key)
    if run.namespace not in context.quiet:
        announce_removal(context, run)
    withdraw(context, function, run)
    txn.delete(Table.RUNS, run.key)
    txn.delete(Table.LISTED, function.listed_key(run.number))
    if run.tags:
        tags.unindex(txn, function, run)
    if run.by_engine:
        name = marked(rows.need(txn, run, rows.BIRTH)[rows.BIRTH_LABELS_AT], NAME_MARK)
        if name is not None:
            context.posts.add(context, (FORGET, run.namespace, name, run.id))
    if run.steps or run.notes or run.messages or run.size_class:
        context.garbage.add(txn, Table.RUN_ROWS, run.number)
    else:
        for place in (rows.BIRTH, rows.MEMO, rows.END):
            rows.delete(txn, run, place)
    output.remove(context, run)
    forget_if_unused(context, function_key(run.namespace, run.function), function)
    if context.listening:
        context.touch(CHANGED + run.id, 1)
