"""What workers are configured with, and what they give to their handlers."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Protocol, TypeAlias, TypeVar, cast

from flo._codec.payloads import construct, parse
from flo._validation.checks import block_ms_of, ms_within, number_of, within
from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.queue_types import Message
from flo.stream_types import StreamID, StreamRecord
from flo.wire.limits import LEASE_MS_MAX, QUEUE_COUNT_MAX, READ_LIMIT_MAX
from flo.wire.messages.outcomes import DeliveryOutcome

if TYPE_CHECKING:
    from flo.functions.outbox import Outbox

WORKER_BLOCK_MS_DEFAULT = 30_000

_T = TypeVar("_T")


@dataclass
class StreamWorkerOptions:
    """The settings of a `StreamWorker`. `FloClient.new_stream_worker` describes each field."""

    stream: str
    group: str = ""
    consumer: str = ""
    worker_id: str = ""
    concurrency: int = 10
    batch_size: int = 10
    block_ms: Duration = WORKER_BLOCK_MS_DEFAULT
    message_timeout: Duration = 300.0
    redeliver_pending_on_reconnect: bool = True
    claim_min_idle_ms: Duration = 0
    streams: tuple[str, ...] = ()
    """All streams that the worker reads, starting with `stream`."""
    return_on_disconnect: bool = False

    def __post_init__(self) -> None:
        self.streams = tuple(dict.fromkeys(filter(None, (self.stream, *self.streams))))
        if not self.streams:
            raise ValidationError(
                "a worker needs a stream to read: pass stream, or a list in streams"
            )
        self.stream = self.streams[0]
        self.block_ms = block_ms_of(self.block_ms) or WORKER_BLOCK_MS_DEFAULT
        for name, number in (("concurrency", self.concurrency), ("batch_size", self.batch_size)):
            within(name, number, 1, READ_LIMIT_MAX)
        self.message_timeout = message_timeout_s(self.message_timeout)
        self.claim_min_idle_ms = ms_within(
            "claim_min_idle_ms", self.claim_min_idle_ms, 0, LEASE_MS_MAX
        )


def streams_of(streams: Sequence[str]) -> tuple[str, ...]:
    """Raises ValidationError for a single name, which would be a stream for each letter."""
    if isinstance(streams, str):
        raise ValidationError(f"streams: expected a list, such as [{streams!r}]")
    return tuple(streams)


def check_handler(handler: object, expected: str = "an async function") -> None:
    """Raises ValidationError."""
    if not callable(handler):
        raise ValidationError(f"handler: expected {expected}, not {handler!r}")


def message_timeout_s(message_timeout: Duration) -> float:
    """Raises ValidationError."""
    timeout_s = number_of("message_timeout", message_timeout, "s")
    if not timeout_s > 0:
        raise ValidationError(f"message_timeout of {timeout_s}: it must be more than 0")
    return timeout_s


@dataclass
class QueueWorkerOptions:
    """The settings of a `QueueWorker`. `FloClient.new_queue_worker` describes each field."""

    queue: str
    concurrency: int = 10
    batch_size: int = 10
    block_ms: Duration = WORKER_BLOCK_MS_DEFAULT
    message_timeout: Duration = 300.0
    return_on_disconnect: bool = False

    def __post_init__(self) -> None:
        self.block_ms = block_ms_of(self.block_ms) or WORKER_BLOCK_MS_DEFAULT
        within("concurrency", self.concurrency, 1, READ_LIMIT_MAX)
        within("batch_size", self.batch_size, 1, QUEUE_COUNT_MAX)
        self.message_timeout = message_timeout_s(self.message_timeout)


class DeliveryHandle(Protocol):
    """What a worker lets a handler do with a delivery."""

    async def settle(self, outcome: DeliveryOutcome, ms: int | None = None) -> None:
        """Reports an outcome before the handler ends. Raises LeaseLostError, FloError."""
        ...


class DeliveryContext:
    """A queue message or stream record, as passed to a worker's handler.

    The message is acknowledged when the handler returns. If the handler raises, it is redelivered
    after a backoff that doubles with each failure; `NonRetryableError` makes it a dead letter. The
    worker renews the lease, and cancels the handler if another consumer receives the message after
    an outage. A plain `def` handler gets the subclass in `flo.sync`, whose methods block.

    In a context that you construct yourself, as in a test, `ack`, `nack` and `touch` do nothing.
    Its `outbox` checks writes and discards them; assign a mock to see them.
    """

    _delivery_handle: DeliveryHandle | None = None

    @property
    def payload(self) -> bytes:
        """The payload of the message or record."""
        raise NotImplementedError

    @cached_property
    def outbox(self) -> "Outbox":
        """The `Outbox` for writes to any partition and for starting runs.

        They commit with the acknowledgement, so they take effect once however often the handler
        runs. They are discarded if it raises or calls `nack`, or if another consumer has received
        the message. After `ack` or `nack`, a write raises `TxnFinishedError`.

        Writes to other partitions arrive after the commit. One that its target rejects, such as
        `incr` of text, is dropped. If a limit, a freeze, an outage or a cluster below level 21
        stops the commit, the message comes again without using an attempt, unless it has only one.
        On a `CONSUME` queue it cannot, so the writes take effect at most once.
        """
        from flo._delivery_outbox import outbox_of

        return outbox_of(self)

    def text(self) -> str:
        """Returns the payload decoded as UTF-8.

        Raises:
            ValueError: The payload is not valid UTF-8.
        """
        return self.payload.decode()

    def json(self) -> object:
        """Returns the payload parsed as JSON.

        Raises:
            ValueError: The payload is empty or not valid JSON.
        """
        return parse(self.payload)

    def into(self, cls: Callable[..., _T]) -> _T:
        """Parses the payload as JSON, and builds an object from it.

        Annotated fields, such as dates and nested classes, are converted if they fit their types.

        Args:
            cls: A class or factory. It receives a JSON object's fields as keyword arguments, or any
                other value as its only argument. Its exceptions propagate.

        Raises:
            ValueError: The payload is empty or not valid JSON.
        """
        return cast(_T, construct(self.payload, cls))

    async def ack(self) -> None:
        """Acknowledges the message and commits `outbox` now. A later exception does not undo this.

        Raises:
            LeaseLostError: Another consumer has since received the message.
        """
        await self._settle(DeliveryOutcome.DONE)

    async def nack(self, delay_ms: Duration = 0) -> None:
        """Releases the message now, for redelivery.

        Args:
            delay_ms: Milliseconds until redelivery (default 0).

        Raises:
            LeaseLostError: Another consumer has since received the message.
        """
        await self._settle(
            DeliveryOutcome.BACK, ms_within("delay_ms", delay_ms, 0, LEASE_MS_MAX) or None
        )

    async def touch(self) -> None:
        """Renews the message's lease, to confirm that this handler still holds it.

        The worker renews leases automatically. Call this before a step that must not run twice.

        Raises:
            LeaseLostError: Another consumer has since received the message.
        """
        await self._settle(DeliveryOutcome.HELD)

    async def _settle(self, outcome: DeliveryOutcome, ms: int | None = None) -> None:
        if self._delivery_handle is not None:
            await self._delivery_handle.settle(outcome, ms)


@dataclass
class StreamContext(DeliveryContext):
    """A stream record as passed to a worker's handler. Returning acknowledges it, and raising
    causes a retry; see `DeliveryContext`.
    """

    record: StreamRecord
    namespace: str
    stream: str
    group: str
    consumer: str

    @property
    def id(self) -> StreamID:
        """The record's id."""
        return self.record.id

    @property
    def stream_id(self) -> StreamID:
        """Alias of `id`: the record's id."""
        return self.record.id

    @property
    def payload(self) -> bytes:
        """The record's payload."""
        return self.record.payload

    @property
    def headers(self) -> dict[str, str]:
        """The record's headers, or an empty dict."""
        return self.record.headers or {}

    @property
    def delivery_count(self) -> int:
        """The number of deliveries of this record, starting at 1.

        Includes deliveries that were released before a handler started, although those do not count
        towards the group's `max_deliver`.
        """
        return max(1, self.record.id.token)

    @property
    def attempt(self) -> int:
        """Alias of `delivery_count`: the number of deliveries, starting at 1."""
        return self.delivery_count


@dataclass
class QueueContext(DeliveryContext):
    """A queue message as passed to a worker's handler. Returning acknowledges it, and raising
    causes a retry; see `DeliveryContext`.
    """

    message: Message
    namespace: str
    queue: str

    @property
    def id(self) -> int:
        """The message's sequence number."""
        return self.message.seq

    @property
    def payload(self) -> bytes:
        """The message's payload."""
        return self.message.payload

    @property
    def headers(self) -> dict[str, str]:
        """An empty dict, since queue messages have no headers."""
        return {}

    @property
    def delivery_count(self) -> int:
        """The number of deliveries of this message, starting at 1."""
        return max(1, self.message.delivery_count)

    @property
    def attempt(self) -> int:
        """Alias of `delivery_count`: the number of deliveries, starting at 1."""
        return self.delivery_count


StreamRecordHandler: TypeAlias = Callable[[StreamContext], Awaitable[None]]
"""An async handler of one record. Returning acknowledges it, and raising causes a redelivery."""

QueueMessageHandler: TypeAlias = Callable[[QueueContext], Awaitable[None]]
"""An async handler of one message. Returning acknowledges it, and raising causes a redelivery."""
