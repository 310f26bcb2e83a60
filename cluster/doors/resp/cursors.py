"""Cursors of SCAN. Clients need numbers, so the node keeps the places that they stand for.

A cursor names that node, and any other one asks it for the place.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from cluster.primitives.redis.replies import CommandError
from cluster.routing.node_calls import CURSOR

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from cluster.routing.node_calls import Answer, NodeCalls, Parts
    from cluster.util.clock import Clock

KEPT_S: Final = 600.0
KEPT_MAX: Final = 10_000
"""Of cursors that were not used yet, and of used ones, which a client may send again."""
ASK_S: Final = 2.0

_NODE_BITS: Final = 16
_NUMBER_BITS: Final = 37
"""Together they fit in a number of JavaScript."""


class Place(NamedTuple):
    namespace: bytes
    partition: int
    after: bytes


class Cursors:
    def __init__(self, node_id: int, clock: Clock, rng: Random) -> None:
        self._node_id = node_id
        self._clock = clock
        self._calls: NodeCalls | None = None
        # Not from 0: a cursor from before a restart must not match a new one.
        self._number = rng.getrandbits(_NUMBER_BITS)
        self._fresh: OrderedDict[int, tuple[float, Place]] = OrderedDict()
        self._used: OrderedDict[int, tuple[float, Place]] = OrderedDict()
        """Apart, so that a fast scan does not push out the cursor of a slow one."""

    def make(self, place: Place) -> int:
        self._number = (self._number + 1) % (1 << _NUMBER_BITS)
        cursor = self._number << _NODE_BITS | self._node_id
        self._keep(self._fresh, cursor, place)
        return cursor

    def share(self, calls: NodeCalls) -> None:
        """From now on it asks and answers other nodes."""
        self._calls = calls
        calls.serve[CURSOR] = self._answer

    def ask_keeper(self, cursor: int, answers: list[Parts], wake: Callable[[], None]) -> bool:
        """Whether another node was asked. Its answer is then added, before `wake` is called."""

        def hear(answer: Parts) -> None:
            answers.append(answer)
            wake()

        keeper = cursor & ((1 << _NODE_BITS) - 1)
        return self._calls is not None and self._calls.call(keeper, CURSOR, (cursor,), ASK_S, hear)

    def resolve(self, cursor: int, namespace: bytes, answer: Parts = ()) -> Place:
        """`answer` is that of `ask_keeper`. Raises CommandError."""
        place = self._find(cursor)
        if len(answer) == 3:
            place = Place(cast(bytes, answer[0]), cast(int, answer[1]), cast(bytes, answer[2]))
        if place is not None and place.namespace == namespace:
            return place
        raise CommandError(
            f"ERR invalid cursor: it holds for {KEPT_S / 60:.0f} minutes, in its database, while"
            " the node that gave it runs; start the scan again"
        )

    def _answer(self, question: Parts, answer: Answer) -> None:
        cursor = question[0] if question else None
        place = self._find(cursor) if isinstance(cursor, int) else None
        if place is None:
            answer(())
        else:
            answer((place.namespace, place.partition, place.after))

    def _find(self, cursor: int) -> Place | None:
        kept = self._fresh.pop(cursor, None) or self._used.pop(cursor, None)
        if kept is None or kept[0] <= self._clock.monotonic():
            return None
        self._keep(self._used, cursor, kept[1])
        return kept[1]

    def _keep(self, kept: OrderedDict[int, tuple[float, Place]], cursor: int, place: Place) -> None:
        now = self._clock.monotonic()
        while kept and (len(kept) >= KEPT_MAX or next(iter(kept.values()))[0] <= now):
            kept.popitem(last=False)
        kept[cursor] = (now + KEPT_S, place)
