"""What clients noticed while an operator worked on the cluster: figures, a table and a picture."""

import itertools
import time
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple, TypedDict

from bench.load.audited import AuditedLoad
from bench.load.window import WindowResult
from bench.scenarios.plot import picture

_SLICE_S = 0.25
_SLICES_MAX = 240
_ERRORS_KEPT = 10
_INCHES = (9.0, 6.0)


class TimelinePeriod(TypedDict):
    """A period of the run, with the requests that were due in it and the gaps that began in it."""

    step: str
    at_s: float
    seconds: float
    requests: int
    failed: int
    p50_ms: float
    p99_ms: float
    max_ms: float
    gap_s: float
    """The longest time without any response."""
    partition_gap_s: float
    """The longest time between two acknowledged puts of one partition."""


class TimelineEvent(TypedDict):
    """Something that was done to the cluster, or that it reached."""

    at_s: float
    event: str


class TimeBucket(TypedDict):
    """A point of the picture: answers by their arrival, latencies by when requests were due."""

    at_s: float
    answered_s: int
    p50_ms: float
    p99_ms: float
    max_ms: float


class TimelineResult(TypedDict):
    """A whole run."""

    total: TimelinePeriod
    steps: list[TimelinePeriod]
    events: list[TimelineEvent]
    acknowledged_writes: int
    lost_writes: int
    wrong_reads: int
    replicas_compared: int
    replicas_equal: bool
    errors: list[str]
    """Of the first requests that failed."""
    load_late_s: float
    """By how much the load generator was late at most."""
    slices: list[TimeBucket]


class DataAuditResult(NamedTuple):
    """What was found after the load."""

    lost_writes: int
    replicas_compared: int
    replicas_equal: bool


