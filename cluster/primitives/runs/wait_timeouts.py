"""Ends the waits whose time is over, in the order of their times.

An event reaches its wait a moment after it was emitted, or much later while an engine restarts. So
a wait for one is *overdue* first: a system key asks the follower, which answers with a HEAR without
data once it has delivered all earlier events. Meanwhile `wake_ms` is the end of the patience.
A sleep or timeout beside such a wait may be its rival, and is treated alike.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import OVERDUE_SLEEPS, OVERDUE_WAITS
from cluster.primitives.kv.commands import kv_get
from cluster.primitives.kv.system import system_namespace
from cluster.primitives.runs import rows, steps, system
from cluster.primitives.runs.moves import save
from cluster.state.store import Table
from flo.wire.messages.event_keys import EVENT_CURSOR, overdue_key
from flo.wire.run_terms import StepKind

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.record import Run
    from cluster.state.store import ReadTransaction

PATIENCE_MS: Final = 3_600_000
"""So long after its time a wait ends even if no follower has answered."""
IMPORT_MARKS: Final = b"runs"
"""Begins the keys in META of an unfinished import, which writes the cursors after the runs."""
_RIVALS: Final = (int(StepKind.SLEEP), int(StepKind.RECEIVE), int(StepKind.CALL))
_SCAN_COST: Final = 256


def end_due(context: Context, run: Run, delivered_ms: int = 0) -> None:
    """All events up to `delivered_ms` have reached the run."""
    holds_sleeps = context.level >= OVERDUE_SLEEPS
    while step := _first_due(context, run, context.stamp_ms):
        is_held = step.kind == steps.EVENT
        if holds_sleeps and step.kind in _RIVALS and step.ended_ms > delivered_ms:
            is_held = holds_sleeps = run.waits > 1 and _awaits_event(context, run)
        if is_held and step.ended_ms > delivered_ms and _asks(context, run, step):
            break
        steps.end_wait(context, run, step, steps.ELAPSED)
    steps.wake(context, run)


def _first_due(context: Context, run: Run, until_ms: int) -> steps.Step | None:
    """Passes over the *deferred* waits, before whose time a held message has come."""
    if not 0 < run.wake_ms <= until_ms or context.posts.room <= 0:
        return None
    if not (held := steps.held_messages(context.txn, run)):
        return steps.first_wait(context.txn, run)
    delivery = rows.get(context.txn, run, rows.DELIVERY) or (0,)
    since_ms = max(delivery[0], *[wait.began_ms for _, wait in held])
    sent_ms, waits = int.from_bytes(held[0][0][25:], "big"), steps.open_steps(context.txn, run)
    step = next((it for it in waits if it.began_ms > since_ms or it.ended_ms < sent_ms), None)
    run.wake_ms = 0 if step is None else step.ended_ms
    return step if 0 < run.wake_ms <= until_ms else None


def _awaits_event(context: Context, run: Run) -> bool:
    context.posts.room -= _SCAN_COST * run.waits
    waits = rows.scan(context.txn, run, rows.WAIT)
    return any(len(row) > rows.WAIT_LISTENER_AT for _, row in waits)


def _asks(context: Context, run: Run, step: steps.Step) -> bool:
    """Makes a wait overdue, unless no follower could bring it an event any more."""
    now_ms, last_ms = context.stamp_ms, step.ended_ms + PATIENCE_MS
    if context.level < OVERDUE_WAITS or step.ended_ms == step.began_ms or last_ms <= now_ms:
        return False
    if kv_get(context.txn, now_ms, system_namespace(run.namespace), EVENT_CURSOR) is None:
        key, _ = next(context.txn.scan(Table.META, IMPORT_MARKS), (b"", b""))
        if context.level < OVERDUE_SLEEPS or not key.startswith(IMPORT_MARKS):
            return False
    system.write(context, run.namespace, ((overdue_key(now_ms, run.id), b"", PATIENCE_MS),))
    run.wake_ms = last_ms
    return True


def hear(context: Context, run: Run, number: int, position: bytes, data: bytes) -> bool:
    """Takes a HEAR that only shows how far the follower is: its answer, or an event that has come
    too late for its wait. Returns false for any other."""
    if context.level < OVERDUE_WAITS:
        return False
    at_ms = _time_of(position)
    if data:
        if not run.wake_ms or number >= run.steps:
            return False
        step = steps.read_step(context.txn, run, number)
        is_wait = step.status == steps.OPEN and step.kind == steps.EVENT
        if not (is_wait and 0 < step.ended_ms < at_ms and step.ended_ms <= context.stamp_ms):
            if is_wait and context.level >= OVERDUE_SLEEPS and run.waits > 1:
                _end_earlier(context, run, at_ms)
            return False
        at_ms = step.ended_ms
    if run.waits:
        run.wake_ms = _first_ms(context.txn, run)
        end_due(context, run, at_ms)
        save(context, run)
    return True


def _end_earlier(context: Context, run: Run, at_ms: int) -> None:
    """Ends the waits whose time was over before an event. The timer looks at the others again."""
    run.wake_ms = _first_ms(context.txn, run)
    while step := _first_due(context, run, min(at_ms - 1, context.stamp_ms)):
        steps.end_wait(context, run, step, steps.ELAPSED)
    steps.wake(context, run)
    save(context, run)


def is_overdue(txn: ReadTransaction, run: Run) -> bool:
    return run.wake_ms > 0 and run.wake_ms != _first_ms(txn, run)


def _first_ms(txn: ReadTransaction, run: Run) -> int:
    return rows.time_of_wait(rows.first(txn, run, rows.WAIT))


def _time_of(position: bytes) -> int:
    """0 for what is no position of a record."""
    digits = position[:16]
    is_valid = len(position) == 32 and not digits.strip(b"0123456789abcdef")
    return int(digits.decode(), 16) if is_valid else 0
