"""The registry's rows for queues, which are routed by name, like keys."""

from __future__ import annotations

from flo.wire.codec.op import KEY_READ, KEY_WRITE, Op, OpTraits, messages, row
from flo.wire.messages.core import Deleted, Done
from flo.wire.messages.outcomes import SettleResult
from flo.wire.messages.queue import (
    DeadLetterPage,
    Enqueued,
    EnqueuedBatch,
    QueueAck,
    QueueConfigure,
    QueueDelete,
    QueueDequeue,
    QueueDlqList,
    QueueDlqPage,
    QueueDlqPurge,
    QueueDlqRequeue,
    QueueDlqRequeueDelayed,
    QueueEnqueue,
    QueueEnqueueBatch,
    QueueList,
    QueueListing,
    QueueMessages,
    QueueNack,
    QueuePeek,
    QueuePurge,
    QueuePurgeResult,
    QueueSetRetries,
    QueueSettle,
    QueueStats,
    QueueSummary,
    QueueTouch,
)
from flo.wire.queue import own as queue_own
from flo.wire.queue import sdk as queue
from flo.wire.queue import settle as queue_settle

ROWS: tuple[Op, ...] = (
    row(
        0x170,
        "queue.enqueue",
        KEY_WRITE,
        messages(QueueEnqueue, Enqueued, queue.ENQUEUE_V1, queue.ENQUEUE_V2),
    ),
    row(
        0x171,
        "queue.dequeue",
        # A write, since it leases messages.
        KEY_WRITE,
        messages(QueueDequeue, QueueMessages, queue.DEQUEUE_V1, queue.DEQUEUE_V2),
    ),
    row(0x172, "queue.ack", KEY_WRITE, messages(QueueAck, Done, queue.ACK, queue.ACK)),
    row(0x174, "queue.nack", KEY_WRITE, messages(QueueNack, Done, queue.NACK_V1, queue.NACK_V2)),
    row(
        0x176,
        "queue.dlq_list",
        KEY_READ,
        messages(QueueDlqList, QueueMessages, queue.DLQ_LIST_V1, queue.DLQ_LIST_V2),
    ),
    row(
        0x178,
        "queue.dlq_requeue",
        KEY_WRITE,
        messages(QueueDlqRequeue, Done, queue.DLQ_REQUEUE, queue.DLQ_REQUEUE),
    ),
    row(
        0x17B,
        "queue.stats",
        KEY_READ,
        messages(QueueStats, QueueSummary, queue_own.STATS, None),
    ),
    row(
        0x17C,
        "queue.peek",
        KEY_READ,
        messages(QueuePeek, QueueMessages, queue.PEEK_V1, queue.PEEK_V2),
    ),
    row(0x17D, "queue.touch", KEY_WRITE, messages(QueueTouch, Done, queue.TOUCH, None)),
    row(
        0x17F,
        "queue.purge",
        KEY_WRITE,
        messages(QueuePurge, QueuePurgeResult, queue_own.PURGE, None),
    ),
    row(
        0x198,
        "queue.list",
        OpTraits("read", "all", True),
        messages(QueueList, QueueListing, queue_own.LIST, None),
    ),
    row(
        0xF002,
        "queue.enqueue_batch",
        KEY_WRITE,
        messages(QueueEnqueueBatch, EnqueuedBatch, queue_own.ENQUEUE_BATCH, None),
    ),
    # 0x177, dlq_delete, deletes single messages, so it does not fit here.
    row(
        0xF010,
        "queue.dlq_purge",
        KEY_WRITE,
        messages(QueueDlqPurge, QueuePurgeResult, queue_own.DLQ_PURGE, None),
    ),
    row(
        0xF011,
        "queue.configure",
        KEY_WRITE,
        messages(QueueConfigure, Done, queue_own.CONFIGURE, None),
    ),
    row(
        0xF012,
        "queue.settle",
        KEY_WRITE,
        messages(QueueSettle, SettleResult, queue_settle.SETTLE, None),
    ),
    row(
        0xF013,
        "queue.set_retries",
        KEY_WRITE,
        messages(QueueSetRetries, Done, queue_settle.SET_RETRIES, None),
    ),
    row(
        0xF014,
        "queue.dlq_requeue_after",
        KEY_WRITE,
        messages(QueueDlqRequeueDelayed, QueuePurgeResult, queue_settle.DLQ_REQUEUE_AFTER, None),
    ),
    row(
        0xF015,
        "queue.dlq_page",
        KEY_READ,
        messages(QueueDlqPage, DeadLetterPage, queue_settle.DLQ_PAGE, None),
    ),
    row(0xF038, "queue.delete", KEY_WRITE, messages(QueueDelete, Deleted, queue_own.DELETE, None)),
)
