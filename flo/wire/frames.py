"""Headers, checksums, and the buffer for incomplete frames."""

from __future__ import annotations

from struct import Struct
from typing import Final

from flo.wire.crc import crc32
from flo.wire.errors import LocalProtocolError
from flo.wire.status import Status

MAGIC: Final = 0x004F4C46
MAGIC_BYTES: Final = b"FLO\x00"
HEADER_BYTES: Final = 32
# The only v2 table that we support. Every v2 header has this hash, in both directions.
TABLE_HASH: Final = 0x2FBA7DD9AE941830
# The checksum covers the header up to here, and everything after the checksum.
CRC_AT: Final = 16
CRC_END: Final = 20

# magic, payload length, request id, CRC, op code, version, flags, table hash
REQUEST_HEADER: Final = Struct("<IIQIHBBQ")
# magic, data length, request id, CRC, version, status, flags, padding, table hash
RESPONSE_HEADER: Final = Struct("<IIQIBBBBQ")

_HEAD: Final = Struct("<IIQ").pack
_CRC: Final = Struct("<I").pack
_REQUEST_TAIL: Final = Struct("<HBBQ").pack
_RESPONSE_TAIL: Final = Struct("<BBHQ").pack

# Up to this length, a copy of a frame is cheaper than views of it.
_COPIED_BYTES_MAX: Final = 2048

_HASH_OF_REVISION: Final = (0, 0, TABLE_HASH)

# The twelve bytes after the checksum, precomputed for the 24 combinations of revision and status.
_RESPONSE_TAILS: Final = tuple(
    tuple(_RESPONSE_TAIL(revision, status, 0, _HASH_OF_REVISION[revision]) for status in Status)
    for revision in range(3)
)


def checksum(frame: memoryview) -> int:
    """The CRC-32 of one whole frame without the checksum field itself."""
    return crc32(frame[CRC_END:], crc32(frame[:CRC_AT]))


def checksum_at(data: bytes, at: int, end: int) -> int:
    """The `checksum` of the frame between two offsets."""
    if end - at > _COPIED_BYTES_MAX:
        return checksum(memoryview(data)[at:end])
    return crc32(data[at : at + CRC_AT] + data[at + CRC_END : end])


def request_frame(revision: int, request_id: int, code: int, payload: bytes) -> bytes:
    """A whole request frame. Raises `LocalProtocolError` for a payload of 4 GiB or more."""
    return _frame(
        request_id, _REQUEST_TAIL(code, revision, 0, _HASH_OF_REVISION[revision]), payload
    )


def response_frame(revision: int, request_id: int, status: Status, data: bytes) -> bytes:
    """A whole response frame. Raises `LocalProtocolError` for data of 4 GiB or more."""
    return _frame(request_id, _RESPONSE_TAILS[revision][status], data)


def _frame(request_id: int, tail: bytes, payload: bytes) -> bytes:
    """`tail` is the part of the header that follows the checksum."""
    size = len(payload)
    if size <= _COPIED_BYTES_MAX:
        head, rest = _HEAD(MAGIC, size, request_id), tail + payload
        return head + _CRC(crc32(head + rest)) + rest
    if size > 0xFFFF_FFFF:
        raise LocalProtocolError(f"{size} bytes do not fit a frame: the limit is 4 GiB")
    head = _HEAD(MAGIC, size, request_id)
    return head + _CRC(crc32(payload, crc32(head + tail))) + tail + payload


class FrameBuffer:
    """Buffers the start of a frame until the rest has arrived.

    Bytes are joined once per frame, however small the pieces: appending is amortized, and nothing
    is parsed again before the announced length has arrived. It holds at most the frame limit and
    one read.
    """

    __slots__ = ("_held", "_needed")

    def __init__(self) -> None:
        self._held = bytearray()
        self._needed = 0

    def __len__(self) -> int:
        return len(self._held)

    def join(self, data: bytes) -> bytes | None:
        """Returns all bytes that can be parsed now, or None if no frame can be complete yet."""
        if not self._held:
            return data
        self._held += data
        if len(self._held) < self._needed:
            return None
        joined = bytes(self._held)
        self._held = bytearray()
        return joined

    def keep(self, data: bytes, at: int, *, needed: int) -> None:
        """Keeps the bytes from `at` on, until there are `needed` bytes."""
        self._held += memoryview(data)[at:]
        self._needed = needed
