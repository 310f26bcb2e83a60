"""The latest deleted and expired keys, stored so that watches continue after a restart.

Each META row is one slot of a ring: `[number, floor, revision, full key, revision, full key ...]`.
`number` counts the rows, and a full key includes its namespace. A row and its successors hold all
deletions after the revision `floor`. Rows depend only on the sequence of deletions, not on when
they are written.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.state.checksum import seal, unseal
from cluster.state.packing import pack, unpack
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

ROW_PREFIX: Final = b"gone"
LONG_BYTES: Final = 256
"""Each row of the deletion log holds a limited number of keys. A key counts once more for every
this many bytes of its length, which bounds the row's size."""
_KEYS_PER_ROW: Final = 64
_SLOTS: Final = 129
"""The number of rows in the stored ring buffer of deleted keys. Its full rows together hold as many
keys as the in-memory `ChangeBuffer`."""
_UNKNOWN: Final = -1
_NUMBER_AT: Final = 0
_FLOOR_AT: Final = 1
_REVISIONS_AT: Final = 2
_KEYS_AT: Final = 3


class DeletionLog:
    """A stored ring of the latest key deletions. It is inactive until `begin` or `load`."""

    __slots__ = ("_keys", "_number", "_row", "_unwritten", "is_on")

    def __init__(self) -> None:
        self.is_on = False
        self._number = 0
        self._row: list[Any] = []
        """The newest row of the ring buffer, to which deleted keys are appended until it is
        full."""
        self._keys = 0
        self._unwritten: dict[int, list[Any]] = {}
        """The changed rows that are not written to the store yet, by their slot in the ring
        buffer."""

    def begin(self, txn: WriteTransaction, revision: int) -> None:
        """Replaces what is stored with an empty log of the deletions after `revision`."""
        for slot in range(1, _SLOTS):
            if txn.get(Table.META, _key_of(slot)) is not None:
                txn.delete(Table.META, _key_of(slot))
        self.is_on, self._unwritten = True, {}
        self._begin_row(0, revision)
        self.flush(txn)

    def load(self, txn: ReadTransaction, revision: int) -> tuple[int, list[tuple[int, bytes]]]:
        """Returns a revision and all deletions after it; without rows, the present `revision`.
        Raises `CorruptState`."""
        rows: dict[int, Any] = {}
        for key, sealed in txn.scan(Table.META, ROW_PREFIX):
            if not key.startswith(ROW_PREFIX):
                break
            row: Any = unpack(unseal(Table.META, key, sealed))
            rows[row[_NUMBER_AT]] = row
        self.is_on, self._unwritten = True, {}
        if not rows:
            self._number, self._row, self._keys = 0, [0, _UNKNOWN], 0
            return revision, []
        first = self._number = max(rows)
        self._row = list(rows[first])
        self._keys = sum([1 + len(full) // LONG_BYTES for full in self._row[_KEYS_AT::2]])
        while first - 1 in rows:
            first -= 1
        deletions: list[tuple[int, bytes]] = []
        for number in range(first, self._number + 1):
            deletions.extend(
                zip(rows[number][_REVISIONS_AT::2], rows[number][_KEYS_AT::2], strict=True)
            )
        floor: int = rows[first][_FLOOR_AT]
        return floor, deletions

    def add(self, revision: int, full: bytes) -> None:
        row = self._row
        if len(row) == 2 and row[_FLOOR_AT] == _UNKNOWN:
            row[_FLOOR_AT] = revision - 1
        row.append(revision)
        row.append(full)
        self._unwritten[self._number % _SLOTS] = row
        self._keys += 1 + len(full) // LONG_BYTES
        if self._keys >= _KEYS_PER_ROW:
            self._begin_row(self._number + 1, revision)

    def flush(self, txn: WriteTransaction) -> None:
        """Writes the newly recorded key deletions to `txn`, as rows of the ring buffer."""
        for slot, row in self._unwritten.items():
            key = _key_of(slot)
            txn.put(Table.META, key, seal(key, pack(row)))
        self._unwritten.clear()

    def _begin_row(self, number: int, floor: int) -> None:
        self._number, self._row, self._keys = number, [number, floor], 0
        self._unwritten[number % _SLOTS] = self._row


def _key_of(slot: int) -> bytes:
    return ROW_PREFIX + bytes((slot,))
