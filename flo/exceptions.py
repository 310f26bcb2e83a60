"""The exceptions of the client, all derived from `FloError`.

Two facts help to decide what to do next. `outcome` says what is known about the call: with
"not_applied" it had no effect and never will; with "unknown" it may have had one, or may still have
one (a timeout, a lost connection after sending). `retryable` says whether the same call may succeed
later without any change. `code` is a stable name for logs and scripts.

Example:
    try:
        await client.kv.put("order:7", b"paid")
    except FloError as error:
        if error.outcome == "unknown":
            ...  # read the key, or repeat the put if repeating it does no harm
        elif error.retryable:
            ...  # try again later
        else:
            raise
"""

import asyncio
import re
from datetime import datetime
from typing import ClassVar, Literal, TypeAlias, TypeVar

from flo._util.durations import amount_of
from flo._util.retry_after import RETRY_AFTER_MS_MAX, date_of
from flo._util.status_codes import VERSION, StatusCode
from flo.argument_types import Duration
from flo.wire.frames import TABLE_HASH
from flo.wire.phrases import STEP_FAILED
from flo.wire.status import Ran, Reason

Outcome: TypeAlias = Literal["not_applied", "unknown"]

_WORD_BREAK = re.compile(r"(?<=[a-z])(?=[A-Z])")
_ERROR_TYPE = re.compile(rf"(?:StepError: .*?{STEP_FAILED})*+(\w+)(?:: |\Z)")

_E = TypeVar("_E", bound="FloError")


class FloError(Exception):
    """The base class of all Flo errors. Errors can be copied and pickled.

    Attributes:
        retryable: Whether the same call may succeed later.
        outcome: "not_applied" if the call had no effect and never will; "unknown" if it may have
            had one, or still may.
    """

    retryable: bool = False
    outcome: Outcome = "not_applied"
    _operation: str = ""  # The refused operation, such as "kv.put".
    _connect_errors: tuple[type[OSError], ...] = ()  # Why each address could not be used.

    def __init__(
        self, *args: object, outcome: Outcome | None = None, retryable: bool | None = None
    ) -> None:
        super().__init__(*args)
        if outcome is not None:
            self.outcome = outcome
        if retryable is not None:
            self.retryable = retryable

    @property
    def code(self) -> str:
        """A stable error code, such as NOT_CONNECTED, from the class name or server's reason."""
        return _WORD_BREAK.sub("_", type(self).__name__.removesuffix("Error")).upper()

    def __reduce__(self) -> tuple[object, ...]:
        # By default, exceptions are restored by calling the class with `args`, which would require
        # every constructor to take just a message.
        return _restored, (type(self), self.args), self.__dict__


def _restored(kind: type[_E], args: tuple[object, ...]) -> _E:
    error = kind.__new__(kind)
    error.args = args
    return error


class NonRetryableError(FloError):
    """Raise this in a handler or function to fail without retries. The client never raises it."""


class PutManyError(FloError):
    """`kv.put_many` has stored only a part of its items.

    Attributes:
        attempted: The first so many items are stored, except those in `errors`. Later ones were
            not sent.
        errors: The error of each key that has failed, with its own `outcome`.
    """

    def __init__(self, attempted: int, errors: dict[str | bytes, FloError]) -> None:
        key, first = next(iter(errors.items()))
        unapplied = sum(each.outcome == "not_applied" for each in errors.values())
        super().__init__(
            f"put_many stopped after {attempted} items, of which {len(errors)} failed; "
            f"{key[:64]!r}: {first}",
            outcome="not_applied" if unapplied == attempted else "unknown",
            retryable=all(each.retryable for each in errors.values()),
        )
        self.attempted = attempted
        self.errors = errors


class UpcastError(FloError):
    """An event cannot be converted to its latest version: an upcaster is missing or has failed."""


class RetryAfterError(FloError):
    """Raise this in a job, step or message handler to say when to retry, in place of the backoff.

    It counts as a failed attempt, like any other exception. The client never raises it.

    Attributes:
        after: The time as it was given.

    Example:
        def check(status: int, headers: dict[str, str]) -> None:
            if status == 429:
                raise RetryAfterError(headers.get("Retry-After"), "the provider is busy")
    """

    retryable = True

    def __init__(self, after: Duration | datetime | None, message: str = "") -> None:
        """Creates the error.

        Args:
            after: Seconds, a `timedelta`, text such as "5m", a `datetime` with a time zone, or the
                value of a `Retry-After` header. The wait is at most 31 days. The usual backoff
                applies to None, to unreadable text, and to a time that is not in the future.
            message: What has happened, for the run's history.

        Raises:
            ValidationError: `after` has another type, or no time zone.
        """
        self.after = after
        given: object = after
        self._ms = None if isinstance(given, bool) else amount_of(given, 1000)
        self._date = date_of(after) if isinstance(after, str) and self._ms is None else None
        if self._ms is not None:
            self._ms = min(self._ms * 1000, RETRY_AFTER_MS_MAX)
            when = f"retry after {max(self._ms, 0) / 1000:.10g} s"
        elif isinstance(after, datetime) and after.utcoffset() is not None:
            self._date, when = after, f"retry at {after.isoformat()}"
        elif self._date is not None:
            when = f"retry at {self._date.isoformat()}"
        elif after is None or isinstance(after, str):
            # Another service has written this text, and its mistake must not end the run.
            when = "retry after the backoff" + (f", as {after!r:.80} is no time" if after else "")
        else:
            raise ValidationError(
                f"invalid RetryAfterError({after!r:.80}): expected seconds, a timedelta, a "
                "datetime with a time zone, or the text of a Retry-After header"
            )
        super().__init__(f"{message} ({when})" if message else when)


