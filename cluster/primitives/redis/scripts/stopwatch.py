"""The processor time of scripts. No log entry reads it: replicas get only the effects."""

from __future__ import annotations

from math import inf
from time import perf_counter, thread_time
from typing import TYPE_CHECKING, Final

from cluster.state.yield_points import MemoryMeter

if TYPE_CHECKING:
    from collections.abc import Callable

SECONDS: Final = 1.0
"""Of a script with its commands, or of all scripts of a transaction, times their *scale*."""
SCALE_MAX: Final = 30.0
_COMMANDS_PER_SCALE: Final = 4000
_ELEMENTS_PER_SCALE: Final = 40_000
_BYTES_PER_SCALE: Final = 4 << 20
"""The scale begins at 1 and grows with the data. So an endless loop in Lua ends soon, and a script
that moves a whole queue does not."""

_ELAPSED_FACTOR: Final = 3
_SURE_SHARE: Final = 0.1
"""On a busy machine, scripts end when so many times their limit has passed, once they have had this
share of it. Else they would hold up the writes of their partition for too long."""

SAMPLE_S = 0.001
"""Between two readings of the thread's clock, which are slow."""
_GUESS_S: Final = 0.001
"""The most by which the time of a script can be wrong, at its start and at its end."""


class Stopwatch:
    """For one read or round. `rest` is called now and then, and may let the thread do other work,
    whose time does not count."""

    __slots__ = (
        "_began",
        "_began_at",
        "_is_running",
        "_noted",
        "_read_at",
        "_reading",
        "_rest",
        "_sample_at",
        "_seconds",
        "meter",
        "scale",
        "used",
    )

    def __init__(
        self,
        seconds: float,
        rest: Callable[[], None] | None = None,
        meter: MemoryMeter | None = None,
    ) -> None:
        self.meter = meter or MemoryMeter()
        self._seconds = seconds
        self.scale = 1.0
        """What the limits of time, instructions and memory are multiplied by."""
        self.used = 0.0
        """By all scripts so far."""
        self._rest = rest
        self._is_running = False
        self._began = self._began_at = self._sample_at = 0.0
        self._reading, self._read_at = 0.0, -inf
        """The last reading of the thread's clock, and when it was taken."""
        self._noted = 0.0
        """The thread's time up to which `used` counts."""

    @property
    def seconds_max(self) -> float:
        return self._seconds * self.scale

    def start(self, goes_on: bool = False) -> None:
        """Begins a script. If it `goes_on`, it shares the limit with the last one."""
        if not goes_on:
            self._began, self.scale = self.used, 1.0
        self._began_at = perf_counter() - (self.used - self._began)
        self._noted, self._is_running = self._thread_time(), True

    def stop(self) -> None:
        self.used += max(0.0, self._thread_time() - self._noted)
        self._is_running = False

    def earn(self, elements: int, nbytes: int) -> None:
        """Notes a command, or the words of a script."""
        more = 1 / _COMMANDS_PER_SCALE + elements / _ELEMENTS_PER_SCALE + nbytes / _BYTES_PER_SCALE
        self.scale = min(self.scale + more, SCALE_MAX)

    def rest(self) -> None:
        """For commands, within a script or not."""
        rest = self._rest
        if self._is_running:
            self.is_late()
        elif rest is not None:
            rest()
            self._read_at = -inf

    def is_late(self) -> bool:
        """Whether the script must end."""
        now: float = perf_counter()
        if now >= self._sample_at:
            self.used += max(0.0, thread_time() - self._noted)
            rest = self._rest
            if rest is not None:
                rest()
            self._noted = self._reading = thread_time()
            self._read_at = perf_counter()
            self._sample_at = self._read_at + SAMPLE_S
        used, most = self.used - self._began, self._seconds * self.scale
        is_overdue = now - self._began_at > _ELAPSED_FACTOR * most
        return used >= most or (is_overdue and used > _SURE_SHARE * most)

    def _thread_time(self) -> float:
        """Shortly after a reading, the thread is taken to have run since then."""
        now = perf_counter()
        if now - self._read_at > _GUESS_S:
            self._reading, self._read_at = thread_time(), now
        return self._reading + (now - self._read_at)
