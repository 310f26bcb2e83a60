"""Accounts of durable runs: their results against what was sent, executed and posted.

Every text begins with the key of its run. That of a step continues with its name, and random
digits.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from bench.chaos.histories.explain import Violation

STEPS = ["first", "job", "beside", "last"]
CLOSING = "closing"
"""The message after which a run ends."""


@dataclass
class RunOutput:
    """What a run returns."""

    drawn: list[str]
    received: list[str]
    time_outs: int


@dataclass
class ObservedRun:
    """What the client of one run was told."""

    key: str
    created: int = 0
    """Starts whose response said that the run was new."""
    sent: list[str] = field(default_factory=list[str])
    """Acknowledged messages, one after the other."""
    maybe_sent: list[str] = field(default_factory=list[str])
    results: list[RunOutput] = field(default_factory=list[RunOutput])
    began_s: float = 0.0
    """By a clock that is right."""


def judge_runs(accounts: list[ObservedRun], executed: set[str], effects: list[str]) -> None:
    """`executed`: the results of all executions of steps. Raises Violation."""
    posted: defaultdict[str, list[str]] = defaultdict(list)
    for each in effects:
        posted[each.split()[0]].append(each)
    for account in accounts:
        own = posted.pop(account.key, [])
        if mistake := _mistake(account, executed, own):
            raise Violation(f"{mistake}\n  {account}\n  effects: {own}")
    if posted:
        raise Violation(f"found outbox effects without a run that wrote them: {dict(posted)}")


def judge_results(accounts: Iterable[ObservedRun], executed: set[str]) -> None:
    """What can be said without the effects. Raises Violation."""
    for account in accounts:
        if mistake := _mistake(account, executed, None):
            raise Violation(f"{mistake}\n  {account}")


def judge_counters(counters: Mapping[str, int], effects: Mapping[str, list[str]]) -> None:
    """Each record came with an increment of the counter of the same name. Raises Violation."""
    for name, records in effects.items():
        if counters[name] != len(records):
            raise Violation(
                f"{name}: the outbox counts differ: {counters[name]} increments, {len(records)} "
                "records"
            )


def judge_kept(
    replicas: Iterable[tuple[int, Sequence[tuple[str, str, str]]]],
    functions: Collection[str],
    keys: Collection[str],
    due: Collection[str],
) -> None:
    """Each key has at most one run of each function, completed, and those of `due` have one in
    every replica of its partition; the time of the others may be over. Raises Violation.

    A replica is its partition, and function, key and state of each run.
    """
    anywhere: defaultdict[int, Counter[tuple[str, str]]] = defaultdict(Counter)
    everywhere: dict[int, set[tuple[str, str]]] = {}
    for partition, runs in replicas:
        if wrong := [run for run in runs if run[1] not in keys or run[2] != "completed"]:
            raise Violation(
                f"partition {partition} has runs that are not completed or that no client "
                f"started: {wrong[:5]}"
            )
        found = Counter(run[:2] for run in runs)
        anywhere[partition] |= found
        everywhere[partition] = everywhere.get(partition, set(found)) & found.keys()
    total = sum(anywhere.values(), Counter[tuple[str, str]]())
    if twice := [run for run, times in total.items() if times > 1]:
        raise Violation(f"{len(twice)} runs are stored twice, such as {twice[:5]}")
    wanted = {(function, key) for function in functions for key in due}
    if missing := sorted(wanted.difference(*everywhere.values())):
        raise Violation(f"{len(missing)} runs are missing in some replica, such as {missing[:5]}")


def repeated(executed: set[str]) -> int:
    """Executions of steps beyond the first of each."""
    return len(executed) - len({each.rpartition(" ")[0] for each in executed})


def _mistake(account: ObservedRun, executed: set[str], effects: list[str] | None) -> str | None:
    if not account.results:
        return "a run has not ended"
    result = account.results[0]
    steps = [each.split()[:2] for each in result.drawn]
    certain = [each for each in result.received if each not in account.maybe_sent]
    mistakes = {
        "a run began twice": account.created > 1,
        "a run has two results": any(each != result for each in account.results),
        "a step has the result of another step": steps != [[account.key, each] for each in STEPS],
        "a step has a result that no execution returned": not executed.issuperset(result.drawn),
        "a run received the same message twice": len(set(result.received)) < len(result.received),
        "messages are lost, out of order or were never sent": certain != account.sent,
        "a run's outbox writes do not match its result": effects
        not in (None, result.drawn + result.received),
    }
    return next((text for text, is_made in mistakes.items() if is_made), None)
