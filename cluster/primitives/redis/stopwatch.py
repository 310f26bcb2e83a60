"""The processor time of scripts. No log entry reads it: replicas get only the effects."""

from __future__ import annotations

from math import inf
from time import perf_counter, thread_time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

LUA_SECONDS_MAX: Final = 0.1
"""Of one script, without its commands."""
READ_SECONDS_MAX: Final = 0.1
WRITE_SECONDS_MAX: Final = 1.0
"""Of a script with its commands, or of all scripts of a transaction. A read holds up its node; a
write lets other work run, but its replicas apply its effects at once."""

_HOLD_S: Final = 0.2
_SURE_SECONDS: Final = 0.02
"""A script that cannot rest ends when so much time has passed, once it has had so much of the
processor. On a busy machine it would else keep heartbeats back."""

SAMPLE_S = 0.001
"""The thread's clock is slow to read, so the time since the last reading counts for what runs at
the next."""


class Stopwatch:
    """`rest` is called now and then while a script runs. It may let the thread do other work, and
    returns false if the script has to end."""

    __slots__ = (
        "_end",
        "_left",
        "_left_in_lua",
        "_read_at",
        "_reading",
        "_rest",
        "seconds_max",
        "used",
    )

    def __init__(self, seconds_max: float, rest: Callable[[], bool] | None = None) -> None:
        self.seconds_max = seconds_max
        self.used = 0.0
        """By all scripts so far."""
        self._rest = rest
        self._end = perf_counter() + _HOLD_S
        self._left = self._left_in_lua = self._reading = self._read_at = 0.0

    def start(self, used: float = 0.0) -> None:
        """Begins a script, in a transaction whose earlier ones have `used` so many seconds."""
        self._left, self._left_in_lua = self.seconds_max - used, LUA_SECONDS_MAX
        self._reading = thread_time()

    def stop(self) -> None:
        self.used += thread_time() - self._reading

    @property
    def is_lua_late(self) -> bool:
        return self._left_in_lua <= 0

    def is_late(self, in_lua: bool) -> bool:
        """Whether the script must end. Call it when Lua or a command has run."""
        if perf_counter() >= self._read_at:
            took = thread_time() - self._reading
            self.used += took
            self._left -= took
            if in_lua:
                self._left_in_lua -= took
            if not (self._is_brief() if self._rest is None else self._rest()):
                self._left = -inf
            self._reading, self._read_at = thread_time(), perf_counter() + SAMPLE_S
        return self._left <= 0 or self._left_in_lua <= 0

    def _is_brief(self) -> bool:
        return self.used < _SURE_SECONDS or perf_counter() < self._end
