"""A run that continues as new: it keeps its id, origin, callers, deadline and messages."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import FLOW_CONTROL, UNREAD_INPUT, WRITE_RECEIPTS
from cluster.primitives.runs import event_listeners, flow_control, lanes, refusals, rows, steps
from cluster.primitives.runs.ending import finish
from cluster.primitives.runs.moves import enlarge, function_of, move, note
from cluster.primitives.runs.receipts import last_rejection
from cluster.primitives.runs.record import FAILED, LARGE, PACED, PAID, RAISED, READY, Run
from flo.wire.messages.run import bytes_of_origin
from flo.wire.run_terms import DATA_BYTES_MAX, EVENT_CURSORS, NOTES_MAX, REJECTED, SKIPPED

if TYPE_CHECKING:
    from cluster.primitives.context import Context

_SKIPPED_KEPT: Final = 10


def continue_as_new(context: Context, run: Run, data: bytes, notes: rows.Row) -> None:
    """Makes a held run ready with this input, and without steps, notes and memo."""
    txn, function = context.txn, function_of(context, run)
    if len(data) > DATA_BYTES_MAX and (error := refusals.of_large_input(function, data)):
        finish(context, run, FAILED, error)
        return
    while run.waits:
        steps.end_first_wait(context, run, steps.ABANDONED)
    birth = reset(context, run, data, b"", notes)
    if len(data) > DATA_BYTES_MAX:
        enlarge(context, run)
    if run.listens:
        event_listeners.remove_cancellers(txn, run)
    event_listeners.add_cancellers(txn, run, function.rules, data, birth[rows.BIRTH_LABELS_AT])
    lane = lanes.key_of(function, data) if run.gate else run.lane
    actor = flow_control.actor_of(context, function, run) if run.gate else b""
    if run.gate and context.level >= FLOW_CONTROL:
        run.owes = PAID  # For the throttle, a run begins once.
    if lane == run.lane and actor == run.actor:
        move(context, run, READY)
    else:
        flow_control.leave(context, function, run)
        run.lane, run.gate = lane, PACED
        flow_control.advance(context, run)


def reset(context: Context, run: Run, data: bytes, cause: bytes, notes: rows.Row = ()) -> rows.Row:
    """Begins a round, and returns the former row BIRTH. `notes` are those of the last report."""
    txn = context.txn
    rejection = last_rejection(context, run) if context.level >= WRITE_RECEIPTS else b""
    kept: list[rows.Row] = [(b"continued", cause, 0)]
    if context.level >= UNREAD_INPUT:
        places = [rows.note_place(at) for at in range(max(0, run.notes - NOTES_MAX), run.notes)]
        latest = [rows.get(txn, run, place) for place in places]
        kept = [it for it in notes if it[rows.NOTE_KIND_AT] == EVENT_CURSORS][:1] + kept
        kept += [it for it in latest if it and it[rows.NOTE_KIND_AT] == SKIPPED][-_SKIPPED_KEPT:]
        rows.delete(txn, run, rows.UNSEEN)
    _forget(context, run)
    birth = rows.need(txn, run, rows.BIRTH)
    rows.put_birth(txn, run, (data, *birth[rows.BIRTH_LABELS_AT :]))
    run.nbytes = len(data) + bytes_kept(context, run, birth)
    # Workers seed their random numbers with this time, so it must differ from the former one.
    run.created_ms = max(context.stamp_ms, run.created_ms + 1)
    run.attempt = run.failures = run.taken_ms = run.unseen = run.least = 0
    run.suspect = False
    for kind, detail, _ in kept:
        note(context, run, kind, detail)
    if rejection:
        note(context, run, REJECTED, rejection)
    return birth


def bytes_kept(context: Context, run: Run, birth: rows.Row) -> int:
    unread = rows.scan(context.txn, run, rows.MESSAGE) if run.messages else iter(())
    sizes = [len(row[rows.MESSAGE_DATA_AT]) for _, row in unread]
    return bytes_of_origin(birth[rows.ORIGIN_AT :]) + sum(sizes)


def _forget(context: Context, run: Run) -> None:
    places = [rows.step_place(number) for number in range(run.steps)]
    if run.notes == 1:  # Saves most runs a scan.
        places.append(rows.note_place(0))
    elif run.notes:
        places += [place for place, _ in rows.scan(context.txn, run, rows.NOTE)]
    if run.size_class == LARGE:
        places += [rows.INPUT, *[at for at, _ in rows.scan(context.txn, run, rows.UNSUCCESSFUL)]]
        run.size_class, run.large_from = RAISED, 0
    for place in (*places, rows.MEMO, rows.END, *([rows.DELIVERY] if run.is_ordered else [])):
        context.yield_points.step()
        rows.delete(context.txn, run, place)
    context.posts.room -= steps.STEP_COST * len(places)
    run.steps = run.order = run.notes = run.memo_bytes = 0
