"""A sorted set. Each member has two rows:

    m, digest of the member                                   the place of the other row
    s, score, first 400 bytes of the member, digest if longer   the rest of the member

So the rows are in the order of Redis, except long members with equal scores and beginnings, which
are sorted when they are read. A large set also has the rows of `zsets/index`.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.levels import LARGE_REDIS
from cluster.primitives.kv.history_rows import digest_of
from cluster.primitives.kv.retained_versions import ZSET
from cluster.primitives.redis.collection import Collection
from cluster.primitives.redis.replies import TooMuchError
from cluster.primitives.redis.zsets import index as zset_index
from cluster.primitives.redis.zsets.index import RankIndex, root_key
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.redis.database import Database

Entry: TypeAlias = bytes
"""A score in eight bytes, then a member: entries sort as Redis sorts members."""

SCORE_BYTES: Final = 8
FIRST: Final = b""
END: Final = b"\xff" * SCORE_BYTES
"""Sort before and after all entries."""

KEPT_BYTES: Final = SCORE_BYTES + 400
_ENTRY_MEMORY: Final = 128
_ENTRY_COPIES: Final = 4
"""An entry is in the key of its row, which `rows` does not count. Removing it changes two rows."""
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
    (score,) = fields
    return score if is_negative else abs(score)


def after_score(packed: bytes) -> bytes:
    """Sorts after all entries with this score, and not after any higher one."""
    return (int.from_bytes(packed, "big") + 1).to_bytes(SCORE_BYTES, "big")


def open_zset(db: Database, key: bytes) -> Zset:
    return Zset(db, key, ZSET, db.find(key))


class Zset(Collection):
    __slots__ = ("_index", "_may_have_index")

    def __init__(self, db: Database, key: bytes, kind: int, record: Record | None) -> None:
        super().__init__(db, key, kind, record)
        self._index: RankIndex | None = None
        self._may_have_index = self.count >= zset_index.INDEXED_MIN
        """True until the root has been looked for."""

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
        entry = pack_score(score) + member
        place = _place_of(entry, digest)
        self._count_row(place, 1)
        if old is None:
            self.count += 1
            self.nbytes += len(member)
        else:
            self._count_row(old, -1)
            self.delete(b"s" + old)
        self.put(b"s" + place, entry[KEPT_BYTES:], is_new=True)
        self.put(b"m" + digest, place, is_new=old is None)

    def remove(self, entry: Entry) -> None:
        digest = digest_of(entry[SCORE_BYTES:])
        place = _place_of(entry, digest)
        self._count_row(place, -1)
        self.delete(b"s" + place)
        self.delete(b"m" + digest)
        self.count -= 1
        self.nbytes -= len(entry) - SCORE_BYTES

    def save(self) -> None:
        index, db = self._index, self.db
        is_grown = self._saved_count <= zset_index.UNINDEXED_MAX < self.count
        if index is None and is_grown and db.level >= LARGE_REDIS:
            index = RankIndex(db.txn, self._id, None, 0, db)
            index.extend(self.count)
        if index is not None and self._is_changed:
            self._index, self._may_have_index = None, self.count >= zset_index.INDEXED_MIN
            if self._may_have_index:
                index.save(db.writing().txn)
            else:
                index.drop(db.writing().txn)
        super().save()

    def _count_row(self, place: bytes, gained: int) -> None:
        self.db.step()
        index = self._open_index() if self._may_have_index else self._index
        if index is not None:
            index.count(place, gained)

    def _open_index(self) -> RankIndex | None:
        if self._may_have_index:
            self._may_have_index = False
            root = self.db.txn.get(Table.ELEMENTS, root_key(self._id))
            if root is not None:
                self._index = RankIndex(self.db.txn, self._id, root, self.count, self.db)
        return self._index

    def ranks(self) -> RankIndex | None:
        """The index, if there is a complete one."""
        index = self._open_index()
        return index if index is not None and index.is_complete() else None

    def rank_of(self, index: RankIndex, bound: bytes) -> int:
        """The number of entries before `bound`."""
        if bound in (FIRST, END):
            return 0 if bound == FIRST else self.count
        kept = bound[:KEPT_BYTES]
        rank = index.rank_of(kept)
        if len(bound) > KEPT_BYTES:
            for _ in self.entries(kept, bound):
                self.db.spend(1, 0)
                rank += 1
        return rank

    def seek(self, index: RankIndex, rank: int) -> tuple[bytes, int]:
        """Where `entries` must start for the one with this rank, and how many precede it there."""
        place = index.place_at(rank)
        kept = place[:KEPT_BYTES]
        return kept, 0 if place == kept else rank - index.rank_of(kept)

    def entries(self, start: bytes, end: bytes, *, back: bool = False) -> Iterator[Entry]:
        """Those from `start` on and before `end`. The caller accounts for their number."""
        last = end if len(end) <= KEPT_BYTES else end[:KEPT_BYTES] + _LAST_DIGEST
        alike: list[Entry] = []
        for place, rest in self.rows(b"s" + start[:KEPT_BYTES], b"s" + last, back=back):
            kept = place[1 : 1 + KEPT_BYTES]
            self.db.reserved += _ENTRY_MEMORY + _ENTRY_COPIES * len(kept)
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
            rest = self.get(b"s" + place) if len(place) > KEPT_BYTES else b""
            assert rest is not None, (
                "a sorted set member is in the member index but not in the score index"
            )
            self.db.spend(0, len(rest))
            yield name[1:], place[:KEPT_BYTES] + rest


def _place_of(entry: Entry, digest: bytes) -> bytes:
    return entry if len(entry) <= KEPT_BYTES else entry[:KEPT_BYTES] + digest


def _between(entries: list[Entry], start: bytes, end: bytes, back: bool) -> list[Entry]:
    return sorted([entry for entry in entries if start <= entry < end], reverse=back)
