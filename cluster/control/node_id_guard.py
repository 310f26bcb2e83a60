"""Keeps two data directories from taking turns as one node.

The one that is connected keeps its place. No safety depends on this: votes belong to replica ids.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from cluster.peers.identity import PeerRefusal, RefusalCode

if TYPE_CHECKING:
    from cluster.peers.identity import PeerIdentity
    from cluster.raft.types import NodeId
    from cluster.util.clock import Clock


class NodeIdGuard:
    """`wait_s`: how long a node must have been unreachable before another directory gets its id."""

    def __init__(self, clock: Clock, wait_s: float) -> None:
        self._clock = clock
        self._wait_s = wait_s
        self._holders: dict[NodeId, tuple[str, float]] = {}
        """The incarnation that was last connected, and when its place becomes free."""

    def refuse(self, identity: PeerIdentity) -> PeerRefusal | None:
        incarnation, free_at = self._holders.get(identity.node_id, (identity.incarnation, 0.0))
        if incarnation == identity.incarnation or self._clock.monotonic() >= free_at:
            return None
        how = "is running" if free_at == inf else f"ran less than {self._wait_s:g} s ago"
        return PeerRefusal(
            RefusalCode.NOT_READY,
            f"node {identity.node_id} {how} with another data directory: the new process can "
            f"replace the old one once that has been unreachable for {self._wait_s:g} s",
        )

    def connected(self, identity: PeerIdentity) -> None:
        self._holders[identity.node_id] = identity.incarnation, inf

    def disconnected(self, node_id: NodeId) -> None:
        if node_id in self._holders:
            free_at = self._clock.monotonic() + self._wait_s
            self._holders[node_id] = self._holders[node_id][0], free_at

    def release(self, node_id: NodeId) -> None:
        """Frees the id of a directory that cannot return as it was."""
        self._holders.pop(node_id, None)
