"""The way of a run through its lane (`lanes.py`): it asks for a place, gets one, and leaves.

A take gives the place. Two kinds of runs wait to be *let in* before that, in rows `lane + inverted
priority + number -> id` of LANES. A run with an actor needs the only place of the actor's lane. A
run of a sticky lane gets its place in advance, since no other may pass it while it waits for its
worker. Below level 20 all runs are let in (`early_lanes.py`).
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from cluster.levels import FLOW_CONTROL
from cluster.primitives.runs import early_lanes, lanes, options, rows
from cluster.primitives.runs.functions import line_key
from cluster.primitives.runs.inputs import value_at
from cluster.primitives.runs.lanes import (
    FlowControlState,
    key_of,
    queued_run,
    read_lane,
    write_lane,
)
from cluster.primitives.runs.moves import function_of, move, save
from cluster.primitives.runs.postponed import refusal_of
from cluster.primitives.runs.record import (
    ASKING,
    BEFORE,
    DELAYED,
    FIRST_TAKE,
    HELD,
    INSIDE,
    OUTSIDE,
    PAID,
    QUEUED,
    READY,
    RETRY,
    WAITING,
)
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.functions import Function
    from cluster.primitives.runs.record import Run
    from flo.wire.messages.run_rules import RunSchedulingRules

_LANES: Final = Table.LANES
_REMEMBERED_MS: Final = 3_600_000
"""How long a sticky lane without runs remembers its worker."""


def has_lanes(context: Context, rules: RunSchedulingRules) -> bool:
    return rules.has_lanes or (bool(rules.key) and context.level >= FLOW_CONTROL)


def reserves(rules: RunSchedulingRules) -> bool:
    """Whether a run gets its place before its take."""
    return rules.sticky_ms > 0 and not rules.actor_key


def has_begun(run: Run) -> bool:
    return bool(run.attempt or run.steps or run.owes & (PAID | RETRY))


def actor_of(context: Context, function: Function, run: Run) -> bytes:
    """The lane of a run's actor; empty if its function has no `actor_key`."""
    if not function.rules.actor_key:
        return b""
    birth = rows.need(context.txn, run, rows.BIRTH)
    value = value_at(birth[rows.BIRTH_INPUT_AT], function.rules.actor_key) or b""
    return function.number + blake2b(value, digest_size=16, person=b"actor").digest()


def lane_due(context: Context, key: bytes) -> None:
    """The handler of a lane's timer."""
    lane = read_lane(context.txn, key)
    if not lane.queues:
        context.txn.delete(_LANES, key)
        return
    function = function_of(context, queued_run(context.txn, lane.queues[0].first_run))
    lane.at_ms = 0
    settle(context, function, lanes.follow_rate(context, function, lane))


def settle(context: Context, function: Function, lane: FlowControlState, spare: int = 0) -> int:
    """`lanes.settle` for a caller that holds no run of a queue. Returns how many have changed."""
    changed = lanes.settle(context, function, lane, None, spare)
    for run in changed:
        save(context, run)
    return len(changed)


def advance(context: Context, run: Run) -> None:
    """Has a run without a place ask for one, as its time has come."""
    if context.level < FLOW_CONTROL:
        early_lanes.advance(context, run)
        return
    function, lane = function_of(context, run), read_lane(context.txn, run.lane)
    if lane.pending == run.key:
        lane.pending, lane.first_ms = b"", 0
        write_lane(context, lane)
    if lane.queued:
        admit(context, function, run.lane, 1)
    _ask(context, function, run)


def _ask(context: Context, function: Function, run: Run) -> None:
    rules = function.rules
    run.actor = b"" if run.paused else actor_of(context, function, run)
    if run.paused:
        run.gate = OUTSIDE
        move(context, run, READY)
    elif run.actor or reserves(rules):
        lane = read_lane(context.txn, run.actor or run.lane)
        if lane.queued or _is_full(rules, lane, run):
            run.gate = QUEUED
            move(context, run, DELAYED)
            lane.queued += 1
            key = line_key(lane.key, run)
            context.txn.insert(_LANES, key, seal(key, run.key))
            write_lane(context, lane)
        else:
            _let_in(context, lane, run)
    elif run.cached and _take_free_place(context, function, run, yields=True):
        move(context, run, READY)  # So it can wait for the worker that has it in its cache.
    else:
        move(context, run, DELAYED)
        run.gate, run.favourite = ASKING, b""  # While it waited for one, others would pass it.
        move(context, run, READY)


