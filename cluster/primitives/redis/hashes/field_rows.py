"""A hash, or a set, which is a hash with empty values. Each field has one row:

m, digest of the field        length of the field, field, value
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.history_rows import digest_of
from cluster.primitives.kv.retained_versions import HASH, SET
from cluster.primitives.redis.collection import Collection
from cluster.primitives.redis.limits import WRITE_COST

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from cluster.primitives.redis.database import Database

_LENGTH_BYTES: Final = 4
_END: Final = b"n"


def open_hash(db: Database, key: bytes) -> HashRows:
    return HashRows(db, key, HASH, db.find(key))


def open_set(db: Database, key: bytes) -> HashRows:
    return HashRows(db, key, SET, db.find(key))


def split(row: bytes) -> tuple[bytes, bytes]:
    """The field and the value."""
    end = _LENGTH_BYTES + int.from_bytes(row[:_LENGTH_BYTES], "little")
    return row[_LENGTH_BYTES:end], row[end:]


def _row_of(field: bytes, value: bytes) -> bytes:
    return len(field).to_bytes(_LENGTH_BYTES, "little") + field + value


class HashRows(Collection):
    """`nbytes` counts fields and values. Changes meet their limits before the first write, and the
    caller calls `save` after them."""

    __slots__ = ()

    def value(self, field: bytes) -> bytes | None:
        row = self._row(b"m" + digest_of(field))
        return None if row is None else row[_LENGTH_BYTES + len(field) :]

    def store(self, values: dict[bytes, bytes]) -> int:
        """Sets fields, and returns how many are new. A set is not changed by a member it has."""
        changes: list[tuple[bytes, bytes, int]] = []
        for field, value in values.items():
            place = b"m" + digest_of(field)
            old = self._row(place)
            if old is None or self.kind == HASH:
                row = _row_of(field, value)
                self.db.spend(0, WRITE_COST * len(row))
                changes.append((place, row, 0 if old is None else len(old)))
        before = self.count
        changes.reverse()
        while changes:  # The new rows reuse their memory.
            place, row, old_bytes = changes.pop()
            self.put(place, row, is_new=not old_bytes)
            self.nbytes += len(row) - (old_bytes or _LENGTH_BYTES)
            if not old_bytes:
                self.count += 1
        return self.count - before

    def remove(self, fields: Sequence[bytes]) -> int:
        """Returns how many were there."""
        sizes: dict[bytes, int] = {}
        for field in fields:
            row = self._row(b"m" + digest_of(field))
            if row is not None:
                sizes[field] = len(row) - _LENGTH_BYTES
        for field, size in sizes.items():
            self.take_out(field, size)
        return len(sizes)

    def take_out(self, field: bytes, nbytes: int) -> None:
        """Removes a field that was just read, and has so many bytes with its value."""
        self.delete(b"m" + digest_of(field))
        self.count -= 1
        self.nbytes -= nbytes

    def replace(self, values: dict[bytes, bytes]) -> None:
        """Saves this new collection, with fields that were read before, in place of its key."""
        self.count = len(values)
        self.nbytes = sum(map(len, values)) + sum(map(len, values.values()))
        self.db.spend_on_copies(self.count, self.nbytes)
        self.db.delete(self.key)
        for field, value in values.items():
            self.put(b"m" + digest_of(field), _row_of(field, value), is_new=True)
        self.save()

    def items(self) -> list[tuple[bytes, bytes]]:
        """All fields with their values."""
        self.db.spend(self.count, 0)
        return [split(row) for _, row in self.rows(b"m", _END)]

    def by_digest(self, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Digests from `start` on, with rows for `split`. The caller accounts for their number."""
        for place, row in self.rows(b"m" + start, _END):
            yield place[1:], row

    def _row(self, place: bytes) -> bytes | None:
        row = self.get(place)
        self.db.spend(1, 0 if row is None else len(row))
        return row
