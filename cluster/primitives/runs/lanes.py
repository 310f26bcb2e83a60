"""The rows of a lane, which has the runs of a function with one value at its `key`.

A row of LANES is `function's number + digest of the value -> FlowControlState`. A lane without runs
goes when its throttle has passed, and a sticky one not before it has forgotten its worker.

From level 20 on, a run that could work stands in a queue of its lane: `QUEUES + lane + name of the
queue + inverted priority + number -> id`. The runs of a queue have the same line and the same
*needs*, so a take may have all of them or none. While the lane can meet these needs, the first run
of the queue also stands in its line, where takes find it.
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.runs.functions import (
    ENGINE_TOPIC,
    OF_LANES,
    WORKER_TOPIC,
    engine_line,
    function_key,
    line_key,
)
from cluster.primitives.runs.inputs import value_at
from cluster.primitives.runs.options import THROTTLE_PER_S, number_in
from cluster.primitives.runs.record import (
    ASKING,
    DELAYED,
    FIRST_TAKE,
    PAID,
    READY,
    RETRY,
    read_run,
)
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.packing import pack, unpack
from cluster.state.store import Table
from flo.wire.messages.run_rules import GROUPED_MS_MAX

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.functions import Function
    from cluster.primitives.runs.record import Run
    from cluster.state.store import ReadTransaction
    from flo.wire.messages.run_rules import RunSchedulingRules

LANE_TIMER: Final = 8
LANE_BYTES: Final = 24
QUEUES: Final = b"\xfe"
"""The number of no function begins with it."""
PLACE: Final = 8
"""A need beside `FIRST_TAKE` and `RETRY`: a place under the limit of concurrency."""
CACHED_MS: Final = 1000
"""How long a ready run waits for the worker that has it in its cache."""

_LANES: Final = Table.LANES
_LINES: Final = Table.LINES
_UNLIMITED: Final = 1 << 60
_CHANGES: Final = 2
"""The states that `settle` may always change in a queue. Only new rules call for more."""
_SPANS_MS: Final[list[int]] = [20, 25, 40, 50]
ORDER_BYTES: Final = 9
_NAME_BYTES: Final = 14
_BLANK: Final = (0, 0, b"", 0, 0, 0)
_NO_QUEUE: Final[tuple[Any, ...]] = (0, 0, b"", b"", b"", b"", b"", b"", 0, ())

# The row of a lane, which may end before `worker` or `takes`.
_INSIDE_AT: Final = 0
_QUEUED_AT: Final = 1
_PENDING_AT: Final = 2
_FIRST_MS_AT: Final = 3
_NEXT_MS_AT: Final = 4
_AT_MS_AT: Final = 5
_WORKER_AT: Final = 6
_FORGET_MS_AT: Final = 7
_TAKES_AT: Final = 8
_QUEUES_AT: Final = 9


class LaneQueue:
    """An *order* is the inverted priority and the number of a run."""

    def __init__(self, name: bytes, row: tuple[Any, ...]) -> None:
        count, ready, edge, first, first_run, topic, rank, offered, weight, turns = row
        self.name = name
        """Its line without the function's number, then its needs."""
        self.needs: int = name[-1]
        self.count: int = count
        self.ready: int = ready
        """So many of its first runs are `READY`, and the others `DELAYED`. Takes do not depend on
        that: it tells users how many could begin now."""
        self.edge: bytes = edge
        """The runs up to this order are the ready ones."""
        self.first: bytes = first
        """The order of its first run."""
        self.first_run: bytes = first_run
        self.topic: bytes = topic
        """That of the takes to wake; a worker's if the runs wait for their favourite."""
        self.rank: bytes = rank
        """The end of the key of its row in LINES; empty if it has none."""
        self.offered: bytes = offered
        """The run in that row."""
        self.weight: int = weight
        """What that row adds to the length of the line."""
        self.turns: list[bytes] = list(turns)
        """The rank that it has got for each priority, until it has had that turn."""

    def row(self) -> tuple[object, ...]:
        runs = (self.count, self.ready, self.edge, self.first, self.first_run, self.topic)
        return self.name, *runs, self.rank, self.offered, self.weight, self.turns


