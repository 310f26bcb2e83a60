"""Lets systems take short turns on one machine, and compares their figures pair by pair.

The speed of a machine drifts by more than the differences that are to be measured. In a *round*
each system has one turn, so all of them meet nearly the same machine. A repetition is the sum of
some rounds, and gives one ratio.
"""

import math
import statistics
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from bench.load.rows import PairedRatios, RatioToCompetitor
from bench.load.window import WindowResult

Turn = Callable[[float], WindowResult]
"""Runs one system for so many seconds."""

STOLEN_SHARE_MAX = 0.125
"""A round is disturbed if the hypervisor and other processes took more of all cores."""
_SILENT_S = 30.0


class SilentError(RuntimeError):
    """A system has stopped answering."""


@dataclass(frozen=True)
class InterleavedTimingPlan:
    """The turns of one row. Seconds are those of each system."""

    seconds: float
    """Of a repetition."""
    turn_max_s: float
    warmup_s: float
    repetitions: int
    retries: int | None = None
    """How many disturbed rounds may be repeated; None for half of all rounds."""
    count: int = 0
    """A repetition continues until each system has answered so many operations."""

    @property
    def rounds(self) -> int:
        """Of a repetition."""
        return math.ceil(round(self.seconds / self.turn_max_s, 9)) or 1

    @property
    def turn_s(self) -> float:
        return self.seconds / self.rounds

    @property
    def retries_max(self) -> int:
        return self.rounds * self.repetitions // 2 if self.retries is None else self.retries


@dataclass
class PairedResult:
    """The results of one row."""

    samples: dict[str, list[WindowResult]]
    """The repetitions of each system that has not failed."""
    failures: dict[str, Exception] = field(default_factory=dict[str, Exception])
    rounds: int = 0
    """Those that count."""
    repeated: int = 0
    """Disturbed rounds that were discarded."""
    disturbed: int = 0
    """Disturbed rounds that count, as no retry was left."""


class InterleavedMeasurement:
    """Measures one row. The first system is ours.

    Another system that raises one of `tolerated` drops out, and the rest continue.
    """

    def __init__(
        self,
        turns: Mapping[str, Turn],
        schedule: InterleavedTimingPlan,
        cores: int,
        tolerated: tuple[type[Exception], ...] = (),
    ) -> None:
        self._turns = dict(turns)
        self._ours = next(iter(turns))
        self._schedule = schedule
        self._cores = cores
        self._tolerated = tolerated
        self._silent_s = dict.fromkeys(turns, 0.0)
        self._outcome = PairedResult({name: [] for name in turns})

    def run(self, tell: Callable[[str], object]) -> PairedResult:
        """`tell` gets the progress."""
        schedule = self._schedule
        tell("warm-up")
        for _ in range(math.ceil(schedule.warmup_s / schedule.turn_max_s)):
            self._round(min(schedule.warmup_s, schedule.turn_max_s))
        for number in range(1, schedule.repetitions + 1):
            tell(f"repetition {number} of {schedule.repetitions}")
            rounds = [self._quiet_round() for _ in range(schedule.rounds)]
            while self._least_answered(rounds) < schedule.count:
                rounds.append(self._quiet_round())
            for name, samples in self._outcome.samples.items():
                samples.append(joined([each[name] for each in rounds]))
        return self._outcome

    def _least_answered(self, rounds: Sequence[Mapping[str, WindowResult]]) -> int:
        return min(
            sum(len(each[name].latencies) + each[name].errors for each in rounds)
            for name in self._turns
        )

    def _quiet_round(self) -> dict[str, WindowResult]:
        outcome = self._outcome
        outcome.rounds += 1
        errors = dict.fromkeys(self._turns, 0)
        while True:
            found = self._round(self._schedule.turn_s)
            for name, sample in found.items():
                # Other processes excuse a slow round, but no refusal.
                errors[name] = sample.errors = errors[name] + sample.errors
            stolen_s = sum(sample.other_cpu_s for sample in found.values())
            seconds = sum(sample.seconds for sample in found.values())
            if stolen_s <= STOLEN_SHARE_MAX * self._cores * seconds:
                return found
            if outcome.repeated >= self._schedule.retries_max:
                outcome.disturbed += 1
                return found
            outcome.repeated += 1

    def _round(self, seconds: float) -> dict[str, WindowResult]:
        found: dict[str, WindowResult] = {}
        for name in list(self._turns):
            try:
                found[name] = self._turn(name, seconds)
            except self._tolerated as error:
                if name == self._ours:
                    raise
                self._outcome.failures[name] = error
                del self._turns[name], self._outcome.samples[name]
        return found

    def _turn(self, name: str, seconds: float) -> WindowResult:
        sample = self._turns[name](seconds)
        has_answered = sample.latencies or sample.errors
        self._silent_s[name] = 0.0 if has_answered else self._silent_s[name] + sample.seconds
        if self._silent_s[name] >= _SILENT_S:
            raise SilentError(f"{name} has not responded for {_SILENT_S:.0f} s")
        return sample


def joined(turns: Sequence[WindowResult]) -> WindowResult:
    """The turns of a system as one window."""
    whole = WindowResult()
    for turn in turns:
        while (missing_s := len(whole.by_second) + 1 - whole.seconds) <= turn.seconds:
            until_then = len(whole.latencies) + round(missing_s * turn.per_second)
            whole.by_second.append(until_then - sum(whole.by_second))
        whole.seconds += turn.seconds
        whole.latencies += turn.latencies
        whole.errors += turn.errors
        whole.server_cpu_s += turn.server_cpu_s
        whole.client_cpu_s += turn.client_cpu_s
        whole.other_cpu_s += turn.other_cpu_s
    whole.other_cpu_s = max(0.0, whole.other_cpu_s)
    return whole


def paired(outcome: PairedResult, ours: str, theirs: str) -> PairedRatios:
    """Our figures divided by theirs, repetition by repetition."""
    pairs = list(zip(outcome.samples[ours], outcome.samples[theirs], strict=True))

    def ratio(figure: Callable[[WindowResult], float]) -> RatioToCompetitor | None:
        figures = [(figure(own), figure(other)) for own, other in pairs]
        if not all(own and other for own, other in figures):
            return None  # Leaving out the repetition in which a system stood still would favour it.
        ratios = [round(own / other, 3) for own, other in figures]
        median = round(statistics.median(ratios), 3)
        return {"median": median, "lowest": min(ratios), "highest": max(ratios), "reps": ratios}

    return {
        "ours": ours,
        "ops_s": ratio(lambda sample: sample.per_second),
        "p50_ms": ratio(lambda sample: sample.percentile_ms(50)),
        "p99_ms": ratio(lambda sample: sample.percentile_ms(99)),
        "server_cpu": ratio(lambda sample: sample.server_cpu_s / max(1, len(sample.latencies))),
        "rounds": outcome.rounds,
        "repeated": outcome.repeated,
        "disturbed": outcome.disturbed,
    }
