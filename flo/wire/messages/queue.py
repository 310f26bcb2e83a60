"""Requests and responses of queues.

A request is routed by the queue's name, like a key. Times are in milliseconds. None selects the
queue's setting, unless the field says otherwise.
"""

from __future__ import annotations

from typing import TypeAlias

from flo.wire.messages.named_tuple import NamedTuple
from flo.wire.messages.outcomes import KEEPS_NONE, DeliveryOutcome, RetryBackoff, SettleResult

DELIVERY_LEASE = 0
"""Messages are leased, and delivered again unless they are acknowledged in time."""
DELIVERY_CONSUME = 1
"""Messages are deleted when they are delivered."""


class QueueEnqueue(NamedTuple):
    """Adds a message to a queue, and creates the queue if needed. The lowest `priority` is
    delivered first.

    It is delivered after `delay_ms`. If a recent message has the same `dedup_key` (1 to 255 bytes),
    nothing is added, and the response is that message's sequence number.
    """

    namespace: bytes
    queue: bytes
    payload: bytes
    priority: int = 0
    delay_ms: int = 0
    dedup_key: bytes | None = None


class QueueItem(NamedTuple):
    """One message of a batch: the fields of `QueueEnqueue`."""

    payload: bytes
    priority: int = 0
    delay_ms: int = 0
    dedup_key: bytes | None = None


class QueueEnqueueBatch(NamedTuple):
    """Adds 1 to 1000 messages to a queue, in order, all or none.

    Together they must fit into one frame.
    """

    namespace: bytes
    queue: bytes
    items: tuple[QueueItem, ...]


class QueueDequeue(NamedTuple):
    """Takes up to `count` (1 to 100) messages, waiting up to `wait_ms` for the first.

    If the queue uses leases, they are leased for `visibility_ms`.
    """

    namespace: bytes
    queue: bytes
    count: int = 1  # type: ignore[assignment]
    wait_ms: int = 0
    visibility_ms: int | None = None


class QueuePeek(NamedTuple):
    """Returns the next `count` (1 to 100) messages without taking them."""

    namespace: bytes
    queue: bytes
    count: int = 1  # type: ignore[assignment]


class QueueAck(NamedTuple):
    """Deletes leased messages. Others are ignored."""

    namespace: bytes
    queue: bytes
    sequences: tuple[int, ...]


class QueueNack(NamedTuple):
    """Returns leased messages at once, or makes them dead letters. Others are ignored."""

    namespace: bytes
    queue: bytes
    sequences: tuple[int, ...]
    to_dead_letter: bool = False


class QueueTouch(NamedTuple):
    """Makes leases end `extend_ms` from now. Messages that are not leased are ignored.

    None is the queue's visibility timeout.
    """

    namespace: bytes
    queue: bytes
    sequences: tuple[int, ...]
    extend_ms: int | None = None


class MessageOutcomeReport(NamedTuple):
    """What a consumer reports about one message.

    `token` is that of the delivery, or 0 for whichever there is now. `ms` is for the outcomes that
    have a time; None is the queue's setting.
    """

    sequence: int
    token: int
    outcome: DeliveryOutcome
    ms: int | None = None


class QueueSettle(NamedTuple):
    """Reports the outcomes of deliveries, in one step.

    A report changes nothing if another consumer has got the message since. One whose lease has
    merely ended counts.
    """

    namespace: bytes
    queue: bytes
    items: tuple[MessageOutcomeReport, ...]


class QueueSetRetries(NamedTuple):
    """Sets the pauses after failures; creates the queue if needed."""

    namespace: bytes
    queue: bytes
    retries: RetryBackoff
    keeps: int = KEEPS_NONE


class QueueDlqList(NamedTuple):
    """Lists dead letters, oldest first. `limit` (1 to 1000) None is the default of 100."""

    namespace: bytes
    queue: bytes
    limit: int | None = None


class QueueDlqPage(NamedTuple):
    """Lists dead letters from the `cursor` of the previous page, or from the oldest."""

    namespace: bytes
    queue: bytes
    limit: int = 100
    cursor: int = 0


class QueueDlqRequeue(NamedTuple):
    """Returns dead letters to their queue, with a delivery count of 0. Unknown ones are ignored."""

    namespace: bytes
    queue: bytes
    sequences: tuple[int, ...]


