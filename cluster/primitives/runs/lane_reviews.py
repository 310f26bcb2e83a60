"""Applies new rules, or a new level, to the lanes and runs that exist, a few in each entry.

The review of a function has a row `function's number -> Review` in LANES, and a timer for its
next step. No limit waits for it, as a take checks what it finds. After the level has risen, the
row `UPGRADE` goes through the functions and begins their reviews.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.kv import keyspace
from cluster.primitives.runs import flow_control, lanes, options, rows, turns
from cluster.primitives.runs.functions import FUNCTIONS
from cluster.primitives.runs.lanes import LANE_BYTES, LANE_TIMER
from cluster.primitives.runs.moves import move, save
from cluster.primitives.runs.record import (
    ASKING,
    BEFORE,
    COMPLETED,
    DELAYED,
    INSIDE,
    OUTSIDE,
    PACED,
    QUEUED,
)
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.packing import pack, unpack
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.functions import Function
    from cluster.primitives.runs.record import Run
    from cluster.state.store import ReadTransaction, WriteTransaction
    from flo.wire.messages.run_rules import RunSchedulingRules

UPGRADE: Final = b"\x00"
KEY_BYTES_MAX: Final = 8
ROWS_PER_STEP: Final = 256
PAUSE_MS: Final = 20
_ROW_COST: Final = 4096
"""What a row takes of an entry's capacity for consequences, which all reviews share."""
_LANES: Final = Table.LANES

_OFFERS: Final = 0
"""The first stage: each lane offers what it may."""
_STATES: Final = 1
"""All runs in the queues of each lane get their state."""
_RUNS: Final = 2
"""Each run of the function is looked at, the oldest first."""


class Review:
    def __init__(self, row: tuple[Any, ...]) -> None:
        full, stage, last_stage, cursor, at_ms = row
        self.full: bytes = full
        self.stage: int = stage
        self.last_stage: int = last_stage
        self.cursor: bytes = cursor
        """Where the stage continues; empty at its beginning."""
        self.at_ms: int = at_ms


def read_review(txn: ReadTransaction, key: bytes) -> Review | None:
    """Raises `CorruptState`."""
    stored = txn.get(_LANES, key)
    if stored is None:
        return None
    row: Any = unpack(unseal(_LANES, key, stored))
    return Review(row)


def _write(context: Context, txn: WriteTransaction, key: bytes, review: Review) -> None:
    at_ms = context.stamp_ms + PAUSE_MS
    row = (review.full, review.stage, review.last_stage, review.cursor, at_ms)
    txn.put(_LANES, key, seal(key, pack(row)))
    context.timers.add(txn, at_ms, LANE_TIMER, key)
    context.timers.announce_wakeup(context, at_ms, review.full)


def after_rise(context: Context, txn: WriteTransaction) -> None:
    if next(iter(txn.scan(_LANES, b"")), None) is not None:
        unfinished = read_review(txn, UPGRADE)
        if unfinished is not None:
            context.timers.remove(txn, unfinished.at_ms, LANE_TIMER, UPGRADE)
        _write(context, txn, UPGRADE, Review((b"", 0, 0, b"", 0)))


def after_change(
    context: Context, full: bytes, function: Function, before: RunSchedulingRules, about: bytes
) -> None:
    """For a function that has been defined anew. `about` is the former one too."""
    rules = function.rules
    if rules.key != before.key:
        function.passed = 0
    has, had = flow_control.has_lanes(context, rules), flow_control.has_lanes(context, before)
    if has and (
        not had or _placing(context, rules, function.about) != _placing(context, before, about)
    ):
        _begin(context, full, function, _RUNS)
    elif had and (not has or _limits(rules) != _limits(before)):
        _begin(context, full, function, _STATES)


def _placing(context: Context, rules: RunSchedulingRules, about: bytes) -> tuple[object, ...]:
    releases = (
        rules.release_paused,
        rules.release_waiting,
        options.releases_backoff(context, about),
    )
    return rules.key, rules.actor_key, flow_control.reserves(rules), releases


def _limits(rules: RunSchedulingRules) -> tuple[object, ...]:
    return rules.concurrency, rules.throttle_ms, rules.throttle_retries


def _begin(context: Context, full: bytes, function: Function, last_stage: int) -> None:
    unfinished = read_review(context.txn, function.number)
    if unfinished is not None:
        context.timers.remove(context.txn, unfinished.at_ms, LANE_TIMER, function.number)
        last_stage = max(last_stage, unfinished.last_stage)
    _step(context, function, Review((full, _OFFERS, last_stage, b"", 0)))


