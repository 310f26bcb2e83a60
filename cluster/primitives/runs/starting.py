"""Handlers that define functions and start runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.runs import refusals, rows
from cluster.primitives.runs.ending import add_caller, refuse_caller
from cluster.primitives.runs.functions import Function, function_key
from cluster.primitives.runs.moves import enlist, save
from cluster.primitives.runs.reads import describe_function
from cluster.primitives.runs.record import DELAYED, Run, read_run
from cluster.state.checksum import seal
from cluster.state.store import Table
from flo.wire.run_messages import Settings
from flo.wire.run_terms import Define

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.commands import Result

_LISTED: Final = Table.LISTED


def define(context: Context, command: Fields) -> Result:
    """Sets the settings of a function; they apply to later tasks of existing runs too."""
    namespace, name, mode, settings, about = command[4:]
    full = function_key(namespace, name)
    function = context.functions.get(context.txn, full)
    if mode == Define.DELETE:
        if function is None or function.deleted:
            return refusals.no_function(name, b"check its name and namespace")
        function.deleted = True
        context.functions.changed(full, function)
        forget_if_unused(context, full, function)
        return 0, (), False
    if function is None:
        function = Function(context.new_id().to_bytes(8, "big"), Settings(*settings), about)
        context.functions.create(context.txn, full, function)
    elif mode == Define.REPLACE or function.deleted:
        function.settings, function.about, function.deleted = Settings(*settings), about, False
        function.revision += 1
        context.functions.changed(full, function)
    return 0, (describe_function(name, function),), False


def forget_if_unused(context: Context, full: bytes, function: Function) -> None:
    """A deleted function goes with its last run."""
    if function.deleted and not any(function.counts):
        context.functions.delete(context.txn, full)


def start(context: Context, command: Fields) -> Result:
    """Starts a run for a client."""
    return refusals.POSTS_FULL if context.posts.is_full else _start(context, command)


def start_posted(context: Context, command: Fields) -> Result:
    return _start(context, command)


def start_child(context: Context, command: Fields) -> Result:
    """Starts a run for another one. If that waits for it, it hears of a refusal too."""
    parent, parent_function, step = command[12:]
    result = _start(context, command, parent, parent_function, step)
    if result[0] != 0 and step is not None:
        refuse_caller(context, command[4], command[5], (parent, step), result[1])
    return result


def _start(
    context: Context,
    command: Fields,
    parent: bytes = b"",
    parent_function: bytes = b"",
    step: int | None = None,
) -> Result:
    namespace, run_id, name, data, delay_ms, priority, labels, version = command[4:12]
    run = read_run(context.txn, run_id)
    existed = run is not None
    if run is None:
        full = function_key(namespace, name)
        function = context.functions.get(context.txn, full)
        if function is None or function.deleted:
            return refusals.no_function(name)
        labels = tuple(sorted(set(labels))) if labels else ()
        run = Run(run_id)
        run.demand = function.add_demand(labels, version)
        if not run.demand:
            return refusals.TOO_MANY_DEMANDS
        context.functions.changed(full, function)
        run.namespace, run.function, run.priority, run.version = namespace, name, priority, version
        run.nbytes, run.only_called = len(data), True
        _create(context, function, run, delay_ms)
        rows.put(context.txn, run, rows.BIRTH, (data, labels, version, parent, parent_function))
    elif run.namespace != namespace or run.function != name:
        return refusals.ID_TAKEN
    if step is None:
        run.only_called = False
    else:
        add_caller(context, run, parent, step)
    save(context, run, is_news=not existed)
    return 0, existed


def _create(context: Context, function: Function, run: Run, delay_ms: int) -> None:
    run.number = context.new_id().to_bytes(8, "big")
    run.created_ms = context.stamp_ms
    if delay_ms:
        run.state, run.due_ms = DELAYED, context.stamp_ms + delay_ms
    if function.settings.run_ms:
        run.run_end_ms = context.stamp_ms + delay_ms + function.settings.run_ms
    key = function.listed_key(run.number)
    context.txn.insert(_LISTED, key, seal(key, run.id))
    enlist(context, function, run)
