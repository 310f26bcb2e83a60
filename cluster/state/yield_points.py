"""Lets long work yield now and then, so that the event loop continues. It never changes a
result."""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

STEPS = 256
"""The units of work that a long task does between two chances to yield to the event loop. A unit
takes a few microseconds: processing one row, or 4 KiB of data."""
PART: Final = 4096
"""The number of very cheap items that a loop may process without a yield point."""


class MemoryMeter:
    """An estimate of the memory that a task holds, from the data that it has read and written. The
    task's scheduler resets it."""

    __slots__ = ("nbytes",)

    def __init__(self) -> None:
        self.nbytes = 0

    def at_least(self, nbytes: int) -> None:
        self.nbytes = max(self.nbytes, nbytes)


class YieldPoints:
    """Counts the steps of a long task, and calls `maybe_yield` at intervals. The scheduler sets
    that callback, which returns when the task may continue, or raises to cancel it; see
    `cluster/partition/slices.py`."""

    __slots__ = ("command", "left", "maybe_yield", "meter", "position")

    def __init__(
        self, maybe_yield: Callable[[], None] | None = None, meter: MemoryMeter | None = None
    ) -> None:
        self.meter = meter or MemoryMeter()
        self.left = STEPS
        self.maybe_yield = maybe_yield
        self.command = self.position = 0
        """Two indexes for error reports: `command` is that of the running command within its log
        entry, and `position` that of the running Redis command within its request."""

    def step(self, count: int = 1) -> None:
        self.left -= count
        if self.left < 0:
            self.offer()

    def offer(self) -> None:
        self.left, maybe_yield = STEPS, self.maybe_yield
        if maybe_yield is not None:
            maybe_yield()


NO_YIELD_POINTS: Final = YieldPoints()


def sort_yielding(
    keys: list[bytes], yield_points: YieldPoints, part: int = 4 * PART
) -> list[bytes]:
    """Sorts distinct keys incrementally, with a yield point after each step."""
    merged: list[bytes] = []
    for run in sort_in_steps(keys, part):
        merged += run
        yield_points.offer()
    return merged


def sort_in_steps(keys: list[bytes], part: int) -> Iterator[list[bytes]]:
    """Sorts distinct keys incrementally: yields an empty list after sorting each part, then the
    merged keys in ascending runs. A single sort of a million keys would block for a second."""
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
