"""Reads and writes one LMDB table, and detects corrupt keys that misdirect a B-tree search.

A search ends between two adjacent rows. If both match their checksums and the key sorts between
them, the key does not exist, and that is where it belongs. If a corrupt leaf key misdirected the
search, one of those rows fails its checksum. If a corrupt branch key did, the wanted key does not
sort between them.
"""

from __future__ import annotations

from itertools import islice
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.state.checksum import corrupt, is_sealed
from cluster.state.fields import ROW_KEY_AT
from cluster.state.store import PIECE_BYTES, Table
from cluster.storage.lmdb_trees import END
from cluster.storage.long_rows import LongRowVerifier
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    import lmdb

    from cluster.state.errors import CorruptState
    from cluster.state.store import ReadTransaction

LARGE_BYTES: Final = 16 << 10
_LARGE_ROWS_MAX: Final = 4096
_RUN_ROWS: Final = 3
"""The minimum number of adjacent new rows for a bulk insert; fewer are faster one by one."""
_unpack_crc: Final = Struct("<I").unpack_from


class DamagedRange(NamedTuple):
    """The keys from `low` up to `high` (exclusive) around a damaged page, which LMDB must not
    read."""

    table: Table
    low: bytes
    high: bytes
    why: str


class VerificationState:
    """The verification caches and known damaged ranges that all transactions of a store share."""

    def __init__(self) -> None:
        self.long_rows = LongRowVerifier()
        self.large: list[set[bytes]] = [set() for _ in Table]
        """Keys with a large value that has matched its checksum, by table."""
        self.damaged: list[DamagedRange] = []