class RunFailedError(FloError):
    """A run has ended without a result: its `state` is "failed", "cancelled" or "timed_out"."""

    outcome: Outcome = "unknown"

    def __init__(self, run_id: str, state: str = "failed", error: str = "") -> None:
        super().__init__(f"run {run_id} {state.replace('_', ' ')}: {error}")
        self.run_id = run_id
        self.state = state
        self.error = error


class StepError(FloError):
    """A step, call or wait of a durable function failed permanently. Replays raise it again.

    Attributes:
        step: The step's name.
        error: The text of its last error.
        error_type: That error's class name, also across nested calls. None if no exception caused
            the failure, as with a cancelled call.
    """

    outcome: Outcome = "unknown"

    def __init__(self, step: str, error: str = "") -> None:
        super().__init__(f"{step}{STEP_FAILED}{error}")
        self.step = step
        self.error = error
        named = _ERROR_TYPE.match(error)
        self.error_type: str | None = named[1] if named else None

    def caused_by(self, *kinds: type[BaseException]) -> bool:
        """Returns whether the step failed with one of the given exception classes.

        Args:
            kinds: The classes to compare with `error_type`. Their subclasses match only if defined
                in the same module, since a replay may not have imported others.

        Example:
            error = StepError("charge", "ConnectionResetError: no answer")
            print(error.caused_by(OSError), error.caused_by(KeyError))  # True False
        """
        found = list(kinds)
        for kind in found:
            found += [each for each in kind.__subclasses__() if each.__module__ == kind.__module__]
        return any(kind.__name__ == self.error_type for kind in found)


class WaitTimeoutError(StepError):
    """A `ctx.receive` without a default, or a `ctx.call`, timed out in a durable function."""


class LeaseLostError(FloError):
    """The lease expired and another consumer received the message or record: stop handling it."""


class LockLostError(FloError):
    """The lock is not held, or was lost: stop the work that it protects. The message says why."""

    outcome: Outcome = "unknown"


class LockNotAcquiredError(FloError):
    """The lock did not become free within its `wait` time."""

    retryable = True


class NotConnectedError(FloError):
    """The client is not open: call `connect()`, or use it in `async with`."""


class ConnectionFailedError(FloError):
    """No node could be reached: check the addresses, and that nodes run."""

    retryable = True


class InvalidEndpointError(FloError):
    """The endpoint cannot be parsed. Pass one or more `host:port`, separated by commas."""


class WrongLoopError(FloError):
    """The client was opened in another event loop, thread or process: open a new client here."""


class UnexpectedEofError(FloError):
    """The connection closed before the response arrived, with no time or attempts left to retry."""

    retryable = True
    outcome: Outcome = "unknown"


class RequestTimeoutError(FloError, asyncio.TimeoutError):
    """No response arrived in time. Check `outcome` before retrying, or raise `timeout_ms`."""

    retryable = True
    outcome: Outcome = "unknown"


class ProtocolError(FloError):
    """A node's response violated the protocol, so its connection was dropped.

    Check that the address is the client port of a Flo node, and that the versions are compatible.
    """

    retryable = True


class InvalidMagicError(ProtocolError):
    """The peer does not use the Flo protocol: check that the address is a node's client port."""


class InvalidChecksumError(ProtocolError):
    """A response was corrupted in transit."""


class PayloadTooLargeError(ProtocolError):
    """A response exceeds the client's limit of 64 MiB."""


class IncompleteResponseError(ProtocolError):
    """A response lacks expected fields: node and client may have incompatible versions."""


class TableMismatchError(ProtocolError):
    """The node has another version of the protocol: upgrade the client with the cluster."""

    retryable = False

    def __init__(
        self, server_version: int, server_table: int, *, outcome: Outcome | None = None
    ) -> None:
        super().__init__(
            f"the node speaks protocol {server_version} with operation table "
            f"0x{server_table:016x}, this client {VERSION} with 0x{TABLE_HASH:016x}: upgrade the "
            "older one",
            outcome=outcome,
        )
        self.server_version = server_version
        self.server_table = server_table


class ValidationError(FloError):
    """An invalid argument, named in the message; nothing was sent."""


