"""What Redis needs beside the record of a key: its elements, its trace, its database's counts.

Clients of any protocol change these keys, so every change of a key passes `account`.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.levels import REDIS
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.flushes import database_of
from cluster.primitives.kv.retained_versions import STREAM
from cluster.primitives.kv.traces import DeletedKeyMarkerBuffer
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.kv.keyspace import Record
    from cluster.state.store import ReadTransaction, WriteTransaction

ID_BYTES: Final = 8
"""The head of a collection begins with its id, as do the keys of its rows in ELEMENTS."""

_ROW: Final = b"database\x00"
_COUNTS: Final = Struct("<QQ")
_TRACES_HELD_MAX: Final = 1024


class _KeyCounts:
    __slots__ = ("expiring", "keys")

    def __init__(self, keys: int, expiring: int) -> None:
        self.keys = keys
        self.expiring = expiring


class KeyAccounting:
    """Keeps changes of counts and traces until `flush`, which precedes each read of their rows."""

    __slots__ = ("_counts", "_traces")

    def __init__(self) -> None:
        self._counts: dict[bytes, _KeyCounts] = {}
        self._traces = DeletedKeyMarkerBuffer()

    def add(self, txn: ReadTransaction, database: bytes, keys: int, expiring: int) -> None:
        counts = self._counts.get(database)
        if counts is None:
            stored = counts_of(txn, database)
            counts = self._counts[database] = _KeyCounts(stored[0], stored[1])
        counts.keys += keys
        counts.expiring += expiring

    def leave_trace(self, txn: WriteTransaction, full: bytes, version: int) -> None:
        self._traces.leave(full, version)
        if self._traces.count >= _TRACES_HELD_MAX:
            self._traces.flush(txn)

    def flush(self, txn: WriteTransaction) -> None:
        if self._counts:
            for database, counts in self._counts.items():
                put_counts(txn, database, counts.keys, counts.expiring)
            self._counts.clear()
        if self._traces.count:
            self._traces.flush(txn)


def account(context: Context, full: bytes, old: Record | None, new: Record | None) -> None:
    """Call this before the stored record `old` is replaced; None stands for no record."""
    if context.events is not None:
        context.events.note_change(full, old, new)
    if old is not None and old.head and (new is None or new.head[:ID_BYTES] != old.head[:ID_BYTES]):
        if old.kind == STREAM:
            context.drop_stream_of(full)
        else:
            context.garbage.add(context.txn, Table.ELEMENTS, old.head[:ID_BYTES])
    database = database_of(full)
    if not database or context.level < REDIS:
        return
    keys = expiring = 0
    if new is not None:
        keys, expiring = 1, 1 if new.expires_at_ms else 0
    elif old is not None:
        context.ledger.leave_trace(context.txn, full, old.version)
    if old is not None and not old.flushed:
        keys, expiring = keys - 1, expiring - (1 if old.expires_at_ms else 0)
    if keys or expiring:
        context.ledger.add(context.txn, database, keys, expiring)


def counts_of(txn: ReadTransaction, database: bytes) -> tuple[int, int]:
    """The keys of a database, and those with a time to live. As in Redis, expired keys count until
    they are deleted."""
    key = _ROW + database
    row = txn.get(Table.META, key)
    if row is not None:
        counts: tuple[int, int] = _COUNTS.unpack(unseal(Table.META, key, row))
        return counts
    # Lower levels may have left keys with such names.
    times = [record.expires_at_ms for _, record in keyspace.scan(txn, database, b"")]
    return len(times), len(times) - times.count(0)


def put_counts(txn: WriteTransaction, database: bytes, keys: int, expiring: int) -> None:
    key = _ROW + database
    txn.put(Table.META, key, seal(key, _COUNTS.pack(keys, expiring)))
