"""The patterns of BY and GET in SORT, which name keys that only the elements reveal."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.primitives.kv.chunks import is_collection
from cluster.primitives.kv.retained_versions import HASH
from cluster.primitives.redis.command import mistake_in_key
from cluster.primitives.redis.hashes.field_rows import HashRows
from cluster.primitives.redis.replies import CommandError, shown
from flo.wire.routing import routing_part

if TYPE_CHECKING:
    from cluster.primitives.redis.database import Database


class KeyPattern:
    """`#` is the element itself. Else the element replaces the first `*` in the name of a string,
    or in that of a hash if `->` and a field follow. `key` is the one that is sorted."""

    __slots__ = ("_after", "_before", "_db", "_field", "_is_element", "_star")

    def __init__(self, db: Database, pattern: bytes, key: bytes) -> None:
        self._db = db
        self._is_element = pattern == b"#"
        self._before, self._star, rest = pattern.partition(b"*")
        name, _, self._field = rest.partition(b"->")
        self._after = name if self._field else rest
        if self._star and not db.is_tagged and _tag_of(self._before) != routing_part(key):
            raise CommandError(
                f"CROSSSLOT the keys of the pattern '{shown(pattern)}' may live in other"
                " partitions: put the sorted key's tag before the *, as in SORT {a}ids BY"
                " {a}weight:*, or use a numbered database"
            )

    def value(self, element: bytes) -> bytes | None:
        """None for what is missing or has another type."""
        db = self._db
        db.spend(1, len(element) + len(self._before) + len(self._after) + len(self._field))
        if not self._star:
            return element if self._is_element else None
        key = self._before + element + self._after
        is_possible = mistake_in_key(key, db.namespace, db.is_tagged) is None
        record = db.find(key) if is_possible else None
        if record is None:
            return None
        if not self._field:
            return None if is_collection(record) else db.whole(record).value
        return HashRows(db, key, HASH, record).value(self._field) if record.kind == HASH else None


def _tag_of(beginning: bytes) -> bytes | None:
    """The tag of all keys that begin so, if that is certain."""
    tag, closing, _ = beginning.partition(b"{")[2].partition(b"}")
    return tag if tag and closing else None
