"""The unanswered calls of a node, by their deadlines."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.routing.calls import Call

_BUCKET_S: Final = 0.05


class DeadlineBucket:
    """Calls with nearly the same deadline. Each knows its place, so none is ever looked up."""

    __slots__ = ("_count", "_places")

    def __init__(self) -> None:
        self._places: list[Call | None] = []
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def add(self, call: Call) -> None:
        call.bucket, call.place = self, len(self._places)
        self._places.append(call)
        self._count += 1

    def remove(self, call: Call) -> None:
        call.bucket = None
        self._places[call.place] = None
        self._count -= 1
        if not self._count:
            self._places.clear()

    def calls(self) -> list[Call]:
        return [call for call in self._places if call is not None]


class CallDeadlines:
    """A call that ends takes itself out of its `bucket`."""

    __slots__ = ("_latest", "_latest_number", "buckets")

    def __init__(self) -> None:
        self.buckets: dict[int, DeadlineBucket] = {}
        self._latest: DeadlineBucket | None = None
        self._latest_number = 0
        """The bucket that got the last call, and most likely gets the next."""

    def set(self, call: Call, deadline: float) -> None:
        if call.bucket is not None:
            call.bucket.remove(call)
        call.deadline = deadline
        number, bucket = int(deadline / _BUCKET_S), self._latest
        if bucket is None or number != self._latest_number:
            bucket = self.buckets.setdefault(number, DeadlineBucket())
            self._latest, self._latest_number = bucket, number
        bucket.add(call)

    def expire(self, now: float, later: Callable[[Call], float] | None = None) -> None:
        """Ends the calls whose deadline has passed, unless `later` has a new one."""
        current = int(now / _BUCKET_S)
        for number in [each for each in self.buckets if each < current]:
            self._latest = None
            for call in self.buckets.pop(number).calls():
                deadline = 0.0 if later is None else later(call)
                if deadline > now and not call.finished:
                    self.set(call, deadline)
                else:
                    call.expire()

    def calls(self) -> list[Call]:
        return [call for bucket in self.buckets.values() for call in bucket.calls()]
