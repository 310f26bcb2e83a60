"""Moves the partitions that this node leads towards the plan, one configuration at a time."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from cluster.levels import MEMBERS
from cluster.raft.configuration import ReplicaId
from cluster.raft.follower import UNKNOWN
from cluster.raft.steps import (
    ReconfigurationStep,
    TargetConfiguration,
    next_configuration,
    spare_voters,
)
from cluster.raft.types import LogFullError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.control.document import Placement
    from cluster.control.topology import Topology
    from cluster.partition.partition import Partition
    from cluster.raft.configuration import Configuration
    from cluster.raft.group import RaftGroup
    from cluster.raft.heartbeats import NodeHeartbeats
    from cluster.raft.types import NodeId
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.members")

_LOOK_EVERY_S: Final = 1.0
_LAG_S: Final = 0.25
"""A replica has caught up when it has applied what was committed one or two such times ago,
each longer by the time of a commit."""


class _RecentCommitIndexes:
    """Two recent commit indexes of a partition."""

    def __init__(self, index: int, now: float) -> None:
        self.old = self.new = index
        self.at = now
        self.repeated_at = -1
        """The entry that repeated the configuration, to see who still answers."""

    def follow(self, index: int, now: float, lag_s: float) -> int:
        if now >= self.at + lag_s:
            self.old, self.new, self.at = self.new, index, now
        return self.old


class ReplicaReconfiguration:
    """Call `tick` often. `hand_over` moves a leadership; `on_committed` is told of the partitions
    whose replica here has a committed configuration that the topology did not know."""

    def __init__(
        self,
        topology: Topology,
        groups: Mapping[int, Partition],
        clock: Clock,
        node_heartbeats: NodeHeartbeats,
        *,
        request_turn: Callable[[int], None],
        hand_over: Callable[[int, NodeId], None],
        on_committed: Callable[[list[int]], None],
    ) -> None:
        self._topology = topology
        self._groups = groups
        self._clock = clock
        self._node_heartbeats = node_heartbeats
        self._request_turn = request_turn
        self._hand_over = hand_over
        self._on_committed = on_committed
        self._look_at = 0.0
        self._moving: dict[int, _RecentCommitIndexes] = {}
        """The partitions that are looked at with every tick."""

    def hurry(self) -> None:
        """Makes the next tick look at all partitions."""
        self._look_at = 0.0

    def tick(self) -> None:
        now = self._clock.monotonic()
        numbers = list(self._moving)
        if now >= self._look_at:
            self._look_at = now + _LOOK_EVERY_S
            numbers = list(dict.fromkeys([*numbers, *self._groups]))
        news: list[int] = []
        for number in numbers:
            partition = self._groups.get(number)
            if partition is None or partition.is_stopped:
                self._moving.pop(number, None)
                continue
            group = partition.group
            if self._topology.learn_configuration(number, group.members.at(group.commit_index)):
                news.append(number)
            if not group.is_leader or self._rests(number, group):
                self._moving.pop(number, None)
            elif number not in self._moving:
                self._moving[number] = _RecentCommitIndexes(group.commit_index, now)
            else:
                lag_s = _LAG_S + self._node_heartbeats.timing.commit_s(now)
                self._reconfigure(
                    partition, self._moving[number].follow(group.commit_index, now, lag_s)
                )
        if news:
            self._on_committed(news)

    def _rests(self, number: int, group: RaftGroup) -> bool:
        """Whether a leader has nothing to do, or to wait for."""
        topology, members, followers = self._topology, group.members, group.followers
        if followers.expect(topology.document.plan[number].nodes):
            self._request_turn(number)
        if topology.node_id in topology.draining or not topology.is_settled(number):
            return False
        current = members.current
        return current == topology.configurations[number] and all(
            followers.replica_number_of(each.node) == each.number
            for each in current.voters + current.learners
            if each.node in members.linked
        )

    def _reconfigure(self, partition: Partition, mark: int) -> None:
        number, group, document = partition.partition_id, partition.group, self._topology.document
        current, placement = group.members.current, document.plan[number]
        # An earlier leader may have known a later plan.
        if not group.may_reconfigure or document.plan_version < current.plan:
            return
        goal = _goal(group, placement, self._topology.machines)
        answering = _answering(group)
        fit = {each for each in answering if _has_caught_up(group, each, mark)}
        there = {each.node for each in fit if each in goal.replicas}
        is_copying = any(self._is_there(group, at) for at in placement.nodes if at not in there)
        step = next_configuration(
            current, goal, group.members.own, fit=fit, answering=answering, is_copying=is_copying
        )
        is_same = step == ReconfigurationStep(current.voters, current.learners)
        if is_same and current.plan == document.plan_version:
            self._leave(number, group, goal, fit, is_copying=is_copying)
        elif partition.replica.level >= MEMBERS and not partition.is_held:
            marks = self._moving[number]
            is_doubling = len(goal.doubled(step.voters)) > len(goal.doubled(current.voters))
            is_risky = is_doubling or _needs_every_disk(current, step, fit)
            if is_risky and marks.repeated_at != current.entry:
                # A replica is fit for a while after its disk is lost, but not without this entry.
                step, marks.repeated_at = (
                    ReconfigurationStep(current.voters, current.learners),
                    group.last_index + 1,
                )
            try:
                group.reconfigure(step, document.plan_version)
            except LogFullError:
                return
            logger.debug("partition %d: the next Raft configuration is %s", number, step)
            self._request_turn(number)

    def _is_there(self, group: RaftGroup, node: NodeId) -> bool:
        return node in group.members.linked and not self._node_heartbeats.is_silent(node)

    def _leave(
        self,
        number: int,
        group: RaftGroup,
        goal: TargetConfiguration,
        fit: set[ReplicaId],
        *,
        is_copying: bool,
    ) -> None:
        """Hands over if this node drains, or if its replica is the last one to go."""
        own, draining = group.members.own, self._topology.draining
        voters = group.members.current.voters
        others = [each.node for each in voters if each in fit and each != own]
        planned = [
            each.node for each in goal.replicas if each in goal.voters and each.node in others
        ]
        heirs = [node for node in planned if node not in draining]
        if own not in goal.voters and not is_copying:
            heirs = heirs or planned
        elif own.node not in draining:
            return
        if heirs:
            self._hand_over(number, heirs[0])


def _goal(
    group: RaftGroup, placement: Placement, machines: tuple[tuple[int, ...], ...]
) -> TargetConfiguration:
    """A node that does not answer keeps the newest replica that the configuration names."""
    current, own = group.members.current, group.members.own
    numbers = {each.node: each.number for each in current.voters + current.learners}
    for node in placement.nodes:
        number = own.number if node == own.node else group.followers.replica_number_of(node)
        if number != UNKNOWN:
            numbers[node] = number
    replicas = tuple([ReplicaId(at, numbers[at]) for at in placement.nodes if at in numbers])
    voters = frozenset([each for each in replicas if each.node in placement.voters])
    return TargetConfiguration(replicas, voters, placement.voter_count, machines)


def _needs_every_disk(
    current: Configuration, step: ReconfigurationStep, fit: set[ReplicaId]
) -> bool:
    """Whether a step changes the voters so that the loss of one follower would stop the group."""
    is_change = set(step.voters) != set(current.voters)
    return is_change and len(step.voters) > 1 and spare_voters(step.voters, fit) == 0


def _answering(group: RaftGroup) -> set[ReplicaId]:
    current, followers = group.members.current, group.followers
    named = current.voters + current.learners
    others = {each for each in named if followers.replica_number_of(each.node) == each.number}
    return others | {group.members.own}


def _has_caught_up(group: RaftGroup, replica: ReplicaId, mark: int) -> bool:
    has_entry = group.followers.match_index(replica.node) >= group.members.current.entry
    return replica == group.members.own or (
        has_entry and group.applied_index_of(replica.node) >= mark
    )
