"""The key that stands for a stream of Redis clients, with its version and its time to live.

The key has the stream's name and the kind `STREAM`, and the stream `has_key`. Each goes with the
other. While the key is expired or flushed, but not deleted yet, the stream counts as missing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv import commands as kv
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.retained_versions import STREAM
from cluster.primitives.stream.rows import records_prefix
from cluster.state.checksum import corrupt
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.stream.rows import Stream
    from cluster.state.store import ReadTransaction

_NO_ELEMENTS: Final = bytes(16)
"""The counts in the head of a collection: a stream has no rows in ELEMENTS."""


def key_of(txn: ReadTransaction, full: bytes) -> Record:
    """The stored key of a stream that has one. Raises `CorruptState`."""
    record = keyspace.get(txn, full[2:])
    if record is None or record.kind != STREAM:
        raise corrupt(Table.KV, full, "the Redis key that refers to a stream is missing")
    return record


def is_hidden(txn: ReadTransaction, full: bytes, stream: Stream, stamp_ms: int) -> bool:
    return stream.has_key and kv.live(key_of(txn, full), stamp_ms) is None


def live_stream(context: Context, full: bytes) -> Stream | None:
    """A stream for a command. A hidden one is deleted now, so that it takes no further record."""
    stream = context.streams.get(context.txn, full)
    if stream is None or not stream.has_key:
        return stream
    if is_hidden(context.txn, full, stream, context.stamp_ms):
        kv.remove(context, full[2:], key_of(context.txn, full))
        return None
    return stream


def put_key(context: Context, full: bytes, stream: Stream, expires_at_ms: int) -> None:
    """Gives a stream its key, in place of whatever has that name."""
    stored = keyspace.get(context.txn, full[2:])
    head = records_prefix(stream.stream_id) + _NO_ELEMENTS
    kv.store(context, full[2:], stored, expires_at_ms, head, kind=STREAM)
    stream.has_key = True
    context.streams.changed(full, stream)


def renew_key(context: Context, full: bytes, stream: Stream) -> None:
    """Moves the version of the key after a change of the records, for `WATCH`."""
    if stream.has_key:
        stored = key_of(context.txn, full)
        kv.store(context, full[2:], stored, stored.expires_at_ms, stored.head, kind=STREAM)


def remove_key(context: Context, full: bytes, stream: Stream) -> None:
    """Deletes the key alone."""
    if stream.has_key:
        stored = key_of(context.txn, full)
        stored.head = b""
        kv.remove(context, full[2:], stored)
        stream.has_key = False
