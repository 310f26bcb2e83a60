"""Handles the deadlines of many calls with one timer."""

import asyncio
from math import ceil
from typing import Generic, TypeVar

from flo._rpc.transport import EXPIRED, Reply

# Precision of deadlines.
TICK_S = 0.02

_T = TypeVar("_T")


class DeadlineTimer(Generic[_T]):
    """Resolves futures with EXPIRED at their deadline.

    A timer per call would cost as much as encoding the request. Instead, calls of one tick share a
    dict, and a single timer waits for the first one.

        waiting = deadlines.add(reply, deadline, call)
        try: ... await reply
        finally: del waiting[reply]
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._waiting: dict[int, dict[asyncio.Future[Reply], _T]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_tick = 0

    def add(
        self, reply: asyncio.Future[Reply], deadline: float, call: _T
    ) -> dict[asyncio.Future[Reply], _T]:
        """Returns the dict from which the caller must remove the future once it is answered."""
        tick = int(deadline / TICK_S)
        waiting = self._waiting.get(tick)
        if waiting is None:
            waiting = self._waiting[tick] = {}
            if self._timer is None or tick < self._timer_tick:
                self._set_timer(tick)
        waiting[reply] = call
        return waiting

    def unanswered(self) -> list[tuple[asyncio.Future[Reply], _T]]:
        """Each future that is not done, with its call."""
        pairs = [pair for waiting in self._waiting.values() for pair in waiting.items()]
        return [pair for pair in pairs if not pair[0].done()]

    def close(self) -> None:
        """Stops the timer: no more futures expire."""
        if self._timer is not None:
            self._timer.cancel()

    def _set_timer(self, tick: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_tick = tick
        self._timer = self._loop.call_at((tick + 1) * TICK_S, self._expire)

    def _expire(self) -> None:
        self._timer = None
        # Rounded up, since the loop may call slightly early, by the resolution of its clock.
        now = ceil(self._loop.time() / TICK_S)
        for tick in [each for each in self._waiting if each < now]:
            for reply in self._waiting.pop(tick):
                if not reply.done():
                    reply.set_result(EXPIRED)
        # Otherwise the timer would run for each tick in which a call was made.
        self._waiting = {tick: waiting for tick, waiting in self._waiting.items() if waiting}
        if self._waiting:
            self._set_timer(min(self._waiting))
