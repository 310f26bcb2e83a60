"""The consensus core's view of a group's log.

The core truncates the log on every append_entries whose previous entry is not our last one, even if
the entries agree: a repeated heartbeat would delete entries that this replica has
acknowledged. So a truncation only *hides* entries here. Equal entries become visible again, the log
is really cut at the first entry that differs, and `end_message` shows the remaining ones again.
During a message, the core sees exactly the entries that the message verified, which are all it may
acknowledge.
"""

from typing import TYPE_CHECKING, NamedTuple

from cluster.raft.history import TermStart, decode_history, encode_history
from cluster.raft.types import InvariantBrokenError
from cluster.storage.records import CONFIGURATION_KIND, TERMS_KEPT, HardState

if TYPE_CHECKING:
    from cluster.raft.membership import Membership
    from cluster.storage.group_log import GroupLog


class Truncation(NamedTuple):
    """The entries that were removed, and the term of the one that replaces the first."""

    first: int
    last: int
    terms: list[int]
    new_term: int


class JournalAdapter:
    """Adapts a `GroupLog` to the core: has the methods of a `pysyncobj.journal.Journal`. The core
    sees terms, never payloads."""

    def __init__(
        self, log: "GroupLog", applied_index: int, members: "Membership", term_starts: bytes = b""
    ) -> None:
        self._log = log
        self._applied_term_starts = term_starts
        self.term_id = 0
        """Set while the next entry opens a term of this replica."""
        self.guarded = 0
        """Entries up to here may have been acknowledged, although a leader lacks them."""
        self._members = members
        self.visible_last = log.last_index
        """The last index that the core sees: at most the log's last index, and equal to it between
        messages."""
        self.committed = max(log.hard_state.commit, applied_index)
        """The commit index. No entry up to it may be truncated."""
        self.truncation: Truncation | None = None
        """The latest truncation of the log, until `InboundFilter` has logged it."""
        if applied_index > log.last_index:
            raise InvariantBrokenError(
                f"the state has applied entry {applied_index}, the log ends at"
                f" {log.last_index}: the log has lost entries that were synced"
            )
        if applied_index < log.base_index:
            raise InvariantBrokenError(
                f"the state has applied entry {applied_index}, but the log starts after "
                f"{log.base_index}: the snapshot between them is missing. If it cannot be "
                "restored, start this node on an empty data directory"
            )

    def add(self, command: bytes, idx: int, term: int) -> None:
        log = self._log
        if idx != self.visible_last + 1:
            raise InvariantBrokenError(
                f"log entry {idx} does not follow the last entry, {self.visible_last}"
            )
        if idx <= log.last_index:
            if log.term_at(idx) == term:
                self.visible_last = idx
                return
            if idx <= self.committed:
                raise InvariantBrokenError(
                    f"the leader of term {term} contradicts committed entry {idx}"
                )
            self.truncation = Truncation(idx, log.last_index, self._terms_from(idx), term)
            log.truncate_from(idx)
            self._members.truncated(idx)
        if self.term_id:
            command += encode_history([TermStart(term, idx, log.last_term, self.term_id)])
            self.term_id = 0
        log.append(idx, term, command)
        self.visible_last = idx
        if command[0] == CONFIGURATION_KIND:
            self._members.added(command)

    def history(self) -> list[TermStart]:
        data = self._applied_term_starts + b"".join(self._log.term_starts.values())
        return decode_history(data)[-TERMS_KEPT:]

    def _terms_from(self, first: int) -> list[int]:
        terms: list[int] = []
        index = self._log.last_index
        while index >= first:
            terms.append(self._log.term_at(index) or 0)
            index = self._log.first_index_of_term_run(index) - 1
        return terms[::-1]

    def end_message(self) -> None:
        """Makes the entries that the core has tentatively truncated visible again, after it has
        handled a message."""
        self.visible_last = self._log.last_index

    def note_commit(self, index: int) -> None:
        self.committed = index
        self._log.note_commit(index)

    @property
    def _first(self) -> int:
        """First index of the core's log. After a compaction, this is the last entry of the
        snapshot.

        Only the term of that entry is known, which is all that the core needs.
        """
        return max(self._log.base_index, 1)

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        self.visible_last = self._first + entryFrom - 1

    def __getitem__(self, item: int) -> tuple[bytes, int, int]:
        index = self.visible_last if item == -1 else self._first + item
        term = self._log.term_at(index)
        if term is None or not self._first <= index <= self.visible_last:
            raise IndexError(item)
        return b"", index, term

    def __len__(self) -> int:
        return self.visible_last - self._first + 1 if self.visible_last else 0

    def light_entries(self, first: int | None, count: int | None) -> list[tuple[bytes, int, int]]:
        """(b"", index, term) from `first`: at most `count`, or at most two without a count.

        The core omits the count only to check whether an entry follows the previous one.
        """
        if first is None or first < self._first:
            return []
        stop = min(first + (2 if count is None else count), self.visible_last + 1)
        found: list[tuple[bytes, int, int]] = []
        for index in range(first, stop):
            term = self._log.term_at(index)
            if term is None:
                raise InvariantBrokenError(f"entry {index} is missing inside the log")
            found.append((b"", index, term))
        return found

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Does nothing: the group records the commit index, as the core's may go back for a
        moment."""

    def getRaftCommitIndex(self) -> int:
        """The commit index for pysyncobj. Entry 1 is the same on every replica, so it counts as
        committed from the start."""
        return min(max(self.committed, 1), self._log.last_index)

    def setCurrentTerm(self, term: int, votedForNodeId: int | None) -> None:
        state = HardState(term, votedForNodeId or 0, self.committed)
        self._log.set_hard_state(state)

    def getCurrentTerm(self) -> int:
        return self._log.hard_state.term

    def getVotedForNodeId(self) -> int | None:
        return self._log.hard_state.voted_for or None

    def onOneSecondTimer(self) -> None:
        """Does nothing: this journal needs no periodic flush."""

    def _destroy(self) -> None:
        """Does nothing: the write-ahead log outlives the group and is closed by its owner."""
