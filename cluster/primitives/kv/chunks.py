"""Large strings of Redis clients, stored in chunks so that a small change rewrites little.

The key has the kind `CHUNKED`, and a head like that of a collection. The chunks are rows of
ELEMENTS under its id and their index. A chunk may be short or missing: the rest is zeros. The
head counts the rows, which tells a lost chunk from one that was never written.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.levels import CHUNKED_STRINGS
from cluster.primitives.kv.databases import ID_BYTES
from cluster.primitives.kv.keyspace import Record
from cluster.primitives.kv.retained_versions import CHUNKED, STRING
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table
from cluster.state.yield_points import NO_YIELD_POINTS, YieldPoints

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.state.store import ReadTransaction

CHUNK_BYTES: Final = 8160
"""With its checksum and LMDB's header, a chunk fits in two pages of 4 KiB."""
WHOLE_BYTES_MAX: Final = 64 << 10
"""A longer value is chunked when it is set."""
EDITED_BYTES_MAX: Final = 1 << 10
"""A longer value is chunked when a part of it changes."""

_HEAD: Final = Struct("<8sQQ")  # id, rows, length of the string
_ZEROS: Final = bytes(CHUNK_BYTES)
_ELEMENTS: Final = Table.ELEMENTS
_LOST: Final = "a chunk of a large Redis string is missing from storage"


class ChunkedString:
    """The rows of one string. Whoever changes them sets `length`, and stores `head()`."""

    __slots__ = ("_id", "length", "rows")

    def __init__(self, head: bytes) -> None:
        fields: tuple[bytes, int, int] = _HEAD.unpack(head)
        self._id, self.rows, self.length = fields

    def head(self) -> bytes:
        return _HEAD.pack(self._id, self.rows, self.length)

    def key_of(self, index: int) -> bytes:
        return self._id + index.to_bytes(4, "big")

    def get(self, txn: ReadTransaction, index: int) -> bytes:
        """Empty if the chunk was never written. Raises `CorruptState`."""
        if index * CHUNK_BYTES >= self.length:
            return b""
        key = self.key_of(index)
        row = txn.get(_ELEMENTS, key)
        if row is None and self.rows == _count(self.length):
            raise corrupt(_ELEMENTS, key, _LOST)
        return b"" if row is None else unseal(_ELEMENTS, key, row)

    def put(self, context: Context, index: int, chunk: bytes, *, is_new: bool) -> None:
        key = self.key_of(index)
        context.txn.put(_ELEMENTS, key, seal(key, chunk))
        if is_new:
            self.rows += 1


def write(
    context: Context,
    stored: Record | None,
    value: bytes,
    yield_points: YieldPoints,
    *,
    skips_zeros: bool = False,
) -> ChunkedString:
    """Writes a whole value. It takes over the rows of the record that it replaces: as garbage, they
    would pile up in the memory of a script."""
    if stored is not None and stored.kind == CHUNKED:
        chunks = ChunkedString(stored.head)
    else:
        chunks = ChunkedString(_HEAD.pack(context.new_id().to_bytes(ID_BYTES, "big"), 0, 0))
    chunks.rows = 0
    for index in range(_count(max(chunks.length, len(value)))):
        yield_points.step(4)
        chunk = value[index * CHUNK_BYTES : (index + 1) * CHUNK_BYTES]
        if chunk and not (skips_zeros and chunk == _ZEROS):
            chunks.put(context, index, chunk, is_new=True)
        else:
            context.txn.delete(_ELEMENTS, chunks.key_of(index))
    chunks.length = len(value)
    return chunks


def split_if_large(context: Context, record: Record) -> None:
    """For the record of an import or a restore, before it is stored. A sparse one stays so."""
    is_large = record.kind == STRING and len(record.value) > WHOLE_BYTES_MAX
    if is_large and context.level >= CHUNKED_STRINGS:
        record.head = write(context, None, record.value, NO_YIELD_POINTS, skips_zeros=True).head()
        record.kind, record.value = CHUNKED, b""


def whole(
    txn: ReadTransaction, record: Record, yield_points: YieldPoints = NO_YIELD_POINTS
) -> Record:
    """A chunked string as an ordinary one, and any other record as it is. The result must not stand
    for the stored record in a change, which would leave the chunks behind."""
    if record.kind != CHUNKED:
        return record
    chunks = ChunkedString(record.head)
    parts: list[bytes] = []
    rows = 0
    for index in range(_count(chunks.length)):
        yield_points.step(2)
        nbytes = min(CHUNK_BYTES, chunks.length - index * CHUNK_BYTES)
        chunk = chunks.get(txn, index)
        if chunk:
            rows += 1
        parts.append(chunk.ljust(nbytes, b"\x00"))
    if rows != chunks.rows:
        raise corrupt(_ELEMENTS, chunks.key_of(0), _LOST)
    value = b"".join(parts)
    return Record(record.version, record.expires_at_ms, value, record.created_ms, kind=STRING)


def length_of(record: Record) -> int:
    """Of a string in either form."""
    return ChunkedString(record.head).length if record.kind == CHUNKED else len(record.value)


def is_collection(record: Record) -> bool:
    return record.kind > STRING and record.kind != CHUNKED


def _count(length: int) -> int:
    return (length + CHUNK_BYTES - 1) // CHUNK_BYTES
