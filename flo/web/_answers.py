"""What a route returns, and the problems that errors become."""

from base64 import b64encode
from collections.abc import AsyncGenerator, Mapping, Sequence
from http import HTTPStatus
from json import JSONEncoder
from typing import NamedTuple, TypeAlias

from flo.exceptions import (
    BadRequestError,
    FloError,
    RateLimitedError,
    ServerError,
    UnauthorizedError,
    ValidationError,
    ValueTooLargeError,
)
from flo.wire.status import FROZEN_STATUS, STATUS_OF_REASON, Ran, Reason, Status

Headers: TypeAlias = Sequence[tuple[bytes, bytes]]
Document: TypeAlias = dict[str, object]

JSON = "application/json"
BYTES = "application/octet-stream"
EVENTS = "text/event-stream"
PROBLEM = "application/problem+json"

NO_STORE = (b"cache-control", b"no-store")
JSON_HEADERS = ((b"content-type", JSON.encode()), NO_STORE)
BYTES_HEADERS = ((b"content-type", BYTES.encode()), NO_STORE)
_PROBLEM_HEADERS = ((b"content-type", PROBLEM.encode()), NO_STORE)
_RETRY_AFTER = (b"retry-after", b"1")
_ADVICE = {401: (b"www-authenticate", b'Bearer realm="flo"'), 429: _RETRY_AFTER, 503: _RETRY_AFTER}

_STATUSES = {
    Status.BAD_REQUEST: 400,
    Status.UNAUTHORIZED: 403,
    Status.NOT_FOUND: 404,
    Status.CONFLICT: 409,
}
_TITLES = {413: "Content Too Large"}
"""Where versions of Python differ."""
_encode = JSONEncoder(ensure_ascii=False, check_circular=False, allow_nan=False).encode


class BufferedHttpResponse:
    __slots__ = ("body", "headers", "status")

    def __init__(self, status: int, headers: Headers, body: bytes = b"") -> None:
        self.status = status
        self.headers = headers
        self.body = body


class SseResponse(NamedTuple):
    """Server-sent events. The next chunk is asked for when the client has taken the last one."""

    chunks: AsyncGenerator[bytes, None]


class ProblemError(Exception):
    """Ends a request with `application/problem+json`."""

    def __init__(
        self, status: int, code: str, detail: str, *, ran: str = "no", headers: Headers = ()
    ) -> None:
        super().__init__(detail)
        self.status = status
        self.code = code
        self.ran = ran
        self.headers = headers

    def answer(self) -> BufferedHttpResponse:
        document = {
            "status": self.status,
            "title": _TITLES.get(self.status) or HTTPStatus(self.status).phrase,
            "code": self.code,
            "ran": self.ran,
            "detail": str(self),
        }
        advice = [_ADVICE[self.status]] if self.status in _ADVICE else []
        return BufferedHttpResponse(
            self.status, [*_PROBLEM_HEADERS, *advice, *self.headers], encoded(document)
        )


def malformed(detail: str) -> ProblemError:
    return ProblemError(400, "malformed", detail)


def out_of_range(detail: str) -> ProblemError:
    return ProblemError(400, "out_of_range", detail)


def not_found(kind: str, name: str) -> ProblemError:
    return ProblemError(404, "not_found", f"there is no {kind} {shown(name)}")


def problem_of(
    error: FloError, *, is_conditional: bool = False, has_body: bool = False
) -> ProblemError:
    """With `is_conditional`, a conflict means that a condition of the request did not hold."""
    if isinstance(error, ValueTooLargeError):
        return ProblemError(413, "too_large", str(error))
    if isinstance(error, ValidationError):
        return malformed(str(error))
    reason = error.reason if isinstance(error, ServerError) else None
    ran = "unknown" if error.outcome == "unknown" else "no"
    if ran == "unknown" and isinstance(error, ServerError) and error.ran is Ran.YES:
        ran = "yes"
    if isinstance(error, BadRequestError) and reason is Reason.UNCLASSIFIED and ran == "no":
        return ProblemError(400, "refused", str(error))
    if isinstance(error, UnauthorizedError) and reason in (None, Reason.UNCLASSIFIED):
        return ProblemError(403, "forbidden", str(error), ran=ran)
    if isinstance(error, RateLimitedError) and reason is Reason.UNCLASSIFIED and ran == "no":
        return ProblemError(429, "limit_reached", str(error))
    status = _status_of(reason, ran)
    if status == 507 and isinstance(error, ServerError) and error.status_code == int(FROZEN_STATUS):
        status = 503
    if status == 409 and is_conditional and reason is not Reason.WRONG_TYPE:
        status = 412
    if status == 413 and not has_body:
        status = 400
    return ProblemError(status, error.code.lower(), str(error), ran=ran)


def _status_of(reason: Reason | None, ran: str) -> int:
    if reason is not None and STATUS_OF_REASON[reason] is Status.INTERNAL:
        return 500
    if ran != "no":
        return 504
    if reason is None:
        return 503
    special = {
        Reason.WRITES_STOPPED: 507,
        Reason.WRONG_TYPE: 409,
        Reason.FIELD_TOO_LONG: 413,
        Reason.TXN_TOO_LARGE: 413,
        Reason.UNKNOWN_OP: 501,
    }
    return special.get(reason) or _STATUSES.get(STATUS_OF_REASON[reason], 503)


def encoded(document: Mapping[str, object]) -> bytes:
    """One line of JSON. Bytes of a name that are no UTF-8 become `\\udc80` to `\\udcff`."""
    return _encode(document).encode("utf-8", "backslashreplace") + b"\n"


def value_fields(value: bytes, name: str) -> Document:
    try:
        return {name: value.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": b64encode(value).decode()}


def cursor_of(cursor: bytes | None) -> str | None:
    return None if cursor is None else cursor.hex()


def shown(given: object) -> str:
    """A user's input, short enough for a message."""
    text = repr(given.decode(errors="replace") if isinstance(given, bytes) else given)
    return text if len(text) <= 80 else f"{text[:80]}..."
