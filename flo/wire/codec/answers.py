"""Encodes and decodes complete answers: a result or a refusal in a frame.

There are three forms of refusals. v2: `reason:u16 ran:u8 message`. Plain v1, for the official
clients: only the message, and nothing with "not found", because they parse that body as a result.
Extended v1, for a request with one of our tags: the v2 form, with "not found" too.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from flo.wire.errors import LocalProtocolError, unreadable
from flo.wire.frames import response_frame
from flo.wire.status import Ran, Reason, Refusal, Status

if TYPE_CHECKING:
    from flo.wire.codec.base import Codec
    from flo.wire.codec.op import Op
    from flo.wire.messages.core import Body, Result

_REASON_RAN: Final = Struct("<HB")
_INVOKE: Final = 0x301
"""Of this operation, official clients show the message of "not found"."""

_STATUS_OF_BYTE = {int(status): status for status in Status}
_REASONS = frozenset(int(reason) for reason in Reason)
_RANS = frozenset(int(ran) for ran in Ran)

# How v1 encodes the result `Codec.missing`. The command did run, but found nothing to do.
_MISSING: Final = Refusal(Reason.NOT_FOUND, Ran.YES, "")

_REASON_OF_V1_STATUS = {
    Status.NOT_FOUND: Reason.NOT_FOUND,
    Status.CROSS_SHARD_TRANSACTION: Reason.WRONG_ROUTING_KEY,
    Status.NO_ACTIVE_TRANSACTION: Reason.NO_SUCH_TRANSACTION,
}
_V1_STATUS_NOT_RUN = frozenset(
    (
        Status.NOT_FOUND,
        Status.BAD_REQUEST,
        Status.CROSS_SHARD_TRANSACTION,
        Status.NO_ACTIVE_TRANSACTION,
        Status.UNAUTHORIZED,
        Status.CONFLICT,
    )
)


def encode_answer(
    revision: int,
    request_id: int,
    op: Op,
    answer: Result | Refusal,
    *,
    extended: bool = False,
    detailed: bool = False,
) -> bytes:
    """Encodes a result or an error as one response frame.

    Pass the `revision`, `request_id`, `op`, `extended` and `detailed` values of the request.

    Raises:
        LocalProtocolError: The protocol revision cannot represent the result.
    """
    if isinstance(answer, Refusal):
        if answer.reason is Reason.WRITES_STOPPED and not extended:
            answer = answer._replace(wire_status=None)  # `FROZEN_STATUS` is for our own client.
        if op.code == _INVOKE and revision == 1 and not extended:
            return response_frame(1, request_id, answer.v1_status, answer.message.encode())
        return encode_refusal(revision, request_id, answer, extended=extended)
    codec = op.v1 if revision == 1 else op.v2
    if codec is None:
        raise LocalProtocolError(
            f"protocol revision {revision} does not support {op.name}: cannot encode a response"
        )
    if codec.missing is not None and answer == codec.missing:
        return encode_refusal(revision, request_id, _MISSING, extended=extended)
    encode = codec.encode_result
    if detailed and codec.encode_detailed is not None:
        encode = codec.encode_detailed
    elif extended and codec.encode_extended is not None:
        encode = codec.encode_extended
    return response_frame(revision, request_id, Status.OK, encode(answer))


def encode_refusal(
    revision: int, request_id: int, refusal: Refusal, *, extended: bool = False
) -> bytes:
    """Encodes the refusal of a request, or of the connection with request id 0."""
    message = refusal.message.encode()
    if revision == 2:
        official = refusal.reason <= Reason.WORKER_DRAINING
        # SDKs treat an unknown reason as a broken answer.
        reason = refusal.reason if official else Reason.UNCLASSIFIED
        data = _REASON_RAN.pack(reason, refusal.ran) + message
        return response_frame(2, request_id, refusal.status, data)
    status = refusal.v1_status
    if extended:
        if status is Status.OVERLOADED or refusal.reason is Reason.STALE_REPORT:
            status = refusal.status  # Our own client knows all of them.
        data = _REASON_RAN.pack(refusal.reason, refusal.ran) + message
    else:
        data = b"" if status is Status.NOT_FOUND else message
    return response_frame(1, request_id, status, data)


class UnansweredRequest(NamedTuple):
    """An unanswered request, with what is needed to decode the response."""

    revision: int
    codec: Codec[Body, Result]
    body: Body
    extended: bool


def decode_answer(call: UnansweredRequest, status: int, data: bytes) -> Result | Refusal:
    """Decodes a response. Raises `ProtocolError` if it is malformed."""
    if status == Status.OK:
        return call.codec.decode_result(data, call.body)
    refusal = decode_refusal(call.revision, status, data, extended=call.extended)
    if call.codec.missing is not None and refusal.reason is Reason.NOT_FOUND:
        return call.codec.missing
    return refusal


def decode_refusal(revision: int, status: int, data: bytes, *, extended: bool) -> Refusal:
    """Decodes a response that is not OK. Raises `ProtocolError` if it is cut short."""
    known = _STATUS_OF_BYTE.get(status, Status.GENERIC_ERROR)
    if revision == 1 and not extended:
        return _plain_refusal(known, data)
    if len(data) < _REASON_RAN.size:
        raise unreadable(
            f"truncated error response of {len(data)} bytes: at least {_REASON_RAN.size} expected"
        )
    reason, ran = _REASON_RAN.unpack_from(data)
    if reason not in _REASONS or ran not in _RANS:
        raise unreadable(f"an error response has an unknown reason {reason} or `ran` value {ran}")
    refusal = Refusal(Reason(reason), Ran(ran), _text(data[_REASON_RAN.size :]))
    if known in (refusal.status, refusal.v1_status):
        return refusal
    return refusal._replace(wire_status=known)


def _plain_refusal(status: Status, data: bytes) -> Refusal:
    """Derives the refusal from a status and a message alone."""
    reason = _REASON_OF_V1_STATUS.get(status, Reason.UNCLASSIFIED)
    ran = Ran.NO if status in _V1_STATUS_NOT_RUN else Ran.UNKNOWN
    return Refusal(reason, ran, _text(data), status if reason is Reason.UNCLASSIFIED else None)


def _text(data: bytes) -> str:
    return data.decode(errors="replace")
