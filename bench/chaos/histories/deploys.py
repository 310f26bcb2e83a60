"""Judges the runs that deploys have met, by their results and the lines that workers have printed.

A line is a verb, the key of a run, a step, and the number of the task. The numbers of a run rise.
"""

from collections.abc import Iterable, Mapping

from bench.chaos.histories.explain import Violation

RAN, STORED, UNDONE = "ran", "stored", "undone"
"""`RAN` ends with the step's result. `STORED`: this task or an earlier one has stored the step."""
_STEPS = (["reserve", "charge", "ship"], ["reserve", "audit", "charge", "ship"])


def judge_deploys(
    ends: Mapping[str, list[str] | str | None], said: Iterable[str], *, has_ended: bool
) -> int:
    """`ends` has for each key the results of its steps, its error, or None.

    A crash or a lost lease may repeat a step, but only until it is stored. Returns the number of
    stored steps. Raises Violation.
    """
    lines = sorted(each.split() for each in said)
    stored: dict[tuple[str, str], int] = {}
    for verb, key, step, task, *_ in lines:
        if verb == UNDONE:
            raise Violation(f"a compensation ran unexpectedly for step {step} of order {key}")
        if verb == STORED:
            stored[key, step] = min(int(task), stored.get((key, step), int(task)))
    executed: set[tuple[str, str]] = set()
    for verb, key, step, task, *drawn in lines:
        if verb == RAN:
            executed.add((key, " ".join([step, *drawn])))
            if int(task) > stored.get((key, step), int(task)):
                raise Violation(f"the stored step {step} of order {key} ran again in task {task}")
    for key, end in ends.items():
        if isinstance(end, str):
            raise Violation(f"order {key} has failed: {end}")
        if end is None:
            if has_ended:
                raise Violation(f"order {key} has not ended")
        elif [each.split()[0] for each in end] not in _STEPS:
            raise Violation(f"a step of order {key} has the result of another step: {end}")
        elif not executed.issuperset((key, each) for each in end):
            raise Violation(f"a step of order {key} has a result that no execution returned: {end}")
    return len(stored)
