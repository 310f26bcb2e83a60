"""The time limit of an attempt or a step, and the code that still runs when it expires."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextvars import Context, ContextVar
from math import inf
from time import monotonic
from typing import Self, TypeAlias, TypeVar

from flo._util.thread_pool import ThreadPoolJob
from flo.functions._runtime.durable.asyncio_internals import awaited_by
from flo.functions._runtime.interruption.leftovers import Pending

OnExpiry: TypeAlias = Callable[[Collection[Pending], Callable[[Context], bool]], None]

_T = TypeVar("_T")
_TOO_LONG = "it took longer than its timeout of "
TIMEOUT_ERROR = f"TimeoutError: {_TOO_LONG}".encode()
"""Begins the stored error of a step that has timed out."""

current_limit: ContextVar["ThreadCallTimeLimit | None"] = ContextVar("flo time limit", default=None)


class ThreadCallTimeLimit:
    """Covers the calls in threads that begin inside its `with` block, also after the block is left.

    On expiry inside the block, `interrupt` ends the work and returns its asynchronous parts.
    `on_expiry` gets those and the calls that have not returned, and `covers`.
    """

    __slots__ = ("_calls", "_deadline", "_interrupt", "_on_expiry", "_outer", "_timer")

    def __init__(
        self,
        ms: int,
        interrupt: Callable[[], Iterable[Pending]],
        on_expiry: OnExpiry,
    ) -> None:
        self._outer = current_limit.get()
        self._calls: set[Pending] = set()
        self.start(ms, interrupt, on_expiry)

    def start(
        self, ms: int, interrupt: Callable[[], Iterable[Pending]], on_expiry: OnExpiry
    ) -> None:
        """Again after `stop`, as the contexts of a cached run refer to this object."""
        outer = self._outer
        self._deadline: float = min(monotonic() + ms / 1000, outer._deadline if outer else inf)
        self._interrupt: Callable[[], Iterable[Pending]] | None = interrupt
        self._on_expiry = on_expiry
        self._timer = asyncio.get_running_loop().call_later(ms / 1000, self._expire)

    def stop(self) -> None:
        self._deadline = inf
        self._timer.cancel()

    def __enter__(self) -> Self:
        current_limit.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        current_limit.set(self._outer)
        self._interrupt = None
        self._end_if_idle()

    @property
    def has_expired(self) -> bool:
        """Also while the event loop is blocked."""
        return monotonic() >= self._deadline

    def covers(self, context: Context) -> bool:
        limit = context.get(current_limit)
        while limit is not None and limit is not self:
            limit = limit._outer
        return limit is self

    def cover(self, call: ThreadPoolJob) -> None:
        call.deadline = self._deadline
        ended = call.follow()
        limit: ThreadCallTimeLimit | None = self
        while limit is not None:
            limit._calls.add(ended)
            ended.add_done_callback(limit._remove)
            limit = limit._outer

    def _remove(self, ended: Pending) -> None:
        self._calls.remove(ended)
        self._end_if_idle()

    def _end_if_idle(self) -> None:
        if self._interrupt is None and not self._calls:
            self._timer.cancel()

    def _expire(self) -> None:
        self._timer.cancel()  # The timer refers to this object until then.
        self._on_expiry(
            [*self._calls, *(self._interrupt() if self._interrupt else ())], self.covers
        )


class TimedOutAwait(asyncio.Future[None]):
    """Stands for timed-out code that a task awaits directly: the task cannot continue without
    it."""

    def __init__(self, *work: object) -> None:
        super().__init__()
        self.work = work
        """The coroutine of that code, and the future that it waits for."""


async def limited(work: Awaitable[_T], ms: int, on_expiry: OnExpiry) -> _T:
    """Cancels the work after `ms`, and raises TimeoutError when it has given way."""
    timeout, unwinding = asyncio.timeout(None), list[TimedOutAwait]()
    task = asyncio.current_task()

    def interrupt() -> list[TimedOutAwait]:
        timeout.reschedule(0)
        unwinding.append(TimedOutAwait(work, awaited_by(task)))
        return unwinding

    try:
        async with timeout:
            with ThreadCallTimeLimit(ms, interrupt, on_expiry):
                return await work
    except TimeoutError:
        if timeout.expired():
            raise overdue(ms) from None
        raise
    finally:
        for each in unwinding:
            each.work = ()
            each.set_result(None)


def overdue(ms: int) -> TimeoutError:
    return TimeoutError(f"{_TOO_LONG}{ms / 1000:g} s")
