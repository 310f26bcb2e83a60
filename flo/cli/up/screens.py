"""The output of `flo up`: plain lines, or a live table on a terminal."""

import time
from collections.abc import Callable
from typing import Protocol

from flo.cli.common.terminal import echo
from flo.cli.up.display_state import DisplayState

_PROGRESS_INTERVAL_S = 2.0


class Screen(Protocol):
    """A context manager, which restores the terminal at the end."""

    def __enter__(self) -> "Screen": ...

    def __exit__(self, *args: object) -> None: ...

    def say(self, line: str) -> None:
        """Prints a permanent line."""
        ...

    def show(self, picture: DisplayState) -> None:
        """Shows the current state."""
        ...


class PlainScreen:
    """Prints lines only. Of the state, it shows only the progress of the start, at intervals."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._progress = ""
        self._said_at_s = float("-inf")

    def __enter__(self) -> "PlainScreen":
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def say(self, line: str) -> None:
        echo(line)

    def show(self, picture: DisplayState) -> None:
        now_s = self._clock()
        if picture.progress in ("", self._progress):
            return
        if now_s - self._said_at_s >= _PROGRESS_INTERVAL_S:
            self._progress, self._said_at_s = picture.progress, now_s
            self.say(picture.progress)