class QueueDlqRequeueDelayed(NamedTuple):
    """Returns dead letters to their queue after a delay, with a delivery count of 0: all, or those
    with these sequence numbers. The response tells how many."""

    namespace: bytes
    queue: bytes
    delay_ms: int = 0
    sequences: tuple[int, ...] | None = None


class QueueDlqPurge(NamedTuple):
    """Deletes all dead letters of a queue."""

    namespace: bytes
    queue: bytes


class QueuePurge(NamedTuple):
    """Deletes all messages of a queue except its dead letters."""

    namespace: bytes
    queue: bytes


class QueueDelete(NamedTuple):
    """Deletes a queue with its settings; one that holds messages or dead letters only with
    `force`."""

    namespace: bytes
    queue: bytes
    force: bool = False


class QueueList(NamedTuple):
    """Returns one page of the queues whose name starts with a prefix.

    `limit` (1 to 1000) None is the default of 100.
    """

    namespace: bytes
    prefix: bytes = b""
    limit: int | None = None
    cursor: bytes = b""


class QueueStats(NamedTuple):
    """Returns the number of messages in each state."""

    namespace: bytes
    queue: bytes


class QueueConfigure(NamedTuple):
    """Changes a queue's settings; None leaves one unchanged.

    `delivery` is DELIVERY_LEASE (the default) or DELIVERY_CONSUME. `visibility_ms` is how long a
    lease lasts (30 s by default), `max_attempts` (1 to 65,535) the number of deliveries after which
    a message is a dead letter (5 by default).
    """

    namespace: bytes
    queue: bytes
    delivery: int | None = None
    visibility_ms: int | None = None
    max_attempts: int | None = None


class Enqueued(NamedTuple):
    """The message's sequence number, larger than that of every earlier message of the queue.

    `repeated`: nothing was added, and the number is that of an earlier message with the same
    deduplication key. Only our client is told.
    """

    sequence: int
    repeated: bool = False


class EnqueuedBatch(NamedTuple):
    """The sequence numbers of a batch, in the order of its items, and for each whether it is that
    of an earlier message; `repeated` is empty if none is."""

    sequences: tuple[int, ...]
    repeated: tuple[bool, ...] = ()


class QueueMessage(NamedTuple):
    """A message of a queue. `delivery_count` includes this delivery.

    Official v1 clients get only sequence and payload: the other fields are read as 0. `token`
    identifies the delivery among those of this message; only our client gets it.
    """

    sequence: int
    payload: bytes
    enqueued_at_ms: int
    delivery_count: int
    priority: int
    token: int = 0


class QueueMessages(NamedTuple):
    """Messages in the order of delivery, or dead letters oldest first."""

    messages: tuple[QueueMessage, ...]


class DeadLetterPage(NamedTuple):
    """Dead letters, oldest first. `cursor` is 0 on the last page."""

    messages: tuple[QueueMessage, ...]
    cursor: int = 0


class QueuePurgeResult(NamedTuple):
    """How many messages were removed from where they were."""

    removed: int


class QueueSummary(NamedTuple):
    """A queue, with the number of its messages in each state."""

    name: bytes
    ready: int
    delayed: int
    leased: int
    dead: int
    delivery: int = DELIVERY_LEASE


class QueueListing(NamedTuple):
    """One page of queues. `cursor` continues it; None on the last page, and only there."""

    queues: tuple[QueueSummary, ...]
    cursor: bytes | None


QueueBody: TypeAlias = (
    QueueEnqueue
    | QueueEnqueueBatch
    | QueueDequeue
    | QueuePeek
    | QueueAck
    | QueueNack
    | QueueTouch
    | QueueSettle
    | QueueSetRetries
    | QueueDlqList
    | QueueDlqPage
    | QueueDlqRequeue
    | QueueDlqRequeueDelayed
    | QueueDlqPurge
    | QueuePurge
    | QueueDelete
    | QueueList
    | QueueStats
    | QueueConfigure
)

QueueResult: TypeAlias = (
    Enqueued
    | EnqueuedBatch
    | SettleResult
    | QueueMessages
    | DeadLetterPage
    | QueuePurgeResult
    | QueueSummary
    | QueueListing
)