def _is_full(rules: RunSchedulingRules, lane: FlowControlState, run: Run) -> bool:
    return 0 < (1 if run.actor else rules.concurrency) <= lane.inside


def _let_in(context: Context, lane: FlowControlState, run: Run) -> None:
    lane.inside += 1
    write_lane(context, lane)
    move(context, run, DELAYED)  # A ready run must leave its line under its former favourite.
    run.favourite = lane.worker or run.favourite
    run.gate, run.is_unsettled = ASKING if run.actor else INSIDE, True
    move(context, run, READY)


def admit(context: Context, function: Function, key: bytes, most: int) -> int:
    """Lets runs in while the lane has places, and returns their number. Those that need not be let
    in ask for a place instead: a lower level or other rules have left them here."""
    txn, rules = context.txn, function.rules
    for count in range(most):
        lane = read_lane(txn, key)
        if not lane.queued:
            return count
        row_key, row = next(iter(txn.scan(_LANES, key + b"\x00")))
        run = queued_run(txn, unseal(_LANES, row_key, row))
        is_let_in = not run.paused and (bool(run.actor) or reserves(rules))
        if is_let_in and _is_full(rules, lane, run):
            return count
        txn.delete(_LANES, row_key)
        lane.queued -= 1
        if is_let_in:
            _let_in(context, lane, run)
        else:
            write_lane(context, lane)
            _ask(context, function, run)
        save(context, run)
        context.posts.room -= 1024
    return most


def _take_free_place(context: Context, function: Function, run: Run, *, yields: bool) -> bool:
    """Gives a run that has begun a place at once, if one is free. If it `yields`, one must be left
    for each other such run that is asking."""
    lane, limit = read_lane(context.txn, run.lane), function.rules.concurrency
    used = lane.inside
    for queue in lane.queues:
        if yields and queue.needs & lanes.PLACE and not queue.needs & FIRST_TAKE:
            used += queue.count
    actor = actor_of(context, function, run)
    if 0 < limit <= used or (actor and read_lane(context.txn, actor).inside):
        return False
    _enter(context, run, actor)
    return True


def _enter(context: Context, run: Run, actor: bytes) -> None:
    """Gives a run that stands in no queue its place and its actor, whatever the limits."""
    run.gate, run.is_unsettled = INSIDE, context.level >= FLOW_CONTROL
    _count_in(context, run.lane)
    hold_actor(context, run, actor)


def hold_actor(context: Context, run: Run, actor: bytes) -> None:
    """For a run that has a place and no actor."""
    run.actor = actor
    if actor:
        _count_in(context, actor)


def _count_in(context: Context, key: bytes) -> None:
    lane = read_lane(context.txn, key)
    lane.inside += 1
    write_lane(context, lane)


def count_retry(context: Context, run: Run) -> None:
    """Notes that the next take of a run repeats something."""
    if run.gate and context.level >= FLOW_CONTROL:
        run.owes = RETRY
        if run.queue or run.state == READY:  # Another wait has woken it.
            move(context, run, READY)


def _retries_outside(context: Context, function: Function, run: Run) -> bool:
    """Whether a run has failed or is postponed, and is to wait without a place."""
    is_retried = run.failures > 0 or bool(refusal_of(context.txn, run))
    return is_retried and options.releases_backoff(context, function.about)


def _waits_outside(context: Context, function: Function, run: Run) -> bool:
    if run.state == DELAYED and run.due_ms and not run.queue and not run.blocked:
        return _retries_outside(context, function, run)
    return run.state == WAITING and function.rules.release_waiting


def step_aside(context: Context, run: Run) -> None:
    """Frees the place of a run that is paused, waiting or in a backoff, if its function says so. A
    paused run stops asking for one."""
    if run.state == HELD or run.gate not in (INSIDE, QUEUED, ASKING):
        return
    function = function_of(context, run)
    rules, is_asking = function.rules, run.gate != INSIDE and context.level >= FLOW_CONTROL
    if (run.paused and (rules.release_paused or is_asking)) or _waits_outside(
        context, function, run
    ):
        if run.gate == QUEUED:
            move(context, run, READY)
        leave(context, function, run)
        run.gate = OUTSIDE


