"""The order in which a worker begins what it has taken.

Work of one ordering group is done one after the other. When a piece fails, what is behind it goes
back, and so does what a request that was in progress meanwhile still delivers of that ordering
group.
"""

from collections import deque
from collections.abc import Hashable, Sequence
from typing import Generic, NamedTuple, TypeVar

_T = TypeVar("_T")


class _OrderingGroupFailure(NamedTuple):
    """A failure in an ordering group: what failed, and the last request that may have been answered
    before the server knew of it; None until it knows."""

    failed: Hashable
    request: int | None = None


class OrderingGroups(Generic[_T]):
    """The pieces of work in each ordering group; the first of each is being done."""

    def __init__(self) -> None:
        self._ordering_groups: dict[int, deque[_T]] = {}
        self._breaks: dict[int, _OrderingGroupFailure] = {}
        self.behind = 0
        """How many pieces wait for another one."""

    def accepts(self, group: int, keys: Sequence[Hashable], request: int) -> bool:
        """Whether what a request has delivered of an ordering group, with these keys, comes in
        order."""
        broken = self._breaks.get(group)
        if broken is None:
            return True
        is_after = broken.request is not None and request > broken.request
        if is_after or broken.failed in keys:
            del self._breaks[group]
            return True
        return False

    def add(self, group: int, work: _T) -> bool:
        """Whether it may begin; else it waits for those before it."""
        waiting = self._ordering_groups.setdefault(group, deque())
        waiting.append(work)
        self.behind += len(waiting) > 1
        return len(waiting) == 1

    def done(self, group: int) -> _T | None:
        """Ends the first of an ordering group; returns the next one, which may begin."""
        waiting = self._ordering_groups[group]
        waiting.popleft()
        if waiting:
            self.behind -= 1
            return waiting[0]
        del self._ordering_groups[group]
        return None

    def fail(self, group: int, key: Hashable) -> list[_T]:
        """The first of an ordering group has failed: returns what was behind it."""
        self._breaks[group] = _OrderingGroupFailure(key)
        return self._cut(group)

    def know(self, group: int, key: Hashable, request: int) -> None:
        """The server knows of a failure; `request` is the last one that was begun before."""
        if self._breaks.get(group) == _OrderingGroupFailure(key):
            self._breaks[group] = _OrderingGroupFailure(key, request)

    def forget_failures(self, request: int) -> None:
        """Forgets those that the server knew before this request, as their keys may never come
        again."""
        if self._breaks:
            self._breaks = {
                group: broken
                for group, broken in self._breaks.items()
                if broken.request is None or broken.request >= request
            }

    def clear(self) -> list[_T]:
        """Returns everything that waits for another one."""
        return [work for group in self._ordering_groups for work in self._cut(group)]

    def _cut(self, group: int) -> list[_T]:
        waiting = self._ordering_groups[group]
        behind = list(waiting)[1:]
        self.behind -= len(behind)
        self._ordering_groups[group] = deque([waiting[0]])
        return behind
