"""Ranges of a sorted set: by rank, by score, and by member."""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.numbers import to_float, to_int
from cluster.primitives.redis.replies import SYNTAX, CommandError, array, bulk, bulks, double
from cluster.primitives.redis.zset_rows import (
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
    from cluster.primitives.redis.zset_rows import Entry, Zset

BY_RANK: Final = b"BYRANK"
BY_SCORE: Final = b"BYSCORE"
BY_LEX: Final = b"BYLEX"

_ENTRY_BYTES: Final = 36
"""At most what RESP adds to an entry."""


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
        return _take(zset, self.bounds(zset), self.offset, self.limit, back=self.back)

    def bounds(self, zset: Zset) -> tuple[bytes, bytes]:
        """Of a range by score or member. The latter assumes that all scores are equal."""
        if self._by == BY_SCORE:
            return self._low, self._high
        score = next(zset.entries(FIRST, END), FIRST)[:SCORE_BYTES]
        return _lex_bound(score, self._low, b"("), _lex_bound(score, self._high, b"[")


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
    """Reads from the nearer end."""
    first = max(0, first + zset.count) if first < 0 else first
    last = last + zset.count if last < 0 else min(last, zset.count - 1)
    if first > last:
        return []
    behind = zset.count - 1 - last
    if first <= behind:
        return _take(zset, (FIRST, END), first, last - first + 1, back=back)
    return _take(zset, (FIRST, END), behind, last - first + 1, back=not back)[::-1]


def count_between(zset: Zset, start: bytes, end: bytes) -> int:
    """Counts the entries inside and those outside in turn, until one kind ends."""
    outside = chain(zset.entries(FIRST, start), zset.entries(end, END))
    counted = 0
    for _ in zset.entries(start, end):
        if next(outside, None) is None:
            return zset.count - counted
        counted += 1
        zset.db.spend(1, 0)
    return counted


def reply_of(db: Database, entries: list[Entry], *, with_scores: bool, resp3: bool) -> bytes:
    db.check_reply(sum(len(entry) + _ENTRY_BYTES for entry in entries))
    if not with_scores:
        return bulks([entry[SCORE_BYTES:] for entry in entries])
    pairs = [bulk(entry[SCORE_BYTES:]) + double(score_of(entry), resp3) for entry in entries]
    if resp3:
        return array([b"*2\r\n" + pair for pair in pairs])
    return b"*%d\r\n" % (2 * len(pairs)) + b"".join(pairs)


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


def _lex_bound(score: bytes, text: bytes, after: bytes) -> bytes:
    """`after` is the bracket with which the bound lies behind its member."""
    if text in (b"-", b"+"):
        return FIRST if text == b"-" else END
    return score + text[1:] + (b"\x00" if text.startswith(after) else b"")
