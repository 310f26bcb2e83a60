"""Divides a batch of runs or messages among the blocked calls that it has woken.

The first call would otherwise take as much as it has room for, and leave the other workers idle.
The leader only lowers the limit in the commands that it proposes, so replicas know nothing of it.
"""

from __future__ import annotations

from heapq import heapify, heappop, heapreplace
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable


class Taker:
    """A woken call that wants up to `limit` items of its `topics`. `take` proposes its command with
    the given limit."""

    def __init__(self, topics: tuple[bytes, ...], limit: int, take: Callable[[int], None]) -> None:
        self.topics = topics
        self.limit = limit
        self.take = take
        self.share = 0
        self.is_last = True
        """No later call wants the same items. It keeps its limit, as the counts are estimates."""


def share(takers: list[Taker], touched: dict[bytes, int]) -> None:
    """Has each call take its part, in order. `touched` has the number of new items by topic."""
    if len(takers) > 1 and any(each.limit > 1 for each in takers):
        by_topic: dict[bytes, list[Taker]] = {}
        for taker in takers:
            for topic in taker.topics:
                if topic in touched:
                    by_topic.setdefault(topic, []).append(taker)
        for topic, rivals in by_topic.items():
            _divide(touched[topic], rivals)
    for taker in takers:
        taker.take(taker.limit if taker.is_last else max(1, taker.share))


def _divide(count: int, rivals: list[Taker]) -> None:
    """Each item goes to the call that has the fewest, and then to the one with the most room."""
    for each in rivals[:-1]:
        each.is_last = False
    heap = [(each.share, -each.limit, at) for at, each in enumerate(rivals)]
    heapify(heap)
    while count > 0 and heap:
        _, _, at = heap[0]
        taker = rivals[at]
        if taker.share == taker.limit:
            heappop(heap)
        else:
            taker.share += 1
            count -= 1
            heapreplace(heap, (taker.share, -taker.limit, at))
