"""Commands that read a sorted set."""

from __future__ import annotations

from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.command import Command
from cluster.primitives.redis.keys.listing import ScanOptions, to_cursor
from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.paging import is_small, page, start_of
from cluster.primitives.redis.replies import (
    EMPTY_ARRAY,
    SYNTAX,
    CommandError,
    array,
    bulk,
    double,
    integer,
    null,
    null_array,
    wrong_arity,
)
from cluster.primitives.redis.zsets.ranges import (
    BY_LEX,
    BY_RANK,
    BY_SCORE,
    Range,
    by_rank,
    count_between,
    parse_range,
    reply_of,
)
from cluster.primitives.redis.zsets.rows import FIRST, SCORE_BYTES, open_zset, pack_score

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.zsets.rows import Entry, Zset

_KINDS: Final = {
    b"ZRANGE": (b"", False),
    b"ZREVRANGE": (BY_RANK, True),
    b"ZRANGEBYSCORE": (BY_SCORE, False),
    b"ZREVRANGEBYSCORE": (BY_SCORE, True),
    b"ZRANGEBYLEX": (BY_LEX, False),
    b"ZREVRANGEBYLEX": (BY_LEX, True),
}
_SAMPLE: Final = 8


def _zcard(db: Database, words: Words) -> bytes:
    return integer(open_zset(db, words[1]).count)


def _zscore(db: Database, words: Words) -> bytes:
    return score_reply(db, open_zset(db, words[1]).score(words[2]))


def _zmscore(db: Database, words: Words) -> bytes:
    zset = open_zset(db, words[1])
    db.spend(len(words) - 2, 0)
    scores: list[bytes] = []
    for member in words[2:]:
        db.step()
        scores.append(score_reply(db, zset.score(member)))
    return array(scores)


def score_reply(db: Database, score: float | None) -> bytes:
    return null(db.resp3) if score is None else double(score, db.resp3)


def _zcount(db: Database, words: Words) -> bytes:
    wanted = Range(BY_SCORE if words[0].upper() == b"ZCOUNT" else BY_LEX, words[2], words[3])
    return integer(wanted.count(open_zset(db, words[1])))


def _zrank(db: Database, words: Words) -> bytes:
    name, with_score = words[0].lower().decode(), len(words) == 4
    if len(words) > 4:
        raise CommandError(wrong_arity(name))
    if with_score and words[3].upper() != b"WITHSCORE":
        raise CommandError(SYNTAX)
    zset = open_zset(db, words[1])
    score = zset.score(words[2])
    if score is None:
        return null_array(db.resp3) if with_score else null(db.resp3)
    before = count_between(zset, FIRST, pack_score(score) + words[2])
    rank = integer(before if name == "zrank" else zset.count - 1 - before)
    return array([rank, double(score, db.resp3)]) if with_score else rank


def _zrange(db: Database, words: Words) -> bytes:
    by, back = _KINDS[words[0].upper()]
    wanted = parse_range(words[2:], by, back=back)
    entries = wanted.read(open_zset(db, words[1]))
    return reply_of(db, entries, with_scores=wanted.with_scores, resp3=db.resp3)


def _zscan(db: Database, words: Words) -> bytes:
    cursor = to_cursor(words[2])
    zset = open_zset(db, words[1])
    if not zset.count:
        return array([bulk(b"0"), EMPTY_ARRAY])
    options = ScanOptions(words[3:], has_type=False)
    pattern = db.pattern(options.glob)
    if is_small(zset):
        entries, cursor = by_rank(zset, 0, -1, back=False), 0
    else:
        start = start_of(cursor)
        entries, cursor = page(db, zset.by_digest(start), start, options.count, pattern)
    found = [entry for entry in entries if db.matches(pattern, entry[SCORE_BYTES:])]
    return array([bulk(b"%d" % cursor), reply_of(db, found, with_scores=True, resp3=False)])


def _zrandmember(db: Database, words: Words) -> bytes:
    count = to_int(words[2]) if len(words) > 2 else 1
    if len(words) > 4 or (len(words) == 4 and words[3].upper() != b"WITHSCORES"):
        raise CommandError(SYNTAX)
    zset = open_zset(db, words[1])
    entries = _draw(zset, min(count, zset.count)) if zset.count else []
    if len(words) == 2:
        return bulk(entries[0][SCORE_BYTES:]) if entries else null(db.resp3)
    return reply_of(db, entries, with_scores=len(words) == 4, resp3=db.resp3)


def _draw(zset: Zset, count: int) -> list[Entry]:
    """Draws from the members that follow a random digest; a negative `count` allows repeats."""
    wanted, rng = abs(count), zset.db.rng()
    size = zset.count if is_small(zset) else min(zset.count, wanted + _SAMPLE)
    zset.db.spend(max(wanted, size), 0)
    start = int(rng.random() * 2**48).to_bytes(6, "big")
    pool = [entry for _, entry in islice(chain(zset.by_digest(start), zset.by_digest(b"")), size)]
    draws: list[float] = []
    for _ in range(wanted if count < 0 else size):
        zset.db.step()
        draws.append(rng.random())
    if count < 0:
        return [pool[int(draw * size)] for draw in draws]
    return [entry for _, entry in sorted(zip(draws, pool, strict=True))[:wanted]]


_R: Final = "readonly"
_LIMIT: Final = "[LIMIT offset count]"
_BOTH: Final = f"[WITHSCORES] {_LIMIT}"
_ZRANGE: Final = f"ZRANGE key start stop [BYSCORE|BYLEX] [REV] {_BOTH}"
ZSET_READS: Final = [
    Command("ZCARD key", 2, _R, _zcard, "Counts the members."),
    Command("ZSCORE key member", 3, _R, _zscore, "Returns a score."),
    Command("ZMSCORE key member [member ...]", -3, _R, _zmscore, "Returns several scores."),
    Command("ZCOUNT key min max", 4, _R, _zcount, "Counts the members between two scores."),
    Command("ZLEXCOUNT key min max", 4, _R, _zcount, "Counts the members in a lexical range."),
    Command("ZRANK key member [WITHSCORE]", -3, _R, _zrank, "Returns a rank."),
    Command("ZREVRANK key member [WITHSCORE]", -3, _R, _zrank, "Returns a rank from the top."),
    Command(_ZRANGE, -4, _R, _zrange, "Reads a range of members."),
    Command(
        "ZREVRANGE key start stop [WITHSCORES]",
        -4,
        _R,
        _zrange,
        "Returns a rank range, descending.",
    ),
    Command(
        f"ZRANGEBYSCORE key min max {_BOTH}", -4, _R, _zrange, "Returns a score range, ascending."
    ),
    Command(
        f"ZREVRANGEBYSCORE key max min {_BOTH}",
        -4,
        _R,
        _zrange,
        "Returns a score range, descending.",
    ),
    Command(
        f"ZRANGEBYLEX key min max {_LIMIT}", -4, _R, _zrange, "Returns a lexical range, ascending."
    ),
    Command(
        f"ZREVRANGEBYLEX key max min {_LIMIT}",
        -4,
        _R,
        _zrange,
        "Returns a lexical range, descending.",
    ),
    Command(
        "ZSCAN key cursor [MATCH pattern] [COUNT count]",
        -3,
        _R,
        _zscan,
        "Iterates over the elements with a cursor.",
    ),
    Command("ZRANDMEMBER key [count] [WITHSCORES]", -2, _R, _zrandmember, "Draws members."),
]
