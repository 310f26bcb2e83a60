"""The unanswered calls of a node, by their deadlines."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.routing.calls import Call

_BUCKET_S: Final = 0.05


class Deadlines:
    """A call that ends takes itself out of its `bucket`."""

    __slots__ = ("buckets",)

    def __init__(self) -> None:
        self.buckets: dict[int, dict[Call, None]] = {}

    def set(self, call: Call, deadline: float) -> None:
        if call.bucket is not None:
            call.bucket.pop(call, None)
        call.deadline = deadline
        call.bucket = self.buckets.setdefault(int(deadline / _BUCKET_S), {})
        call.bucket[call] = None

    def expire(self, now: float) -> None:
        """Ends the calls whose deadline has passed."""
        current = int(now / _BUCKET_S)
        for number in [each for each in self.buckets if each < current]:
            for call in list(self.buckets.pop(number)):
                call.bucket = None
                call.expire()

    def calls(self) -> list[Call]:
        return [call for bucket in self.buckets.values() for call in bucket]
