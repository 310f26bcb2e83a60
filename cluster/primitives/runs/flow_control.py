"""Lanes: debounce, throttle and limit of concurrency for the runs with one value at a path.

A row of LANES is `function's number + digest of the value -> Lane`; its queued runs follow it, as
`lane + inverted priority + number -> id`. A lane without runs goes when its throttle has passed,
and a sticky one not before it has forgotten its worker.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.runs.functions import line_key
from cluster.primitives.runs.inputs import value_at
from cluster.primitives.runs.moves import function_of, move, save
from cluster.primitives.runs.record import (
    BEFORE,
    DELAYED,
    HELD,
    INSIDE,
    OUTSIDE,
    PACED,
    QUEUED,
    READY,
    read_run,
)
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.packing import pack, unpack
from cluster.state.store import Table
from flo.wire.limits import TTL_MS_MAX

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.functions import Function
    from cluster.primitives.runs.record import Run
    from cluster.state.store import ReadTransaction

LANE_TIMER: Final = 8
LANE_BYTES: Final = 24
_LANES: Final = Table.LANES
_ADMITTED_MAX: Final = 1000
"""What one command lets in beyond the place that it has freed. Each later end lets in more."""
_REMEMBERED_MS: Final = 3_600_000
"""How long a sticky lane without runs remembers its worker."""
_BLANK: Final = (0, 0, b"", 0, 0, 0)


class FlowControlState:
    def __init__(self, key: bytes, row: tuple[Any, ...]) -> None:
        self.key = key
        self.inside: int = row[0]
        self.queued: int = row[1]
        self.pending: bytes = row[2]
        """The run that waits for the debounce."""
        self.first_ms: int = row[3]
        """When the first of the runs came that `pending` has replaced."""
        self.next_ms: int = row[4]
        """The next time that the throttle gives out."""
        self.at_ms: int = row[5]
        self.worker: bytes = row[6] if len(row) > 6 else b""
        """In a sticky lane: who had the run that has left last."""
        self.forget_ms: int = row[7] if len(row) > 6 else 0


def key_of(function: Function, data: bytes) -> bytes:
    """The lane of an input. Inputs without a value at the path share one."""
    value = value_at(data, function.rules.key) or b""
    return function.number + blake2b(value, digest_size=16).digest()


def read_lane(txn: ReadTransaction, key: bytes) -> FlowControlState:
    stored = txn.get(_LANES, key)
    row: Any = _BLANK if stored is None else unpack(unseal(_LANES, key, stored))
    return FlowControlState(key, row)


def write_lane(context: Context, lane: FlowControlState) -> None:
    txn, key = context.txn, lane.key
    is_used = bool(lane.inside or lane.queued or lane.pending)
    until_ms = max(lane.next_ms, lane.forget_ms)
    at_ms = 0 if is_used or until_ms <= context.stamp_ms else until_ms
    if at_ms != lane.at_ms:
        if lane.at_ms:
            context.timers.remove(txn, lane.at_ms, LANE_TIMER, key)
        if at_ms:
            context.timers.insert(txn, at_ms, LANE_TIMER, key)
    if is_used or at_ms:
        row = (lane.inside, lane.queued, lane.pending, lane.first_ms, lane.next_ms, at_ms)
        sticky: tuple[object, ...] = (lane.worker, lane.forget_ms) if lane.worker else ()
        txn.put(_LANES, key, seal(key, pack((*row, *sticky))))
    else:
        txn.delete(_LANES, key)


def lane_due(context: Context, key: bytes) -> None:
    """The handler of a lane's timer."""
    context.txn.delete(_LANES, key)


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


def step_aside(context: Context, run: Run) -> None:
    """Frees the place of a paused run without a task, if its function says so."""
    if run.paused and run.state != HELD and run.gate in (INSIDE, QUEUED):
        function = function_of(context, run)
        if function.rules.release_paused:
            if run.gate == QUEUED:
                move(context, run, READY)
            leave(context, function, run)
            run.gate = OUTSIDE


def come_back(context: Context, function: Function, run: Run) -> None:
    """Has a resumed run ask for a place. One that waits, and finds none, asks when it wakes."""
    if run.state == READY:
        advance(context, run)
        return
    lane = read_lane(context.txn, run.lane)
    if not 0 < function.rules.concurrency <= lane.inside:
        run.gate = INSIDE
        lane.inside += 1
        write_lane(context, lane)


def adopt(context: Context, function: Function, run: Run, data: bytes) -> None:
    """Puts an imported run into its lane. One that had begun is inside, whatever the limit,
    unless a pause may have freed its place."""
    run.lane = key_of(function, data)
    run.gate = PACED if run.state == DELAYED and not run.attempt else INSIDE
    if function.rules.sticky_ms:
        run.favourite = run.holder
    if run.gate == INSIDE and function.rules.release_paused:
        run.gate = OUTSIDE
        was_queued = run.state == DELAYED and run.due_ms == run.created_ms
        if not run.paused and not was_queued:
            come_back(context, function, run)
    elif run.gate == INSIDE:
        lane = read_lane(context.txn, run.lane)
        lane.inside += 1
        write_lane(context, lane)


def leave(context: Context, function: Function, run: Run) -> None:
    """Takes a run out of its lane, and lets the next ones in."""
    lane = read_lane(context.txn, run.lane)
    if run.gate == INSIDE:
        lane.inside -= 1
        lane.worker = run.favourite if function.rules.sticky_ms else b""
        lane.forget_ms = context.stamp_ms + _REMEMBERED_MS if lane.worker else 0
    elif run.gate == QUEUED:
        lane.queued -= 1
        context.txn.delete(_LANES, line_key(run.lane, run))
    elif lane.pending == run.key:
        lane.pending, lane.first_ms = b"", 0
    run.gate = 0
    fill(context, function, lane)


def fill(context: Context, function: Function, lane: FlowControlState) -> None:
    """Lets the next runs in after a place was freed, and writes the lane."""
    _admit(context, function, lane, _ADMITTED_MAX if context.posts.room > 0 else 1)


def widen(context: Context, function: Function) -> None:
    """Lets runs in after the limit was raised."""
    start, left = function.number, _ADMITTED_MAX
    while left > 0:
        row = next(iter(context.txn.scan(_LANES, start)), None)
        if row is None or not row[0].startswith(function.number):
            return
        left -= 1 + _admit(context, function, read_lane(context.txn, row[0]), left)
        start = row[0] + b"\xff" * 10


def _admit(context: Context, function: Function, lane: FlowControlState, most: int) -> int:
    """Lets in as many as there is capacity for, writes the lane, and returns their number."""
    txn, limit = context.txn, function.rules.concurrency
    count = max(0, min(most, lane.queued, limit - lane.inside if limit else most))
    for _ in range(count):
        key, row = next(iter(txn.scan(_LANES, lane.key + b"\x00")))
        run = read_run(txn, unseal(_LANES, key, row))
        if run is None:
            raise corrupt(_LANES, key, "a concurrency queue refers to a missing run")
        txn.delete(_LANES, key)
        _let_in(context, lane, run)
        save(context, run)
    lane.queued -= count
    lane.inside += count
    context.posts.room -= 1024 * count
    write_lane(context, lane)
    return count
