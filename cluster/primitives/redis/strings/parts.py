"""Reads and changes parts of a string, whether it is stored whole or in chunks."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.primitives.kv import chunks
from cluster.primitives.kv.chunks import CHUNK_BYTES, EDITED_BYTES_MAX, ChunkedString, is_collection
from cluster.primitives.kv.retained_versions import CHUNKED
from cluster.primitives.redis.limits import WRITE_COST
from cluster.primitives.redis.replies import WRONG_TYPE, CommandError

if TYPE_CHECKING:
    from cluster.primitives.redis.database import Database


class ChunkedStringEditor:
    """The string of a key during one command. Changes stay in memory until `save`."""

    __slots__ = ("_changed", "_chunks", "_db", "_key", "_read", "_value", "length", "record")

    def __init__(self, db: Database, key: bytes) -> None:
        self.record = record = db.find(key)
        if record is not None and is_collection(record):
            raise CommandError(WRONG_TYPE)
        self._db = db
        self._key = key
        self._value = b"" if record is None else record.value
        self._chunks = ChunkedString(record.head) if record is not None and record.head else None
        self.length = len(self._value) if self._chunks is None else self._chunks.length
        self._read: dict[int, bytes] = {}
        self._changed: dict[int, bytes] = {}
        """Both have chunks by their index."""

    def read(self, start: int, end: int) -> bytes:
        """Bytes beyond the string are zeros."""
        parts: list[bytes] = []
        while start < end:
            at = start % CHUNK_BYTES
            nbytes = min(end - start, CHUNK_BYTES - at)
            parts.append(self._chunk(start // CHUNK_BYTES)[at : at + nbytes].ljust(nbytes, b"\x00"))
            start += nbytes
        return b"".join(parts)

    def extend(self, length: int) -> None:
        """Adds zeros up to this length. Raises `CommandError` if no value may be so long."""
        self._db.check_value(length)
        self.length = max(self.length, length)

    def write(self, start: int, data: bytes) -> None:
        self.extend(start + len(data))
        done = 0
        while done < len(data):
            index, at = (start + done) // CHUNK_BYTES, (start + done) % CHUNK_BYTES
            part, old = data[done : done + CHUNK_BYTES - at], self._chunk(index)
            self._changed[index] = old[:at].ljust(at, b"\x00") + part + old[at + len(part) :]
            done += len(part)

    def save(self) -> None:
        db, rows = self._db, self._chunks
        expires_at_ms = 0 if self.record is None else self.record.expires_at_ms
        if rows is None and not db.may_chunk(self.record, self.length, EDITED_BYTES_MAX):
            db.put(self._key, self.read(0, self.length), expires_at_ms)
            return
        context = db.writing()
        if rows is None:
            db.spend(0, WRITE_COST * len(self._value))
            rows = chunks.write(context, None, self._value, db.yield_points)
        for index, chunk in self._changed.items():
            db.spend_on_chunk(rows.key_of(index))
            rows.put(context, index, chunk, is_new=not self._read[index])
        rows.length = self.length
        db.put_head(self._key, rows.head(), expires_at_ms, CHUNKED, 0)

    def _chunk(self, index: int) -> bytes:
        chunk = self._changed.get(index) or self._read.get(index)
        if chunk is not None:
            return chunk
        if self._chunks is None:
            chunk = self._value[index * CHUNK_BYTES : (index + 1) * CHUNK_BYTES]
        else:
            chunk = self._chunks.get(self._db.txn, index)
            self._db.spend(0, len(chunk))
        self._read[index] = chunk
        return chunk
