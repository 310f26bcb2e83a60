"""Runs the steps of a digest for a limited time.

A step is short, unless its scan first has to sort many unstored changes, or to skip the stored rows
that they replace. It then rests in the middle.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeVar

from cluster.partition.slices import TimeSlicer
from cluster.state.yield_points import YieldPoints

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.util.clock import Clock

_T = TypeVar("_T")


class BackgroundWork(Generic[_T]):
    """The state that the steps read must have `yield_points`."""

    def __init__(self, clock: Clock) -> None:
        self.yield_points = YieldPoints(self._rest)
        self._clock = clock
        self._slices = TimeSlicer(clock)
        self._until = 0.0
        self._result: _T | None = None

    def advance(self, step: Callable[[], _T | None], until: float) -> _T | None:
        """Calls `step` until it has a result, which is not empty; None if the time ends first."""

        def work() -> None:
            while not (result := step()) and self._clock.monotonic() < self._until:
                pass
            self._result = result or None

        self._until, slices = until, self._slices
        is_done = slices.resume() if slices.is_suspended else slices.start(work)
        return self._result if is_done else None

    def drop(self) -> None:
        """Ends a step that rests."""
        self._slices.drop()

    def _rest(self) -> None:
        if self._slices.is_inside and self._clock.monotonic() >= self._until:
            self._slices.pause()
