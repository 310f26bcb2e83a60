"""Shows the progress of long commands on stderr."""

import time
from collections.abc import Callable

from flo.cli.common import output
from flo.cli.common.terminal import clear_line, echo, echo_in_place

_LINE_S, _PLAIN_S = 0.2, 10.0
"""Intervals between updates on a terminal, and between lines in a log."""
_SILENCE_S = 1.0


class Progress:
    """Counts objects. A terminal shows one changing line; a log gets a new line from time to time.

    Commands that finish within a second show nothing.
    """

    def __init__(
        self,
        what: str,
        count: int = 0,
        clock: Callable[[], float] = time.monotonic,
        *,
        things: str = "objects",
    ) -> None:
        self.count = count
        self._what = what
        self._things = things
        self._clock = clock
        self._in_place = output.is_terminal("stderr")
        self._next_s = clock() + (_SILENCE_S if self._in_place else _PLAIN_S)
        self._written = False
        self._width = 0

    def add(self, count: int, detail: str = "") -> None:
        self.count += count
        now = self._clock()
        if now < self._next_s:
            return
        self._next_s = now + (_LINE_S if self._in_place else _PLAIN_S)
        text = f"{self._what} {self.count:,} {self._things}{detail} ..."
        if self._in_place:
            text = text.ljust(self._width)
            self._width = len(text)
            echo_in_place(text)
        else:
            echo(f"flo: {text}", err=True)
        self._written = True

    def clear(self) -> None:
        """Deletes the progress line."""
        if self._written and self._in_place:
            clear_line(max(60, self._width))
            self._written = False
