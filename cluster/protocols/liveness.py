"""Notices that a client is gone whose connection died without a word."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

SILENCE_MAX_S = 10.0
"""A client that promised pings, which are sent every 5 s, is gone after this time without any
data."""
_AGAIN_S = 0.5
_SURE_S = 2.0


class LivenessMonitor:
    """Watches one connection while `is_expected` says that the client must send something.

    Calls `on_silence` if it does not.
    """

    __slots__ = ("_heard_at", "_is_expected", "_is_late", "_loop", "_on_silence", "_timer")

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        *,
        is_expected: Callable[[], bool],
        on_silence: Callable[[], None],
    ) -> None:
        self._loop = loop
        self._is_expected: Callable[[], bool] | None = is_expected
        self._on_silence: Callable[[], None] | None = on_silence
        self._heard_at = loop.time()
        self._is_late = False
        self._timer: asyncio.TimerHandle | None = None

    def heard(self) -> None:
        """Something arrived."""
        self._heard_at = self._loop.time()

    @property
    def is_sure(self) -> bool:
        """Whether the client was there a moment ago."""
        return self._loop.time() - self._heard_at < _SURE_S

    def watch(self) -> None:
        """Watches from now on, when the client was there, until nothing is expected any more."""
        self.heard()
        if self._timer is None:
            self._is_late = False
            self._wait(SILENCE_MAX_S)

    def end(self) -> None:
        """Stops watching for good, and drops the references to the connection."""
        self._is_expected = self._on_silence = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _wait(self, seconds: float) -> None:
        self._timer = self._loop.call_later(seconds, self._check)

    def _check(self) -> None:
        self._timer = None
        if self._is_expected is None or not self._is_expected():
            return
        left_s = self._heard_at + SILENCE_MAX_S - self._loop.time()
        if left_s > 0:
            self._is_late = False
            self._wait(left_s)
        elif not self._is_late:
            # If this process stood still, data that came meanwhile has not been read yet.
            self._is_late = True
            self._wait(_AGAIN_S)
        elif self._on_silence is not None:
            self._on_silence()