class FlowControlState:
    def __init__(self, key: bytes, row: tuple[Any, ...]) -> None:
        self.key = key
        self.inside: int = row[_INSIDE_AT]
        self.queued: int = row[_QUEUED_AT]
        """The runs that wait to be let in; see `flow_control.py`."""
        self.pending: bytes = row[_PENDING_AT]
        """The run that waits for the debounce."""
        self.first_ms: int = row[_FIRST_MS_AT]
        """When the first of the runs came that `pending` has replaced."""
        self.next_ms: int = row[_NEXT_MS_AT]
        """The next time that the throttle gives out."""
        self.at_ms: int = row[_AT_MS_AT]
        self.worker: bytes = row[_WORKER_AT] if len(row) > _WORKER_AT else b""
        """In a sticky lane: who had the run that has left last."""
        self.forget_ms: int = row[_FORGET_MS_AT] if len(row) > _WORKER_AT else 0
        self.takes: list[int] = list(row[_TAKES_AT]) if len(row) > _TAKES_AT else []
        """The times of the latest takes that the throttle has counted; see `span_for`."""
        self.queues: list[LaneQueue] = []
        if len(row) > _TAKES_AT:
            stored: tuple[tuple[Any, ...], ...] = row[_QUEUES_AT]
            self.queues = [LaneQueue(each[0], each[1:]) for each in stored]

    def find(self, name: bytes) -> LaneQueue | None:
        for queue in self.queues:
            if queue.name == name:
                return queue
        return None


def key_of(function: Function, data: bytes) -> bytes:
    """The lane of an input. Inputs without a value at the path share one."""
    value = value_at(data, function.rules.key) or b""
    return function.number + blake2b(value, digest_size=16).digest()


def read_lane(txn: ReadTransaction, key: bytes) -> FlowControlState:
    stored = txn.get(_LANES, key)
    row: Any = _BLANK if stored is None else unpack(unseal(_LANES, key, stored))
    return FlowControlState(key, row)


def open_lane(context: Context, function: Function, key: bytes) -> FlowControlState:
    return follow_rate(context, function, read_lane(context.txn, key))


def follow_rate(context: Context, function: Function, lane: FlowControlState) -> FlowControlState:
    """Sets `next_ms` by the present rate, or to 0 if it has passed. Whoever writes the lane then
    must `settle` it."""
    now_ms, gap_ms = context.stamp_ms, function.rules.throttle_ms
    span_ms, count = span_for(function)
    next_ms = lane.takes[-count] + span_ms if len(lane.takes) >= count else 0
    if gap_ms and lane.next_ms > now_ms and not lane.takes:
        # A lower level has given out times in advance. Only the next of them counts.
        next_ms = now_ms + 1 + (lane.next_ms - now_ms - 1) % gap_ms
    lane.next_ms = next_ms if next_ms > now_ms else 0
    return lane


def return_time(context: Context, key: bytes) -> None:
    """For a run that has passed the throttle of a lower level and not begun: its time is unused."""
    lane = read_lane(context.txn, key)
    if lane.next_ms and not lane.takes:
        lane.next_ms = 0
        write_lane(context, lane)


def span_of(gap_ms: int) -> tuple[int, int]:
    """A time, and the takes that a throttle allows within any such time. A short gap would be lost
    in the round trip of a take, so several share a span that divides a second."""
    best_ms, count = gap_ms, 1
    if 0 < gap_ms <= GROUPED_MS_MAX:
        count = 0
        for span_ms in _SPANS_MS:
            if span_ms // gap_ms * best_ms > count * span_ms:
                best_ms, count = span_ms, span_ms // gap_ms
    return best_ms, count


def span_for(function: Function) -> tuple[int, int]:
    """`span_of` the function's throttle."""
    gap_ms = function.rules.throttle_ms
    if 1 < gap_ms <= GROUPED_MS_MAX and THROTTLE_PER_S in function.about:
        return _closest_span(gap_ms, function.about)
    return span_of(gap_ms)


@lru_cache(maxsize=256)
def _closest_span(gap_ms: int, about: bytes) -> tuple[int, int]:
    """The span that comes closest to the rate in `about`, and lets no second exceed it."""
    best_ms, best = span_of(gap_ms)
    rate = number_in(about, THROTTLE_PER_S)
    if rate * (gap_ms - 1) <= 1000:  # Else the gap is not that of this rate.
        for span_ms in range(_SPANS_MS[0], _SPANS_MS[-1] + 1):
            count = rate // -(-1000 // span_ms)
            if count * best_ms > best * span_ms:
                best_ms, best = span_ms, count
    return best_ms, best


