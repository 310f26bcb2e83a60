"""The interface from a Raft group to pysyncobj. Unlike `library`, this module can be compiled."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from cluster.raft.library import ConsensusCallbacks, PeerNodeId, PySyncObjAdapter, use_clock
from cluster.raft.types import GroupConfig, NodeId, Role

if TYPE_CHECKING:
    from cluster.raft.journal import JournalAdapter
    from cluster.util.clock import Clock


class ConsensusCore:
    """Wraps the Raft library pysyncobj: passes it clock and messages, and caches its term, role,
    leader and commit index.

    The library handles terms, votes and log conflicts. Ordinary appends and their acknowledgements
    bypass it.
    """

    def __init__(
        self,
        config: GroupConfig,
        journal: "JournalAdapter",
        clock: "Clock",
        events: ConsensusCallbacks,
    ) -> None:
        self._clock = clock
        self._journal = journal
        self._library = PySyncObjAdapter(config, journal, clock, events)
        self.term = 0
        """The current term. It never decreases."""
        self.role = Role.FOLLOWER
        self.is_leader = False
        self.leader: NodeId = 0
        """The leader of `term`; 0 if unknown."""
        self.noop_index = 0
        """Index of the entry with which this leader opened its term; 0 if it never led."""
        self.commit_index: int = self._library._SyncObj__raftCommitIndex
        """The highest index known to be committed. It never decreases; on a follower it may exceed
        the log's `durable_index`."""
        self._read_back()

    def receive(self, sender: NodeId, message: Mapping[str, object]) -> None:
        """Passes a peer's Raft message, which `InboundFilter` has validated, to pysyncobj."""
        self._library._SyncObj__raftCommitIndex = self.commit_index
        use_clock(self._clock.monotonic)
        try:
            self._library._SyncObj__onMessageReceived(PeerNodeId(sender), message)
        finally:
            self._journal.end_message()
            self._read_back()
        self.commit(self._library._SyncObj__raftCommitIndex)

    def commit(self, index: int) -> None:
        """Raises the commit index to `index`. A lower value, as from a short append, is ignored."""
        if index > self.commit_index:
            self.commit_index = index
            self._journal.note_commit(index)

    def campaign(self, peers: tuple[NodeId, ...]) -> None:
        """Starts an election at once; `peers` are the other voters. They cannot change during the
        election, as a candidate's log does not change."""
        self._library.set_peers(peers)
        self._library._SyncObj__raftElectionDeadline = 0.0
        self._library._SyncObj__raftCommitIndex = self.commit_index
        use_clock(self._clock.monotonic)
        try:
            self._library.doTick(0.0)
        finally:
            self._read_back()

    def step_down(self, term: int) -> None:
        """Adopts a higher term and becomes a follower."""
        self._library._SyncObj__setCurrentTerm(term, None)
        self.resign()

    def resign(self) -> None:
        """Becomes a follower that knows no leader."""
        self._library._SyncObj__setState(Role.FOLLOWER)
        self._library._SyncObj__raftLeader = None
        self._read_back()

    def append(self, data: bytes, term: int) -> int:
        """Adds an entry at the end of the log, and returns its index."""
        index = self._journal.visible_last + 1
        self._journal.add(data, index, term)
        return index

    def peer_connected(self, peer: NodeId) -> None:
        self._library.wire.connected(PeerNodeId(peer))

    def peer_disconnected(self, peer: NodeId) -> None:
        self._library.wire.disconnected(PeerNodeId(peer))

    def _read_back(self) -> None:
        library = self._library
        self.term = library._SyncObj__raftCurrentTerm
        self.role = Role(library._SyncObj__raftState)
        self.is_leader = self.role is Role.LEADER
        leader = library._SyncObj__raftLeader
        self.leader = 0 if leader is None else leader.id
        self.noop_index = library._SyncObj__noopIDx or 0
