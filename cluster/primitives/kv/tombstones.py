"""Tombstones: which keys died, in order of death, and what they still keep."""

from __future__ import annotations

from collections import deque
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.primitives.kv.history_rows import earlier_of, empty_head, forget
from cluster.primitives.kv.retained_versions import RING
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

DEAD_KEYS_MAX = 10_000
"""Dead keys whose history is kept."""
DEAD_MS = 3_600_000
"""How long the history of a dead key is kept, by the applied time."""
DEAD_BYTES_MAX = 1 << 20
"""What all dead keys of a partition keep, where history is bounded in bytes."""
ROWS_PER_ENTRY = 256
ROWS_PER_TOMBSTONE = RING + 2
"""Limits on history rows that one log entry deletes: a base, and so many for each tombstone that it
adds. This is the most that a tombstone can have, so the backlog does not grow."""

_NEVER_MS: Final = 2**64
_TOMBSTONE_KEY = Struct(">Q")
_TOMBSTONE = Struct("<Q16sQ")  # died_ms, digest, writes
_HELD = Struct("<BQ")  # earlier versions, and the bytes of all; only where history is bounded
_BYTES = Struct("<Q")
_BYTES_ROW = b"graves"
"""META key of the bytes that all dead keys keep, if there are any."""

_HISTORY: Final = Table.HISTORY
_GRAVES: Final = Table.GRAVES


class Tombstone(NamedTuple):
    """A row of GRAVES. `nbytes` is 0 if the dead key has no values, or they were not counted."""

    died_ms: int
    digest: bytes
    writes: int
    earlier: int
    nbytes: int


