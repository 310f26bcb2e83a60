"""Reads that take longer than a slice. Each runs again, in slices, on a copy of the state, so
entries are applied and stored meanwhile."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from cluster.partition import slices
from cluster.partition.slices import Slices
from cluster.state.rests import Rests

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.partition.reads import Waiter
    from cluster.primitives.view import Result
    from cluster.util.clock import Clock

_RUNNING_MAX: Final = 4
"""Of a partition. Each has a reply under way, and keeps the store from reusing pages."""


class IsLongError(Exception):
    """Ends the first try of a read."""


class FirstTry:
    """Set `until` to None before each read that counts its steps in `rests`."""

    __slots__ = ("_clock", "rests", "until")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.until: float | None = None
        self.rests = Rests(self._check)

    def _check(self) -> None:
        now = self._clock.monotonic()
        if self.until is None:
            self.until = now + slices.FIRST_SLICE_S
        if now >= self.until:
            raise IsLongError


class LongRead:
    __slots__ = ("args", "by_stamp", "code", "result", "waiter")

    def __init__(self, code: int, args: Sequence[object], waiter: Waiter, by_stamp: bool) -> None:
        self.code = code
        self.args = args
        self.waiter = waiter
        self.by_stamp = by_stamp
        """Whether expiry is judged by the applied time."""
        self.result: Result | None = None
        """None if the read needs an entry with the current time."""


class LongReads:
    """`run` runs a read, and sets its result."""

    def __init__(self, clock: Clock, run: Callable[[LongRead, Rests], None]) -> None:
        self._clock = clock
        self._run = run
        self._queued: deque[LongRead] = deque()
        self._running: deque[tuple[LongRead, Slices]] = deque()
        self.count = 0

    def add(self, read: LongRead) -> None:
        self._queued.append(read)
        self.count += 1

    def advance(self, *, may_begin: bool) -> LongRead | None:
        """Runs a slice of one of them; returns that one if it has ended."""
        running = self._running
        if may_begin and self._queued and len(running) < _RUNNING_MAX:
            read, work = self._queued.popleft(), Slices(self._clock)
            running.appendleft((read, work))
            is_done = work.start(lambda: self._run(read, Rests(work.rest)))
        else:
            is_done = bool(running) and running[0][1].resume()
        if not is_done:
            running.rotate(-1)
            return None
        self.count -= 1
        return running.popleft()[0]

    def cancel(self, waiter: Waiter) -> bool:
        """Ends the read of `waiter` without a result; false if it has none here."""
        for read in self._queued:
            if read.waiter is waiter:
                self._queued.remove(read)
                self.count -= 1
                return True
        for place, (read, work) in enumerate(self._running):
            if read.waiter is waiter:
                del self._running[place]
                self.count -= 1
                work.drop()
                return True
        return False

    def take_all(self) -> list[LongRead]:
        """Ends them without a result."""
        reads = [read for read, _ in self._running] + list(self._queued)
        self._queued.clear()
        self.count = 0
        while self._running:
            self._running.pop()[1].drop()
        return reads
