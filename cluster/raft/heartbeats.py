"""Node heartbeats: one heartbeat between two nodes for all their groups.

A node heartbeat names the groups that its sender leads, with their terms. While node heartbeats
vouch for its leader, a follower needs no per-group heartbeats, so an idle group sends nothing. When
a node falls silent, all its groups notice at once. Node heartbeats only decide when somebody
campaigns; no safety depends on them.
"""

from typing import Final

from cluster.raft.messages import decode_node_heartbeat
from cluster.raft.timing import LatencyTracker
from cluster.raft.types import ELECTION_TIMEOUT_S, NodeId

NODE_HEARTBEAT_S: Final = 0.05
"""The least time between two node heartbeats."""
PATIENCE_S: Final = 0.38
"""A node that is not heard for so long, and a round trip, is silent."""
_PATIENCE_MAX_S: Final = 1.0
_FORGETTING: Final = 0.01
"""Seconds by which a remembered pause shrinks in a second."""
_STEP_MAX_S: Final = 0.1
"""The most that one tick adds to a silence: a node that was paused itself could not hear."""
_LATE_S: Final = 0.15
"""So long before its own patience ends, a replica supports others whose patience has ended."""


class _PeerHeartbeatState:
    __slots__ = (
        "heard_at",
        "is_silent",
        "leads",
        "node_heartbeat",
        "pause_s",
        "quiet_s",
        "was_heard",
    )

    def __init__(self) -> None:
        self.node_heartbeat: list[object] = []
        """The last one; empty before the first."""
        self.leads: dict[int, int] = {}
        self.heard_at = 0.0
        self.was_heard = False
        """Since the last tick."""
        self.is_silent = False
        self.quiet_s = 0.0
        self.pause_s = 0.0
        """The longest of its recent pauses."""


class NodeHeartbeats:
    """What the groups of a node know of the other nodes. Of a peer that has sent no node heartbeat,
    as one of an earlier release, they know nothing: it is neither alive nor silent."""

    def __init__(
        self, timing: LatencyTracker | None = None, timeout_s: float = ELECTION_TIMEOUT_S
    ) -> None:
        """Patience grows by as much as the election timeout `timeout_s` exceeds its default."""
        self._patience_min_s = PATIENCE_S + (timeout_s - ELECTION_TIMEOUT_S)
        self.timing = timing or LatencyTracker()
        self.peers: dict[NodeId, _PeerHeartbeatState] = {}
        """Connected peers that expect node heartbeats."""
        self.has_news = False
        """Set when the result of any method below may have changed; the owner clears it."""
        self.is_waiting = False
        """A node heartbeat is overdue, so time should be measured in short ticks."""

    def connected(self, node: NodeId) -> None:
        self.peers[node] = _PeerHeartbeatState()

    def disconnected(self, node: NodeId) -> None:
        self.peers.pop(node, None)

    def heard(self, node: NodeId, now: float) -> None:
        """Notes any message of a node: a node heartbeat may wait behind much other data."""
        peer = self.peers.get(node)
        if peer is not None:
            peer.was_heard, peer.heard_at = True, now
            if peer.is_silent:
                peer.is_silent, self.has_news = False, True

    def expect_pauses(self) -> None:
        """Gives all peers the time of a node that stutters, since large data is being handled: one
        copy of it takes a good part of the usual patience."""
        for peer in self.peers.values():
            peer.pause_s = max(peer.pause_s, _PATIENCE_MAX_S / 2)

    def receive(self, node: NodeId, node_heartbeat: list[object]) -> bool:
        """True if it differs from the last one. Raises MalformedMessageError."""
        peer = self.peers.get(node)
        if peer is None or node_heartbeat == peer.node_heartbeat:
            return False
        peer.leads = decode_node_heartbeat(node_heartbeat[1:])
        peer.node_heartbeat, self.has_news = node_heartbeat, True
        return True

    def pass_time(self, now: float, seconds: float) -> None:
        step_s = min(seconds, _STEP_MAX_S)
        self.is_waiting = False
        for peer in self.peers.values():
            peer.pause_s = max(0.0, peer.pause_s - step_s * _FORGETTING)
            if peer.was_heard:
                if peer.pause_s < peer.quiet_s < _PATIENCE_MAX_S:
                    peer.pause_s = peer.quiet_s
                peer.was_heard, peer.quiet_s = False, min(now - peer.heard_at, step_s)
            elif peer.node_heartbeat:
                peer.quiet_s += step_s
                self.is_waiting = self.is_waiting or peer.quiet_s > PATIENCE_S - _LATE_S
                if peer.quiet_s >= self._patience_s(peer) and not peer.is_silent:
                    peer.is_silent = self.has_news = True

    def is_alive(self, node: NodeId) -> bool:
        peer = self.peers.get(node)
        return peer is not None and bool(peer.node_heartbeat) and not peer.is_silent

    def is_silent(self, node: NodeId) -> bool:
        peer = self.peers.get(node)
        return peer is not None and peer.is_silent

    def silent(self) -> set[NodeId]:
        return {node for node, peer in self.peers.items() if peer.is_silent}

    def is_late(self, node: NodeId) -> bool:
        """Whether a node is silent, or about to be."""
        peer = self.peers.get(node)
        if peer is None or peer.was_heard:
            return False
        return peer.quiet_s >= self._patience_s(peer) - _LATE_S

    def vouches(self, node: NodeId, group: int, term: int) -> bool:
        """Whether a node is alive, and says that it leads this term of a group."""
        peer = self.peers.get(node)
        return peer is not None and not peer.is_silent and peer.leads.get(group) == term

    def _patience_s(self, peer: _PeerHeartbeatState) -> float:
        """A node that stutters gets more time, so that it does not lose its groups each time. A
        lost packet delays all later ones by a round trip."""
        least_s = max(self._patience_min_s, min(2 * peer.pause_s, _PATIENCE_MAX_S))
        return least_s + self.timing.round_trip_s
