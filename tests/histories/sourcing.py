"""Judges entities and all that follows their events, against the log as it is at the end."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from hashlib import sha256
from itertools import accumulate, zip_longest
from typing import Any, NamedTuple

from bench.chaos.histories.events import judge_book
from bench.chaos.histories.explain import Violation
from tests.histories.ironflow import Run

CHANGED, PAID, ASKED, DECIDED = "account.changed", "bank.paid", "review.asked", "review.decided"
FOLDED = (CHANGED, PAID)
"""The events of every projection."""
ANY_VERSION = -1
INJECTED = "injected"
FIRST_STEP, LAST_STEP = "work:0", "work again:0"

State = dict[str, Any]


class Entry(NamedTuple):
    """An event of the log."""

    id: str
    name: str
    key: str
    """Unique for each name: that of its append or its webhook."""
    account: str = ""
    version: int = 0
    sequence: int = 0


class Append(NamedTuple):
    """One key, tried until it was acknowledged."""

    told: Entry
    """Its sequence is 0 if an outage kept the node from looking it up after the commit."""
    expected: Sequence[int]
    """The versions that its last attempt, and those without a response, have expected."""


class Reading(NamedTuple):
    """Of a managed projection, at any moment."""

    projection: str
    account: str
    """Empty if the projection has one state."""
    state: State


class Query(NamedTuple):
    """Of the SQL projection, at any moment."""

    node: int
    rows: int
    last: str
    """The event of the last row."""
    due: str
    """The latest event that was acknowledged before the query."""


def initial() -> State:
    return {"count": 0, "digest": ""}


def fold(state: State, event: str) -> State:
    """Any other sequence of events gives another state."""
    digest = sha256(f"{state['digest']} {event}".encode()).hexdigest()[:16]
    return {"count": state["count"] + 1, "digest": digest}


def folded(log: Iterable[Entry], account: str = "") -> list[str]:
    return [each.id for each in log if each.name in FOLDED and account in ("", each.account)]


def judge_order(what: str, wanted: Sequence[str], seen: Sequence[str]) -> None:
    """Each once, and in order."""
    judge_book(what, wanted, seen)
    for place, (one, other) in enumerate(zip(wanted, seen, strict=True)):
        if one != other:
            raise Violation(f"{what}: out of order, {other} is at place {place} of {one}")


def judge_entities(
    appends: Sequence[Append], entities: Mapping[str, Sequence[Entry]], log: Sequence[Entry]
) -> None:
    """Each append is in the log and in its entity once, as it was told, behind a version that it
    has expected. The versions have no holes."""
    logged = {each.key: each for each in log if each.name == CHANGED}
    keys = [each.key for each in log if each.name == CHANGED]
    judge_book("appends in the log", [each.told.key for each in appends], keys)
    for told, expected in appends:
        if told not in (logged[told.key], logged[told.key]._replace(sequence=0)):
            raise Violation(f"an append was answered with {told}, and is {logged[told.key]}")
        if ANY_VERSION not in expected and told.version - 1 not in expected:
            raise Violation(f"{told} has expected only the versions {expected}")
    for account in {*entities, *(each.account for each in logged.values())}:
        events = entities.get(account, ())
        own = [each._replace(sequence=0) for each in logged.values() if each.account == account]
        for version, (read, wanted) in enumerate(zip_longest(events, own), 1):
            if read != wanted:
                raise Violation(f"{account} has {read}, where the log has {wanted}")
            if read.version != version:
                raise Violation(f"{account} has {read} in place of version {version}")


def judge_states(readings: Sequence[Reading], log: Sequence[Entry]) -> None:
    """Each state that was ever read is the fold of a beginning of the log, and the last one that of
    all of it. A rebuild would hide a wrong state from a look at the end."""
    folds = {
        account: list(accumulate(folded(log, account), fold, initial=initial()))
        for account in {each.account for each in readings}
    }
    for reading in readings:
        right, count = folds[reading.account], reading.state["count"]
        if right[count : count + 1] != [reading.state]:
            raise Violation(f"{reading} is not the fold of the first {count} events")
    for reading in {(each.projection, each.account): each for each in readings}.values():
        if reading.state != (whole := folds[reading.account][-1]):
            raise Violation(f"{reading} is the last, and lacks events of {whole}")


def judge_effects(seen: Sequence[str], log: Sequence[Entry]) -> int:
    """An external projection gets each event at least once, and none before all earlier ones.
    Returns the number of repetitions."""
    first = list(dict.fromkeys(seen))
    judge_order("the external projection", folded(log), first)
    return len(seen) - len(first)


def judge_tables(
    queries: Sequence[Query], tables: Mapping[int, Sequence[str]], log: Sequence[Entry]
) -> None:
    """Each query saw a beginning of the log with all that was acknowledged before it. In the end
    every node has a row for each event."""
    events = folded(log)
    for node, rows in tables.items():
        judge_order(f"the table of node {node}", events, rows)
    counts = {event: count for count, event in enumerate(["", *events])}
    for query in queries:
        if counts.get(query.last) != query.rows:
            raise Violation(f"{query}: that event is number {counts.get(query.last)} of the log")
        if query.rows < counts[query.due]:
            raise Violation(f"{query} is stale: {counts[query.due]} events were acknowledged")


def judge_webhooks(answers: Mapping[str, Sequence[str]], log: Sequence[Entry]) -> None:
    """All posts of a delivery have made one event, and were answered with it."""
    made = [each for each in log if each.name == PAID]
    judge_book("webhooks", answers, [each.key for each in made])
    for event in made:
        if set(answers[event.key]) != {event.id}:
            raise Violation(f"the posts of {event} were answered with {answers[event.key]}")


def judge_group(handled: Iterable[str], log: Sequence[Entry]) -> None:
    """Each event came until a member chose to acknowledge it."""
    judge_book("the consumer group", [each.id for each in log], set(handled))


def judge_runs(
    runs: Sequence[Run], ends: Iterable[str], log: Sequence[Entry], cut_off: Collection[str] = ()
) -> int:
    """Each append and each review started one run. It completed with the outputs of its stored
    steps, or with the injected one, and its end was announced once.

    The last step of the runs `cut_off` met a fault, so its report may have been lost with a stream,
    before the run's result came over the next. Returns how often that has happened.
    """
    keys, unlisted = defaultdict(list), 0
    for run in runs:
        keys[run.function].append(run.input["key"])
        steps = {step: output for step, output in run.steps if step in (FIRST_STEP, LAST_STEP)}
        if run.id in cut_off and run.status == "completed" and LAST_STEP not in steps:
            steps[LAST_STEP] = run.outcome[LAST_STEP]
            unlisted += 1
        if run.status != "completed" or run.outcome != steps:
            raise Violation(f"a run did not end with its steps: {run}")
        if run.function == "review" and list(steps.values()) != [INJECTED]:
            raise Violation(f"a run did not end with the injected output: {run}")
    for function, name in (("book", CHANGED), ("review", ASKED)):
        causes = [each.key for each in log if each.name == name]
        judge_book(f"runs of {function}", causes, keys[function])
    judge_book("ends of runs", [f"system.run.{run.id}.completed" for run in runs], ends)
    return unlisted
