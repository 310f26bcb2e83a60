"""Commands that combine sorted sets, or sets."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.levels import SCRIPTS
from cluster.primitives.kv.retained_versions import ZSET
from cluster.primitives.redis.command import NO_KEYS, Command, counted_keys
from cluster.primitives.redis.numbers import to_float, to_int
from cluster.primitives.redis.replies import SYNTAX, CommandError, integer
from cluster.primitives.redis.sets.algebra import (
    MAX,
    MIN,
    SUM,
    SetOperand,
    combine,
    intersection,
    to_limit,
)
from cluster.primitives.redis.zsets.ranges import reply_of
from cluster.primitives.redis.zsets.rows import SCORE_BYTES, Zset, pack_score

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database


class _CombineArguments:
    """The keys, whose number is word `at`, and the options after them."""

    __slots__ = ("how", "limit", "sources", "with_scores")

    def __init__(self, db: Database, words: Words, at: int) -> None:
        name, count = words[0].lower().decode(), to_int(words[at])
        if count < 1:
            raise CommandError(f"ERR at least 1 input key is needed for '{name}' command")
        if at + count >= len(words):
            raise CommandError(SYNTAX)
        keys = words[at + 1 : at + 1 + count]
        self.sources = [SetOperand(db, key, takes_zset=True) for key in keys]
        self.how = SUM
        self.limit = 0
        self.with_scores = False
        at += 1 + count
        while at < len(words):
            at += self._take_option(name, words[at].upper(), words, at + 1)

    def _take_option(self, name: str, option: bytes, words: Words, at: int) -> int:
        """Its arguments begin at `at`. Returns the number of its words."""
        counts, left = name == "zintercard", len(words) - at
        aggregates = not counts and not name.startswith("zdiff")
        if option == b"WEIGHTS" and aggregates and left >= len(self.sources):
            for place, source in enumerate(self.sources):
                source.weight = to_float(words[at + place], "ERR weight value is not a float")
            return 1 + len(self.sources)
        if option == b"AGGREGATE" and aggregates and left and words[at].upper() in (SUM, MIN, MAX):
            self.how = words[at].upper()
            return 2
        if option == b"WITHSCORES" and not counts and not name.endswith("store"):
            self.with_scores = True
            return 1
        if option == b"LIMIT" and counts and left:
            self.limit = to_limit(words[at])
            return 2
        raise CommandError(SYNTAX)


def _combine(db: Database, words: Words) -> bytes:
    request = _CombineArguments(db, words, 1)
    scores = combine(words[0], request.sources, request.how)
    entries: list[bytes] = []
    for member, score in scores.items():
        db.step()
        entries.append(pack_score(score) + member)
    entries.sort()
    return reply_of(db, entries, with_scores=request.with_scores, resp3=db.resp3)


def _store(db: Database, words: Words) -> bytes:
    request = _CombineArguments(db, words, 2)
    scores = combine(words[0], request.sources, request.how)
    db.spend_on_copies(2 * len(scores), SCORE_BYTES * len(scores) + sum(map(len, scores)))
    db.delete(words[1])
    target = Zset(db, words[1], ZSET, None)
    for member, score in scores.items():
        target.add(member, score, None)
    target.save()
    return integer(len(scores))


def _zintercard(db: Database, words: Words) -> bytes:
    request = _CombineArguments(db, words, 1)
    return integer(len(intersection(request.sources, limit=request.limit)))


_read: Final = partial(Command, level=SCRIPTS, keys=NO_KEYS, find_keys=counted_keys(1))
_write: Final = partial(Command, level=SCRIPTS, find_keys=counted_keys(2, target=True))
_R: Final = "readonly"
_KEYS: Final = "numkeys key [key ...]"
_WEIGHTED: Final = f"{_KEYS} [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX]"
ZSET_ALGEBRA: Final[list[Command]] = [
    _read(f"ZINTER {_WEIGHTED} [WITHSCORES]", -3, _R, _combine, "Returns an intersection."),
    _read(f"ZUNION {_WEIGHTED} [WITHSCORES]", -3, _R, _combine, "Returns a union."),
    _read(f"ZDIFF {_KEYS} [WITHSCORES]", -3, _R, _combine, "Returns a difference."),
    _read(
        f"ZINTERCARD {_KEYS} [LIMIT limit]",
        -3,
        _R,
        _zintercard,
        "Counts the members of an intersection.",
    ),
    _write(f"ZINTERSTORE target {_WEIGHTED}", -4, "write", _store, "Stores an intersection."),
    _write(f"ZUNIONSTORE target {_WEIGHTED}", -4, "write", _store, "Stores a union."),
    _write(f"ZDIFFSTORE target {_KEYS}", -4, "write", _store, "Stores a difference."),
]