def write_lane(context: Context, lane: FlowControlState) -> None:
    txn, key = context.txn, lane.key
    is_used = bool(lane.inside or lane.queued or lane.pending)
    until_ms = max(
        lane.next_ms, lane.forget_ms, lane.takes[-1] + _SPANS_MS[-1] if lane.takes else 0
    )
    at_ms = 0 if is_used or until_ms <= context.stamp_ms else until_ms
    if lane.queues:
        is_used, at_ms = True, lane.next_ms
    if at_ms != lane.at_ms:
        if lane.at_ms:
            context.timers.remove(txn, lane.at_ms, LANE_TIMER, key)
        if at_ms:
            context.timers.insert(txn, at_ms, LANE_TIMER, key)
            if lane.queues:
                context.timers.announce_wakeup(context, at_ms, lane.queues[0].topic)
        lane.at_ms = at_ms
    if not is_used and not at_ms:
        txn.delete(_LANES, key)
        return
    row: list[object] = [lane.inside, lane.queued, lane.pending, lane.first_ms, lane.next_ms, at_ms]
    if lane.worker or lane.takes or lane.queues:
        row += [lane.worker, lane.forget_ms]
    if lane.takes or lane.queues:
        row += [lane.takes, [queue.row() for queue in lane.queues]]
    txn.put(_LANES, key, seal(key, pack(row)))


def is_throttled(rules: RunSchedulingRules, needs: int) -> bool:
    is_counted = bool(needs & FIRST_TAKE) or (bool(needs & RETRY) and rules.throttle_retries)
    return is_counted and rules.throttle_ms > 0


def capacity(rules: RunSchedulingRules, lane: FlowControlState, needs: int) -> int:
    """How many runs with these needs could be taken now."""
    most = _UNLIMITED
    if needs & PLACE and rules.concurrency:
        most = max(0, rules.concurrency - lane.inside)
    if is_throttled(rules, needs):
        most = min(most, 0 if lane.next_ms else 1)
    return most


def line_of(function: Function, queue: LaneQueue) -> bytes:
    return (bytes(8) if function.rules.engine else function.number) + queue.name[:-1]


def enqueue(context: Context, function: Function, run: Run) -> bool:
    """Puts a ready run into a queue of its lane, where it may become delayed. False if it belongs
    into its line: it needs nothing, and has no keys to take turns with or waits for a favourite."""
    if not run.owes:
        run.owes = PAID if run.attempt or run.steps else FIRST_TAKE
    needs = (0 if run.owes & PAID else run.owes) | (PLACE if run.gate == ASKING else 0)
    if not needs and (run.due_ms or not function.rules.key):
        return False
    line = engine_line(suspect=run.suspect) if run.by_engine else function.line_of(run)
    flags = line[-1] if run.by_engine else line[-1] | OF_LANES
    run.queue, run.is_unsettled = line[8:-1] + bytes([flags, needs]), True
    lane, order = open_lane(context, function, run.lane), line_key(b"", run)
    queue = lane.find(run.queue)
    if queue is None:
        queue = LaneQueue(run.queue, _NO_QUEUE)
        queue.topic = _topic_of(run)
        if not lane.queues and 0 < lane.next_ms == lane.at_ms:
            context.timers.announce_wakeup(context, lane.at_ms, queue.topic)
        lane.queues.append(queue)
    if queue.count == queue.ready and queue.ready < capacity(function.rules, lane, needs):
        queue.edge = max(queue.edge, order)
    if order <= queue.edge:
        queue.ready += 1
    else:
        _set_state(function, run, DELAYED)
        run.due_ms = 0
    if not queue.count or order < queue.first:
        queue.first, queue.first_run = order, run.key
    queue.count += 1
    key = QUEUES + run.lane + run.queue + order
    context.txn.insert(_LANES, key, seal(key, run.key))
    write_lane(context, lane)
    return True


def dequeue(context: Context, function: Function, run: Run) -> None:
    """Undoes `enqueue`, so the run is ready. Raises `CorruptState`."""
    lane, order = open_lane(context, function, run.lane), line_key(b"", run)
    queue, key = lane.find(run.queue), QUEUES + run.lane + run.queue + order
    if queue is None or not context.txn.delete(_LANES, key):
        raise corrupt(Table.RUNS, run.id, "a run is missing from the queue of its concurrency key")
    queue.count -= 1
    if run.state == READY:
        queue.ready -= 1
    if queue.count and order == queue.first:
        queue.first, queue.first_run = _neighbour(context.txn, key, backwards=False)
    _set_state(function, run, READY)
    run.queue, run.is_unsettled = b"", True
    write_lane(context, lane)


