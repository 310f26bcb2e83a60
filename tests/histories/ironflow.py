"""Judges the work of Ironflow's SDK, by a ledger of its processes and the runs at the end."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from bench.chaos.histories.events import judge_book
from bench.chaos.histories.explain import Violation

MODES = ("pull", "push")
BOOKED = ("flight", "hotel", "car")
UNDO = "compensate:"
UNDONE = [f"{UNDO}{name}:0" for name in reversed(BOOKED)]
SOLD_OUT = "sold out"
CLUSTER = "cluster"
UNEXPLAINED = "no fault"
NEAR_S = 3.0
"""A fault explains the loss of a body's report if it was at most so far from the execution."""


class Line(NamedTuple):
    """Of the ledger. The kinds:

    - start: a handler is called.
    - body: the body of a step or a compensation begins, and will give `value`.
    - saw: a handler got `value` for a step without running its body.
    - passed: a handler has passed a sleep, wait or invocation.
    - job: the server has given out a job, whose completed steps are `value`.
    - stored: the server has acknowledged a report, whose completed steps are `value`.
    """

    kind: str
    run: str
    step: str = ""
    value: Any = None
    execution: str | int = ""
    """A call of a handler; for a job and its reports, the number of the job."""
    process: str = ""
    at: float = 0.0


class Span(NamedTuple):
    """A fault, of the cluster or of one process."""

    name: str
    victim: str
    since: float
    to: float


class Run(NamedTuple):
    """As the cluster shows it at the end."""

    id: str
    function: str
    input: Any
    status: str
    outcome: Any
    """The output, or the message of the error."""
    steps: Sequence[tuple[str, Any]]
    """The completed ones, in order, with their outputs."""


class Order(NamedTuple):
    """What a customer was told."""

    runs: Sequence[str]
    payments: Sequence[str]
    """The ids of the events, each emitted while one wait of each order was open."""


class Swap(NamedTuple):
    writer: str
    total: int
    revision: int | None
    """None if the response was lost, and a read has shown that it took effect."""


def other(mode: str) -> str:
    return MODES[mode == MODES[0]]


def _shown(line: Line) -> dict[str, Any]:
    if line.kind == "saw":
        return {line.step: line.value}
    return line.value if line.kind in ("job", "stored") else {}


def judge_outputs(ledger: Sequence[Line], runs: Sequence[Run]) -> int:
    """A step that was acknowledged or shown is in each later job, and keeps its output to the end.

    Returns how many outputs were compared.
    """
    final = {run.id: dict(run.steps) for run in runs}
    stored_by: defaultdict[str, dict[str, int]] = defaultdict(dict)
    for line in ledger:
        for step, output in _shown(line).items():
            if (kept := final.get(line.run, {}).get(step, "nothing")) != output:
                raise Violation(f"another output: {step} ends with {kept!r}, after {line}")
            if line.kind != "saw":
                known, job = stored_by[line.run], int(line.execution)
                known[step] = min(job, known.get(step, job))
    for line in ledger:
        if line.kind == "job":
            due = {step for step, job in stored_by[line.run].items() if job < int(line.execution)}
            if lacking := due - line.value.keys():
                raise Violation(f"a job lacks the completed steps {sorted(lacking)}: {line}")
    return sum(len(_shown(line)) for line in ledger)


def judge_completed(ledger: Sequence[Line], faults: Sequence[Span]) -> int:
    """No execution begins the body of a step that was completed before it.

    Only a process that was stopped with a job in its hands may do so, since the SDK does not ask
    before a body. Returns how many bodies began in that way.
    """
    completed: dict[tuple[str, str], int] = {}
    starts: dict[str | int, int] = {}
    worked: dict[str | int, Line] = {}
    pauses, late = [each for each in faults if "pause" in each.name], 0
    for number, line in enumerate(ledger):
        for step in _shown(line):
            completed.setdefault((line.run, step), number)
        if line.kind == "start":
            starts[line.execution] = number
        elif line.kind == "passed" and line.execution in worked:
            raise Violation(f"ran again before the passed {line.step}: {worked[line.execution]}")
        elif line.kind == "body":
            worked[line.execution] = line
            start = starts[line.execution]
            if (known := completed.get((line.run, line.step), number)) < start:
                if _cause(pauses, ledger[start], ledger[start]) == UNEXPLAINED:
                    raise Violation(f"a completed step ran again: {line}, after {ledger[known]}")
                late += 1
    return late


def _cause(faults: Sequence[Span], start: Line, body: Line) -> str:
    for victim in (body.process, CLUSTER):
        for each in faults:
            is_near = each.since <= body.at + NEAR_S and start.at - NEAR_S <= each.to
            if each.victim == victim and is_near:
                return each.name
    return UNEXPLAINED


def judge_repeats(
    ledger: Sequence[Line], runs: Sequence[Run], faults: Sequence[Span]
) -> Counter[tuple[str, str]]:
    """One body of each step has counted, and a fault explains each other one.

    Returns the others by kind and fault.
    """
    final = {run.id: dict(run.steps) for run in runs}
    starts = {line.execution: line for line in ledger if line.kind == "start"}
    bodies: defaultdict[tuple[str, str], list[Line]] = defaultdict(list)
    for line in ledger:
        if line.kind == "body":
            bodies[line.run, line.step].append(line)
    repeats: Counter[tuple[str, str]] = Counter()
    for (run, step), lines in bodies.items():
        causes = {line: _cause(faults, starts[line.execution], line) for line in lines}
        fitting = [line for line in lines if line.value == final.get(run, {}).get(step, "nothing")]
        if not fitting:
            raise Violation(f"no body of {step} of {run} gave its stored output: {lines}")
        # Compensations have no output that tells them apart.
        del causes[max(reversed(fitting), key=lambda line: causes[line] == UNEXPLAINED)]
        for line, cause in causes.items():
            if cause == UNEXPLAINED:
                raise Violation(f"no fault explains that this body did not count: {line}")
            repeats["compensations" if step.startswith(UNDO) else "steps", cause] += 1
    return repeats


