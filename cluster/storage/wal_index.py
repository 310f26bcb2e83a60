"""An index of entries that are not in memory: their terms and their positions."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from typing import Final

from flo.wire.crc import crc32

_JOINED_GAP_BYTES: Final = 128
"""Entries with no more than this between them are read together. The headers of a batch and of an
entry, and some commit records, fit in."""


@dataclass(slots=True, init=False)
class WalLocation:
    """A position in the log."""

    sequence: int
    offset: int

    def __init__(self, sequence: int, offset: int) -> None:
        self.sequence = sequence
        self.offset = offset


class RaftTermRanges:
    """The terms of a log's entries, run-length encoded. The first run begins at the last compacted
    entry."""

    __slots__ = ("_starts", "_terms")

    def __init__(self) -> None:
        self._starts = [0]
        self._terms = [0]

    @property
    def last_term(self) -> int:
        """The term of the last entry; in an empty log, of the last compacted entry."""
        return self._terms[-1]

    def append(self, index: int, term: int) -> None:
        """Add the entry after the last one; its term must not be lower."""
        if self._terms[-1] != term:
            self._starts.append(index)
            self._terms.append(term)

    def truncate_from(self, index: int) -> None:
        """Forget the entries from `index` on, which must be above the base."""
        starts = self._starts
        while starts[-1] >= index:
            starts.pop()
            self._terms.pop()

    def forget_until(self, base_index: int, base_term: int) -> None:
        """Drop the terms of the entries before `base_index`, after a compaction."""
        before = bisect_right(self._starts, base_index) - 1
        del self._starts[:before]
        del self._terms[:before]
        self._starts[0], self._terms[0] = base_index, base_term

    def start_over(self, base_index: int, base_term: int) -> None:
        """Forget all entries; the next one will follow `base_index`."""
        self._starts, self._terms = [base_index], [base_term]

    def term_at(self, index: int) -> int:
        """Return the term of an entry of the log, or of its base."""
        return self._terms[self._run(index)]

    def start_of(self, index: int) -> int:
        """Return the first index that has the same term as entry `index`, going back no further
        than the log's compaction point."""
        return self._starts[self._run(index)]

    def _run(self, index: int) -> int:
        if index >= self._starts[-1]:
            return -1
        return bisect_right(self._starts, index) - 1


@dataclass(slots=True, init=False)
class EntryExtent:
    """Where the data of an entry are in its segment, and their checksum."""

    offset: int
    nbytes: int
    crc: int

    def __init__(self, offset: int, nbytes: int, crc: int) -> None:
        self.offset = offset
        self.nbytes = nbytes
        self.crc = crc


class EntryIndex:
    """Maps each log entry of a group to its offset, length and checksum in the WAL (12 bytes), so
    that it can be read without the rest of its batch. A new entry's offset is relative to its
    batch, until `place` supplies the batch's position on disk."""

    __slots__ = (
        "_crcs",
        "_first",
        "_lengths",
        "_offsets",
        "_sequences",
        "_starts",
        "nbytes",
        "placed_last",
    )

    def __init__(self, first_index: int = 1) -> None:
        self._first = first_index
        self.placed_last = first_index - 1
        self.nbytes = 0
        self._offsets = array("I")
        self._lengths = array("I")
        self._crcs = array("I")
        # The segments that have placed entries, and the first entry of each.
        self._sequences: list[int] = []
        self._starts: list[int] = []

    @property
    def first_sequence(self) -> int:
        """The segment of the first entry that has a disk position, 0 when there is none."""
        return self._sequences[0] if self._sequences else 0

    def add(self, offset: int, data: bytes) -> None:
        """Add the next entry."""
        self._offsets.append(offset)
        self._lengths.append(len(data))
        self.nbytes += len(data)
        self._crcs.append(crc32(data))

    def place(self, records: WalLocation) -> None:
        """Convert the offsets of the newest entries to segment offsets, given where the records of
        their batch begin."""
        offsets = self._offsets
        start, count = self.placed_last + 1 - self._first, len(offsets)
        if start == count:
            return
        if not self._sequences or self._sequences[-1] != records.sequence:
            self._sequences.append(records.sequence)
            self._starts.append(self.placed_last + 1)
        for position in range(start, count):
            offsets[position] += records.offset
        self.placed_last = self._first + count - 1

    def truncate_from(self, index: int) -> None:
        """Forget the entries from `index` on."""
        self._first = min(self._first, index)
        self.placed_last = min(self.placed_last, index - 1)
        keep = index - self._first
        self.nbytes -= sum(self._lengths[keep:])
        for each in (self._offsets, self._lengths, self._crcs):
            del each[keep:]
        keep = bisect_left(self._starts, index)
        del self._starts[keep:]
        del self._sequences[keep:]

    def forget_before(self, index: int) -> None:
        """Forget the entries before `index`, which must all have disk positions."""
        if index <= self._first:
            return
        self.nbytes -= sum(self._lengths[: index - self._first])
        for each in (self._offsets, self._lengths, self._crcs):
            del each[: index - self._first]
        self._first = index
        starts = self._starts
        count = bisect_right(starts, index) - 1 if index <= self.placed_last else len(starts)
        del starts[:count]
        del self._sequences[:count]
        if starts:
            starts[0] = index

    def last_until(self, sequence: int) -> int | None:
        """Return the last entry in segments up to and including `sequence`, if there is one."""
        count = bisect_right(self._sequences, sequence)
        return self._last_of_segment(count - 1) if count else None

    def adjacent(self, lo: int, hi: int) -> tuple[int, list[EntryExtent]]:
        """Return the segment of entry `lo`, and the extents of the entries from `lo` up to at most
        `hi` that are close enough for a single read."""
        segment = bisect_right(self._starts, lo) - 1
        assert segment >= 0, f"entry {lo} has no recorded position in a log segment"
        stop = min(hi, self._last_of_segment(segment) + 1)
        found: list[EntryExtent] = []
        end = 0
        for position in range(lo - self._first, stop - self._first):
            extent = EntryExtent(
                self._offsets[position], self._lengths[position], self._crcs[position]
            )
            if found and extent.offset - end > _JOINED_GAP_BYTES:
                break
            found.append(extent)
            end = extent.offset + extent.nbytes
        return self._sequences[segment], found

    def end_within(self, lo: int, hi: int, max_bytes: int) -> int:
        """Return the end of the entries from `lo` on, up to `hi`, that have at most `max_bytes`
        together; they include `lo` in any case."""
        for index in range(lo, hi):
            max_bytes -= self._lengths[index - self._first]
            if max_bytes < 0:
                return max(index, lo + 1)
        return hi

    def _last_of_segment(self, segment: int) -> int:
        is_last = segment + 1 == len(self._starts)
        return self.placed_last if is_last else self._starts[segment + 1] - 1
