"""The next configuration on the way to a plan. DESIGN.md, "Members", has the reasons."""

from collections.abc import Collection
from typing import NamedTuple

from cluster.raft.configuration import Configuration, ReplicaId


class Goal(NamedTuple):
    """What a plan wants of one group, in the replicas that its leader knows."""

    replicas: tuple[ReplicaId, ...]
    """Those of the planned nodes, in order of preference."""
    voters: frozenset[ReplicaId]
    """Those of them that should vote."""
    voter_count: int
    """How many should vote; a planned node may have told no replica yet."""


class Step(NamedTuple):
    voters: tuple[ReplicaId, ...]
    learners: tuple[ReplicaId, ...]


def next_configuration(
    current: Configuration,
    goal: Goal,
    leader: ReplicaId,
    *,
    fit: Collection[ReplicaId],
    answering: Collection[ReplicaId],
    is_copying: bool,
) -> Step:
    """The next step; it has the present voters if none is possible now.

    `fit` are those of the `answering` replicas that have caught up, the leader among them.
    `is_copying`: a planned node that can be reached has no fit replica yet.
    """
    voters = frozenset(current.voters)
    stay = _step(voters, goal)
    if set(stay.learners) != set(current.learners) or is_copying:
        return stay
    nodes = {each.node for each in voters}
    has_too_many = len(voters) > goal.voter_count
    options = [
        voters | {each} for each in sorted(goal.voters) if each in fit and each.node not in nodes
    ]
    options += [
        voters - {each}
        for each in sorted(voters - goal.voters - {leader})
        if has_too_many or each not in answering
    ]
    options = [each for each in options if spare_voters(each, fit) >= 0]
    if not options:
        return stay
    return _step(max(options, key=lambda each: (spare_voters(each, fit), -len(each))), goal)


def spare_voters(voters: Collection[ReplicaId], fit: Collection[ReplicaId]) -> int:
    """How many more voters may fail; below 0 there is no majority."""
    return sum([each in fit for each in voters]) - (len(voters) // 2 + 1)


def _step(voters: frozenset[ReplicaId], goal: Goal) -> Step:
    planned = [each for each in goal.replicas if each in voters]
    learners = [each for each in goal.replicas if each not in voters]
    return Step((*planned, *sorted(voters - set(planned))), tuple(learners))
