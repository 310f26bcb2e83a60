"""Keeps the nodes of two clusters apart that were bootstrapped with the same settings.

Peers tell the identity of their cluster in the handshake. One that learns it later sends
`[IDENTITY, identity]`. A missing identity is no mismatch.
"""

from __future__ import annotations

import logging
from math import inf
from typing import TYPE_CHECKING, Final

from cluster.findings.nodes import ONE_CLUSTER, two_clusters
from cluster.levels import TERM_IDS
from cluster.peers.identity import PeerRefusal, RefusalCode
from cluster.raft.messages import MalformedMessageError
from cluster.storage.sealed_files import DataDirectoryError

if TYPE_CHECKING:
    from cluster.control.data_directory import DataDirectory
    from cluster.control.devices import PeerTransport
    from cluster.control.topology import Topology
    from cluster.peers.identity import PeerIdentity
    from cluster.raft.types import NodeId
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.node")

IDENTITY: Final = 55
WAIT_S: Final = 1.5
"""How long a node without an identity waits for the other peers before it takes one. Running nodes
dial at least once a second."""
FORGET_S: Final = 10.0
"""A refused peer that has not dialed for so long has stopped."""


class IdentityCheck:
    """`linked` are the connected peers."""

    def __init__(
        self,
        directory: DataDirectory,
        topology: Topology,
        clock: Clock,
        linked: dict[NodeId, PeerIdentity],
    ) -> None:
        self.network: PeerTransport | None = None
        self._directory = directory
        self._topology = topology
        self._clock = clock
        self._linked = linked
        self._heard: dict[NodeId, tuple[str, float]] = {}
        """What each node has told in its last handshake, and when."""
        self._choose_at = inf
        self._problem = ""

    def refuse(self, peer: PeerIdentity) -> PeerRefusal | None:
        """Call it before anything about the peer is recorded."""
        directory, now = self._directory, self._clock.monotonic()
        # Admission refuses other settings, and makes a new lone founder give up or stop.
        is_lone = len(directory.founding.zones) == 1 and (peer.is_new or directory.is_new)
        is_alike = peer.founding_digest == directory.founding.digest
        told = peer.cluster_identity if is_alike and not is_lone else ""
        self._heard[peer.node_id] = told, now
        if self._is_stranger(peer._replace(cluster_identity=told)):
            both = two_clusters({**self._known(), peer.node_id: told})
            return PeerRefusal(RefusalCode.OTHER_CLUSTER, f"{both}: {ONE_CLUSTER}")
        if told and not (directory.identity or directory.precedes_identity):
            self._choose_at = min(self._choose_at, now + WAIT_S)
            unheard = self._topology.document.nodes.keys() - {directory.node_id, *self._heard}
            if unheard and now < self._choose_at:
                return PeerRefusal(RefusalCode.NOT_SOUGHT, "this node waits for its other peers")
        return None

    def accept(self, node_id: NodeId) -> PeerRefusal | None:
        """A node without an identity takes that of its peer, before it gets any of its data."""
        if self.learn(self._directory.identity or self._heard[node_id][0]):
            return None
        return PeerRefusal(RefusalCode.NOT_READY, self._problem)

    def hear(self, node_id: NodeId, message: list[object]) -> None:
        """Raises MalformedMessageError."""
        match message:
            case [_, bytes(told), *_] if len(told) == 16:
                identity = told.hex()
            case _:
                raise MalformedMessageError("malformed cluster identity")
        if node_id in self._linked:
            self._linked[node_id] = self._linked[node_id]._replace(cluster_identity=identity)
            if not self._is_stranger(self._linked[node_id]):
                self.learn(identity)

    def learn(self, identity: str) -> bool:
        """Returns false if it cannot be saved, and so does not count."""
        if identity != self._directory.identity:
            try:
                self._directory.set_identity(identity)
            except DataDirectoryError as error:
                if not self._problem:
                    logger.error("cannot save the cluster identity, and tries again: %s", error)
                self._problem = f"node {self._directory.node_id} cannot save its identity: {error}"
                return False
            for node_id in self._linked:
                self.tell(node_id)
        return True

    def tell(self, node_id: NodeId) -> None:
        identity = self._directory.identity
        if identity and self.network is not None and self._linked[node_id].level >= TERM_IDS:
            self.network.send(node_id, [IDENTITY, bytes.fromhex(identity)])

    def strangers(self) -> set[NodeId]:
        """The connected peers that have turned out to belong to another cluster."""
        return {at for at, each in self._linked.items() if self._is_stranger(each)}

    def conflict(self) -> str:
        """Empty unless running nodes have different identities."""
        known = self._known()
        return two_clusters(known) if len(set(known.values())) > 1 else ""

    def _is_stranger(self, peer: PeerIdentity) -> bool:
        own, told = self._directory.identity, peer.cluster_identity
        if told and self._directory.precedes_identity:  # It trusts only founders that it knows.
            return all(peer.incarnation != each for *_, each in self._directory.incarnations())
        return bool(told) and (told != own if own else bool(self.conflict()))

    def _known(self) -> dict[NodeId, str]:
        """Of members only, and not of a stranger that has the id of a connected one."""
        since, members = self._clock.monotonic() - FORGET_S, self._topology.document.nodes
        known = {node: told for node, (told, at) in self._heard.items() if at > since}
        known |= {node: each.cluster_identity for node, each in self._linked.items()}
        own = self._directory
        known[own.node_id] = "no identity yet" if own.precedes_identity else own.identity
        return {node: identity for node, identity in known.items() if identity and node in members}
