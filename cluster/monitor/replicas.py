"""Watches a node's replicas over time: whether they keep up, refuse work, or copy in vain."""

from math import ceil, inf
from typing import TYPE_CHECKING, cast

from cluster.control.topology import CONTROL
from cluster.findings.cluster_view import (
    BusyPartition,
    NodeHealth,
    RepeatedSnapshots,
    StalledSnapshot,
)
from cluster.monitor.labels import text_of
from cluster.partition.status import ReplicaStatus
from cluster.upkeep.reports import COLUMNS

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.monitor.sources import MonitoredComponents
    from cluster.partition.partition import Partition

LEVEL_WITHIN_S = 5.0
BEHIND_S = 60.0
STALLED_S = 60.0
COPIES_APART_S = 30.0
"""A follower that has needed no snapshot for so long has caught up."""
_STARTS = 3
BUSY_EVERY_S = 5.0
_BUSY_LOOKS = 3
"""Intervals in a row with refusals that make a finding: clients get over a burst by themselves."""
_BUSY_MAX = 8
_NAMES_MAX = 3
_CAUGHT_UP = (-1,)
_PARTITION = COLUMNS.index("partition")
_COMMIT = COLUMNS.index("commit_index")


class _LagTracker:
    """One replica follows the commits. Under load it is never level with the newest one, so it
    counts as level at a moment once it has applied what was committed then."""

    __slots__ = ("goal", "goal_at", "led_since", "level_at")

    def __init__(self) -> None:
        self.level_at = -inf
        self.goal = 0
        self.goal_at = -inf
        self.led_since = inf


class ReplicaLagMonitor:
    """Knows when each replica was last level with its leader. Call `look` about once a second."""

    def __init__(self, sources: "MonitoredComponents") -> None:
        self._sources = sources
        self._chases: dict[int, _LagTracker] = {}

    def look(self, now: float) -> None:
        reports, told = self._sources.reports, self._commits_elsewhere()
        partitions = self._sources.parts.partitions
        self._chases = {number: self._chases.get(number) or _LagTracker() for number in partitions}
        for number, partition in partitions.items():
            chase, group = self._chases[number], partition.group
            if not self.has_leader(partition):
                chase.led_since = inf
                continue
            chase.led_since = min(chase.led_since, now)
            if not group.is_leader and reports.is_expected(group.leader):
                continue
            # A follower's own commit index ends with its log, however far the leader is.
            committed = max(group.commit_index, told.get(number, 0))
            if group.applied_index >= committed:
                chase.level_at = now
            elif group.applied_index >= chase.goal:
                chase.level_at = max(chase.level_at, chase.goal_at)
            else:
                continue
            chase.goal, chase.goal_at = committed, now

    def has_leader(self, partition: "Partition") -> bool:
        """Whether the replica runs, and leads or is connected to its leader."""
        if partition.is_stopped or not partition.takes_part:
            return False
        group = partition.group
        return group.is_leader or self._sources.network.connected(group.leader)

    def is_level(self, number: int, now: float) -> bool:
        chase = self._chases.get(number)
        return chase is not None and now - chase.level_at <= LEVEL_WITHIN_S

    def behind(self, now: float) -> tuple[int, ...]:
        """Partitions that have had a leader for long, with which this node was not level. Copies
        and full disks have findings of their own."""
        partitions = self._sources.parts.partitions
        return tuple(
            number
            for number, chase in self._chases.items()
            if now - max(chase.level_at, chase.led_since) > BEHIND_S
            and number in partitions
            and not _has_excuse(partitions[number])
        )

    def _commits_elsewhere(self) -> dict[int, int]:
        found: dict[int, int] = {}
        for member in self._sources.topology.members:
            report = self._sources.reports.of(member.node_id)
            for row in report.rows if report is not None else ():
                number = cast(int, row[_PARTITION])
                found[number] = max(found.get(number, 0), cast(int, row[_COMMIT]))
        return found


def _has_excuse(partition: "Partition") -> bool:
    is_copied = not partition.group.is_named or partition.transfer.received[1] > 0
    return is_copied or partition.disk_full or partition.log_full


class SnapshotStallMonitor:
    """Notices snapshots that get no further than they have been, also if they begin again."""

    def __init__(self, sources: "MonitoredComponents") -> None:
        self._partitions = sources.parts.partitions
        self._furthest: dict[tuple[int, int], tuple[int, float]] = {}
        """By partition and follower: the most bytes that it has had, and since when."""

    def look(self, now: float) -> tuple[StalledSnapshot, ...]:
        before, self._furthest = self._furthest, {}
        found: list[StalledSnapshot] = []
        for number, partition in self._partitions.items():
            if partition.is_stopped or not partition.group.is_leader:
                continue
            for node, (sent, size) in partition.transfer.sent.items():
                most, since = before.get((number, node), (0, now))
                # With all of it, the follower is busy installing it.
                if sent > most or 0 < size == sent:
                    most, since = sent, now
                self._furthest[number, node] = (most, since)
                if now - since > STALLED_S:
                    found.append(StalledSnapshot(number, node, most, size))
        return tuple(found)


