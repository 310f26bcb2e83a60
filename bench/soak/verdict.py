"""Decides whether anything grew in the second half of a soak."""

from collections import Counter
from collections.abc import Sequence
from itertools import combinations
from statistics import median
from typing import NamedTuple, TypedDict

TOLERANCES: dict[str, tuple[float, float]] = {
    "memory MiB": (2, 0.02),
    "descriptors": (5, 0),
    "threads": (2, 0),
    "CPU units/1000": (0.2, 0.25),
    "log MB": (2, 0.1),
    "state MB": (2, 0.1),
    "live state MB": (2, 0.1),
    "snapshots MB": (2, 0.1),
    "other MB": (1, 0.1),
}
"""A figure may rise by this amount, or by this share of its median. Others are only shown."""


class Sample(TypedDict):
    at_s: float
    operations: int
    failures: dict[str, int]
    """Both since the start."""
    findings: list[str]
    """The codes that some node reports now, advisory ones too."""
    unit_s: float
    figures: dict[str, dict[str, float]]
    """By process and name."""


class Trend(NamedTuple):
    process: str
    figure: str
    median: float
    rise: float
    """Over the second half."""
    allowed: float | None

    @property
    def grows(self) -> bool:
        return self.allowed is not None and self.rise > self.allowed


def trends(samples: Sequence[Sample]) -> list[Trend]:
    """The slope is the median of those between all pairs of samples, so spikes do not count."""
    half = [each for each in samples if each["at_s"] >= samples[-1]["at_s"] / 2]
    series: dict[tuple[str, str], list[tuple[float, float]]] = {}
    for sample in half:
        for process, figures in sample["figures"].items():
            for name, value in figures.items():
                series.setdefault((process, name), []).append((sample["at_s"], value))
    return [_trend(*key, points) for key, points in series.items() if len(points) > 1]


def _trend(process: str, figure: str, points: list[tuple[float, float]]) -> Trend:
    slope = median((b - a) / (later - at) for (at, a), (later, b) in combinations(points, 2))
    middle, allowed = median(value for _, value in points), None
    if figure in TOLERANCES:
        amount, share = TOLERANCES[figure]
        allowed = max(amount, share * middle)
    return Trend(process, figure, middle, slope * (points[-1][0] - points[0][0]), allowed)


def raised(samples: Sequence[Sample]) -> str:
    counts = Counter(code for each in samples for code in each["findings"])
    found = [f"{code} in {count} of {len(samples)} samples" for code, count in counts.items()]
    return ", ".join(found) or "none"


def complaints(samples: Sequence[Sample]) -> list[str]:
    """Empty if the soak has passed."""
    grown = [f"{each.process}: {each.figure} grew" for each in trends(samples) if each.grows]
    return grown + [f"{kind}: {count} failed" for kind, count in samples[-1]["failures"].items()]
