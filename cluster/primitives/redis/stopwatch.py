"""The processor time of scripts. No log entry reads it: replicas get only the effects."""

from __future__ import annotations

from math import inf
from time import perf_counter, thread_time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

READ_SECONDS_MAX: Final = 0.1
WRITE_SECONDS_MAX: Final = 1.0
"""Of a script with its commands, or of all scripts of a transaction. A read holds up its node; a
write lets other work run, but its replicas apply its effects at once."""

_ELAPSED_FACTOR: Final = 3
_SURE_SHARE: Final = 0.1
"""On a busy machine, scripts end when so many times their limit has passed, once they have had this
share of it. Else a read would keep heartbeats back, and a write would outlast its call."""

SAMPLE_S = 0.001
"""Between two readings of the thread's clock, which are slow."""


class Stopwatch:
    """For one read or round. `rest` is called now and then while a script runs. It may let the
    thread do other work, and returns false if the script has to end."""

    __slots__ = ("_end", "_left", "_read_at", "_reading", "_rest", "seconds_max", "used")

    def __init__(self, seconds_max: float, rest: Callable[[], bool] | None = None) -> None:
        self.seconds_max = seconds_max
        self.used = 0.0
        """By all scripts so far."""
        self._rest = rest
        self._end = perf_counter() + _ELAPSED_FACTOR * seconds_max
        self._left = self._reading = self._read_at = 0.0

    def start(self, used: float = 0.0) -> None:
        """Begins a script, in a transaction whose earlier ones have `used` so many seconds."""
        self._left = self.seconds_max - used
        self._reading = thread_time()

    def stop(self) -> None:
        self.used += thread_time() - self._reading

    def is_late(self) -> bool:
        """Whether the script must end."""
        now = perf_counter()
        if now >= self._read_at:
            took = thread_time() - self._reading
            self.used += took
            self._left -= took
            is_overdue = now > self._end and self.used > _SURE_SHARE * self.seconds_max
            if is_overdue or (self._rest is not None and not self._rest()):
                self._left = -inf
            self._reading, self._read_at = thread_time(), perf_counter() + SAMPLE_S
        return self._left <= 0
