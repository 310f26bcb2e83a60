"""Converts refusals and lost connections to exceptions with helpful messages."""

from flo._rpc.call import Call
from flo._rpc.handler_scope import attempt_limit, is_in_handler
from flo._rpc.transport import ChannelLost
from flo.exceptions import (
    BadRequestError,
    ConflictError,
    ConnectionFailedError,
    CrossShardError,
    FloError,
    GenericServerError,
    InternalServerError,
    NoSuchTransactionError,
    NotFoundError,
    Outcome,
    OverloadedError,
    RateLimitedError,
    RequestTimeoutError,
    ServerError,
    TransactionTooLargeError,
    UnauthorizedError,
    UnavailableError,
)
from flo.types import StatusCode
from flo.wire.status import FROZEN_STATUS, Ran, Reason, Refusal, Status

# More specific classes than those of the status.
_ERROR_OF_REASON: dict[Reason, type[ServerError]] = {
    Reason.NO_SUCH_TRANSACTION: NoSuchTransactionError,
    Reason.WRONG_ROUTING_KEY: CrossShardError,
    Reason.TXN_TOO_LARGE: TransactionTooLargeError,
    Reason.WRITES_STOPPED: UnavailableError,
}

_ERROR_OF_STATUS: dict[Status, type[ServerError]] = {
    Status.NOT_FOUND: NotFoundError,
    Status.BAD_REQUEST: BadRequestError,
    Status.CONFLICT: ConflictError,
    Status.UNAUTHORIZED: UnauthorizedError,
    Status.OVERLOADED: OverloadedError,
    Status.UNAVAILABLE: UnavailableError,
    Status.RATE_LIMITED: RateLimitedError,
    Status.INTERNAL: InternalServerError,
}

# Refusals that concern the state of the node. An earlier copy of the request may have run all the
# same. Every other refusal is the result of the request, and the same for all copies.
_OF_THE_NODE = frozenset(
    (
        Status.UNAVAILABLE,
        Status.OVERLOADED,
        Status.RATE_LIMITED,
        Status.INTERNAL,
        Status.GENERIC_ERROR,
    )
)
_TRY_AGAIN = frozenset((Status.UNAVAILABLE, Status.OVERLOADED))
# The partition table that led to this node may be outdated.
_STALE_ROUTE = frozenset((Reason.LEADER_UNKNOWN, Reason.ANSWER_LOST))

ONE_PARTITION = "A new directory with partitions=1 needs no tags"
_CHECK_FIRST = (
    ". It may have been executed, or may still be: check the current state before retrying"
)


def may_try_again(refusal: Refusal) -> bool:
    """Whether a retry, at this node or another, may succeed."""
    return refusal.status in _TRY_AGAIN or is_waited_out(refusal)


def is_waited_out(refusal: Refusal) -> bool:
    """Whether a freeze or failover has stopped a handler that must not run a second time."""
    is_frozen = refusal.reason is Reason.WRITES_STOPPED and refusal.status == FROZEN_STATUS
    return (is_frozen or is_stale_route(refusal)) and attempt_limit.get() == 1 and is_in_handler()


def is_stale_route(refusal: Refusal) -> bool:
    """Whether this was the wrong node for the request."""
    return refusal.reason in _STALE_ROUTE


def is_of_the_node(refusal: Refusal) -> bool:
    """Whether an earlier copy of the request may have run in spite of this refusal."""
    # A node with an older version may not know an operation that another node has already run.
    return refusal.reason is Reason.UNKNOWN_OP or refusal.status in _OF_THE_NODE


def refusal_error(call: Call, refusal: Refusal) -> ServerError:
    """The exception for a refusal."""
    status = StatusCode(int(refusal.status))
    outcome = _outcome_of(call, refusal)
    message = f"{call}: {refusal.message or status.message()}"
    if is_of_the_node(refusal):
        message += f" ({call.effort()})"
    if refusal.reason is Reason.WRONG_ROUTING_KEY:
        message += f". {ONE_PARTITION}"
    if outcome == "unknown":
        message += _CHECK_FIRST
    kind = _ERROR_OF_REASON.get(refusal.reason) or _ERROR_OF_STATUS.get(refusal.status)
    error = (kind or GenericServerError)(
        message, status, reason=refusal.reason, ran=refusal.ran, outcome=outcome
    )
    error._operation = call.operation
    return error


def _outcome_of(call: Call, refusal: Refusal) -> Outcome:
    if call.changes and refusal.ran is not Ran.NO:
        return "unknown"
    if refusal.reason is Reason.NO_SUCH_TRANSACTION and call.copies and call.copies.is_forgotten:
        return "unknown"
    # An earlier copy may have run while the caller still had the right.
    lacks_right = refusal.status is Status.UNAUTHORIZED and refusal.reason is Reason.UNCLASSIFIED
    return call.outcome if lacks_right or is_of_the_node(refusal) else "not_applied"


def key_error(call: Call, refused: UnauthorizedError) -> FloError:
    """The exception for a call that has no connection, because the nodes refuse the key."""
    return UnauthorizedError(f"{call}: {refused}{_advice(call)}", ran=Ran.NO, outcome=call.outcome)


def lost_error(call: Call, lost: ChannelLost) -> FloError:
    """The exception for a connection that was lost before the response."""
    message = f"{call}: {lost.message} ({call.effort()})" + _advice(call)
    return lost.error(message, outcome=call.outcome)


def ended_error(call: Call, ended: ChannelLost) -> FloError:
    """The exception for a call that the program itself ended."""
    return ended.error(f"{call}: {ended.message}{_advice(call)}", outcome=call.outcome)


def timeout_error(call: Call) -> FloError:
    """The exception for a timeout."""
    advice = _advice(call) or ". Try again, or raise timeout_ms"
    message = f"{call}: no answer in time ({call.effort()}){advice}"
    return RequestTimeoutError(message, outcome=call.outcome)


def unreachable_error(call: Call, why: str) -> FloError:
    """The exception for a request that could not be sent in time."""
    message = f"{call}: {why} ({call.effort()}){_advice(call)}"
    return ConnectionFailedError(message, outcome=call.outcome)


def slots_error(call: Call, in_flight_max: int) -> FloError:
    """The exception for a call that was queued until its timeout."""
    return OverloadedError(
        f"{call}: {in_flight_max} calls of this client were in flight for the whole "
        f"{call.budget_s * 1000:g} ms: reduce concurrency, or raise in_flight_max{_advice(call)}",
        reason=Reason.TOO_MANY_PROPOSALS,
        ran=Ran.NO,
        outcome=call.outcome,
    )


def _advice(call: Call) -> str:
    return _CHECK_FIRST if call.outcome == "unknown" else ""
