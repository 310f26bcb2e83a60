"""What the calls of one engine share about stores and topics, to save requests."""

import asyncio
from collections.abc import Callable, Coroutine, Hashable
from dataclasses import dataclass
from typing import Any, TypeVar, cast
from weakref import WeakValueDictionary

from cluster.engine.ironflow.calls import ApiContext

_REMEMBERED_MAX = 10_000

Out = TypeVar("Out")


@dataclass
class _SingleFlightRead:
    task: asyncio.Task[Any]
    readers: int = 0


class SharedReadsAndLocks:
    """A part of the site. Losing it costs only time."""

    def __init__(self, _site: ApiContext) -> None:
        self._reads: dict[Hashable, _SingleFlightRead] = {}
        self._locks: WeakValueDictionary[Hashable, asyncio.Lock] = WeakValueDictionary()
        self._done_ms: dict[Hashable, int] = {}

    async def read(self, key: Hashable, read: Callable[[], Coroutine[Any, Any, Out]]) -> Out:
        """Joins the read with this key if it is in progress. So all who wait at the end of a stream
        cost one request."""
        shared = self._reads.get(key)
        if shared is None or shared.task.done():
            shared = self._reads[key] = _SingleFlightRead(asyncio.create_task(read()))
        shared.readers += 1
        try:
            return cast("Out", await asyncio.shield(shared.task))
        finally:
            shared.readers -= 1
            if not shared.readers:
                shared.task.cancel()
                if self._reads.get(key) is shared:
                    del self._reads[key]

    def lock(self, key: Hashable) -> asyncio.Lock:
        """For writers of whose commits only one could succeed."""
        return self._locks.setdefault(key, asyncio.Lock())

    def is_due(self, chore: Hashable, now_ms: int, period_ms: int) -> bool:
        done_ms = self._done_ms.get(chore)
        return done_ms is None or not 0 <= now_ms - done_ms < period_ms

    def done(self, chore: Hashable, now_ms: int) -> None:
        if len(self._done_ms) == _REMEMBERED_MAX:
            self._done_ms.clear()
        self._done_ms[chore] = now_ms