class NamespaceTooLargeError(ValidationError):
    """The namespace is longer than 63 bytes."""


class KeyTooLargeError(ValidationError):
    """The key and its namespace together are longer than 4,095 bytes."""


class ValueTooLargeError(ValidationError):
    """The value is longer than 16 MiB."""


class BlockTooLongError(ValidationError):
    """`block_ms` or `wait_ms` exceeds the limit of 300,000 ms."""


class ServerError(FloError):
    """A node refused the request; `status_code`, `reason` and `ran` come from the node."""

    default_message: ClassVar[str] = "The server refused the request"
    default_status: ClassVar[StatusCode] = StatusCode.ERROR_GENERIC
    reason: Reason = Reason.UNCLASSIFIED
    ran: Ran = Ran.UNKNOWN

    def __init__(
        self,
        message: str = "",
        status_code: StatusCode | None = None,
        *,
        reason: Reason = Reason.UNCLASSIFIED,
        ran: Ran = Ran.UNKNOWN,
        outcome: Outcome | None = None,
        retryable: bool | None = None,
    ) -> None:
        if outcome is None:
            outcome = "not_applied" if ran is Ran.NO else "unknown"
        super().__init__(message or self.default_message, outcome=outcome, retryable=retryable)
        self.status_code: StatusCode = self.default_status if status_code is None else status_code
        self.reason = reason
        self.ran = ran

    @property
    def code(self) -> str:
        """The name of the server's reason, such as CAS_MISMATCH."""
        return self.reason.name


class NotFoundError(ServerError):
    """The key, queue, stream or group does not exist."""

    default_message = "Not found"
    default_status = StatusCode.NOT_FOUND


class NoSuchTransactionError(NotFoundError):
    """The transaction has ended, expired, or was lost in a leader change: begin another one.

    If `outcome` is "unknown", an earlier attempt may have committed it: read the keys to find out.
    Do the same if another program may have committed it.
    """

    default_message = "No such transaction is open"


class BadRequestError(ServerError):
    """The request is invalid; the message says why. Change it before you try again."""

    default_message = "Bad request"
    default_status = StatusCode.BAD_REQUEST


class CrossShardError(BadRequestError):
    """The key is in another partition than the transaction; the transaction stays open.

    Give the keys of a transaction, and the routing key it begins with, one `{tag}` in common. A new
    directory with `partitions=1` needs no tags.
    """

    default_message = "The transaction would span partitions"


class TransactionTooLargeError(BadRequestError):
    """This write would exceed the transaction's size limit. It can still commit or roll back."""

    default_message = "The transaction is too large"


class TxnFinishedError(FloError):
    """The transaction was committed or rolled back: begin another one."""

    default_message = "The transaction has ended"


class TxnUnsupportedOpError(FloError):
    """This operation cannot be part of a transaction; the transaction stays open."""

    default_message = "This operation cannot be part of a transaction"


class ConflictError(ServerError):
    """The required version or condition does not hold: read the current state before retrying."""

    default_message = "Conflict"
    default_status = StatusCode.CONFLICT


class UnauthorizedError(ServerError):
    """The API key is missing or not valid, or lacks the permission; or the name is reserved."""

    default_message = "Unauthorized"
    default_status = StatusCode.UNAUTHORIZED

    @property
    def code(self) -> str:
        """UNAUTHORIZED, or the name of the server's reason if it has one."""
        return "UNAUTHORIZED" if self.reason is Reason.UNCLASSIFIED else self.reason.name


class OverloadedError(ServerError):
    """The node is overloaded: try again later, with fewer requests at a time."""

    retryable = True
    default_message = "Server overloaded"
    default_status = StatusCode.OVERLOADED


class UnavailableError(ServerError):
    """No leader was found in time, or the partition accepts no writes now: try again later."""

    retryable = True
    default_message = "Unavailable: no leader, or the partition accepts no writes"
    default_status = StatusCode.UNAVAILABLE


class RateLimitedError(ServerError):
    """A queue or namespace is at the limit that the message names, or there are too many requests
    per second: slow down."""

    retryable = True
    default_message = "Request rate limit exceeded"
    default_status = StatusCode.RATE_LIMITED


class InternalServerError(ServerError):
    """An internal error of the node; its log has the details."""

    default_message = "Internal server error"
    default_status = StatusCode.INTERNAL_ERROR


class GenericServerError(ServerError):
    """A server error whose status has no specific exception class; see `status_code`."""

    default_message = "Generic error"


def is_connection_error(exc: BaseException) -> bool:
    """Whether the error concerns the connection to the cluster rather than the request.

    Example:
        try:
            await client.kv.get("greeting")
        except FloError as error:
            if is_connection_error(error):
                await client.reconnect()
    """
    return isinstance(
        exc,
        (
            UnexpectedEofError,
            NotConnectedError,
            ConnectionFailedError,
            RequestTimeoutError,
            OSError,
        ),
    )
