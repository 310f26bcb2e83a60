"""The place in a lane that the code of a stopped run keeps until its worker has ended that code.

The run itself has ended, and may be retried or removed. So the place has a row of its own in
LANES, `PREFIX + task + the run's id -> KeptPlace`, and is leased as the task was. Exports leave it
out. From level 21 on the run's record has that lease too, so that a rollback can wait for the code.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.levels import KEPT_PLACES, ROLLBACK_OUTCOMES
from cluster.primitives.runs import flow_control, lane_reviews, options
from cluster.primitives.runs.functions import function_key
from cluster.primitives.runs.lanes import LANE_BYTES, LANE_TIMER, read_lane, write_lane
from cluster.primitives.runs.moves import function_of
from cluster.primitives.runs.record import HELD, INSIDE
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.packing import pack, unpack
from cluster.state.store import Table
from flo.wire.run_terms import STOPPED_LEASE_MS_MAX

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.record import Run
    from cluster.state.store import ReadTransaction

PREFIX: Final = b"\xff"
"""The number of no function begins with it."""
_LANES: Final = Table.LANES


class KeptPlace:
    def __init__(self, key: bytes, row: tuple[Any, ...]) -> None:
        namespace, function, lane, lease_ms, at_ms, is_late = row
        self.key = key
        self.namespace: bytes = namespace
        self.function: bytes = function
        self.lane: bytes = lane
        self.lease_ms: int = lease_ms
        self.at_ms: int = at_ms
        self.is_late: bool = is_late
        """Three quarters of its lease are over."""


def _key_of(run_id: bytes, task: int) -> bytes:
    return PREFIX + task.to_bytes(8, "big") + run_id


def read_place(txn: ReadTransaction, key: bytes) -> KeptPlace | None:
    """Raises `CorruptState`."""
    stored = txn.get(_LANES, key)
    if stored is None:
        return None
    row: Any = unpack(unseal(_LANES, key, stored))
    return KeptPlace(key, row)


def keep_place(context: Context, run: Run) -> None:
    """For a run that is about to end against the will of its holder."""
    if run.state == HELD and not run.by_engine and context.level >= ROLLBACK_OUTCOMES:
        run.stopped_task = run.task
        renew(context, run, run.lease_ms, releases=False)
    if run.state != HELD or run.gate != INSIDE or context.level < KEPT_PLACES:
        return
    function = function_of(context, run)
    if not function.rules.concurrency or not options.option(context, function, options.KEEPS_PLACE):
        return
    lane = read_lane(context.txn, run.lane)
    lane.inside += 1
    write_lane(context, lane)
    lease_ms = min(run.lease_ms or STOPPED_LEASE_MS_MAX, STOPPED_LEASE_MS_MAX)
    row = (run.namespace, run.function, run.lane, lease_ms, 0, False)
    _write(context, KeptPlace(_key_of(run.id, run.task), row), lease_ms - lease_ms // 4)


def renew(context: Context, run: Run, ms: int, *, releases: bool) -> None:
    """Renews or ends the lease of the run's stopped task."""
    ms = ms or function_of(context, run).settings.lease_ms or STOPPED_LEASE_MS_MAX
    run.stopped_until_ms = 0 if releases else context.stamp_ms + min(ms, STOPPED_LEASE_MS_MAX)
    if releases:
        run.stopped_task = 0


def touch(
    context: Context, namespace: bytes, lease: tuple[bytes, int], ms: int, *, releases: bool
) -> None:
    """Renews or frees the place that a task has kept, if any."""
    if context.level < KEPT_PLACES:
        return
    place = read_place(context.txn, _key_of(lease[0], lease[1]))
    if place is None or place.namespace != namespace:
        return
    context.timers.remove(context.txn, place.at_ms, LANE_TIMER, place.key)
    if releases:
        _free(context, place)
    else:
        place.lease_ms, place.is_late = min(ms or place.lease_ms, STOPPED_LEASE_MS_MAX), False
        _write(context, place, place.lease_ms - place.lease_ms // 4)


def lane_or_place_due(context: Context, key: bytes) -> None:
    """The handler of the timers of LANES. The lease of a place ends in two steps, as a run's."""
    if len(key) == LANE_BYTES:
        flow_control.lane_due(context, key)
        return
    if len(key) <= lane_reviews.KEY_BYTES_MAX:
        lane_reviews.due(context, key)
        return
    place = read_place(context.txn, key)
    if place is None:
        raise corrupt(_LANES, key, "a timer refers to a missing concurrency slot")
    if place.is_late:
        _free(context, place)
    else:
        place.is_late = True
        _write(context, place, place.lease_ms // 4 + 1)


def _write(context: Context, place: KeptPlace, for_ms: int) -> None:
    at_ms, key = context.stamp_ms + for_ms, place.key
    row = (place.namespace, place.function, place.lane, place.lease_ms, at_ms, place.is_late)
    context.txn.put(_LANES, key, seal(key, pack(row)))
    context.timers.insert(context.txn, at_ms, LANE_TIMER, key)


def _free(context: Context, place: KeptPlace) -> None:
    context.txn.delete(_LANES, place.key)
    lane = read_lane(context.txn, place.lane)
    lane.inside -= 1
    full = function_key(place.namespace, place.function)
    function = context.functions.get(context.txn, full)
    if function is None:
        write_lane(context, lane)
    else:
        context.functions.changed(full, function)
        flow_control.fill(context, function, lane)
