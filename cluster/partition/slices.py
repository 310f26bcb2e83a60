"""Runs work that may be long in time slices: it yields to the event loop from any call depth, and
is resumed later.

The work runs in a greenlet. A thread keeps its idle greenlets, so short work pays for two switches
only.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

from greenlet import getcurrent, greenlet

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.util.clock import Clock

FIRST_SLICE_S = 0.01
SLICE_S = 0.005
"""How long a resumed task may run before it yields to the event loop again. It is short because a
write to another partition needs several Raft loop iterations on each of two nodes, and each
iteration resumes the task."""
_IDLE_MAX: Final = 4
_threads: Final = threading.local()


class TimeSlicer:
    """Runs one task at a time in time slices. The task's exceptions propagate from `start` or
    `resume`."""

    __slots__ = ("_clock", "_first_slices", "_until", "_worker", "is_suspended", "was_suspended")

    def __init__(self, clock: Clock, first_slices: int = 1) -> None:
        """A task may run for `first_slices` times `FIRST_SLICE_S` before it first yields."""
        self._clock = clock
        self._first_slices = first_slices
        self._until: float | None = None
        """The deadline of the current slice. None until the first `maybe_yield`, so that short work
        reads no clock."""
        self._worker: greenlet | None = None
        self.is_suspended = False
        self.was_suspended = False
        """Whether the latest task exceeded its time slice, and so yielded to the event loop at
        least once."""

    def start(self, work: Callable[[], None]) -> bool:
        """Runs the first slice; true if the work is done."""
        assert not self.is_suspended, "another time-sliced task is already in progress"
        idle = _idle_workers()
        if idle:
            worker = idle.pop()
        else:
            worker = greenlet(_serve)
            worker.switch()
        self._worker, self._until, self.was_suspended = worker, None, False
        worker.parent = getcurrent()
        worker.switch(work)
        return self._end_slice(worker, idle)

    def resume(self) -> bool:
        """Runs the next slice; true if the work is done."""
        worker = self._worker
        assert worker is not None, "there is no suspended task to resume"
        self._until, self.is_suspended = self._clock.monotonic() + SLICE_S, False
        worker.parent = getcurrent()
        worker.switch()
        return self._end_slice(worker, _idle_workers())

    def drop(self) -> None:
        """Ends suspended work, if any, by raising `GreenletExit` in it."""
        worker, self._worker = self._worker, None
        if self.is_suspended and worker is not None:
            self.is_suspended = False
            worker.parent = getcurrent()
            worker.throw()

    def maybe_yield(self) -> None:
        """Suspends the work if its time slice has run out. Does nothing when called from outside
        the work."""
        worker = self._worker
        if worker is None or worker is not getcurrent():
            return
        now = self._clock.monotonic()
        if self._until is None:
            self._until = now + self._first_slices * FIRST_SLICE_S
        if now >= self._until:
            self.pause()

    @property
    def is_inside(self) -> bool:
        """Whether the caller runs inside the time-sliced work's greenlet."""
        return self._worker is getcurrent()

    def pause(self) -> None:
        """Makes the time-sliced task yield to the event loop now. Only that task may call it."""
        self.is_suspended = self.was_suspended = True
        _turn().switch()

    def _end_slice(self, worker: greenlet, idle: list[greenlet]) -> bool:
        if self.is_suspended:
            return False
        self._worker = None
        if len(idle) < _IDLE_MAX:
            idle.append(worker)
        return True


def _idle_workers() -> list[greenlet]:
    idle: list[greenlet] | None = getattr(_threads, "idle", None)
    if idle is None:
        idle = _threads.idle = []
    return idle


def _turn() -> greenlet:
    turn = getcurrent().parent
    assert turn is not None, "the time-sliced task has not been started"
    return turn


def _serve() -> None:
    while True:
        _turn().switch()()
