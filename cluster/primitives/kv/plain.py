"""A shortcut for the most frequent command: a put without options, of a key with small values.

It works on the stored row, without a `Record`, and writes the same rows as `commands.store`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.flushes import database_of
from cluster.primitives.kv.history import RING_BYTES, SMALL_BYTES
from cluster.primitives.kv.history_rows import SLOTS, digest_of, pack_version
from cluster.primitives.kv.keyspace import (
    CHECKSUM_BYTES,
    HEADER_BYTES,
    PIECE_BYTES,
    pack_body,
    unpack_record,
)
from cluster.primitives.kv.retained_versions import RING, UNIT_BYTES, WRITES_MAX, keeps_nothing
from cluster.state.checksum import seal
from cluster.state.store import Table
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from cluster.primitives.context import Context

_KV: Final = Table.KV
_HISTORY: Final = Table.HISTORY
_ROW_BYTES_MAX: Final = HEADER_BYTES + SMALL_BYTES


def put_plain(context: Context, full: bytes, row: bytes | None, value: bytes) -> int:
    """Writes a key whose present row is `row`, and returns the revision. In any other case, also
    for a damaged row, it returns 0 and has changed nothing."""
    if context.one_revision or not full[0] or len(full) >= PIECE_BYTES or database_of(full):
        return 0
    txn, writes = context.txn, 0
    if row is None:
        if context.tombstones.count:
            return 0
    else:
        bounds = context.bounds
        limit = bounds.limit_of(full) if bounds.named else bounds.default
        has_history = limit is None or limit >= UNIT_BYTES
        if has_history and limit is not None and (limit < RING_BYTES or not bounds.all_counted):
            return 0
        if not HEADER_BYTES <= len(row) <= _ROW_BYTES_MAX:
            return 0
        header: tuple[int, int, int, int, int] = unpack_record(row)
        crc, version, expires_at_ms, created_ms, writes = header
        is_plain = writes <= WRITES_MAX if has_history else keeps_nothing(writes)
        if expires_at_ms or not is_plain or crc != crc32(row[CHECKSUM_BYTES:], crc32(full)):
            return 0
        if has_history:
            slot = digest_of(full) + SLOTS[writes % RING]
            earlier = pack_version(version, created_ms) + row[HEADER_BYTES:]
            txn.put(_HISTORY, slot, seal(slot, earlier))
    context.revision = revision = context.revision + 1
    context.recent.written.add(revision, full)
    if context.listening:
        context.touch(b"k" + full, 1)
    txn.put(_KV, full, seal(full, pack_body(revision, 0, context.stamp_ms, writes + 1) + value))
    return revision
