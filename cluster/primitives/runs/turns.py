"""Chooses the runs of a take that serves a function with lanes, one by one.

A function with a key has two *contenders*: the lane whose turn it is, and the oldest run that
stands in a line by itself. Any other function has its oldest run. A turn says nothing about age, so
it goes first when takes have passed it over once for each other contender.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.runs import flow_control, lanes, rows
from cluster.primitives.runs.functions import LINE_BYTES, OF_LANES
from cluster.primitives.runs.moves import function_of, move, save
from cluster.primitives.runs.record import BEFORE, DELAYED, FIRST_TAKE, INSIDE, READY, read_run
from cluster.state.checksum import corrupt, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.functions import Function
    from cluster.primitives.runs.lanes import LaneQueue
    from cluster.primitives.runs.record import Run
    from cluster.state.store import ReadTransaction

CORRECTIONS_MAX: Final = 256
"""Rows from before a change of the rules that one take corrects. A review does the rest."""
_OWN_PASSES: Final = 7
"""Further times that a turn lets cached runs of its function pass, which would else be replayed."""
_LINES: Final = Table.LINES


class Contender:
    def __init__(
        self, full: bytes, function: Function, rank: bytes, run: bytes, *, is_turn: bool
    ) -> None:
        self.full = full
        """The key of the function's record."""
        self.function = function
        self.rank = rank
        self.run = run
        self.is_turn = is_turn


def standing(txn: ReadTransaction, key: bytes) -> Run:
    """The run of a row in LINES. Raises `CorruptState`."""
    run = read_run(txn, key)
    if run is None:
        raise corrupt(_LINES, key, "the queue of ready runs refers to a missing run")
    return run


def contenders_of(
    txn: ReadTransaction, full: bytes, function: Function, lines: list[bytes]
) -> list[Contender]:
    found: dict[bool, Contender] = {}
    for line in lines:
        is_turn = bool(line[-1] & OF_LANES) and bool(function.rules.key)
        for key, row in txn.scan(_LINES, line):
            if not key.startswith(line):
                raise corrupt(_LINES, line, "a queue of ready runs is shorter than its count")
            if is_turn not in found or key[LINE_BYTES:] < found[is_turn].rank:
                run = unseal(_LINES, key, row)
                found[is_turn] = Contender(full, function, key[LINE_BYTES:], run, is_turn=is_turn)
            break
    return list(found.values())


def winner_of(contenders: list[Contender]) -> Contender:
    priority = min([each.rank[0] for each in contenders])
    rivals = [each for each in contenders if each.rank[0] == priority]
    oldest: Contender | None = None
    turn: Contender | None = None
    for each in rivals:
        if not each.is_turn:
            if oldest is None or each.rank < oldest.rank:
                oldest = each
        elif turn is None or each.function.passed > turn.function.passed:
            turn = each
    if turn is None or oldest is None:
        return turn or oldest or rivals[0]
    least = len(rivals) - 1 + (_OWN_PASSES if oldest.function is turn.function else 0)
    return turn if turn.function.passed >= least else oldest


def count_passes(context: Context, contenders: list[Contender], winner: Contender) -> None:
    for each in contenders:
        if each.is_turn and each.rank[0] == winner.rank[0]:
            each.function.passed = 0 if each is winner else each.function.passed + 1
            context.functions.changed(each.full, each.function)


class Offer:
    """The run that a take gets for a row of one of its `lines`. For the row of a lane, that is the
    lane's first run in any of these lines, so that a key keeps its order."""

    def __init__(self, context: Context, found: Run, lines: list[bytes]) -> None:
        self.run = found
        self._function = function = function_of(context, found)
        self._lane: lanes.FlowControlState | None = None
        self._queues: list[LaneQueue] = []
        if found.queue:
            self._lane = lane = lanes.open_lane(context, function, found.lane)
            self._queues = [
                each for each in lane.queues if each.rank and lanes.line_of(function, each) in lines
            ]
            first = min(self._queues, key=_precedence).first_run
            if first != found.key:
                self.run = lanes.queued_run(context.txn, first)

    def correct(self, context: Context) -> bool:
        """Withdraws the offer if it has been made under other rules; returns whether it did."""
        function, lane, run = self._function, self._lane, self.run
        if lane is not None:
            if all(lanes.capacity(function.rules, lane, each.needs) for each in self._queues):
                return False
            flow_control.settle(context, function, lane)
            return True
        if not join_late(context, function, run):
            return False
        save(context, run)
        return True

    def accept(self, context: Context) -> None:
        """Gives the run what it needs, and ends the turn of its lane. The caller leases it."""
        lane, run, rules = self._lane, self.run, self._function.rules
        if lane is None:
            return
        needs = run.queue[-1]
        if needs & lanes.PLACE:
            lane.inside += 1
            run.gate = INSIDE
        if lanes.is_throttled(rules, needs):
            lane.takes.append(context.stamp_ms)
            lane.takes = lane.takes[-lanes.span_for(self._function)[1] :]
        for queue in self._queues:
            queue.turns = [rank for rank in queue.turns if rank[0] != 255 - run.priority]
        lanes.write_lane(context, lane)

    def follow_up(self, context: Context) -> None:
        """After the lease: the next run that a lower level has queued takes its place."""
        if self._lane is not None and self._lane.queued:
            flow_control.admit(context, self._function, self._lane.key, 1)


def _precedence(queue: LaneQueue) -> bytes:
    """By priority, then the runs that have begun, then by age."""
    return queue.first[:1] + bytes([queue.needs & FIRST_TAKE]) + queue.first[1:]


def join_late(context: Context, function: Function, run: Run) -> bool:
    """Subjects a run to the lanes of its function that has not begun, and is from before them or
    from a lower level. Returns whether it has changed."""
    if run.owes or flow_control.has_begun(run):
        return False
    if run.gate == INSIDE and run.state == READY and not run.paused:
        lanes.return_time(context, run.lane)
        if flow_control.reserves(function.rules):
            move(context, run, READY)
        else:
            move(context, run, DELAYED)
            flow_control.leave(context, function, run)
            flow_control.advance(context, run)
        return True
    if run.gate or not flow_control.has_lanes(context, function.rules):
        return False
    data: bytes = rows.need(context.txn, run, rows.BIRTH)[rows.BIRTH_INPUT_AT]
    context.posts.room -= len(data)
    run.lane, run.gate = lanes.key_of(function, data), BEFORE
    if run.state == READY:
        flow_control.advance(context, run)
    return True
