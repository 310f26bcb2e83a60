"""The order in which a worker begins what it has taken.

Work of one lane is done one after the other. When a piece fails, what is behind it goes back, and
so does what a request that was under way meanwhile still delivers of that lane.
"""

from collections import deque
from collections.abc import Hashable, Sequence
from typing import Generic, NamedTuple, TypeVar

_T = TypeVar("_T")


class _GroupFailure(NamedTuple):
    """A failure in a lane: what failed, and the last request that may have been answered before
    the server knew of it; None until it knows."""

    failed: Hashable
    request: int | None = None


class OrderingGroups(Generic[_T]):
    """The pieces of work in each lane; the first of each is being done."""

    def __init__(self) -> None:
        self._lanes: dict[int, deque[_T]] = {}
        self._breaks: dict[int, _GroupFailure] = {}

    def accepts(self, lane: int, keys: Sequence[Hashable], request: int) -> bool:
        """Whether what a request has delivered of a lane, with these keys, comes in order."""
        broken = self._breaks.get(lane)
        if broken is None:
            return True
        is_after = broken.request is not None and request > broken.request
        if is_after or broken.failed in keys:
            del self._breaks[lane]
            return True
        return False

    def add(self, lane: int, work: _T) -> bool:
        """Whether it may begin; else it waits for those before it."""
        waiting = self._lanes.setdefault(lane, deque())
        waiting.append(work)
        return len(waiting) == 1

    def done(self, lane: int) -> _T | None:
        """Ends the first of a lane; returns the next one, which may begin."""
        waiting = self._lanes[lane]
        waiting.popleft()
        if waiting:
            return waiting[0]
        del self._lanes[lane]
        return None

    def fail(self, lane: int, key: Hashable) -> list[_T]:
        """The first of a lane has failed: returns what was behind it."""
        self._breaks[lane] = _GroupFailure(key)
        return self._cut(lane)

    def know(self, lane: int, key: Hashable, request: int) -> None:
        """The server knows of a failure; `request` is the last one that was begun before."""
        if self._breaks.get(lane) == _GroupFailure(key):
            self._breaks[lane] = _GroupFailure(key, request)

    def clear(self) -> list[_T]:
        """Returns everything that waits for another one."""
        return [work for lane in self._lanes for work in self._cut(lane)]

    def _cut(self, lane: int) -> list[_T]:
        waiting = self._lanes[lane]
        behind = list(waiting)[1:]
        self._lanes[lane] = deque([waiting[0]])
        return behind
