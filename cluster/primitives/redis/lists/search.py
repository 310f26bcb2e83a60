"""Finds elements of a list that one request searches again and again.

BullMQ takes each stalled job out of a list with `LREM`, all in one script. For 20,000 jobs the
walks would pass 100 million rows.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

COUNT_MIN = 64
"""A shorter list is always walked."""
_COUNT_MAX: Final = 500_000
_BYTES_MAX: Final = 32 << 20
"""Far below the limits of a command, so that an effect stays within them with a walk too."""
LISTS_MAX: Final = 4


class ListSearchCache:
    """What a request knows of one list, until anything else than `take` changes the list."""

    __slots__ = ("_places", "_positions", "walked")

    def __init__(self) -> None:
        self.walked = 0
        """Elements that searches have passed."""
        self._positions: list[int] = []
        self._places: dict[bytes, list[int]] = {}
        """The positions of each element."""

    @property
    def is_indexed(self) -> bool:
        return len(self._positions) > 0

    def is_worth_an_index(self, count: int, nbytes: int) -> bool:
        """Not before the walks have cost more than it will."""
        return count <= _COUNT_MAX and nbytes <= _BYTES_MAX and self.walked > 2 * count

    def add(self, position: int, element: bytes) -> None:
        """For all elements, from the left."""
        self._positions.append(position)
        self._places.setdefault(element, []).append(position)

    def count_of(self, element: bytes) -> int:
        places = self._places.get(element)
        return 0 if places is None else len(places)

    def take(self, element: bytes, *, is_last: bool) -> tuple[int, int]:
        """Forgets the first or last occurrence; returns its index and position."""
        position = self._places[element].pop(-1 if is_last else 0)
        index = bisect_left(self._positions, position)
        del self._positions[index]
        return index, position
