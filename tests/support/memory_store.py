"""An in-memory store with LMDB's transaction semantics, for tests and simulation."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from concurrent.futures import Future
from contextlib import contextmanager
from hashlib import blake2b
from heapq import merge
from io import BytesIO
from typing import TYPE_CHECKING, cast

from cluster.state.errors import StoreFull
from cluster.state.packing import pack, unpack
from cluster.state.store import KEY_BYTES_MAX, Table

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator


class _Rows:
    """One table: its values, and its sorted keys."""

    __slots__ = ("keys", "values")

    def __init__(self, values: dict[bytes, bytes], keys: list[bytes]) -> None:
        self.values = values
        self.keys = keys

    def copy(self) -> _Rows:
        return _Rows(self.values.copy(), self.keys.copy())

    def scan(self, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        for position in range(bisect_left(self.keys, start), len(self.keys)):
            key = self.keys[position]
            yield key, self.values[key]

    def scan_back(self, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        for position in reversed(range(bisect_right(self.keys, start))):
            key = self.keys[position]
            yield key, self.values[key]

    def change(self, key: bytes, value: bytes | None) -> None:
        if value is not None:
            if key not in self.values:
                insort(self.keys, key)
            self.values[key] = value
        elif self.values.pop(key, None) is not None:
            del self.keys[bisect_left(self.keys, key)]


class MemoryReadTransaction:
    """Reads one committed state."""

    __slots__ = ("_tables",)

    def __init__(self, tables: list[_Rows]) -> None:
        self._tables = tables

    def get(self, table: Table, key: bytes) -> bytes | None:
        return self._tables[table].values.get(key)

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._tables[table].scan(start)

    def scan_back(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._tables[table].scan_back(start)


class MemoryWriteTransaction:
    """Collects changes above a committed state; None marks a deleted key."""

    __slots__ = ("_tables", "changes")

    def __init__(self, tables: list[_Rows]) -> None:
        self._tables = tables
        self.changes: list[dict[bytes, bytes | None]] = [{} for _ in Table]

    def get(self, table: Table, key: bytes) -> bytes | None:
        changes = self.changes[table]
        return changes[key] if key in changes else self._tables[table].values.get(key)

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        changes = self.changes[table]
        changed = sorted(
            (key, value) for key, value in changes.items() if value is not None and key >= start
        )
        kept = (row for row in self._tables[table].scan(start) if row[0] not in changes)
        return merge(changed, kept)

    def scan_back(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        changes = self.changes[table]
        changed = sorted(
            (key, value) for key, value in changes.items() if value is not None and key <= start
        )
        kept = (row for row in self._tables[table].scan_back(start) if row[0] not in changes)
        return merge(reversed(changed), kept, reverse=True)

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        assert 0 < len(key) <= KEY_BYTES_MAX, f"{table.name} key of {len(key)} bytes"
        self.changes[table][key] = value

    def insert(self, table: Table, key: bytes, value: bytes) -> None:
        assert self.get(table, key) is None, f"{table.name} {key.hex()} is there already"
        self.put(table, key, value)

    def put_all(self, table: Table, rows: Iterable[tuple[bytes, bytes]]) -> None:
        for key, value in rows:
            self.put(table, key, value)

    def delete(self, table: Table, key: bytes) -> bool:
        existed = self.get(table, key) is not None
        self.changes[table][key] = None
        return existed


class MemoryCheckpoints:
    """See `cluster.storage.checkpoints.Checkpoints`."""

    def __init__(self, store: MemoryStore) -> None:
        self._store = store
        self.index = self.written_bytes = 0
        self.durable: tuple[int, bytes] | None = None
        self.errors: list[Exception] = []
        """What the next ones raise."""

    def begin(self, index: int) -> Callable[[], None]:
        pinned, self.written_bytes = (index, self._store.dump()), 0

        def write() -> None:
            if self.errors:
                raise self.errors.pop()
            self.durable = pinned

        return write

    def end(self, *, is_durable: bool) -> None:
        if is_durable:
            assert self.durable is not None
            self.index = self.durable[0]


class MemoryPin:
    """See `cluster.storage.pinned_snapshot.PinnedState`."""

    def __init__(self, content: bytes) -> None:
        self.is_closed = False
        self._copy = BytesIO(content)
        self.read = self._copy.read

    def measure(self) -> Future[tuple[int, bytes]]:
        content = self._copy.getvalue()
        measured: Future[tuple[int, bytes]] = Future()
        measured.set_result((len(content), blake2b(content, digest_size=16).digest()))
        return measured

    def read_ahead(self, count: int) -> Future[bytes]:
        ahead: Future[bytes] = Future()
        ahead.set_result(self._copy.read(count))
        return ahead

    def rewind(self) -> None:
        self._copy.seek(0)

    def close(self) -> None:
        self.is_closed = True
        self._copy.close()


class MemoryStore:
    """A `Store` in memory.

    To simulate a process crash, keep it; for a machine crash, create a new one, or take
    `rolled_back`. While `full` is set, each commit raises `StoreFull`.
    """

    def __init__(self) -> None:
        self.full = False
        self.is_complete = True
        self._tables = [_Rows({}, []) for _ in Table]
        self._readers = 0
        self.checkpoints = MemoryCheckpoints(self)

    def pin(self) -> MemoryPin:
        return MemoryPin(self.dump())

    def rolled_back(self) -> MemoryStore:
        """What a start finds of its checkpoint; an empty store without one."""
        if self.checkpoints.durable is None:
            return MemoryStore()
        index, content = self.checkpoints.durable
        store = MemoryStore.from_dump(content)
        store.checkpoints.index, store.checkpoints.durable = index, (index, content)
        return store

    @contextmanager
    def read(self) -> Generator[MemoryReadTransaction]:
        self._readers += 1
        try:
            yield MemoryReadTransaction(self._tables)
        finally:
            self._readers -= 1

    @contextmanager
    def write(self) -> Generator[MemoryWriteTransaction]:
        transaction = MemoryWriteTransaction(self._tables)
        yield transaction
        if self.full:
            raise StoreFull("the memory store is set to be full")
        self._commit(transaction.changes)

    def close(self) -> None:
        assert self._readers == 0, "a read transaction is still open"

    def dump(self) -> bytes:
        """All content, for `from_dump`."""
        tables = [list(rows.scan(b"")) for rows in self._tables]
        return pack(tables)

    @classmethod
    def from_dump(cls, data: bytes) -> MemoryStore:
        """Creates a store from the result of `dump`."""
        store = cls()
        tables = cast("tuple[tuple[tuple[bytes, bytes], ...], ...]", unpack(data))
        for rows, content in zip(store._tables, tables, strict=True):
            for key, value in content:
                rows.change(key, value)
        return store

    def _commit(self, changes: list[dict[bytes, bytes | None]]) -> None:
        if self._readers:  # open readers keep the old tables
            self._tables = [rows.copy() for rows in self._tables]
        for rows, changed in zip(self._tables, changes, strict=True):
            for key, value in changed.items():
                rows.change(key, value)
