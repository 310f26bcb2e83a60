"""The server's side of a connection, without I/O: decodes requests, and rejects invalid frames.

The client's side is in `flo.wire.client`; both are exported here.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from flo.wire.client import Answer, ClientConnection, encode_request
from flo.wire.codec.answers import encode_answer, encode_refusal
from flo.wire.codec.oversized import DISCARDED_BYTES_MAX, OversizedRequest
from flo.wire.codec.payload import EMPTY_PAYLOAD, split_payload, split_table_payload
from flo.wire.codec.tlv import has_own_tag, read_context
from flo.wire.errors import ProtocolError, refused
from flo.wire.frames import (
    HEADER_BYTES,
    MAGIC,
    MAGIC_BYTES,
    REQUEST_HEADER,
    TABLE_HASH,
    FrameBuffer,
    checksum_at,
)
from flo.wire.limits import VALUE_BYTES_MAX_DEFAULT, check_namespace
from flo.wire.registry import OPS, V2_TABLE_CODES
from flo.wire.runs.action_ops import COMPLETE
from flo.wire.runs.action_tasks import cut_complete
from flo.wire.status import Ran, Reason, Refusal
from flo.wire.tuples import build
from flo.wire.unserved import not_served

if TYPE_CHECKING:
    from collections.abc import Callable

    from flo.wire.codec.op import Op
    from flo.wire.messages.core import Body, CallContext

__all__ = [
    "Answer",
    "ClientConnection",
    "Rejected",
    "Request",
    "ServerConnection",
    "encode_answer",
    "encode_request",
]

# Room for the largest value with the longest names and options.
REQUEST_BYTES_MAX_DEFAULT: Final = VALUE_BYTES_MAX_DEFAULT + (128 << 10)

_PING: Final = 0x000
_IMPORT: Final = 0xF006
_RUN_START: Final = 0xF042
_RUN_REPORT: Final = 0xF044
# The oldest header has its version at byte 20. Its flags, always 0, are where later ones have it.
_VERSION_AT: Final = 22
_V0_VERSION_AT: Final = 20
_VERSION_KNOWN_BYTES: Final = 24

_Header: TypeAlias = tuple[int, int, int, int, int, int, int, int]
_unpack_header: Final = REQUEST_HEADER.unpack_from


class Request(NamedTuple):
    """A decoded request. Respond with `encode_answer`, using the same revision and id."""

    revision: int
    request_id: int
    op: Op
    body: Body
    context: CallContext | None

    @property
    def extended(self) -> bool:
        """Whether the request uses this package's v1 extensions, so that error responses include
        `reason` and `ran`."""
        return self.context is not None


class Rejected(NamedTuple):
    """An invalid frame, and the error response to send in order with the other responses.

    If `close` is set, close the connection afterwards. The request id is 0 if the frame was
    unreadable. Revision 0 means that the client cannot parse any response, so none is sent.
    """

    revision: int
    request_id: int
    refusal: Refusal
    close: bool
    extended: bool = False

    def encode(self) -> bytes:
        """Returns the error response as a frame, or empty bytes if none should be sent."""
        if self.revision == 0:
            return b""
        return encode_refusal(self.revision, self.request_id, self.refusal, extended=self.extended)


class ServerConnection:
    """The server side of a connection, without I/O: decodes v1 and v2 requests from bytes.

    Invalid input yields `Rejected`, never an exception. At most one incomplete frame is buffered,
    up to `max_frame_bytes` (more for an import or a run) plus one read. A longer frame is skipped
    and rejected; a much longer one is rejected from its header, and closes the connection.
    """

    __slots__ = (
        "_buffer",
        "_closed",
        "_import_bytes_max",
        "_ops",
        "_oversized",
        "_payload_bytes_max",
        "_value_bytes_max",
        "_variants",
        "large_import_bytes",
        "large_run_bytes",
    )

    def __init__(
        self,
        *,
        max_frame_bytes: int = REQUEST_BYTES_MAX_DEFAULT,
        max_value_bytes: int = VALUE_BYTES_MAX_DEFAULT,
        ops: dict[int, Op] = OPS,
        variants: dict[int, Op] | None = None,
    ) -> None:
        """Creates a decoder. `variants` overrides operations, by code, for the dialect of an
        official SDK; it applies only to v1 requests without this package's extensions."""
        self._ops = ops
        self._variants = variants or None
        self._buffer = FrameBuffer()
        self._closed = False
        self._oversized: OversizedRequest | None = None
        """The frame that is being read past."""
        self._payload_bytes_max = max_frame_bytes - HEADER_BYTES
        self._import_bytes_max = self._payload_bytes_max + max_value_bytes
        """An imported row of a hash has a field and a value, and each may have the largest size."""
        self._value_bytes_max = max_value_bytes
        self.large_import_bytes: Callable[[], int] | None = None
        """Returns by how much an import of this client may be longer than that."""
        self.large_run_bytes: Callable[[], int] | None = None
        """Returns by how much a start or a report of this client may exceed `max_frame_bytes`."""

    @property
    def closed(self) -> bool:
        """Whether a fatal protocol error has occurred, after which all input is ignored."""
        return self._closed

    @property
    def buffered_bytes(self) -> int:
        """The number of received bytes that do not yet form a complete frame."""
        return len(self._buffer)

    def receive(self, data: bytes) -> list[Request | Rejected]:
        """Consumes received bytes, and returns the complete requests and rejections in order."""
        items: list[Request | Rejected] = []
        while data and not self._closed:
            if self._oversized is None:
                data = self._read_frames(data, items)
            else:
                data = self._read_past(self._oversized, data, items)
        return items

    def _read_frames(self, data: bytes, items: list[Request | Rejected]) -> bytes:
        """Decodes frames. Returns what follows the header of one that is too long."""
        joined = self._buffer.join(data)
        if joined is None:
            return b""
        size = len(joined)
        at = 0
        while size - at >= HEADER_BYTES:
            header: _Header = _unpack_header(joined, at)
            magic, length, _, crc, code, version, _, _ = header
            end = at + HEADER_BYTES + length
            most = self._payload_bytes_max
            if length > most:
                most = self._limit_of(code)
            if magic != MAGIC or not 1 <= version <= 2 or length > most:
                if magic == MAGIC and 1 <= version <= 2 and self._may_read_past(length):
                    self._oversized = OversizedRequest(joined[at : at + HEADER_BYTES])
                    return joined[at + HEADER_BYTES :]
                return self._end(items, _no_frame(joined[at:end], most))
            if end > size:
                self._buffer.keep(joined, at, needed=end - at)
                return b""
            if checksum_at(joined, at, end) != crc:
                return self._end(items, _fatal(version, "the checksum does not match"))
            item = self._read(header, joined, at)
            if isinstance(item, Rejected) and item.close:
                return self._end(items, item)
            items.append(item)
            at = end
        if at < size:
            part = joined[at:]
            if not _may_begin_frame(part):
                return self._end(items, _no_frame(part, self._payload_bytes_max))
            self._buffer.keep(joined, at, needed=0)
        return b""

    def _limit_of(self, code: int) -> int:
        if code == _IMPORT:
            more = self.large_import_bytes
            return self._import_bytes_max + (0 if more is None else more())
        more = self.large_run_bytes if code in (_RUN_START, _RUN_REPORT) else None
        return self._payload_bytes_max + (0 if more is None else more())

    def _may_read_past(self, length: int) -> bool:
        return length <= self._payload_bytes_max + DISCARDED_BYTES_MAX

    def _read_past(
        self, oversized: OversizedRequest, data: bytes, items: list[Request | Rejected]
    ) -> bytes:
        """Discards bytes of a frame that is too long, and refuses it at its end. Returns what
        follows."""
        rest = data[oversized.left :]
        oversized.read(data[: oversized.left])
        if oversized.left:
            return b""
        self._oversized = None
        if not oversized.is_intact:
            return self._end(items, _fatal(oversized.revision, "the checksum does not match"))
        if oversized.code == COMPLETE.code and not oversized.is_own:
            # The node refuses this one, as it also ends the run.
            cut = cut_complete(oversized.start)
            if cut is not None:
                items.append(Request(oversized.revision, oversized.request_id, COMPLETE, cut, None))
                return rest
        refusal = _too_long(oversized.length, self._payload_bytes_max)
        items.append(
            Rejected(oversized.revision, oversized.request_id, refusal, False, oversized.is_own)
        )
        return rest

    def _end(self, items: list[Request | Rejected], rejected: Rejected) -> bytes:
        self._closed = True
        items.append(rejected)
        return b""

    def _read(self, header: _Header, data: bytes, at: int) -> Request | Rejected:
        """Decodes the request in a frame with valid length and checksum."""
        _, length, request_id, _, code, version, flags, table = header
        start = at + HEADER_BYTES
        end = start + length
        op = self._ops.get(code)
        payload = EMPTY_PAYLOAD
        context: CallContext | None = None
        try:
            if flags or table != (TABLE_HASH if version == 2 else 0):
                raise _unknown_header(version, flags)
            codec = None if op is None else op.v1 if version == 1 else op.v2
            if version == 1:
                if length or code != _PING:
                    payload = split_payload(data, start, end)
                context = payload.context
                if payload.options:
                    context = read_context(payload.options)
                if context is None and self._variants is not None and code in self._variants:
                    op = self._variants[code]
                    codec = op.v1
            elif code in V2_TABLE_CODES:
                payload = split_table_payload(data, start, end)
            elif codec is not None and length:
                payload = split_payload(data, start, end)
            if op is None or codec is None:
                raise not_served(code, version)
            check_namespace(payload.namespace)
            decode = codec.decode_request
            body = decode(payload, self._value_bytes_max)
        except ProtocolError as error:
            if error.closes:
                return Rejected(version, 0, error.refusal, close=True)
            extended = context is not None or (version == 1 and has_own_tag(payload.options))
            return Rejected(version, request_id, error.refusal, False, extended)
        return build(Request, (version, request_id, op, body, context))


