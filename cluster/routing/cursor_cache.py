"""Cursors that are too short for the key that they stand for: the numbers of Redis's SCAN, and
those of protocol v2 for long keys.

The node that issues one sends its place to all others, so that it outlives that node. A node that
has missed it asks them all. Nothing is stored, since a scan must work where writes are refused.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from cluster.routing.node_calls import CURSOR, NEW_CURSOR

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from cluster.routing.node_calls import Answer, NodeToNodeRpc, Parts

KEPT_MAX: Final = 10_000
"""Of cursors that were not used yet, and of used ones, which a client may send again."""
ASK_S: Final = 2.0
RESTARTS_MAX: Final = 3

NODE_BITS: Final = 16
"""The lowest: nodes before level 19 ask the issuer alone."""
_NUMBER_BITS: Final = 35
_RESTARTS_AT: Final = NODE_BITS + _NUMBER_BITS
"""With two bits for the restarts, a cursor fits in a number of JavaScript."""
_USED_TOLD_MAX: Final = 256


class ScanPosition(NamedTuple):
    namespace: bytes
    partition: int
    after: bytes


def restarts_of(cursor: int) -> int:
    """How often its scan has begun again."""
    return cursor >> _RESTARTS_AT


class CursorCache:
    def __init__(self, node_id: int, rng: Random, calls: NodeToNodeRpc) -> None:
        self._node_id = node_id
        self._calls = calls
        # Not from 0: a cursor from before a restart must not match a new one.
        self._number = rng.getrandbits(_NUMBER_BITS)
        self._fresh: OrderedDict[int, ScanPosition] = OrderedDict()
        self._used: OrderedDict[int, ScanPosition] = OrderedDict()
        """Apart, so that a fast scan does not push out the cursor of a slow one."""
        self._newly_used: deque[int] = deque(maxlen=_USED_TOLD_MAX)
        """The other nodes learn of them with the next cursor."""
        calls.serve[CURSOR] = self._answer
        calls.serve[NEW_CURSOR] = self._copy

    def make(self, place: ScanPosition, restarts: int = 0) -> int:
        self._number = (self._number + 1) % (1 << _NUMBER_BITS)
        cursor = restarts << _RESTARTS_AT | self._number << NODE_BITS | self._node_id
        _keep(self._fresh, cursor, place)
        self._calls.tell_all(NEW_CURSOR, (cursor, *place, *self._newly_used))
        self._newly_used.clear()
        return cursor

    def find(self, cursor: int) -> ScanPosition | None:
        """Its place, if this node has it."""
        self._newly_used.append(cursor)
        return self._use(cursor)

    def fetch(self, cursor: int, then: Callable[[], None]) -> bool:
        """Whether it asks other nodes, as this one lacks the cursor. If so, `then` is called later,
        when `find` will tell what they know."""
        if cursor in self._fresh or cursor in self._used:
            return False
        awaited = 0

        def hear(answer: Parts) -> None:
            nonlocal awaited
            place = _place_in(answer)
            if place is not None:
                _keep(self._used, cursor, place)
            if awaited:
                awaited = awaited - 1 if place is None else 0
                if not awaited:
                    then()

        calls = self._calls
        awaited = sum(calls.call(node, CURSOR, (cursor,), ASK_S, hear) for node in calls.peers())
        return awaited > 0

    def _answer(self, question: Parts, answer: Answer) -> None:
        cursor = question[0] if question else None
        answer(tuple(self._use(cursor) or ()) if isinstance(cursor, int) else ())

    def _copy(self, told: Parts, _answer: Answer) -> None:
        place = _place_in(told[1:4])
        if place is not None and all(type(each) is int for each in (told[0], *told[4:])):
            for used in told[4:]:
                self._use(cast(int, used))
            _keep(self._fresh, cast(int, told[0]), place)

    def _use(self, cursor: int) -> ScanPosition | None:
        place = self._fresh.pop(cursor, None) or self._used.pop(cursor, None)
        if place is not None:
            _keep(self._used, cursor, place)
        return place


def _place_in(parts: Parts) -> ScanPosition | None:
    if [type(each) for each in parts] != [bytes, int, bytes]:
        return None
    return ScanPosition(*cast("tuple[bytes, int, bytes]", parts))


def _keep(kept: OrderedDict[int, ScanPosition], cursor: int, place: ScanPosition) -> None:
    kept[cursor] = place
    if len(kept) > KEPT_MAX:
        kept.popitem(last=False)
