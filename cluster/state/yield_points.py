"""Lets long work yield now and then, so that the event loop continues. It never changes a
result."""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

STEPS = 256
"""Between two offers to yield. A step is a few microseconds: a row, or 4 KiB."""
PART: Final = 4096
"""Items that a loop may take at once, if each is less than a step."""


class MemoryMeter:
    """An estimate of the memory that work holds, from the data that it has read and written.
    Whoever runs the work resets it."""

    __slots__ = ("nbytes",)

    def __init__(self) -> None:
        self.nbytes = 0

    def at_least(self, nbytes: int) -> None:
        self.nbytes = max(self.nbytes, nbytes)


class YieldPoints:
    """Work counts its steps here. Whoever runs it sets `rest`, which returns when the work may go
    on, or raises to end it; see `cluster/partition/slices.py`."""

    __slots__ = ("command", "left", "meter", "position", "rest")

    def __init__(
        self, rest: Callable[[], None] | None = None, meter: MemoryMeter | None = None
    ) -> None:
        self.meter = meter or MemoryMeter()
        self.left = STEPS
        self.rest = rest
        self.command = self.position = 0
        """Where the work is, for reports: the command of a log entry, and the Redis command of a
        request."""

    def step(self, count: int = 1) -> None:
        self.left -= count
        if self.left < 0:
            self.offer()

    def offer(self) -> None:
        self.left, rest = STEPS, self.rest
        if rest is not None:
            rest()


NO_YIELD_POINTS: Final = YieldPoints()


def sort_resting(keys: list[bytes], yield_points: YieldPoints, part: int = 4 * PART) -> list[bytes]:
    """Sorts different keys, and offers to yield after each step."""
    merged: list[bytes] = []
    for run in sort_in_steps(keys, part):
        merged += run
        yield_points.offer()
    return merged


def sort_in_steps(keys: list[bytes], part: int) -> Iterator[list[bytes]]:
    """Yields different keys in ascending runs, of which the first are empty. One sort of a million
    would take a second, so it sorts parts, and then merges them range by range."""
    if len(keys) <= part:
        if keys:
            yield sorted(keys)
        return
    runs: list[list[bytes]] = []
    samples: list[bytes] = []
    count = len(keys) // part + 1
    for at in range(0, len(keys), part):
        runs.append(sorted(keys[at : at + part]))
        samples += runs[-1][:: max(1, part // count)]
        yield []
    samples.sort()
    starts = [0] * len(runs)
    for bound in [*samples[count::count], None]:
        within: list[bytes] = []
        for number, run in enumerate(runs):
            end = len(run) if bound is None else bisect_left(run, bound)
            within += run[starts[number] : end]
            starts[number] = end
        within.sort()
        yield within
