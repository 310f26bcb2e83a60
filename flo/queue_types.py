"""Options and results of queue operations."""

from dataclasses import dataclass, field
from enum import IntEnum

from flo._util.delivered import Delivered
from flo.argument_types import Duration, Payload


class MessageSeq(int):
    """A message's sequence number: an `int` with two extra attributes.

    Attributes:
        token: Identifies the delivery of a dequeued message, so that `ack`, `nack` and `touch` do
            nothing once another consumer has received it. 0 means no particular delivery.
        repeated: Whether `enqueue` added nothing, and returned the number of an earlier message
            with the same `dedup_key`.
    """

    token: int
    repeated: bool

    def __new__(cls, seq: int, token: int = 0, *, repeated: bool = False) -> "MessageSeq":
        found = super().__new__(cls, seq)
        found.token = token
        found.repeated = repeated
        return found

    def __reduce__(self) -> tuple[object, ...]:
        return _message_seq, (int(self), self.token, self.repeated)


def _message_seq(seq: int, token: int, repeated: bool) -> MessageSeq:
    return MessageSeq(seq, token, repeated=repeated)


class Delivery(IntEnum):
    """How a queue delivers its messages."""

    LEASE = 0
    """Messages are leased, and delivered again unless they are acknowledged in time: at least
    once."""
    CONSUME = 1
    """Messages are deleted when they are dequeued: at most once."""


@dataclass
class EnqueueOptions:
    """Options for `queue.enqueue` and `queue.enqueue_batch`.

    Attributes:
        namespace: Overrides the client's namespace.
        priority: 0 (default) to 255. Lower numbers are delivered first.
        delay_ms: Milliseconds until delivery (default 0).
        dedup_key: Skip the message if one with this key was enqueued in the last five minutes.
    """

    namespace: str | None = None
    priority: int = 0
    delay_ms: Duration = 0
    dedup_key: str | bytes | None = None


@dataclass
class DequeueOptions:
    """Options for `queue.dequeue` and `queue.consume`.

    Attributes:
        namespace: Overrides the client's namespace.
        block_ms: Milliseconds to wait for the first message, up to 300,000. With None (default) or
            0, `dequeue` does not wait.
        visibility_ms: Lease duration in milliseconds. Default: 30 s, or for `dequeue` the queue's
            setting.
    """

    namespace: str | None = None
    block_ms: Duration | None = None
    visibility_ms: Duration | None = None


@dataclass
class AckOptions:
    """Options for `queue.ack`.

    Attributes:
        namespace: Overrides the client's namespace.
    """

    namespace: str | None = None


@dataclass
class NackOptions:
    """Options for `queue.nack`.

    Attributes:
        namespace: Overrides the client's namespace.
        to_dlq: Make the messages dead letters instead of redelivering them.
        delay_ms: Milliseconds until delivery (default 0).
    """

    namespace: str | None = None
    to_dlq: bool = False
    delay_ms: Duration = 0


@dataclass
class QueueTouchOptions:
    """Options for `queue.touch`.

    Attributes:
        namespace: Overrides the client's namespace.
        extend_ms: The new lease duration in milliseconds from now. Default: the queue's setting.
    """

    namespace: str | None = None
    extend_ms: Duration | None = None


@dataclass
class PeekOptions:
    """Options for `queue.peek`.

    Attributes:
        namespace: Overrides the client's namespace.
    """

    namespace: str | None = None


@dataclass
class DlqListOptions:
    """Options for `queue.dlq_list`.

    Attributes:
        namespace: Overrides the client's namespace.
        limit: Maximum number of dead letters, 1 to 1,000 (default 100).
        cursor: The previous page's cursor. Default: the first page.
    """

    namespace: str | None = None
    limit: int = 100
    cursor: bytes | None = None


@dataclass
class DlqRequeueOptions:
    """Options for `queue.dlq_requeue`.

    Attributes:
        namespace: Overrides the client's namespace.
        delay_ms: Milliseconds until delivery (default 0).
    """

    namespace: str | None = None
    delay_ms: Duration = 0


@dataclass
class QueueConfigureOptions:
    """Settings for `queue.configure`. None leaves a setting unchanged.

    Attributes:
        namespace: Overrides the client's namespace.
        delivery: `LEASE` (at least once, the default) or `CONSUME` (at most once).
        visibility_ms: Lease duration of a dequeued message in milliseconds (default 30,000).
        max_attempts: Deliveries before an unacknowledged message becomes a dead letter (default 5).
        retry_ms: Backoff in milliseconds after a worker's first failure (default 1,000). It doubles
            with each further failure.
        retry_max_ms: Maximum backoff in milliseconds (default 300,000). Setting only one of the two
            keeps the other, unless `retry_ms` would exceed this; then both are equal.
    """

    namespace: str | None = None
    delivery: Delivery | None = None
    visibility_ms: Duration | None = None
    max_attempts: int | None = None
    retry_ms: Duration | None = None
    retry_max_ms: Duration | None = None


@dataclass
class QueueListOptions:
    """Options for `queue.list`.

    Attributes:
        namespace: Overrides the client's namespace.
        prefix: List only names with this prefix.
        limit: Maximum queues per page, 1 to 1,000 (default 100).
        cursor: The previous page's cursor. Default: the first page.
    """

    namespace: str | None = None
    prefix: str | bytes = ""
    limit: int = 100
    cursor: bytes | None = None


@dataclass
class QueueItem:
    """One message for `queue.enqueue_batch`, with its own settings.

    Attributes:
        priority: 0 (default) to 255. Lower numbers are delivered first.
        delay_ms: Milliseconds until delivery (default 0).
        dedup_key: Skip the message if one with this key was enqueued in the last five minutes.
    """

    payload: Payload
    priority: int = 0
    delay_ms: Duration = 0
    dedup_key: str | bytes | None = None


@dataclass
class Message(Delivered):
    """A message from a queue.

    Attributes:
        seq: The sequence number to pass to `ack`, `nack` or `touch`.
        enqueued_at_ms: The time of the enqueue, in Unix milliseconds.
        delivery_count: The number of deliveries, including this one.
    """

    seq: int
    payload: bytes
    enqueued_at_ms: int = 0
    delivery_count: int = 0
    priority: int = 0

    def _data(self) -> bytes:
        return self.payload


@dataclass
class DequeueResult:
    """The `messages` from `queue.dequeue`, `queue.peek` or `queue.dlq_list`; possibly none.

    Attributes:
        cursor: Continues a `dlq_list`; None on its last page.
    """

    messages: list[Message] = field(default_factory=list[Message])
    cursor: bytes | None = field(default=None, compare=False, repr=False)


@dataclass
class QueueInfo:
    """A queue's counts of ready, delayed, leased and dead messages, and its delivery mode."""

    name: str
    ready: int
    delayed: int
    leased: int
    dead: int
    delivery: Delivery


@dataclass
class QueueListResult:
    """One page from `queue.list`, sorted by name. `cursor` is None on the last page."""

    queues: list[QueueInfo]
    cursor: bytes | None

    @property
    def has_more(self) -> bool:
        """Whether there are further queues."""
        return self.cursor is not None


@dataclass
class QueueUsage:
    """A queue's size without its dead letters, and its limits. A limit of None means unlimited.

    `payload_bytes` is None until the messages from before level 20 are counted.
    """

    name: str
    messages: int
    payload_bytes: int | None
    max_messages: int | None
    max_bytes: int | None
