"""Reads that take longer than a time slice. Each runs again, in slices, on a copy of the state, so
entries are applied and flushed meanwhile. A read that outgrows the memory budget is dropped, and
begins again when there is capacity: no half-built reply waits for another."""

from __future__ import annotations

from bisect import insort
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from cluster.gate.refusals import MEMORY_FULL, READ_TOO_LARGE
from cluster.partition import slices
from cluster.partition.slices import TimeSlicer
from cluster.primitives.redis.layouts import ARG_COMMANDS_AT
from cluster.primitives.redis.running import NOT_YET, is_joined
from cluster.primitives.view import bytes_in
from cluster.state.yield_points import MemoryMeter, YieldPoints
from cluster.util import memory_budget
from flo.wire.messages.redis import REDIS_READ

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.partition.reads import Waiter
    from cluster.primitives.view import Result
    from cluster.util.clock import Clock
    from cluster.util.memory_budget import MemoryBudget

_RUNNING_MAX: Final = 4
"""Maximum number of slow reads that a partition runs concurrently, in time slices. Each holds a
partial reply, and keeps the store from reusing pages."""
MEMORY_WAIT_S = 10.0
"""A read that has waited this long for memory is refused."""
_RETRIES_MAX: Final = 16
"""How many reads that wait for memory are retried in one scheduling step, besides the oldest."""


class ReadTooLongError(Exception):
    """Aborts a read that has exceeded its first time slice, so that it restarts as a background
    task that yields to the event loop between slices."""


class FirstReadAttempt:
    """Limits how long a read may block the event loop. A query that runs with this object's
    `yield_points` gets `ReadTooLongError` after one time slice. Reset the deadline `until` to None
    before each read."""

    __slots__ = ("_clock", "until", "yield_points")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.until: float | None = None
        self.yield_points = YieldPoints(self._check)

    def _check(self) -> None:
        now = self._clock.monotonic()
        if self.until is None:
            self.until = now + slices.FIRST_SLICE_S
        if now >= self.until:
            raise ReadTooLongError


class LongRead:
    __slots__ = (
        "args",
        "by_stamp",
        "code",
        "meter",
        "reply_bytes",
        "result",
        "waiter",
        "waits_until",
        "wanted",
    )

    def __init__(self, code: int, args: Sequence[object], waiter: Waiter, by_stamp: bool) -> None:
        self.code = code
        self.args = args
        self.waiter = waiter
        self.by_stamp = by_stamp
        """Whether this read judges key expiry by the last applied entry's timestamp instead of the
        clock."""
        self.result: Result | None = None
        """The result of the finished read; None if it must be retried after a new log entry has
        advanced the state's clock, for example to expire a key."""
        self.meter = MemoryMeter()
        self.wanted = 0
        """The bytes to reserve from the node's memory budget before this read runs, estimated from
        an attempt that was aborted for lack of memory."""
        self.reply_bytes = 0
        """The size of the reply that an earlier run of this read discarded for lack of memory; else
        0. The read runs again when that much is free."""
        self.waits_until = 0.0


def is_shared(code: int, args: Sequence[object]) -> bool:
    """Whether a Redis read batches the commands of several clients. If such a batch proves large,
    it is refused, and the node that sent it retries each command separately, so that small reads do
    not wait for a large one."""
    return code == REDIS_READ and is_joined(cast(bytes, args[ARG_COMMANDS_AT]))


