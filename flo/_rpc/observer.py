"""Reports what a client does: typed events, and lines of the logger "flo"."""

import logging
from collections.abc import Callable
from dataclasses import dataclass, fields
from typing import Literal, TypeAlias

from flo.stream_types import StreamID

_logger = logging.getLogger("flo")


@dataclass(frozen=True, slots=True)
class CallFinished:
    """An observer event: a client call returned or raised.

    Attributes:
        operation: The call's name, such as "kv.put".
        partition: None if the call involved no partition, or several.
        endpoint: The node of the latest attempt, or None if there was none.
        outcome: "ok", which includes reading a missing key, or else the error's outcome.
        error: None if "ok". For a cancelled call, the CancelledError.
    """

    operation: str
    namespace: str | None
    partition: int | None
    endpoint: str | None
    attempts: int
    duration_ms: float
    outcome: Literal["ok", "not_applied", "unknown"]
    error: BaseException | None


@dataclass(frozen=True, slots=True)
class CallRetried:
    """An observer event: an attempt failed with `cause`, and is retried after `pause_ms`."""

    operation: str
    partition: int | None
    endpoint: str | None
    attempts: int
    pause_ms: float
    cause: str


@dataclass(frozen=True, slots=True)
class Connected:
    """A connection to a node was opened, which took `duration_ms`."""

    endpoint: str
    duration_ms: float


@dataclass(frozen=True, slots=True)
class ConnectFailed:
    """A node could not be reached, for the `failures`th time in a row."""

    endpoint: str
    cause: str
    failures: int
    retry_in_ms: float


@dataclass(frozen=True, slots=True)
class Disconnected:
    """A connection ended; `unanswered` requests were lost with it."""

    endpoint: str
    cause: str
    unanswered: int


@dataclass(frozen=True, slots=True)
class RecordHandled:
    """A handler of a stream worker returned or failed; `error` is the reason of a failure."""

    stream: str
    group: str
    id: StreamID
    duration_ms: float
    error: Exception | None


@dataclass(frozen=True, slots=True)
class MessageHandled:
    """A handler of a queue worker returned or failed; `error` is the reason of a failure."""

    queue: str
    seq: int
    duration_ms: float
    error: Exception | None


ClientEvent: TypeAlias = (
    CallFinished
    | CallRetried
    | Connected
    | ConnectFailed
    | Disconnected
    | RecordHandled
    | MessageHandled
)

ClientObserver: TypeAlias = Callable[[ClientEvent], None]
"""Called with each event, in the client's event loop: it must return quickly and not block."""


class EventReporter:
    """Passes events to the observer, if there is one, and logs retries and connection events."""

    def __init__(self, observer: ClientObserver | None = None) -> None:
        self.observer = observer

    def report(self, event: ClientEvent) -> None:
        """Never raises: errors of the observer are logged."""
        _log(event)
        if self.observer is None:
            return
        try:
            self.observer(event)
        except Exception:  # An error in the observer must not change the result of a call.
            _logger.exception("the observer raised an exception for event %s", event)


def _log(event: ClientEvent) -> None:
    if isinstance(event, CallFinished | RecordHandled | MessageHandled):
        return
    level = logging.DEBUG if isinstance(event, CallRetried) else logging.INFO
    if _logger.isEnabledFor(level):
        _logger.log(level, "%s", _text(event), extra=_extra(event))


def _text(event: CallRetried | Connected | ConnectFailed | Disconnected) -> str:
    match event:
        case CallRetried(operation, partition, endpoint, attempts, pause_ms, cause):
            where = "" if partition is None else f" on partition {partition}"
            return (
                f"{operation}{where}: attempt {attempts} at {endpoint} failed ({cause}), retrying "
                f"in {pause_ms:.0f} ms"
            )
        case Connected(endpoint, duration_ms):
            return f"connected to {endpoint} in {duration_ms:.1f} ms"
        case ConnectFailed(endpoint, cause, failures, retry_in_ms):
            return (
                f"could not connect to {endpoint} ({cause}), {failures} times in a row; retrying "
                f"in {retry_in_ms:.0f} ms"
            )
        case Disconnected(endpoint, cause, unanswered):
            return f"{endpoint}: {cause}; {unanswered} requests were not answered"


def _extra(event: ClientEvent) -> dict[str, object]:
    """The event as fields of a log record, with a prefix to avoid reserved names."""
    values = {f"flo_{each.name}": getattr(event, each.name) for each in fields(event)}
    return {"flo_event": type(event).__name__, **values}
