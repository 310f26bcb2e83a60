"""The way from any voters to any plan, for up to five voters and two dead nodes."""

from collections.abc import Iterator
from itertools import combinations, pairwise, product

import pytest

from cluster.raft.configuration import Configuration, ReplicaId
from cluster.raft.steps import (
    ReconfigurationStep,
    TargetConfiguration,
    next_configuration,
    spare_voters,
)

Replicas = tuple[ReplicaId, ...]


def replicas(first: int, count: int) -> Replicas:
    return tuple(ReplicaId(node, 0) for node in range(first, first + count))


def way(
    start: Replicas, plan: Replicas, alive: set[ReplicaId], leader: ReplicaId, machines=()
) -> list[ReconfigurationStep]:
    """The configurations until nothing changes; a leader that has to go hands over."""
    goal, steps = (
        TargetConfiguration(plan, frozenset(plan), len(plan), machines),
        [ReconfigurationStep(start, ())],
    )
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
    goal = TargetConfiguration(plan, frozenset(plan), 3)
    step = next_configuration(
        Configuration(everybody), goal, plan[0], fit=everybody, answering=everybody, is_copying=True
    )
    assert step == ReconfigurationStep(everybody, ())


MACHINES = tuple((node, node + 10) for node in range(1, 6))


def votes(step):
    """Of the machines with more than one."""
    machines = [each.node % 10 for each in step.voters]
    return len(machines) - len(set(machines))


@pytest.mark.parametrize(("size", "planned"), [(1, 1), (1, 3), (3, 3), (3, 5), (5, 3), (3, 1)])
def test_a_machine_has_two_votes_for_one_step_and_only_while_all_answer(size, planned) -> None:
    start = replicas(1, size)
    for moved in product((0, 10), repeat=planned):
        plan = tuple(ReplicaId(node + step, 0) for node, step in enumerate(moved, 1))
        everybody = {*start, *plan}
        for dead, leader in product(
            [None, *everybody] if min(size, planned) > 1 else [None], start
        ):
            if dead == leader:
                continue
            steps = way(start, plan, everybody - {dead}, leader, MACHINES)
            if dead not in plan:
                assert steps[-1].voters == plan
            for before, step in pairwise(steps):
                assert votes(before) + votes(step) <= 1, steps
                if votes(step):
                    assert len(step.voters) == planned + 1
                    assert dead not in step.voters


def test_the_second_vote_of_a_machine_ends_also_during_a_copy() -> None:
    plan = (ReplicaId(11, 0), *replicas(2, 1), *replicas(4, 1))
    voters = (*plan[:2], *replicas(1, 1), *replicas(3, 1))
    goal, known = (
        TargetConfiguration(plan, frozenset(plan), 3, MACHINES),
        {"fit": voters, "answering": voters},
    )
    current = Configuration(voters, plan[2:])
    step = next_configuration(current, goal, plan[1], is_copying=True, **known)
    assert [each.node for each in step.voters] == [11, 2, 3]
