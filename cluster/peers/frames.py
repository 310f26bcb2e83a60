"""Frames on an authenticated connection: length, CRC, and the packed messages of one turn. No I/O.

    length: u32 little-endian | crc32 of the payload: u32 | payload: msgpack array of messages

An empty array is a ping: it only shows that the connection is alive.

Between programs of level 19, the upper bits of the length may be flags. Such a frame has a part of
one large message, or confirms a part and is empty; see `parts.py`.
"""

from collections.abc import Iterator, Sequence
from struct import Struct
from typing import Final

from cluster.peers.packing import (
    ITEMS_MAX,
    Message,
    PackingError,
    array_header,
    unpack_messages,
)
from flo.wire.crc import crc32

DEFAULT_FRAME_BYTES_MAX: Final = 16 << 20
"""Maximum size of a payload."""
FRAME_OVERHEAD_BYTES: Final = 3
"""Maximum size of the array header in a payload; the rest is messages."""
PARTED_BYTES_MAX: Final = 160 << 20
"""Maximum size of a message in parts."""

_PART: Final = 1 << 31
_LAST_PART: Final = 3 << 30
_CONFIRMATION: Final = 1 << 29
_LENGTH: Final = _CONFIRMATION - 1

_HEADER: Final = Struct("<II")
_HEADER_BYTES: Final = _HEADER.size
_pack_header: Final = _HEADER.pack
_unpack_header: Final = _HEADER.unpack_from


class FrameError(Exception):
    """The peer sent an invalid frame, so the connection must be closed."""


def encode_frame(messages: Sequence[bytes]) -> bytes:
    """Encodes packed messages as one frame; the caller must respect the limits."""
    payload = b"".join([array_header(len(messages)), *messages])
    return _pack_header(len(payload), crc32(payload)) + payload


def encode_part(part: bytes, *, is_last: bool) -> bytes:
    return _pack_header((_LAST_PART if is_last else _PART) | len(part), crc32(part)) + part


def split_messages(messages: Sequence[bytes], frame_bytes_max: int) -> Iterator[Sequence[bytes]]:
    """Splits `messages`, in order, into parts that each fit in one frame. No single one may be too
    large."""
    room = frame_bytes_max - FRAME_OVERHEAD_BYTES
    start = size = 0
    for position, message in enumerate(messages):
        size += len(message)
        if size > room or position - start == ITEMS_MAX:
            yield messages[start:position]
            start, size = position, len(message)
    yield messages[start:]


PING: Final = encode_frame(())
CONFIRMATION: Final = _pack_header(_CONFIRMATION, 0)


class FrameDecoder:
    """Decodes bytes into lists of messages. It holds at most one incomplete frame, and one
    incomplete large message."""

    __slots__ = (
        "_buffer",
        "_frame_bytes_max",
        "_parted",
        "_wanted",
        "confirmed",
        "has_news",
        "takes_parts",
        "unconfirmed",
    )

    def __init__(self, frame_bytes_max: int = DEFAULT_FRAME_BYTES_MAX) -> None:
        self._frame_bytes_max = frame_bytes_max
        self._buffer = bytearray()
        self._wanted = 0
        self._parted = bytearray(array_header(1))
        self.takes_parts = False
        self.confirmed = 0
        """Parts that the peer has confirmed."""
        self.unconfirmed = 0
        self.has_news = False
        """Parts that have come, and whether any of this has changed; the owner clears both."""

    @property
    def parted_bytes(self) -> int:
        """Of the incomplete large message."""
        return len(self._parted) - 1

    def drop_parts(self) -> None:
        self._parted = bytearray(array_header(1))

    def feed(self, data: bytes) -> list[list[Message]]:
        """The messages of each frame that `data` completes, without pings.

        Raises FrameError; the decoder must not be used after that.
        """
        buffer = self._buffer
        if buffer:
            buffer += data
            if len(buffer) < self._wanted:
                return []
            self._buffer = bytearray()
        view = memoryview(buffer or data)
        end = len(view)
        position = 0
        wanted = _HEADER_BYTES
        received: list[list[Message]] = []
        while end - position >= _HEADER_BYTES:
            header: tuple[int, int] = _unpack_header(view, position)
            length, checksum = header
            flags = 0
            if length > self._frame_bytes_max:
                flags = self._flags_of(length)
                length -= flags
            start = position + _HEADER_BYTES
            stop = start + length
            if stop > end:
                wanted = _HEADER_BYTES + length
                break
            payload = view[start:stop]
            if crc32(payload) != checksum:
                raise FrameError("received a frame with a wrong checksum")
            messages = self._take_part(flags, payload) if flags else _decode_payload(payload)
            if messages:
                received.append(messages)
            position = stop
        if position < end:
            self._buffer += view[position:]
            self._wanted = wanted
        return received

    def _flags_of(self, length: int) -> int:
        flags = length - (length & _LENGTH)
        is_known = self.takes_parts and flags in (_PART, _LAST_PART, _CONFIRMATION)
        if not is_known or length - flags > self._frame_bytes_max:
            raise FrameError(
                f"received a frame of {length} bytes, the limit is {self._frame_bytes_max}"
            )
        return flags

    def _take_part(self, flags: int, payload: memoryview) -> list[Message]:
        self.has_news = True
        if flags == _CONFIRMATION:
            self.confirmed += 1
            return []
        self.unconfirmed += 1
        if len(self._parted) + len(payload) > PARTED_BYTES_MAX + 1:
            raise FrameError(
                f"received a message of more than {PARTED_BYTES_MAX} bytes, which is the limit"
            )
        self._parted += payload
        if flags == _PART:
            return []
        whole, self._parted = self._parted, bytearray(array_header(1))
        return _decode_payload(memoryview(whole))


def _decode_payload(payload: memoryview) -> list[Message]:
    try:
        return unpack_messages(payload)
    except PackingError as error:
        raise FrameError(f"received a frame with a bad payload: {error}") from error
