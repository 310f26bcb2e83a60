"""Reads of functions and runs. After its 0, a result has the fields of the client's response."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.objects import scan_objects
from cluster.primitives.runs import refusals, rollbacks, rows
from cluster.primitives.runs.failed_steps import step_error
from cluster.primitives.runs.functions import (
    NO_RULES,
    Function,
    decode_function,
    function_key,
    version_of,
)
from cluster.primitives.runs.record import COMPLETED, DELAYED, LARGE, Run, find_run
from cluster.primitives.runs.steps import bytes_of_step
from cluster.state.commands import EMPTY
from flo.wire.limits import cut_text
from flo.wire.messages.run import INPUT_OMITTED
from flo.wire.messages.run_memos import ARGUMENTS_NOTE, PAGE_NOTE
from flo.wire.messages.run_rules import row_of_rules
from flo.wire.messages.run_sagas import UNFINISHED
from flo.wire.messages.run_tags import tags_in
from flo.wire.run_terms import NOTES_MAX, SHORT_ERROR_BYTES_MAX, TEXT_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.view import ReadView, Result
    from cluster.state.store import ReadTransaction

PAGE_BYTES: Final = 256 << 10
STEP_BYTES: Final = 128
"""What a step takes of a page beside its id, name and output."""


def describe_function(name: bytes, function: Function) -> rows.Row:
    wanted = max(map(version_of, function.lines), default=0)
    defined = (name, function.revision, function.deleted, tuple(function.settings), function.about)
    described = (*defined, tuple(function.counts), wanted)
    rules = function.rules
    if rules is NO_RULES:
        return described
    return *described, row_of_rules(rules)


def list_functions(view: ReadView, args: Sequence[Any]) -> Result:
    namespace, prefix, after, limit = args
    view.check_timers()
    head = function_key(namespace, b"")
    found: list[rows.Row] = []
    room = PAGE_BYTES
    start = head + after if after else b""
    for full, function in scan_objects(view.txn, head + prefix, start, decode_function):
        if len(found) == limit or room < 0:
            return 0, found, True
        found.append(describe_function(full[len(head) :], function))
        room -= len(full) + len(function.about)
    return 0, found, False


def read_steps(txn: ReadTransaction, run: Run, first: int, room: int) -> tuple[list[rows.Row], int]:
    """Steps from `first` on until the capacity is used up, and the capacity that is left."""
    steps: list[rows.Row] = []
    while room > 0 and first + len(steps) < run.steps:
        row = rows.need(txn, run, rows.step_place(first + len(steps)))
        room -= STEP_BYTES + bytes_of_step(row)
        steps.append(row)
    return steps, room


def summary_of(run: Run) -> rows.Row:
    what = (run.id, run.function, run.state, run.paused, run.change, run.version, run.priority)
    times = (run.created_ms, run.taken_ms, run.ended_ms, run.due_ms if run.state == DELAYED else 0)
    counts = (run.steps, run.waits, run.messages, run.order)
    return *what, run.attempt, run.failures, run.holder, *times, *counts, run.blocked


def _find(view: ReadView, namespace: bytes, run_id: bytes) -> Run | None:
    run = find_run(view.txn, namespace, run_id)
    if run is not None and 0 < run.at_ms <= view.now_ms:
        view.check_timers()
    return run


def get(view: ReadView, args: Sequence[Any]) -> Result:
    namespace, run_id, first_step, whole, seen = args
    txn, run = view.txn, _find(view, namespace, run_id)
    if run is None:
        return refusals.no_run(run_id)
    if run.change == seen:
        return (EMPTY,)
    # With the input and the result of a large run, a response has no space for a step.
    follows = not whole and first_step is not None and seen is not None
    has_values = whole or (follows and run.has_ended)
    room = 0 if has_values and run.size_class == LARGE else PAGE_BYTES
    steps = [] if first_step is None else read_steps(txn, run, first_step, room)[0]
    if not whole and (first_step is None) != (seen is None):
        return 0, summary_of(run), steps, *rows.NO_END, b"", (), b"", ()
    birth = rows.need(txn, run, rows.BIRTH)
    key, headers, scheduled_ms = birth[rows.ORIGIN_AT :] or rows.NO_ORIGIN
    summary: rows.Row = (*summary_of(run), key)
    error = cut_text(step_error(txn, run), TEXT_BYTES_MAX)
    has_later = run.rollback or run.stopped_task
    if headers or error or has_later:
        summary = (*summary, cut_text(error, SHORT_ERROR_BYTES_MAX), tags_in(headers))
    if has_later:
        left = rollbacks.not_undone(txn, run) if run.rollback == UNFINISHED else b""
        has_code = run.stopped_until_ms > view.now_ms
        summary = (*summary, run.rollback, cut_text(left, TEXT_BYTES_MAX), has_code)
    if not whole and not follows:
        return 0, summary, steps, *rows.NO_END, b"", birth[rows.BIRTH_LABELS_AT], b"", ()
    latest = rows.note_place(max(0, run.notes - NOTES_MAX))
    notes: list[rows.Row] = []
    if run.notes:
        for _, row in rows.scan(txn, run, rows.NOTE, latest):
            kind, detail, at_ms = row
            is_omitted = follows and kind in (PAGE_NOTE, ARGUMENTS_NOTE)
            notes.append((kind, b"" if is_omitted else detail[:TEXT_BYTES_MAX], at_ms))
    memo = rows.need(txn, run, rows.MEMO)[rows.MEMO_DATA_AT] if run.memo_bytes else b""
    end: rows.Row = (b"", b"", error) if error else rows.get(txn, run, rows.END) or rows.NO_END
    data = INPUT_OMITTED if follows else rows.input_of(txn, run, birth)
    labels, parent = birth[rows.BIRTH_LABELS_AT], birth[rows.BIRTH_PARENT_AT]
    return 0, summary, steps, *end, data, labels, parent, notes, memo, headers, scheduled_ms


def get_notes(view: ReadView, args: Sequence[Any]) -> Result:
    namespace, run_id, first, limit = args
    run = _find(view, namespace, run_id)
    if run is None:
        return refusals.no_run(run_id)
    notes: list[rows.Row] = []
    room = PAGE_BYTES
    for place, row in rows.scan(view.txn, run, rows.NOTE, rows.note_place(first)):
        number = int.from_bytes(place[1:], "big")
        room -= len(row[rows.NOTE_KIND_AT]) + len(row[rows.NOTE_DETAIL_AT])
        if not notes:
            first = number
        elif len(notes) == limit or room < 0 or number != first + len(notes):
            return 0, first, notes, True
        notes.append(row)
    return 0, first, notes, False


def get_end(view: ReadView, args: Sequence[Any]) -> Result:
    namespace, run_id = args
    run = _find(view, namespace, run_id)
    if run is None:
        return refusals.no_run(run_id)
    if not run.has_ended:
        return (EMPTY,)
    output, outcome, error = rows.need(view.txn, run, rows.END)
    return 0, run.state, output if run.state == COMPLETED else error, outcome
