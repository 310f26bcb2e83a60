"""Whether transactions were strictly serializable.

A value names the attempt that wrote it, and an attempt reads each key that it writes. That gives
the order of each key's values without trusting a version. One serial order explains the history if
the dependencies between transactions, together with real time, have no cycle.
"""

import math
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter

from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome

_SHOWN_MAX = 8

_Graph = dict[int, set[int]]
"""The predecessors of each attempt. Negative numbers stand for moments."""


@dataclass(slots=True)
class Attempt:
    """One run of a function. It is OK if its result or exception reached the caller."""

    number: int
    start: float
    """Of its call."""
    end: float = math.inf
    outcome: OpOutcome = OpOutcome.UNKNOWN
    reads: dict[int, int] = field(default_factory=dict[int, int])
    """The writer of each key that it read; 0 if there was none yet."""
    writes: list[int] = field(default_factory=list[int])
    is_torn: bool = False
    """It saw a key without the marker that is created or deleted with each write of the key."""

    def __str__(self) -> str:
        return (
            f"attempt {self.number} ({self.outcome}, from {self.start:.4f} to {self.end:.4f}) read "
            f"{self.reads} (key: writer) and wrote the keys {self.writes}"
        )


def applied_of(attempts: Sequence[Attempt]) -> set[int]:
    """The numbers of those whose writes were acknowledged or seen."""
    seen = {writer for each in attempts for writer in each.reads.values() if writer}
    return seen | {each.number for each in attempts if each.writes and each.outcome is OpOutcome.OK}


def check_serializable(name: str, attempts: Sequence[Attempt], posted: int | None) -> None:
    """Raises Violation. `posted` is the sum of the numbers that the writers' outboxes delivered,
    if it was read after a last write of all keys."""
    by_number = {each.number: each for each in attempts}
    _check_writers(name, attempts, by_number)
    applied = applied_of(attempts)
    counted = [each for each in attempts if each.number in applied or each.outcome is OpOutcome.OK]
    graph = _dependencies(name, counted)
    if cycle := _cycle_in(graph, by_number):
        kind = "write skew" if all(each.writes for each in cycle) else "read skew"
        raise _violation(f"{name}: {kind}: no serial order explains", cycle)
    if torn := [each for each in counted if each.is_torn]:
        raise _violation(f"{name}: read skew: a key and its marker disagree in", torn[:1])
    _add_real_time(graph, counted)
    if cycle := _cycle_in(graph, by_number):
        raise _violation(f"{name}: stale read: no order that agrees with time explains", cycle)
    if posted is not None and posted != sum(applied):
        raise Violation(
            f"{name}: an outbox was lost or repeated: the numbers of the {len(applied)} applied "
            f"attempts add up to {sum(applied)}, those that were posted to {posted}"
        )


def _check_writers(name: str, attempts: Sequence[Attempt], by_number: dict[int, Attempt]) -> None:
    for reader in attempts:
        for key, number in reader.reads.items():
            writer = by_number.get(number)
            if number and (writer is None or key not in writer.writes):
                raise _violation(f"{name}: nobody wrote the value of key {key} in", [reader])
            if writer is not None and writer.outcome is OpOutcome.FAILED:
                told = "an attempt took effect although it was repeated or reported as not applied"
                raise _violation(f"{name}: {told}", [writer, reader])


def _dependencies(name: str, counted: Sequence[Attempt]) -> _Graph:
    """A reader follows the writer of its value, and precedes the one that replaced it."""
    replaced_by: dict[tuple[int, int], Attempt] = {}
    for each in counted:
        for key in each.writes:
            other = replaced_by.setdefault((key, each.reads[key]), each)
            if other is not each:
                raise _violation(f"{name}: lost update: both replaced key {key}", [other, each])
    graph: _Graph = {each.number: set(each.reads.values()) - {0} for each in counted}
    for each in counted:
        for read in each.reads.items():
            if (later := replaced_by.get(read, each)) is not each:
                graph[later.number].add(each.number)
    return graph


def _add_real_time(graph: _Graph, counted: Sequence[Attempt]) -> None:
    """The moment -n follows the first n attempts that ended, which keeps the graph linear."""
    ended = sorted((each for each in counted if each.outcome is OpOutcome.OK), key=lambda e: e.end)
    ends = [each.end for each in ended]
    for count, each in enumerate(ended, 1):
        graph[-count] = {each.number, 1 - count} - {0}
    for each in counted:
        if count := bisect_left(ends, each.start):
            graph[each.number].add(-count)


def _cycle_in(graph: _Graph, by_number: dict[int, Attempt]) -> list[Attempt]:
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        return [by_number[number] for number in error.args[1][1:] if number > 0]
    return []


def _violation(what: str, attempts: Sequence[Attempt]) -> Violation:
    lines = [str(each) for each in attempts[:_SHOWN_MAX]]
    if len(attempts) > _SHOWN_MAX:
        lines.append(f"and {len(attempts) - _SHOWN_MAX} more")
    return Violation("\n  ".join([f"{what}:", *lines]))
