"""A group's log while its records are read back at a start."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.storage.group_log import GroupLog
from cluster.storage.records import BadRecord, HardState, RaftGroupHeader, RaftLogEntry

if TYPE_CHECKING:
    from cluster.storage.wal_index import WalLocation


class WalReplayGroupLog(GroupLog):
    """A `GroupLog` that can be rebuilt from the WAL: `WalReplayer` calls a `restore_*` method for
    each record."""

    __slots__ = ()

    def restore_head(self, head: RaftGroupHeader) -> None:
        """Initialize the log from the group's header in the oldest segment; earlier entries are no
        longer on disk."""
        self._hard_state = (head.term, head.voted_for, head.commit)
        self._start_over(head.base_index, head.base_term)
        self._entries.skip_until(head.last_index)
        self.last_index = self.durable_index = self._missing_last = head.last_index
        self._learn_last_term(head.last_term)

    def restore_next_head(self, head: RaftGroupHeader) -> None:
        """Check the summary of the group's Raft state with which a later WAL segment begins; raises
        `BadRecord` if it contradicts the records replayed so far."""
        if self._unknown_last and self.last_index == self._unknown_last:
            self._unknown_last = 0
            self._learn_last_term(head.last_term)
        known = RaftGroupHeader(*self._make_head())
        # At the last start, the commit index was limited to the end of the log, so the two may
        # differ.
        if known._replace(commit=head.commit) != head:
            raise BadRecord(
                f"the log segment begins with the Raft state {head}, but the records before it "
                f"imply {known}"
            )
        self.restore_commit(head.commit)

    def restore_hard_state(self, hard_state: HardState) -> None:
        """Restore a hard state from the log."""
        self._hard_state = (hard_state.term, hard_state.voted_for, hard_state.commit)

    def restore_commit(self, commit: int) -> None:
        """Restore a commit index from the log."""
        self._set_commit(commit)

    def restore_entry(self, index: int, term: int, data: bytes, offset: int) -> None:
        """Restore an entry from the log; raises `BadRecord` when it does not follow the last
        one."""
        if index != self.last_index + 1 or term < self.last_term:
            raise BadRecord(
                f"log entries are out of order: entry {index} of term {term} in group "
                f"{self.group_id} follows entry {self.last_index} of term {self.last_term}"
            )
        self._add(index, term, data, offset)

    def restore_copy(self, index: int, term: int, data: bytes, offset: int) -> None:
        """Restore a moved entry; raises `BadRecord` when it is out of order. The first entries of
        a move may have been in deleted segments."""
        lowest, highest = self.first_index, max(self.first_index, self._missing_last + 1)
        if self._copy is not None:
            lowest = highest = self._copy.next_index
        if not lowest <= index <= min(highest, self.last_index):
            raise BadRecord(f"the copy of entry {index} in group {self.group_id} is out of order")
        self._add_copy(RaftLogEntry(index, term, data), offset)

    def restore_truncation(self, index: int) -> None:
        """Repeat a truncation from the log; raises `BadRecord` when there is nothing to
        truncate."""
        if not self.first_index <= index <= self.last_index:
            raise BadRecord(f"group {self.group_id} has no entry {index} to truncate at")
        if index <= self._missing_last:
            # Of the missing entries only the last one's term was known. Until an entry, a base or a
            # head gives the term, `last_term` is a lower bound.
            self._missing_last = index - 1
            self._unknown_last = index - 1 if index > self.first_index else 0
        self._drop_from(index)

    def restore_compaction(self, base_index: int, base_term: int) -> None:
        """Repeat a compaction from the log; raises `BadRecord` when it does not match the
        entries."""
        fits = self.base_index < base_index <= self.durable_index
        if fits:
            term = self._entries.runs.term_at(base_index)
            is_known = base_index >= self._missing_last and base_index != self._unknown_last
            fits = base_term == term if is_known else base_term >= term
        if not fits:
            raise BadRecord(
                f"group {self.group_id} has no entry {base_index} of term {base_term} to compact "
                "up to"
            )
        if base_index == self._unknown_last:
            self._unknown_last = 0
        self._forget_until(base_index, base_term)

    def restore_reset(self, base_index: int, base_term: int) -> None:
        """Replay a WAL record that replaced the group's log by a snapshot at `base_index`. Raises
        `BadRecord` if the log is already compacted beyond that index."""
        if base_index < self.base_index:
            raise BadRecord(
                f"the log of group {self.group_id} is reset to {base_index}, before its "
                f"compaction point {self.base_index}"
            )
        self._start_over(base_index, base_term)

    def restore_drop(self) -> None:
        """Replay the deletion of the replica, which clears its log and hard state."""
        self._clear()

    def on_restored_batch(self, records: WalLocation) -> None:
        """Mark the records of a replayed batch, which begin at `records`, as durable."""
        self.on_placed(records)
        self.on_sealed()
        self.on_synced()

    def finish_restore(self) -> None:
        """Finish a start after the whole log was read; raises `BadRecord` when entries are
        missing."""
        if self._missing_last > self.base_index:
            raise BadRecord(
                f"entries {self.first_index} to {self._missing_last} of group {self.group_id} "
                f"were in earlier segments, which are missing"
            )
        self.restore_commit(max(self.base_index, min(self.commit, self.last_index)))
        self._sealed_hard_state = self._durable_hard_state = self._hard_state

    def _learn_last_term(self, term: int) -> None:
        if term > self.last_term:
            self._entries.runs.append(self.last_index, term)
            self.last_term = term
