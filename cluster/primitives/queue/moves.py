"""Moves messages between the states of a queue, and keeps its counts consistent.

A message is in exactly one state: ready, delayed, leased or dead. See `rows.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.levels import KEPT_DEAD_LETTERS
from cluster.primitives.objects import name_of_id
from cluster.primitives.pauses import pause_ms
from cluster.primitives.queue import dedup
from cluster.primitives.queue import rows as rows
from cluster.primitives.queue.messages import DEAD, DELAYED, LEASED, READY
from cluster.primitives.queue.rows import MESSAGE_TIMER
from cluster.state.checksum import corrupt
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.queue.messages import Message
    from cluster.primitives.queue.rows import Queue
    from cluster.state.store import ReadTransaction

DEAD_MAX = 10_000
"""Maximum dead letters of a queue below level 20; beyond it, the oldest are deleted."""
_WORKER_LEASE_MS = 30_000
"""A message does not store when its lease began, so the usual lengths stand in for that."""


def topic_of(full: bytes) -> bytes:
    """The topic of calls blocked on a queue: its full key without the leading NUL."""
    return full[1:]


def hold(context: Context, queue: Queue, message: Message, state: int, at_ms: int) -> None:
    """Makes a message delayed or leased until `at_ms`, with a timer."""
    message.state = state
    message.at_ms = at_ms
    what = rows.insert_pending(context.txn, queue.live_id, message)
    context.timers.insert(context.txn, at_ms, MESSAGE_TIMER, what)
    if state == DELAYED:
        queue.delayed += 1
    else:
        queue.leased += 1


def lease(context: Context, queue: Queue, messages: list[Message], at_ms: int) -> None:
    """Like `hold`, for leases that will most likely end soon; see `leases.py`."""
    context.leases.add(context, queue.live_id, messages, at_ms)
    queue.leased += len(messages)


def take_leased(context: Context, queue: Queue, sequence: int) -> Message | None:
    """Ends the lease of a message, and returns it; None when it is not leased. The caller must give
    it a new state."""
    message = context.leases.take(queue.live_id, sequence)
    if message is not None:
        queue.leased -= 1
        return message
    message = rows.get_pending(context.txn, queue.live_id, sequence)
    if message is None or message.state != LEASED:
        return None
    _take_pending(context, queue, message)
    return message


def _take_pending(context: Context, queue: Queue, message: Message) -> None:
    if context.leases.take(queue.live_id, message.sequence) is None:
        what = rows.delete_pending(context.txn, queue.live_id, message.sequence)
        context.timers.remove(context.txn, message.at_ms, MESSAGE_TIMER, what)
    if message.state == DELAYED:
        queue.delayed -= 1
    else:
        queue.leased -= 1


def find(context: Context, queue: Queue, sequence: int) -> Message | None:
    """A message in any state; None when it was acknowledged, purged or discarded."""
    txn = context.txn
    pending = context.leases.get(queue.live_id, sequence)
    if pending is None:
        pending = rows.get_pending(txn, queue.live_id, sequence)
    if pending is not None:
        return pending
    body = rows.find_body(txn, queue.queue_id, sequence)
    return None if body is None else find_with(txn, queue, sequence, body.priority)


def find_with(txn: ReadTransaction, queue: Queue, sequence: int, priority: int) -> Message | None:
    """Like `find`, for a message whose priority is known."""
    return (
        rows.find_ready(txn, queue.live_id, priority, sequence)
        or rows.get_pending(txn, queue.live_id, sequence)
        or rows.find_dead(txn, queue.queue_id, sequence)
    )


def take(context: Context, queue: Queue, message: Message) -> None:
    """Takes a message out of any state. The caller must give it a new one or delete it."""
    if message.state == READY:
        withdraw(context, queue, message)
    elif message.state == DEAD:
        take_dead(context, queue, message)
        if message.dedup:
            # The queue may have been purged since it died.
            dedup.keep(context, message.dedup, message.sequence, queue.live_id)
    else:
        _take_pending(context, queue, message)


def withdraw(context: Context, queue: Queue, ready: Message) -> None:
    """Removes a message from the ready ones. The caller must give it a new state."""
    rows.delete_ready(context.txn, ready)
    queue.front.removed(ready)
    queue.ready -= 1


def offer(context: Context, full: bytes, queue: Queue, message: Message) -> None:
    """Makes a message ready. Its delivery count stays."""
    message.state = READY
    rows.insert_ready(context.txn, queue.live_id, message)
    queue.front.added(message)
    queue.ready += 1
    context.touch(topic_of(full), 1)


def release(context: Context, full: bytes, queue: Queue, message: Message, delay_ms: int) -> None:
    """Makes a message ready after a delay, which may be 0."""
    if delay_ms > 0:
        hold(context, queue, message, DELAYED, context.stamp_ms + delay_ms)
    else:
        offer(context, full, queue, message)


def give_back(context: Context, full: bytes, queue: Queue, message: Message, delay_ms: int) -> None:
    """Like `release`, but makes it a dead letter after its last allowed delivery."""
    if message.attempts < queue.max_attempts:
        release(context, full, queue, message, delay_ms)
    else:
        dead_letter(context, queue, message)


def pause_after(queue: Queue, message: Message) -> int:
    """The pause after the latest failure of a message, in milliseconds."""
    return pause_ms(queue.retries, message.attempts, message.sequence, message.deliveries)


def dead_letter(context: Context, queue: Queue, message: Message) -> None:
    """Makes a message a dead letter."""
    queue.last_death += 1
    message.state = DEAD
    message.death = queue.last_death
    rows.put_dead(context.txn, queue.queue_id, message)
    queue.dead += 1
    queue.dead_bytes += queue.counted(message)
    if context.level < KEPT_DEAD_LETTERS and queue.dead > DEAD_MAX:
        discard_dead(context, queue, next(rows.scan_dead(context.txn, queue.queue_id)))


def discard_dead(context: Context, queue: Queue, dead: Message) -> None:
    """Deletes a dead letter. Its deduplication key is free."""
    take_dead(context, queue, dead)
    rows.delete_body(context.txn, queue.queue_id, dead.sequence)
    queue.nbytes -= queue.counted(dead)
    if dead.dedup:
        dedup.free(context, dead.dedup, dead.sequence)


def finish(context: Context, queue: Queue, message: Message) -> None:
    """Deletes a message whose work is done, which was taken out of its state. It keeps its
    deduplication key, if it has one, for the rest of the time."""
    rows.delete_body(context.txn, queue.queue_id, message.sequence)
    queue.nbytes -= queue.counted(message)
    if message.dedup:
        dedup.keep(context, message.dedup, message.sequence, 0)


def take_dead(context: Context, queue: Queue, dead: Message) -> None:
    """Removes a dead letter. The caller must give the message a new state or delete it."""
    rows.delete_dead(context.txn, queue.queue_id, dead)
    queue.dead -= 1
    queue.dead_bytes -= queue.counted(dead)


def message_due(context: Context, what: bytes) -> None:
    """Handles the end of a delay or lease."""
    live_id, sequence = rows.split_message_key(what)
    full = name_of_id(context.txn, live_id)
    if full is None:
        return  # The queue was purged; its timers are deleted later.
    queue = context.queues.get(context.txn, full)
    pending = rows.get_pending(context.txn, live_id, sequence)
    if queue is None or pending is None:
        raise corrupt(Table.QUEUE_STATE, what, "a timer refers to a missing message or queue")
    rows.delete_pending(context.txn, live_id, sequence)
    if pending.state == DELAYED:
        queue.delayed -= 1
        offer(context, full, queue, pending)
    else:
        queue.leased -= 1
        since_ms = pending.at_ms - max(queue.visibility_ms, _WORKER_LEASE_MS)
        if context.freeze.excuses(context.level, since_ms):
            pending.excused = min(pending.excused + 1, pending.deliveries)
        give_back(context, full, queue, pending, 0)
    context.queues.changed(full, queue)
