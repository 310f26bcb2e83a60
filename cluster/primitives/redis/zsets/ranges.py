"""Ranges of a sorted set: by rank, by score, and by member."""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.numbers import to_float, to_int
from cluster.primitives.redis.replies import SYNTAX, CommandError, bulk, decimal, double
from cluster.primitives.redis.zsets.lex import LexRange
from cluster.primitives.redis.zsets.rows import (
    END,
    FIRST,
    SCORE_BYTES,
    after_score,
    pack_score,
    score_of,
)

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.zsets.rows import Entry, Zset

BY_RANK: Final = b"BYRANK"
BY_SCORE: Final = b"BYSCORE"
BY_LEX: Final = b"BYLEX"

_ENTRY_BYTES: Final = 36
"""At most what RESP adds to an entry."""
_NEAR: Final = 64
"""Passing so many entries is no slower than asking the index."""
_REPLY_PART: Final = 1024


class Range:
    """Its bounds are checked when it is created, as Redis does before it looks at the key."""

    __slots__ = ("_by", "_high", "_low", "back", "limit", "offset", "with_scores")

    def __init__(self, by: bytes, low: bytes, high: bytes) -> None:
        if by == BY_SCORE:
            low, high = _score_bound(low, is_end=False), _score_bound(high, is_end=True)
        elif by == BY_RANK:
            to_int(low)
            to_int(high)
        elif not all(each in (b"-", b"+") or each[:1] in (b"(", b"[") for each in (low, high)):
            raise CommandError("ERR min or max not valid string range item")
        self._by = by
        self._low = low
        self._high = high
        self.back = False
        self.offset = 0
        self.limit = -1
        self.with_scores = False

    def read(self, zset: Zset) -> list[Entry]:
        if self._by == BY_RANK:
            return by_rank(zset, int(self._low), int(self._high), back=self.back)
        if not 0 <= self.offset < zset.count:
            return []
        if self._by == BY_SCORE:
            return self._read_between(zset, (self._low, self._high))
        lex = LexRange(zset, self._low, self._high, back=self.back)
        return lex.within(self._read_between(zset, lex.bounds))

    def count(self, zset: Zset) -> int:
        """Of a range by score or member."""
        if self._by == BY_SCORE:
            return count_between(zset, self._low, self._high)
        lex = LexRange(zset, self._low, self._high, back=False)
        if lex.is_walked:
            return len(lex.within(self._read_between(zset, lex.bounds)))
        return count_between(zset, lex.bounds[0], lex.bounds[1])

    def span(self, zset: Zset) -> tuple[int, int] | None:
        """The first rank and the last, or None for a short range and for one that may have gaps."""
        if self._by == BY_RANK:
            return _clamp(zset, int(self._low), int(self._high))
        start, end = self._low, self._high
        if self._by == BY_LEX:
            lex = LexRange(zset, start, end, back=False)
            if lex.has_mixed_scores:
                return None
            start, end = lex.bounds
        if not _take(zset, (start, end), _NEAR, 1, back=False):
            return None
        return count_between(zset, FIRST, start), count_between(zset, FIRST, end) - 1

    def _read_between(self, zset: Zset, bounds: tuple[bytes, bytes]) -> list[Entry]:
        index = zset.ranks() if self.offset > _NEAR else None
        if index is None:
            return _take(zset, bounds, self.offset, self.limit, back=self.back)
        first, end = zset.rank_of(index, bounds[0]), zset.rank_of(index, bounds[1])
        if self.back:
            first, end = zset.count - end, zset.count - first
        first += self.offset
        if self.limit >= 0:
            end = min(end, first + self.limit)
        return by_rank(zset, first, end - 1, back=self.back) if first < end else []


