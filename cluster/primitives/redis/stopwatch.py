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
_GUESS_S: Final = 0.001
"""The most by which the time of a script can be wrong, at its start and at its end."""


class Stopwatch:
    """For one read or round. `rest` is called now and then while a script runs. It may let the
    thread do other work, and returns false if the script has to end."""

    __slots__ = (
        "_end",
        "_left",
        "_noted",
        "_read_at",
        "_reading",
        "_rest",
        "_sample_at",
        "seconds_max",
        "used",
    )

    def __init__(self, seconds_max: float, rest: Callable[[], bool] | None = None) -> None:
        self.seconds_max = seconds_max
        self.used = 0.0
        """By all scripts so far."""
        self._rest = rest
        self._end = perf_counter() + _ELAPSED_FACTOR * seconds_max
        self._left = self._sample_at = 0.0
        self._reading, self._read_at = 0.0, -inf
        """The last reading of the thread's clock, and when it was taken."""
        self._noted = 0.0
        """The thread's time up to which `used` counts."""

    def start(self, used: float = 0.0) -> None:
        """Begins a script, in a transaction whose earlier ones have `used` so many seconds."""
        self._left = self.seconds_max - used
        self._noted = self._thread_time()

    def stop(self) -> None:
        self.used += max(0.0, self._thread_time() - self._noted)

    def is_late(self) -> bool:
        """Whether the script must end."""
        now = perf_counter()
        if now >= self._sample_at:
            took = max(0.0, thread_time() - self._noted)
            self.used += took
            self._left -= took
            is_overdue = now > self._end and self.used > _SURE_SHARE * self.seconds_max
            if is_overdue or (self._rest is not None and not self._rest()):
                self._left = -inf
            self._noted = self._reading = thread_time()
            self._read_at = perf_counter()
            self._sample_at = self._read_at + SAMPLE_S
        return self._left <= 0

    def _thread_time(self) -> float:
        """Shortly after a reading, the thread is taken to have run since then."""
        now = perf_counter()
        if now - self._read_at > _GUESS_S:
            self._reading, self._read_at = thread_time(), now
        return self._reading + (now - self._read_at)
