"""Known indexes in the middle of a long list, where `LREM` or `LINSERT` has made it uneven.

A *run* is some elements whose positions follow each other with the full gap, or a single one. The
head keeps a few runs, as evenly spread as possible. An index in a run is computed, and any other
takes a walk from the nearest run. Pushes and pops do not decode them, but only move three numbers.
"""

from __future__ import annotations

from struct import Struct
from typing import Final, TypeAlias

Run: TypeAlias = tuple[int, int, int]
"""Index and position of its first element, and its length."""

GAP: Final = 1 << 20
RUNS_MAX: Final = 32
_THREE: Final = Struct("<qqq")
_BOUNDS_BYTES: Final = 24


class ListPositionHints:
    """The stored runs have the indexes of the time when they were made. By those, the left end is
    now `left`, and only the elements from `low` to before `high` have never been popped."""

    __slots__ = ("_high", "_left", "_low", "_runs")

    def __init__(self, packed: bytes) -> None:
        bounds: tuple[int, int, int] = _THREE.unpack_from(packed)
        self._left, self._low, self._high = bounds
        self._runs = packed[_BOUNDS_BYTES:]

    def pack(self) -> bytes:
        """Empty if no run is left."""
        if self._low >= self._high:
            return b""
        bounds: bytes = _THREE.pack(self._left, self._low, self._high)
        return bounds + self._runs

    def move_ends(self, left: int, count: int) -> None:
        """After a push or pop, which has moved the left end so far inwards and left `count`."""
        self._left += left
        self._low = max(self._low, self._left)
        self._high = min(self._high, self._left + count)

    def runs(self) -> list[Run]:
        stored: list[Run] = list(_THREE.iter_unpack(self._runs))
        return clipped(stored, self._low, self._high, -self._left)


def clipped(runs: list[Run], low: int, high: int, shift: int = 0) -> list[Run]:
    """Their parts from index `low` to before `high`, with `shift` added to the indexes."""
    parts: list[Run] = []
    for index, position, length in runs:
        first, end = max(index, low), min(index + length, high)
        if first < end:
            parts.append((first + shift, position + GAP * (first - index), end - first))
    return parts


def marks_of(runs: list[Run], low: int, high: int) -> ListPositionHints | None:
    """For the elements from `low` to before `high`, between the even ends. Of too many runs, those
    go whose loss leaves the shortest walks."""
    kept = [(low, 0, 0), *clipped(runs, low, high), (high, 0, 0)]
    while len(kept) > RUNS_MAX + 2:
        walks = [kept[at + 2][0] - kept[at][0] - kept[at][2] for at in range(len(kept) - 2)]
        del kept[1 + walks.index(min(walks))]
    if len(kept) == 2:
        return None
    kept[0] = (0, kept[1][0], kept[-2][0] + kept[-2][2])
    return ListPositionHints(b"".join([_THREE.pack(*each) for each in kept[:-1]]))


def nearest(runs: list[Run], index: int, *, is_behind: bool) -> tuple[int, int]:
    """The steps from the nearest known element at or before an index, or at or behind it, and the
    position of that element. The runs must include both ends of the list."""
    if is_behind:
        first, position, length = min([run for run in runs if run[0] + run[2] > index])
    else:
        first, position, length = max([run for run in runs if run[0] <= index])
    known = min(max(index, first), first + length - 1)
    return abs(index - known), position + GAP * (known - first)
