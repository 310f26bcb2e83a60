"""Handlers that define functions and start runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import FLOW_CONTROL, ORIGINS
from cluster.primitives.runs import (
    early_lanes,
    event_listeners,
    flow_control,
    lane_reviews,
    lanes,
    layouts,
    refusals,
    rows,
    system,
    tags,
)
from cluster.primitives.runs.ending import abort, add_caller, refuse_caller
from cluster.primitives.runs.functions import NO_RULES, Function, function_key, rules_of
from cluster.primitives.runs.moves import enlarge, enlist, move, note, save
from cluster.primitives.runs.reads import describe_function
from cluster.primitives.runs.record import BEFORE, CANCELLED, DELAYED, Run, place_run, read_run
from cluster.primitives.stored_texts import DEBOUNCED
from cluster.state.checksum import seal
from cluster.state.commands import ARGUMENTS_AT, NAMESPACE_AT, STATUS_AT
from cluster.state.store import Table
from flo.wire.messages.export_runs import TIME_MS_MAX
from flo.wire.messages.run import bytes_of_origin
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.run_rules import FunctionRunSettings, RunSchedulingRules
from flo.wire.run_terms import DATA_BYTES_MAX, FunctionDefineMode

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.commands import Result

_LISTED: Final = Table.LISTED


def define(context: Context, command: Fields) -> Result:
    """Sets the settings of a function; they apply to later tasks of existing runs too."""
    return _define(context, command[NAMESPACE_AT], command[layouts.DEFINE_FUNCTION_AT :], NO_RULES)


def rule(context: Context, command: Fields) -> Result:
    """The same with rules. Runs keep the events that cancel them, and a lane in which they have a
    place."""
    defined = command[layouts.RULE_FUNCTION_AT : layouts.RULE_RULES_AT]
    return _define(
        context, command[NAMESPACE_AT], defined, rules_of(command[layouts.RULE_RULES_AT])
    )


def _define(
    context: Context, namespace: bytes, definition: Fields, rules: RunSchedulingRules
) -> Result:
    name, mode, settings, about = definition
    full = function_key(namespace, name)
    function = context.functions.get(context.txn, full)
    if function is not None and function.rules.engine != rules.engine:
        return refusals.OTHER_SERVER
    if mode == FunctionDefineMode.DELETE:
        if function is None or function.deleted:
            return refusals.no_function(name, b"check its name and namespace")
        function.deleted = True
        context.functions.changed(full, function)
        forget_if_unused(context, full, function)
        return 0, (), False
    if function is None:
        function = Function(
            context.new_id().to_bytes(8, "big"), FunctionRunSettings(*settings), about
        )
        function.rules = rules
        context.functions.create(context.txn, full, function)
        if rules.engine:
            system.call_engine(context.txn)
    elif mode == FunctionDefineMode.REPLACE or function.deleted:
        former_about = function.about
        function.settings, function.about, function.deleted = (
            FunctionRunSettings(*settings),
            about,
            False,
        )
        before, function.rules = function.rules, rules
        function.revision += 1
        context.functions.changed(full, function)
        if context.level >= FLOW_CONTROL:
            lane_reviews.after_change(context, full, function, before, former_about)
        elif before.concurrency and not 0 < rules.concurrency <= before.concurrency:
            early_lanes.widen(context, function)
    return 0, (describe_function(name, function),), False


def forget_if_unused(context: Context, full: bytes, function: Function) -> None:
    """A deleted function goes with its last run."""
    if function.deleted and not any(function.counts):
        context.functions.delete(context.txn, full)


def start(context: Context, command: Fields) -> Result:
    """Starts a run for a client."""
    if context.posts.is_full:
        return refusals.posts_full(context.level)
    return _start(context, command, command[layouts.START_END :])


def start_posted(context: Context, command: Fields) -> Result:
    return _start(context, command, command[layouts.START_END :])


def start_child(context: Context, command: Fields) -> Result:
    """Starts a run for another one. If that waits for it, it hears of a refusal too."""
    parent, parent_function, step = command[layouts.CHILD_PARENT_AT : layouts.CHILD_END]
    result = _start(
        context, command, command[layouts.CHILD_END :], parent, parent_function, step=step
    )
    if result[STATUS_AT] != 0 and step is not None:
        refuse_caller(
            context, command[NAMESPACE_AT], command[layouts.RUN_AT], (parent, step), result[1]
        )
    return result


def _start(
    context: Context,
    command: Fields,
    origin: Fields,
    parent: bytes = b"",
    parent_function: bytes = b"",
    *,
    step: int | None = None,
) -> Result:
    namespace, run_id, name, data, delay_ms, priority, labels, version = command[
        ARGUMENTS_AT : layouts.START_END
    ]
    key, run = place_run(context.txn, namespace, run_id, context.level)
    existed = run is not None
    if run is None:
        full = function_key(namespace, name)
        function = context.functions.get(context.txn, full)
        if function is None or function.deleted:
            return refusals.no_function(name)
        if function.rules.disabled:
            return refusals.disabled(name)
        if len(data) > DATA_BYTES_MAX and (error := refusals.of_large_input(function, data)):
            return refusals.out_of_range(error)
        version = version or function.rules.version
        labels = tuple(sorted(set(labels))) if labels else ()
        run = Run(key)
        run.demand = function.add_demand(labels, version, context.level)
        if not run.demand:
            return refusals.TOO_MANY_DEMANDS
        context.functions.changed(full, function)
        run.namespace, run.function, run.priority, run.version = namespace, name, priority, version
        run.nbytes, run.only_called, run.by_engine = len(data), True, function.rules.engine
        _create(context, function, run, delay_ms)
        birth: Fields = (data, labels, version, parent, parent_function)
        if origin or (delay_ms and context.level >= ORIGINS):
            birth += _origin_of(run, origin or rows.NO_ORIGIN)
            run.nbytes += bytes_of_origin(origin)
            if origin and origin[rows.ORIGIN_HEADERS_AT]:
                tags.attach(run, origin[rows.ORIGIN_HEADERS_AT], context.level)
        rows.put_birth(context.txn, run, birth)
        if len(data) > DATA_BYTES_MAX:
            enlarge(context, run)
        if function.rules is not NO_RULES:
            event_listeners.add_cancellers(context.txn, run, function.rules, data, labels)
            if flow_control.has_lanes(context, function.rules):
                _join_lane(context, function, run, data)
    elif run.namespace != namespace or run.function != name:
        return refusals.ID_TAKEN
    if step is None:
        run.only_called = False
    else:
        add_caller(context, run, parent, step)
    save(context, run, is_news=not existed)
    return 0, existed


def _origin_of(run: Run, given: Fields) -> Fields:
    """Without a scheduled time, a new run stands for the end of its delay."""
    key, headers, scheduled_ms = given
    return key, headers, scheduled_ms or min(run.due_ms, TIME_MS_MAX)


def _create(context: Context, function: Function, run: Run, delay_ms: int) -> None:
    run.number = context.new_id().to_bytes(8, "big")
    run.created_ms = context.stamp_ms
    if delay_ms:
        run.state, run.due_ms = DELAYED, context.stamp_ms + delay_ms
    if function.settings.run_ms:
        run.run_end_ms = context.stamp_ms + delay_ms + function.settings.run_ms
    key = function.listed_key(run.number)
    context.txn.insert(_LISTED, key, seal(key, run.key))
    enlist(context, function, run)


def _join_lane(context: Context, function: Function, run: Run, data: bytes) -> None:
    rules, now_ms = function.rules, context.stamp_ms
    run.lane, run.gate = lanes.key_of(function, data), BEFORE
    due_ms = run.due_ms
    if not due_ms and not run.by_engine and context.level >= FLOW_CONTROL:
        # `_create` has counted it among the runs that waiting takes share. Now its lane does that.
        context.touch(function_key(run.namespace, run.function), -1)
    if rules.debounce_ms:
        lane = lanes.read_lane(context.txn, run.lane)
        first_ms = lane.first_ms or now_ms
        older = read_run(context.txn, lane.pending) if lane.pending else None
        if older is not None:
            reason = DEBOUNCED.at(context.level, run=format_id(run.id))
            note(context, older, b"cancelled", reason)
            abort(context, older, CANCELLED, reason)
            lane = lanes.read_lane(context.txn, run.lane)
        lane.pending, lane.first_ms = run.key, first_ms
        lanes.write_lane(context, lane)
        quiet_ms = now_ms + rules.debounce_ms
        if rules.debounce_max_ms:
            quiet_ms = min(quiet_ms, first_ms + rules.debounce_max_ms)
        due_ms = max(due_ms, quiet_ms)
    if due_ms > now_ms:
        move(context, run, DELAYED, due_ms)
    else:
        flow_control.advance(context, run)
