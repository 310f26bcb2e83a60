"""Handlers of what ends waits: messages, and the posts between callers and their children."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.levels import ORIGINS, ROLLBACKS, UNREAD_INPUT
from cluster.primitives.runs import (
    event_listeners,
    message_keys,
    overflow,
    refusals,
    rows,
    steps,
    stopping,
    wait_timeouts,
)
from cluster.primitives.runs.ending import add_caller, end_of, refuse_caller
from cluster.primitives.runs.layouts import ANSWER, SEND_ONCE_IDEMPOTENCY_KEY_AT
from cluster.primitives.runs.moves import enlarge, note, save
from cluster.primitives.runs.record import CANCELLED, REJOIN_HERE, REJOIN_TIMER, Run, find_run
from cluster.primitives.stored_texts import NO_CALLER
from cluster.state.commands import ARGUMENTS_AT, STATUS_AT
from flo.wire.run_terms import DATA_BYTES_MAX, RUN_BYTES_MAX, SKIPPED, StepStatus

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.commands import Result

_CUT: Final = int(StepStatus.CUT)


def send(context: Context, command: Fields, *, is_posted: bool = False) -> Result:
    """Ends the first open wait for a message, or keeps it for the next one."""
    namespace, run_id, name, data = command[ARGUMENTS_AT:]
    run = find_run(context.txn, namespace, run_id)
    if run is None:
        return refusals.no_run(run_id)
    if run.has_ended:
        return refusals.not_now(run, b"it receives no more messages")
    receiver = steps.find_receiver(context.txn, run, name)
    if run.is_ordered and rows.first(context.txn, run, rows.named(rows.MESSAGE, name)):
        receiver = None
    error = refusals.excess(run, len(data), messages=1 if receiver is None else 0)
    may_fill = receiver is None and run.size_class and context.level >= UNREAD_INPUT
    if may_fill and not error and refusals.excess(run, len(data) + RUN_BYTES_MAX):
        error = b"the run needs its remaining room for steps: send again when it waits for this"
    if error:
        if is_posted and context.level < UNREAD_INPUT:
            overflow.fail(context, run, error)
        return refusals.out_of_range(error)
    if run.by_engine:
        note(context, run, b"signal_received", name)
    if steps.hand_over(context, run, name, data):
        steps.wake(context, run)
    else:
        steps.keep_message(context, run, name, data)
        if receiver is not None:
            steps.offer(context, run)
    save(context, run)
    return 0, run.state


def send_once(context: Context, command: Fields) -> Result:
    """Sends a message unless the run remembers its key. A refused message leaves no key."""
    namespace, run_id, name, _, key = command[ARGUMENTS_AT:]
    run = find_run(context.txn, namespace, run_id)
    if run is None:
        return refusals.no_run(run_id)
    digests, digest = message_keys.read(context.txn, run), message_keys.digest_of(name, key)
    if message_keys.has(digests, digest):
        return 0, False, run.state
    result = send(context, command[:SEND_ONCE_IDEMPOTENCY_KEY_AT])
    if result[STATUS_AT]:
        return result
    message_keys.write(context.txn, run, digests + digest)
    return 0, True, result[1]


def send_posted(context: Context, command: Fields) -> Result:
    """Its sender may hear no refusal, so the run notes it, once for a series."""
    namespace, run_id, name, _ = command[ARGUMENTS_AT:]
    result = send(context, command, is_posted=True)
    run = find_run(context.txn, namespace, run_id) if result[STATUS_AT] else None
    if run is not None and not run.by_engine and context.level >= UNREAD_INPUT:
        text = b"messages named %b were dropped: %b" % (
            refusals.shown(name),
            cast(bytes, result[-1]),
        )
        last = rows.get(context.txn, run, rows.note_place(max(0, run.notes - 1)))
        if last is None or last[rows.NOTE_DETAIL_AT] != text:
            note(context, run, SKIPPED, text)
            save(context, run)
    return result


def hear(context: Context, command: Fields) -> Result:
    """Ends a wait with an event, or cancels the run."""
    namespace, run_id, number, position, data = command[ARGUMENTS_AT:]
    txn, run = context.txn, find_run(context.txn, namespace, run_id)
    if run is None:
        return refusals.no_run(run_id)
    if number is None:
        keys = rows.need(txn, run, rows.CANCELLERS) if run.listens else ()
        if not any(event_listeners.counts(key, position) for key in keys):
            return 0, False, run.state
        note(context, run, b"cancelled", data)
        stopping.stop(context, run, CANCELLED, data)
        return 0, True, run.state
    if wait_timeouts.hear(context, run, number, position, data):
        return 0, False, run.state
    step = steps.read_step(txn, run, number) if number < run.steps else None
    if step is None or step.status != steps.OPEN or step.kind != steps.EVENT:
        return 0, False, run.state
    if not event_listeners.counts(
        rows.need(txn, run, rows.wait_place(step.ended_ms, number))[rows.WAIT_LISTENER_AT], position
    ):
        return 0, False, run.state
    error = refusals.excess(run, len(data))
    if error:
        overflow.fail(context, run, error)
    else:
        step.set_output(run, data)
        steps.end_wait(context, run, step, steps.DONE)
        steps.wake(context, run)
        save(context, run)
    return 0, True, run.state


def answer(context: Context, command: Fields) -> None:
    """Ends the wait of a caller with the end of its child."""
    namespace, run_id, number, child, status, output, detail = command[ARGUMENTS_AT:]
    run = find_run(context.txn, namespace, run_id)
    if run is None or number >= run.steps:
        return
    step = steps.read_step(context.txn, run, number)
    if step.status != steps.OPEN or step.kind != steps.CALL or step.child != child:
        return
    if status == _CUT:
        if stopping.stop_of(context, run) is not None:  # Else a retry has made the call again.
            steps.end_wait(context, run, step, status, has_left=True)
            steps.wake(context, run)
            save(context, run)
        return
    if status == StepStatus.DROPPED and context.level >= ROLLBACKS:
        run.cached = b""  # Only a replay makes the call again.
    if len(output) > DATA_BYTES_MAX:
        if run.by_engine or not run.size_class:  # Its function may have no worker that reads it.
            status, detail = int(StepStatus.FAILED), b"refused"
            output = refusals.too_large(b"result", output)
        else:
            enlarge(context, run)
    error = refusals.excess(run, len(output))
    # The undo of a child may need its result.
    if not error or (overflow.is_saga(context, run) and overflow.may_wind_down(run, len(output))):
        step.detail = detail
        step.set_output(run, output)
        steps.end_wait(context, run, step, status)
        steps.wake(context, run)
    if error:
        overflow.fail(context, run, error)
    else:
        save(context, run)


def join(context: Context, command: Fields) -> None:
    """Adds a caller to a run that it has not started itself."""
    namespace, run_id, caller, step = command[ARGUMENTS_AT:]
    run = find_run(context.txn, namespace, run_id)
    if run is None:
        refuse_caller(context, namespace, run_id, (caller, step), refusals.no_run(run_id)[1])
    else:
        add_caller(context, run, caller, step)
        save(context, run, is_news=False)


def rejoin(context: Context, command: Fields) -> None:
    """Adds an imported caller. If the import lacks the child, the step is dropped: the caller's
    code then makes the call again."""
    namespace, run_id, caller, step = command[ARGUMENTS_AT:]
    if find_run(context.txn, namespace, run_id) is None:
        if caller == run_id and context.level >= ROLLBACKS:
            context.timers.add(context.txn, context.stamp_ms, REJOIN_TIMER, REJOIN_HERE)
        end = (int(StepStatus.DROPPED), b"", b"refused")
        context.posts.add(context, (ANSWER, namespace, caller, step, run_id, *end))
    else:
        join(context, command)


def leave(context: Context, command: Fields) -> None:
    """Removes a caller. A run that only calls have started ends with the last of them."""
    namespace, run_id, caller, step = command[ARGUMENTS_AT:]
    run = find_run(context.txn, namespace, run_id)
    if run is None or (context.level >= ORIGINS and _calls_again(context, run, caller, step)):
        return
    if rows.delete(context.txn, run, rows.caller_place(caller, step)):
        _count_out(context, run)


def withdraw(context: Context, command: Fields) -> None:
    """Like `leave`, and then cuts the caller's wait. If the run has ended, its own answer is ahead
    of that, and ends the wait unless the caller has no room for it."""
    namespace, run_id, caller, step = command[ARGUMENTS_AT:]
    run, head = find_run(context.txn, namespace, run_id), (ANSWER, namespace, caller, step, run_id)
    if run is not None and rows.delete(context.txn, run, rows.caller_place(caller, step)):
        if run.has_ended:
            context.posts.add(context, (*head, *end_of(context, run)))
        _count_out(context, run)
    context.posts.add(context, (*head, _CUT, b"", b""))


def _count_out(context: Context, run: Run) -> None:
    run.callers -= 1
    is_left = run.only_called and not run.callers and not run.has_ended
    if is_left and stopping.stop_of(context, run) is None:
        stopping.stop(context, run, CANCELLED, NO_CALLER.at(context.level))
    else:
        save(context, run, is_news=False)


def _calls_again(context: Context, child: Run, caller: bytes, number: int) -> bool:
    """Whether the step is open again, since the caller has continued as new. Only within a
    partition can that call overtake the LEAVE."""
    run = find_run(context.txn, child.namespace, caller)
    if run is None or number >= run.steps:
        return False
    step = steps.read_step(context.txn, run, number)
    return step.status == steps.OPEN and step.kind == steps.CALL and step.child == child.id
