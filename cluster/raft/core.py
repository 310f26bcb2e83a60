"""What a group asks of the consensus core. Unlike `library`, this module can be compiled."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from cluster.raft.library import CoreEvents, Library, use_clock
from cluster.raft.types import GroupConfig, NodeId, Role

if TYPE_CHECKING:
    from cluster.clock import Clock
    from cluster.raft.journal import CoreJournal


class Core:
    """Gives the library its clock and messages, and reads its state."""

    def __init__(
        self, config: GroupConfig, journal: "CoreJournal", clock: "Clock", events: CoreEvents
    ) -> None:
        self._clock = clock
        self._journal = journal
        self._library = Library(config, journal, clock, events)
        self._nodes = self._library.nodes
        self._ids: dict[object, NodeId] = {node: number for number, node in self._nodes.items()}

    # --- called by the group ---

    def tick(self) -> None:
        use_clock(self._clock.monotonic)
        self._library.doTick(0.0)

    def tick_durable(self) -> None:
        """A tick in which the core sees and counts only entries that are durable here."""
        self._journal.hide_unsynced()
        self.tick()
        self._journal.end_message()

    def receive(self, sender: NodeId, message: Mapping[str, object]) -> None:
        """Handles a message that has passed the receive filter.

        The commit index never goes back, although a short message may verify less than is
        committed.
        """
        committed = self._library._SyncObj__raftCommitIndex
        use_clock(self._clock.monotonic)
        try:
            self._library._SyncObj__onMessageReceived(self._nodes[sender], message)
        finally:
            self._journal.end_message()
        if self._library._SyncObj__raftCommitIndex < committed:
            self._library._SyncObj__raftCommitIndex = committed

    def campaign(self) -> None:
        """Starts an election at once. The caller has won the pre-vote, or has no peers."""
        self._library._SyncObj__raftElectionDeadline = 0.0
        self.tick()

    def step_down(self, term: int) -> None:
        """Adopts a higher term as a follower (row 32: a deposed leader is told about it)."""
        self._library._SyncObj__setCurrentTerm(term, None)
        self._library._SyncObj__setState(Role.FOLLOWER)
        self._library._SyncObj__raftLeader = None

    def vote_for_leader(self) -> None:
        """Votes for the present leader, so that this replica cannot vote again in this term: it may
        have voted before it lost its disk."""
        leader = self.leader
        if leader and not self._library._SyncObj__votedForNodeId:
            self._library._SyncObj__setCurrentTerm(self.term, leader)

    def append(self, data: bytes) -> int:
        """As leader: appends one entry and returns its index."""
        index = self._journal.visible_last + 1
        self._journal.add(data, index, self.term)
        return index

    def peer_connected(self, peer: NodeId) -> None:
        self._library.wire.connected(self._nodes[peer])

    def peer_disconnected(self, peer: NodeId) -> None:
        self._library.wire.disconnected(self._nodes[peer])

    # --- read by the group ---

    @property
    def term(self) -> int:
        return self._library._SyncObj__raftCurrentTerm

    @property
    def role(self) -> Role:
        return Role(self._library._SyncObj__raftState)

    @property
    def is_leader(self) -> bool:
        return self._library._SyncObj__raftState == Role.LEADER

    @property
    def leader(self) -> NodeId:
        node = self._library._SyncObj__raftLeader
        return 0 if node is None else self._ids[node]

    @property
    def commit_index(self) -> int:
        return self._library._SyncObj__raftCommitIndex

    @property
    def noop_index(self) -> int:
        """Index of the entry with which this leader opened its term; 0 if it never led."""
        return self._library._SyncObj__noopIDx or 0

    @property
    def transfer_pending(self) -> bool:
        """True when the leader asked this replica to take over, so its heartbeats no longer prevent
        a campaign."""
        return self._library._SyncObj__transferInProgress

    def match_index(self, peer: NodeId) -> int:
        return self._library._SyncObj__raftMatchIndex.get(self._nodes[peer], 0)