class VerifiedTable:
    """Checksum-verified access to one table in the transaction `txn`. All methods raise
    `CorruptState`."""

    def __init__(
        self,
        table: Table,
        txn: ReadTransaction,
        new_cursor: Callable[[], lmdb.Cursor[bytes]],
        known: VerificationState,
    ) -> None:
        self._table = table
        self._is_kv = table == Table.KV
        self._is_long = table == Table.LONG
        self._txn = txn
        self._new_cursor = new_cursor
        self._cursor = new_cursor()
        self._long_rows = known.long_rows
        self._large = known.large[table]
        self._damaged = [each for each in known.damaged if each.table == table]
        self._low = self._high = b""
        """`_low` and `_high` are the exclusive bounds of the key range that was last verified to
        contain no row."""

    def get(self, key: bytes) -> bytes | None:
        if self._damaged:
            self._avoid_damage(key)
        value: bytes | None = self._cursor.get(key)
        if value is None:
            if not self._low < key < self._high:
                self._verify_gap(self._cursor, key, is_filled=False)
        elif not self._is_kv or len(key) == PIECE_BYTES:  # `keyspace` verifies each record.
            self._verify(key, value, key)
        return value

    def scan(self, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        if self._damaged:
            self._avoid_damage(start)
        cursor, last = self._new_cursor(), b""
        is_placed = cursor.set_range(start)
        if not is_placed or cursor.key() != start:
            if cursor.prev() if is_placed else cursor.last():
                last = self._neighbour(cursor, start, -1)
                is_placed = cursor.next()
            else:
                is_placed = cursor.first()
        if is_placed:
            rows: Iterator[tuple[bytes, bytes]] = cursor.iternext()
            for key, value in rows:
                if key <= last or key < start:
                    raise self._disorder(key)
                self._verify_scanned(key, value, start, 1)
                last = key
                yield key, value

    def scan_back(self, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        if self._damaged:
            self._avoid_damage(start)
        cursor, last = self._new_cursor(), start + b"\x00"
        is_placed = cursor.set_range(last)
        if is_placed:
            self._neighbour(cursor, start, 1)
        if cursor.prev() if is_placed else cursor.last():
            rows: Iterator[tuple[bytes, bytes]] = cursor.iterprev()
            for key, value in rows:
                if key >= last:
                    raise self._disorder(key)
                self._verify_scanned(key, value, start, -1)
                last = key
                yield key, value

    def put_all(self, rows: list[tuple[bytes, bytes]]) -> None:
        """Writes rows, and verifies the rows that they replace or adjoin. Neighbours are verified
        after the insert, since two searches in a damaged page may end in different places. After an
        error the transaction must be rolled back."""
        cursor, at, count = self._new_cursor(), 0, len(rows)
        while at < count:
            key, value = rows[at]
            at += 1
            if self._damaged:
                self._avoid_damage(key)
            if len(key) >= PIECE_BYTES:
                self._long_rows.note(self._table, key, value)
            if cursor.put(key, value, True, False):  # Without overwriting; keywords are slower.
                self._verify_gap(cursor, key, is_filled=True)
                if at + _RUN_ROWS <= count and rows[at + _RUN_ROWS - 1][ROW_KEY_AT] < self._high:
                    at = self._fill_gap(cursor, rows, at)
            else:
                # The cursor is on the row's page now, so the next two calls search alike.
                old: bytes | None = cursor.get(key)
                if old is None:
                    raise self._disorder(key)
                self._verify(key, old, key)
                cursor.put(key, value)
        self._high = b""

    def delete(self, key: bytes) -> bool:
        if self._damaged:
            self._avoid_damage(key)
        value: bytes | None = self._cursor.get(key)
        if value is None:
            self._verify_gap(self._cursor, key, is_filled=False)
            return False
        self._verify(key, value, key)
        self._large.discard(key)
        try:
            return self._cursor.delete()
        except SystemError as error:  # How the module reports an error about the following row.
            raise corrupt(self._table, key, str(error.__cause__)) from error

    def _verify_gap(self, cursor: lmdb.Cursor[bytes], key: bytes, *, is_filled: bool) -> None:
        """Verifies the two rows around a key that is missing, or that was just inserted at the
        cursor."""
        large, low, high = self._large, b"", END
        # The common case, a short and intact neighbour, is decided here without a call.
        if cursor.next() if is_filled else cursor.set_range(key):
            high = cursor.key()
            value: bytes = b"" if large and high in large else cursor.value()
            if not (
                4 <= len(value) < LARGE_BYTES
                and high > key
                and crc32(high + value[4:]) == _unpack_crc(value)[0]
            ):
                self._neighbour(cursor, key, 1)
            is_placed = cursor.prev()
        else:
            is_placed = cursor.last()
        if cursor.prev() if is_filled else is_placed:
            low = cursor.key()
            value = b"" if large and low in large else cursor.value()
            if not (
                4 <= len(value) < LARGE_BYTES
                and low < key
                and crc32(low + value[4:]) == _unpack_crc(value)[0]
            ):
                self._neighbour(cursor, key, -1)
        self._low, self._high = low, high

    def _fill_gap(
        self, cursor: lmdb.Cursor[bytes], rows: list[tuple[bytes, bytes]], at: int
    ) -> int:
        """Bulk-inserts `rows[at:]` as long as their keys ascend within the key range last verified
        to be empty. Returns the index of the first unwritten row."""
        last, high = rows[at - 1][ROW_KEY_AT], self._high
        keys = [last]
        for position in range(at, len(rows)):
            key, value = rows[position]
            if not last < key < high:
                break
            if len(key) >= PIECE_BYTES:
                self._long_rows.note(self._table, key, value)
            keys.append(key)
            last = key
        end = at + len(keys) - 1
        cursor.putmulti(rows[at:end])
        # A damaged key could have sent some of them elsewhere.
        cursor.set_range(keys[0])
        if list(islice(cursor.iternext(values=False), len(keys))) != keys:
            raise self._disorder(keys[0])
        return end

    def _neighbour(self, cursor: lmdb.Cursor[bytes], sought: bytes, side: int) -> bytes:
        """Verifies the row at the cursor, which must be before (-1) or after (1) `sought`, and
        returns its key."""
        key: bytes = cursor.key()
        if key >= sought if side < 0 else key <= sought:
            raise self._disorder(key)
        large = self._large
        if large and key in large:
            self._check_beyond(cursor, key, side)
            return key
        value: bytes = cursor.value()
        if not self._verify(key, value, sought):
            self._check_beyond(cursor, key, side)
        elif len(value) >= LARGE_BYTES:
            if len(large) >= _LARGE_ROWS_MAX:
                large.pop()
            large.add(key)
        return key

    def _check_beyond(self, cursor: lmdb.Cursor[bytes], key: bytes, side: int) -> None:
        """Checks that `key` sorts correctly against the previous (-1) or next (1) row, for a row
        whose checksum is not verified. A damaged key that misleads a search would be out of order.
        Leaves the cursor where it is."""
        if side > 0:
            is_in_order = cursor.key() > key and cursor.prev() if cursor.next() else cursor.last()
        else:
            is_in_order = cursor.key() < key and cursor.next() if cursor.prev() else cursor.first()
        if not is_in_order:
            raise self._disorder(key)

    def _verify_scanned(self, key: bytes, value: bytes, start: bytes, side: int) -> None:
        if self._damaged:
            self._avoid_damage(key)
        if not self._verify(key, value, start):
            if not self._cursor.set_key(key):
                raise self._disorder(key)
            self._check_beyond(self._cursor, key, side)

    def _verify(self, key: bytes, value: bytes, sought: bytes) -> bool:
        """Verifies a row's checksum. False if it cannot be computed; see
        `LongRowVerifier.verify`."""
        if len(key) >= PIECE_BYTES:
            self._long_rows.note(self._table, key, value)
        if self._is_long:
            return self._long_rows.verify(self._txn, key, value, sought)
        if not is_sealed(crc32(key), value):
            raise corrupt(self._table, key, "the checksum does not match")
        return True

    def _avoid_damage(self, key: bytes) -> None:
        for each in self._damaged:
            if each.low <= key < each.high:
                raise corrupt(self._table, key, each.why)

    def _disorder(self, key: bytes) -> CorruptState:
        return corrupt(self._table, key, "the keys are out of order")
