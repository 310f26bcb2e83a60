"""Moves functions to the partitions of their names, and runs to those of their ids."""

from collections.abc import Iterator
from functools import partial
from typing import Any

from cluster.levels import FLOW_CONTROL
from cluster.primitives.context import Context
from cluster.primitives.objects import object_key, read_object, scan_objects
from cluster.primitives.runs import flow_control, lanes
from cluster.primitives.runs.functions import decode_function, function_key
from cluster.primitives.runs.moves import function_of
from cluster.primitives.runs.record import (
    BEFORE,
    INSIDE,
    OUTSIDE,
    PACED,
    QUEUED,
    find_run,
    write_run,
)
from cluster.restore.moving import DataRepartitioner
from cluster.restore.offline import OfflineRequestExecutor, read_page
from cluster.state.store import ReadTransaction, Table
from flo.wire.admin.export import unpack_rows
from flo.wire.messages.engine_terms import SCHEDULE
from flo.wire.messages.export import (
    ROW_KIND_AT,
    ROW_NAMES_END,
    ROW_NAMESPACE_AT,
    ExportRead,
    ExportRowKind,
    Place,
)
from flo.wire.messages.export_runs import (
    BEFORE_FUNCTIONS,
    FUNCTION_SPREAD_AT,
    LAST_PART,
    PART_FIELDS_AT,
    PART_RUN_AT,
    RUN_INPUT_KEY_AT,
)
from flo.wire.messages.run_ids import derived_id, slot_of_id
from flo.wire.routing import partition_of_slot, slot_of

_Row = tuple[Any, ...]
_Name = tuple[bytes, bytes]

_FUNCTIONS = object_key(b"f", b"", b"")[:-1]
_BEFORE_RUNS: Place = (int(ExportRowKind.RUN), b"", b"", 0, b"", LAST_PART)


def count_runs(old: OfflineRequestExecutor) -> int:
    """Without those that serve schedules, which can be given other ids."""
    count = 0
    for number in old.partitions:
        with old.states.replicas[number].view() as (txn, _):
            for full, function in scan_objects(txn, _FUNCTIONS, b"", decode_function):
                namespace = full[len(_FUNCTIONS) :].partition(b"\x00")[0]
                if not full.startswith(function_key(namespace, SCHEDULE)):
                    count += sum(function.counts)
    return count