def parse_range(words: Words, by: bytes, *, back: bool, stores: bool = False) -> Range:
    """Two bounds, then options. If `by` is empty, these choose the kind and the direction."""
    may_choose, with_scores = not by, False
    offset, limit, at = 0, -1, 2
    while at < len(words):
        option = words[at].upper()
        if option == b"WITHSCORES" and not stores:
            with_scores = True
        elif option == b"LIMIT" and at + 2 < len(words):
            offset, limit = to_int(words[at + 1]), to_int(words[at + 2])
            at += 2
        elif option == b"REV" and may_choose and not back:
            back = True
        elif option in (BY_SCORE, BY_LEX) and not by:
            by = option
        else:
            raise CommandError(SYNTAX)
        at += 1
    by = by or BY_RANK
    if limit != -1 and by == BY_RANK:
        raise CommandError(
            f"{SYNTAX}, LIMIT is only supported in combination with either BYSCORE or BYLEX"
        )
    if with_scores and by == BY_LEX:
        raise CommandError(f"{SYNTAX}, WITHSCORES not supported in combination with BYLEX")
    low, high = (words[1], words[0]) if back and by != BY_RANK else (words[0], words[1])
    wanted = Range(by, low, high)
    wanted.back, wanted.offset, wanted.limit, wanted.with_scores = back, offset, limit, with_scores
    return wanted


def by_rank(zset: Zset, first: int, last: int, *, back: bool) -> list[Entry]:
    """Without an index, it reads from the nearer end."""
    first, last = _clamp(zset, first, last)
    if first > last:
        return []
    behind = zset.count - 1 - last
    index = zset.ranks() if first > _NEAR and behind > _NEAR else None
    if index is not None:
        start, offset = zset.seek(index, behind if back else first)
        found = _take(zset, (start, END), offset, last - first + 1, back=False)
        return found[::-1] if back else found
    if first <= behind:
        return _take(zset, (FIRST, END), first, last - first + 1, back=back)
    return _take(zset, (FIRST, END), behind, last - first + 1, back=not back)[::-1]


def count_between(zset: Zset, start: bytes, end: bytes) -> int:
    """Without an index, it counts those inside and those outside in turn, until one kind ends."""
    index = zset.ranks()
    if index is not None:
        return max(0, zset.rank_of(index, end) - zset.rank_of(index, start))
    outside = chain(zset.entries(FIRST, start), zset.entries(end, END))
    counted = 0
    for _ in zset.entries(start, end):
        if next(outside, None) is None:
            return zset.count - counted
        counted += 1
        zset.db.spend(1, 0)
    return counted


def reply_of(db: Database, entries: list[Entry], *, with_scores: bool, resp3: bool) -> bytes:
    db.check_reply(sum(map(len, entries)) + _ENTRY_BYTES * len(entries))
    parts = [b"*%b\r\n" % decimal(2 * len(entries) if with_scores and not resp3 else len(entries))]
    before = b"*2\r\n" if resp3 else b""
    for at in range(0, len(entries), _REPLY_PART):
        some = entries[at : at + _REPLY_PART]
        db.step(len(some))
        if with_scores:
            items = [
                before + bulk(each[SCORE_BYTES:]) + double(score_of(each), resp3) for each in some
            ]
        else:
            items = [bulk(each[SCORE_BYTES:]) for each in some]
        parts.append(b"".join(items))
    return b"".join(parts)


def _clamp(zset: Zset, first: int, last: int) -> tuple[int, int]:
    first = max(0, first + zset.count) if first < 0 else first
    return first, last + zset.count if last < 0 else min(last, zset.count - 1)


def _take(
    zset: Zset, bounds: tuple[bytes, bytes], offset: int, limit: int, *, back: bool
) -> list[Entry]:
    found: list[Entry] = []
    if limit == 0:
        return found
    for at, entry in enumerate(zset.entries(bounds[0], bounds[1], back=back)):
        zset.db.spend(1, 0)
        if at >= offset:
            found.append(entry)
            if len(found) == limit:
                break
    return found


def _score_bound(text: bytes, *, is_end: bool) -> bytes:
    is_open = text.startswith(b"(")
    number = text.removeprefix(b"(").partition(b"\x00")[0]  # Redis reads it as a C string.
    problem = "ERR min or max is not a float"
    packed = pack_score(to_float(number.lstrip(), problem, saturates=True) if number else 0.0)
    return packed if is_open == is_end else after_score(packed)
