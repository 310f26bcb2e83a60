"""The ranges that a serializable transaction reads. A range is one partition's keys with a prefix.

Its digest covers their names and versions, so any insert, change, deletion or expiry alters it.
"""

from __future__ import annotations

from typing import Final, NamedTuple

RANGE_UNCHANGED: Final = 0
"""The kind of a commit's condition with a prefix, the number of its keys, and their digest."""
RANGES_MAX: Final = 16
RANGE_KEYS_MAX: Final = 1000
RANGE_BYTES_MAX: Final = 1 << 20
RANGE_MARK: Final = b"\x00"
"""Follows a prefix in a set of keys. No key contains it."""


class KvRangesRead(NamedTuple):
    """Reads ranges and keys at one moment; without `values`, only digests and versions."""

    namespace: bytes
    slot: int
    prefixes: tuple[bytes, ...]
    single_keys: tuple[bytes, ...] = ()
    values: bool = True


class KvRanges(NamedTuple):
    """In the order of the request."""

    ranges: tuple[tuple[bytes, tuple[tuple[bytes, int, bytes, bool], ...]], ...]
    """The digest, and for each key its name, version, value, and whether it is a counter."""
    keys: tuple[tuple[int, bytes, bool], ...]
    """The same without the name; version 0 if it is missing."""
