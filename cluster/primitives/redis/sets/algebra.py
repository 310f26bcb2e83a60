"""Unions, intersections and differences. The members of a set have the score 1."""

from __future__ import annotations

from math import isnan
from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.retained_versions import SET, ZSET
from cluster.primitives.redis.hashes.field_rows import HashRows, split
from cluster.primitives.redis.numbers import at_least
from cluster.primitives.redis.zsets.rows import END, FIRST, SCORE_BYTES, Zset, score_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.redis.database import Database

SUM: Final = b"SUM"
MIN: Final = b"MIN"
MAX: Final = b"MAX"


class SetOperand:
    """A set, or if `takes_zset` also a sorted set. Each member that is read or looked for counts
    as an element."""

    __slots__ = ("_db", "_members", "count", "weight")

    def __init__(self, db: Database, key: bytes, *, takes_zset: bool) -> None:
        db.spend(1, 0)
        record = db.find(key)
        is_zset = takes_zset and record is not None and record.kind == ZSET
        self._db = db
        self._members: Zset | HashRows = (
            Zset(db, key, ZSET, record) if is_zset else HashRows(db, key, SET, record)
        )
        self.count = self._members.count
        self.weight = 1.0

    def scores(self) -> Iterator[tuple[bytes, float]]:
        members = self._members
        if isinstance(members, Zset):
            for entry in members.entries(FIRST, END):
                self._db.spend(1, 0)
                yield entry[SCORE_BYTES:], score_of(entry)
        else:
            for _, row in members.by_digest(b""):
                self._db.spend(1, 0)
                yield split(row)[0], 1.0

    def score(self, member: bytes) -> float | None:
        members = self._members
        if isinstance(members, Zset):
            self._db.spend(1, len(member))
            return members.score(member)
        self._db.spend(0, len(member))
        return None if members.value(member) is None else 1.0


def combine(name: bytes, sources: list[SetOperand], how: bytes = SUM) -> dict[bytes, float]:
    """What the command with this name computes, such as SUNION or ZDIFFSTORE."""
    operation = name[1:].upper().removesuffix(b"STORE")
    if operation == b"DIFF":
        return _difference(sources)
    return _union(sources, how) if operation == b"UNION" else intersection(sources, how)


def intersection(sources: list[SetOperand], how: bytes = SUM, limit: int = 0) -> dict[bytes, float]:
    """Stops at `limit` members, unless that is 0."""
    ordered = _smallest_first(sources)
    first, others = ordered[0], ordered[1:]
    found: dict[bytes, float] = {}
    for member, score in first.scores():
        total = _number(score * first.weight)
        for other in others:
            theirs = other.score(member)
            if theirs is None:
                break
            total = _aggregate(how, total, theirs * other.weight)
        else:
            found[member] = total
            if len(found) == limit:
                break
    return found


def to_limit(text: bytes) -> int:
    return at_least(0, text, "ERR LIMIT can't be negative")


def _union(sources: list[SetOperand], how: bytes) -> dict[bytes, float]:
    found: dict[bytes, float] = {}
    for source in _smallest_first(sources):
        for member, score in source.scores():
            weighted, total = _number(score * source.weight), found.get(member)
            found[member] = weighted if total is None else _aggregate(how, total, weighted)
    return found


def _difference(sources: list[SetOperand]) -> dict[bytes, float]:
    found = dict(sources[0].scores())
    for other in sources[1:]:
        if other.count <= len(found):
            for member, _ in other.scores():
                found.pop(member, None)
        else:
            found = {each: score for each, score in found.items() if other.score(each) is None}
    return found


def _smallest_first(sources: list[SetOperand]) -> list[SetOperand]:
    """Redis adds scores in this order too, which decides how they are rounded."""
    return sorted(sources, key=lambda source: source.count)


def _aggregate(how: bytes, total: float, score: float) -> float:
    if how == SUM:
        return _number(total + score)
    is_better = score < total if how == MIN else score > total
    return score if is_better else total


def _number(score: float) -> float:
    """0 for NaN, which is what an infinity times 0, or plus its opposite, gives."""
    return 0.0 if isnan(score) else score
