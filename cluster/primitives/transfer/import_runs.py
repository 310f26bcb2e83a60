"""Imports functions and runs. A run appears at once, when its last part has come.

Until an import is finished, META has rows whose keys begin with `runs` and its source:

    p + run + number    a part of a run that is not complete yet
    r + run             the run was imported; it joins its children when all of them are there
    f + function's id   key and revision of a function that is deleted when its runs are there
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.levels import (
    ENGINE,
    FLOW_CONTROL,
    HISTORY,
    LARGE_RUNS,
    MESSAGE_KEYS,
    ORIGINS,
    PATTERN_WAITS,
    RUNS,
    WITHDRAWN_CALLS,
)
from cluster.primitives.kv.commands import kv_get
from cluster.primitives.kv.system import system_namespace
from cluster.primitives.runs import early_lanes, lane_reviews, rows, stopping, system
from cluster.primitives.runs.delivery import carry_out
from cluster.primitives.runs.functions import NO_RULES, Function, function_key, rules_of
from cluster.primitives.runs.layouts import REJOIN
from cluster.primitives.runs.record import place_run, read_run, write_run
from cluster.primitives.runs.starting import forget_if_unused
from cluster.primitives.runs.steps import CALL, open_steps
from cluster.primitives.runs.wait_timeouts import IMPORT_MARKS
from cluster.primitives.sizes import bytes_of
from cluster.primitives.transfer.layouts import IMPORT_ROWS_AT
from cluster.primitives.transfer.marks import FORGOTTEN_MAX
from cluster.primitives.transfer.rebuild_run import rebuild
from cluster.state.checksum import seal, unseal
from cluster.state.commands import ARGUMENTS_AT
from cluster.state.packing import pack, unpack
from cluster.state.store import Table
from flo.wire.messages.export import (
    EXISTS,
    EXPIRED,
    REFUSED,
    ROW_KIND_AT,
    THERE,
    WRITTEN,
    ExportRowKind,
)
from flo.wire.messages.export_runs import (
    BYTES_MAX,
    FUNCTION_ABOUT_AT,
    FUNCTION_COUNTS_ALL_AT,
    FUNCTION_SETTINGS_AT,
    LARGE_BYTES_MAX,
    PART_RUN_AT,
    RULES_AT,
    STORED_STEPS_MAX,
    AssembledExportedRun,
    has_message_keys,
    needs_engine,
    needs_flow_control,
    needs_history,
    needs_large_runs,
    needs_origins,
    needs_pattern_waits,
)
from flo.wire.messages.run import FunctionRunSettings
from flo.wire.run_terms import STEPS_MAX

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.commands import Result

_PART: Final = b"p"
_RUN: Final = b"r"
_FUNCTION: Final = b"f"
_FLAGS: Final = (0, 2, 9, 11, 12)
"""The rules that are true or false."""


def level_of_rows(command: Fields) -> int:
    numbered = command[IMPORT_ROWS_AT]
    if any(needs_flow_control(row) for _, row in numbered):
        return FLOW_CONTROL
    if any(needs_pattern_waits(row) for _, row in numbered):
        return PATTERN_WAITS
    if any(has_message_keys(row) for _, row in numbered):
        return MESSAGE_KEYS
    if any(needs_large_runs(row, number) for number, row in numbered):
        return LARGE_RUNS
    if any(needs_origins(row) for _, row in numbered):
        return ORIGINS
    if any(needs_history(row) for _, row in numbered):
        return HISTORY
    return ENGINE if any(needs_engine(row, number) for number, row in numbered) else RUNS


def restore_runs(context: Context, command: Fields) -> Result:
    source, replace, numbered = command[ARGUMENTS_AT:]
    marks = _marks_of(source)
    outcomes: list[int] = []
    for number, row in numbered:
        if row[ROW_KIND_AT] == ExportRowKind.FUNCTION:
            outcomes.append(_import_function(context, marks, row, replace=bool(replace)))
        elif row[ROW_KIND_AT] == ExportRowKind.SYSTEM:
            outcomes.append(_import_key(context, row, replace=bool(replace)))
        elif row[ROW_KIND_AT] == ExportRowKind.RUN_INPUT:
            whole = _collect(context, marks, number, row)
            outcomes.append(REFUSED if whole is None else _import_run(context, marks, whole))
        else:
            _mark(context, _part_key(marks, row[PART_RUN_AT], number), row)
            outcomes.append(WRITTEN)
    return 0, bytes(outcomes), 0


def finish_runs(context: Context, source: int) -> bool:
    """Does what had to wait for all partitions; true if another command must continue."""
    marks, room = _marks_of(source), FORGOTTEN_MAX
    key = marks
    while room > 0 and context.posts.room > 0:
        key, stored = next(context.txn.scan(Table.META, key), (b"", b""))
        if not key.startswith(marks):
            return False
        context.txn.delete(Table.META, key)
        room -= 1
        if key.startswith(marks + _RUN):
            room -= join_children(context, key[len(marks) + 1 :])
        elif key.startswith(marks + _FUNCTION):
            _delete_function(context, _decode(key, stored))
    return True


def _import_function(context: Context, marks: bytes, row: Fields, *, replace: bool) -> int:
    _, namespace, name, _, deleted, revision = row[:FUNCTION_SETTINGS_AT]
    settings = FunctionRunSettings(*row[FUNCTION_SETTINGS_AT:FUNCTION_COUNTS_ALL_AT])
    settings = settings._replace(counts_all=bool(row[FUNCTION_COUNTS_ALL_AT]))
    about = row[FUNCTION_ABOUT_AT]
    ruled = [bool(each) if at in _FLAGS else each for at, each in enumerate(row[RULES_AT:])]
    rules = rules_of(tuple(ruled)) if ruled else NO_RULES
    full = function_key(namespace, name)
    function = context.functions.get(context.txn, full)
    if function is None:
        function = Function(context.new_id().to_bytes(8, "big"), settings, about)
        function.revision, function.rules = revision, rules
        context.functions.create(context.txn, full, function)
        if rules.engine:
            system.call_engine(context.txn)
    elif function.rules.engine != rules.engine:
        return REFUSED
    elif (function.settings, function.about, function.rules) == (settings, about, rules) and (
        function.deleted <= deleted
    ):
        return THERE
    elif replace or function.deleted:
        before, former_about = function.rules, function.about
        function.settings, function.about, function.deleted = settings, about, False
        function.revision, function.rules = max(function.revision + 1, revision), rules
        context.functions.changed(full, function)
        if context.level >= FLOW_CONTROL:
            lane_reviews.after_change(context, full, function, before, former_about)
        else:
            early_lanes.widen(context, function)
    else:
        return EXISTS
    if deleted:
        _mark(context, marks + _FUNCTION + function.number, (full, function.revision))
    return WRITTEN


def _import_key(context: Context, row: Fields, *, replace: bool) -> int:
    _, namespace, key, expires_at_ms, value = row
    present = kv_get(context.txn, context.stamp_ms, system_namespace(namespace), key)
    if present is not None and (present.value == value or not replace):
        return THERE if present.value == value else EXISTS
    if 0 < expires_at_ms <= context.stamp_ms:
        return EXPIRED
    ttl_ms = expires_at_ms - context.stamp_ms if expires_at_ms else 0
    system.write(context, namespace, ((key, value, ttl_ms),))
    return WRITTEN


def _delete_function(context: Context, mark: Fields) -> None:
    """Deletes a function, unless it was defined anew since its import."""
    full, revision = mark
    function = context.functions.get(context.txn, full)
    if function is not None and function.revision == revision:
        function.deleted = True
        context.functions.changed(full, function)
        forget_if_unused(context, full, function)


def _collect(
    context: Context, marks: bytes, count: int, last: Fields
) -> AssembledExportedRun | None:
    """Takes the earlier parts of a run out of META; None if they are not those of a valid run."""
    parts: list[Fields] = []
    is_raised = context.level >= LARGE_RUNS
    room = LARGE_BYTES_MAX if is_raised else BYTES_MAX
    for number in range(count):
        context.yield_points.step()
        key = _part_key(marks, last[4], number)
        stored = context.txn.get(Table.META, key)
        if stored is None or room < 0:
            return None
        context.txn.delete(Table.META, key)
        parts.append(_decode(key, stored))
        room -= bytes_of(parts[-1][5:])
    if not parts or parts[0][0] != ExportRowKind.RUN:
        return None
    whole = AssembledExportedRun([*parts, last])
    return None if whole.flaw(STORED_STEPS_MAX if is_raised else STEPS_MAX) else whole


def _import_run(context: Context, marks: bytes, whole: AssembledExportedRun) -> int:
    run_key, present = place_run(context.txn, whole.namespace, whole.id, context.level)
    key, outcome = marks + _RUN + (run_key if present is None else present.key), THERE
    if present is not None:
        if present.namespace != whole.namespace or present.function != whole.function:
            return REFUSED
    elif context.txn.get(Table.META, key) is None:
        if whole.head.ended_ms and 0 < whole.head.until_ms <= context.stamp_ms:
            return EXPIRED
        if not rebuild(context, whole, run_key):
            return REFUSED
        outcome = WRITTEN
    # Also for a run that is there: it may come from an import that was never finished.
    _mark(context, key, ())
    return outcome


def join_children(context: Context, run_key: bytes) -> int:
    """Makes a run the caller of all that it waits for; returns the number of its waits."""
    run = read_run(context.txn, run_key)
    if run is None or not run.waits:
        return 0
    waits = open_steps(context.txn, run)
    for step in waits:
        if step.kind == CALL and step.child:
            context.posts.add(context, (REJOIN, run.namespace, step.child, run.id, step.number))
    stop = stopping.stop_of(context, run) if context.level >= WITHDRAWN_CALLS else None
    if stop is not None and stop.has_begun and any(it.kind == CALL for it in waits):
        stopping.withdraw_calls(context, run)
        write_run(context.txn, run)
    carry_out(context)
    return run.waits


def _marks_of(source: int) -> bytes:
    return IMPORT_MARKS + source.to_bytes(8, "big")


def _part_key(marks: bytes, run_id: bytes, number: int) -> bytes:
    return marks + _PART + run_id + rows.encode_step(number)


def _mark(context: Context, key: bytes, row: Fields) -> None:
    context.txn.put(Table.META, key, seal(key, pack(row)))


def _decode(key: bytes, stored: bytes) -> Fields:
    row: Any = unpack(unseal(Table.META, key, stored))
    return tuple(row)
