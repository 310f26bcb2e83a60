"""The handler of a report: what a task has done, and what comes next."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import DEPLOYS, EXCUSED_LEASES, PATTERN_WAITS, UNREAD_INPUT
from cluster.primitives.pauses import pause_ms
from cluster.primitives.runs import (
    blocking,
    caching,
    event_listeners,
    flow_control,
    layouts,
    overflow,
    receipts,
    refusals,
    restarting,
    rows,
    steps,
    stopping,
)
from cluster.primitives.runs.continuing import continue_as_new
from cluster.primitives.runs.ending import abort, count_failure, finish
from cluster.primitives.runs.layouts import JOIN, ORIGIN_CHILD, ORIGIN_START, START_CHILD
from cluster.primitives.runs.moves import function_of, lease, move, note, save
from cluster.primitives.runs.record import (
    CANCELLED,
    COMPLETED,
    DELAYED,
    FAILED,
    HELD,
    LATE_WORK,
    READY,
    TIMED_OUT,
    WAITING,
    Run,
    find_run,
)
from cluster.primitives.runs.taking import is_of_task, release
from cluster.state.commands import (
    ARGUMENTS_AT,
    CODE_AT,
    NESTED_ARGUMENTS_AT,
    NESTED_NAME_AT,
    NESTED_NAMESPACE_AT,
    NESTED_SHIFT,
)
from flo.wire.crc import crc32
from flo.wire.messages.outcomes import RetryBackoff
from flo.wire.messages.run_sagas import encode_stop
from flo.wire.run_terms import (
    BLOCKED,
    DATA_BYTES_MAX,
    EVENT_CURSORS,
    POSTPONED,
    NextRunAction,
    RunControlAction,
)
from flo.wire.runs.run_ops import ORDER, START

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.commands import Result

_GO_ON: Final = int(NextRunAction.GO_ON)
_WAIT: Final = int(NextRunAction.WAIT)
_RELEASE: Final = int(NextRunAction.RELEASE)
_COMPLETE: Final = int(NextRunAction.COMPLETE)
_FAIL: Final = int(NextRunAction.FAIL)
_CANCEL: Final = int(NextRunAction.CANCEL)
_CONTINUE: Final = int(NextRunAction.CONTINUE)
_RETRY: Final = int(RunControlAction.RETRY)
_CHECKSUM: Final = 1 << 32
"""Marks a checksum in the place of a report's number."""


def report(context: Context, command: Fields) -> Result:
    namespace, run_id, task, number, worker, what, output, outcome = command[
        ARGUMENTS_AT : layouts.REPORT_AMOUNT_AT
    ]
    run = find_run(context.txn, namespace, run_id)
    if run is None:
        return refusals.no_run(run_id)
    if not is_of_task(run, task, worker):
        return refusals.stale(run)
    if not task:
        number = _CHECKSUM | crc32(output, crc32(outcome, what))
    if number == run.report > 0 or 0 < number < run.report < _CHECKSUM:
        return 0, run.state
    if run.state != HELD or (task and number != run.report + 1):
        return refusals.stale(run)
    if run.by_engine and (refusal := _refuse_large_value(command)) is not None:
        return refusal
    has_seen_all = what == _GO_ON and command[layouts.REPORT_AMOUNT_AT] == run.order
    if abandoned := command[layouts.REPORT_ABANDONED_AT]:
        if max(abandoned) >= run.steps:
            return refusals.no_step(run)
        steps.abandon(context, run, abandoned)
    new, memo = command[layouts.REPORT_STEPS_AT], command[layouts.REPORT_MEMO_AT]
    error = _excess(context, run, new) if new else b""
    if error:
        new = overflow.shortened(new)
        if not overflow.is_saga(context, run, memo) or not overflow.has_room(run, new):
            abort(context, run, FAILED, error)
            return refusals.out_of_range(error)
        at = layouts.REPORT_STEPS_AT
        command = (*command[:at], new, *command[at + 1 :])
    run.report, run.cached = number, b""
    stop = stopping.stop_of(context, run) if run.memo_bytes else None
    _keep(context, run, command)
    if stop is not None and memo is not None:
        stopping.set_memo(context, run, encode_stop(stop))
    may_go_on = what == _GO_ON
    if error and not overflow.is_of_rollback(new):
        stop = stop or stopping.ask(context, run, FAILED, error)
        may_go_on = may_go_on and overflow.may_wind_down(run)
    if stop is None or stop.has_begun or (may_go_on and not run.paused):
        _go_on(context, run, command, FAILED if stop is None else stop.state)
    else:
        stopping.begin(context, run, stop)
    if run.is_ordered and run.waits:
        steps.offer(context, run, output if has_seen_all else b"")
    if run.gate:
        flow_control.step_aside(context, run)
    save(context, run)
    if (run.restarts or run.messages) and run.has_ended:
        _begin_again(context, run)
    if stop is not None and not stop.has_begun and run.state == HELD:
        # Workers take any other state for the end of their task.
        return 0, TIMED_OUT if stop.state == TIMED_OUT else CANCELLED
    return 0, run.state


