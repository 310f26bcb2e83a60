"""Changes of a run's state, with the counts, lines and timer that follow from it.

A handler reads a run, changes it, and calls `save` once. It changes other runs only by posts,
except those that wait in its lane.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import FLOW_CONTROL, HISTORY, UNREAD_INPUT
from cluster.primitives.runs import lanes, rows, tags
from cluster.primitives.runs.announcing import announce_change
from cluster.primitives.runs.functions import (
    ENGINE_TOPIC,
    WORKER_TOPIC,
    Function,
    engine_line,
    function_key,
    line_key,
)
from cluster.primitives.runs.record import (
    ASKING,
    INSIDE,
    LARGE,
    RAISED,
    READY,
    RUN_TIMER,
    STANDARD,
    Run,
    write_run,
)
from cluster.state.checksum import corrupt, seal
from cluster.state.store import Table
from cluster.state.timers import SOON, SOON_MS
from flo.wire.messages.run_edits import EDITED
from flo.wire.run_terms import (
    EVENT_CURSORS,
    HISTORY_BYTES_MAX,
    HISTORY_MAX,
    NOTES_MAX,
    RUN_BYTES_MAX,
    STEPS_MAX,
    TEXT_BYTES_MAX,
    TIMELINE_MAX,
)

if TYPE_CHECKING:
    from cluster.primitives.context import Context

CHANGED: Final = b"r"
ENDED: Final = b"e"
"""These two begin topics, which continue with the id of a run."""

_LINES: Final = Table.LINES
FAVOURED_LINES_MAX: Final = 256
"""Each worker for which runs wait adds a line to the record of their function."""
_IS_LARGE: Final = b"only Python workers of Flo 0.18.0 or newer get the run, because of its size"


def function_of(context: Context, run: Run) -> Function:
    """The run's function, whose record may be changed then. Raises `CorruptState`."""
    full = function_key(run.namespace, run.function)
    function = context.functions.get(context.txn, full)
    if function is None:
        raise corrupt(Table.RUNS, run.id, "a stored run refers to a missing function definition")
    context.functions.changed(full, function)
    return function


def move(context: Context, run: Run, state: int, due_ms: int = 0) -> Function:
    """Puts a run into a state that lasts until `due_ms`, and returns its function."""
    function = function_of(context, run)
    withdraw(context, function, run)
    run.state, run.due_ms = state, due_ms
    run.late = run.task_end_ms = run.position = 0
    run.blocked = b""
    sticky_ms = 0
    if run.favourite and state == READY:
        sticky_ms = function.rules.sticky_ms or (lanes.CACHED_MS if run.cached else 0)
    if sticky_ms and len(function.lines) < FAVOURED_LINES_MAX:
        run.due_ms = context.stamp_ms + sticky_ms
    enlist(context, function, run)
    return function


def enlist(context: Context, function: Function, run: Run) -> None:
    """Counts a run, and puts a ready one in line or into a queue of its lane. What selects the line
    must not change before `withdraw`."""
    function.counts[run.state] += 1
    if run.state == READY and not run.paused:
        is_in_lane = (
            bool(run.gate) and run.gate in (INSIDE, ASKING) and context.level >= FLOW_CONTROL
        )
        if is_in_lane and lanes.enqueue(context, function, run):
            return
        if run.by_engine:
            line, topic = engine_line(suspect=run.suspect), ENGINE_TOPIC
        else:
            line, topic = function.line_of(run), function_key(run.namespace, run.function)
            function.lines[line] = function.lines.get(line, 0) + 1
            if run.due_ms:
                topic = WORKER_TOPIC + run.favourite
        key = line_key(line, run)
        context.txn.insert(_LINES, key, seal(key, run.key))
        context.touch(topic, 1)
    elif run.blocked:
        line, key = function.blocked_line(), function.blocked_key(run.position)
        function.lines[line] = function.lines.get(line, 0) + 1
        context.txn.insert(_LINES, key, seal(key, run.key))


def withdraw(context: Context, function: Function, run: Run) -> None:
    """Undoes `enlist`. Raises `CorruptState`."""
    if run.queue:
        lanes.dequeue(context, function, run)
        function.counts[READY] -= 1
        return
    function.counts[run.state] -= 1
    if run.state == READY and not run.paused:
        line = engine_line(suspect=run.suspect) if run.by_engine else function.line_of(run)
        if not context.txn.delete(_LINES, line_key(line, run)):
            raise corrupt(
                Table.RUNS, run.id, "a ready run is missing from its function's ready queue"
            )
        if not run.by_engine:
            _shorten(function, line)
    elif run.blocked:
        if not context.txn.delete(_LINES, function.blocked_key(run.position)):
            raise corrupt(
                Table.RUNS, run.id, "a blocked run is missing from the index of blocked runs"
            )
        _shorten(function, function.blocked_line())


