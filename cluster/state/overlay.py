"""Changes kept in memory above an unchanged state.

A transaction uses an overlay to make all its changes or none. A replica uses one that lives longer,
so that rows which change often are rarely written to the store.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from operator import itemgetter
from typing import TYPE_CHECKING, Final

from cluster.state.store import KEY_BYTES_MAX, Table, WriteTransaction

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from cluster.state.store import ReadTransaction

_ROW_BYTES: Final = 160
"""Approximate memory of a change beside its key and value."""

_UNSCANNED_MAX: Final = 16_384
"""After so many changes without a scan, sorting anew is cheaper than keeping the order."""

_TABLES: Final = list(Table)

_Changes = dict[bytes, bytes | None]


class Overlay(WriteTransaction):
    """A `WriteTransaction` that keeps its writes in memory; reads see them above `below`.

    `below` must not change meanwhile, since the changes are only valid for that state.
    """

    __slots__ = ("_below", "_changes", "_keys", "_new", "_skips", "_unscanned", "nbytes")

    def __init__(self, below: ReadTransaction) -> None:
        self.begin_anew(below)

    def begin_anew(self, below: ReadTransaction) -> None:
        """Drops all changes and reads from `below`."""
        self._below = below
        self.nbytes = 0
        """Approximate memory taken by the changes."""
        self._changes: list[_Changes] = [{} for _ in _TABLES]
        self._new: list[dict[bytes, bytes]] = [{} for _ in _TABLES]
        """Inserted rows, whose keys do not exist in `below` unless deleted here first. If they are
        deleted again, no trace is left."""
        self._keys: list[list[bytes] | None] = [None] * len(_TABLES)
        """Sorted keys of all rows here; created by the first scan of a table."""
        self._unscanned = 0
        """Changes of these lists since the last scan."""
        self._skips: dict[tuple[Table, int], dict[bytes, bytes | None]] = {}
        """Runs of changed keys in `below`, by table and direction: from each key to the next
        unchanged one, or None at the end. They let scans skip deleted rows, which a queue has at
        its front."""

    def copy(self) -> ReadTransaction:
        """The same content, which later changes of this one do not reach."""
        copy = Overlay(self._below)
        # A thousand partitions copy at once, and most tables have no changes.
        no_changes, no_new = copy._changes[0], copy._new[0]
        copy._changes = [each.copy() if each else no_changes for each in self._changes]
        copy._new = [each.copy() if each else no_new for each in self._new]
        return copy

    def get(self, table: Table, key: bytes) -> bytes | None:
        new = self._new[table]
        if new and key in new:
            return new[key]
        changes = self._changes[table]
        return changes[key] if key in changes else self._below.get(table, key)

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        if not self._changes[table] and not self._new[table]:
            return self._below.scan(table, start)
        keys = self._sorted_keys(table)
        at = bisect_left(keys, start)
        if at == len(keys):
            return self._unchanged(table, start, 1)
        return self._merged(table, start, keys, at, 1)

    def scan_back(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        keys = self._sorted_keys(table)
        return self._merged(table, start, keys, bisect_right(keys, start) - 1, -1)

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        assert 0 < len(key) <= KEY_BYTES_MAX, f"{table.name} key of {len(key)} bytes"
        changes: dict[bytes, bytes | None] | dict[bytes, bytes] = self._new[table]
        if key not in changes:
            changes = self._changes[table]
        old = changes.get(key)
        if old is not None:
            self.nbytes += len(value) - len(old)
        else:
            self.nbytes += len(value)
            if key not in changes:
                self.nbytes += len(key) + _ROW_BYTES
            keys = self._keys_to_update(table)
            if keys is not None:
                insort(keys, key)
        changes[key] = value

    def insert(self, table: Table, key: bytes, value: bytes) -> None:
        assert 0 < len(key) <= KEY_BYTES_MAX, f"{table.name} key of {len(key)} bytes"
        self._new[table][key] = value
        self.nbytes += len(key) + len(value) + _ROW_BYTES
        keys = self._keys_to_update(table)
        if keys is not None:
            insort(keys, key)

    def put_all(self, table: Table, rows: Iterable[tuple[bytes, bytes]]) -> None:
        for key, value in rows:
            self.put(table, key, value)

    def delete(self, table: Table, key: bytes) -> bool:
        new = self._new[table]
        if key in new:
            self.nbytes -= len(key) + len(new.pop(key)) + _ROW_BYTES
            self._forget_place(table, key)
            return True
        changes = self._changes[table]
        if key in changes:
            old = changes[key]
            if old is None:
                return False
            self.nbytes -= len(old)
            self._forget_place(table, key)
        else:
            if self._below.get(table, key) is None:
                return False
            self.nbytes += len(key) + _ROW_BYTES
        changes[key] = None
        return True

    def write_to(self, txn: WriteTransaction) -> None:
        """Applies the changes to `txn`. Raises `StoreFull`."""
        for table in _TABLES:
            if not self._new[table] and not self._changes[table]:
                continue
            rows = list(self._new[table].items())
            for key, value in self._changes[table].items():
                if value is None:
                    txn.delete(table, key)
                else:
                    rows.append((key, value))
            if rows:
                rows.sort(key=itemgetter(0))
                txn.put_all(table, rows)

    def move_to(self, below: ReadTransaction) -> None:
        """Reads from another transaction, which must show the same state."""
        self._below = below

    def _sorted_keys(self, table: Table) -> list[bytes]:
        self._unscanned = 0
        keys = self._keys[table]
        if keys is None:
            keys = [key for key, value in self._changes[table].items() if value is not None]
            keys += self._new[table]
            keys.sort()
            self._keys[table] = keys
        return keys

    def _keys_to_update(self, table: Table) -> list[bytes] | None:
        keys = self._keys[table]
        if keys is not None:
            self._unscanned += 1
            if self._unscanned > _UNSCANNED_MAX:
                keys = self._keys[table] = None
        return keys

    def _forget_place(self, table: Table, key: bytes) -> None:
        keys = self._keys_to_update(table)
        if keys is not None:
            del keys[bisect_left(keys, key)]

    def _merged(
        self, table: Table, start: bytes, keys: list[bytes], at: int, step: int
    ) -> Iterator[tuple[bytes, bytes]]:
        changes, new = self._changes[table], self._new[table]
        unchanged = self._unchanged(table, start, step)
        row = next(unchanged, None)
        while 0 <= at < len(keys):
            key = keys[at]
            while row is not None and (row[0] < key if step > 0 else row[0] > key):
                yield row
                row = next(unchanged, None)
            value = new[key] if key in new else changes[key]
            assert value is not None, "the keys in order are of rows that are there"
            yield key, value
            at += step
        while row is not None:
            yield row
            row = next(unchanged, None)

    def _unchanged(self, table: Table, start: bytes, step: int) -> Iterator[tuple[bytes, bytes]]:
        """Unchanged rows of `below`, beginning with `start`; backwards if `step` is -1."""
        changes, skips = self._changes[table], self._skips.setdefault((table, step), {})
        run: list[bytes] = []  # the changed keys since the last unchanged one
        at: bytes | None = start
        while at is not None:
            begin, at = at, None
            below = self._below
            for row in below.scan(table, begin) if step > 0 else below.scan_back(table, begin):
                key = row[0]
                if key not in changes:
                    while run:
                        skips[run.pop()] = key
                    yield row
                    continue
                run.append(key)
                if key in skips:
                    at = skips[key]
                    break
        while run:
            skips[run.pop()] = None