def stop_asking(context: Context, run: Run) -> None:
    """For a run that was made to wait without a task. It asks for a place again when it wakes."""
    if run.gate not in (0, INSIDE, OUTSIDE):
        leave(context, function_of(context, run), run)
        run.gate = OUTSIDE
    step_aside(context, run)


def come_back(context: Context, function: Function, run: Run) -> None:
    """Has a resumed run ask for a place. One that waits, and finds none, asks when it wakes."""
    if run.state == READY:
        advance(context, run)
    elif not _waits_outside(context, function, run):
        _take_free_place(context, function, run, yields=False)


def adopt(context: Context, function: Function, run: Run, data: bytes) -> None:
    """Puts an imported run into its lane. One that had begun is inside, whatever the limit, unless
    it may have freed its place or was waiting for one."""
    run.lane, rules = key_of(function, data), function.rules
    if context.level < FLOW_CONTROL:
        if early_lanes.adopt(context, function, run):
            come_back(context, function, run)
        return
    state, due_ms = run.state, run.due_ms
    move(context, run, DELAYED)
    was_queued = state == DELAYED and due_ms <= run.created_ms
    if has_begun(run) and state != WAITING:
        run.owes = RETRY  # An export does not tell whether it is one.
    if rules.sticky_ms:
        run.favourite = run.holder
    if was_queued and (rules.sticky_ms or rules.actor_key):
        run.gate = BEFORE  # Its timer asks, when the run that has the place has been imported too.
        move(context, run, DELAYED, run.created_ms)
        return
    is_released = state != WAITING and _retries_outside(context, function, run)
    if was_queued or (state == READY and (is_released or not has_begun(run))):
        advance(context, run)
        return
    may_be_outside = (rules.release_paused and (run.paused or state != READY)) or (
        rules.release_waiting and (run.paused or state == WAITING)
    )
    if not has_begun(run) and state == DELAYED:
        run.gate = BEFORE
    elif may_be_outside or is_released:
        run.gate = OUTSIDE
    else:
        _enter(context, run, actor_of(context, function, run))
    move(context, run, state, due_ms)
    if run.gate == OUTSIDE and not run.paused:
        come_back(context, function, run)


def leave(context: Context, function: Function, run: Run) -> None:
    """Takes a run that stands in no queue out of its lane, and lets the next ones in."""
    gate, actor = run.gate, run.actor
    lane = read_lane(context.txn, run.lane)
    if gate == INSIDE:
        _count_out(context, function, lane, b"" if actor else run.favourite)
    elif gate == QUEUED and not actor:
        _unqueue(context, lane, run)
    elif lane.pending == run.key:
        lane.pending, lane.first_ms = b"", 0
    run.gate, run.actor, run.is_unsettled = 0, b"", False
    fill(context, function, lane)
    if actor:
        lane = read_lane(context.txn, actor)
        if gate == QUEUED:
            _unqueue(context, lane, run)
        else:
            _count_out(context, function, lane, run.favourite if gate == INSIDE else lane.worker)
        fill(context, function, lane)


def _count_out(context: Context, function: Function, lane: FlowControlState, worker: bytes) -> None:
    lane.inside -= 1
    lane.worker = worker if function.rules.sticky_ms else b""
    lane.forget_ms = context.stamp_ms + _REMEMBERED_MS if lane.worker else 0


def _unqueue(context: Context, lane: FlowControlState, run: Run) -> None:
    lane.queued -= 1
    context.txn.delete(_LANES, line_key(lane.key, run))


def fill(context: Context, function: Function, lane: FlowControlState) -> None:
    """Writes a lane in which a place may be free now, and offers it to the next runs."""
    if context.level < FLOW_CONTROL:
        early_lanes.fill(context, function, lane)
        return
    settle(context, function, lanes.follow_rate(context, function, lane))
    if lane.queued:
        admit(context, function, lane.key, 1)
