"""Checks that the lanes of a partition agree with its runs."""

from collections import Counter, defaultdict

from cluster.primitives.runs import flow_control, lane_reviews, lanes, stopped_code
from cluster.primitives.runs.functions import Function, line_key
from cluster.primitives.runs.lanes import FlowControlState, LaneQueue
from cluster.primitives.runs.record import (
    ASKING,
    BEFORE,
    DELAYED,
    FIRST_TAKE,
    HELD,
    INSIDE,
    PAID,
    QUEUED,
    READY,
    WAITING,
    Run,
)
from cluster.state.checksum import unseal
from cluster.state.store import ReadTransaction, Table


class LaneAudit:
    def __init__(self, txn: ReadTransaction, runs: list[Run], functions: list[Function]) -> None:
        self._txn, self._runs = txn, runs
        self._functions = {function.number: function for function in functions}
        self._keys = [key for key, _ in txn.scan(Table.LANES, b"")]
        self._reviews = {
            key: review
            for key in self._keys
            if len(key) <= lane_reviews.KEY_BYTES_MAX
            and (review := lane_reviews.read_review(txn, key))
        }
        self._places = [
            place
            for key in self._keys
            if key.startswith(stopped_code.PREFIX) and (place := stopped_code.read_place(txn, key))
        ]
        self._lanes = {
            key: lanes.read_lane(txn, key) for key in self._keys if len(key) == lanes.LANE_BYTES
        }

    def offers(self) -> tuple[list[bytes], Counter[bytes]]:
        """The keys that lanes have in LINES, and what they add to the length of each line."""
        keys: list[bytes] = []
        lengths: Counter[bytes] = Counter()
        for lane in self._lanes.values():
            for queue in lane.queues:
                if queue.rank:
                    line = lanes.line_of(self._functions[lane.key[:8]], queue)
                    keys.append(line + queue.rank)
                    lengths[line] += queue.weight
                    row = self._txn.get(Table.LINES, keys[-1]) or b""
                    assert unseal(Table.LINES, keys[-1], row) == queue.offered == queue.first_run
        return keys, lengths

    def check(self) -> None:
        runs = self._runs
        rows = [line_key(run.actor or run.lane, run) for run in runs if run.gate == QUEUED]
        rows += [line_key(lanes.QUEUES + run.lane + run.queue, run) for run in runs if run.queue]
        rows += [*self._lanes, *self._reviews, *[place.key for place in self._places]]
        assert self._keys == sorted(rows)
        for run in runs:
            self._check_run(run)
        self._check_counts()
        queued: defaultdict[tuple[bytes, bytes], list[Run]] = defaultdict(list)
        for run in runs:
            if run.queue:
                queued[run.lane, run.queue].append(run)
        for key, lane in self._lanes.items():
            for queue in lane.queues:
                self._check_queue(lane, queue, queued.pop((key, queue.name)))
        assert not queued
        timers = [key for key, _ in self._txn.scan(Table.TIMERS, b"") if key[8] == lanes.LANE_TIMER]
        due = [(lane.at_ms, key) for key, lane in self._lanes.items() if lane.at_ms]
        due += [(place.at_ms, place.key) for place in self._places]
        due += [(review.at_ms, key) for key, review in self._reviews.items()]
        assert [(int.from_bytes(key[:8]), key[9:]) for key in timers] == sorted(due)

    def _is_reviewed(self, lane: bytes) -> bool:
        """Whether no row can be left from other rules."""
        return lane[:8] not in self._reviews and lane_reviews.UPGRADE not in self._reviews

    def _check_run(self, run: Run) -> None:
        assert not (run.has_ended and (run.gate or run.owes))
        assert not 0 < run.gate < INSIDE or run.state == DELAYED
        assert not run.actor or run.gate in (QUEUED, ASKING, INSIDE)
        assert not (run.state == READY and run.due_ms) or run.favourite
        if run.queue:
            assert run.state in (READY, DELAYED)
            assert not run.paused
            assert run.gate == (ASKING if run.queue[-1] & lanes.PLACE else INSIDE)
            assert not run.owes & FIRST_TAKE or run.owes & PAID or run.queue[-1] & FIRST_TAKE
            return
        assert run.gate != ASKING
        assert run.state != DELAYED or run.due_ms or run.gate == QUEUED, "nothing ends a delay"
        if run.state == HELD or (run.state == READY and not run.paused):
            assert run.gate in (0, INSIDE), (
                "a run is available to workers without holding a concurrency slot"
            )
            assert run.state == HELD or not run.owes or run.owes & PAID, "it evades the throttle"
        if run.state == WAITING and run.gate == INSIDE and self._is_reviewed(run.lane):
            assert not self._functions[run.lane[:8]].rules.release_waiting

    def _check_counts(self) -> None:
        inside = Counter(place.lane for place in self._places)
        inside.update(run.lane for run in self._runs if run.gate == INSIDE)
        inside.update(run.actor for run in self._runs if run.actor and run.gate != QUEUED)
        queued = Counter(run.actor or run.lane for run in self._runs if run.gate == QUEUED)
        assert {*inside, *queued} <= set(self._lanes)
        pending = {(run.lane, run.key) for run in self._runs if run.gate == BEFORE}
        for key, lane in self._lanes.items():
            assert (lane.inside, lane.queued) == (inside[key], queued[key])
            assert lane.inside or not lane.queued or not self._is_reviewed(key), (
                "a run is queued although its concurrency key has no active run"
            )
            assert not lane.pending or (key, lane.pending) in pending
            if lane.queues:
                assert lane.at_ms == lane.next_ms
            else:
                assert bool(lane.at_ms) != bool(lane.inside or lane.queued or lane.pending)

    def _check_queue(self, lane: FlowControlState, queue: LaneQueue, runs: list[Run]) -> None:
        runs.sort(key=lambda run: line_key(b"", run))
        assert (queue.first, queue.first_run) == (line_key(b"", runs[0]), runs[0].key)
        states = [READY] * queue.ready + [DELAYED] * (queue.count - queue.ready)
        assert [run.state for run in runs] == states
        assert all((run.state == READY) == (line_key(b"", run) <= queue.edge) for run in runs)
        assert queue.weight == (max(1, queue.ready) if queue.rank else 0)
        assert queue.rank[:1] in (b"", queue.first[:1])
        if self._is_reviewed(lane.key):
            function = self._functions[lane.key[:8]]
            rules, (span_ms, count) = function.rules, lanes.span_for(function)
            if lane.next_ms and lane.takes:
                assert lane.next_ms == lane.takes[-count] + span_ms
            most = lanes.capacity(rules, lane, queue.needs)
            assert bool(queue.rank) == (most > 0), "a lane withholds a run, or offers one too many"
            assert queue.ready == min(most, queue.count)
            if rules.has_lanes or rules.key:  # Else former rules have left the queue.
                assert not (queue.needs & lanes.PLACE and flow_control.reserves(rules))
