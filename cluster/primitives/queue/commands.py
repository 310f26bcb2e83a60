"""Handlers of queue commands.

The first message or configuration creates a queue. A missing queue counts as empty, never as an
error. The lowest priority number is delivered first, then the lowest sequence number.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster.levels import OUTCOMES, QUOTAS
from cluster.primitives.objects import name_id
from cluster.primitives.pauses import changed_retries
from cluster.primitives.queue import dedup
from cluster.primitives.queue import rows as rows
from cluster.primitives.queue.dedup import DEDUP_MS, DedupEntry
from cluster.primitives.queue.deletion import take_last
from cluster.primitives.queue.layouts import BATCH_ITEMS_AT, SEQUENCES_AT
from cluster.primitives.queue.limits import refuse_items
from cluster.primitives.queue.messages import LEASED, READY, Message, MessageBody
from cluster.primitives.queue.moves import (
    dead_letter,
    finish,
    give_back,
    hold,
    lease,
    release,
    take_leased,
    topic_of,
    withdraw,
)
from cluster.primitives.queue.reads import PAGE_BYTES_MAX, choose, only_fitting, refuse_large
from cluster.primitives.queue.rows import Queue, queue_key
from cluster.state.commands import CONSUMED, EMPTY, NAME_AT, NAMESPACE_AT
from flo.wire.messages.queue import DELIVERY_CONSUME

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.queue.layouts import (
        BatchItem,
        ConfigureCommand,
        DequeueCommand,
        EnqueueBatchCommand,
        EnqueueCommand,
        NackCommand,
        SequencesCommand,
        SetRetriesCommand,
        TouchCommand,
    )
    from cluster.state.commands import Result

CONSUMED_BYTES_MAX: Final = 256 << 10
"""Maximum bytes of one dequeue in consume mode, unless its first message is larger. It is lower
than for other answers, since consumed messages are stored with the session until the client has
them."""
LARGE_MAX: Final = 256
"""How many messages a dequeue examines to find one that is not too large for the client."""

_EMPTY: Final[Result] = (EMPTY,)
_DONE: Final[Result] = (0,)


def enqueue(context: Context, command: EnqueueCommand) -> Result:
    """`(0, sequence)`: adds a message. If its deduplication key was used recently, the result is
    the existing one, followed by 1 from level 5 on."""
    if context.quotas.queues:
        _, _, _, _, namespace, name, payload, priority, delay_ms, dedup_key = command
        item = (payload, priority, delay_ms, dedup_key)
        refusal = refuse_items(context, queue_key(namespace, name), [item])
        if refusal is not None:
            return refusal
    return enqueue_posted(context, command)


def enqueue_posted(context: Context, command: EnqueueCommand) -> Result:
    """The same beyond any limit, as the write that posted the message has succeeded."""
    _, _, _, _, namespace, name, payload, priority, delay_ms, dedup_name = command
    full = queue_key(namespace, name)
    queue = open_queue(context, full)
    sequence, repeated = _add(context, full, queue, (payload, priority, delay_ms, dedup_name))
    context.queues.changed(full, queue)
    return (0, sequence, 1) if repeated and context.level >= OUTCOMES else (0, sequence)


def enqueue_batch(context: Context, command: EnqueueBatchCommand) -> Result:
    """`(0, sequences)`: adds messages in their order. From level 5 on, a flag for each follows if
    any existed already."""
    full = queue_key(command[NAMESPACE_AT], command[NAME_AT])
    refusal = refuse_items(context, full, command[BATCH_ITEMS_AT])
    if refusal is not None:
        return refusal
    queue = open_queue(context, full)
    added = [_add(context, full, queue, item) for item in command[BATCH_ITEMS_AT]]
    context.queues.changed(full, queue)
    sequences = tuple(sequence for sequence, _ in added)
    if context.level >= OUTCOMES and any(repeated for _, repeated in added):
        return 0, sequences, tuple(int(repeated) for _, repeated in added)
    return 0, sequences


def dequeue(context: Context, command: DequeueCommand) -> Result:
    """Takes the first ready messages: leases them, or deletes them if the queue is in consume
    mode.

    From level 5 on, a client gets what is behind a message that is too large for it, and is refused
    only if there is nothing else. A refusal counts as a failed delivery.
    """
    _, _, _, _, namespace, name, count, visibility_ms, max_bytes = command
    full = queue_key(namespace, name)
    queue = context.queues.get(context.txn, full)
    if queue is None or not queue.ready:
        return _EMPTY
    consumes = queue.delivery == DELIVERY_CONSUME
    page_bytes = min(max_bytes, CONSUMED_BYTES_MAX if consumes else PAGE_BYTES_MAX)
    chosen = choose(rows.first_ready(context.txn, queue, count), count, page_bytes)
    refusal = refuse_large(chosen, max_bytes)
    if refusal is not None and context.level >= OUTCOMES:
        first = islice(rows.scan_ready(context.txn, queue.live_id), LARGE_MAX)
        fitting = choose(only_fitting(first, max_bytes), count, page_bytes)
        chosen, refusal = (fitting, None) if fitting else (chosen, refusal)
    if refusal is not None:
        _count_refusal(context, full, queue, chosen[0])
        result = refusal
    elif consumes:
        result = _consume(context, queue, chosen)
    else:
        result = _lease(context, queue, chosen, visibility_ms or queue.visibility_ms)
    context.queues.changed(full, queue)
    _wake_next(context, full, queue)
    return result


def ack(context: Context, command: SequencesCommand) -> Result:
    """Deletes leased messages. Those not leased are ignored."""
    full = queue_key(command[NAMESPACE_AT], command[NAME_AT])
    queue = context.queues.get(context.txn, full)
    if queue is None:
        return _DONE
    for sequence in command[SEQUENCES_AT]:
        message = take_leased(context, queue, sequence)
        if message is not None:
            finish(context, queue, message)
    context.queues.changed(full, queue)
    return _DONE


def nack(context: Context, command: NackCommand) -> Result:
    """Returns leased messages to the queue. Those not leased are ignored."""
    _, _, _, _, namespace, name, sequences, to_dead_letter = command
    full = queue_key(namespace, name)
    queue = context.queues.get(context.txn, full)
    if queue is None:
        return _DONE
    for sequence in sequences:
        message = take_leased(context, queue, sequence)
        if message is None:
            continue
        if to_dead_letter:
            dead_letter(context, queue, message)
        else:
            give_back(context, full, queue, message, 0)
    context.queues.changed(full, queue)
    return _DONE


def touch(context: Context, command: TouchCommand) -> Result:
    """Extends or shortens leases. Messages that are not leased are ignored."""
    _, _, _, _, namespace, name, sequences, extend_ms = command
    full = queue_key(namespace, name)
    queue = context.queues.get(context.txn, full)
    if queue is None:
        return _DONE
    at_ms = context.stamp_ms + (extend_ms or queue.visibility_ms)
    for sequence in sequences:
        message = take_leased(context, queue, sequence)
        if message is not None:
            hold(context, queue, message, LEASED, at_ms)
    context.queues.changed(full, queue)
    return _DONE


def configure(context: Context, command: ConfigureCommand) -> Result:
    """Changes settings. They apply from now on, not to existing leases."""
    _, _, _, _, namespace, name, delivery, visibility_ms, max_attempts = command
    full = queue_key(namespace, name)
    queue = open_queue(context, full)
    if delivery is not None:
        queue.delivery = delivery
    if visibility_ms is not None:
        queue.visibility_ms = visibility_ms
    if max_attempts is not None:
        queue.max_attempts = max_attempts
    context.queues.changed(full, queue)
    return _DONE


def set_retries(context: Context, command: SetRetriesCommand) -> Result:
    """Sets the pauses after failures. They apply to later failures."""
    _, _, _, _, namespace, name, first_ms, max_ms = command
    full = queue_key(namespace, name)
    queue = open_queue(context, full)
    queue.retries = changed_retries(queue.retries, first_ms, max_ms)
    context.queues.changed(full, queue)
    return _DONE


def open_queue(context: Context, full: bytes) -> Queue:
    """The queue of this name; creates it if needed."""
    return context.queues.get(context.txn, full) or make_queue(context, full)


def make_queue(context: Context, full: bytes) -> Queue:
    """Creates a queue, or replaces one whose messages were purged."""
    queue = Queue(context.new_id(), context.new_id(), take_last(context, full))
    if context.level >= QUOTAS:
        queue.uncounted = 0
    context.queues.create(context.txn, full, queue)
    name_id(context.txn, queue.live_id, full)
    return queue


def _add(context: Context, full: bytes, queue: Queue, item: BatchItem) -> tuple[int, bool]:
    """Adds a message and returns its sequence number; or that of the existing message with the same
    deduplication key, and true."""
    payload, priority, delay_ms, name = item
    sequence = queue.last_sequence + 1
    key = b""
    if name is not None:
        key = dedup.key_of(queue.queue_id, name)
        holder = dedup.holder_of(context, queue, key)
        if holder is not None:
            return holder, True
        known = DedupEntry(sequence, context.stamp_ms + DEDUP_MS)
        if context.level >= OUTCOMES:
            known = known._replace(home=queue.live_id, waits=int(delay_ms > 0))
        dedup.remember(context, key, known)
        key = key if known.home else b""
    queue.last_sequence = sequence
    body = MessageBody(context.stamp_ms, priority, payload)
    rows.insert_body(context.txn, queue.queue_id, sequence, body)
    message = Message(READY, sequence, priority, len(payload))
    message.dedup = key
    queue.nbytes += queue.counted(message)
    release(context, full, queue, message, delay_ms)
    return sequence, False


def _wake_next(context: Context, full: bytes, queue: Queue) -> None:
    """Wakes the next blocked call while messages are left, as a call that was woken may not take
    any."""
    topic = topic_of(full)
    context.touched[topic] = min(max(context.touched.get(topic, 0), 1), queue.ready)


def _count_refusal(context: Context, full: bytes, queue: Queue, ready: Message) -> None:
    """Counts a message that is too large for the client as a failed delivery, so that it does not
    block all others for ever."""
    _deliver(context, queue, ready)
    give_back(context, full, queue, ready, 0)


def _deliver(context: Context, queue: Queue, ready: Message) -> None:
    """Removes a message from the ready ones, and counts its next delivery."""
    withdraw(context, queue, ready)
    if ready.dedup and not ready.deliveries:
        dedup.keep(context, ready.dedup, ready.sequence, queue.live_id)
    ready.deliveries += 1


def _lease(context: Context, queue: Queue, chosen: list[Message], visibility_ms: int) -> Result:
    taken: list[Result] = []
    for message in chosen:
        _deliver(context, queue, message)
        if context.level < OUTCOMES:
            taken.append((message.sequence, message.deliveries))
        else:
            taken.append((message.sequence, message.deliveries, message.attempts))
    lease(context, queue, chosen, context.stamp_ms + visibility_ms)
    return 0, b"leased", queue.queue_id, tuple(taken)


def _consume(context: Context, queue: Queue, chosen: list[Message]) -> Result:
    messages: list[Result] = []
    for ready in chosen:
        body = rows.get_body(context.txn, queue.queue_id, ready.sequence)
        withdraw(context, queue, ready)
        finish(context, queue, ready)
        messages.append(
            (ready.sequence, body.payload, body.enqueued_at_ms, ready.attempts + 1, body.priority)
        )
    return 0, CONSUMED, tuple(messages)
