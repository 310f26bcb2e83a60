"""Pages of ZSCAN, HSCAN and SSCAN. They follow the order of digests, which no change moves."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.keys.listing import PAGE_BYTES_MAX, PAGE_WORK_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.redis.collection import Collection
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.patterns import Pattern

_SMALL: Final = 128
_CURSOR_BYTES: Final = 6
"""A cursor is the beginning of a digest, short enough for a number in JavaScript."""


def is_small(collection: Collection) -> bool:
    """Whether it is scanned in one page, as in Redis."""
    return collection.count <= _SMALL and collection.nbytes <= PAGE_BYTES_MAX


def start_of(cursor: int) -> bytes:
    return cursor.to_bytes(8, "big")[-_CURSOR_BYTES:]


def page(
    db: Database, rows: Iterator[tuple[bytes, bytes]], start: bytes, count: int, pattern: Pattern
) -> tuple[list[bytes], int]:
    """The first elements of `rows`, whose digests begin at `start`, and the next cursor."""
    found: list[bytes] = []
    room = min(PAGE_BYTES_MAX, PAGE_WORK_MAX // (1 + pattern.effort))
    for digest, element in rows:
        if (len(found) >= count or room < 0) and not digest.startswith(start):
            return found, int.from_bytes(digest[:_CURSOR_BYTES], "big")
        db.spend(1, 0)
        found.append(element)
        room -= len(element)
    return found, 0
