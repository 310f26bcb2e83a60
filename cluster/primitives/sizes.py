"""Approximate size of a waiting command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.layouts import ARG_COMMANDS_AT
from cluster.util.byte_budget import LARGE_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterable

_NESTED_OVERHEAD_BYTES: Final = 16
_NUMBER_BYTES: Final = 40
"""Memory taken by a number in a list; in the log it takes at most 9 bytes."""


def bytes_of(args: Iterable[object]) -> int:
    """Approximate size of a command's arguments in memory, which is also an upper bound of their
    size in the log. It decides how many posts an entry makes, so a change needs a new level."""
    size = 0
    for arg in tuple(args):
        if type(arg) is bytes:
            size += len(arg)
        elif type(arg) is int or arg is None:
            continue
        elif type(arg) is tuple or type(arg) is list:
            items: tuple[object, ...] = tuple(arg)
            if items and type(items[0]) is int and all(type(item) is int for item in items):
                size += _NUMBER_BYTES * len(items)
            elif items:
                size += bytes_of(items)
            size += _NESTED_OVERHEAD_BYTES
    return size


def large_read_bytes(args: tuple[object, ...]) -> int:
    """The size of a Redis read's commands if it is large, else 0: writes must not keep small reads
    out."""
    packed = args[ARG_COMMANDS_AT]
    return len(packed) if isinstance(packed, bytes) and len(packed) > LARGE_BYTES else 0
