"""Options and results of queue operations."""

from dataclasses import dataclass, field
from enum import IntEnum

from flo.argument_types import Duration, Payload


class MessageSeq(int):
    """The sequence number of a message: an ordinary number, which knows a little more.

    That of a dequeued message has the `token` of its delivery: `ack`, `nack` and `touch` change
    nothing if another consumer has got the message since. 0 is no particular delivery.

    That of an enqueued one is `repeated` if nothing was added, because it belongs to an earlier
    message with the same dedup key.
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
    """How a message is stored.

    priority: 0 to 255; lower numbers are delivered first.
    delay_ms: the message is delivered after this time.
    dedup_key: the message is skipped if one with this key was enqueued in the last five minutes.
    """

    namespace: str | None = None
    priority: int = 0
    delay_ms: Duration = 0
    dedup_key: str | bytes | None = None


@dataclass
class DequeueOptions:
    """How messages are taken.

    block_ms: how long to wait for a first message, at most 300,000; None or 0 does not wait.
    visibility_ms: how long they are leased to the caller; None is the queue's setting, 30 s unless
        it was changed.
    """

    namespace: str | None = None
    block_ms: Duration | None = None
    visibility_ms: Duration | None = None


@dataclass
class AckOptions:
    """Where the queue is."""

    namespace: str | None = None


@dataclass
class NackOptions:
    """Whether returned messages are delivered again, after `delay_ms`, or become dead letters."""

    namespace: str | None = None
    to_dlq: bool = False
    delay_ms: Duration = 0


@dataclass
class QueueTouchOptions:
    """How much longer messages stay leased, from now; None is the queue's setting."""

    namespace: str | None = None
    extend_ms: Duration | None = None


@dataclass
class PeekOptions:
    """Where the queue is."""

    namespace: str | None = None


@dataclass
class DlqListOptions:
    """How many dead letters to list, 1 to 1,000."""

    namespace: str | None = None
    limit: int = 100


@dataclass
class DlqRequeueOptions:
    """Where the queue is, and after which time the messages are delivered."""

    namespace: str | None = None
    delay_ms: Duration = 0


@dataclass
class QueueConfigureOptions:
    """Settings of a queue; None leaves one as it is.

    delivery: leases (the default), or each message at most once.
    visibility_ms: how long a dequeued message is leased.
    max_attempts: deliveries before an unacknowledged message becomes a dead letter.
    retry_ms: the backoff after the first failure in a worker, doubled after each later one, up to
        `retry_max_ms`. Default 1 s and 5 min; if only one is given, the other gets its default.
    """

    namespace: str | None = None
    delivery: Delivery | None = None
    visibility_ms: Duration | None = None
    max_attempts: int | None = None
    retry_ms: Duration | None = None
    retry_max_ms: Duration | None = None


@dataclass
class QueueListOptions:
    """Which queues to list: names that begin with `prefix`, at most `limit`, from `cursor` on."""

    namespace: str | None = None
    prefix: str | bytes = ""
    limit: int = 100
    cursor: bytes | None = None


@dataclass
class QueueItem:
    """One message of a batch; see `EnqueueOptions`."""

    payload: Payload
    priority: int = 0
    delay_ms: Duration = 0
    dedup_key: str | bytes | None = None


@dataclass
class Message:
    """One message of a queue. `delivery_count` counts this delivery."""

    seq: int
    payload: bytes
    enqueued_at_ms: int = 0
    delivery_count: int = 0
    priority: int = 0


@dataclass
class DequeueResult:
    """Messages; the list may be empty."""

    messages: list[Message] = field(default_factory=list[Message])


@dataclass
class QueueInfo:
    """How many messages of a queue are in which state."""

    name: str
    ready: int
    delayed: int
    leased: int
    dead: int
    delivery: Delivery


@dataclass
class QueueListResult:
    """Queues by name. `cursor` continues the listing; None on the last page."""

    queues: list[QueueInfo]
    cursor: bytes | None

    @property
    def has_more(self) -> bool:
        """Whether there are further queues."""
        return self.cursor is not None


@dataclass
class QueueUsage:
    """What a queue holds, without its dead letters, and its limits; None stands for no limit.

    `payload_bytes` is None until the messages from before level 20 are counted.
    """

    name: str
    messages: int
    payload_bytes: int | None
    max_messages: int | None
    max_bytes: int | None