def _begin_again(context: Context, run: Run) -> None:
    if run.restarts:
        context.posts.add(context, (ORDER, run.namespace, run.id, _RETRY, None, b""))
    elif run.state == COMPLETED:
        restarting.restart_if_unread(context, run.namespace, run.id)


def _refuse_large_value(command: Fields) -> Result | None:
    """The engine reads no large runs."""
    outputs = [step[layouts.NEW_STEP_OUTPUT_AT] for step in command[layouts.REPORT_STEPS_AT]]
    for value in [command[layouts.REPORT_OUTPUT_AT], *outputs]:
        if len(value) > DATA_BYTES_MAX:
            return refusals.out_of_range(refusals.too_large(b"result", value))
    return None


def _excess(context: Context, run: Run, new: tuple[rows.Row, ...]) -> bytes:
    nbytes = waits = 0
    events: list[tuple[bytes, bytes]] = []
    for step in new:
        nbytes += steps.bytes_of_step(step)
        if step[layouts.NEW_STEP_STATUS_AT] == steps.OPEN:
            waits += 1
            if step[layouts.NEW_STEP_KIND_AT] == steps.EVENT:
                events.append((step[layouts.NEW_STEP_NAME_AT], step[layouts.NEW_STEP_OUTPUT_AT]))
    error = refusals.excess(run, nbytes, steps=len(new), waits=waits)
    return (
        event_listeners.excess(
            context.txn, run.namespace, events, has_patterns=context.level >= PATTERN_WAITS
        )
        if events and not error
        else error
    )


def _keep(context: Context, run: Run, command: Fields) -> None:
    """Writes steps, memo and notes, and makes the posts."""
    new, _, memo, notes, posts = command[layouts.REPORT_STEPS_AT :]
    calls: dict[bytes, list[int]] = {}
    for step in new:
        if (
            step[layouts.NEW_STEP_KIND_AT] == steps.CALL
            and step[layouts.NEW_STEP_STATUS_AT] == steps.OPEN
            and step[layouts.NEW_STEP_CHILD_AT]
        ):
            calls.setdefault(step[layouts.NEW_STEP_CHILD_AT], []).append(run.steps)
        steps.add_step(context, run, step)
    if run.suspect and run.by_engine and not run.failures and context.level >= EXCUSED_LEASES:
        run.suspect = False
    if run.failures and not function_of(context, run).settings.counts_all:
        # A wait alone is no progress: each failing task may open one, and abandon it.
        has_advanced = any(
            step[layouts.NEW_STEP_STATUS_AT] != steps.OPEN
            or command[layouts.REPORT_NEXT_AT] == _WAIT
            for step in new
        )
        if has_advanced:
            run.failures, run.suspect = 0, False
    if memo is not None:
        rows.put(context.txn, run, rows.MEMO, (memo,))
        run.memo_bytes = len(memo)
    for kind, detail, _ in notes:
        if kind == EVENT_CURSORS and context.level >= UNREAD_INPUT:
            continue  # It is for the next round, which a stop may prevent.
        if kind == POSTPONED:
            context.hints.add(run)
        if kind != BLOCKED or not _blocks(context, command):
            note(context, run, kind, detail)
    if posts or calls:
        _post(context, run, command, calls)


