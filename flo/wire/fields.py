"""Integers, length-prefixed bytes and optional fields, little-endian.

`Reader` checks every length against the remaining bytes before it slices, so it never allocates
more than its input. The writers are functions that return bytes; they raise `LocalProtocolError`
for a value that does not fit its field.
"""

from __future__ import annotations

import struct
from struct import Struct
from typing import Final

from flo.wire.errors import LocalProtocolError, unreadable

_U8: Final = Struct("<B")
_U16: Final = Struct("<H")
_U32: Final = Struct("<I")
_U64: Final = Struct("<Q")
_I64: Final = Struct("<q")


def u16_at(data: bytes, at: int) -> int:
    """Compiled, this arithmetic takes a fraction of the time of a `Struct`."""
    return data[at] | data[at + 1] << 8


def u32_at(data: bytes, at: int) -> int:
    return data[at] | data[at + 1] << 8 | data[at + 2] << 16 | data[at + 3] << 24


class Reader:
    """Reads consecutive fields. Raises `ProtocolError` if they do not match the bytes."""

    __slots__ = ("_at", "_data", "_end")

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0
        self._end = len(data)

    def _advance(self, size: int) -> int:
        at = self._at
        if size > self._end - at:
            raise unreadable(
                f"a field of {size} bytes at offset {at} extends past the end of the "
                f"{self._end}-byte input"
            )
        self._at = at + size
        return at

    def u8(self) -> int:
        return self._data[self._advance(1)]

    def u16(self) -> int:
        return u16_at(self._data, self._advance(2))

    def u32(self) -> int:
        return u32_at(self._data, self._advance(4))

    def u64(self) -> int:
        value: int = _U64.unpack_from(self._data, self._advance(8))[0]
        return value

    def i64(self) -> int:
        value: int = _I64.unpack_from(self._data, self._advance(8))[0]
        return value

    def integers(self, layout: Struct) -> tuple[int, ...]:
        """Reads several integers at once."""
        return layout.unpack_from(self._data, self._advance(layout.size))

    def flag(self) -> bool:
        """Reads a boolean or presence byte, which must be 0 or 1."""
        value = self.u8()
        if value > 1:
            raise unreadable(
                f"invalid boolean value {value} at offset {self._at - 1}: 0 or 1 expected"
            )
        return value == 1

    def bytes_of(self, size: int) -> bytes:
        at = self._advance(size)
        return self._data[at : at + size]

    def b8(self) -> bytes:
        return self.bytes_of(self.u8())

    def b16(self) -> bytes:
        return self.bytes_of(self.u16())

    def b32(self) -> bytes:
        return self.bytes_of(self.u32())

    def rest(self) -> bytes:
        """Reads all remaining bytes."""
        return self.bytes_of(self._end - self._at)

    def optional_u8(self) -> int | None:
        return self.u8() if self.flag() else None

    def optional_u16(self) -> int | None:
        return self.u16() if self.flag() else None

    def optional_u32(self) -> int | None:
        at = self._at
        if at < self._end and not self._data[at]:
            self._at = at + 1  # Each delivery and each report has one, and most are absent.
            return None
        return self.u32() if self.flag() else None

    def optional_u64(self) -> int | None:
        return self.u64() if self.flag() else None

    def optional_i64(self) -> int | None:
        return self.i64() if self.flag() else None

    def optional_flag(self) -> bool | None:
        if not self.flag():
            return None
        return self.flag()

    def optional_b8(self) -> bytes | None:
        return self.b8() if self.flag() else None

    def optional_b16(self) -> bytes | None:
        return self.b16() if self.flag() else None

    @property
    def left(self) -> int:
        """Number of remaining bytes."""
        return self._end - self._at

    def finish(self) -> None:
        """Raises `ProtocolError` if bytes are left over."""
        if self._at != self._end:
            raise unreadable(
                f"malformed message: {self._end - self._at} bytes left over after offset {self._at}"
            )


def _pack(layout: Struct, value: int) -> bytes:
    try:
        return layout.pack(value)
    except struct.error as error:
        raise LocalProtocolError(
            f"{value} does not fit an integer field of {layout.size} bytes"
        ) from error


def u8(value: int) -> bytes:
    if not 0 <= value <= 0xFF:
        raise LocalProtocolError(f"{value} does not fit an integer field of 1 byte")
    return _pack(_U8, value)


def u16(value: int) -> bytes:
    return _pack(_U16, value)


def u32(value: int) -> bytes:
    return _pack(_U32, value)


def u64(value: int) -> bytes:
    return _pack(_U64, value)


def i64(value: int) -> bytes:
    return _pack(_I64, value)


def flag(value: bool) -> bytes:
    return b"\x01" if value else b"\x00"


def _check_length(value: bytes, length_max: int) -> None:
    if len(value) > length_max:
        raise LocalProtocolError(
            f"{len(value)} bytes do not fit a field of at most {length_max} bytes"
        )


def b8(value: bytes) -> bytes:
    _check_length(value, 0xFF)
    return bytes((len(value),)) + value


def b16(value: bytes) -> bytes:
    _check_length(value, 0xFFFF)
    return _U16.pack(len(value)) + value


def b32(value: bytes) -> bytes:
    _check_length(value, 0xFFFF_FFFF)
    return _U32.pack(len(value)) + value


def optional_u8(value: int | None) -> bytes:
    return b"\x00" if value is None else b"\x01" + u8(value)


def optional_u16(value: int | None) -> bytes:
    return b"\x00" if value is None else b"\x01" + u16(value)


def optional_u32(value: int | None) -> bytes:
    return b"\x00" if value is None else b"\x01" + u32(value)


def optional_u64(value: int | None) -> bytes:
    return b"\x00" if value is None else b"\x01" + u64(value)


def optional_i64(value: int | None) -> bytes:
    return b"\x00" if value is None else b"\x01" + i64(value)


def optional_flag(value: bool | None) -> bytes:
    return b"\x00" if value is None else b"\x01" + flag(value)


def optional_b8(value: bytes | None) -> bytes:
    return b"\x00" if value is None else b"\x01" + b8(value)


def optional_b16(value: bytes | None) -> bytes:
    return b"\x00" if value is None else b"\x01" + b16(value)