class Tombstones:
    """The GRAVES table, with its number of rows, a lower bound of the next deletion time, and the
    bytes that the dead keys keep."""

    __slots__ = ("_added", "_due_ms", "_full", "_stored_bytes", "count", "nbytes")

    def __init__(self) -> None:
        self._added = 0  # by the present entry
        self.nbytes = 0
        self._stored_bytes = 0
        self._full: deque[bytes] | None = None
        """Tombstones with values that count, in their order, and some that had; None: not read
        yet."""
        self.count = 0
        """Number of dead keys. While it is 0, a new key has no history to look for."""
        self._due_ms = _NEVER_MS

    @property
    def due_ms(self) -> int:
        """No tombstone has to be deleted before this time, unix milliseconds."""
        return 0 if self.count > DEAD_KEYS_MAX else self._due_ms

    def load(self, txn: ReadTransaction, count: int) -> None:
        """Reloads counts from the store."""
        self.count = count
        self._added = 0
        self._due_ms = _NEVER_MS
        for key, row in txn.scan(_GRAVES, b""):
            self._due_ms = _decode_tombstone(key, row).died_ms + DEAD_MS
            break
        stored = txn.get(Table.META, _BYTES_ROW)
        self.nbytes = 0
        if stored is not None:
            self.nbytes = _BYTES.unpack(unseal(Table.META, _BYTES_ROW, stored))[0]
        self._stored_bytes = self.nbytes
        self._full = None

    def flush(self, txn: WriteTransaction) -> None:
        """Writes the number of bytes, if it has changed."""
        if self.nbytes == self._stored_bytes:
            return
        self._stored_bytes = self.nbytes
        if self.nbytes:
            txn.put(Table.META, _BYTES_ROW, seal(_BYTES_ROW, _BYTES.pack(self.nbytes)))
        else:
            txn.delete(Table.META, _BYTES_ROW)

    def add(
        self,
        txn: WriteTransaction,
        number: int,
        died_ms: int,
        dead: tuple[bytes, int],
        held: tuple[int, int] | None = None,
    ) -> None:
        """Adds the tombstone of a deleted or expired key; `dead` is its digest and number of
        writes. `held`: its earlier versions, and the bytes that it keeps, if they are counted."""
        key = _TOMBSTONE_KEY.pack(number)
        body = _TOMBSTONE.pack(died_ms, *dead)
        if held is not None:
            body += _HELD.pack(*held)
            self.nbytes += held[1]
            if held[1] and self._full is not None:
                self._full.append(key)
        txn.put(_GRAVES, key, seal(key, body))
        self.count += 1
        self._added += 1
        self._due_ms = min(self._due_ms, died_ms + DEAD_MS)

    def remove(self, txn: WriteTransaction, number: int) -> None:
        """Removes the tombstone of a key that exists again. Raises `CorruptState` when it is
        missing."""
        key = _TOMBSTONE_KEY.pack(number)
        row = txn.get(_GRAVES, key)
        if row is None:
            raise corrupt(_GRAVES, key, "the tombstone of a deleted key is missing")
        txn.delete(_GRAVES, key)
        self.nbytes -= _decode_tombstone(key, row).nbytes
        self.count -= 1

    def empty_oldest(self, txn: WriteTransaction) -> None:
        """Deletes values of the dead keys, the oldest first, until the others keep no more than
        `DEAD_BYTES_MAX`."""
        while self.nbytes > DEAD_BYTES_MAX:
            if self._full is None:
                rows = txn.scan(_GRAVES, b"")
                self._full = deque(key for key, row in rows if _decode_tombstone(key, row).nbytes)
            if not self._full:
                raise corrupt(
                    Table.META,
                    _BYTES_ROW,
                    "the recorded total size of tombstones is larger than that of the stored "
                    "tombstones",
                )
            key = self._full.popleft()
            row = txn.get(_GRAVES, key)
            if row is None:
                continue  # The key exists again, or was forgotten.
            tombstone = _decode_tombstone(key, row)
            forget(txn, tombstone.digest, tombstone.writes, tombstone.earlier)
            empty_head(txn, tombstone.digest)
            emptied = _TOMBSTONE.pack(*tombstone[:3]) + _HELD.pack(0, 0)
            txn.put(_GRAVES, key, seal(key, emptied))
            self.nbytes -= tombstone.nbytes

    def defer(self) -> None:
        """Ends a log entry without `collect`. Its budget is not stored, so it must lapse."""
        self._added = 0

    def collect(self, txn: WriteTransaction, stamp_ms: int) -> None:
        """Deletes the oldest tombstones, if they are too many or too old; called at the end of each
        log entry."""
        added, self._added = self._added, 0
        if not self.count:
            self._due_ms = _NEVER_MS
            return
        if stamp_ms < self._due_ms and self.count <= DEAD_KEYS_MAX:
            return
        room = ROWS_PER_ENTRY + ROWS_PER_TOMBSTONE * added
        excess = self.count - DEAD_KEYS_MAX
        due: list[tuple[bytes, Tombstone]] = []
        self._due_ms = _NEVER_MS
        for key, row in txn.scan(_GRAVES, b""):
            tombstone = _decode_tombstone(key, row)
            if room <= 0 or (len(due) >= excess and tombstone.died_ms + DEAD_MS > stamp_ms):
                self._due_ms = tombstone.died_ms + DEAD_MS
                break
            due.append((key, tombstone))
            room -= 2 + tombstone.earlier
        for key, tombstone in due:
            if not txn.delete(_HISTORY, tombstone.digest):
                raise corrupt(
                    _HISTORY, tombstone.digest, "the history header of a deleted key is missing"
                )
            forget(txn, tombstone.digest, tombstone.writes, tombstone.earlier)
            txn.delete(_GRAVES, key)
            self.nbytes -= tombstone.nbytes
        self.count -= len(due)


def _decode_tombstone(key: bytes, row: bytes) -> Tombstone:
    body = unseal(_GRAVES, key, row)
    died_ms, digest, writes = _TOMBSTONE.unpack_from(body)
    if len(body) == _TOMBSTONE.size:
        return Tombstone(died_ms, digest, writes, earlier_of(writes, None), 0)
    return Tombstone(died_ms, digest, writes, *_HELD.unpack_from(body, _TOMBSTONE.size))
