"""The log of one Raft group, as a view of the node's write-ahead log."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.storage.group_entries import RaftLogEntries
from cluster.storage.records import (
    BASE,
    COMPACT_KIND,
    COPY_KIND,
    DROP,
    DROP_KIND,
    ENTRY,
    ENTRY_KIND,
    HARD_STATE,
    HARD_STATE_KIND,
    NOOP_KIND,
    RESET_KIND,
    TERMS_KEPT,
    TRUNCATE,
    TRUNCATE_KIND,
    HardState,
    RaftLogEntry,
)

if TYPE_CHECKING:
    from cluster.storage.wal_buffer import LogBuffer
    from cluster.storage.wal_index import WalLocation
    from cluster.storage.wal_reader import LogReader


class GroupLog:
    """Entries and hard state of one group; obtained from `Wal.group`.

    Changes are buffered: they are durable once the next write of the WAL is synced. The newest
    `tail_bytes` of entries, and all that are not durable yet, are in memory; older ones are read
    from disk. After a failed sync, every method that changes the log raises `WalFailed`. Use it in
    the loop thread only.
    """

    __slots__ = (
        "_buffer",
        "_compacted_terms",
        "_copy",
        "_copy_lsn",
        "_copy_missing",
        "_durable_hard_state",
        "_entries",
        "_freeing_lsn",
        "_hard_state",
        "_hard_state_lsn",
        "_missing_last",
        "_needed_before",
        "_sealed_hard_state",
        "_sealed_index",
        "_unknown_last",
        "base_index",
        "base_term",
        "commit_noted",
        "durable_index",
        "first_index",
        "group_id",
        "head",
        "is_full",
        "last_index",
        "last_term",
        "term_starts",
        "touched",
    )

    def __init__(
        self, group_id: int, buffer: LogBuffer, reader: LogReader, *, tail_bytes_max: int
    ) -> None:
        self.group_id = group_id
        self.base_index = self.base_term = 0
        """Index and term of the last compacted entry, which a checkpoint or snapshot covers; 0 in a
        new log. Invariant: base_index <= last_index, and base_index <= commit."""
        self.first_index = 1
        """The index of the first entry; always base_index + 1."""
        self.last_index = self.last_term = self.durable_index = 0
        """`last_index` and `last_term` identify the log's newest entry, synced or not.
        `durable_index` is the last entry that is synced and was not truncated since. Invariant:
        durable_index <= last_index; `durable_index` is below `base_index` only until a reset is
        durable."""
        self._hard_state = self._sealed_hard_state = self._durable_hard_state = (0, 0, 0)
        """Raft's latest (term, vote, commit). The other two attributes hold the value last passed
        to the WAL writer, and the value last synced. Unless the group is deleted, the term never
        decreases, and a vote never changes within its term."""
        self._compacted_terms: dict[int, int] = {}
        """The index of each term's last entry that this process has compacted."""
        self.term_starts: dict[int, bytes] = {}
        """By index, the content of the latest entries that open a term, also of those that this
        process has compacted."""
        self._hard_state_lsn = 0
        self._sealed_index = 0
        """What `durable_index` becomes when the current WAL write completes; at most
        `last_index`."""
        self.is_full = False
        """Set while the replica cannot flush its entries, and must accept no further ones."""

        self._buffer = buffer
        self._entries = RaftLogEntries(reader, tail_bytes_max=tail_bytes_max)
        self._freeing_lsn = 0  # the last record that removed entries from the log
        self._needed_before = 0  # the oldest segment needed until that record is durable
        self._copy: RaftLogEntries | None = None
        """The entries that an unfinished move has written. Removing any entry cancels the move."""
        self._copy_lsn = 0  # the last record of a moved entry

        # Used only while the log is read at a start.
        self._missing_last = 0  # entries up to here are in deleted segments
        self._unknown_last = 0  # the last entry, if its term was in a deleted segment
        self._copy_missing = 0  # as `_missing_last`, for `_copy`

        # Used by the buffer only.
        self.touched = False
        self.commit_noted = False
        self.head = (
            -1,
            0,
            0,
            0,
            0,
            0,
            0,
            0,
        )  # a `RaftGroupHeader` after the last batch, if it had one

    @property
    def hard_state(self) -> HardState:
        """The latest hard state, with the latest noted commit index; it may not be durable yet."""
        return HardState(*self._hard_state)

    @property
    def commit(self) -> int:
        return self._hard_state[2]

    @property
    def durable_hard_state(self) -> HardState:
        """The hard state that a restart would read."""
        return HardState(*self._durable_hard_state)

    @property
    def hard_state_durable(self) -> bool:
        """Whether the last `set_hard_state` is durable, ignoring later advances of the commit index
        (`note_commit`)."""
        return self._hard_state_lsn <= self._buffer.durable_lsn

    def set_hard_state(self, hard_state: HardState) -> None:
        """Buffer a new term, vote or commit index; does nothing if it is unchanged."""
        known = self.hard_state
        if hard_state == known:
            return
        term, voted_for, commit = hard_state
        assert term > known.term or (term == known.term and known.voted_for in (0, voted_for)), (
            f"the term and vote of Raft group {self.group_id} must not go back from {known} to "
            f"{hard_state}"
        )
        self._buffer.add(
            self, HARD_STATE.pack(HARD_STATE_KIND, self.group_id, term, voted_for, commit)
        )
        self._hard_state = (term, voted_for, commit)
        self._hard_state_lsn = self._buffer.lsn

    def note_commit(self, commit: int) -> None:
        """Raise the commit index. It is written with the next WAL batch, but triggers no write
        itself."""
        if commit > self.commit:
            self._buffer.note_commit(self)
            self._set_commit(commit)

    def note_applied(self, index: int) -> None:
        """Note the last applied entry: later ones stay longer in memory."""
        self._entries.applied_index = index
        self._entries.evict(self._readable_index)

    def evict_old(self) -> None:
        """Drop from memory the applied entries that were durable at the previous call too."""
        self._entries.evict_old(self._readable_index)

    def append(self, index: int, term: int, data: bytes) -> None:
        """Buffer the next entry: `index` must follow the last one, `term` must not be lower.

        Raises `ValueError` when `data` is longer than `WalConfig.entry_bytes_max`.
        """
        assert index == self.last_index + 1, f"cannot append entry {index} after {self.last_index}"
        assert term >= self.last_term, (
            f"cannot append an entry of term {term} after one of term {self.last_term}"
        )
        record = ENTRY.pack(ENTRY_KIND, self.group_id, index, term, len(data))
        self._add(index, term, data, self._buffer.add(self, record, data))

    def truncate_from(self, index: int) -> None:
        """Buffer the removal of the entries from `index` on, which must be in the log."""
        assert self.first_index <= index <= self.last_index, (
            f"cannot truncate the log at entry {index}: it is outside "
            f"{self.first_index}..{self.last_index}"
        )
        self._add_freeing(TRUNCATE.pack(TRUNCATE_KIND, self.group_id, index))
        self._drop_from(index)

    def compact(self, base_index: int) -> None:
        """Buffer the removal of the entries up to and including `base_index`.

        They leave memory at once, and `base_index` and `base_term` (its term) change at once. The
        index must be in `base_index..durable_index`; the present `base_index` changes nothing. The
        caller must have a durable snapshot of these entries. Commit is raised to at least
        `base_index`.
        """
        if base_index == self.base_index:
            return
        assert self.base_index < base_index <= self.durable_index, (
            f"cannot compact the log up to entry {base_index}: it is outside "
            f"{self.base_index}..{self.durable_index}"
        )
        if self._copy_lsn > self._buffer.durable_lsn:
            # Only entries of earlier batches can be compacted, so this ends the open one.
            self._buffer.keep_together(self._buffer.batch_bytes_max)
        base_term = self._entries.runs.term_at(base_index)
        self._compacted_terms[self.base_term], index = self.base_index, base_index
        while index > self.base_index:
            self._compacted_terms[self._entries.runs.term_at(index)] = index
            index = self._entries.runs.start_of(index) - 1
        self._add_freeing(BASE.pack(COMPACT_KIND, self.group_id, base_index, base_term))
        self._forget_until(base_index, base_term)

    def reset(self, base_index: int, base_term: int) -> None:
        """Buffer the replacement of the whole log by a snapshot; the log is empty afterwards.

        `last_index` and `last_term` become `base_index` and `base_term` at once. Until this change
        is synced to the WAL, a restart finds the old log, and `durable_index` is at most the former
        `base_index`. Term and vote stay; commit is raised to at least `base_index`, which must not
        be below the former one, nor below an entry that is both committed and durable.
        """
        kept = max(self.base_index, min(self.commit, self.durable_index))
        assert base_index >= kept, (
            f"cannot reset the log to entry {base_index}: it must keep entry {kept}"
        )
        self._add_freeing(BASE.pack(RESET_KIND, self.group_id, base_index, base_term))
        self._start_over(base_index, base_term)

    @property
    def nbytes(self) -> int:
        """The size of the entries, including their headers."""
        return self._entries.nbytes + (self.last_index - self.base_index) * ENTRY.size

    @property
    def move_bytes_max(self) -> int:
        """The most bytes of entries, including headers, that can be moved in one step."""
        return self._buffer.batch_bytes_max - TRUNCATE.size

    @property
    def can_move(self) -> bool:
        """Whether all entries are durable, and so is the last step of a move."""
        return self._readable_index == self.last_index

    @property
    def is_moving(self) -> bool:
        return self._copy is not None

    def move_to_end(self, base_index: int, *, in_steps: bool = False) -> bool:
        """`compact`, and buffer the remaining entries again, which frees their old segments. They
        stay durable throughout. Requires `can_move`, and raises as `entries` does.

        If they exceed one batch, it returns false and changes nothing. With `in_steps` it buffers
        about one batch instead, and must be called again while `is_moving`.
        """
        assert self.can_move, f"group {self.group_id} has entries that are not durable"
        lo, budget = base_index + 1, self.move_bytes_max
        if base_index == self.base_index:
            if self.nbytes > budget and not in_steps:
                return False
            lo = lo if self._copy is None else self._copy.next_index
        entries = self.entries(lo, min(self.last_index + 1, lo + budget // ENTRY.size), budget)
        nbytes = sum([ENTRY.size + len(entry.data) for entry in entries])
        fits = len(entries) == self.last_index - base_index and nbytes <= budget
        if not fits and not in_steps:
            return False
        self.compact(base_index)
        if fits and entries:  # Every release can read this form.
            self._buffer.keep_together(TRUNCATE.size + nbytes)
            self._buffer.add(self, TRUNCATE.pack(TRUNCATE_KIND, self.group_id, lo))
        kind = ENTRY_KIND if fits else COPY_KIND
        for entry in entries:
            record = ENTRY.pack(kind, self.group_id, entry.index, entry.term, len(entry.data))
            offset = self._buffer.add(self, record, entry.data)
            self._copy_lsn = self._buffer.lsn
            self._keep_segments()
            self._add_copy(entry, offset)
        return True

    def drop(self) -> None:
        """Buffer the removal of everything, also of term and vote: the replica was deleted."""
        self._add_freeing(DROP.pack(DROP_KIND, self.group_id))
        self._clear()

    @property
    def configurations(self) -> list[RaftLogEntry]:
        """The configuration entries in the log, oldest first."""
        return self._entries.configurations

    def compaction_index(self, sequence: int) -> int | None:
        """Return the lowest `base_index` that frees segments up to and including `sequence`.

        Returns `None` when this group needs none of them. The result is at most `durable_index` for
        a `sequence` from `Wal.last_sequence_before`. It may exceed the commit index: then the group
        must not be compacted yet.
        """
        return self._entries.last_until(sequence)

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry or of `base_index`, without I/O.

        `None` outside the log, and for index 0.
        """
        if not self.base_index <= index <= self.last_index or not index:
            return None
        return self._entries.runs.term_at(index)

    def has_had(self, index: int, term: int) -> bool:
        """Whether an entry that a leader wrote is in the log, or is known to be compacted. A later
        entry of the same term proves that, since one leader wrote both."""
        last = self.base_index if term == self.base_term else self._compacted_terms.get(term, 0)
        return index <= last or self.term_at(index) == term

    def first_index_of_term_run(self, index: int) -> int:
        """Return the first index of the run of equal terms that entry `index` is in."""
        self._check_range(index, index + 1)
        return max(self._entries.runs.start_of(index), self.first_index)

    def entries(self, lo: int, hi: int, max_bytes: int | None = None) -> list[RaftLogEntry]:
        """Return the entries from `lo` up to, not including, `hi`.

        Returns fewer if they have more than `max_bytes` of data, but at least one. Entries that
        left memory are read from disk, which raises `OSError`, and `WalDamaged` if they have
        changed there. Raises `IndexError` outside the log.
        """
        if lo == hi:
            return []
        self._check_range(lo, hi)
        return self._entries.read(lo, hi, max_bytes)

    # The buffer and the log call these in this order, for each group in a batch or ticket.

    def on_placed(self, records: WalLocation) -> None:
        """Note that the records buffered since the last call are in a batch whose records begin at
        the WAL position `records`."""
        self._entries.place(records)
        if self._copy is not None:
            self._copy.place(records)
        self.head = self._make_head()

    def on_sealed(self) -> None:
        """Note that all records buffered so far belong to the WAL write that is starting."""
        self._sealed_index = self.last_index
        self._sealed_hard_state = self._hard_state

    def on_synced(self) -> None:
        """Advance the durable index and hard state after a WAL write was synced."""
        # A truncation or reset since the seal has lowered `_sealed_index`: the disk has the entries
        # that were dropped, but not their replacements.
        self.durable_index = self._sealed_index
        self._durable_hard_state = self._sealed_hard_state
        self._entries.evict(self._readable_index)
        if self._copy is not None:
            self._copy.evict(self._readable_index)

    @property
    def _readable_index(self) -> int:
        """Entries up to here may leave memory. Moved ones are not at their new positions yet."""
        return self.durable_index if self._copy_lsn <= self._buffer.durable_lsn else 0

    @property
    def needed_sequence(self) -> int:
        """The oldest segment with entries that a restart would need, 0 for none."""
        if self._freeing_lsn > self._buffer.durable_lsn:
            return self._needed_before
        return self._entries.oldest_sequence

    # Effects of the records, both when they are written and when they are read back.

    def _add(self, index: int, term: int, data: bytes, offset: int) -> None:
        if term != self.last_term:
            self._entries.runs.append(index, term)
            self.last_term = term
            self._note_term_start(index, data)
        self.last_index = index
        self._entries.add(RaftLogEntry(index, term, data), offset)

    def _note_term_start(self, index: int, data: bytes) -> None:
        if len(data) > 1 and data[0] == NOOP_KIND:
            self.term_starts[index] = data[1:]
            if len(self.term_starts) > TERMS_KEPT:
                del self.term_starts[min(self.term_starts)]

    def _add_copy(self, entry: RaftLogEntry, offset: int) -> None:
        copy = self._copy
        if copy is None:
            copy = self._copy = self._entries.empty_copy()
            copy.start_over(self.base_index, self.base_term)
            copy.skip_until(entry.index - 1)
            self._copy_missing = entry.index - 1 if entry.index > self.first_index else 0
        copy.runs.append(entry.index, entry.term)
        copy.add(entry, offset)
        self._note_term_start(entry.index, entry.data)
        if entry.index == self.last_index:
            copy.applied_index = self._entries.applied_index
            self._entries, self._copy, self.last_term = copy, None, entry.term
            self._missing_last = self._unknown_last = self._copy_missing

    def _drop_from(self, index: int) -> None:
        self._copy = None
        self._entries.truncate_from(index)
        self.term_starts = {at: data for at, data in self.term_starts.items() if at < index}
        self.last_index = index - 1
        self.last_term = self._entries.runs.last_term
        self.durable_index = min(self.durable_index, index - 1)
        self._sealed_index = min(self._sealed_index, index - 1)

    def _forget_until(self, base_index: int, base_term: int) -> None:
        self._entries.forget_until(base_index, base_term)
        self.last_term = self._entries.runs.last_term
        self._set_base(base_index, base_term)

    def _start_over(self, base_index: int, base_term: int) -> None:
        self._entries.start_over(base_index, base_term)
        self._compacted_terms.clear()
        self.term_starts.clear()
        # Entries of the old log on disk no longer count, except up to its base, which is in a
        # snapshot.
        self.durable_index = min(self.durable_index, self.base_index)
        self._sealed_index = min(self._sealed_index, self.base_index)
        self.last_index, self.last_term = base_index, base_term
        self._missing_last = self._unknown_last = 0
        self._set_base(base_index, base_term)

    def _clear(self) -> None:
        self._hard_state, self.base_index = (0, 0, 0), 0
        self._start_over(0, 0)

    def _set_commit(self, commit: int) -> None:
        self._hard_state = (self._hard_state[0], self._hard_state[1], commit)

    def _set_base(self, base_index: int, base_term: int) -> None:
        self.base_index, self.base_term = base_index, base_term
        self.first_index = base_index + 1
        self._copy = None
        self._set_commit(max(self.commit, base_index))

    def _add_freeing(self, record: bytes) -> None:
        self._buffer.add(self, record)
        self._keep_segments()

    def _keep_segments(self) -> None:
        """The group needs its present segments until the last buffered record is durable."""
        if self._freeing_lsn <= self._buffer.durable_lsn:
            self._needed_before = self._entries.oldest_sequence
        self._freeing_lsn = self._buffer.lsn

    def _make_head(self) -> tuple[int, int, int, int, int, int, int, int]:
        term, vote, commit = self._hard_state
        base, last = self.base_index, self.last_index
        return self.group_id, term, vote, commit, base, self.base_term, last, self.last_term

    def _check_range(self, lo: int, hi: int) -> None:
        if not self.first_index <= lo <= hi <= self.last_index + 1:
            raise IndexError(
                f"entries {lo} up to {hi} are out of range for Raft group {self.group_id}, which "
                f"has {self.first_index} to {self.last_index}"
            )
