"""The clock of the server, which a simulation can replace."""

import time
from typing import Protocol


class Clock(Protocol):
    """Access to the time."""

    def monotonic(self) -> float:
        """Seconds that never go back; use differences as durations."""
        ...

    def wall_ms(self) -> int:
        """Unix time in milliseconds; may jump either way."""
        ...


class SystemClock:
    """The clocks of the operating system."""

    monotonic = staticmethod(time.monotonic)

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000


class PauseDetector:
    """Detects that this process was paused, so that it reads received data before it acts on
    timeouts.

    `pause_s`: how late a timer must be. It never reports two pauses in a row, so that timeouts are
    not ignored for ever.
    """

    def __init__(self, clock: Clock, pause_s: float) -> None:
        self._clock = clock
        self._pause_s = pause_s
        self._last = clock.monotonic()
        self._told = False

    def noticed(self) -> bool:
        """Whether the calling timer came so late that it must not act on timeouts. Call it every
        time."""
        now = self._clock.monotonic()
        self._told = now - self._last > self._pause_s and not self._told
        self._last = now
        return self._told