def judge_without_faults(ledger: Sequence[Line]) -> None:
    """Before the first fault no body runs twice."""
    bodies = Counter((line.run, line.step) for line in ledger if line.kind == "body")
    if repeated := [body for body, count in bodies.items() if count > 1]:
        raise Violation(f"no fault explains that these bodies ran again: {repeated}")


def judge_compensations(ledger: Sequence[Line], runs: Sequence[Run]) -> int:
    """Each trip has stored each once, newest first, and each execution ran them in that order."""
    ran: defaultdict[str | int, list[str]] = defaultdict(list)
    begun: defaultdict[str, set[str]] = defaultdict(set)
    for line in ledger:
        if line.kind == "body" and line.step.startswith(UNDO):
            place = UNDONE.index(line.step)
            follows = not ran[line.execution] or [ran[line.execution][-1]] == UNDONE[:place][-1:]
            if not follows or not begun[line.run].issuperset(UNDONE[:place]):
                raise Violation(f"a compensation ran out of order: {line}")
            ran[line.execution].append(line.step)
            begun[line.run].add(line.step)
    for run in runs:
        stored = [step for step, _ in run.steps if step.startswith(UNDO)]
        if stored != (UNDONE if run.function.endswith("trip") else []):
            raise Violation(f"{run.id} of {run.function} has stored the compensations {stored}")
        if never := set(stored) - begun[run.id]:
            raise Violation(f"{run.id} has stored compensations that never ran: {never}")
    return sum(map(len, begun.values()))


def judge_causes(
    orders: Mapping[str, Order], runs: Sequence[Run], messages: Sequence[tuple[str, str]]
) -> None:
    """Each event, invocation and publish had its effect once. A message is its run and its id."""
    of: defaultdict[str, list[Run]] = defaultdict(list)
    for run in runs:
        of[run.function].append(run)
    for mode in MODES:
        for function in (f"{mode}-order", f"{mode}-trip"):
            judge_book(function, orders.keys(), [run.input["key"] for run in of[function]])
            for run in of[function]:
                if run.id not in orders[run.input["key"]].runs:
                    raise Violation(f"the emit has not named {run.id} of {function}")
        parents = {run.id for run in of[f"{mode}-order"]}
        for function in (f"{other(mode)}-price", f"{mode}-note"):
            judge_book(function, parents, [run.input["parent"] for run in of[function]])
    publishers = {run.id for mode in MODES for run in of[f"{mode}-order"]}
    judge_book("messages", publishers, [run for run, _ in messages])


def judge_ends(
    orders: Mapping[str, Order], runs: Sequence[Run], messages: Sequence[tuple[str, str]]
) -> None:
    """Trips have failed. All others have returned what their steps, children and events gave."""
    children = {(run.function[5:], run.input.get("parent")): run for run in runs}
    published = dict(messages)
    for run in runs:
        steps = dict(run.steps)
        if len(steps) < len(run.steps):
            raise Violation(f"{run.id} has a step twice: {run.steps}")
        wanted: tuple[str, Any] = ("completed", steps.get("work:0"))
        if run.function.endswith("trip"):
            wanted = ("failed", SOLD_OUT)
        elif run.function.endswith("order"):
            result = {
                "steps": {step: each for step, each in steps.items() if "work" in step},
                "price": children["price", run.id].outcome,
                "note": children["note", run.id].id,
                "message": published[run.id],
                "payments": list(orders[run.input["key"]].payments),
            }
            wanted = ("completed", result)
        if (run.status, run.outcome) != wanted:
            raise Violation(f"a wrong end: {run}, and not {wanted}")


def judge_counter(swaps: Sequence[Swap], final: Mapping[str, int]) -> None:
    """The value has a count for each writer. Each swap made the next total, at a later revision."""
    told = Counter(each.writer for each in swaps)
    if told != Counter(final):
        raise Violation(f"the counter is {dict(final)}, after the swaps {dict(told)}")
    if sorted(each.total for each in swaps) != list(range(1, len(swaps) + 1)):
        raise Violation("two swaps have made the same total")
    answered = sorted((each.total, each.revision) for each in swaps if each.revision)
    for before, after in pairwise(answered):
        if before[1] >= after[1]:
            raise Violation(f"the revisions do not rise from {before} to {after}")


def judge_watches(swaps: Sequence[Swap], watches: Sequence[Sequence[tuple[int, int]]]) -> None:
    """Each connection saw totals and their revisions, from its first on, all and in order."""
    revisions = {each.total: each.revision for each in swaps if each.revision}
    for seen in watches:
        for before, after in pairwise(seen):
            if after[0] != before[0] + 1 or after[1] <= before[1]:
                raise Violation(f"a watch went from {before} to {after}")
        for total, revision in seen:
            if revisions.setdefault(total, revision) != revision:
                raise Violation(f"a watch saw {total} at {revision}, not at {revisions[total]}")
