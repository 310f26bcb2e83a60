"""Keys of any length, in exact byte order, in tables whose own keys are limited to 511 bytes.

A full key is `namespace + 0x00 + key`. It is split into pieces of 480 bytes; each becomes an
*inner* node, whose value is the id of a child. The final piece (0 to 479 bytes) is *terminal* and
holds the record. The first piece is a key of KV; deeper ones are keys of LONG, after the child's
id. So a piece of 480 bytes is always inner and a shorter one always terminal, without a tag, and
the order of the pieces is the order of the keys.

An inner node always has something below it; the last deletion removes it. Child ids are never
reused, so that damage cannot make an old piece appear under a new key.
"""

from __future__ import annotations

from dataclasses import dataclass
from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.flushes import database_of, flushed_at
from cluster.primitives.kv.retained_versions import (
    COUNTER,
    KIND_AT,
    KIND_MASK,
    STRING,
    WRITES_MAX,
    add_marks,
    take_marks,
)
from cluster.state import store
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.overlay import note_long_key
from cluster.state.store import Table
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.kv.retained_versions import RetainedVersions
    from cluster.state.store import ReadTransaction, WriteTransaction

PIECE_BYTES: Final = store.PIECE_BYTES

# checksum (see `seal`), version, expires_at_ms, created_ms, writes with marks (see `kept`); the
# value follows
_RECORD: Final = Struct("<IQQQQ")
_BODY: Final = Struct("<QQQQ")  # the same without the checksum
_CHILD: Final = Struct(">Q")
_CHILD_ROW: Final = b"child"
unpack_record: Final = _RECORD.unpack_from
pack_body: Final = _BODY.pack
HEADER_BYTES: Final = _RECORD.size
CHECKSUM_BYTES: Final = 4

_KV: Final = Table.KV
_LONG: Final = Table.LONG


@dataclass(slots=True, init=False)
class Record:
    """The value of a key. `expires_at_ms` is 0 for a key that does not expire.

    `created_ms` is when this version was written, and `writes` the number of writes to the key,
    including this one; both are 0 for records of queues, streams and groups.

    `counter` marks a value that `incr` has written. `kept` tells which earlier versions there are;
    None: the last 64.

    A key with a `kind` was written by a Redis client; it has no history, and its `writes` are 0. A
    collection has a `head` in place of a value. `flushed` is not stored: see `flushes`.
    """

    version: int
    expires_at_ms: int
    value: bytes
    created_ms: int
    writes: int
    counter: bool
    kept: RetainedVersions | None
    kind: int
    head: bytes
    flushed: bool

    def __init__(
        self,
        version: int,
        expires_at_ms: int,
        value: bytes,
        created_ms: int = 0,
        writes: int = 0,
        *,
        counter: bool = False,
        kept: RetainedVersions | None = None,
        kind: int = 0,
        head: bytes = b"",
        flushed: bool = False,
    ) -> None:
        self.version = version
        self.expires_at_ms = expires_at_ms
        self.value = value
        self.created_ms = created_ms
        self.writes = writes
        self.counter = counter
        self.kept = kept
        self.kind = kind
        self.head = head
        self.flushed = flushed


def get(txn: ReadTransaction, full: bytes) -> Record | None:
    """The record of a full key, even if it has expired. Raises `CorruptState`."""
    row = txn.get(_KV, full) if len(full) < PIECE_BYTES else _get_long(txn, full)
    return None if row is None else read_record(txn, full, row)


def get_row(txn: ReadTransaction, full: bytes) -> bytes | None:
    """The row of a full key, unchecked; `read_record` makes the record."""
    return txn.get(_KV, full) if len(full) < PIECE_BYTES else _get_long(txn, full)


def get_unflushed(txn: ReadTransaction, full: bytes) -> Record | None:
    """As `get`, for a caller who knows that the key's database has no mark of a flush."""
    row = txn.get(_KV, full) if len(full) < PIECE_BYTES else _get_long(txn, full)
    return None if row is None else _decode(full, row)


def put(txn: WriteTransaction, full: bytes, record: Record) -> None:
    """Sets the record of a full key."""
    writes, value = record.writes, record.value
    if record.kind:
        writes, value = record.kind << KIND_AT, record.head or value
    if record.counter or record.kept is not None:
        writes, value = add_marks(writes, value, record.kept, counter=record.counter)
    body = pack_body(record.version, record.expires_at_ms, record.created_ms, writes) + value
    row = seal(full, body)
    if len(full) < PIECE_BYTES:
        txn.put(_KV, full, row)
    else:
        note_long_key(txn, full)
        txn.put(_LONG, _make_path(txn, full), row)


def delete(txn: WriteTransaction, full: bytes) -> bool:
    """Deletes a full key, and inner nodes that are empty then; returns whether the key existed."""
    if len(full) < PIECE_BYTES:
        return txn.delete(_KV, full)
    path = _find_path(txn, full)
    if path is None or not txn.delete(_LONG, path[-1][1]):
        return False
    note_long_key(txn, full)
    # From the deepest inner node up: delete each one that has no rows left under its child id.
    for level in range(len(path) - 2, -1, -1):
        head = path[level + 1][1][: _CHILD.size]
        if any(key.startswith(head) for key, _ in _first(txn, _LONG, head)):
            break
        txn.delete(*path[level])
    return True


