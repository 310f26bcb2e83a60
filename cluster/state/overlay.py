"""Changes kept in memory above an unchanged state.

A transaction uses an overlay to make all its changes or none. A replica uses one that lives longer,
so that rows which change often are rarely written to the store.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from typing import TYPE_CHECKING, Final, Protocol, cast

from cluster.state.checksum import seal
from cluster.state.fields import ROW_KEY_AT
from cluster.state.packing import pack
from cluster.state.store import KEY_BYTES_MAX, Table, WriteTransaction
from cluster.state.yield_points import NO_YIELD_POINTS, PART, YieldPoints, sort_yielding

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from cluster.state.store import ReadTransaction

_ROW_BYTES: Final = 160
"""Approximate memory of a change beside its key and value."""

_UNSCANNED_MAX: Final = 16_384
"""After this many changes without a scan, the sorted key list is dropped: sorting again is cheaper
than maintaining it."""

MANY_ROWS = 8 * PART
"""A table with more changed rows than this is sorted with yield points."""
_WRITTEN_ROWS: Final = 256

_DRAFTED: Final = bytes(768)
"""The placeholder value of a row that is not encoded yet; it has about that row's size in
memory."""

_UNCHANGED: Final = bytes(2)
"""Stands in for the value of a key that has no change; only its identity counts."""

_TABLES: Final = list(Table)
_bisect_left: Final = bisect_left
_insort: Final = insort


class DeferredRowInserts(Protocol):
    """A buffer of new rows, such as a queue's leases, that are encoded and inserted only when a
    read or a flush needs them. Most are deleted before that, which saves the work."""

    __slots__ = ()

    def write(self, txn: WriteTransaction) -> None:
        """Encodes the buffered rows, inserts them into `txn`, and empties the buffer."""
        ...


class _TableChanges:
    """The changes of one table."""

    __slots__ = (
        "drafts",
        "gap_end",
        "gap_start",
        "keys",
        "late",
        "new",
        "old",
        "skips",
        "skips_back",
        "unscanned",
    )

    def __init__(self) -> None:
        self.old: dict[bytes, bytes | None] = {}
        """Written rows that may exist in the underlying state; None marks a deletion. Keys are
        never removed, because scans cache runs of overridden keys (`skips`) to jump over them."""
        self.new: dict[bytes, bytes] = {}
        """Newly inserted rows. Invariant: each key is absent from the underlying state, or already
        has a tombstone in this overlay. So deleting such a row needs no new tombstone."""
        self.drafts: dict[bytes, tuple[object, ...]] = {}
        """The field values of the rows that are encoded lazily, by key. `old` holds the placeholder
        `_DRAFTED` for each."""
        self.late: list[DeferredRowInserts] | None = None
        """Buffers of new rows whose insertion is deferred until a read or flush could miss them.
        Most are deleted before then, which saves the work; see `Overlay.insert_later`."""
        self.keys: list[bytes] | None = None
        """The sorted keys of all inserted or updated rows that are not deleted; None until a scan
        needs them."""
        self.unscanned = 0
        """The cost of maintaining the sorted key list since a scan last used it: the number of
        updates, weighted by the list's length."""
        self.skips: dict[bytes, bytes | None] = {}
        """Maps a changed key of the underlying state to the next unchanged key, or to None at the
        end. It lets scans skip deleted rows, which a queue has at its front."""
        self.skips_back: dict[bytes, bytes | None] = {}
        self.gap_start: bytes | None = None
        self.gap_end: tuple[bytes, bytes] | None = None
        """The cached result of the last seek in the underlying store: the first (key, value) at or
        after the sought key, `gap_start`, that the overlay has not changed; None if there is none.
        So scans of short-lived rows do not read the store each time."""

    def sorted_keys(self, yield_points: YieldPoints) -> list[bytes]:
        self.unscanned = 0
        keys = self.keys
        if keys is None:
            keys = self.keys = self.list_keys(yield_points)
        return keys

    def list_keys(self, yield_points: YieldPoints) -> list[bytes]:
        keys = [key for key, value in self.old.items() if value is not None]
        keys.extend(self.new)
        if len(keys) > MANY_ROWS:
            return sort_yielding(keys, yield_points)
        keys.sort()
        return keys

    def value_of(self, key: bytes) -> bytes:
        value = self.new.get(key) if self.new else None
        if value is None:
            value = self.old[key]
        assert value is not None, "the sorted key index refers to a deleted row"
        return seal(key, pack(self.drafts[key])) if value is _DRAFTED else value

    def values_of(self, keys: list[bytes]) -> list[bytes]:
        if self.drafts or (self.new and self.old):
            return [self.value_of(key) for key in keys]
        rows = self.new or cast("dict[bytes, bytes]", self.old)
        return [rows[key] for key in keys]

    def add_key(self, key: bytes) -> None:
        keys = self._keys_to_update()
        if keys is None:
            return
        if keys and key < keys[-1]:
            _insort(keys, key)
        else:
            keys.append(key)

    def remove_key(self, key: bytes) -> None:
        keys = self._keys_to_update()
        if keys is not None:
            keys.pop(0 if keys[0] == key else _bisect_left(keys, key))

    def _keys_to_update(self) -> list[bytes] | None:
        if self.keys is not None:
            # Each change moves half of the list, which counts once that is long.
            self.unscanned += 1 + (len(self.keys) >> 16)
            if self.unscanned > _UNSCANNED_MAX:
                self.keys = None
        return self.keys


