"""msgpack with type annotations, and with the options that the state machine needs.

Arrays are decoded to tuples, as in commands and results; map keys may be numbers.
"""

from __future__ import annotations

from io import BytesIO
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, cast

import msgpack  # type: ignore[import-untyped]  # it ships no type information

from cluster.state.yield_points import PART, YieldPoints

if TYPE_CHECKING:
    from collections.abc import Callable

# A new packer allocates 256 KiB. Threads can share that of the C extension, which holds the GIL.
_CAN_SHARE = msgpack.Packer.__module__ != "msgpack.fallback"
pack: Final = cast(
    "Callable[[object], bytes]", msgpack.Packer().pack if _CAN_SHARE else msgpack.packb
)
pack_large: Final = cast("Callable[[object], bytes]", msgpack.packb)
"""Packs a large value with a new packer, since the shared packer would keep its grown buffer
permanently."""
_ITEM_BYTES: Final = 64
_unpackb: Final = cast("Callable[..., object]", msgpack.unpackb)


def unpack(packed: bytes) -> object:
    """Decodes msgpack, with lengths limited by the size of the input. Raises ValueError for invalid
    data."""
    return _unpackb(packed, use_list=False, strict_map_key=False)


def unpack_arrays(
    packed: bytes, most: int, yield_points: YieldPoints
) -> tuple[tuple[object, ...], ...]:
    """Decodes a msgpack array of at most `most` arrays, with yield points. Raises ValueError for
    any other data."""
    unpacker: Any = msgpack.Unpacker(
        BytesIO(packed), use_list=False, strict_map_key=False, max_buffer_size=len(packed)
    )
    arrays: list[tuple[object, ...]] = []
    yield_points.meter.nbytes += len(packed)
    try:
        count: int = unpacker.read_array_header()
        for _ in range(min(count, most)):
            length: int = unpacker.read_array_header()
            items: list[object] = []
            for at in range(0, length, PART):
                part = min(PART, length - at)
                items.extend(islice(unpacker, part))
                if len(items) < at + part:
                    raise ValueError("a MessagePack array is truncated")
                yield_points.meter.nbytes += _ITEM_BYTES * part
                yield_points.step(1 + (part >> 3))
            arrays.append(tuple(items))
    except msgpack.UnpackException as error:
        raise ValueError("the MessagePack arrays are truncated") from error
    if count > most or unpacker.tell() != len(packed):
        raise ValueError("unexpected data after the MessagePack arrays")
    return tuple(arrays)
