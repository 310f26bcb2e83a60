"""The way from any voters to any plan, for up to five voters and two dead nodes."""

from collections.abc import Iterator
from itertools import combinations

import pytest

from cluster.raft.configuration import Configuration, ReplicaId
from cluster.raft.steps import Goal, Step, next_configuration, spare_voters

Replicas = tuple[ReplicaId, ...]


def replicas(first: int, count: int) -> Replicas:
    return tuple(ReplicaId(node, 0) for node in range(first, first + count))


def way(start: Replicas, plan: Replicas, alive: set[ReplicaId], leader: ReplicaId) -> list[Step]:
    """The configurations until nothing changes; a leader that has to go hands over."""
    goal, steps = Goal(plan, frozenset(plan), len(plan)), [Step(start, ())]
    for _ in range(30):
        last = steps[-1]
        fit = alive & {*last.voters, *last.learners}
        step = next_configuration(
            Configuration(*last), goal, leader, fit=fit, answering=fit, is_copying=False
        )
        heirs = [each for each in plan if each in last.voters and each in alive]
        if step != last:
            assert leader in step.voters
            assert len(set(step.voters) ^ set(last.voters)) <= 1
            assert set(step.voters) - set(last.voters) <= fit
            steps.append(step)
        elif leader in plan or not heirs:
            return steps
        else:
            leader = heirs[0]
    raise AssertionError(f"no end: {steps}")


def cases(size: int, planned: int) -> Iterator[tuple[Replicas, Replicas, set[ReplicaId]]]:
    """Start, plan and living replicas, where both have a majority."""
    start = replicas(1, size)
    for kept in range(min(size, planned) + 1):
        plan = replicas(1 + size - kept, planned)
        everybody = {*start, *plan}
        for count in range(3):
            for dead in combinations(sorted(everybody), count):
                alive = everybody - set(dead)
                if min(spare_voters(start, alive), spare_voters(plan, alive)) >= 0:
                    yield start, plan, alive


@pytest.mark.parametrize("planned", [1, 3, 5])
@pytest.mark.parametrize("size", range(1, 6))
def test_every_way_arrives_and_is_never_weaker_than_its_ends(size: int, planned: int) -> None:
    for start, plan, alive in cases(size, planned):
        for leader in sorted(alive & set(start)):
            steps = way(start, plan, alive, leader)
            end = set(steps[-1].voters)
            assert set(plan) & alive <= end
            assert end - set(plan) <= alive
            if end - set(plan):
                assert len(end) <= planned, "a living voter only stands in for a dead one"
            least = min(spare_voters(start, alive), spare_voters(plan, alive))
            assert all(spare_voters(each.voters, alive) >= least for each in steps), steps


def test_no_voter_changes_while_a_copy_is_under_way() -> None:
    plan, everybody = replicas(1, 3), replicas(1, 4)
    goal = Goal(plan, frozenset(plan), 3)
    step = next_configuration(
        Configuration(everybody), goal, plan[0], fit=everybody, answering=everybody, is_copying=True
    )
    assert step == Step(everybody, ())
