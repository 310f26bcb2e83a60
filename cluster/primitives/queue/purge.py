"""Purging queues, and requeueing or deleting dead letters.

A queue may have any number of dead letters, and a purge walks at most `WALKED_MAX` of them.
Beyond that, it leaves all work to the garbage collector.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from cluster.levels import OUTCOMES
from cluster.primitives.objects import forget_id, name_id
from cluster.primitives.queue import rows as rows
from cluster.primitives.queue.layouts import SEQUENCES_AT
from cluster.primitives.queue.moves import discard_dead, release, take
from cluster.primitives.queue.rows import queue_key
from cluster.state.commands import NAME_AT, NAMESPACE_AT
from cluster.state.store import Table
from flo.wire.limits import QUEUE_SEQUENCES_MAX

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.queue.layouts import (
        PurgeCommand,
        RequeueAfterCommand,
        SequencesCommand,
    )
    from cluster.primitives.queue.messages import Message
    from cluster.primitives.queue.rows import Queue
    from cluster.state.commands import Result

WALKED_MAX = 10_000
"""No queue has more dead letters below level 20."""


def purge(context: Context, command: PurgeCommand) -> Result:
    """Removes all messages but the dead letters. Their rows are deleted later, a few per log
    entry."""
    full = queue_key(command[NAMESPACE_AT], command[NAME_AT])
    queue = context.queues.get(context.txn, full)
    if queue is None:
        return 0, 0
    removed = queue.ready + queue.delayed + queue.leased
    if removed:
        prefix, last = rows.id_prefix(queue.live_id), b""
        if queue.dead > WALKED_MAX:
            last = rows.end_with_bodies(queue)
        else:
            _give_up_bodies(context, queue)
        context.garbage.add(context.txn, Table.QUEUE_READY, prefix, last)
        context.garbage.add(context.txn, Table.QUEUE_STATE, prefix, last)
        forget_id(context.txn, queue.live_id)
        queue.live_id = context.new_id()
        name_id(context.txn, queue.live_id, full)
        queue.front.cleared()
        queue.ready = queue.delayed = queue.leased = 0
        queue.nbytes = queue.dead_bytes
        context.queues.changed(full, queue)
    return 0, removed


def dlq_purge(context: Context, command: PurgeCommand) -> Result:
    """`(0, count)`: removes all dead letters."""
    full = queue_key(command[NAMESPACE_AT], command[NAME_AT])
    queue = context.queues.get(context.txn, full)
    if queue is None:
        return 0, 0
    removed = queue.dead
    if removed > WALKED_MAX:
        first = rows.message_key(queue.queue_id, 0)
        last = rows.message_key(queue.queue_id, queue.last_death)
        context.garbage.add(context.txn, Table.QUEUE_DEAD, first, last)
        queue.nbytes -= queue.dead_bytes
        queue.dead = queue.dead_bytes = 0
    else:
        for dead in list(rows.scan_dead(context.txn, queue.queue_id)):
            discard_dead(context, queue, dead)
        removed -= queue.dead
    context.queues.changed(full, queue)
    return 0, removed


def dlq_requeue(context: Context, command: SequencesCommand) -> Result:
    """Makes dead letters ready again, with a delivery count of 0. Other messages are ignored."""
    full = queue_key(command[NAMESPACE_AT], command[NAME_AT])
    queue = context.queues.get(context.txn, full)
    if queue is None:
        return (0,)
    for sequence in command[SEQUENCES_AT]:
        dead = rows.find_dead(context.txn, queue.queue_id, sequence)
        if dead is not None:
            _requeue(context, full, queue, dead, 0)
    context.queues.changed(full, queue)
    return (0,)


def dlq_requeue_after(context: Context, command: RequeueAfterCommand) -> Result:
    """`(0, count)`: like `dlq_requeue`, after a delay. Of all dead letters it takes the oldest
    `QUEUE_SEQUENCES_MAX`, and the client asks again."""
    _, _, _, _, namespace, name, delay_ms, takes_all, sequences = command
    full = queue_key(namespace, name)
    queue = context.queues.get(context.txn, full)
    if queue is None:
        return 0, 0
    before = queue.dead
    if takes_all:
        letters = list(islice(rows.scan_dead(context.txn, queue.queue_id), QUEUE_SEQUENCES_MAX))
    else:
        named = dict.fromkeys(sequences)
        found = (rows.find_dead(context.txn, queue.queue_id, each) for each in named)
        letters = [dead for dead in found if dead is not None]
    for dead in letters:
        _requeue(context, full, queue, dead, delay_ms)
    context.queues.changed(full, queue)
    return 0, before - queue.dead


def _requeue(context: Context, full: bytes, queue: Queue, dead: Message, delay_ms: int) -> None:
    take(context, queue, dead)
    if context.level >= OUTCOMES:
        dead.excused = dead.deliveries
    else:
        dead.deliveries = 0
    release(context, full, queue, dead, delay_ms)


def _give_up_bodies(context: Context, queue: Queue) -> None:
    """Marks all message bodies as garbage, except those of dead letters.

    Sequence numbers are never reused, so the ranges between dead letters stay valid.
    """
    dead = sorted(each.sequence for each in rows.scan_dead(context.txn, queue.queue_id))
    first = 1
    for sequence in (*dead, queue.last_sequence + 1):
        if first < sequence:
            start = rows.message_key(queue.queue_id, first)
            last = rows.message_key(queue.queue_id, sequence - 1)
            context.garbage.add(context.txn, Table.QUEUE_BODY, start, last)
        first = sequence + 1
