"""A leader's part in a restore point: it holds its partitions, and appends the restore point's
entry to each."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.backup.node_calls import refused
from cluster.levels import DEFERRED_WORK
from cluster.raft.types import LogFullError
from cluster.state.commands import DEFER_CLEANUP, DEFER_TIMERS, encode_entry
from cluster.storage.records import COMMANDS_KIND
from cluster.storage.wal_errors import WalFailed
from flo.wire.crc import crc32
from flo.wire.messages.backup import RestorePointEntry
from flo.wire.shapes import Bool, Int, ListShape, NamedTupleShape
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.backup.digests import StateDigestJobs
    from cluster.backup.node_calls import Tell
    from cluster.control.devices import NodeEnvironment
    from cluster.partition.partition import Partition
    from cluster.primitives.view import Result
    from cluster.raft.timing import LatencyTracker
    from cluster.raft.types import NodeId

LEADS: Final = 0x1F0A0
HOLD: Final = 0x1F0A1
APPEND: Final = 0x1F0A2
RELEASE: Final = 0x1F0A3

HOLD_S: Final = 0.15
"""With the commit that follows, a write waits less than 200 ms where nodes are near."""
COMMIT_S: Final = 3.0
"""How long the entries of a restore point may take to be committed, beyond the usual time."""
_REST_FACTOR: Final = 2
"""After a hold, writes have so many times its duration before the next one."""


def _hold_s(timing: LatencyTracker) -> float:
    """A hold must last for a round trip between the asked node and the leader farthest from it,
    which is at most two of those that this node measures."""
    return HOLD_S + 2 * timing.round_trip_s


def commit_s(timing: LatencyTracker, now: float) -> float:
    return COMMIT_S + timing.commit_s(now)


class BarrierRequest(NamedTuple):
    """The arguments of all four calls."""

    token: int
    partitions: tuple[int, ...]
    with_digests: bool


_U16: Final = Int(0, 2**16 - 1)
_U64: Final = Int(0, 2**64 - 1)
ORDER: Final = NamedTupleShape(
    BarrierRequest, Int(1, 2**64 - 1), ListShape(_U16, 2**16, least=1), Bool()
)
LED: Final = ListShape(_U16, 2**16)
MARKS: Final = ListShape(
    NamedTupleShape(RestorePointEntry, _U16, _U16, _U64, _U64, _U64, _U64), 2**16
)


class _AppendedRestoreMarkers(NamedTuple):
    partitions: list[Partition]
    marks: list[RestorePointEntry]
    tell: Tell
    until: float


class WriteBarriers:
    """A node holds for one restore point at a time. Call `tick` often."""

    def __init__(
        self,
        node_id: NodeId,
        groups: Mapping[int, Partition],
        devices: NodeEnvironment,
        request_turn: Callable[[int], None],
        digests: StateDigestJobs,
        *,
        timing: LatencyTracker,
    ) -> None:
        self._timing = timing
        self._node_id = node_id
        self._groups = groups
        self._clock = devices.clock
        self._call_later = devices.call_later
        self._request_turn = request_turn
        self._digests = digests
        self._token = 0
        self._held: dict[Partition, int] = {}
        """With the term in which this node led each when the hold began."""
        self._since = 0.0
        self._hold_s = HOLD_S
        self._rests_until = 0.0
        self._appended: list[_AppendedRestoreMarkers] = []

    def leads(self, _order: BarrierRequest, tell: Tell) -> None:
        """Tells the partitions that this node leads."""
        led = [
            at for at, each in self._groups.items() if each.group.is_leader and not each.is_stopped
        ]
        tell((0, tuple(led)))

    def hold(self, order: BarrierRequest, tell: Tell) -> None:
        now = self._clock.monotonic()
        if self._held or now < self._rests_until:
            tell(refused(Reason.SHARD_BUSY, "another restore point is being created"))
            return
        for number in order.partitions:
            refusal = _objection(number, self._groups.get(number))
            if refusal is not None:
                tell(refusal)
                return
        self._token, self._since, self._hold_s = order.token, now, _hold_s(self._timing)
        for number in order.partitions:
            partition = self._groups[number]
            partition.is_held = True
            self._held[partition] = partition.group.term
        if self._call_later is not None:
            self._call_later(self._hold_s, lambda: self._release(order.token))
        tell((0,))

    def append(self, order: BarrierRequest, tell: Tell) -> None:
        """Tells the marks when their entries are committed."""
        refusal = self._lapse(order)
        if refusal is None:
            try:
                marks = [self._append_to(each, order) for each in self._held]
                now = self._clock.monotonic()
                until = now + commit_s(self._timing, now)
                self._appended.append(_AppendedRestoreMarkers(list(self._held), marks, tell, until))
            except (LogFullError, WalFailed):
                message = f"the disk of node {self._node_id} is full, or has failed"
                refusal = refused(Reason.WRITES_STOPPED, message)
        self._release(order.token)
        if refusal is not None:
            tell(refusal)

    def release(self, order: BarrierRequest, tell: Tell) -> None:
        self._release(order.token)
        tell((0,))

    def tick(self) -> None:
        if self._held and self._clock.monotonic() >= self._since + self._hold_s:
            self._release(self._token)
        if self._appended:
            appended, self._appended = self._appended, []
            for each in appended:
                result = _outcome(each, self._clock.monotonic())
                if result is None:
                    self._appended.append(each)
                else:
                    each.tell(result)

    def _lapse(self, order: BarrierRequest) -> Result | None:
        """The refusal if any command may have been appended since the hold began."""
        if self._token != order.token:
            message = (
                f"the restore point was not complete within {self._hold_s:.2f} s, the longest "
                "that a leader pauses writes"
            )
            return refused(Reason.SHARD_BUSY, message)
        for partition, term in self._held.items():
            if partition.group.term != term:
                return _deposed(partition.partition_id)
            refusal = _objection(partition.partition_id, partition)
            if refusal is not None:
                return refusal
        return None

    def _append_to(self, partition: Partition, order: BarrierRequest) -> RestorePointEntry:
        stamp_ms = partition.stamps.now_ms()
        # This entry does not pass `DamagedRowFilter`.
        defers = partition.replica.is_degraded and partition.level >= DEFERRED_WORK
        payload = encode_entry(stamp_ms, (), DEFER_CLEANUP | DEFER_TIMERS if defers else 0)
        position = partition.group.propose(payload)
        partition.stamps.follow(stamp_ms)
        if order.with_digests:
            self._digests.begin(partition, position.index)
        crc = crc32(bytes((COMMANDS_KIND,)) + payload)
        number = partition.partition_id
        return RestorePointEntry(
            number, self._node_id, position.index, position.term, crc, stamp_ms
        )

    def _release(self, token: int) -> None:
        if token != self._token:
            return
        now = self._clock.monotonic()
        self._rests_until = now + _REST_FACTOR * min(now - self._since, self._hold_s)
        held, self._held, self._token = self._held, {}, 0
        for partition in held:
            partition.is_held = False
            self._request_turn(partition.partition_id)


def _deposed(number: int) -> Result:
    return refused(Reason.LEADER_UNKNOWN, f"the leader of partition {number} has changed")


def _objection(number: int, partition: Partition | None) -> Result | None:
    if partition is None or partition.is_stopped or not partition.group.accepts_proposals:
        return _deposed(number)
    if partition.applying.map_full:
        return partition.applying.refusal
    if partition.disk_full:
        node = partition.group.config.node_id
        return refused(Reason.WRITES_STOPPED, f"the disk of node {node} is full: free space there")
    cannot_defer = partition.replica.is_degraded and partition.level < DEFERRED_WORK
    if cannot_defer and partition.replica.due_ms <= partition.stamps.now_ms():
        message = f"partition {number} has damaged data: run `flo doctor` for repair steps"
        return refused(Reason.SHARD_BUSY, message)
    # Otherwise a script that outlasts the time between two restore points would never end.
    if partition.repeats_scripts:
        return refused(Reason.SHARD_BUSY, f"partition {number} is running a long script")
    return None


def _outcome(appended: _AppendedRestoreMarkers, now: float) -> Result | None:
    """None while an entry may still be committed. A leader never replaces its own entries."""
    for partition, mark in zip(appended.partitions, appended.marks, strict=True):
        if partition.is_stopped or partition.group.leads_term != mark.term:
            return _deposed(mark.partition)
        if partition.group.commit_index < mark.entry:
            late = f"partition {mark.partition} did not commit the restore point in time"
            return None if now < appended.until else refused(Reason.SHARD_BUSY, late)
    return 0, tuple([tuple(each) for each in appended.marks])
