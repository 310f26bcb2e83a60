"""Writes an imported run. Counts, lines and its timer are derived, never taken from the file."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import DEPLOYS, HISTORY, LARGE_RUNS, MESSAGE_ORDER, ROLLBACK_OUTCOMES
from cluster.primitives.runs import (
    blocking,
    event_listeners,
    flow_control,
    message_keys,
    rollbacks,
    rows,
    steps,
    tags,
)
from cluster.primitives.runs.functions import Function, function_key
from cluster.primitives.runs.moves import enlist, fence, has_cursors, save, settle_lane
from cluster.primitives.runs.record import DELAYED, HELD, LARGE, RAISED, READY, Run
from cluster.state.checksum import seal
from cluster.state.store import Table
from flo.wire.messages.run import bytes_of_origin
from flo.wire.messages.run_edits import EDITED, bytes_of_edited
from flo.wire.messages.run_memos import mark_as_ordered
from flo.wire.run_terms import (
    DATA_BYTES_MAX,
    HISTORY_MAX,
    NOTES_MAX,
    RUN_BYTES_MAX,
    STEPS_MAX,
    TIMELINE_MAX,
    UNDELIVERED,
    StepKind,
)

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from flo.wire.messages.export_runs import AssembledExportedRun

_TASKS_APART: Final = 1_000_000_000
"""New tasks get numbers far from those that workers of the exported cluster may still hold."""


def rebuild(context: Context, whole: AssembledExportedRun, run_key: bytes) -> bool:
    """Writes a run without a flaw whose key is free; false if its function cannot have it."""
    txn, head, run = context.txn, whole.head, _record_of(whole, run_key)
    full = function_key(run.namespace, run.function)
    function = context.functions.get(txn, full)
    if function is None:
        return False
    labels = tuple(sorted(set(head.labels)))
    # The demand of an ended run is not counted, but a retry needs it.
    counting = Function(b"", function.settings, b"") if run.has_ended else function
    run.by_engine = function.rules.engine
    if context.level >= LARGE_RUNS and not run.by_engine:
        run.size_class = LARGE if _is_large(whole) else RAISED
    run.demand = counting.add_demand(labels, head.asked_version, context.level)
    if not run.demand:
        return False
    context.functions.changed(full, function)
    context.last_id = max(context.last_id, whole.seq + _TASKS_APART)
    run.number = context.new_id().to_bytes(8, "big")
    fence(context, run)
    key = function.listed_key(run.number)
    txn.insert(Table.LISTED, key, seal(key, run.key))
    enlist(context, function, run)
    birth = (whole.input, labels, head.asked_version, head.parent, head.parent_function)
    rows.put_birth(txn, run, (*birth, *whole.origin))
    if whole.origin:
        tags.attach(run, whole.origin[1], context.level)
    if head.memo:
        run.is_ordered = context.level >= MESSAGE_ORDER and head.memo == mark_as_ordered(head.memo)
        rows.put(txn, run, rows.MEMO, (head.memo,))
    if run.has_ended or head.error:
        error = head.error.decode(errors="ignore").encode()
        rows.put(txn, run, rows.END, (head.output, head.outcome, error))
    _write_notes(context, run, whole)
    if not run.has_ended:
        event_listeners.add_cancellers(txn, run, function.rules, whole.input, labels)
        if flow_control.has_lanes(context, function.rules):
            flow_control.adopt(context, function, run, whole.input)
    _write_steps(context, run, whole)
    _write_messages(context, run, whole)
    if whole.message_keys and (run.steps or run.notes or run.messages):  # Else it has had none.
        message_keys.write(txn, run, whole.message_keys)
    steps.wake(context, run)
    steps.offer(context, run)
    if context.level >= DEPLOYS and not run.by_engine:
        blocking.adopt(context, run, whole.notes)
    if context.level >= ROLLBACK_OUTCOMES:
        run.rollback = rollbacks.outcome_of(txn, run)
    if run.is_unsettled:
        settle_lane(context, run)
    run.stored = run.row()  # An import is not announced.
    save(context, run)
    return True


def _is_large(whole: AssembledExportedRun) -> bool:
    sizes = [len(whole.input), *[len(step.output) for step in whole.steps]]
    return len(whole.steps) > STEPS_MAX or max(sizes) > DATA_BYTES_MAX or sum(sizes) > RUN_BYTES_MAX


def _record_of(whole: AssembledExportedRun, key: bytes) -> Run:
    head, run = whole.head, Run(key)
    run.namespace, run.function, run.holder = whole.namespace, whole.function, head.worker
    run.state = READY if head.state == HELD else head.state
    run.paused, run.suspect = bool(head.paused), bool(head.suspect)
    run.only_called, run.priority, run.version = bool(head.only_called), head.priority, head.version
    run.attempt, run.failures, run.least = head.attempt, head.failures, head.wakes_after
    run.created_ms, run.taken_ms, run.ended_ms = head.created_ms, head.taken_ms, head.ended_ms
    run.due_ms = head.until_ms if run.has_ended or run.state == DELAYED else 0
    run.run_end_ms = head.deadline_ms
    run.steps = len(whole.steps)
    run.nbytes, run.memo_bytes = len(whole.input) + bytes_of_origin(whole.origin), len(head.memo)
    return run


def _write_notes(context: Context, run: Run, whole: AssembledExportedRun) -> None:
    has_edits = context.level >= HISTORY and not run.by_engine
    kept = HISTORY_MAX if run.by_engine else TIMELINE_MAX if has_edits else NOTES_MAX
    for number, note in enumerate(whole.notes):
        if has_edits and note[0] == EDITED:
            run.nbytes += bytes_of_edited(note[1])
        elif number < len(whole.notes) - kept and not has_cursors(context, number, note[0]):
            continue
        rows.put(context.txn, run, rows.note_place(run.notes), note)
        run.notes += 1


def _write_steps(context: Context, run: Run, whole: AssembledExportedRun) -> None:
    """The ended steps keep their order, which is numbered anew, without gaps."""
    for _, number in sorted([(each.order, at) for at, each in enumerate(whole.steps)]):
        context.yield_points.step()
        stored = whole.steps[number]
        step = steps.Step(number, stored)
        run.nbytes += steps.bytes_of_step(stored)
        if step.status == steps.OPEN:
            step.order, step.detail = 0, b""
            steps.open_wait(context, run, step, pooled=bool(stored.pooled))
        else:
            run.order += 1
            step.order = run.order
            if step.kind == StepKind.POST and step.detail == UNDELIVERED:
                step.detail = b"unconfirmed: the run was exported before the receipt came"
            step.write(context.txn, run)
            if run.size_class == LARGE:
                steps.index_end(context.txn, run, number, step.kind, step.status)


def _write_messages(context: Context, run: Run, whole: AssembledExportedRun) -> None:
    """Those of an ordered run get no time, and all their names are held until it rests."""
    for number, (name, data) in enumerate(whole.messages, 1 << 62):
        if not steps.hand_over(context, run, name, data):
            at = number.to_bytes(8, "big") if run.is_ordered else b""
            steps.keep_message(context, run, name, data, at)
    if run.is_ordered and (names := [at[1:17] for at in rows.first_messages(context.txn, run)]):
        rows.put(context.txn, run, rows.DELIVERY, (context.stamp_ms, -1, b"", names))