class Overlay(WriteTransaction):
    """A `WriteTransaction` that keeps its writes in memory; reads see them above `below`.

    `below` must not change meanwhile, since the changes are only valid for that state.
    """

    __slots__ = ("_below", "_tables", "_yield_points", "long_keys", "nbytes")

    def __init__(self, below: ReadTransaction, yield_points: YieldPoints = NO_YIELD_POINTS) -> None:
        self._yield_points = yield_points
        self.begin_anew(below)

    def begin_anew(self, below: ReadTransaction) -> None:
        """Empties the overlay, and makes `below` its underlying state."""
        self._below = below
        self.nbytes = 0
        """Approximate memory taken by the changes."""
        self._tables: list[_TableChanges | None] = [None] * len(_TABLES)
        """The changes by table number; None for a table that was not touched."""
        self.long_keys: set[bytes] = set()
        """The changed user keys that are so long that they span several rows, none of which has the
        whole key. Usage accounting needs them to measure the change in size."""

    @property
    def below(self) -> ReadTransaction:
        return self._below

    def count_rows(self, tables: Iterable[Table]) -> int:
        """Approximate number of written and deleted rows."""
        found = [self._changes_of(table) for table in tables]
        return sum([len(each.old) + len(each.new) for each in found if each is not None])

    def freeze(self) -> Overlay:
        """Moves the changes into a read-only overlay, which it returns, and continues empty on top
        of it."""
        self.write_late()
        frozen = Overlay(self._below, self._yield_points)
        frozen._tables, frozen.long_keys, frozen.nbytes = self._tables, self.long_keys, self.nbytes
        self.begin_anew(frozen)
        return frozen

    def changed(self, table: Table) -> list[bytes]:
        """The keys of the written and deleted rows of a table. Rows that are still buffered for a
        lazy insert (`insert_later`) are not included."""
        changes = self._changes_of(table)
        if changes is None:
            return []
        return list(changes.old) + [key for key in changes.new if key not in changes.old]

    def copy(self, yield_points: YieldPoints = NO_YIELD_POINTS) -> Overlay:
        """A copy of the overlay that later writes do not affect."""
        below = self._below
        if isinstance(below, Overlay):
            below = below.copy(yield_points)
        copy = Overlay(below, yield_points)
        for number, changes in enumerate(self._tables):
            if changes is not None:
                self._write_late(changes)
                copied = copy._change(number)
                copied.old, copied.new = changes.old.copy(), changes.new.copy()
                copied.drafts = changes.drafts.copy()
        return copy

    def above(self, below: ReadTransaction) -> Overlay:
        """Returns a read-only view of this overlay's changes on top of another base, `below`. The
        two bases may differ only in rows that the overlay overrides. The overlay must hold no row
        written with `insert`, which assumes that the base lacks the key."""
        shared = Overlay(below)
        shared._tables = self._tables
        return shared

    def get(self, table: Table, key: bytes) -> bytes | None:
        number: int = table
        changes = self._tables[number]
        if changes is not None:
            value = changes.new.get(key) if changes.new else None
            if value is not None:
                return value
            if changes.late is not None and self._lacks(table, changes, key):
                self._write_late(changes)
                return changes.new.get(key)
            if key in changes.old:
                value = changes.old[key]
                return changes.value_of(key) if value is _DRAFTED else value
        return self._below.get(table, key)

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        changes = self._changes_of(table)
        if changes is None:
            return self._below.scan(table, start)
        self._write_late(changes)
        keys = changes.sorted_keys(self._yield_points)
        at = 0 if not keys or start <= keys[0] else _bisect_left(keys, start)
        return self._forwards(table, changes, start, keys, at)

    def scan_back(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        changes = self._changes_of(table)
        if changes is None:
            return self._below.scan_back(table, start)
        self._write_late(changes)
        return self._backwards(table, changes, start, changes.sorted_keys(self._yield_points))

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        assert 0 < len(key) <= KEY_BYTES_MAX, f"invalid {table.name} key length: {len(key)} bytes"
        number: int = table
        changes = self._tables[number] or self._change(number)
        old = changes.old
        if changes.new and key in changes.new:
            self.nbytes += len(value) - len(changes.new[key])
            changes.new[key] = value
            return
        before = old.get(key, _UNCHANGED)
        old[key] = value
        if before is _UNCHANGED:
            self.nbytes += len(key) + len(value) + _ROW_BYTES
        elif before is None:
            self.nbytes += len(value)
        else:
            self.nbytes += len(value) - len(before)
            return
        if changes.keys is not None:
            changes.add_key(key)

    def insert(self, table: Table, key: bytes, value: bytes) -> None:
        assert 0 < len(key) <= KEY_BYTES_MAX, f"invalid {table.name} key length: {len(key)} bytes"
        number: int = table
        changes = self._tables[number] or self._change(number)
        changes.new[key] = value
        self.nbytes += len(key) + len(value) + _ROW_BYTES
        if changes.keys is not None:
            changes.add_key(key)

    def draft(self, table: Table, key: bytes, fields: tuple[object, ...]) -> None:
        """Puts a small value as a tuple of fields, which is encoded (msgpack with a checksum) only
        when its bytes are needed. The fields must be as `unpack` would return them, and the row
        must not have been added to this overlay with `insert`."""
        changes = self._change(table)
        assert key not in changes.new, (
            "a newly inserted row cannot be replaced by a row whose encoding is deferred"
        )
        self.put(table, key, _DRAFTED)
        changes.drafts[key] = fields

    def drafted(self, table: Table, key: bytes) -> tuple[object, ...] | None:
        """The field values of a row that this overlay holds unencoded (see `draft`); None for other
        rows."""
        changes = self._changes_of(table)
        if changes is None or changes.old.get(key) is not _DRAFTED:
            return None
        return changes.drafts[key]

    def insert_later(self, rows: DeferredRowInserts, tables: tuple[Table, ...]) -> None:
        """Registers a buffer of new rows that are inserted into `tables` lazily. They are written
        before their absence could be observed: at a scan, a `get` that misses, a copy or
        `write_to`. Only the code that buffers them may change or delete such a row without reading
        it first."""
        for table in tables:
            changes = self._change(table)
            if changes.late is None:
                changes.late = [rows]
            elif rows not in changes.late:
                changes.late.append(rows)

    def write_late(self) -> None:
        """Inserts all rows that were buffered for a lazy insert (`insert_later`) into the overlay
        now."""
        for changes in self._tables:
            if changes is not None:
                self._write_late(changes)

    def put_all(self, table: Table, rows: Iterable[tuple[bytes, bytes]]) -> None:
        for key, value in rows:
            self.put(table, key, value)

    def delete(self, table: Table, key: bytes) -> bool:
        changes = self._change(table)
        value = changes.new.get(key)
        if value is not None:
            del changes.new[key]
            self.nbytes -= len(key) + len(value) + _ROW_BYTES
            changes.remove_key(key)
            return True
        old = changes.old
        if key in old:
            value = old[key]
            if value is None:
                return False
            self.nbytes -= len(value)
            changes.remove_key(key)
            if value is _DRAFTED:
                del changes.drafts[key]
        else:
            if self._below.get(table, key) is None:
                return False
            self.nbytes += len(key) + _ROW_BYTES
        old[key] = None
        return True

    def delete_known(self, table: Table, key: bytes) -> None:
        """Deletes a row that is known to exist, without reading the underlying state."""
        changes = self._change(table)
        if key in changes.new or key in changes.old:
            self.delete(table, key)
        else:
            changes.old[key] = None
            self.nbytes += len(key) + _ROW_BYTES

    def write_to(self, txn: WriteTransaction, yield_points: YieldPoints = NO_YIELD_POINTS) -> None:
        """Applies the changes to `txn`. Raises `StoreFull`."""
        for full in self.long_keys:
            note_long_key(txn, full)
        for number, changes in enumerate(self._tables):
            if changes is None:
                continue
            table = _TABLES[number]
            self._write_late(changes)
            for key, value in changes.old.items():
                if value is None:
                    yield_points.step()
                    txn.delete(table, key)
            keys = changes.keys or changes.list_keys(yield_points)
            for at in range(0, len(keys), _WRITTEN_ROWS):
                some = keys[at : at + _WRITTEN_ROWS]
                txn.put_all(table, zip(some, changes.values_of(some), strict=True))
                yield_points.step(len(some))

    def write_rows(self, txn: WriteTransaction, table: Table, keys: list[bytes]) -> None:
        """Applies the changes of `keys`, a subset of `changed(table)`, to `txn`."""
        changes = self._change(table)
        new, old = changes.new, changes.old
        written: list[bytes] = []
        for key in keys:
            if (new and key in new) or old[key] is not None:
                written.append(key)
            else:
                txn.delete(table, key)
        txn.put_all(table, zip(written, changes.values_of(written), strict=True))

    def changed_keys(self) -> list[tuple[Table, bytes]]:
        self.write_late()
        found: list[tuple[Table, bytes]] = []
        for number, changes in enumerate(self._tables):
            if changes is not None:
                found += [(_TABLES[number], key) for key in [*changes.old, *changes.new]]
        return found

    def release(self, yield_points: YieldPoints) -> None:
        """Frees the overlay's changes row by row, yielding to the event loop in between. This
        leaves the overlay inconsistent, so the caller must then reset it with `begin_anew`."""
        for changes in self._tables:
            if changes is not None:
                changes.keys = None
                while changes.new:
                    changes.new.popitem()
                    yield_points.step()
                while changes.old:
                    changes.old.popitem()
                    yield_points.step()

    def move_to(self, below: ReadTransaction) -> None:
        """Switches the overlay to another underlying transaction, which must show the same
        state."""
        self._below = below

    def lowest(self) -> Overlay:
        """The overlay that lies directly on the store: the read-only overlay under this one (see
        `freeze`), or else this one."""
        below = self._below
        return below if isinstance(below, Overlay) else self

    def _changes_of(self, table: int) -> _TableChanges | None:
        """The changes of a table, if any. It takes an `int`, with which compiled code indexes a
        list faster than with a `Table`."""
        return self._tables[table]

    def _change(self, table: int) -> _TableChanges:
        changes = self._tables[table]
        if changes is None:
            changes = self._tables[table] = _TableChanges()
        return changes

    def _lacks(self, table: Table, changes: _TableChanges, key: bytes) -> bool:
        return (changes.old[key] if key in changes.old else self._below.get(table, key)) is None

    def _write_late(self, changes: _TableChanges) -> None:
        late = changes.late
        if late is not None:
            changes.late = None
            for rows in late:
                rows.write(self)

    def _forwards(
        self, table: Table, changes: _TableChanges, start: bytes, keys: list[bytes], at: int
    ) -> Iterator[tuple[bytes, bytes]]:
        row = changes.gap_end
        unchanged: Iterator[tuple[bytes, bytes]] | None = None
        if (
            changes.gap_start is None
            or start < changes.gap_start
            or (row is not None and (row[ROW_KEY_AT] < start or row[ROW_KEY_AT] in changes.old))
        ):
            unchanged = self._unchanged(table, changes, start, 1)
            row = next(unchanged, None)
            changes.gap_start, changes.gap_end = start, row
        while row is not None:
            while at < len(keys) and keys[at] < row[ROW_KEY_AT]:
                yield keys[at], changes.value_of(keys[at])
                at += 1
            yield row
            if unchanged is None:
                unchanged = self._unchanged(table, changes, row[ROW_KEY_AT] + b"\x00", 1)
            row = next(unchanged, None)
        while at < len(keys):
            yield keys[at], changes.value_of(keys[at])
            at += 1

    def _backwards(
        self, table: Table, changes: _TableChanges, start: bytes, keys: list[bytes]
    ) -> Iterator[tuple[bytes, bytes]]:
        at = bisect_right(keys, start) - 1
        for row in self._unchanged(table, changes, start, -1):
            while at >= 0 and keys[at] > row[ROW_KEY_AT]:
                yield keys[at], changes.value_of(keys[at])
                at -= 1
            yield row
        while at >= 0:
            yield keys[at], changes.value_of(keys[at])
            at -= 1

    def _unchanged(
        self, table: Table, changes: _TableChanges, start: bytes, step: int
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yields the underlying store's rows that this overlay has neither overwritten nor deleted,
        from the key `start` on; backwards if `step` is -1."""
        old, skips = changes.old, changes.skips if step > 0 else changes.skips_back
        run: list[bytes] = []  # the changed keys since the last unchanged one
        at: bytes | None = start
        while at is not None:
            begin, at = at, None
            below = self._below
            for row in below.scan(table, begin) if step > 0 else below.scan_back(table, begin):
                key = row[ROW_KEY_AT]
                if key not in old:
                    while run:
                        skips[run.pop()] = key
                    yield row
                    continue
                run.append(key)
                if len(run) > PART:
                    self._yield_points.step()
                if key in skips:
                    at = skips[key]
                    break
        while run:
            skips[run.pop()] = None


def delete_known(txn: WriteTransaction, table: Table, key: bytes) -> None:
    """Deletes a row that the caller knows to exist, which spares an overlay a read of the store."""
    if isinstance(txn, Overlay):
        txn.delete_known(table, key)
    else:
        txn.delete(table, key)


def note_long_key(txn: WriteTransaction, full: bytes) -> None:
    """Records, for usage accounting, a change to a key that is too long for LMDB and so spans
    several rows. Does nothing unless `txn` is an overlay."""
    if isinstance(txn, Overlay) and full not in txn.long_keys:
        txn.long_keys.add(full)
        txn.nbytes += len(full)