class LongReadScheduler:
    """Runs the reads that are too slow for one event loop iteration: in time slices, round-robin,
    within the memory budget. The callback `run` executes a read and sets its result."""

    def __init__(
        self, clock: Clock, run: Callable[[LongRead, YieldPoints], None], memory: MemoryBudget
    ) -> None:
        self._clock = clock
        self._run = run
        self._memory = memory
        self._queued: deque[LongRead] = deque()
        self._running: deque[tuple[LongRead, TimeSlicer]] = deque()
        self._waiting: list[LongRead] = []
        """The reads that wait for memory, sorted by deadline. They are retried in every Raft loop
        iteration, so at least once per tick."""
        self._retry_at = 0
        self.count = 0
        """The number of unfinished time-sliced reads: not yet started, running, or waiting for
        memory."""

    @property
    def can_advance(self) -> bool:
        """Whether any time-sliced read can run or time out now, so that `advance` should be called
        again."""
        return self.count > len(self._waiting) or self._has_overdue()

    def add(self, read: LongRead) -> None:
        if read.reply_bytes:
            self._wait(read)
        else:
            self._queued.append(read)
        self.count += 1

    def advance(self, *, may_begin: bool) -> LongRead | None:
        """Runs one time slice of one slow read; returns the read if it has ended."""
        running = self._running
        begun = self._take_next() if may_begin and len(running) < _RUNNING_MAX else None
        if begun is not None:
            begun.meter.nbytes, work = 0, TimeSlicer(self._clock)
            running.appendleft((begun, work))
            is_done = work.start(
                partial(self._run, begun, YieldPoints(work.maybe_yield, begun.meter))
            )
        elif self._has_overdue():
            self._memory.refused += 1
            return self._end(self._waiting.pop(0), MEMORY_FULL)
        elif running:
            is_done = running[0][1].resume()
        else:
            return None
        read, work = running.popleft()
        return self._finish(read) if is_done else self._continue(read, work)

    def cancel(self, waiter: Waiter) -> bool:
        """Ends the read of `waiter` without a result; false if it has none here."""
        for place, (read, work) in enumerate(self._running):
            if read.waiter is waiter:
                del self._running[place]
                work.drop()
                self._end(read, None)
                return True
        for read in [*self._queued, *self._waiting]:
            if read.waiter is waiter:
                if read.waits_until:
                    self._waiting.remove(read)
                else:
                    self._queued.remove(read)
                self._end(read, None)
                return True
        return False

    def take_all(self) -> list[LongRead]:
        """Cancels all unfinished time-sliced reads, and returns them without results."""
        reads = [read for read, _ in self._running] + list(self._queued) + self._waiting
        self._queued.clear()
        self._waiting = []
        while self._running:
            self._running.pop()[1].drop()
        return [self._end(read, None) for read in reads]

    def _take_next(self) -> LongRead | None:
        waiting, memory = self._waiting, self._memory
        for tries in range(min(len(waiting), 1 + _RETRIES_MAX)):
            if tries:
                self._retry_at = 1 + self._retry_at % (len(waiting) - 1)
            read = waiting[self._retry_at if tries else 0]
            if not memory.has_capacity_for_reply(read.reply_bytes):
                memory.release(read)  # It must not keep others from their turn.
            elif memory.claim_for_read(read, read.wanted, self._clock.monotonic()):
                waiting.remove(read)
                return read
        return self._queued.popleft() if self._queued else None

    def _continue(self, read: LongRead, work: TimeSlicer) -> LongRead | None:
        memory, nbytes = self._memory, max(read.wanted, read.meter.nbytes)
        if nbytes > memory_budget.SMALL_WORK_BYTES and is_shared(read.code, read.args):
            work.drop()
            return self._end(read, NOT_YET)
        if memory.is_oversize(read) and memory.is_exhausted():
            work.drop()
            memory.refused += 1
            return self._end(read, READ_TOO_LARGE)
        if nbytes == read.wanted or memory.claim_for_read(read, nbytes, self._clock.monotonic()):
            self._running.append((read, work))
        else:
            work.drop()
            read.wanted = 4 * nbytes  # So that it begins again only a few times.
            self._wait(read)
        return None

    def _finish(self, read: LongRead) -> LongRead | None:
        nbytes = bytes_in(read.result)
        if self._memory.has_capacity_for_reply(nbytes):
            return self._end(read, read.result)
        if is_shared(read.code, read.args):
            return self._end(read, NOT_YET)
        self._memory.release(read)
        read.result, read.reply_bytes, read.wanted = None, nbytes, read.meter.nbytes
        self._wait(read)
        return None

    def _wait(self, read: LongRead) -> None:
        read.waits_until = read.waits_until or self._clock.monotonic() + MEMORY_WAIT_S
        insort(self._waiting, read, key=lambda each: each.waits_until)

    def _has_overdue(self) -> bool:
        return bool(self._waiting) and self._waiting[0].waits_until <= self._clock.monotonic()

    def _end(self, read: LongRead, result: Result | None) -> LongRead:
        self._memory.release(read)
        self.count -= 1
        read.result = result
        return read
