"""Pauses between calls, which end when a fault is about to strike."""

import asyncio
import time
from contextlib import suppress
from random import Random

RUSH_S = 0.15
"""How long clients call without a pause when a fault is announced: until it has struck."""


class Pacer:
    """At a modest rate, most faults would find no call in progress, and so cause no retry."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._woken = asyncio.Event()
        self._rush_until = 0.0

    @property
    def is_rushing(self) -> bool:
        return time.monotonic() < self._rush_until

    async def pause(self, mean_s: float) -> None:
        if self.is_rushing:
            await asyncio.sleep(0)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(self._rng.expovariate(1 / mean_s)):
                await self._woken.wait()

    def wake(self) -> None:
        """Ends the present pauses."""
        self._woken.set()
        self._woken = asyncio.Event()

    def rush(self, seconds: float = RUSH_S) -> None:
        """Ends the present pauses, and those that begin within this time."""
        self._rush_until = max(self._rush_until, time.monotonic() + seconds)
        self.wake()
