"""Deleting a queue, and what stays known of it.

A consumer may still acknowledge messages of a deleted queue by their numbers. So that these never
mean messages of a new queue, one of the same name counts on from the last number. This number is
kept for a day, in the form of a deduplication key of a queue without an id.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.primitives.objects import forget_id
from cluster.primitives.queue import dedup
from cluster.primitives.queue.purge import dlq_purge, purge
from cluster.primitives.queue.rows import id_prefix, queue_key
from cluster.state.store import Table
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.queue.layouts import DeleteCommand
    from cluster.state.commands import Result

KNOWN_MS = 86_400_000
"""How long the last number of a deleted queue is kept."""
_NO_QUEUE = 0


def delete(context: Context, command: DeleteCommand) -> Result:
    """`(0, existed)`: deletes a queue and its settings; without force, only if it holds nothing."""
    _, _, _, _, namespace, name, force = command
    full = queue_key(namespace, name)
    queue = context.queues.get(context.txn, full)
    if queue is None:
        return 0, False
    held = queue.ready + queue.delayed + queue.leased
    if not force and (held or queue.dead):
        text = f"the queue has {held} messages and {queue.dead} dead letters: use force"
        return int(Reason.CONDITION_FAILED), text.encode()
    for empty in (purge, dlq_purge):
        empty(context, (0, 0, 0, 0, namespace, name))
    context.garbage.add(context.txn, Table.QUEUE_DEDUP, id_prefix(queue.queue_id))
    forget_id(context.txn, queue.live_id)
    context.queues.delete(context.txn, full)
    context.quotas.set_queue(context.txn, full, 0, 0)
    if queue.last_sequence:
        known = dedup.DedupEntry(queue.last_sequence, context.stamp_ms + KNOWN_MS)
        dedup.remember(context, dedup.key_of(_NO_QUEUE, full), known)
    return 0, True


def take_last(context: Context, full: bytes) -> int:
    """The last sequence number of a deleted queue, after which a new one counts on; 0 if there was
    none."""
    key = dedup.key_of(_NO_QUEUE, full)
    known = dedup.get_dedup(context.txn, key)
    if known is None:
        return 0
    dedup.forget(context, key, known)
    return known.sequence
