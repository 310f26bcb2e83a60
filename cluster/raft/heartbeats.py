"""Node heartbeats: one heartbeat between two nodes for all their groups.

A node heartbeat names the groups that its sender leads, with their terms. While node heartbeats
confirm its leader, a follower needs no per-group heartbeats, so an idle group sends nothing. When
a node falls silent, all its groups notice at once. Node heartbeats only decide when somebody
campaigns; no safety depends on them.
"""

from typing import Final

from cluster.raft.messages import decode_node_heartbeat
from cluster.raft.timing import LatencyTracker
from cluster.raft.types import ELECTION_TIMEOUT_S, NodeId

NODE_HEARTBEAT_S: Final = 0.05
"""The least time between two node heartbeats."""
SILENCE_TIMEOUT_S: Final = 0.38
"""A node counts as silent after this time, plus a round trip, without a message from it."""
_SILENCE_TIMEOUT_MAX_S: Final = 1.0
_PAUSE_DECAY: Final = 0.01
"""The decay rate, in seconds per second, of a peer's longest recent heartbeat gap. That gap
lengthens the timeout after which the peer is presumed dead."""
_STEP_MAX_S: Final = 0.1
"""The most that one tick adds to a peer's silence, so that a pause of this node is not blamed on
its peers."""
_LATE_S: Final = 0.15
"""The allowance for noticing a dead leader later than other followers do. A replica grants
pre-votes this many seconds before its own timeout for the leader's heartbeats expires."""


class _PeerHeartbeatState:
    __slots__ = (
        "has_new_contact",
        "is_silent",
        "last_contact_at",
        "leads",
        "node_heartbeat",
        "pause_s",
        "quiet_s",
    )

    def __init__(self) -> None:
        self.node_heartbeat: list[object] = []
        """The peer's last node heartbeat; empty before the first."""
        self.leads: dict[int, int] = {}
        """The term of each group that the peer leads, decoded from `node_heartbeat`."""
        self.last_contact_at = 0.0
        self.has_new_contact = False
        """Whether a message from the peer has arrived since the last tick."""
        self.is_silent = False
        """Whether the silence timeout has expired. Never true before the peer's first node
        heartbeat; any message clears it."""
        self.quiet_s = 0.0
        """The time since the peer's last message, counting at most `_STEP_MAX_S` per tick."""
        self.pause_s = 0.0
        """The longest recent gap between the peer's messages; it decays, and stays below
        `_SILENCE_TIMEOUT_MAX_S`."""


class NodeHeartbeats:
    """The failure detector that all Raft groups of a node share. A peer that has sent no node
    heartbeat, for example because it runs an earlier release, is neither alive nor silent."""

    def __init__(
        self, timing: LatencyTracker | None = None, timeout_s: float = ELECTION_TIMEOUT_S
    ) -> None:
        """`timeout_s` is the election timeout. Any excess over its default is added to the time
        after which a peer without heartbeats is presumed dead."""
        self._silence_timeout_min_s = SILENCE_TIMEOUT_S + (timeout_s - ELECTION_TIMEOUT_S)
        self.timing = timing or LatencyTracker()
        self.peers: dict[NodeId, _PeerHeartbeatState] = {}
        """Connected peers that expect node heartbeats."""
        self.has_changes = False
        """Set when a peer's liveness or the groups that it leads have changed; the ticker clears
        it."""
        self.is_waiting = False
        """Whether a peer's heartbeat is overdue. This node then ticks more often, to detect the
        failure promptly."""

    def connected(self, node: NodeId) -> None:
        self.peers[node] = _PeerHeartbeatState()

    def disconnected(self, node: NodeId) -> None:
        self.peers.pop(node, None)

    def note_contact(self, node: NodeId, now: float) -> None:
        """Notes any message of a node: a node heartbeat may wait behind much other data."""
        peer = self.peers.get(node)
        if peer is not None:
            peer.has_new_contact, peer.last_contact_at = True, now
            if peer.is_silent:
                peer.is_silent, self.has_changes = False, True

    def expect_pauses(self) -> None:
        """Extends the silence timeout of all peers while a large request is handled: copying its
        data once takes a good part of the usual timeout."""
        for peer in self.peers.values():
            peer.pause_s = max(peer.pause_s, _SILENCE_TIMEOUT_MAX_S / 2)

    def receive(self, node: NodeId, node_heartbeat: list[object]) -> bool:
        """Records a peer's node heartbeat; true if it differs from the previous heartbeat. Raises
        MalformedMessageError."""
        peer = self.peers.get(node)
        if peer is None or node_heartbeat == peer.node_heartbeat:
            return False
        peer.leads = decode_node_heartbeat(node_heartbeat[1:])
        peer.node_heartbeat, self.has_changes = node_heartbeat, True
        return True

    def pass_time(self, now: float, seconds: float) -> None:
        step_s = min(seconds, _STEP_MAX_S)
        self.is_waiting = False
        for peer in self.peers.values():
            peer.pause_s = max(0.0, peer.pause_s - step_s * _PAUSE_DECAY)
            if peer.has_new_contact:
                if peer.pause_s < peer.quiet_s < _SILENCE_TIMEOUT_MAX_S:
                    peer.pause_s = peer.quiet_s
                peer.has_new_contact, peer.quiet_s = False, min(now - peer.last_contact_at, step_s)
            elif peer.node_heartbeat:
                peer.quiet_s += step_s
                self.is_waiting = self.is_waiting or peer.quiet_s > SILENCE_TIMEOUT_S - _LATE_S
                if peer.quiet_s >= self._silence_timeout_s(peer) and not peer.is_silent:
                    peer.is_silent = self.has_changes = True

    def is_alive(self, node: NodeId) -> bool:
        peer = self.peers.get(node)
        return peer is not None and bool(peer.node_heartbeat) and not peer.is_silent

    def is_silent(self, node: NodeId) -> bool:
        peer = self.peers.get(node)
        return peer is not None and peer.is_silent

    def silent(self) -> set[NodeId]:
        return {node for node, peer in self.peers.items() if peer.is_silent}

    def is_late(self, node: NodeId) -> bool:
        """Whether a node's silence timeout has expired, or is about to."""
        peer = self.peers.get(node)
        if peer is None or peer.has_new_contact:
            return False
        return peer.quiet_s >= self._silence_timeout_s(peer) - _LATE_S

    def confirms_leader(self, node: NodeId, group: int, term: int) -> bool:
        """Whether a node is alive, and says that it leads this term of a group."""
        peer = self.peers.get(node)
        return peer is not None and not peer.is_silent and peer.leads.get(group) == term

    def _silence_timeout_s(self, peer: _PeerHeartbeatState) -> float:
        """The time without messages after which a peer counts as silent. Recent pauses extend it,
        so that a peer does not lose its leaderships at each pause. A round trip is added, as a lost
        packet delays all later ones by that much."""
        least_s = max(self._silence_timeout_min_s, min(2 * peer.pause_s, _SILENCE_TIMEOUT_MAX_S))
        return least_s + self.timing.round_trip_s