class Timeline:
    """The steps and events of a run, which begins when this is made."""

    def __init__(self, load: AuditedLoad) -> None:
        self._load = load
        self._begun = time.perf_counter()
        self._steps: list[tuple[str, float, float]] = []
        self._events: list[TimelineEvent] = []

    @contextmanager
    def step(self, name: str) -> Generator[None]:
        """The block is one step."""
        begun = time.perf_counter()
        yield
        self._steps.append((name, begun, time.perf_counter()))

    def mark(self, event: str) -> None:
        """Notes and prints an event of this moment."""
        at_s = time.perf_counter() - self._begun
        self._events.append({"at_s": round(at_s, 2), "event": event})
        print(f"{at_s:7.2f} s  {event}", flush=True)

    def outcome(self, audit: DataAuditResult) -> TimelineResult:
        """Call it when the load has ended."""
        load, ended = self._load, self._steps[-1][2]
        return {
            "total": self._summary("whole run", self._begun, ended),
            "steps": [self._summary(*each) for each in self._steps],
            "events": self._events,
            "acknowledged_writes": len(load.acknowledged),
            "lost_writes": audit.lost_writes,
            "wrong_reads": load.wrong_reads,
            "replicas_compared": audit.replicas_compared,
            "replicas_equal": audit.replicas_equal,
            "errors": [each.error for each in load.failures[:_ERRORS_KEPT]],
            "load_late_s": round(load.late_s, 3),
            "slices": self._slices(ended),
        }

    def _summary(self, name: str, begun: float, ended: float) -> TimelinePeriod:
        load = self._load
        pairs = zip(load.due, load.answered, strict=True)
        sample = _sample([answered - due for due, answered in pairs if begun <= due < ended])
        failed = sum(begun <= each.due < ended for each in load.failures)
        run = (self._begun, self._steps[-1][2])
        gaps = [longest_gap_s(times, run, begun, ended) for times in load.written]
        return {
            "step": name,
            "at_s": round(begun - self._begun, 2),
            "seconds": round(ended - begun, 2),
            "requests": len(sample.latencies) + failed,
            "failed": failed,
            "p50_ms": round(sample.percentile_ms(50), 1),
            "p99_ms": round(sample.percentile_ms(99), 1),
            "max_ms": round(sample.percentile_ms(100), 1),
            "gap_s": round(longest_gap_s(load.answered, run, begun, ended), 3),
            "partition_gap_s": round(max(gaps), 3),
        }

    def _slices(self, ended: float) -> list[TimeBucket]:
        width_s = max(_SLICE_S, (ended - self._begun) / _SLICES_MAX)
        count = int((ended - self._begun) / width_s)
        answers = [0] * count
        latencies: list[list[float]] = [[] for _ in range(count)]
        for due, answered in zip(self._load.due, self._load.answered, strict=True):
            if 0 <= (at := int((answered - self._begun) // width_s)) < count:
                answers[at] += 1
            if 0 <= (at := int((due - self._begun) // width_s)) < count:
                latencies[at].append(answered - due)
        return [
            {
                "at_s": round((at + 0.5) * width_s, 2),
                "answered_s": round(answers[at] / width_s),
                "p50_ms": round(sample.percentile_ms(50), 2),
                "p99_ms": round(sample.percentile_ms(99), 2),
                "max_ms": round(sample.percentile_ms(100), 2),
            }
            for at, sample in enumerate(map(_sample, latencies))
        ]


def longest_gap_s(
    times: Sequence[float], run: tuple[float, float], begun: float, ended: float
) -> float:
    """The longest pause between rising `times` that begins in a period. The start and the end of
    the `run` bound pauses too, so a partition that never answers again has a gap."""
    moments = [run[0], *(each for each in times if each > run[0]), run[1]]
    pairs = itertools.pairwise(moments)
    return max([0.0, *(after - before for before, after in pairs if begun <= before < ended)])


def _sample(latencies: list[float]) -> WindowResult:
    return WindowResult(latencies=latencies)


def is_sound(outcome: TimelineResult) -> bool:
    """Whether the data is as it must be, however long clients waited."""
    return outcome["replicas_equal"] and not (outcome["lost_writes"] or outcome["wrong_reads"])


def outcome_table(outcome: TimelineResult) -> str:
    """The steps as a Markdown table, and a sentence about the data."""
    lines = [
        "| step | seconds | requests | failed | p50, ms | p99, ms | longest, ms"
        " | longest gap, s | of one partition, s |",
        "|---|---|---|---|---|---|---|---|---|",
    ]
    lines += [
        f"| {row['step']} | {row['seconds']:.1f} | {row['requests']:,} | {row['failed']:,}"
        f" | {row['p50_ms']:,.1f} | {row['p99_ms']:,.0f} | {row['max_ms']:,.0f}"
        f" | {row['gap_s']:.2f} | {row['partition_gap_s']:.2f} |"
        for row in (*outcome["steps"], outcome["total"])
    ]
    digests = "equal" if outcome["replicas_equal"] else "DIFFERENT"
    sentence = (
        f"Of {outcome['acknowledged_writes']:,} acknowledged writes {outcome['lost_writes']:,} were"
        f" lost, and {outcome['wrong_reads']:,} reads were wrong. The"
        f" {outcome['replicas_compared']} replicas have {digests} digests within each partition."
        f" The load generator was late by {outcome['load_late_s']:.2f} s at most."
    )
    return "\n".join([*lines, "", sentence])


def draw_outcome(outcome: TimelineResult, path: Path) -> None:
    """Writes throughput and latency over time, with the events. Raises CannotDrawError."""
    slices = outcome["slices"]
    seconds = [each["at_s"] for each in slices]
    with picture(path, _INCHES) as figure:
        throughput, latency = figure.subplots(2, 1, sharex=True)
        throughput.plot(seconds, [each["answered_s"] for each in slices], linewidth=1)
        throughput.set_ylim(bottom=0)
        throughput.set_ylabel("answers/s")
        for label, values in (
            ("p50", [each["p50_ms"] for each in slices]),
            ("p99", [each["p99_ms"] for each in slices]),
            ("longest", [each["max_ms"] for each in slices]),
        ):
            latency.plot(seconds, values, label=label, linewidth=1)
        latency.set_yscale("log", nonpositive="mask")
        latency.set_ylabel("latency, ms")
        latency.set_xlabel("seconds")
        latency.legend(loc="center left", bbox_to_anchor=(1.0, 0.5), frameon=False)
        for axes in (throughput, latency):
            axes.grid(alpha=0.3, axis="y")
            for event in outcome["events"]:
                axes.axvline(event["at_s"], color="gray", linestyle=":", linewidth=1)
        # A label moves to the right where it would cover the one before.
        place, apart = 0.0, outcome["total"]["seconds"] / 50
        for event in outcome["events"]:
            place = max(event["at_s"], place + apart)
            throughput.annotate(
                event["event"],
                (event["at_s"], 1.0),
                (place, 1.1),
                xycoords=("data", "axes fraction"),
                rotation=90,
                horizontalalignment="center",
                verticalalignment="bottom",
                fontsize=8,
                arrowprops={"arrowstyle": "-", "color": "gray", "relpos": (0.5, 0.0)},
            )
