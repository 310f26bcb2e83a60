"""msgpack for the peer network: limited sizes, text keys only, no extension types."""

from collections.abc import Callable
from typing import Final, Protocol, cast

import msgpack  # type: ignore[import-untyped]  # it ships no type information


class _UnpackFunction(Protocol):
    def __call__(
        self, packed: bytes | memoryview, *, max_array_len: int, max_map_len: int
    ) -> object: ...


def _new_pack() -> Callable[[object], bytes]:
    return cast(Callable[[object], bytes], msgpack.Packer().pack)


_packers: Final = [_new_pack()]
_unpack: Final = cast(_UnpackFunction, msgpack.unpackb)

ITEMS_MAX: Final = 65_535
"""Maximum items of the list of messages and of a map; below level 19 also of any array."""
ARRAY_MAX: Final = 1 << 17
"""An array announces its length first, and msgpack allocates memory for it at once."""

Message = list[object]
"""`[kind, ...]`, where kind is an int."""

_ARRAY_OF_16: Final = 0x90
_ARRAY_16: Final = 0xDC
_ARRAY_32: Final = b"\xdd"


class PackingError(ValueError):
    """The bytes are not a list of messages."""


def pack_message(message: list[object] | tuple[object, ...]) -> bytes:
    """Encodes one message, for `PeerNetwork.send_packed`."""
    return _packers[0](message)


def pack_value(value: object) -> bytes:
    return _packers[0](value)


def release_buffer() -> None:
    """Call it after a large message: a packer keeps the capacity of its largest one."""
    _packers[0] = _new_pack()


def array_header(count: int) -> bytes:
    """The header that makes one array of `count` packed messages."""
    if count < 16:
        return (_ARRAY_OF_16 | count).to_bytes(1, "big")
    if count > ITEMS_MAX:
        return _ARRAY_32 + count.to_bytes(4, "big")
    return bytes((_ARRAY_16, count >> 8, count & 0xFF))


def unpack_messages(packed: bytes | memoryview) -> list[Message]:
    """The messages of one payload; raises PackingError."""
    try:
        messages = _unpack(packed, max_array_len=ARRAY_MAX, max_map_len=ITEMS_MAX)
    except ValueError as error:
        raise PackingError(
            f"the peer's payload is not a msgpack value: {str(error) or type(error).__name__}"
        ) from error
    if type(messages) is not list:
        raise PackingError("the peer's payload is not a list of messages")
    for message in cast("list[object]", messages):
        if type(message) is not list or not message or type(cast("Message", message)[0]) is not int:
            raise PackingError(
                "malformed peer message: expected a list that begins with the message kind"
            )
    return cast("list[Message]", messages)
