"""Shows the progress of a long run on a terminal, separate from its output."""

import sys
import time
from collections.abc import Callable
from typing import TextIO

_CLEAR_LINE = "\r\x1b[2K"


class ProgressLine:
    """Rewrites one line on `stream`, if that is a terminal."""

    def __init__(
        self,
        total: int,
        stream: TextIO | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._total = total
        self._stream = stream or sys.stderr
        self._clock = clock
        self._begun = clock()
        self._done = 0
        self._line = ""

    def doing(self, what: str) -> None:
        """The next of `total` steps has begun."""
        left = ""
        if self._done:
            seconds = (self._clock() - self._begun) * (self._total / self._done - 1)
            left = f", about {_duration(seconds)} left"
        self._done += 1
        self._line = f"{self._done}/{self._total} {what}{left}"
        self._show(self._line)

    def detail(self, text: str) -> None:
        """Tells how far the present step has come."""
        self._show(f"{self._line}: {text}")

    def clear(self) -> None:
        """Clears the line before other output."""
        self._show("")

    def _show(self, text: str) -> None:
        if self._stream.isatty():
            self._stream.write(_CLEAR_LINE + text)
            self._stream.flush()


def _duration(seconds: float) -> str:
    return f"{seconds / 60:.0f} min" if seconds >= 100 else f"{seconds:.0f} s"