class FunctionRunRepartitioner:
    def __init__(self, move: DataRepartitioner) -> None:
        self.dropped = 0
        self._move = move
        self._functions: dict[_Name, _Row] = {}
        self._defined: dict[_Name, set[int]] = {}

    def move_all(self) -> None:
        """Where slots change, only the runs of schedules are moved."""
        move = self._move
        self._move_functions()
        for source, view in enumerate(move.old):
            parts: list[_Row] = []
            for row in self.run_rows(source) if source in move.sources else ():
                parts.append(row)
                if row[ROW_KIND_AT] == ExportRowKind.RUN_INPUT:
                    self._move_run(source, parts)
                    parts = []
            self._move_lanes(view.txn)

    def run_rows(self, source: int) -> Iterator[_Row]:
        return self._rows(source, _BEFORE_RUNS)

    def _rows(self, source: int, after: "Place | None") -> Iterator[_Row]:
        old = self._move.old
        while after is not None:
            rows, after = read_page(old[source], ExportRead(source, after=after), len(old))
            yield from unpack_rows(rows)

    def _move_functions(self) -> None:
        move, spread = self._move, set[_Name]()
        for source in range(len(move.old)):
            for row in self._rows(source, BEFORE_FUNCTIONS):
                if row[ROW_KIND_AT] != ExportRowKind.FUNCTION:
                    break
                name = row[ROW_NAMESPACE_AT:ROW_NAMES_END]
                if row[FUNCTION_SPREAD_AT]:
                    spread.add(name)
                if not row[FUNCTION_SPREAD_AT] or name not in self._functions:
                    self._functions[name] = row
        for name in self._functions:
            move.objects += move.home(*name) in move.share
            for target in move.new.partitions if name in spread else [move.home(*name)]:
                self._define(name, target)

    def _define(self, name: _Name, target: int) -> None:
        defined = self._defined.setdefault(name, set())
        if target not in defined:
            defined.add(target)
            self._move.add_rows(target, [(0, self._functions[name])])

    def _move_run(self, source: int, parts: list[_Row]) -> None:
        move = self._move
        _, namespace, function, _, run = parts[0][:PART_FIELDS_AT]
        if not move.keeps_slots:
            # A named schedule's run has a key.
            key = parts[-1][RUN_INPUT_KEY_AT] if len(parts[-1]) > RUN_INPUT_KEY_AT else b""
            former, present = (
                derived_id(slot_of(namespace, function, count), namespace, function, key)
                for count in (len(move.old), move.new.partition_count)
            )
            if run != former or not function.startswith(SCHEDULE):
                # Of the processes that read this source, one counts it.
                self.dropped += source % move.step in move.share
                return
            run = present
            parts = [(*part[:PART_RUN_AT], run, *part[PART_FIELDS_AT:]) for part in parts]
        target = partition_of_slot(slot_of_id(run), move.new.partition_count)
        if not move.takes(source, target):
            return
        # Runs of a spread function that all were in its home may now be in several partitions.
        self._define((namespace, function), target)
        move.objects += 1
        move.add_rows(target, list(enumerate(parts)))
        gate = self._gate_of(namespace, run) if move.keeps_slots else 0
        if gate in (BEFORE, PACED, QUEUED, OUTSIDE):
            move.add(target, partial(_put_outside, namespace, run, gate))

    def _gate_of(self, namespace: bytes, run_id: bytes) -> int:
        old = self._move.old
        source = partition_of_slot(slot_of_id(run_id), len(old))
        run = find_run(old[source].txn, namespace, run_id)
        return 0 if run is None else run.gate

    def _move_lanes(self, txn: ReadTransaction) -> None:
        """An import counts the runs of a lane, but lacks its debounce, throttle and worker."""
        if next(iter(txn.scan(Table.LANES, b"")), None) is None:
            return
        for name in self._functions:
            if self._move.home(*name) not in self._move.share:
                continue
            function = read_object(txn, function_key(*name), decode_function)
            for key, _ in txn.scan(Table.LANES, function.number) if function else ():
                if function is None or not key.startswith(function.number):
                    break
                if len(key) == lanes.LANE_BYTES:
                    change = partial(_set_lane, name, lanes.read_lane(txn, key))
                    self._move.add(self._move.home(*name), change)


def _put_outside(namespace: bytes, run_id: bytes, gate: int, context: Context) -> None:
    """An imported run that is delayed would skip the throttle, and a retried one the queue too."""
    run = find_run(context.txn, namespace, run_id)
    if run is None or not run.lane:
        return
    if context.level >= FLOW_CONTROL:
        if run.gate == INSIDE and gate == OUTSIDE:
            flow_control.leave(context, function_of(context, run), run)
            run.gate = OUTSIDE
            write_run(context.txn, run)
        return
    if run.gate == INSIDE:
        lane = lanes.read_lane(context.txn, run.lane)
        lane.inside -= 1
        lanes.write_lane(context, lane)
    run.gate = PACED if gate == QUEUED else gate  # A queued one is due, and queues anew.
    write_run(context.txn, run)


def _set_lane(name: _Name, old: lanes.FlowControlState, context: Context) -> None:
    function = context.functions.get(context.txn, function_key(*name))
    assert function is not None, "the function must be defined in the partition that owns it"
    lane = lanes.read_lane(context.txn, function.number + old.key[len(function.number) :])
    lane.next_ms, lane.takes = max(lane.next_ms, old.next_ms), sorted(lane.takes + old.takes)
    if old.forget_ms > lane.forget_ms:
        lane.worker, lane.forget_ms = old.worker, old.forget_ms
    pending = find_run(context.txn, name[0], old.pending[:16]) if old.pending else None
    if pending is not None and pending.lane == lane.key:
        lane.pending, lane.first_ms = pending.key, old.first_ms
    if context.level >= FLOW_CONTROL:
        context.functions.changed(function_key(*name), function)
        flow_control.fill(context, function, lane)
    else:
        lanes.write_lane(context, lane)
