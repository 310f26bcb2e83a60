"""Outgoing messages, and the syncs that they wait for.

Messages that depend on nothing in this node's log are sent early. Others wait until their records
are synced: an acknowledgement, a vote, and a vote request, which includes the candidate's own vote.
"""

from collections import deque
from typing import TYPE_CHECKING, Protocol

from cluster.raft.types import Outgoing

if TYPE_CHECKING:
    from cluster.storage.group_log import GroupLog


class WriteAheadLog(Protocol):
    """The part of the node's write-ahead log that a group uses."""

    @property
    def lsn(self) -> int:
        """Number of records buffered so far, by all groups."""
        ...

    @property
    def durable_lsn(self) -> int:
        """Number of records that are synced."""
        ...

    def has_capacity(self, nbytes: int) -> bool:
        """Whether this many bytes may be appended now; false while the disk is full."""
        ...


class Outbox:
    """Outgoing messages of one group, in order."""

    def __init__(self, wal: WriteAheadLog, log: "GroupLog") -> None:
        self._wal = wal
        self._log = log
        self._early: list[Outgoing] = []
        self._gated: deque[tuple[int, Outgoing]] = deque()
        """Messages with the LSN that must be durable before each is sent. They leave in order."""

    @property
    def is_empty(self) -> bool:
        return not self._early and not self._gated

    def send_early(self, outgoing: Outgoing) -> None:
        self._early.append(outgoing)

    def send_entries(self, outgoing: list[Outgoing]) -> None:
        """Queues append_entries for sending before the log sync, provided that the leader's term is
        durable, which it nearly always is.

        A leader must not lead a term that it could forget in a crash, together with its own vote.
        """
        if self._log.hard_state_durable:
            self._early.extend(outgoing)
        else:
            for each in outgoing:
                self.send_synced(each)

    def send_synced(self, outgoing: Outgoing) -> None:
        """Sends the message once everything that this group has buffered until now is synced."""
        self._gated.append((self.needed_lsn(), outgoing))

    def needed_lsn(self) -> int:
        """The LSN that must be durable to cover this group's buffered records; 0 if it has none."""
        log = self._log
        unsynced = log.durable_index < log.last_index or not log.hard_state_durable
        return self._wal.lsn if unsynced else 0

    def send_after(self, lsn: int, outgoing: Outgoing) -> None:
        """Queues a message to be sent once the write-ahead log is durable up to `lsn`, an earlier
        result of `needed_lsn`."""
        self._gated.append((lsn, outgoing))

    def take_early(self) -> list[Outgoing]:
        early, self._early = self._early, []
        return early

    def take_synced(self) -> list[Outgoing]:
        released: list[Outgoing] = []
        if not self._gated:
            return released
        durable = self._wal.durable_lsn
        while self._gated and self._gated[0][0] <= durable:
            released.append(self._gated.popleft()[1])
        return released
