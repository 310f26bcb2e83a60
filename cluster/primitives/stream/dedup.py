"""Deduplication keys of appends: which record a key belongs to, and for how long.

They share the table and the timers of queues. A row is `stream id, digest of the key -> id of the
record, until_ms`. It outlives a trim of its record. Those of a deleted stream are left to their
timers, since no stream gets its id again.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.primitives.queue.dedup import dedup_due
from cluster.primitives.queue.rows import DEDUP_TIMER
from cluster.primitives.stream.rows import records_prefix
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.context import Context
    from cluster.primitives.stream.rows import Id
    from cluster.state.store import ReadTransaction

_ROW: Final = Struct("<QQQ")


def holder_of(context: Context, key: bytes) -> Id | None:
    """The record that has the key of this row now."""
    row = context.txn.get(Table.QUEUE_DEDUP, key)
    if row is None:
        return None
    of, until_ms = _decode(key, row)
    if until_ms > context.stamp_ms:
        return of
    # Its timer has not run yet: a log entry runs a limited number of timers.
    context.timers.remove(context.txn, until_ms, DEDUP_TIMER, key)
    dedup_due(context, key)
    return None


def remember(context: Context, key: bytes, of: Id, until_ms: int) -> None:
    """Stores a free key."""
    context.txn.insert(Table.QUEUE_DEDUP, key, seal(key, _ROW.pack(of[0], of[1], until_ms)))
    context.timers.insert(context.txn, until_ms, DEDUP_TIMER, key)


def scan_keys(
    txn: ReadTransaction, stream_id: int, after: bytes
) -> Iterator[tuple[bytes, Id, int]]:
    """Digest, record and end of the keys after the digest `after`."""
    prefix = records_prefix(stream_id)
    for key, row in txn.scan(Table.QUEUE_DEDUP, prefix + after + b"\x00" if after else prefix):
        if not key.startswith(prefix):
            return
        of, until_ms = _decode(key, row)
        yield key[len(prefix) :], of, until_ms


def _decode(key: bytes, row: bytes) -> tuple[Id, int]:
    fields: tuple[int, int, int] = _ROW.unpack(unseal(Table.QUEUE_DEDUP, key, row))
    ms, sequence, until_ms = fields
    return (ms, sequence), until_ms
