"""The client's side of a connection: encodes requests and decodes answers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from flo.wire.codec.answers import UnansweredRequest, decode_answer, decode_refusal
from flo.wire.codec.payload import (
    EMPTY_PAYLOAD,
    DecodedRequestPayload,
    join_payload,
    join_table_payload,
)
from flo.wire.codec.tlv import has_own_tag
from flo.wire.errors import LocalProtocolError, ProtocolError, unreadable
from flo.wire.frames import (
    HEADER_BYTES,
    MAGIC,
    MAGIC_BYTES,
    RESPONSE_HEADER,
    TABLE_HASH,
    FrameBuffer,
    checksum_at,
    request_frame,
)
from flo.wire.registry import OP_OF_REQUEST, V2_TABLE_CODES
from flo.wire.status import Refusal, Status
from flo.wire.tuples import build

if TYPE_CHECKING:
    from flo.wire.codec.op import AnyCodec, Op
    from flo.wire.messages.core import Body, CallContext, Result

ANSWER_BYTES_MAX_DEFAULT = 64 << 20
OUTSTANDING_MAX_DEFAULT = 65_536

_PING = 0x000
_V1_RESULT: Final = (1, int(Status.OK), 0, 0, 0)
"""The header of most answers, from its version on."""
_unpack_header: Final = RESPONSE_HEADER.unpack_from
_NO_MAGIC = "not the Flo protocol: a frame does not begin with the magic number"


class Answer(NamedTuple):
    """A decoded response, with the id of the request that it belongs to."""

    request_id: int
    result: Result | Refusal


def encode_request(
    revision: int, request_id: int, op: Op, body: Body, context: CallContext | None = None
) -> bytes:
    """Encodes a request as one frame.

    Args:
        revision: The protocol revision, 1 or 2.
        request_id: The id that the response will carry.
        op: The operation.
        body: The request's fields.
        context: Session, deadline and flags, for revision 1 only. Default: none.

    Raises:
        LocalProtocolError: A field is invalid, or the revision does not support the request.
    """
    return _join_frame(revision, request_id, op, _codec(revision, op).encode_request(body), context)


def _codec(revision: int, op: Op) -> AnyCodec:
    codec = op.v1 if revision == 1 else op.v2
    if codec is None:
        raise LocalProtocolError(
            f"protocol revision {revision} does not support {op.name}: send it as v1"
        )
    return codec


def _join_frame(
    revision: int,
    request_id: int,
    op: Op,
    payload: DecodedRequestPayload,
    context: CallContext | None,
) -> bytes:
    if revision == 2:
        if context is not None or payload.context is not None:
            raise LocalProtocolError(
                f"protocol v2 cannot carry the call context of {op.name}: send it as v1"
            )
        if op.code in V2_TABLE_CODES:
            return request_frame(2, request_id, op.code, join_table_payload(payload))
    if context is None and payload is EMPTY_PAYLOAD and op.code == _PING:
        return request_frame(revision, request_id, op.code, b"")
    return request_frame(revision, request_id, op.code, join_payload(payload, context))


class ClientConnection:
    """The client side of a connection, without I/O: encodes requests and matches responses.

    Responses may arrive in any order. If the server violates the protocol, or reports an unreadable
    frame, `receive` raises `ProtocolError` and the connection is unusable: outstanding requests
    have an unknown outcome. Responses before the invalid frame are still returned; the next call
    raises.
    """

    __slots__ = ("_buffer", "_calls", "_calls_max", "_data_bytes_max", "_next_id", "failure")

    def __init__(
        self,
        *,
        max_frame_bytes: int = ANSWER_BYTES_MAX_DEFAULT,
        max_outstanding: int = OUTSTANDING_MAX_DEFAULT,
    ) -> None:
        self._buffer = FrameBuffer()
        self._data_bytes_max = max_frame_bytes - HEADER_BYTES
        self._calls: dict[int, UnansweredRequest] = {}
        self._calls_max = max_outstanding
        self._next_id = 1
        self.failure: ProtocolError | None = None
        """Why the connection is unusable; None while it works."""

    @property
    def outstanding(self) -> int:
        """Number of unanswered requests."""
        return len(self._calls)

    @property
    def buffered_bytes(self) -> int:
        """The number of received bytes that do not yet form a complete frame."""
        return len(self._buffer)

    def request(
        self, body: Body, *, context: CallContext | None = None, revision: int = 1
    ) -> tuple[int, bytes]:
        """Encodes a request, and tracks it until its response arrives.

        Returns:
            The request's id, and the frame to send.

        Raises:
            LocalProtocolError: The request cannot be encoded, or `max_outstanding` is reached.
        """
        if len(self._calls) >= self._calls_max:
            raise LocalProtocolError(
                f"{self._calls_max} requests are outstanding: wait for responses first"
            )
        op = OP_OF_REQUEST[type(body)]
        request_id, codec = self._next_id, op.v1
        if revision == 1 and context is not None and codec is not None:
            joined = join_payload(codec.encode_request(body), context)
            frame, extended = request_frame(1, request_id, op.code, joined), True
        else:
            codec = _codec(revision, op)
            payload = codec.encode_request(body)
            frame = _join_frame(revision, request_id, op, payload, context)
            extended = has_own_tag(payload.options)
        self._next_id = request_id + 1
        self._calls[request_id] = build(UnansweredRequest, (revision, codec, body, extended))
        return request_id, frame

    def receive(self, data: bytes) -> list[Answer]:
        """Consumes received bytes, and returns the complete responses in order of arrival."""
        if self.failure is not None:
            raise self.failure
        answers: list[Answer] = []
        joined = self._buffer.join(data)
        if joined is None:
            return answers
        try:
            self._walk(joined, answers)
        except ProtocolError as error:
            self.failure = error
            if not answers:
                raise
        return answers

    def _walk(self, joined: bytes, answers: list[Answer]) -> None:
        size = len(joined)
        at = 0
        while size - at >= HEADER_BYTES:
            header = _unpack_header(joined, at)
            magic, length, request_id, crc, _, _, _, _, _ = header
            start = at + HEADER_BYTES
            end = start + length
            if magic != MAGIC:
                raise unreadable(_NO_MAGIC, "magic")
            if length > self._data_bytes_max:
                raise unreadable(
                    f"response of {length} bytes: at most {self._data_bytes_max} allowed", "length"
                )
            if end > size:
                self._buffer.keep(joined, at, needed=end - at)
                return
            if checksum_at(joined, at, end) != crc:
                raise unreadable("the checksum of a response does not match", "checksum")
            call = self._calls.get(request_id)
            if call is not None and call.revision == 1 and header[4:] == _V1_RESULT:
                del self._calls[request_id]
                result = call.codec.decode_result(joined[start:end], call.body)
                answers.append(build(Answer, (request_id, result)))
            else:
                answers.append(self._read(header, joined[start:end]))
            at = end
        if at < size:
            if joined[at : at + 4] != MAGIC_BYTES[: size - at]:
                raise unreadable(_NO_MAGIC, "magic")
            self._buffer.keep(joined, at, needed=0)

    def _read(self, header: tuple[int, ...], data: bytes) -> Answer:
        """Decodes the response in a frame with valid length and checksum."""
        _, _, request_id, _, version, status, flags, padding, table = header
        if table != (TABLE_HASH if version == 2 else 0):
            raise unreadable(
                f"the server uses the protocol v{version} operation table 0x{table:016x}, which "
                "this client does not support",
                "other",
            )
        if flags or padding or version not in (1, 2):
            raise unreadable(
                f"unsupported response header: version {version} with flags 0x{flags:02x}", "other"
            )
        if request_id == 0 and status != Status.OK:
            refusal = decode_refusal(version, status, data, extended=False)
            raise ProtocolError(refusal, closes=True, fault="refused")
        call = self._calls.pop(request_id, None)
        if call is None:
            raise unreadable(
                f"received a response to request {request_id}, which is not outstanding", "other"
            )
        if call.revision != version:
            raise unreadable(
                f"received a v{version} response to the v{call.revision} request {request_id}",
                "other",
            )
        return Answer(request_id, decode_answer(call, status, data))