def _may_begin_frame(part: bytes) -> bool:
    """Even an incomplete header may show that this is no valid frame."""
    if part[:4] != MAGIC_BYTES[: len(part)]:
        return False
    return len(part) < _VERSION_KNOWN_BYTES or part[_VERSION_AT] in (1, 2)


def _fatal(revision: int, message: str) -> Rejected:
    return Rejected(revision, 0, Refusal(Reason.MALFORMED, Ran.NO, message), close=True)


def _no_frame(part: bytes, payload_bytes_max: int) -> Rejected:
    """The rejection for a header that makes the rest of the connection unreadable."""
    if part[:4] != MAGIC_BYTES[: len(part)]:
        return _fatal(2, "not the Flo protocol: a frame does not begin with the magic number")
    version = part[_VERSION_AT]
    if version == 0 and part[_V0_VERSION_AT] == 1:
        return _fatal(0, "protocol version 0 is not supported: upgrade the client")
    if version not in (1, 2):
        return _fatal(2, f"protocol version {version} is not supported: use 1 or 2")
    length = REQUEST_HEADER.unpack_from(part)[1]
    return Rejected(version, 0, _too_long(length, payload_bytes_max), close=True)


def _too_long(length: int, payload_bytes_max: int) -> Refusal:
    message = f"request of {length} bytes: at most {payload_bytes_max} allowed"
    return Refusal(Reason.FIELD_TOO_LONG, Ran.NO, message)


def _unknown_header(version: int, flags: int) -> ProtocolError:
    """The error for a readable frame with an unsupported protocol variant."""
    if version == 2 and not flags:
        return refused(
            Reason.TABLE_MISMATCH,
            "incompatible client version: this server supports only the protocol v2 opcodes with "
            f"the hash 0x{TABLE_HASH:016x}",
        )
    if flags:
        return refused(
            Reason.UNKNOWN_FLAG, f"unsupported header flags 0x{flags:02x}: they must be 0"
        )
    return refused(Reason.MALFORMED, "bytes 24 to 31 of a v1 header are not zero")