def due(context: Context, key: bytes) -> None:
    """The handler of a review's timer."""
    review = read_review(context.txn, key)
    if review is None:
        raise corrupt(_LANES, key, "a timer refers to a missing review of concurrency keys")
    if key == UPGRADE:
        _upgrade(context, review)
        return
    function = context.functions.get(context.txn, review.full)
    if function is None or function.number != key:
        context.txn.delete(_LANES, key)
    else:
        _step(context, function, review)


def _upgrade(context: Context, review: Review) -> None:
    txn = context.txn
    for _ in range(ROWS_PER_STEP):
        if context.posts.room <= 0:
            break
        found = next(iter(keyspace.scan(txn, FUNCTIONS, review.cursor)), None)
        if found is None:
            txn.delete(_LANES, UPGRADE)
            return
        review.cursor = found[0]
        function = context.functions.get(txn, review.cursor)
        if function is not None and _may_have_lanes(context, function):
            _begin(context, review.cursor, function, _RUNS)
    _write(context, txn, UPGRADE, review)


def _may_have_lanes(context: Context, function: Function) -> bool:
    """A function that has lost its rules may still have runs with a time from its throttle."""
    found = next(iter(context.txn.scan(_LANES, function.number + b"\x00")), None)
    is_used = found is not None and found[0].startswith(function.number)
    return is_used or flow_control.has_lanes(context, function.rules)


def _step(context: Context, function: Function, review: Review) -> None:
    context.functions.changed(review.full, function)
    room = ROWS_PER_STEP
    while room > 0 and context.posts.room > 0 and review.stage <= review.last_stage:
        if review.stage == _RUNS:
            used = _next_run(context, function, review)
        else:
            used = _next_lane(context, function, review, room)
        if not used:
            review.stage, review.cursor = review.stage + 1, b""
        room -= used
        context.posts.room -= _ROW_COST * used
    if review.stage > review.last_stage:
        context.txn.delete(_LANES, function.number)
    else:
        _write(context, context.txn, function.number, review)
    if function.lines:  # A take may have given up among rows that were not reviewed yet.
        context.touch(review.full, 1)


def _next_lane(context: Context, function: Function, review: Review, room: int) -> int:
    """Returns the number of rows that it has looked at: 0 at the end."""
    start = review.cursor or function.number + b"\x00"
    found = next(iter(context.txn.scan(_LANES, start)), None)
    if found is None or not found[0].startswith(function.number):
        return 0
    key, spare = found[0][:LANE_BYTES], room if review.stage == _STATES else 1
    used = flow_control.admit(context, function, key, spare)
    lane = lanes.open_lane(context, function, key)
    used += flow_control.settle(context, function, lane, spare - used)
    is_done = review.stage == _OFFERS or used < spare
    review.cursor = key + b"\xff" * 10 if is_done else key
    return 1 + used


def _next_run(context: Context, function: Function, review: Review) -> int:
    if not any(function.counts[:COMPLETED]):
        return 0
    start = review.cursor or function.number + b"\xff" * 8
    found = next(iter(context.txn.scan_back(Table.LISTED, start)), None)
    if found is None or not found[0].startswith(function.number):
        return 0
    review.cursor = (int.from_bytes(found[0], "big") - 1).to_bytes(len(found[0]), "big")
    run = turns.standing(context.txn, unseal(Table.LISTED, found[0], found[1]))
    if not run.has_ended:
        state = run.state
        if not turns.join_late(context, function, run) and run.gate:
            _review_run(context, function, run)
        if run.is_unsettled or run.row() != run.stored:
            save(context, run, is_news=run.state != state)
    return 1


def _review_run(context: Context, function: Function, run: Run) -> None:
    flow_control.step_aside(context, run)
    data: bytes = rows.need(context.txn, run, rows.BIRTH)[rows.BIRTH_INPUT_AT]
    context.posts.room -= len(data)
    actor = flow_control.actor_of(context, function, run)
    if run.gate == INSIDE:
        if not run.actor:
            flow_control.hold_actor(context, run, actor)
        return
    gate, lane = run.gate, lanes.key_of(function, data)
    # Only an import gives a task number to a run that was never taken. Its time may be its own.
    asks = gate in (ASKING, QUEUED) or (gate == PACED and not run.task)
    has_other_actor = gate in (ASKING, QUEUED) and actor != run.actor
    lacks_place = gate == ASKING and flow_control.reserves(function.rules)
    if lane != run.lane or has_other_actor or lacks_place or (asks and gate == PACED):
        if asks:
            move(context, run, DELAYED)
        flow_control.leave(context, function, run)
        run.lane, run.gate = lane, OUTSIDE if gate == OUTSIDE else BEFORE
        if asks:
            flow_control.advance(context, run)
