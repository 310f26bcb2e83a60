"""msgpack with type annotations, and with the options that the state machine needs.

Arrays are decoded to tuples, as in commands and results; map keys may be numbers.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

import msgpack  # type: ignore[import-untyped]  # it ships no type information

if TYPE_CHECKING:
    from collections.abc import Callable

# A new packer allocates 256 KiB. Threads can share that of the C extension, which holds the GIL.
_CAN_SHARE = msgpack.Packer.__module__ != "msgpack.fallback"
pack: Final = cast(
    "Callable[[object], bytes]", msgpack.Packer().pack if _CAN_SHARE else msgpack.packb
)
_unpackb: Final = cast("Callable[..., object]", msgpack.unpackb)


def unpack(packed: bytes) -> object:
    """Raises ValueError for invalid msgpack. Lengths are limited by the size of the input."""
    return _unpackb(packed, use_list=False, strict_map_key=False)
