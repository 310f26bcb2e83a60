"""The rules of queues for requests that were not read from the wire, see `rules`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flo.wire.limits import (
    QUEUE_BATCH_ITEMS_MAX,
    QUEUE_COUNT_MAX,
    QUEUE_DLQ_LIMIT_MAX,
    QUEUE_SEQUENCES_MAX,
    TTL_MS_MAX,
    U8_MAX,
    U32_MAX,
    U64_MAX,
    WAIT_MS_MAX,
    check_queue,
    in_range,
    is_flag,
)
from flo.wire.messages.outcomes import DeliveryOutcome

if TYPE_CHECKING:
    from flo.wire.messages.queue import (
        QueueAck,
        QueueDequeue,
        QueueDlqList,
        QueueDlqRequeue,
        QueueEnqueue,
        QueueEnqueueBatch,
        QueueNack,
        QueuePeek,
        QueueSettle,
        QueueTouch,
    )


def enqueue(enqueue: QueueEnqueue, value_bytes_max: int) -> bool:
    check_queue(enqueue.namespace, enqueue.queue)
    return _is_message(enqueue[2:], value_bytes_max)


def enqueue_batch(batch: QueueEnqueueBatch, value_bytes_max: int) -> bool:
    check_queue(batch.namespace, batch.queue)
    return 1 <= len(batch.items) <= QUEUE_BATCH_ITEMS_MAX and all(
        _is_message(item, value_bytes_max) for item in batch.items
    )


def _is_message(message: tuple[bytes, int, int, bytes | None], value_bytes_max: int) -> bool:
    payload, priority, delay_ms, dedup_key = message
    return (
        len(payload) <= value_bytes_max
        and in_range(priority, 0, U8_MAX)
        and in_range(delay_ms, 0, TTL_MS_MAX)
        and (dedup_key is None or 1 <= len(dedup_key) <= U8_MAX)
    )


def dequeue(dequeue: QueueDequeue, _value_bytes_max: int) -> bool:
    namespace, queue, count, wait_ms, visibility_ms = dequeue
    check_queue(namespace, queue)
    return (
        in_range(count, 1, QUEUE_COUNT_MAX)
        and in_range(wait_ms, 0, WAIT_MS_MAX)
        and (visibility_ms is None or in_range(visibility_ms, 1, U32_MAX))
    )


def peek(peek: QueuePeek, _value_bytes_max: int) -> bool:
    namespace, queue, count = peek
    check_queue(namespace, queue)
    return in_range(count, 1, QUEUE_COUNT_MAX)


def dlq_list(listing: QueueDlqList, _value_bytes_max: int) -> bool:
    check_queue(listing.namespace, listing.queue)
    return listing.limit is None or in_range(listing.limit, 1, QUEUE_DLQ_LIMIT_MAX)


def sequences(
    request: QueueAck | QueueNack | QueueTouch | QueueDlqRequeue, _value_bytes_max: int
) -> bool:
    check_queue(request.namespace, request.queue)
    return len(request.sequences) <= QUEUE_SEQUENCES_MAX and all(
        in_range(sequence, 0, U64_MAX) for sequence in request.sequences
    )


def nack(nack: QueueNack, value_bytes_max: int) -> bool:
    return is_flag(nack.to_dead_letter) and sequences(nack, value_bytes_max)


def touch(touch: QueueTouch, value_bytes_max: int) -> bool:
    extend_ms = touch.extend_ms
    return (extend_ms is None or in_range(extend_ms, 1, U32_MAX)) and sequences(
        touch, value_bytes_max
    )


def settle(settle: QueueSettle, _value_bytes_max: int) -> bool:
    check_queue(settle.namespace, settle.queue)
    return len(settle.items) <= QUEUE_SEQUENCES_MAX and all(
        in_range(sequence, 0, U64_MAX)
        and in_range(token, 0, U32_MAX)
        and type(outcome) is DeliveryOutcome
        and (ms is None or in_range(ms, 0, U32_MAX))
        for sequence, token, outcome, ms in settle.items
    )
