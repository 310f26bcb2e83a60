"""Commands that change a sorted set."""

from __future__ import annotations

from math import isnan
from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS
from cluster.primitives.kv.history_rows import digest_of
from cluster.primitives.kv.retained_versions import ZSET
from cluster.primitives.redis.command import TWO_KEYS, Command
from cluster.primitives.redis.numbers import to_float, to_int
from cluster.primitives.redis.replies import SYNTAX, CommandError, array, bulk, double, integer
from cluster.primitives.redis.zsets.ranges import Range, by_rank, parse_range, reply_of
from cluster.primitives.redis.zsets.reads import score_reply
from cluster.primitives.redis.zsets.rows import SCORE_BYTES, Zset, open_zset, pack_score, score_of

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.zsets.rows import Entry

_NX: Final = 1
_XX: Final = 2
_GT: Final = 4
_LT: Final = 8
_CH: Final = 16
_INCR: Final = 32
_OPTIONS: Final = {b"NX": _NX, b"XX": _XX, b"GT": _GT, b"LT": _LT, b"CH": _CH, b"INCR": _INCR}
_NINE: Final = 57
_NOT_POSITIVE: Final = "ERR value is out of range, must be positive"
TRIM_MAX: Final = 4096
_COPIED_BYTES_MAX: Final = 16 << 20
"""A trim of more members than the first may instead copy the others, up to so many bytes."""