def scan(txn: ReadTransaction, prefix: bytes, after: bytes) -> Iterator[tuple[bytes, Record]]:
    """Full keys that start with `prefix` and sort after `after`, with their records, in byte order.

    `after` may be any bytes; `b""` starts at the beginning. Raises `CorruptState`.
    """
    start = max(prefix, after + b"\x00") if after else prefix
    for full, row in _walk(txn, _KV, b"", b"", start):
        if not full.startswith(prefix):
            return
        yield full, read_record(txn, full, row)


def read_record(txn: ReadTransaction, full: bytes, row: bytes) -> Record:
    record = _decode(full, row)
    database = database_of(full)
    if database:
        record.flushed = record.version <= flushed_at(txn, database)
    return record


def _decode(full: bytes, row: bytes) -> Record:
    if len(row) < HEADER_BYTES:
        raise corrupt(
            _table_of(full), full, f"a key's record is truncated: it has only {len(row)} bytes"
        )
    header: tuple[int, int, int, int, int] = unpack_record(row)
    crc, version, expires_at_ms, created_ms, writes = header
    if crc != crc32(row[CHECKSUM_BYTES:], crc32(full)):
        raise corrupt(_table_of(full), full, "the checksum does not match")
    if writes <= WRITES_MAX:
        return Record(version, expires_at_ms, row[HEADER_BYTES:], created_ms, writes)
    kind = writes >> KIND_AT & KIND_MASK
    if kind > STRING:
        return Record(version, expires_at_ms, b"", created_ms, kind=kind, head=row[HEADER_BYTES:])
    if kind:
        value, counter = row[HEADER_BYTES:], writes >= COUNTER
        return Record(version, expires_at_ms, value, created_ms, counter=counter, kind=kind)
    writes, value, kept, counter = take_marks(writes, row[HEADER_BYTES:])
    return Record(version, expires_at_ms, value, created_ms, writes, counter=counter, kept=kept)


def _table_of(full: bytes) -> Table:
    return _KV if len(full) < PIECE_BYTES else _LONG


def _walk(
    txn: ReadTransaction, table: Table, head: bytes, path: bytes, start: bytes
) -> Iterator[tuple[bytes, bytes]]:
    """Terminal rows below a child id (`head`), whose remaining key is `start` or more.

    `path` is the part of the full key above them. The recursion is as deep as the longest key has
    pieces.
    """
    skip = len(head)
    for key, row in txn.scan(table, head + start[:PIECE_BYTES]):
        if not key.startswith(head):
            return
        piece = key[skip:]
        if len(piece) < PIECE_BYTES:
            yield path + piece, row
        else:
            # `start` matters below this piece only if it begins with it.
            rest = start[PIECE_BYTES:] if start.startswith(piece) else b""
            yield from _walk(txn, _LONG, unseal(table, key, row), path + piece, rest)


def _get_long(txn: ReadTransaction, full: bytes) -> bytes | None:
    path = _find_path(txn, full)
    return None if path is None else txn.get(*path[-1])


def _find_path(txn: ReadTransaction, full: bytes) -> list[tuple[Table, bytes]] | None:
    """Table and key of each piece of a long key; None when an inner node is missing."""
    path: list[tuple[Table, bytes]] = []
    table, head = _KV, b""
    for at in range(0, len(full) - PIECE_BYTES + 1, PIECE_BYTES):
        key = head + full[at : at + PIECE_BYTES]
        path.append((table, key))
        row = txn.get(table, key)
        if row is None:
            return None
        head, table = unseal(table, key, row), _LONG
    path.append((table, head + full[len(path) * PIECE_BYTES :]))
    return path


def _make_path(txn: WriteTransaction, full: bytes) -> bytes:
    """The LONG key of the terminal piece; creates missing inner nodes."""
    table, head = _KV, b""
    inner_bytes = len(full) - len(full) % PIECE_BYTES
    for at in range(0, inner_bytes, PIECE_BYTES):
        key = head + full[at : at + PIECE_BYTES]
        row = txn.get(table, key)
        if row is None:
            head = _new_child(txn)
            txn.put(table, key, seal(key, head))
        else:
            head = unseal(table, key, row)
        table = _LONG
    return head + full[inner_bytes:]


def _new_child(txn: WriteTransaction) -> bytes:
    row = txn.get(Table.META, _CHILD_ROW)
    last = 0 if row is None else _CHILD.unpack(unseal(Table.META, _CHILD_ROW, row))[0]
    child = _CHILD.pack(last + 1)
    txn.put(Table.META, _CHILD_ROW, seal(_CHILD_ROW, child))
    return child


def _first(txn: ReadTransaction, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
    for row in txn.scan(table, start):
        yield row
        return
