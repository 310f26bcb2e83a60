"""What lanes do below level 20: the throttle gives each new run a time, and a run gets its place
when it becomes ready."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.runs.functions import line_key
from cluster.primitives.runs.lanes import FlowControlState, queued_run, read_lane, write_lane
from cluster.primitives.runs.moves import function_of, move, save
from cluster.primitives.runs.record import BEFORE, DELAYED, INSIDE, OUTSIDE, PACED, QUEUED, READY
from cluster.state.checksum import seal, unseal
from cluster.state.fields import ROW_KEY_AT
from cluster.state.store import Table
from flo.wire.limits import TTL_MS_MAX

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.functions import Function
    from cluster.primitives.runs.record import Run

_LANES: Final = Table.LANES
_ADMITTED_MAX: Final = 1000
"""What one command lets in beyond the place that it has freed. Each later end lets in more."""


def advance(context: Context, run: Run) -> None:
    """Takes a run whose time has come as far as its lane allows."""
    lane, rules = read_lane(context.txn, run.lane), function_of(context, run).rules
    now_ms = due_ms = context.stamp_ms
    if lane.pending == run.key:
        lane.pending, lane.first_ms = b"", 0
    if run.gate == BEFORE and rules.throttle_ms:
        due_ms = min(max(now_ms, lane.next_ms), now_ms + TTL_MS_MAX)
        lane.next_ms = due_ms + rules.throttle_ms
    if due_ms > now_ms:
        run.gate = PACED
        move(context, run, DELAYED, due_ms)
    elif run.paused and rules.release_paused:
        run.gate = OUTSIDE
        move(context, run, READY)
    elif 0 < rules.concurrency <= lane.inside:
        run.gate = QUEUED
        lane.queued += 1
        key = line_key(run.lane, run)
        context.txn.insert(_LANES, key, seal(key, run.key))
        move(context, run, DELAYED)
    else:
        lane.inside += 1
        _let_in(context, lane, run)
    write_lane(context, lane)


def _let_in(context: Context, lane: FlowControlState, run: Run) -> None:
    if lane.worker:
        move(context, run, DELAYED)  # A ready run must leave its line under its former favourite.
        run.favourite = lane.worker
    run.gate = INSIDE
    move(context, run, READY)


def adopt(context: Context, function: Function, run: Run) -> bool:
    """Puts an imported run into its lane. One that had begun is inside, whatever the limit,
    unless a pause may have freed its place. Returns whether it shall ask for one."""
    run.gate = PACED if run.state == DELAYED and not run.attempt else INSIDE
    if function.rules.sticky_ms:
        run.favourite = run.holder
    if run.gate == INSIDE and function.rules.release_paused:
        run.gate = OUTSIDE
        was_queued = run.state == DELAYED and run.due_ms == run.created_ms
        return not run.paused and not was_queued
    if run.gate == INSIDE:
        lane = read_lane(context.txn, run.lane)
        lane.inside += 1
        write_lane(context, lane)
    return False


def fill(context: Context, function: Function, lane: FlowControlState) -> None:
    """Lets the next runs in after a place was freed, and writes the lane."""
    _admit(context, function, lane, _ADMITTED_MAX if context.posts.room > 0 else 1)


def widen(context: Context, function: Function) -> None:
    """Lets runs in after the limit was raised."""
    start, left = function.number, _ADMITTED_MAX
    while left > 0:
        row = next(iter(context.txn.scan(_LANES, start)), None)
        if row is None or not row[ROW_KEY_AT].startswith(function.number):
            return
        left -= 1 + _admit(context, function, read_lane(context.txn, row[ROW_KEY_AT]), left)
        start = row[ROW_KEY_AT] + b"\xff" * 10


def _admit(context: Context, function: Function, lane: FlowControlState, most: int) -> int:
    """Lets in as many as there is capacity for, writes the lane, and returns their number."""
    txn, limit = context.txn, function.rules.concurrency
    count = max(0, min(most, lane.queued, limit - lane.inside if limit else most))
    for _ in range(count):
        key, row = next(iter(txn.scan(_LANES, lane.key + b"\x00")))
        run = queued_run(txn, unseal(_LANES, key, row))
        txn.delete(_LANES, key)
        _let_in(context, lane, run)
        save(context, run)
    lane.queued -= count
    lane.inside += count
    context.posts.room -= 1024 * count
    write_lane(context, lane)
    return count