def _zadd(db: Database, words: Words, options: int = 0) -> bytes:
    first = 2
    while first < len(words) and _is_option(words[first]):
        options |= _OPTIONS[words[first].upper()]
        first += 1
    _check_options(options, len(words) - first)
    db.spend((len(words) - first) // 2, 0)
    scores: list[float] = []
    for at in range(first, len(words), 2):
        db.step()
        scores.append(to_float(words[at]))
    zset = open_zset(db, words[1])
    counted = 0
    last: float | None = None
    for at, score in enumerate(scores):
        member = words[first + 2 * at + 1]
        db.step()
        digest = digest_of(member)
        place = zset.place(digest)
        old = None if place is None else score_of(place)
        last = _new_score(options, old, score)
        if last is not None and last != old:
            zset.move(member, digest, last, place)
            if old is None or options & _CH:
                counted += 1
    zset.save()
    return score_reply(db, last) if options & _INCR else integer(counted)


def _is_option(word: bytes) -> bool:
    return len(word) > 0 and word[0] > _NINE and word.upper() in _OPTIONS


def _check_options(options: int, words: int) -> None:
    if words % 2 or not words:
        raise CommandError(SYNTAX)
    if options & _NX and options & _XX:
        raise CommandError("ERR XX and NX options at the same time are not compatible")
    if options & (_NX | _GT | _LT) not in (0, _NX, _GT, _LT):
        raise CommandError("ERR GT, LT, and/or NX options at the same time are not compatible")
    if options & _INCR and words > 2:
        raise CommandError("ERR INCR option supports a single increment-element pair")


def _new_score(options: int, old: float | None, score: float) -> float | None:
    """None if a condition does not hold."""
    if old is None:
        return None if options & _XX else score
    if options & _NX:
        return None
    if options & _INCR:
        score += old
        if isnan(score):
            raise CommandError("ERR resulting score is not a number (NaN)")
    return None if (options & _GT and score <= old) or (options & _LT and score >= old) else score


def _zincrby(db: Database, words: Words) -> bytes:
    return _zadd(db, words, _INCR)


def _zrem(db: Database, words: Words) -> bytes:
    zset = open_zset(db, words[1])
    db.spend(len(words) - 2, 0)
    before = zset.count
    for member in words[2:]:
        db.step()
        score = zset.score(member)
        if score is not None:
            zset.remove(pack_score(score) + member)
    zset.save()
    return integer(before - zset.count)


def _zremrange(db: Database, words: Words) -> bytes:
    wanted = Range(words[0].upper().removeprefix(b"ZREMRANGE"), words[2], words[3])
    zset = open_zset(db, words[1])
    before = zset.count
    kept = _few_kept(zset, wanted) if before > TRIM_MAX and db.level >= LARGE_REDIS else None
    if kept is None:
        _remove(zset, wanted.read(zset))
        return integer(before - zset.count)
    if kept:  # The old rows become garbage.
        _spend_on(db, kept)
        _fill(db, words[1], kept, zset.expires_at_ms)
    else:
        db.delete(words[1])
    return integer(before - len(kept))


def _few_kept(zset: Zset, removed: Range) -> list[Entry] | None:
    """What a trim leaves, if copying that is cheaper than removing the rest."""
    span = removed.span(zset)
    if span is None:
        return None
    first, last = span
    count = last - first + 1
    if count <= max(TRIM_MAX, 2 * (zset.count - count)):
        return None
    kept = by_rank(zset, 0, first - 1, back=False) if first else []
    kept += by_rank(zset, last + 1, -1, back=False)
    return kept if sum(map(len, kept)) <= _COPIED_BYTES_MAX else None


def _zpop(db: Database, words: Words) -> bytes:
    if len(words) > 3:
        raise CommandError(SYNTAX)
    count = to_int(words[2], _NOT_POSITIVE) if len(words) == 3 else 1
    if count < 0:
        raise CommandError(_NOT_POSITIVE)
    zset = open_zset(db, words[1])
    entries = by_rank(zset, 0, count - 1, back=words[0].upper() == b"ZPOPMAX") if count else []
    if len(words) == 2 and entries:
        reply = array([bulk(entries[0][SCORE_BYTES:]), double(score_of(entries[0]), db.resp3)])
    else:
        reply = reply_of(db, entries, with_scores=True, resp3=db.resp3)
    _remove(zset, entries)
    return reply


def _remove(zset: Zset, entries: list[Entry]) -> None:
    for entry in entries:
        zset.remove(entry)
    zset.save()


def _zrangestore(db: Database, words: Words) -> bytes:
    wanted = parse_range(words[3:], b"", back=False, stores=True)
    entries = wanted.read(open_zset(db, words[2]))
    _spend_on(db, entries)
    db.delete(words[1])
    _fill(db, words[1], entries, 0)
    return integer(len(entries))


def _spend_on(db: Database, written: list[Entry]) -> None:
    db.spend_on_copies(2 * len(written), sum(map(len, written)))


def _fill(db: Database, key: bytes, entries: list[Entry], expires_at_ms: int) -> None:
    target = Zset(db, key, ZSET, None)
    target.expires_at_ms = expires_at_ms
    for entry in entries:
        target.add(entry[SCORE_BYTES:], score_of(entry), None)
    target.save()


_ZADD: Final = "ZADD key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]"
_STORE: Final = "ZRANGESTORE target source min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]"
ZSET_WRITES: Final = [
    Command(_ZADD, -4, "write", _zadd, "Adds members, or sets their scores."),
    Command("ZINCRBY key increment member", 4, "write", _zincrby, "Adds to a score."),
    Command("ZREM key member [member ...]", -3, "write", _zrem, "Removes members."),
    Command("ZREMRANGEBYRANK key start stop", 4, "write", _zremrange, "Removes a range of ranks."),
    Command("ZREMRANGEBYSCORE key min max", 4, "write", _zremrange, "Removes a range of scores."),
    Command("ZREMRANGEBYLEX key min max", 4, "write", _zremrange, "Removes a range of members."),
    Command("ZPOPMIN key [count]", -2, "write", _zpop, "Pops the lowest-scored members."),
    Command("ZPOPMAX key [count]", -2, "write", _zpop, "Pops the highest-scored members."),
    Command(_STORE, -5, "write", _zrangestore, "Stores a range under a key.", keys=TWO_KEYS),
]
