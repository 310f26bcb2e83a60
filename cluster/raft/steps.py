"""Chooses the next single-voter change towards the placement plan; see DESIGN.md, "Members"."""

from collections.abc import Collection
from typing import NamedTuple

from cluster.raft.configuration import Configuration, ReplicaId


class TargetConfiguration(NamedTuple):
    """The membership that the placement plan prescribes for a group, as far as its leader knows the
    replica ids."""

    replicas: tuple[ReplicaId, ...]
    """The replicas that the group should end up with, in the placement plan's order of
    preference."""
    voters: frozenset[ReplicaId]
    """The members of `replicas` that should be voters."""
    voter_count: int
    """The number of voters that the group should end up with. It exceeds len(voters) while the
    leader has not yet learned the id of a future voter."""
    machines: tuple[tuple[int, ...], ...] = ()
    """The node ids of each machine that runs several nodes."""

    def doubled(self, voters: Collection[ReplicaId]) -> set[ReplicaId]:
        """The voters that share a machine with another one."""
        found = [[each for each in voters if each.node in nodes] for nodes in self.machines]
        return {each for together in found if len(together) > 1 for each in together}


class ReconfigurationStep(NamedTuple):
    voters: tuple[ReplicaId, ...]
    learners: tuple[ReplicaId, ...]


def next_configuration(
    current: Configuration,
    goal: TargetConfiguration,
    leader: ReplicaId,
    *,
    fit: Collection[ReplicaId],
    answering: Collection[ReplicaId],
    is_copying: bool,
) -> ReconfigurationStep:
    """The next configuration on the way to `goal`; it keeps the current voters if no change is safe
    now.

    `answering` are the replicas that respond to the leader, and `fit` those of them that have
    caught up, including the leader. `is_copying` means that a reachable node that should hold a
    replica has not caught up yet.
    """
    voters = frozenset(current.voters)
    stay, doubled = _step(voters, goal), goal.doubled(voters)
    if set(stay.learners) != set(current.learners) or (is_copying and not doubled):
        return stay
    nodes = {each.node for each in voters}
    has_too_many = len(voters) > goal.voter_count
    options = [
        voters | {each}
        for each in sorted(goal.voters)
        if each in fit and each.node not in nodes and not doubled
        if _may_vote(each, voters, goal, leader, fit=fit, answering=answering)
    ]
    options += [
        voters - {each}
        for each in sorted(voters - goal.voters - {leader})
        if (each in doubled if doubled else has_too_many or each not in answering)
    ]
    options = [each for each in options if spare_voters(each, fit) >= 0]
    if not options:
        return stay
    return _step(max(options, key=lambda each: (spare_voters(each, fit), -len(each))), goal)


def _may_vote(
    new: ReplicaId,
    voters: frozenset[ReplicaId],
    goal: TargetConfiguration,
    leader: ReplicaId,
    *,
    fit: Collection[ReplicaId],
    answering: Collection[ReplicaId],
) -> bool:
    """Whether the learner `new` may be promoted to voter. This is restricted only if another node
    on the same machine is a voter: losing the machine would then cost two votes, so the group must
    be healthy and have its target size."""
    old = goal.doubled(voters | {new}) - {new}
    if not old:
        return True
    if leader in old and any(each in fit for each in goal.voters - {new}):
        return False  # It hands over first, which keeps that step short.
    is_well = all(each in (answering if each in old else fit) for each in voters)
    return is_well and len(voters) == goal.voter_count


def spare_voters(voters: Collection[ReplicaId], fit: Collection[ReplicaId]) -> int:
    """How many more voters may fail; below 0 there is no majority."""
    return sum([each in fit for each in voters]) - (len(voters) // 2 + 1)


def _step(voters: frozenset[ReplicaId], goal: TargetConfiguration) -> ReconfigurationStep:
    planned = [each for each in goal.replicas if each in voters]
    learners = [each for each in goal.replicas if each not in voters]
    return ReconfigurationStep((*planned, *sorted(voters - set(planned))), tuple(learners))
