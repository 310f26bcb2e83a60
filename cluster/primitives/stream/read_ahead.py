"""Reads ahead of a group's cursor, so that most reads of the group need no scan.

Records never change, and are added only at the end. So a head that was read stays the next one
until its record is trimmed, or the stream gets a gap.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.stream.rows import (
    FIRST_ID,
    Id,
    RecordHeader,
    Stream,
    is_before,
    next_id,
    record_key,
    records_prefix,
)
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction

HEADS_MAX: Final = 64
_SCANNED_BYTES_MAX: Final = 64 << 10


class ReadAhead:
    """The heads of some consecutive records of a stream."""

    __slots__ = ("_after", "_at", "_deletions", "_ended_at", "_heads", "_stream")

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._heads: list[RecordHeader] = []
        self._at = 0
        self._after: Id = FIRST_ID
        """The head at `_at` is that of the first record after this id."""
        self._ended_at = -1
        """If the last scan has reached the end: how many records were appended until then."""
        self._deletions = stream.deletions

    def following(self, txn: ReadTransaction, after: Id, wanted: int) -> RecordHeader | None:
        """The first remaining record after an id. The caller expects to ask for `wanted` records,
        including this one."""
        stream, heads = self._stream, self._heads
        if not stream.count:
            return None
        if self._deletions != stream.deletions:
            heads.clear()
            self._deletions, self._ended_at = stream.deletions, -1
        if self._at < len(heads) and _is_same(heads[self._at].id, after):
            self._at += 1
            self._after = after
        if _is_same(self._after, after):
            if self._at < len(heads):
                head = heads[self._at]
                if head.ordinal >= stream.removed and not is_before(head.id, stream.first):
                    return head
            elif self._ended_at == stream.appended:
                return None
            else:
                # Only a reader that has used all heads gets more the next time.
                wanted = max(wanted, 2 * len(heads))
        self._scan(txn, after, min(wanted, HEADS_MAX))
        return self._heads[0] if self._heads else None

    def several(self, txn: ReadTransaction, after: Id, wanted: int) -> list[RecordHeader]:
        """Like `following`, with the heads behind it that are at hand; at most `wanted`."""
        if self.following(txn, after, wanted) is None:
            return []
        heads = self._heads[self._at : self._at + wanted]
        self._at += len(heads)
        self._after = heads[-1].id
        return heads

    def _scan(self, txn: ReadTransaction, after: Id, most: int) -> None:
        stream = self._stream
        start = next_id(after)
        if is_before(start, stream.first):
            start = stream.first
        prefix, room = records_prefix(stream.stream_id), _SCANNED_BYTES_MAX
        heads: list[RecordHeader] = []
        ended_at = stream.appended
        for key, row in txn.scan(Table.STREAM_RECORDS, record_key(stream.stream_id, start)):
            if not key.startswith(prefix):
                break
            heads.append(RecordHeader(key, row))
            room -= len(row)
            if len(heads) >= most or room < 0:
                ended_at = -1
                break
        self._heads, self._at, self._after, self._ended_at = heads, 0, after, ended_at


def _is_same(one: Id, other: Id) -> bool:
    return one[0] == other[0] and one[1] == other[1]
