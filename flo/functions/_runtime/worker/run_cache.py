"""A worker's suspended runs whose code stays alive, so that their next task needs no replay."""

import asyncio
import secrets
from collections import OrderedDict, defaultdict
from contextvars import Context
from typing import TYPE_CHECKING, NamedTuple

from flo.wire.messages.run_cache import CACHE_MARK, CACHE_NAME_BYTES

if TYPE_CHECKING:
    from flo.functions._runtime.task.attempt import FunctionRunAttempt

BYTES_MAX = 256 << 20
"""For the inputs and stored steps of all cached runs together."""
IDLE_S = 600.0
"""How long a run stays. A worker is not told that it has ended, or that another one has it."""
LONG_MAPS_MAX = 64
"""So many runs of a function stay during a long map, also without `cached_runs`."""


class _CachedRun(NamedTuple):
    attempt: "FunctionRunAttempt"
    nbytes: int
    idle: asyncio.Event
    """Set when the worker has finished with the task that has suspended the run."""
    expiry: asyncio.TimerHandle


class RunCache:
    """The run that was suspended first leaves first."""

    def __init__(self) -> None:
        self.name = secrets.token_hex(CACHE_NAME_BYTES // 2).encode()
        self.label = CACHE_MARK + self.name
        """By which the takes of its worker get the runs that it has."""
        self.nbytes = 0
        self._runs: OrderedDict[bytes, _CachedRun] = OrderedDict()
        self._of_function: defaultdict[bytes, OrderedDict[bytes, None]] = defaultdict(OrderedDict)
        self._closing: set[asyncio.Task[None]] = set()

    def __len__(self) -> int:
        return len(self._runs)

    def put(self, attempt: "FunctionRunAttempt", nbytes: int, most: int) -> None:
        """Comes before the report, since the next task may arrive before its response. `most` is
        the limit for the runs of this function."""
        run, idle, working = attempt.task.run, asyncio.Event(), asyncio.current_task()
        assert working is not None, "a run must be cached by the task that serves it"
        working.add_done_callback(lambda _: idle.set())
        self.evict(run)
        expiry = working.get_loop().call_later(IDLE_S, self.evict, run, context=Context())
        self._runs[run] = _CachedRun(attempt, nbytes, idle, expiry)
        self.nbytes += nbytes
        siblings = self._of_function[attempt.task.function]
        siblings[run] = None
        if len(siblings) > most:
            self.evict(next(iter(siblings)))
        while self.nbytes > BYTES_MAX:
            self.evict(next(iter(self._runs)))

    async def serve(self, attempt: "FunctionRunAttempt") -> None:
        """Does a task with the cached code of its run, or else with a replay."""
        cached = self._pop(attempt.task.run)
        if cached is not None:
            try:
                await cached.idle.wait()
                is_adopted = await attempt.adopt(cached.attempt)
            except BaseException:
                self._close(cached)
                raise
            if not is_adopted:
                await asyncio.wait([self._close(cached)])
        await attempt.run()

    def evict(self, run: bytes) -> None:
        if (cached := self._pop(run)) is not None:
            self._close(cached)

    async def clear(self) -> None:
        """Returns when the `finally` blocks of all runs have ended, or have had their time."""
        for run in list(self._runs):
            self.evict(run)
        if self._closing:
            await asyncio.wait(self._closing)

    def _pop(self, run: bytes) -> _CachedRun | None:
        cached = self._runs.pop(run, None)
        if cached is not None:
            del self._of_function[cached.attempt.task.function][run]
            self.nbytes -= cached.nbytes
            cached.expiry.cancel()
        return cached

    def _close(self, cached: _CachedRun) -> asyncio.Task[None]:
        async def close() -> None:
            await cached.idle.wait()
            await cached.attempt.close_code()

        closing = Context().run(asyncio.create_task, close(), name="flo evicted run")
        self._closing.add(closing)
        closing.add_done_callback(self._closing.remove)
        return closing
