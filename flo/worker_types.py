"""What workers are configured with, and what they give to their handlers."""

import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeAlias, TypeVar, cast

from flo._validation.checks import block_ms_of, ms_within, number_of, within
from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.queue_types import Message
from flo.stream_types import StreamID, StreamRecord
from flo.wire.limits import LEASE_MS_MAX, QUEUE_COUNT_MAX, READ_LIMIT_MAX
from flo.wire.messages.outcomes import Outcome

WORKER_BLOCK_MS_DEFAULT = 30_000

_T = TypeVar("_T")


@dataclass
class StreamWorkerOptions:
    """How a worker works; see `FloClient.new_stream_worker`."""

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
    """All of them, `stream` first."""
    return_on_disconnect: bool = False

    def __post_init__(self) -> None:
        self.streams = tuple(dict.fromkeys(filter(None, (self.stream, *self.streams))))
        if not self.streams:
            raise ValidationError("a worker needs a stream, or several in streams")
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
        raise ValidationError(f"streams: give a list, as [{streams!r}]")
    return tuple(streams)


def check_handler(handler: object) -> None:
    """Raises ValidationError."""
    if not callable(handler):
        raise ValidationError(f"handler: give an async function, not {handler!r}")


def message_timeout_s(message_timeout: Duration) -> float:
    """Raises ValidationError."""
    timeout_s = number_of("message_timeout", message_timeout, "s")
    if not timeout_s > 0:
        raise ValidationError(f"message_timeout of {timeout_s}: it must be more than 0")
    return timeout_s


@dataclass
class QueueWorkerOptions:
    """How a worker works; see `FloClient.new_queue_worker`."""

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


class Grip(Protocol):
    """What a worker lets a handler do with a delivery."""

    async def settle(self, outcome: Outcome, ms: int | None = None) -> None:
        """Reports an outcome before the handler ends. Raises LeaseLostError, FloError."""
        ...


class DeliveryContext:
    """A message or record in the hands of a worker's handler.

    When the handler returns, it is acknowledged. When the handler raises, it is delivered again
    after a pause, which doubles with each failure; after `NonRetryableError` it is a dead letter.
    Its lease is renewed meanwhile. If another consumer gets it all the same, after an outage, the
    handler is cancelled.

    A context that a program makes itself, as for a test, belongs to no delivery: `ack`, `nack` and
    `touch` do nothing.
    """

    _grip: Grip | None = None

    @property
    def payload(self) -> bytes:
        """Its payload."""
        raise NotImplementedError

    def text(self) -> str:
        """The payload as text in UTF-8. Raises ValueError."""
        return self.payload.decode()

    def json(self) -> object:
        """The payload, parsed as JSON. Raises ValueError."""
        if not self.payload:
            raise ValueError("the payload is empty")
        parsed: object = json.loads(self.payload)
        return parsed

    def into(self, cls: Callable[..., _T]) -> _T:
        """The payload as an object: the fields of a JSON object are the arguments of `cls`.

        Any other JSON value is its only argument. Raises ValueError, and what `cls` does.
        """
        value = self.json()
        if isinstance(value, dict):
            return cls(**cast(dict[str, object], value))
        return cls(value)

    async def ack(self) -> None:
        """Acknowledges it now, before the handler returns; an error after that changes nothing.

        Raises LeaseLostError if another consumer has got it since.
        """
        await self._settle(Outcome.DONE)

    async def nack(self, delay_ms: Duration = 0) -> None:
        """Gives it back now, to be delivered again after `delay_ms`. Raises LeaseLostError."""
        await self._settle(Outcome.BACK, ms_within("delay_ms", delay_ms, 0, LEASE_MS_MAX) or None)

    async def touch(self) -> None:
        """Renews the lease, and so finds out whether it still holds. Raises LeaseLostError.

        The worker renews it anyway: call this before a step that must not be done twice.
        """
        await self._settle(Outcome.HELD)

    async def _settle(self, outcome: Outcome, ms: int | None = None) -> None:
        if self._grip is not None:
            await self._grip.settle(outcome, ms)


@dataclass
class StreamContext(DeliveryContext):
    """A record in the hands of a worker's handler; see `DeliveryContext`."""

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
        """The record's id."""
        return self.record.id

    @property
    def payload(self) -> bytes:
        """The record's payload."""
        return self.record.payload

    @property
    def headers(self) -> dict[str, str]:
        """The record's headers, none when it has none."""
        return self.record.headers or {}

    @property
    def delivery_count(self) -> int:
        """How often the record was delivered, at least 1.

        Deliveries that went back before a handler began count here, though not towards the limit
        of the group.
        """
        return max(1, self.record.id.token)

    @property
    def attempt(self) -> int:
        """The same."""
        return self.delivery_count


@dataclass
class QueueContext(DeliveryContext):
    """A message in the hands of a worker's handler; see `DeliveryContext`."""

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
        """Always empty: messages of queues have none."""
        return {}

    @property
    def delivery_count(self) -> int:
        """How often the message was delivered, at least 1."""
        return max(1, self.message.delivery_count)

    @property
    def attempt(self) -> int:
        """The same."""
        return self.delivery_count


StreamRecordHandler: TypeAlias = Callable[[StreamContext], Awaitable[None]]
"""Handles one record: it is done when this returns, and delivered again when this raises."""

QueueMessageHandler: TypeAlias = Callable[[QueueContext], Awaitable[None]]
"""Handles one message: it is done when this returns, and delivered again when this raises."""
