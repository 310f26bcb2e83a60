"""Shows the steps of a plan: which replicas move, who votes, and who leads."""

from collections.abc import Iterable, Sequence
from itertools import zip_longest

from flo.cli.common import output
from flo.wire.messages.member import CONTROL, PartitionPlacementChange


def added(step: PartitionPlacementChange) -> list[int]:
    """The nodes that get a replica."""
    planned = step.planned_voters + step.planned_learners
    return [node for node in planned if node not in step.voters + step.learners]


def dropped(step: PartitionPlacementChange) -> list[int]:
    planned = step.planned_voters + step.planned_learners
    return [node for node in step.voters + step.learners if node not in planned]


def counted(count: int, thing: str) -> str:
    return f"{count:,} {thing}{'s' * (count != 1)}"


def step_json(step: PartitionPlacementChange) -> dict[str, object]:
    return {
        "partition": step.partition,
        "voters": list(step.voters),
        "learners": list(step.learners),
        "planned": [*step.planned_voters, *step.planned_learners],
        "planned_voters": list(step.planned_voters),
        "add": added(step),
        "drop": dropped(step),
    }


def summary(steps: Sequence[PartitionPlacementChange]) -> str:
    """Counts what happens to the partitions with data; empty if nothing does."""
    of_data = [step for step in steps if step.partition != CONTROL]
    counts = (
        (sum(len(added(step)) for step in of_data), "replica", "to copy"),
        (sum(len(dropped(step)) for step in of_data), "replica", "to delete"),
        (sum(step.voters[0] != step.planned_voters[0] for step in of_data), "leader", "to move"),
    )
    return ", ".join(f"{counted(count, thing)} {verb}" for count, thing, verb in counts if count)


def print_steps(steps: Iterable[PartitionPlacementChange]) -> None:
    output.print_table(
        ("PARTITION", "NOW", "PLANNED", "STEPS"),
        [
            (
                "control" if step.partition == CONTROL else step.partition,
                _nodes(step.voters, step.learners),
                _nodes(step.planned_voters, step.planned_learners),
                ", ".join(_words(step)) or "confirm the plan",
            )
            for step in steps
        ],
        align=(">", "<", "<", "<"),
    )


def _nodes(voters: Sequence[int], learners: Sequence[int]) -> str:
    """Those that do not vote are in parentheses."""
    return " ".join([*map(str, voters), *(f"({node})" for node in learners)])


def _words(step: PartitionPlacementChange) -> list[str]:
    words = [
        f"move from node {old} to {new}"
        if old and new
        else (f"copy to node {new}" if new else f"delete on node {old}")
        for old, new in zip_longest(dropped(step), added(step))
    ]
    words += [f"node {node} votes" for node in step.learners if node in step.planned_voters]
    words += [f"node {node} stops voting" for node in step.voters if node in step.planned_learners]
    if step.voters[0] != step.planned_voters[0]:
        words.append(f"node {step.planned_voters[0]} leads")
    return words
