"""The entries of one group: the newest ones in memory, with an index of the others on disk."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.storage.records import CONFIGURATION_KIND, RaftLogEntry
from cluster.storage.wal_index import EntryIndex, RaftTermRanges

if TYPE_CHECKING:
    from cluster.storage.wal_index import WalLocation
    from cluster.storage.wal_reader import LogReader

# Memory of a `RaftLogEntry` and its fields beside the data.
ENTRY_OVERHEAD_BYTES: Final = 160

_NO_LIMIT: Final = 1 << 62
_UNAPPLIED_TAILS: Final = 3
"""Unapplied entries may take this multiple of the cache's size limit. Reading them back from disk
would make a lagging replica fall further behind."""


class RaftLogEntries:
    """The entries of a `GroupLog`. Memory is limited by the number of entries still in the log."""

    __slots__ = (
        "_index",
        "_old_until",
        "_reader",
        "_tail",
        "_tail_bytes",
        "_tail_bytes_max",
        "_tail_first",
        "applied_index",
        "configurations",
        "runs",
    )

    def __init__(self, reader: LogReader, *, tail_bytes_max: int) -> None:
        self.runs = RaftTermRanges()
        self.applied_index = _NO_LIMIT
        """The last applied entry. Later entries will be read soon, so they stay cached longer."""
        self.configurations: list[RaftLogEntry] = []
        """The configuration entries, so that a start need not read the log again for them."""
        self._reader = reader
        self._tail: list[RaftLogEntry] = []
        """The cached entries: contiguous from `_tail_first` to the end of the log, and including
        all that are not durable."""
        self._tail_first = 1
        self._tail_bytes = 0
        """The memory used by the cache of the newest log entries: their data, plus
        `ENTRY_OVERHEAD_BYTES` each."""
        self._tail_bytes_max = tail_bytes_max
        self._old_until = 0
        self._index = EntryIndex()

    @property
    def oldest_sequence(self) -> int:
        """The oldest segment with an entry that is still in the log, 0 for none."""
        return self._index.first_sequence

    @property
    def nbytes(self) -> int:
        return self._index.nbytes

    @property
    def next_index(self) -> int:
        return self._tail_first + len(self._tail)

    def empty_copy(self) -> RaftLogEntries:
        return RaftLogEntries(self._reader, tail_bytes_max=self._tail_bytes_max)

    def add(self, entry: RaftLogEntry, offset: int) -> None:
        """Append an entry whose term is already recorded in the index of terms (`runs`). `offset`
        is the position of its data among the records of the open WAL batch."""
        self._tail.append(entry)
        nbytes = len(entry.data)
        if nbytes and entry.data[0] == CONFIGURATION_KIND:
            self.configurations.append(entry)
        self._tail_bytes += nbytes + ENTRY_OVERHEAD_BYTES
        self._index.add(offset, entry.data)

    def place(self, records: WalLocation) -> None:
        """Record the disk positions of newly appended entries. `records` is the segment and offset
        at which the records of their WAL batch begin."""
        self._index.place(records)

    def truncate_from(self, index: int) -> None:
        """Drop the entries from `index` on."""
        if index > self._tail_first:
            dropped = self._tail[index - self._tail_first :]
            del self._tail[index - self._tail_first :]
            self._tail_bytes -= _memory_bytes(dropped)
        else:
            self._tail.clear()
            self._tail_first = index
            self._tail_bytes = 0
        self.runs.truncate_from(index)
        self.configurations = [each for each in self.configurations if each.index < index]
        self._index.truncate_from(index)

    def forget_until(self, base_index: int, base_term: int) -> None:
        """Drop the entries up to and including `base_index`, which must all have disk positions."""
        self.runs.forget_until(base_index, base_term)
        self.configurations = [each for each in self.configurations if each.index > base_index]
        self._index.forget_before(base_index + 1)
        self._evict_until(base_index)

    def start_over(self, base_index: int, base_term: int) -> None:
        """Drop all entries; the next one will follow `base_index`."""
        self.runs.start_over(base_index, base_term)
        self.configurations = []
        self._index = EntryIndex(base_index + 1)
        self._tail.clear()
        self._tail_first = base_index + 1
        self._tail_bytes = 0

    def skip_until(self, last_index: int) -> None:
        """During recovery, skip the entries up to `last_index`, whose WAL segments were deleted."""
        self._tail_first = last_index + 1
        self._index = EntryIndex(last_index + 1)

    def last_until(self, sequence: int) -> int | None:
        """Return the last entry in segments up to and including `sequence`, if there is one."""
        return self._index.last_until(sequence)

    def evict(self, durable_index: int) -> None:
        """Drop the oldest durable entries from memory when it holds too much."""
        if self._tail_bytes <= self._tail_bytes_max:
            return
        tail = self._tail
        # A quarter more than needed, as shifting the list is expensive and should happen rarely.
        excess = self._tail_bytes - self._tail_bytes_max * 3 // 4
        unapplied_max = _UNAPPLIED_TAILS * self._tail_bytes_max
        count = 0
        durable_count = durable_index + 1 - self._tail_first
        while excess > 0 and count < durable_count:
            if tail[count].index > self.applied_index and self._tail_bytes <= unapplied_max:
                break
            nbytes = len(tail[count].data) + ENTRY_OVERHEAD_BYTES
            excess -= nbytes
            self._tail_bytes -= nbytes
            count += 1
        del tail[:count]
        self._tail_first += count

    def evict_old(self, durable_index: int) -> None:
        """Drop from memory the applied entries that were already durable at the previous call."""
        self._evict_until(min(self._old_until, durable_index, self.applied_index))
        self._old_until = durable_index

    def _evict_until(self, index: int) -> None:
        count = index + 1 - self._tail_first
        if count > 0:
            self._tail_bytes -= _memory_bytes(self._tail[:count])
            del self._tail[:count]
            self._tail_first = index + 1

    def read(self, lo: int, hi: int, max_bytes: int | None) -> list[RaftLogEntry]:
        """Return the entries from `lo` up to, not including, `hi`; see `GroupLog.entries`."""
        budget = _NO_LIMIT if max_bytes is None else max_bytes
        if lo >= self._tail_first:
            return self._from_memory(lo, hi, budget)
        stop = min(hi, self._tail_first)
        found = self._from_disk(lo, stop, budget)
        if len(found) == stop - lo and hi > stop:
            budget -= sum(len(entry.data) for entry in found)
            found += self._from_memory(stop, hi, budget, at_least_one=False)
        return found

    def _from_memory(
        self, lo: int, hi: int, budget: int, *, at_least_one: bool = True
    ) -> list[RaftLogEntry]:
        entries = self._tail[lo - self._tail_first : hi - self._tail_first]
        for position, entry in enumerate(entries):
            budget -= len(entry.data)
            if budget < 0 and (position or not at_least_one):
                return entries[:position]
        return entries

    def _from_disk(self, lo: int, hi: int, budget: int) -> list[RaftLogEntry]:
        end = self._index.end_within(lo, hi, budget)
        found: list[RaftLogEntry] = []
        while lo < end:
            sequence, extents = self._index.adjacent(lo, end)
            for data in self._reader.read(sequence, extents):
                found.append(RaftLogEntry(lo, self.runs.term_at(lo), data))
                lo += 1
        return found


def _memory_bytes(entries: list[RaftLogEntry]) -> int:
    return sum(len(entry.data) for entry in entries) + len(entries) * ENTRY_OVERHEAD_BYTES