class SnapshotLoopMonitor:
    """Notices followers that get one snapshot after the other, whole or in part."""

    def __init__(self, partitions: "Mapping[int, Partition]") -> None:
        self._partitions = partitions
        self._seen: dict[tuple[int, int], tuple[int, int, float]] = {}
        """By partition and follower: all starts, those of the present series, and when it last
        needed a snapshot."""

    def look(self, now: float) -> tuple[RepeatedSnapshots, ...]:
        before, self._seen = self._seen, {}
        for number, partition in self._partitions.items():
            for node, starts in partition.transfer.starts.items():
                known, series, needed_at = before.get((number, node), (0, 0, now))
                if now - needed_at > COPIES_APART_S or starts < known:
                    series = 0
                if starts != known or node in partition.transfer.sent:
                    needed_at = now
                self._seen[number, node] = (starts, series + max(0, starts - known), needed_at)
        return tuple(
            [
                RepeatedSnapshots(number, node, series)
                for (number, node), (_, series, _) in self._seen.items()
                if series >= _STARTS
            ]
        )


class RebalanceStallMonitor:
    """Notices that this node gets no further with the replicas that the plan gives it."""

    def __init__(self, sources: "MonitoredComponents") -> None:
        self._sources = sources
        self._reached: list[tuple[int, ...]] = []
        self._since = 0.0

    def lacking(self) -> list[int]:
        """The planned partitions without a replica here that has caught up, in the planned role."""
        topology, partitions = self._sources.topology, self._sources.parts.partitions
        own = topology.node_id
        found: list[int] = []
        for number in range(topology.partition_count):
            placement, partition = topology.document.plan[number], partitions.get(number)
            if own in placement.nodes and (
                partition is None
                or not partition.group.is_named
                or (own in placement.voters and not partition.group.members.is_voter)
            ):
                found.append(number)
        return found

    def look(self, now: float, vitals: NodeHealth) -> NodeHealth:
        parts = self._sources.parts
        wanted = self.lacking() if parts.describe.plan().moving else []
        if parts.members.learns_control:
            wanted.append(CONTROL)
        reached = [(at, *_progress(parts.groups.get(at))) for at in wanted]
        reached = [each for each in reached if each[1:] != _CAUGHT_UP]
        if reached != self._reached:
            self._reached, self._since = reached, now
        failure = parts.members.hosting.failure
        if not reached or not (failure or now - self._since > STALLED_S):
            return vitals._replace(uncopied=(), copy_problem="")
        why = (
            f"the node cannot create a replica ({failure})"
            if failure
            else "the node is not receiving any data"
        )
        return vitals._replace(uncopied=tuple([each[0] for each in reached]), copy_problem=why)


def _progress(partition: "Partition | None") -> tuple[int, ...]:
    if partition is None:
        return ()
    if partition.group.is_named or partition.status is ReplicaStatus.INSTALLING:
        return _CAUGHT_UP
    return partition.group.last_index, partition.group.applied_index, partition.transfer.received[0]


class OverloadMonitor:
    """Notices partitions that keep refusing work."""

    def __init__(self, sources: "MonitoredComponents") -> None:
        self._partitions = sources.parts.partitions
        self._looked_at = sources.clock.monotonic()
        self._before: dict[int, tuple[int, int, int]] = {}
        """By partition: refused and completed requests, and intervals in a row with refusals."""
        self._found: tuple[BusyPartition, ...] = ()

    def look(self, now: float) -> tuple[BusyPartition, ...]:
        """Those that refuse most."""
        seconds = now - self._looked_at
        if seconds < BUSY_EVERY_S:
            return self._found
        self._looked_at = now
        found: list[BusyPartition] = []
        self._before = {at: each for at, each in self._before.items() if at in self._partitions}
        for number, partition in self._partitions.items():
            load = partition.load
            if not load.refused:
                continue
            refused, done, looks = self._before.get(number, (0, 0, 0))
            looks = looks + 1 if load.refused > refused else 0
            done_now = partition.commands_applied + partition.reads_served
            self._before[number] = (load.refused, done_now, looks)
            names = ", ".join([text_of(name) for name in load.take_busiest(_NAMES_MAX)])
            if looks >= _BUSY_LOOKS:
                queue_limit = max(0, round((done_now - done) / seconds))
                found.append(
                    BusyPartition(
                        number, queue_limit, ceil((load.refused - refused) / seconds), names
                    )
                )
        found.sort(key=lambda each: -each.refused_per_s)
        self._found = tuple(sorted(found[:_BUSY_MAX]))
        return self._found
