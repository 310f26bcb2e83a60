"""Whether every partition commits in time while a majority is connected.

A *wait* lasts from the start of a write until that write or a later one is acknowledged, by the
same node for the same partition. A wait that its phase cuts short counts with its length so far.
"""

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from operator import itemgetter

from bench.chaos.result import CheckResult, CheckStatus, PhaseResult, RoundResult, WriteAckDelay

CLAIM = "While a majority is connected, every partition commits within the bound."
RULE = "1 s + 6 round trips + 4 syncs after a kill, plus 2 syncs during leadership transfers"
ALLOWANCE = "the time in which the machine did not run the nodes, or a cut-off replica caught up"
_SHOWN_MAX = 20

Span = tuple[float, float]


@dataclass
class ProbeWrite:
    """Times are on the clock of its phase."""

    node: int
    partition: int
    began_s: float
    acknowledged_s: float = math.inf


def bound_s(round_trip_s: float, sync_s: float, *, may_hand_over: bool = False) -> float:
    """The promise of docs/operate/performance.md#failover. A leader that hands over commits its
    waiting writes before the election, which takes up to two syncs."""
    return round(1 + 6 * round_trip_s + (6 if may_hand_over else 4) * sync_s, 3)


def covered_s(spans: Sequence[Span], since: float, to: float) -> float:
    """How much of that time lies within the spans, which are in order and do not overlap."""
    total = 0.0
    for first, last in spans[bisect_right(spans, since, key=itemgetter(1)) :]:
        if first >= to:
            break
        total += min(last, to) - max(first, since)
    return total


def measured(
    phase: PhaseResult,
    writes: Iterable[ProbeWrite],
    lost: Sequence[Span],
    catch_ups: Mapping[int, Span] | None = None,
) -> PhaseResult:
    """The phase with its worst wait. In the `lost` spans the machine did not run the nodes.
    `catch_ups` are by partition."""
    waits = _waits(phase, writes, lost, catch_ups or {})
    worst = max(waits, key=lambda each: each.seconds - each.allowance_s, default=None)
    return replace(
        phase, worst=worst, lost_s=round(covered_s(lost, phase.began_s, phase.ended_s), 3)
    )


def _waits(
    phase: PhaseResult,
    writes: Iterable[ProbeWrite],
    lost: Sequence[Span],
    catch_ups: Mapping[int, Span],
) -> Iterator[WriteAckDelay]:
    ends: defaultdict[tuple[int, int], float] = defaultdict(lambda: phase.ended_s)
    within = (each for each in writes if phase.began_s <= each.began_s < phase.ended_s)
    for each in sorted(within, key=lambda one: -one.began_s):
        target = each.node, each.partition
        end = ends[target] = min(ends[target], each.acknowledged_s)
        seconds, allowance_s = round(end - each.began_s, 3), covered_s(lost, each.began_s, end)
        first, last = catch_ups.get(each.partition, (0, 0))
        if (first := max(first, each.began_s)) < (last := min(last, end)):
            allowance_s += last - first - covered_s(lost, first, last)
        yield WriteAckDelay(
            *target, each.began_s, seconds, round(allowance_s, 3), end < phase.ended_s
        )


def is_late(phase: PhaseResult) -> bool:
    """Whether a wait broke the promise."""
    worst = phase.worst
    if worst is None or not phase.has_majority:
        return False
    return worst.seconds - worst.allowance_s > phase.bound_s


def checks(subject: str, rounds: Iterable[RoundResult]) -> list[CheckResult]:
    """One check, or none if no round had a lasting condition."""
    phases = [phase for each in rounds for phase in each.phases]
    if not phases:
        return []
    judged = [(each, each.worst) for each in phases if each.worst and could_fail(each)]
    if not judged:
        why = (
            "The machine was too busy to check liveness: in no phase did a majority of the nodes "
            "get CPU time for the length of the time limit."
        )
        return [CheckResult(subject, CLAIM, "", CheckStatus.INCONCLUSIVE, why)]
    phase, wait = max(judged, key=lambda x: (x[1].seconds - x[1].allowance_s) / x[0].bound_s)
    evidence = (
        f"{len(judged)} of {len(phases)} phases checked; worst wait {wait.seconds:.1f} s, with a"
        f" bound of {phase.bound_s:.1f} s and an allowance of {wait.allowance_s:.1f} s"
    )
    late = [_explained(*each) for each in judged if is_late(each[0])]
    if not late:
        return [CheckResult(subject, CLAIM, evidence)]
    rule = f"The bound is {RULE}. The allowance is {ALLOWANCE}."
    return [
        CheckResult(
            subject, CLAIM, evidence, CheckStatus.FAILED, "\n".join([*late[:_SHOWN_MAX], rule])
        )
    ]


def could_fail(phase: PhaseResult) -> bool:
    """Whether the machine ran a majority for longer than the bound."""
    has_run_s = phase.ended_s - phase.began_s - phase.lost_s
    return phase.has_majority and has_run_s > phase.bound_s


def conditions(phase: PhaseResult) -> str:
    """In a few words."""
    parts = (
        phase.round_trip_s and f"a round trip of {phase.round_trip_s * 1000:.0f} ms",
        phase.sync_s and f"syncs of {phase.sync_s * 1000:.0f} ms",
        phase.cut and f"no link between nodes {' and '.join(map(str, phase.cut))}",
        phase.killed and f"node {phase.killed} killed",
    )
    return ", ".join(each for each in parts if each)


def _explained(phase: PhaseResult, wait: WriteAckDelay) -> str:
    return (
        f"With {conditions(phase)}: from {wait.began_s:.1f} s on, node {wait.node} acknowledged no"
        f" write of partition {wait.partition} for {'' if wait.has_ended else 'at least '}"
        f"{wait.seconds:.1f} s (bound {phase.bound_s:.1f} s, allowance {wait.allowance_s:.1f} s)."
    )
