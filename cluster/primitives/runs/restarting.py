"""Messages that start their run, or begin a new round of one that ends without reading them."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from cluster.primitives.runs import layouts, message_keys, messages, refusals, rows, starting, steps
from cluster.primitives.runs.continuing import reset
from cluster.primitives.runs.moves import function_of, save
from cluster.primitives.runs.orders import make_ready, refuse_unsettled
from cluster.primitives.runs.record import CANCELLED, FAILED, TIMED_OUT, Run, find_run
from cluster.primitives.runs.rollbacks import outcome_of
from cluster.state.commands import ARGUMENTS_AT, STATUS_AT
from flo.wire.messages.run_sagas import UNFINISHED
from flo.wire.run_terms import MESSAGES_MAX

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.state.commands import Result


def send_or_start(context: Context, command: layouts.Fields) -> Result:
    namespace, run_id, function, given = command[ARGUMENTS_AT : layouts.START_DELAY_MS_AT]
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
    elif run.has_ended and run.messages >= MESSAGES_MAX:
        return refusals.not_now(run, b"it has no room for more unread messages: retry or delete it")
    elif run.has_ended:
        result = refuse_unsettled(context, run) or _restart(context, run, given)
    if not result[STATUS_AT]:
        result = messages.send(context, (*command[: layouts.START_FUNCTION_AT], name, data))
    run = find_run(txn, namespace, run_id)
    if run is None or result[STATUS_AT]:
        return result
    if key:
        message_keys.write(txn, run, message_keys.read(txn, run) + digest)
    _, pairs = rows.get(txn, run, rows.RESTART) or (b"", ())
    rounds: dict[bytes, int] = dict(pairs)
    rounds[name] = rounds.pop(name, 0) + int(is_open)
    rows.put(txn, run, rows.RESTART, (given, tuple(rounds.items())[-MESSAGES_MAX:]))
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
    given, pairs = row
    rounds: dict[bytes, int] = {}
    for name, count in pairs:
        unread = rows.scan(txn, run, rows.named(rows.MESSAGE, name))
        if found := len([place for place, _ in islice(unread, count + 1)]):
            rounds[name] = min(count, found)
    paying = [name for name in rounds if rounds[name]]
    if paying:
        rounds[paying[0]] -= 1
    rows.put(txn, run, rows.RESTART, (given, tuple(rounds.items())))
    if paying or (rounds and _has_read(context, run, rounds)):
        _restart(context, run, given)


def _has_read(context: Context, run: Run, names: dict[bytes, int]) -> bool:
    for number in range(run.steps):
        context.yield_points.step()
        step = steps.read_step(context.txn, run, number)
        if step.kind == steps.RECEIVE and step.status == steps.DONE and step.name in names:
            return True
    return False


def _unseen(context: Context, run: Run) -> tuple[int, ...]:
    """The last steps, as far as they are waits that have ended since the latest take."""
    for number in range(run.steps - 1, -1, -1):
        step = steps.read_step(context.txn, run, number)
        is_wait = step.kind == steps.RECEIVE or step.status != steps.DONE
        if not is_wait or step.ended_ms <= run.taken_ms:
            return tuple(range(number + 1, run.steps))
    return tuple(range(run.steps))


def _restart(context: Context, run: Run, data: bytes) -> Result:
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
    labels = birth[rows.BIRTH_LABELS_AT]
    demand = function.add_demand(labels, birth[rows.BIRTH_VERSION_AT], context.level)
    if not demand:
        return refusals.TOO_MANY_DEMANDS
    output, _, error = rows.need(txn, run, rows.END)
    cause = b"for a message, after it had ended as %b: " % refusals.state_name(run.state)
    if run.state in (CANCELLED, TIMED_OUT):
        steps.abandon(context, run, _unseen(context, run))
    reset(context, run, data, cause + (error or output))
    run.demand, run.rollback = demand, 0
    make_ready(context, run, data, labels, rolls_back=False)
    return (0,)
