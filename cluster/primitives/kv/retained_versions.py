"""What is known of a key beside its value: its kind, whether it is a counter, and its history.

These are in the upper bits of the key's number of writes, so that a row without any is as short
as in the first releases.
"""

from __future__ import annotations

from struct import Struct
from typing import Final, NamedTuple

from flo.wire.counters import COUNTER_MARK

RING: Final = 64
"""Earlier versions that a key keeps at most."""
UNIT_BYTES: Final = 1024
"""Each earlier version counts as at least so many bytes. So 64 small ones always fit in 64 KiB, and
a key that has only such needs no count."""
VERSION_BYTES: Final = 16
"""What a stored version takes beside its value."""

COUNTER: Final = COUNTER_MARK
"""In a number of writes or a version: the value is a counter."""
_IS_COUNTED: Final = 1 << 62
_HAS_LARGE: Final = 1 << 61
_NUMBER_AT: Final = 48
_NUMBER_MASK: Final = 127
WRITES_MAX: Final = (1 << _NUMBER_AT) - 1

KIND_AT: Final = 55
KIND_MASK: Final = 15
STRING: Final = 1
ZSET: Final = 2
HASH: Final = 3
SET: Final = 4
LIST: Final = 5
STREAM: Final = 6
CHUNKED: Final = 7
"""Kinds of keys that Redis clients write. All above `STRING` have a head: the collections, and a
large string (see `chunks`). Other keys have 0."""

_LARGE: Final = Struct("<Q")


class RetainedVersions(NamedTuple):
    """The earlier versions that a key keeps, where history is bounded in bytes: the newest
    `number`, and by how many bytes they exceed `UNIT_BYTES` each, summed up."""

    number: int
    excess: int

    @property
    def nbytes(self) -> int:
        """What they count against the bound."""
        return self.number * UNIT_BYTES + self.excess


NOTHING: Final = RetainedVersions(0, 0)


def keeps_nothing(marked: int) -> bool:
    """Whether the only mark in a number of writes says that the key has no earlier versions."""
    return marked >> _NUMBER_AT == _IS_COUNTED >> _NUMBER_AT


def excess_of(value: bytes) -> int:
    """By how much a version exceeds `UNIT_BYTES`."""
    return max(0, VERSION_BYTES + len(value) - UNIT_BYTES)


def add_marks(
    writes: int, value: bytes, kept: RetainedVersions | None, *, counter: bool
) -> tuple[int, bytes]:
    """The number of writes with marks, and the value with the count that may have to precede it."""
    if counter:
        writes |= COUNTER
    if kept is not None:
        writes |= _IS_COUNTED | kept.number << _NUMBER_AT
        if kept.excess:
            return writes | _HAS_LARGE, _LARGE.pack(kept.excess) + value
    return writes, value


def take_marks(marked: int, value: bytes) -> tuple[int, bytes, RetainedVersions | None, bool]:
    """The reverse: number of writes, value, history, and whether it is a counter."""
    kept: RetainedVersions | None = None
    if marked & _IS_COUNTED:
        excess = 0
        if marked & _HAS_LARGE:
            excess = _LARGE.unpack_from(value)[0]
            value = value[_LARGE.size :]
        kept = RetainedVersions(marked >> _NUMBER_AT & _NUMBER_MASK, excess)
    return marked & WRITES_MAX, value, kept, marked & COUNTER != 0
