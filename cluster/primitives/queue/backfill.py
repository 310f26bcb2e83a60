"""Counts the payload bytes of queues from below level 20, a few messages in each log entry.

It goes through the queues by name, and through each from its newest message down to its oldest.
Commands keep the count of the messages above `Queue.uncounted`, so they need not wait.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv import keyspace
from cluster.primitives.queue import rows as rows
from cluster.primitives.queue.messages import DEAD
from cluster.primitives.queue.moves import find_with
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.queue.rows import Queue
    from cluster.state.store import ReadTransaction, WriteTransaction

ROWS_PER_ENTRY: Final = 256
_BYTES_PER_ROW: Final = 4096
"""So many bytes of a payload count as a further row."""
_MARK: Final = b"queue bytes"


def begin(txn: WriteTransaction) -> bool:
    """Marks the partition, unless it has no queues; returns whether it did."""
    if _next_queue(txn, b"") is None:
        return False
    txn.put(Table.META, _MARK, seal(_MARK, b""))
    return True


def is_marked(txn: ReadTransaction) -> bool:
    return txn.get(Table.META, _MARK) is not None


def step(context: Context) -> bool:
    """Continues after the marked queue; returns whether work may be left."""
    txn = context.txn
    mark = txn.get(Table.META, _MARK)
    assert mark is not None, "the background count of existing queues' sizes has not been started"
    after, room = unseal(Table.META, _MARK, mark), ROWS_PER_ENTRY
    while room > 0:
        full = _next_queue(txn, after)
        queue = None if full is None else context.queues.get(txn, full)
        if full is None or queue is None:
            txn.delete(Table.META, _MARK)
            return False
        if queue.uncounted:
            room = _count(txn, queue, room)
            context.queues.changed(full, queue)
        if not queue.uncounted:
            after = full
        room -= 1
    txn.put(Table.META, _MARK, seal(_MARK, after))
    return True


def _count(txn: ReadTransaction, queue: Queue, room: int) -> int:
    """Returns how many more rows the entry may read."""
    if queue.held or queue.dead:
        for sequence, body in rows.scan_bodies_back(txn, queue.queue_id, queue.uncounted):
            message = find_with(txn, queue, sequence, body.priority)
            if message is not None:  # Otherwise it was purged.
                queue.nbytes += message.size
                if message.state == DEAD:
                    queue.dead_bytes += message.size
            room -= 1 + len(body.payload) // _BYTES_PER_ROW
            if room <= 0:
                queue.uncounted = max(0, sequence - 1)
                return room
    queue.uncounted = 0
    return room


def _next_queue(txn: ReadTransaction, after: bytes) -> bytes | None:
    return next((full for full, _ in keyspace.scan(txn, b"\x00" + rows.QUEUE_KIND, after)), None)
