"""The part of HTTP/2 and gRPC that a load generator needs: unary calls.

All calls of a method have the same headers. The first call adds them to the server's table, and
later ones refer to them by number. Answers are not decoded: a successful unary call returns a
message, a failed one only headers.
"""

from struct import Struct

from bench.peers.protobuf import varint

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM = ACK = 0x1
END_HEADERS = 0x4
INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE, HEADER_TABLE_SIZE = 4, 5, 1
WINDOW_BYTES = 65_535
"""Initial flow-control window of a connection and of a stream."""
WINDOW_BYTES_MAX = 2**31 - 1
FRAME_BYTES = 16_384
"""The longest frame payload that every server accepts."""

_HEADER_BYTES = 9
_HEAD = Struct(">HBBBI")
_SETTING = Struct(">HI")
_NUMBER = Struct(">I")
_MESSAGE_HEAD = Struct(">BI")
_STREAM_BITS = 2**31 - 1

Frame = tuple[int, int, int, bytes]
"""Type, flags, stream and payload."""


def cut_frames(data: bytes) -> tuple[list[Frame], bytes]:
    """All whole frames, and the beginning of the next one."""
    frames: list[Frame] = []
    at, size = 0, len(data)
    while size - at >= _HEADER_BYTES:
        high, low, kind, flags, stream = _HEAD.unpack_from(data, at)
        begin = at + _HEADER_BYTES
        end = begin + (high << 8 | low)
        if end > size:
            break
        frames.append((kind, flags, stream & _STREAM_BITS, data[begin:end]))
        at = end
    return frames, data[at:]


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    """One frame."""
    size = len(payload)
    return _HEAD.pack(size >> 8, size & 0xFF, kind, flags, stream) + payload


def settings(values: dict[int, int]) -> bytes:
    """A frame with our settings."""
    return frame(SETTINGS, 0, 0, b"".join(_SETTING.pack(*item) for item in values.items()))


def settings_of(payload: bytes) -> dict[int, int]:
    """The settings of the other side."""
    return dict(_SETTING.iter_unpack(payload))


def window_update(stream: int, size: int) -> bytes:
    return frame(WINDOW_UPDATE, 0, stream, _NUMBER.pack(size))


def number_of(payload: bytes) -> int:
    """The first four bytes of WINDOW_UPDATE or RST_STREAM."""
    return int(_NUMBER.unpack_from(payload)[0])


def message(body: bytes) -> bytes:
    """A gRPC message: uncompressed, with its length."""
    return _MESSAGE_HEAD.pack(0, len(body)) + body


class CallHeaders:
    """The header blocks of calls of one method on one connection."""

    def __init__(self, path: bytes, authority: bytes) -> None:
        table = [
            _kept(4, b"", path),
            _kept(1, b"", authority),
            _kept(31, b"", b"application/grpc"),
            _kept(0, b"te", b"trailers"),
        ]
        self.first = _POST + _HTTP + b"".join(table)
        """For the first call: the server stores four of these headers, the newest as number 62."""
        newest = _STATIC_ENTRIES + 1
        self.next = _POST + _HTTP + bytes(0x80 | newest + age for age in reversed(range(4)))
        """For all later calls."""


class MethodHeaders:
    """The same for calls of several methods, whose first call adds its path to the table."""

    def __init__(self, authority: bytes) -> None:
        self._authority = authority
        self._blocks: dict[bytes, bytes] = {}

    def block(self, path: bytes) -> bytes:
        """For the next call. Blocks must be sent in the order in which they were made."""
        if block := self._blocks.get(path):
            return block
        # Each method has its own four entries, which those of later methods push back.
        for age, each in enumerate(reversed([*self._blocks, path])):
            newest = _STATIC_ENTRIES + 1 + 4 * age
            self._blocks[each] = _POST + _HTTP + bytes(0x80 | newest + at for at in (3, 2, 1, 0))
        return CallHeaders(path, self._authority).first


_STATIC_ENTRIES = 61
_POST, _HTTP = b"\x83", b"\x86"


def _kept(name_number: int, name: bytes, value: bytes) -> bytes:
    """A literal header that the server adds to its table; the name may be given by number."""
    head = bytes([0x40 | name_number])
    return head + (_literal(name) if name else b"") + _literal(value)


def _literal(text: bytes) -> bytes:
    """An uncompressed string. Its length has a prefix of seven bits."""
    size = len(text)
    head = bytes([size]) if size < 0x7F else b"\x7f" + varint(size - 0x7F)
    return head + text
