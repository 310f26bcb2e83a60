"""Finds a range of members in a sorted set, whose order is that of the scores.

The result is exact where the members rise with the scores. Elsewhere Redis defines none: it walks
a small set, and searches a large one along random links. Flo also walks and searches, and then
leaves out the members outside the range, which Redis may return.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS
from cluster.primitives.redis.zsets.rows import END, FIRST, SCORE_BYTES

if TYPE_CHECKING:
    from cluster.primitives.redis.zsets.rows import Entry, Zset

_WALKED_MAX: Final = 128
"""Redis walks sets up to this size, by default."""
_NOTHING: Final = (END, FIRST)


class LexRange:
    """`low` and `high` are valid bounds, as a client writes them."""

    __slots__ = ("_db", "_end", "_start", "bounds", "has_mixed_scores", "is_walked")

    def __init__(self, zset: Zset, low: bytes, high: bytes, *, back: bool) -> None:
        self._db = zset.db
        self._start = _edge(low, b"(")
        self._end = _edge(high, b"[")
        lowest = next(zset.entries(FIRST, END), FIRST)[:SCORE_BYTES]
        highest = lowest  # Lower levels take all scores for equal.
        if zset.db.level >= LARGE_REDIS:
            highest = next(zset.entries(FIRST, END, back=True), FIRST)[:SCORE_BYTES]
        self.has_mixed_scores = lowest != highest
        self.is_walked = self.has_mixed_scores and zset.count <= _WALKED_MAX
        self.bounds: tuple[bytes, bytes] = (
            self._walk(zset, back=back)
            if self.is_walked
            else (
                FIRST if low == b"-" else _search(zset, self._start, lowest, highest),
                FIRST if high == b"-" else _search(zset, self._end, lowest, highest),
            )
        )
        """For `Zset.entries`."""

    def within(self, entries: list[Entry]) -> list[Entry]:
        """Those of the entries between the bounds whose members are in the range."""
        if not self.has_mixed_scores:
            return entries
        found: list[Entry] = []
        for entry in entries:
            self._db.step()
            if not (self._is_below(entry) or self._is_above(entry)):
                found.append(entry)
        return found

    def _is_below(self, entry: Entry) -> bool:
        return self._start is None or entry[SCORE_BYTES:] < self._start

    def _is_above(self, entry: Entry) -> bool:
        return self._end is not None and entry[SCORE_BYTES:] >= self._end

    def _walk(self, zset: Zset, *, back: bool) -> tuple[bytes, bytes]:
        """From the first member that has reached the range until one has passed it."""
        zset.db.spend(zset.count, 0)
        entries = list(zset.entries(FIRST, END))
        if self._is_below(entries[-1]) or self._is_above(entries[0]):
            return _NOTHING
        found: list[Entry] = []
        for entry in entries[::-1] if back else entries:
            is_below, is_above = self._is_below(entry), self._is_above(entry)
            if not found and (is_above if back else is_below):
                continue
            if is_below if back else is_above:
                break
            found.append(entry)
        return (min(found), max(found) + b"\x00") if found else _NOTHING


def _edge(bound: bytes, after: bytes) -> bytes | None:
    """The first member that does not lie before the bound; None if all do.

    `after` is the bracket with which the bound lies behind its member.
    """
    if bound in (b"-", b"+"):
        return b"" if bound == b"-" else None
    return bound[1:] + (b"\x00" if bound.startswith(after) else b"")


def _search(zset: Zset, member: bytes | None, lowest: bytes, highest: bytes) -> bytes:
    """Where this member would be: at the highest score that begins with a lower one.

    It bisects the bytes of the scores, in at most 64 steps, and so needs no index.
    """
    if member is None:
        return END
    low, high = int.from_bytes(lowest, "big"), int.from_bytes(highest, "big")
    score = lowest
    while low < high:
        middle = (low + high + 1) // 2
        zset.db.spend(1, 0)
        entry = next(zset.entries(middle.to_bytes(SCORE_BYTES, "big"), END))
        if entry[SCORE_BYTES:] < member:
            score = entry[:SCORE_BYTES]
            low = int.from_bytes(score, "big")
        else:
            high = middle - 1
    return score + member
