"""Cursors of SCAN. Clients need numbers, so the node keeps the places that they stand for."""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.primitives.redis.replies import CommandError

if TYPE_CHECKING:
    from random import Random

    from cluster.util.clock import Clock

KEPT_S: Final = 600.0
KEPT_MAX: Final = 10_000
"""Of cursors that were not used yet, and of used ones, which a client may send again."""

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

    def resolve(self, cursor: int, namespace: bytes) -> Place:
        kept = self._fresh.pop(cursor, None) or self._used.pop(cursor, None)
        if kept is not None and kept[0] > self._clock.monotonic():
            self._keep(self._used, cursor, kept[1])
            if kept[1].namespace == namespace:
                return kept[1]
        raise CommandError(
            f"ERR invalid cursor: it holds for {KEPT_S / 60:.0f} minutes, in the database and at"
            " the node that gave it; start the scan again"
        )

    def _keep(self, kept: OrderedDict[int, tuple[float, Place]], cursor: int, place: Place) -> None:
        now = self._clock.monotonic()
        while kept and (len(kept) >= KEPT_MAX or next(iter(kept.values()))[0] <= now):
            kept.popitem(last=False)
        kept[cursor] = (now + KEPT_S, place)
