"""Deletes the keys with a prefix, a few at a time, so that no log entry takes long."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

from cluster.primitives.kv import flushes, keyspace
from cluster.primitives.kv.commands import live, remove

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.kv.keyspace import Record
    from cluster.state.commands import Result

DELETE_PREFIX = 0xF035
KEYS_PER_COMMAND = 128
VALUE_BYTES = 256 << 10
"""A command ends after this many bytes of values, as deleting a key moves its value to the
history."""
_SWEPT_KEYS = 256
_SWEPT_BYTES = 4 << 20

DeletePrefixCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, int]
"""namespace, prefix, after (a key), limit"""


def delete_prefix(context: Context, command: DeletePrefixCommand) -> Result:
    """`(0, count, last)`: deletes the first keys after `after`; `last` is None if there are no
    more."""
    _, _, _, _, namespace, prefix, after, limit = command
    head = namespace + b"\x00"
    start = head + after if after else b""
    found, more = _first_keys(context, head + prefix, start, limit, VALUE_BYTES)
    count = 0
    for full, record in found:
        # Expired keys are deleted in the order of their time.
        if live(record, context.stamp_ms) is not None:
            remove(context, full, record)
            count += 1
    return 0, count, found[-1][0][len(head) :] if more else None


def sweep(context: Context, written: int) -> bool:
    """Deletes flushed keys, in an entry that wrote about so many; false if none were left."""
    mark = flushes.first_mark(context.txn)
    if mark is None:
        return False
    database, revision, after = mark
    found, more = _first_keys(context, database, after, _SWEPT_KEYS + written, _SWEPT_BYTES)
    for full, record in found:
        if record.flushed:
            remove(context, full, record)
    if more:
        flushes.put_mark(context.txn, database, revision, found[-1][0])
    else:
        flushes.delete_mark(context.txn, database)
    return True


def _first_keys(
    context: Context, prefix: bytes, after: bytes, limit: int, room: int
) -> tuple[list[tuple[bytes, Record]], bool]:
    """Full keys with their records, and whether there are more."""
    found: list[tuple[bytes, Record]] = []
    for full, record in keyspace.scan(context.txn, prefix, after):
        if len(found) == limit or room <= 0:
            return found, True
        found.append((full, record))
        room -= len(record.value)
    return found, False
