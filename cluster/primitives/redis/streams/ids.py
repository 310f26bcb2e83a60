"""Ids of records as Redis reads and writes them."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.replies import CommandError, bulk
from cluster.primitives.stream.rows import FIRST_ID, LAST_ID, Id, next_id, previous_id
from flo.wire.messages.export import IMPORT_NUMBER_MAX

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

INVALID: Final = "ERR Invalid stream ID specified as stream command argument"
MS_MAX: Final = IMPORT_NUMBER_MAX - 1
"""Of an id that a client may store. So Flo's own appends, timers and imports never run out of
numbers."""

_WORD_END: Final = 2**64
_ID_BYTES_MAX: Final = 127
_NUMBER: Final = re.compile(rb"\s*[+-]?\d+")
"""What C's `strtoull` reads."""
_NEGATIVE: Final = re.compile(rb"-[1-9]\d*")


def find_id(text: bytes, sequence: int = 0) -> Id | None:
    """None if it is no id. `sequence` completes one that has only a time."""
    if len(text) > _ID_BYTES_MAX:
        return None
    first, dash, second = text.partition(b"\x00")[0].partition(b"-")
    ms, given = _number(first), _number(second) if dash else sequence
    return None if ms < 0 or given < 0 else (ms, given)


def to_id(text: bytes, sequence: int = 0) -> Id:
    found = find_id(text, sequence)
    if found is None:
        raise CommandError(INVALID)
    return found


def to_ids(db: Database, texts: Words) -> list[Id]:
    ids: list[Id] = []
    for text in texts:
        db.step(2)
        ids.append(to_id(text))
    return ids


def to_bound(text: bytes, sequence: int = 0) -> Id:
    """An id, `-` or `+`."""
    return FIRST_ID if text == b"-" else LAST_ID if text == b"+" else to_id(text, sequence)


def to_start(text: bytes) -> Id:
    """The first id of an interval; `(` excludes the one that follows."""
    if len(text) < 2 or not text.startswith(b"("):
        return to_bound(text)
    before = to_id(text[1:])
    if before == LAST_ID:
        raise CommandError("ERR invalid start ID for the interval")
    return next_id(before)


def to_end(text: bytes) -> Id:
    if len(text) < 2 or not text.startswith(b"("):
        return to_bound(text, LAST_ID[1])
    after = to_id(text[1:], LAST_ID[1])
    if after == FIRST_ID:
        raise CommandError("ERR invalid end ID for the interval")
    return previous_id(after)


def check_stored(of: Id) -> None:
    if of[0] > MS_MAX:
        raise CommandError(f"ERR the ID begins with {of[0]}: at most {MS_MAX}")


def id_reply(of: Id) -> bytes:
    return bulk(b"%d-%d" % of)


def _number(text: bytes) -> int:
    """Negative if it is none. Redis lets a negative number wrap unless it is a proper integer."""
    if _NUMBER.fullmatch(text) is None:
        return -1
    number = int(text)
    if abs(number) >= _WORD_END or (number >= -(2**63) and _NEGATIVE.fullmatch(text)):
        return -1
    return number % _WORD_END