def settle(
    context: Context, function: Function, lane: FlowControlState, own: Run | None, spare: int = 0
) -> list[Run]:
    """Offers the runs that an opened lane allows now, withdraws the others, and writes the lane.

    `own` is a run that the caller will save. Returns the other runs whose state has
    changed, to be saved too. `spare` allows so many more changes than one event needs.
    """
    changed: list[Run] = []
    for queue in lane.queues:
        most = min(queue.count, capacity(function.rules, lane, queue.needs))
        for _ in range(min(abs(most - queue.ready), max(_CHANGES, spare - len(changed)))):
            run = _move_edge(context, lane, queue, own, grows=most > queue.ready)
            _set_state(function, run, READY if run.state == DELAYED else DELAYED)
            if run.state == READY and not run.due_ms and queue.topic.startswith(WORKER_TOPIC):
                run.due_ms = context.stamp_ms + (function.rules.sticky_ms or CACHED_MS)
            if run is not own:
                changed.append(run)
        gained = _offer(context, function, queue, is_open=most > 0)
        if gained > 0:
            context.touch(queue.topic, gained)
    lane.queues = [queue for queue in lane.queues if queue.count]
    write_lane(context, lane)
    return changed


def _topic_of(run: Run) -> bytes:
    if run.by_engine:
        return ENGINE_TOPIC
    return WORKER_TOPIC + run.favourite if run.due_ms else function_key(run.namespace, run.function)


def _move_edge(
    context: Context, lane: FlowControlState, queue: LaneQueue, own: Run | None, *, grows: bool
) -> Run:
    """Moves the edge over the first delayed run, or back over the last ready one; returns it."""
    order, key = queue.first, queue.first_run
    if queue.ready > (0 if grows else 1):
        start = QUEUES + lane.key + queue.name + queue.edge + (b"\x00" if grows else b"")
        order, key = _neighbour(context.txn, start, backwards=not grows)
    before = int.from_bytes(order, "big") - 1
    queue.edge = order if grows else before.to_bytes(ORDER_BYTES, "big")
    queue.ready += 1 if grows else -1
    return own if own is not None and key == own.key else queued_run(context.txn, key)


def _offer(context: Context, function: Function, queue: LaneQueue, *, is_open: bool) -> int:
    """Updates the row of a queue in its line. Returns by how much the line has grown."""
    rank, line = b"", line_of(function, queue)
    if not is_open or not function.rules.key:
        queue.turns = []
    if is_open:
        rank = _turn(context, queue) if function.rules.key else queue.first
    offered = queue.first_run if is_open else b""
    if rank != queue.rank or offered != queue.offered:
        if queue.rank and not context.txn.delete(_LINES, line + queue.rank):
            raise corrupt(
                _LINES, line + queue.rank, "the first run of a concurrency key is missing"
            )
        if is_open:
            context.txn.insert(_LINES, line + rank, seal(line + rank, offered))
        queue.rank, queue.offered = rank, offered
    gained = (max(1, queue.ready) if is_open else 0) - queue.weight
    queue.weight += gained
    if gained and not function.rules.engine:
        function.lines[line] = function.lines.get(line, 0) + gained
        if not function.lines[line]:
            del function.lines[line]
    return gained


def _turn(context: Context, queue: LaneQueue) -> bytes:
    """The rank of a queue at the priority of its first run. A new one is behind all others."""
    for rank in queue.turns:
        if rank[0] == queue.first[0]:
            return rank
    queue.turns.append(queue.first[:1] + context.new_id().to_bytes(8, "big"))
    return queue.turns[-1]


def _set_state(function: Function, run: Run, state: int) -> None:
    function.counts[run.state] -= 1
    function.counts[state] += 1
    run.state = state


def _neighbour(txn: ReadTransaction, start: bytes, *, backwards: bool) -> tuple[bytes, bytes]:
    """Order and key of the run at or next to a place in a queue. Raises `CorruptState`."""
    prefix = start[: len(QUEUES) + LANE_BYTES + _NAME_BYTES]
    for key, row in txn.scan_back(_LANES, start) if backwards else txn.scan(_LANES, start):
        if key.startswith(prefix):
            return key[len(prefix) :], unseal(_LANES, key, row)
        break
    raise corrupt(_LANES, start, "the queue of a concurrency key is shorter than its count")


def queued_run(txn: ReadTransaction, key: bytes) -> Run:
    """Raises `CorruptState`."""
    run = read_run(txn, key)
    if run is None:
        raise corrupt(_LANES, key, "a concurrency queue refers to a missing run")
    return run
