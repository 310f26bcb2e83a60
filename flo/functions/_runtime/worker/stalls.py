"""Notices when code blocks a worker's event loop, which then makes no checkpoint by itself."""

import asyncio
from contextvars import Context
from math import inf
from time import perf_counter
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

STALL_S = 0.05
"""An event loop that runs no timer for so long has stalled."""
_TICK_S = STALL_S / 2
_REMEMBERED_S = 60.0
"""Code that has blocked the loop within this time is expected to do so again."""


class StallDetector:
    """One timer for all steps of a worker, and none while no step runs. Times are those of
    `perf_counter`, since uvloop's clock stands still while its loop is blocked."""

    __slots__ = ("_running", "_stalled_s", "_ticked_s", "on_step")

    def __init__(self) -> None:
        self.on_step: Callable[[], None] | None = None
        """Called after each step that has taken a measurable time."""
        self._running = 0
        self._ticked_s = inf
        self._stalled_s = -inf
        """The end of the latest stall."""

    def begin_step(self, now_s: float) -> None:
        self._running += 1
        if self._ticked_s == inf:
            self._set_timer(now_s)

    def end_step(self, took_ms: int) -> None:
        self._running -= 1
        if took_ms and self.on_step is not None:
            self.on_step()

    def endangers(self, since_s: float) -> bool:
        """Whether the work since this time is much to lose, and the loop may stall before it is
        stored."""
        now_s = perf_counter()
        if now_s - since_s <= STALL_S:
            return False
        return self._stalled_s > since_s - _REMEMBERED_S or now_s - self._ticked_s > STALL_S

    def _set_timer(self, now_s: float) -> None:
        self._ticked_s = now_s
        asyncio.get_running_loop().call_later(_TICK_S, self._tick, context=Context())

    def _tick(self) -> None:
        now_s = perf_counter()
        if now_s - self._ticked_s > STALL_S:
            self._stalled_s = now_s
        self._ticked_s = inf
        if self._running:
            self._set_timer(now_s)