def _shorten(function: Function, line: bytes) -> None:
    function.lines[line] -= 1
    if not function.lines[line]:
        del function.lines[line]


def is_oversize(run: Run) -> bool:
    """Whether it exceeds the standard limits of a whole run."""
    return run.nbytes > RUN_BYTES_MAX or run.steps > STEPS_MAX


def enlarge(context: Context, run: Run) -> None:
    """Keeps a run from the workers that do not know the higher limits."""
    if run.size_class != LARGE:
        function = function_of(context, run)
        withdraw(context, function, run)
        run.size_class, run.large_from = LARGE, run.steps
        enlist(context, function, run)
        note(context, run, b"large", _IS_LARGE)


def fence(context: Context, run: Run) -> None:
    """Makes all reports of earlier tasks stale, also those of a removed run with the same id."""
    run.task = context.new_id()
    run.report = 0


def lease(context: Context, run: Run, lease_ms: int) -> None:
    """Begins the first step of a lease: three quarters of it."""
    run.lease_ms, run.late = lease_ms, 0
    run.due_ms = context.stamp_ms + lease_ms - lease_ms // 4 if lease_ms else 0


def note(context: Context, run: Run, kind: bytes, detail: bytes = b"") -> None:
    """Adds a line to the history of a run, in place of the oldest if there are too many."""
    most = HISTORY_BYTES_MAX if run.by_engine else TEXT_BYTES_MAX
    note_whole(context, run, kind, detail[:most])


def note_whole(context: Context, run: Run, kind: bytes, detail: bytes) -> None:
    kept = HISTORY_MAX if run.by_engine else NOTES_MAX
    if run.notes >= kept:
        if run.by_engine or context.level < HISTORY:
            rows.delete(context.txn, run, rows.note_place(run.notes - kept))
        else:
            _age_notes(context, run)
    rows.put(context.txn, run, rows.note_place(run.notes), (kind, detail, context.stamp_ms))
    run.notes += 1


def has_cursors(context: Context, number: int, kind: bytes) -> bool:
    """Whether this is the note that a round needs until its end."""
    return number == 0 and kind == EVENT_CURSORS and context.level >= UNREAD_INPUT


def _age_notes(context: Context, run: Run) -> None:
    """Cuts the note that leaves the latest ones, and deletes the oldest. Edits stay whole."""
    txn, place = context.txn, rows.note_place(run.notes - NOTES_MAX)
    row = rows.get(txn, run, place)
    if row is not None:
        kind, detail, at_ms = row
        stays = kind == EDITED or has_cursors(context, run.notes - NOTES_MAX, kind)
        if not stays and len(detail) > HISTORY_BYTES_MAX:
            rows.put(txn, run, place, (kind, detail[:HISTORY_BYTES_MAX], at_ms))
    if run.notes >= TIMELINE_MAX:
        place = rows.note_place(run.notes - TIMELINE_MAX)
        row = rows.get(txn, run, place)
        kind = EDITED if row is None else row[rows.NOTE_KIND_AT]
        if kind != EDITED and not has_cursors(context, run.notes - TIMELINE_MAX, kind):
            rows.delete(txn, run, place)


def settle_lane(context: Context, run: Run) -> None:
    """Has the lane offer what it may, now that this run has entered or left one of its queues."""
    function, run.is_unsettled = function_of(context, run), False
    for other in lanes.settle(context, function, lanes.open_lane(context, function, run.lane), run):
        save(context, other)


def save(context: Context, run: Run, *, is_news: bool = True) -> None:
    """Writes the record, and sets its timer. News wakes those who follow the run."""
    if run.size_class == RAISED:
        if is_oversize(run):
            enlarge(context, run)
        elif run.has_ended:
            run.size_class = STANDARD  # Its record stays short while it is kept.
    if run.is_unsettled:
        settle_lane(context, run)
    if run.tags and run.tags[0] != run.state:
        tags.reindex(context.txn, function_of(context, run), run)
    at_ms = run.next_ms()
    if at_ms != run.at_ms:
        if run.at_ms:
            context.timers.remove(context.txn, run.at_ms, RUN_TIMER, run.key)
        if at_ms:
            context.timers.insert(context.txn, at_ms, RUN_TIMER, run.key)
            if at_ms < context.stamp_ms + SOON_MS:
                context.touch(SOON, 1)
        run.at_ms = at_ms
    if is_news:
        run.change += 1
        if context.listening:
            context.touch(CHANGED + run.id, 1)
    if run.namespace not in context.quiet:
        announce_change(context, run)
    write_run(context.txn, run)
