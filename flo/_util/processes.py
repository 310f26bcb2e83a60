"""Starts child processes that run this program's own modules, and replaces those that end."""

import signal
import subprocess
import sys
from collections.abc import Callable
from math import inf
from pathlib import Path
from time import monotonic
from typing import Generic, Protocol, TypeVar

STOP_TIMEOUT_S = 15.0
"""For a node, which waits up to 11 s for its engine, its peers and its clients."""
_SOURCES = Path(__file__).parents[2]
_BACKOFF_FIRST_S, _BACKOFF_MAX_S = 0.5, 10.0


def module_command(module: str) -> tuple[str, ...]:
    """The command that runs one of this program's modules."""
    # Without -P, folders `flo` and `cluster` in the current directory would be its modules. They
    # are the right ones only in a checkout that is not installed.
    safe_path = () if Path().samefile(_SOURCES) else ("-P",)
    # Options such as -u, -O and -W. multiprocessing passes them on with the same function.
    options: list[str] = vars(subprocess)["_args_from_interpreter_flags"]()
    unbuffered = ("-u",) if getattr(sys.__stdout__, "write_through", False) else ()
    return (sys.executable, *options, *unbuffered, *safe_path, "-m", module)


def describe_exit(code: int) -> str:
    """How a process with this return code ended, as the predicate of a sentence."""
    if code >= 0:
        return f"ended with exit code {code}"
    names = {each.value: each.name for each in signal.Signals}
    return f"was killed by {names.get(-code, f'signal {-code}')}"


class Backoff:
    """The pauses before a process that has crashed is started again. A crash `stable_s` after the
    last restart is not part of a crash loop."""

    def __init__(self, stable_s: float = 10.0, clock: Callable[[], float] = monotonic) -> None:
        self._stable_s = stable_s
        self._clock = clock
        self._pause_s = 0.0
        self.resume_at = -inf

    def note_crash(self) -> float:
        """Returns the pause before the next start. A single crash has none."""
        now = self._clock()
        if now - self.resume_at < self._stable_s:
            self._pause_s = min(max(2 * self._pause_s, _BACKOFF_FIRST_S), _BACKOFF_MAX_S)
        else:
            self._pause_s = 0.0
        self.resume_at = now + self._pause_s
        return self._pause_s

    def end(self) -> None:
        self.resume_at = -inf


class SupervisedProcess(Protocol):
    process: "subprocess.Popen[bytes]"
    is_retiring: bool
    """It finishes its work, and another process takes its place meanwhile."""


_M = TypeVar("_M", bound=SupervisedProcess)


class ProcessGroup(Generic[_M]):
    """Keeps a number of processes running. Its owner calls `reap` and `fill` regularly."""

    def __init__(self, size: int, start: Callable[[], _M]) -> None:
        self._size = size
        self._start = start
        self.members: list[_M] = []
        self.backoff = Backoff()

    def fill(self, most: int | None = None) -> None:
        """Starts what is missing, unless a backoff is in progress. Retiring processes do not count
        until there are twice as many processes as wanted. Raises OSError."""
        if monotonic() < self.backoff.resume_at:
            return
        members = self.members
        missing = (most or self._size) - sum(not each.is_retiring for each in members)
        for _ in range(min(missing, 2 * self._size - len(members))):
            members.append(self._start())

    def reap(self) -> list[_M]:
        """Removes and returns the members that have ended."""
        ended = [each for each in self.members if each.process.poll() is not None]
        for each in ended:
            self.members.remove(each)
        return ended

    def kill(self) -> None:
        """Kills all members, and waits for them."""
        for each in self.members:
            each.process.kill()
        for each in self.members:
            each.process.wait()
