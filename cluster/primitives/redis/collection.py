"""What all collections share: a head under their key, and rows in ELEMENTS behind their id."""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.databases import ID_BYTES
from cluster.primitives.kv.retained_versions import CHUNKED, HASH, LIST, SET, STREAM, STRING, ZSET
from cluster.primitives.redis.replies import WRONG_TYPE, CommandError
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.redis.database import Database

TYPE_NAMES: Final = {
    0: b"string",
    STRING: b"string",
    CHUNKED: b"string",
    ZSET: b"zset",
    HASH: b"hash",
    SET: b"set",
    LIST: b"list",
    STREAM: b"stream",
}

_HEAD: Final = Struct("<8sQQ")  # id, elements, bytes of the elements
HEAD_BYTES: Final = 24
_pack_head: Final = _HEAD.pack
_unpack_head: Final = _HEAD.unpack_from
_ELEMENTS: Final = Table.ELEMENTS


def begin_with(db: Database, key: bytes, kind: int, row: tuple[bytes, bytes], extra: bytes) -> None:
    """Gives a missing key a collection of one element, which `row` has with its place."""
    place, element = row
    context = db.writing()
    its_id = context.new_id().to_bytes(ID_BYTES, "big")
    full = its_id + place
    context.txn.insert(_ELEMENTS, full, seal(full, element))
    head: bytes = _pack_head(its_id, 1, len(element))
    db.put(key, head + extra, 0, kind, gained=1)


def end_with(db: Database, key: bytes, head: bytes, place: bytes) -> bytes:
    """Deletes a collection that has a single row, at `place`, and returns its value."""
    full = head[:ID_BYTES] + place
    row = db.txn.get(_ELEMENTS, full)
    assert row is not None, "the collection has no row at this position"
    element = unseal(_ELEMENTS, full, row)
    db.spend(1, len(element))
    db.writing().txn.delete(_ELEMENTS, full)
    db.delete(key, with_elements=False)
    return element


class Collection:
    """An empty collection has no key. A *place* is the key of a row without the id.

    Whoever changes rows keeps `count` and `nbytes` true, and calls `save`.
    """

    __slots__ = (
        "_id",
        "_is_changed",
        "_saved_count",
        "count",
        "db",
        "expires_at_ms",
        "extra",
        "key",
        "kind",
        "nbytes",
    )

    def __init__(self, db: Database, key: bytes, kind: int, record: Record | None) -> None:
        """Without a `record`, it is a new one that replaces whatever the key holds."""
        if record is not None and record.kind != kind:
            raise CommandError(WRONG_TYPE)
        packed = b"" if record is None else record.head
        head: tuple[bytes, int, int] = _unpack_head(packed) if packed else (b"", 0, 0)
        self.db = db
        self.key = key
        self.kind = kind
        self._id = head[0]
        self.count = self._saved_count = head[1]
        self.nbytes = head[2]
        self.extra = packed[HEAD_BYTES:]
        """The rest of the head, for what only this kind needs."""
        self.expires_at_ms = 0 if record is None else record.expires_at_ms
        self._is_changed = False

    def get(self, place: bytes) -> bytes | None:
        key = self._id + place
        row = self.db.txn.get(_ELEMENTS, key) if self._id else None
        return None if row is None else unseal(_ELEMENTS, key, row)

    def rows(
        self, first: bytes, last: bytes, *, back: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Places from `first` to `last`, both included, with their values."""
        if not self._id:
            return
        low, high, txn = self._id + first, self._id + last, self.db.txn
        for key, row in txn.scan_back(_ELEMENTS, high) if back else txn.scan(_ELEMENTS, low):
            if key < low if back else key > high:
                return
            self.db.spend(0, len(row))
            yield key[ID_BYTES:], unseal(_ELEMENTS, key, row)

    def put(self, place: bytes, value: bytes, *, is_new: bool) -> None:
        context = self.db.writing()
        if not self._id:
            self._id = context.new_id().to_bytes(ID_BYTES, "big")
        key = self._id + place
        if is_new:
            context.txn.insert(_ELEMENTS, key, seal(key, value))
        else:
            context.txn.put(_ELEMENTS, key, seal(key, value))
        self._is_changed = True

    def delete(self, place: bytes) -> None:
        self.db.writing().txn.delete(_ELEMENTS, self._id + place)
        self._is_changed = True

    def save(self) -> None:
        """Gives the key a new version, if a row has changed."""
        if self._is_changed and self.count:
            head: bytes = _pack_head(self._id, self.count, self.nbytes)
            gained, self._saved_count = self.count - self._saved_count, self.count
            self.db.put_head(self.key, head + self.extra, self.expires_at_ms, self.kind, gained)
        elif self._is_changed:
            self.db.delete(self.key, with_elements=False)

    def copy_to(self, key: bytes) -> None:
        self.db.spend(self.count, 0)
        self.db.spend_on_copies(self.count * (2 if self.kind == ZSET else 1), self.nbytes)
        copy = Collection(self.db, key, self.kind, None)
        copy.count, copy.nbytes, copy.expires_at_ms = self.count, self.nbytes, self.expires_at_ms
        copy.extra = self.extra
        for place, value in list(self.rows(b"", b"\xff")):
            self.db.step()
            copy.put(place, value, is_new=True)
        copy.save()
