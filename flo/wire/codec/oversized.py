"""Reads past a request that is too long, so that its connection can continue."""

from __future__ import annotations

from struct import Struct

from flo.wire.codec.tlv import has_own_tag, parse_options
from flo.wire.crc import crc32
from flo.wire.errors import ProtocolError
from flo.wire.frames import CRC_AT, CRC_END, HEADER_BYTES, REQUEST_HEADER

DISCARDED_BYTES_MAX = 16 << 20
"""A request that exceeds the limit by more closes the connection. Official SDKs send values of up
to this size."""

_START_BYTES = 2048
_OPTIONS_BYTES_MAX = 2 + 0xFFFF
_u16 = Struct("<H").unpack_from
_u32 = Struct("<I").unpack_from


class OversizedRequest:
    """One such request. Only its names and options are kept for a moment: the options show whether
    our own client sent it, which reads another form of refusal."""

    __slots__ = (
        "_crc",
        "_expected_crc",
        "_kept",
        "_value_left",
        "code",
        "left",
        "length",
        "request_id",
        "revision",
        "start",
    )

    def __init__(self, header: bytes) -> None:
        fields: tuple[int, ...] = REQUEST_HEADER.unpack(header)
        _, self.length, self.request_id, self._expected_crc, self.code, self.revision, _, _ = fields
        self.start = b""
        """The first bytes of the payload."""
        self.left = self.length
        """How many bytes are still to come."""
        self._crc = crc32(header[CRC_END:HEADER_BYTES], crc32(header[:CRC_AT]))
        self._kept = bytearray()
        self._value_left = -1
        """-1 before the names are complete, and the value's length with them."""

    def read(self, data: bytes) -> None:
        """Takes the next bytes, at most `left`."""
        self.left -= len(data)
        self.start += data[: _START_BYTES - len(self.start)]
        self._crc = crc32(data, self._crc)
        if self.revision != 1:
            return
        self._kept += data
        if self._value_left < 0:
            self._find_value()
        if self._value_left > 0:
            skipped = min(self._value_left, len(self._kept))
            del self._kept[:skipped]
            self._value_left -= skipped
        if self._value_left == 0:
            del self._kept[_OPTIONS_BYTES_MAX:]

    def _find_value(self) -> None:
        """Removes the names, if they are complete."""
        kept = self._kept
        if len(kept) < 2:
            return
        key_at = 2 + _u16(kept)[0]
        if len(kept) < key_at + 2:
            return
        length_at = key_at + 2 + _u16(kept, key_at)[0]
        if len(kept) >= length_at + 4:
            self._value_left = _u32(kept, length_at)[0]
            del kept[: length_at + 4]

    @property
    def is_intact(self) -> bool:
        """Whether the checksum matches: otherwise not even the length can be trusted."""
        return self._crc == self._expected_crc

    @property
    def is_own(self) -> bool:
        """Whether our own client sent it."""
        if self._value_left != 0:
            return False
        try:
            return has_own_tag(parse_options(bytes(self._kept), 2, len(self._kept)))
        except ProtocolError:
            return False
