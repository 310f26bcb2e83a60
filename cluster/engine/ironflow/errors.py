"""The response that each error becomes."""

import logging

from cluster.engine.ironflow.calls import ApiError, Message
from flo import exceptions
from flo.functions._sourcing.groups import GroupStateError
from flo.functions._store.expressions import MissingLibraryError
from flo.wire.status import Reason

_STATUSES = {
    "invalid_argument": 400,
    "out_of_range": 400,
    "unauthenticated": 401,
    "permission_denied": 403,
    "not_found": 404,
    "already_exists": 409,
    "aborted": 409,
    "failed_precondition": 412,
    "resource_exhausted": 429,
    "canceled": 499,
    "unimplemented": 501,
    "unavailable": 503,
    "deadline_exceeded": 504,
}
_RETRYABLE = (408, 429, 503, 504)
_TOO_LARGE = (Reason.FIELD_TOO_LONG, Reason.TXN_TOO_LARGE)
_CODES = (
    (GroupStateError, "failed_precondition"),
    (exceptions.ValidationError | exceptions.BadRequestError, "invalid_argument"),
    (exceptions.NotFoundError, "not_found"),
    (exceptions.ConflictError | exceptions.LeaseLostError, "aborted"),
    (exceptions.UnauthorizedError, "permission_denied"),
    (MissingLibraryError, "unimplemented"),
)

_logger = logging.getLogger("flo.engine")


def too_large(message: str) -> ApiError:
    return ApiError("invalid_argument", message, status=413)


def enterprise_only(what: str, instead: str) -> ApiError:
    """What Ironflow answers without a licence. The SDKs know it by the status."""
    message = (
        f"{what} is a feature of Ironflow's enterprise edition, which Flo does not support: "
        f"{instead}"
    )
    return ApiError("failed_precondition", message, status=402)


def refusal_of(error: Exception, call: str) -> ApiError:
    """Logs what is a fault of the server, and tells the client nothing of it."""
    if isinstance(error, ApiError):
        return error
    if isinstance(error, exceptions.FloError) and (refusal := _of_cluster(error)) is not None:
        return refusal
    _logger.error("Ironflow API call %s failed", call, exc_info=error)
    return ApiError("internal", "internal error: see the node's log for details")


def status_of(error: ApiError, *, is_connect: bool = False) -> int:
    if is_connect and error.code == "failed_precondition":
        return error.status or 400
    return error.status or _STATUSES.get(error.code, 500)


def document_of(error: ApiError) -> Message:
    """One form for Connect and REST. Some clients read `error`, and others `message`."""
    return {
        "code": error.code,
        "message": error.message,
        "error": error.name or error.message,
        "retryable": status_of(error) in _RETRYABLE,
    }


def _of_cluster(error: exceptions.FloError) -> ApiError | None:
    message, reason = str(error), getattr(error, "reason", None)
    if isinstance(error, exceptions.ValueTooLargeError) or reason in _TOO_LARGE:
        return too_large(message)
    for kinds, code in _CODES:
        if isinstance(error, kinds):
            return ApiError(code, message)
    if not error.retryable and not isinstance(
        error, exceptions.NotConnectedError | exceptions.UnavailableError
    ):
        return None
    if error.outcome == "unknown":
        return ApiError("deadline_exceeded", f"{message}; the call may have taken effect")
    if isinstance(error, exceptions.OverloadedError | exceptions.RateLimitedError):
        return ApiError("resource_exhausted", message)
    return ApiError("unavailable", message)
