"""Messages that start their run, or begin a new round of one that ends without reading them."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from cluster.primitives.runs import layouts, message_keys, messages, refusals, rows, starting, steps
from cluster.primitives.runs.continuing import bytes_kept, reset
from cluster.primitives.runs.moves import function_of, note, save
from cluster.primitives.runs.orders import make_ready, refuse_unsettled
from cluster.primitives.runs.record import FAILED, TIMED_OUT, Run, find_run
from cluster.primitives.runs.rollbacks import outcome_of
from cluster.state.commands import ARGUMENTS_AT, STATUS_AT
from flo.wire.messages.run_sagas import UNFINISHED
from flo.wire.run_terms import EVENT_CURSORS, MESSAGES_MAX, RUN_BYTES_MAX, SKIPPED

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.state.commands import Result


def send_or_start(context: Context, command: layouts.Fields) -> Result:
    namespace, run_id, function, given, _, _, _, version = command[ARGUMENTS_AT : layouts.START_END]
    name, data, key, restarts_failed = command[layouts.SEND_OR_START_NAME_AT :]
    txn, digest = context.txn, message_keys.digest_of(name, key)
    run = find_run(txn, namespace, run_id)
    is_open = run is not None and not run.has_ended
    result: Result = (0,)
    if run is None or run.function != function:
        result = starting.start(context, command[: layouts.SEND_OR_START_NAME_AT])
    elif key and message_keys.has(message_keys.read(txn, run), digest):
        return 0, True
    elif run.state in (FAILED, TIMED_OUT) and not restarts_failed:
        return refusals.not_now(run, b"start its failure handler first")
    elif run.has_ended and not _has_room(context, run, len(given) + len(data)):
        return refusals.not_now(run, b"it has no room for more unread messages: retry or delete it")
    elif run.has_ended:
        result = refuse_unsettled(context, run) or _restart(context, run, given, version)
    if not result[STATUS_AT]:
        result = messages.send(context, (*command[: layouts.START_FUNCTION_AT], name, data))
    run = find_run(txn, namespace, run_id)
    if run is None or result[STATUS_AT]:
        return result
    if key:
        message_keys.write(txn, run, message_keys.read(txn, run) + digest)
    _, _, pairs = rows.get(txn, run, rows.RESTART) or (b"", 0, ())
    rounds: dict[bytes, int] = dict(pairs)
    rounds[name] = rounds.pop(name, 0) + int(is_open)
    rows.put(txn, run, rows.RESTART, (given, version, tuple(rounds.items())[-MESSAGES_MAX:]))
    if run.only_called:
        run.only_called = False
        save(context, run)
    return 0, is_open


def restart_if_unread(context: Context, namespace: bytes, run_id: bytes) -> None:
    """For a run that has just completed. Each message pays for one round, as it would have after
    the end. Beyond that, only a round that has read a message is followed by another."""
    txn, run = context.txn, find_run(context.txn, namespace, run_id)
    row = None if run is None else rows.get(txn, run, rows.RESTART)
    if run is None or row is None:
        return
    given, version, pairs = row
    rounds: dict[bytes, int] = {}
    for name, count in pairs:
        unread = rows.scan(txn, run, rows.named(rows.MESSAGE, name))
        if found := len([place for place, _ in islice(unread, count + 1)]):
            rounds[name] = min(count, found)
    paying = [name for name in rounds if rounds[name]]
    if paying:
        rounds[paying[0]] -= 1
    rows.put(txn, run, rows.RESTART, (given, version, tuple(rounds.items())))
    if paying or (rounds and _has_read(context, run, rounds)):
        _restart(context, run, given, version)


def _has_read(context: Context, run: Run, names: dict[bytes, int]) -> bool:
    for number in range(run.steps):
        context.yield_points.step()
        step = steps.read_step(context.txn, run, number)
        if step.kind == steps.RECEIVE and step.status == steps.DONE and step.name in names:
            return True
    return False


def _has_room(context: Context, run: Run, nbytes: int) -> bool:
    """Whether `messages.send` would accept a message in the next round."""
    nbytes += bytes_kept(context, run, rows.need(context.txn, run, rows.BIRTH))
    room = refusals.bytes_max_of(run) - (RUN_BYTES_MAX if run.size_class else 0)
    return run.messages < MESSAGES_MAX and nbytes <= room


def _uses_events(context: Context, run: Run) -> bool:
    for number in range(run.steps):
        context.yield_points.step()
        if steps.read_step(context.txn, run, number).kind == steps.EVENT:
            return True
    return EVENT_CURSORS in (rows.get(context.txn, run, rows.note_place(0)) or ())


def _restart(context: Context, run: Run, data: bytes, version: int) -> Result:
    txn, function = context.txn, function_of(context, run)
    if function.deleted:
        return refusals.no_function(run.function)
    if function.rules.disabled:
        return refusals.disabled(run.function)
    if run.by_engine:
        return refusals.not_now(run, b"a workflow cannot be restarted: use another key")
    if outcome_of(txn, run) == UNFINISHED:
        return refusals.not_now(run, b"its rollback is unfinished: roll it back, or delete it")
    birth = rows.need(txn, run, rows.BIRTH)
    labels, version = birth[rows.BIRTH_LABELS_AT], version or function.rules.version
    demand = function.add_demand(labels, version, context.level)
    if not demand:
        return refusals.TOO_MANY_DEMANDS
    output, _, error = rows.need(txn, run, rows.END)
    cause = b"for a message, after it had ended as %b: " % refusals.state_name(run.state)
    uses_events = _uses_events(context, run)
    rows.put(txn, run, rows.BIRTH, (b"", labels, version, *birth[rows.BIRTH_PARENT_AT :]))
    reset(context, run, data, cause + (error or output))
    text = b"a restart skips any events that earlier rounds have not read"
    if uses_events and not [at for at, row in rows.scan(txn, run, rows.NOTE) if text in row]:
        note(context, run, SKIPPED, text)
    run.demand, run.version, run.rollback = demand, version, 0
    make_ready(context, run, data, labels, rolls_back=False)
    return (0,)