def _post(context: Context, run: Run, command: Fields, calls: dict[bytes, list[int]]) -> None:
    """`calls` has the numbers of the new steps that wait for each child."""
    tracked = receipts.wanted(context, run, command)
    for at, post in enumerate(command[layouts.REPORT_POSTS_AT]):
        if post[CODE_AT] in (START, ORIGIN_START) and post[NESTED_NAMESPACE_AT] == run.namespace:
            waits = calls.get(post[NESTED_NAME_AT])
            code = START_CHILD if post[CODE_AT] == START else ORIGIN_CHILD
            waiting = waits.pop(0) if waits else None
            end = layouts.START_END - NESTED_SHIFT
            start, origin = post[NESTED_ARGUMENTS_AT:end], post[end:]
            post = (code, *start, run.id, run.function, waiting, *origin)
        if at in tracked:
            post = receipts.track(context, run, tracked[at], post, command[layouts.REPORT_NEXT_AT])
        context.posts.add(context, post)
    for child, numbers in calls.items():
        for number in numbers:
            context.posts.add(context, (JOIN, run.namespace, child, run.id, number))


def _blocks(context: Context, command: Fields) -> bool:
    """Below its level such a report is a release with a pause, and brings its own note."""
    what, outcome = command[layouts.REPORT_NEXT_AT], command[layouts.REPORT_OUTCOME_AT]
    return bool(what == _RELEASE and outcome == BLOCKED and context.level >= DEPLOYS)


def _go_on(context: Context, run: Run, command: Fields, failed: int) -> None:
    """`failed` is the state in which a failure ends the run."""
    what: int = command[layouts.REPORT_NEXT_AT]
    output, outcome, amount = command[layouts.REPORT_OUTPUT_AT : layouts.REPORT_STEPS_AT]
    if what == _COMPLETE:
        finish(context, run, COMPLETED, output, outcome)
    elif what == _WAIT:
        caching.keep(context, run, outcome, output)
        run.least = min(amount or 1, steps.URGENT)
        move(context, run, READY if steps.has_news(run) else WAITING)
    elif what == _GO_ON:
        if run.paused:
            move(context, run, READY)
        elif run.late != LATE_WORK:
            lease(context, run, run.lease_ms)
    elif what == _RELEASE and not amount and caching.keep(context, run, outcome, output):
        run.attempt -= 1
        move(context, run, READY)
    elif what == _RELEASE:
        release(context, run)
        if _blocks(context, command) and not run.by_engine:
            blocking.block(context, run, output, amount or 0)
        elif amount:
            move(context, run, DELAYED, context.stamp_ms + amount)
    elif what == _CONTINUE:
        continue_as_new(context, run, output, command[layouts.REPORT_NOTES_AT])
    elif what >= _CANCEL:
        finish(context, run, CANCELLED if what == _CANCEL else TIMED_OUT, output)
    elif not count_failure(context, run, b"failed", output) or what == _FAIL:
        finish(context, run, failed, output)
    else:
        run.suspect = False
        delay_ms = _backoff_ms(context, run) if amount is None else amount
        move(context, run, DELAYED if delay_ms else READY, delay_ms and context.stamp_ms + delay_ms)


def _backoff_ms(context: Context, run: Run) -> int:
    settings = function_of(context, run).settings
    retries = RetryBackoff(settings.backoff_first_ms, settings.backoff_max_ms)
    return pause_ms(retries, run.failures, int.from_bytes(run.id[8:], "big"), run.task)
