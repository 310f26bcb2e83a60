"""A sorted set. Each member has two rows:

    m, digest of the member                                   the place of the other row
    s, score, first 400 bytes of the member, digest if longer   the rest of the member

So the rows are in the order of Redis, except long members with equal scores and beginnings, which
are sorted when they are read.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.primitives.kv.kept import ZSET
from cluster.primitives.kv.past import digest_of
from cluster.primitives.redis.collection import Collection
from cluster.primitives.redis.replies import TooMuchError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.redis.database import Database

Entry: TypeAlias = bytes
"""A score in eight bytes, then a member: entries sort as Redis sorts members."""

SCORE_BYTES: Final = 8
FIRST: Final = b""
END: Final = b"\xff" * SCORE_BYTES
"""Sort before and after all entries."""

_KEPT_BYTES: Final = SCORE_BYTES + 400
_LAST_DIGEST: Final = b"\xff" * 16
_DOUBLE: Final = Struct(">d")
_pack_double: Final = _DOUBLE.pack
_unpack_double: Final = _DOUBLE.unpack_from
_INVERTED: Final = bytes(range(255, -1, -1))


def pack_score(score: float) -> bytes:
    """Bytes in the order of the numbers."""
    packed: bytes = _pack_double(score if score < 0 else -abs(score))
    return packed.translate(_INVERTED) if score < 0 else packed


def score_of(entry: Entry) -> float:
    is_negative = entry[0] < 128
    packed = entry[:SCORE_BYTES].translate(_INVERTED) if is_negative else entry
    fields: tuple[float] = _unpack_double(packed)
    return fields[0] if is_negative else abs(fields[0])


def after_score(packed: bytes) -> bytes:
    """Sorts after all entries with this score, and not after any higher one."""
    return (int.from_bytes(packed, "big") + 1).to_bytes(SCORE_BYTES, "big")


def open_zset(db: Database, key: bytes) -> Zset:
    return Zset(db, key, ZSET, db.find(key))


class Zset(Collection):
    __slots__ = ()

    def score(self, member: bytes) -> float | None:
        place = self.place(digest_of(member))
        return None if place is None else score_of(place)

    def place(self, digest: bytes) -> bytes | None:
        """Of the member with this digest; it begins with the score."""
        return self.get(b"m" + digest)

    def add(self, member: bytes, score: float, old: float | None) -> None:
        """`old` is the member's present score."""
        digest = digest_of(member)
        place = None if old is None else _place_of(pack_score(old) + member, digest)
        self.move(member, digest, score, place)

    def move(self, member: bytes, digest: bytes, score: float, old: bytes | None) -> None:
        """As `add`, for a caller that has the member's digest and its present `place`."""
        if old is None:
            self.count += 1
            self.nbytes += len(member)
        else:
            self.delete(b"s" + old)
        entry = pack_score(score) + member
        place = _place_of(entry, digest)
        self.put(b"s" + place, entry[_KEPT_BYTES:], is_new=True)
        self.put(b"m" + digest, place, is_new=old is None)

    def remove(self, entry: Entry) -> None:
        digest = digest_of(entry[SCORE_BYTES:])
        self.delete(b"s" + _place_of(entry, digest))
        self.delete(b"m" + digest)
        self.count -= 1
        self.nbytes -= len(entry) - SCORE_BYTES

    def entries(self, start: bytes, end: bytes, *, back: bool = False) -> Iterator[Entry]:
        """Those from `start` on and before `end`. The caller accounts for their number."""
        last = end if len(end) <= _KEPT_BYTES else end[:_KEPT_BYTES] + _LAST_DIGEST
        alike: list[Entry] = []
        for place, rest in self.rows(b"s" + start[:_KEPT_BYTES], b"s" + last, back=back):
            kept = place[1 : 1 + _KEPT_BYTES]
            if alike and not (rest and alike[0].startswith(kept)):
                yield from _between(alike, start, end, back)
                alike = []
            if rest:
                alike.append(kept + rest)
                self.db.spend(0, len(kept))
                if len(alike) > self.db.limits.elements:
                    raise TooMuchError(self.db.limits.too_many)
            elif start <= kept < end:
                yield kept
        yield from _between(alike, start, end, back)

    def by_digest(self, start: bytes) -> Iterator[tuple[bytes, Entry]]:
        """Digests from `start` on, with their entries: an order that no change of a score moves."""
        for name, place in self.rows(b"m" + start, b"m" + _LAST_DIGEST):
            rest = self.get(b"s" + place) if len(place) > _KEPT_BYTES else b""
            assert rest is not None, "every member has both rows"
            self.db.spend(0, len(rest))
            yield name[1:], place[:_KEPT_BYTES] + rest


def _place_of(entry: Entry, digest: bytes) -> bytes:
    return entry if len(entry) <= _KEPT_BYTES else entry[:_KEPT_BYTES] + digest


def _between(entries: list[Entry], start: bytes, end: bytes, back: bool) -> list[Entry]:
    return sorted([entry for entry in entries if start <= entry < end], reverse=back)
