"""Named objects with a record of their own: queues, streams, groups.

Their records are stored in the keyspace, under keys that begin with NUL, which no namespace does.
So names may be as long as keys, and are sorted. Records change often (counts, the last sequence
number), so they are kept decoded in memory, and changed ones are written before anything but a
command reads the state.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Generic, Protocol, TypeVar

from cluster.primitives.kv import keyspace
from cluster.primitives.kv.keyspace import Record
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from cluster.state.store import ReadTransaction, WriteTransaction

CACHED_MAX = 4096
"""Maximum unchanged decoded records, so that memory does not grow with the number of names."""


class Storable(Protocol):
    """A record that can be stored: `decode(encode())` returns an equal one."""

    def encode(self) -> bytes: ...


T = TypeVar("T", bound=Storable)


class ObjectTable(Generic[T]):
    """The records of one kind, by full key (see `object_key`).

    After changing a record in place, call `changed`.
    """

    __slots__ = ("_cache", "_changed", "_decode")

    def __init__(self, decode: Callable[[bytes], T]) -> None:
        self._decode = decode
        self._cache: dict[bytes, T] = {}
        self._changed: dict[bytes, T] = {}

    def load(self) -> None:
        """Clears the cache: the store has the current records."""
        self._cache.clear()
        self._changed.clear()

    def get(self, txn: ReadTransaction, full: bytes) -> T | None:
        """The record of a full key. Raises `CorruptState`."""
        found = self._cache.get(full)
        if found is None:
            found = read_object(txn, full, self._decode)
            if found is not None:
                self._remember(full, found)
        return found

    def create(self, txn: WriteTransaction, full: bytes, record: T) -> None:
        """Creates or replaces a record.

        It is written at once: a long name allocates ids in the keyspace, which must not depend on
        how entries are grouped.
        """
        keyspace.put(txn, full, Record(0, 0, record.encode()))
        self._changed.pop(full, None)
        self._remember(full, record)

    def changed(self, full: bytes, record: T) -> None:
        """Marks `record` as changed in place; `flush` writes it."""
        self._cache[full] = record
        self._changed[full] = record

    def delete(self, txn: WriteTransaction, full: bytes) -> None:
        """Deletes a record."""
        self._cache.pop(full, None)
        self._changed.pop(full, None)
        keyspace.delete(txn, full)

    def forget(self, txn: ReadTransaction, prefix: bytes) -> None:
        """Drops cached records that begin with `prefix`, since their rows are being deleted as
        garbage. It walks those rows or the cache, whichever is shorter."""
        most = len(self._cache)
        names = [full for full, _ in islice(keyspace.scan(txn, prefix, b""), most)]
        if len(names) == most:
            names = [full for full in self._cache if full.startswith(prefix)]
        for full in names:
            self._cache.pop(full, None)
            self._changed.pop(full, None)

    def flush(self, txn: WriteTransaction) -> None:
        """Writes changed records: before a scan over names, and in `Context.flush`."""
        for full, record in self._changed.items():
            keyspace.put(txn, full, Record(0, 0, record.encode()))
        self._changed.clear()

    def _remember(self, full: bytes, record: T) -> None:
        if len(self._cache) - len(self._changed) >= CACHED_MAX:
            self._cache = dict(self._changed)
        self._cache[full] = record


def object_key(kind: bytes, namespace: bytes, name: bytes) -> bytes:
    """The full key of a named object's record. `kind` is one byte."""
    return b"\x00" + kind + namespace + b"\x00" + name


def read_object(txn: ReadTransaction, full: bytes, decode: Callable[[bytes], T]) -> T | None:
    """The stored record. Raises `CorruptState`."""
    stored = keyspace.get(txn, full)
    return None if stored is None else decode(stored.value)


def scan_objects(
    txn: ReadTransaction, prefix: bytes, after: bytes, decode: Callable[[bytes], T]
) -> Iterator[tuple[bytes, T]]:
    """Full keys that start with `prefix` and sort after `after`, with their records, in order."""
    for full, stored in keyspace.scan(txn, prefix, after):
        yield full, decode(stored.value)


def name_id(txn: WriteTransaction, number: int, full: bytes) -> None:
    """Stores the full key that belongs to an id, for timers, which have no space for names."""
    key = _id_key(number)
    txn.put(Table.META, key, seal(key, full))


def name_of_id(txn: ReadTransaction, number: int) -> bytes | None:
    """The full key that belongs to an id; None for a deleted one. Raises `CorruptState`."""
    key = _id_key(number)
    row = txn.get(Table.META, key)
    return None if row is None else unseal(Table.META, key, row)


def forget_id(txn: WriteTransaction, number: int) -> None:
    """Deletes the row that maps an id to its name."""
    txn.delete(Table.META, _id_key(number))


def _id_key(number: int) -> bytes:
    return b"id" + number.to_bytes(8, "big")
