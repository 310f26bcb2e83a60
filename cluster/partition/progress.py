"""Keeps a node's heartbeats going during slow store access, by calling back every few rows.

In a state larger than memory, each row may wait for the disk. An entry, query or flush can then
block the event loop for long before it ends or, if it is time-sliced, next yields. So the callback
sends heartbeats from within that work; see `Ticker.keep_alive`.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from itertools import islice
from operator import itemgetter
from typing import Final

from cluster.state.fields import ROW_VALUE_AT
from cluster.state.store import ReadTransaction, Table, WriteTransaction
from cluster.util.read_ahead import ReadAhead

_ROW_BYTES: Final = 4096
"""The estimated disk I/O for accessing a row, in addition to its value: each row may be on a
different page."""
_STEP_ROWS: Final = 16
_STEP_BYTES: Final = _STEP_ROWS * _ROW_BYTES
_value_of: Final = itemgetter(1)


class RowCounter:
    """Counts accessed rows to estimate disk I/O. Every few pages it calls `on_step`, which lets a
    busy node send heartbeats, and reports to `read_ahead`, which tunes the kernel's read-ahead."""

    __slots__ = ("_left", "_read_ahead", "_rows", "on_step")

    def __init__(self, read_ahead: ReadAhead | None) -> None:
        self._read_ahead = read_ahead
        self._rows = 0
        self.on_step: Callable[[], None] | None = None
        self._left = _STEP_BYTES

    def count(self, value: bytes | None) -> None:
        self._left -= _ROW_BYTES if value is None else _ROW_BYTES + len(value)
        self._rows += 1
        if self._left <= 0:
            self._step()

    def count_all(self, rows: list[tuple[bytes, bytes]]) -> None:
        self._left -= _ROW_BYTES * len(rows) + sum(map(len, map(_value_of, rows)))
        self._rows += len(rows)
        if self._left <= 0:
            self._step()

    def _step(self) -> None:
        if self._read_ahead is not None:
            self._read_ahead.note(self._rows, _STEP_BYTES - self._left)
        self._rows, self._left = 0, _STEP_BYTES
        if self.on_step is not None:
            self.on_step()

    def note_replay(self, *, is_on: bool) -> None:
        if self._read_ahead is not None:
            self._read_ahead.note_replay(is_on=is_on)

    def sequential(self) -> AbstractContextManager[None]:
        """A context manager that marks a full sequential scan, which benefits from the kernel's
        read-ahead."""
        return nullcontext() if self._read_ahead is None else self._read_ahead.sequential()

    def counted(self, rows: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        for row in rows:
            self.count(row[ROW_VALUE_AT])
            yield row


class RowCountingReadTransaction(ReadTransaction):
    __slots__ = ("_progress", "_reads")

    def __init__(self, txn: ReadTransaction, progress: RowCounter) -> None:
        self._reads = txn
        self._progress = progress

    def get(self, table: Table, key: bytes) -> bytes | None:
        value = self._reads.get(table, key)
        self._progress.count(value)
        return value

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._progress.counted(self._reads.scan(table, start))

    def scan_back(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._progress.counted(self._reads.scan_back(table, start))


class RowCountingWriteTransaction(RowCountingReadTransaction):
    __slots__ = ("_writes",)

    def __init__(self, txn: WriteTransaction, progress: RowCounter) -> None:
        super().__init__(txn, progress)
        self._writes = txn

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        self._progress.count(value)
        self._writes.put(table, key, value)

    def insert(self, table: Table, key: bytes, value: bytes) -> None:
        self._progress.count(value)
        self._writes.insert(table, key, value)

    def put_all(self, table: Table, rows: Iterable[tuple[bytes, bytes]]) -> None:
        remainder = iter(rows)
        while some := list(islice(remainder, _STEP_ROWS)):
            self._progress.count_all(some)
            self._writes.put_all(table, some)

    def delete(self, table: Table, key: bytes) -> bool:
        self._progress.count(None)
        return self._writes.delete(table, key)
