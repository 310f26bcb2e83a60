"""Detects two running nodes with the same directory identity, and keeps the second one out."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.peers.identity import PeerRefusal, RefusalCode

if TYPE_CHECKING:
    from cluster.peers.identity import PeerIdentity
    from cluster.raft.heartbeats import NodeHeartbeats
    from cluster.raft.types import NodeId
    from cluster.util.clock import Clock

_PROOF_S: Final = 2.0
"""The link of a node that has just restarted may still deliver messages, but not for so long."""
_FORGET_S: Final = 10.0


class DuplicateNodeDetector:
    def __init__(self, clock: Clock, node_heartbeats: NodeHeartbeats) -> None:
        self._clock = clock
        self._node_heartbeats = node_heartbeats
        self._refused: dict[NodeId, tuple[float, float]] = {}
        """The first and the last refusal during the present link of a node."""

    def refuse(self, identity: PeerIdentity, linked: PeerIdentity | None) -> PeerRefusal | None:
        """`linked` is the connected node with the same id."""
        node_id, now = identity.node_id, self._clock.monotonic()
        if linked is None or linked.incarnation != identity.incarnation:
            return None
        if linked.start_id == identity.start_id or self._node_heartbeats.is_silent(node_id):
            return None
        first, last = self._refused.get(node_id, (now, now))
        self._refused[node_id] = (first if now < last + _FORGET_S else now), now
        return PeerRefusal(
            RefusalCode.NOT_READY,
            f"node {node_id} is already connected, from {linked.client_address}, with the same"
            f" directory identity as {identity.client_address}: unless it has just restarted, stop"
            " the one that runs on a copy of the data directory",
        )

    def disconnected(self, node_id: NodeId) -> None:
        self._refused.pop(node_id, None)

    def found(self) -> tuple[NodeId, ...]:
        """The nodes that run twice."""
        now = self._clock.monotonic()
        return tuple(
            node_id
            for node_id, (first, last) in sorted(self._refused.items())
            if last >= first + _PROOF_S and now < last + _FORGET_S
        )
