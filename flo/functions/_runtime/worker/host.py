"""What the tasks of one worker share: its name, its threads, and its concurrency slots."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextvars import Context
from functools import partial
from inspect import CO_COROUTINE, isawaitable, iscoroutinefunction
from types import FunctionType
from typing import TypeGuard

from flo._util.concurrency_limit import ConcurrencyLimiter
from flo._util.thread_pool import ThreadPool, ThreadPoolJob
from flo.functions._runtime.interruption.time_limits import current_limit
from flo.functions._runtime.interruption.timed_out import TimedOutCalls
from flo.functions._runtime.user_code.middleware import with_middleware
from flo.functions._runtime.user_code.scope import NOT_ENTERED, running
from flo.functions._runtime.worker.awake_runs import AwakeRuns
from flo.functions._runtime.worker.blocked import BlockedRuns
from flo.functions._runtime.worker.run_cache import RunCache
from flo.functions._runtime.worker.stalls import StallDetector
from flo.functions._runtime.worker.unread_checks import UnreadMessageChecks
from flo.functions._store.gateway import Gateway
from flo.functions._store.secrets import reveal

_THREADS_PER_SLOT = 4
_THREADS_SPARE = 256
"""Threads start when they are needed. A run may use several, for steps side by side."""


class WorkerRuntime:
    """A worker, as its tasks see it."""

    uses_markers = True
    """Whether it writes and reads the markers of timed-out code."""
    keeps_errors = False
    """Whether `FunctionRunAttempt.error` outlasts the task. Its traceback holds the code's local
    values."""
    quiet_s = 2.0
    """How long tasks that wait for each other stay awake. A replay for each end would cost the
    square of a fan-out's size."""

    def __init__(self, gateway: Gateway, worker: bytes, concurrency: int) -> None:
        self.gateway = gateway
        self.worker = worker
        self.concurrency = concurrency
        self.stopping = False
        self.state = NOT_ENTERED
        """The value of the app's lifespan."""
        self.slots = ConcurrencyLimiter(concurrency)
        self.claimed = 0
        """Tasks that have a concurrency slot or wait for one."""
        self.awake = AwakeRuns()
        self.warned_of_timers: set[bytes] = set()
        """The functions whose runs were suspended with a timer that is not durable."""
        self.blocks = BlockedRuns()
        self.unread_checks = UnreadMessageChecks()
        self.freed = asyncio.Event()
        self.timed_out = TimedOutCalls()
        self.stalls = StallDetector()
        self.cache: RunCache | None = None
        self._threads = ThreadPool(_THREADS_PER_SLOT * concurrency + _THREADS_SPARE)

    def use_cache(self, threads: int) -> RunCache:
        """Each cached run of a `def` function keeps a thread, up to so many."""
        self._threads.allow_more(threads)
        self.cache = RunCache()
        return self.cache

    async def run_step(self, name: str, work: Callable[[], object]) -> object:
        """Tries a step once; `flo.testing` replaces steps by name."""
        if is_async(work):
            return await with_middleware(work, is_async=True)()
        work = with_middleware(work, is_async=False)
        if (attempt := running.get()) is not None and attempt.results is not None:
            work = partial(_keep_result, work, attempt.results)
        return await self.run_blocking(work)

    async def read_secrets(self, names: Sequence[str]) -> Mapping[str, str]:
        return await reveal(self.gateway, names)

    async def run_blocking(self, work: Callable[[], object]) -> object:
        """Runs a `def` in a thread. It may return something to await, as a lambda does."""
        result = await self.in_thread(work)
        return await result if isawaitable(result) else result

    def in_thread(self, work: Callable[[], object]) -> asyncio.Future[object]:
        call = ThreadPoolJob(work)
        self._threads.submit(call)
        if (limit := current_limit.get()) is not None:
            limit.cover(call)
        return call.future

    def calls_in(self, owns: Callable[[Context], bool]) -> list[asyncio.Future[None]]:
        return self._threads.calls_in(owns)

    def close(self) -> None:
        self._threads.close()


def _keep_result(work: Callable[[], object], results: list[object]) -> object:
    if not isawaitable(result := work()):
        results.append(result)
    return result


def is_async(work: Callable[[], object]) -> TypeGuard[Callable[[], Awaitable[object]]]:
    """`iscoroutinefunction`, in a fifth of its time for the partial of an `async def`."""
    code = work.func if type(work) is partial else work
    if type(code) is FunctionType and code.__code__.co_flags & CO_COROUTINE:
        return True
    return iscoroutinefunction(work)


class ConcurrencySlot:
    """A task's share of the worker's concurrency."""

    __slots__ = ("_host", "_is_claimed", "is_taken")

    def __init__(self, host: WorkerRuntime) -> None:
        self._host = host
        self._is_claimed = True
        host.claimed += 1
        self.is_taken = host.slots.take()

    async def take(self) -> None:
        host = self._host
        if not self._is_claimed:
            self._is_claimed = True
            host.claimed += 1
        if not host.slots.take():
            await host.slots.wait()
        self.is_taken = True

    def leave(self) -> None:
        """May be called twice."""
        host = self._host
        if self.is_taken:
            host.slots.release()
        host.claimed -= self._is_claimed
        self.is_taken = self._is_claimed = False
        host.freed.set()
