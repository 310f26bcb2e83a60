"""Decides which peers a node accepts, and dispatches their messages."""

import logging
from typing import TYPE_CHECKING, cast

from cluster.control.admission import admit
from cluster.control.data_directory import DataDirectory
from cluster.control.node_id_guard import NodeIdGuard
from cluster.control.topology import CONTROL
from cluster.levels import ACCESS as ACCESS_LEVEL
from cluster.levels import MEMBERS, NODE_HEARTBEATS, TERM_IDS
from cluster.membership.configuration_gossip import CONFIGURATIONS, ConfigurationGossip
from cluster.membership.duplicates import DuplicateNodeDetector
from cluster.membership.gossip import NEWS, PeerGossip
from cluster.membership.identity_check import IDENTITY, IdentityCheck
from cluster.membership.inbox import PeerMessageQueue
from cluster.membership.mark_gossip import MARKS, SINCE_LEVEL, SyncPositionGossip
from cluster.raft.configuration import FOUNDING
from cluster.raft.heartbeats import NodeHeartbeats
from cluster.raft.messages import (
    KINDS,
    NODE_HEARTBEAT,
    PREVOTE,
    PREVOTE_REPLY,
    MalformedMessageError,
)
from cluster.raft.timing import LatencyTracker
from cluster.raft.types import ELECTION_TIMEOUT_S
from cluster.routing.broadcast import ANSWER, QUESTION, QueryBroadcaster
from cluster.routing.messages import FORWARD_KINDS
from cluster.routing.node_calls import CALL, CALL_ANSWER, NodeToNodeRpc
from cluster.services.access import ACCESS
from cluster.storage.sealed_files import DataDirectoryError
from cluster.upkeep.clocks import PeerClocks
from cluster.upkeep.reports import REPORT, PeerStatusReports

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.control.topology import Topology
    from cluster.control.upgrade import UpgradeCoordinator
    from cluster.peers.identity import PeerIdentity, PeerRefusal
    from cluster.raft.types import NodeId
    from cluster.routing.dispatch import Dispatcher
    from cluster.routing.forwarding import CallForwarder
    from cluster.routing.partitions import LocalPartition
    from cluster.services.access import ApiKeySync
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.node")


def _unanswered(_node_id: "NodeId", _refused: "PeerRefusal") -> bool:
    return False


class NodePeerHandler:
    """Implements the peer network's `PeerHandler`.

    A bootstrap replica takes part only once enough founders have accepted its node's incarnation:
    until then, its disk might be a new one (`DataDirectory.may_vote`).
    """

    def __init__(
        self,
        directory: DataDirectory,
        topology: "Topology",
        clock: "Clock",
        *,
        takeover_wait_s: float = 10.0,
        election_timeout_s: float = ELECTION_TIMEOUT_S,
    ) -> None:
        self._places = NodeIdGuard(clock, takeover_wait_s)
        self.configurations = ConfigurationGossip(topology)
        self.linked: dict[NodeId, PeerIdentity] = {}
        """The connected nodes; some may have joined since this node's document of members."""
        self.identities = IdentityCheck(directory, topology, clock, self.linked)
        self.on_refusal: Callable[[NodeId, PeerRefusal], bool] = _unanswered
        """Returns true if this node has drawn the consequence, so that no error is left."""
        self._directory = directory
        self._topology = topology
        self._clock = clock
        self.clocks = PeerClocks(clock)
        self.timing = LatencyTracker()
        self.news = PeerGossip(topology, self.clocks, clock, self.timing)
        self.reports = PeerStatusReports(clock)
        self.node_heartbeats = NodeHeartbeats(self.timing, election_timeout_s)
        self.duplicates = DuplicateNodeDetector(clock, self.node_heartbeats)
        self.marks: SyncPositionGossip | None = None
        self._has_lost_entries = False
        self._unjudged: set[NodeId] = set()
        """The connected peers whose messages are not handled. Unless they are rejected, they may be
        clones, and their first message decides."""
        self.rejected: set[NodeId] = set()
        """Those of them that are not admitted. The node closes their links."""
        self.broadcast = QueryBroadcaster(clock, self.timing)
        self.calls = NodeToNodeRpc(clock)
        self._partitions: Mapping[int, LocalPartition] = {}
        self._takes_part: set[int] = set()
        self._forwarding: CallForwarder
        self._dispatcher: Dispatcher
        self._request_turn: Callable[[int], None]
        self._upgrade: UpgradeCoordinator
        self.inbox: PeerMessageQueue
        self._access: ApiKeySync | None = None
        self._on_control: Callable[[], None] | None = None
        self._verified: dict[NodeId, PeerIdentity] = {}

    def attach(
        self,
        *,
        partitions: "Mapping[int, LocalPartition]",
        forwarding: "CallForwarder",
        dispatcher: "Dispatcher",
        request_turn: "Callable[[int], None]",
        upgrade: "UpgradeCoordinator",
        call_soon: "Callable[[Callable[[], None]], object]",
        access: "ApiKeySync | None" = None,
        on_control: "Callable[[], None] | None" = None,
    ) -> None:
        """Sets the parts that can only be created after the network, which needs this handler.

        `on_control` is called when a peer shows that the control partition exists.
        """
        self._access = access
        self._on_control = on_control
        self._partitions = partitions
        self._forwarding = forwarding
        self._dispatcher = dispatcher
        self._request_turn = request_turn
        self._upgrade = upgrade
        self.inbox = PeerMessageQueue(self._take_or_drop, call_soon)
        self.find_who_takes_part()

    def may_take_part(self, partition: int) -> bool:
        return partition in self._takes_part

    def compares_history(self, node_id: "NodeId") -> bool:
        return node_id in self.linked and self.linked[node_id].level >= TERM_IDS

    def reject_strangers(self) -> None:
        """Call it when this node or a peer may have learned the identity of its cluster."""
        strangers = self.identities.strangers()
        self._unjudged |= strangers
        self.rejected |= strangers

    # --- PeerHandler ---

    def verify(self, identity: "PeerIdentity") -> "PeerRefusal | None":
        document = self._topology.document
        refused = self.identities.refuse(identity) or admit(self._directory, identity, document)
        refused = refused or self._places.refuse(identity)
        refused = refused or self.duplicates.refuse(identity, self.linked.get(identity.node_id))
        self._topology.cluster_id = self._directory.founding.cluster_id  # It may be the peer's now.
        refused = refused or self.identities.accept(identity.node_id)
        if refused is None:
            self.reject_strangers()
            self._upgrade.heard(identity.node_id, identity.level)
            self._verified[identity.node_id] = identity
            self.reports.knows(identity.node_id, identity.level)
        return refused

    def on_connected(self, node_id: "NodeId", client_address: str) -> None:
        identity = self.linked[node_id] = self._verified[node_id]
        if self.marks is not None:
            self.marks.connected(node_id, identity.incarnation, identity.level)
            if identity.level >= SINCE_LEVEL:
                self._unjudged.add(node_id)
        self.identities.tell(node_id)  # It may have become known since the handshake began.
        self.reject_strangers()
        self._places.connected(identity)
        self._upgrade.is_awaited |= not identity.is_founder
        try:
            if identity.is_founder:
                self._directory.record_met(node_id)
        except DataDirectoryError as error:
            # Recorded again at the next connection; until then this peer does not count.
            logger.error("cannot record the identity of node %d: %s", node_id, error)
        self._upgrade.connected(node_id)
        self.reports.connected(node_id)
        if identity.level >= NODE_HEARTBEATS:
            self.node_heartbeats.connected(node_id)
        self.broadcast.connected(node_id, identity.level)
        self.calls.connected(node_id, identity.level)
        if self._access is not None and identity.level >= ACCESS_LEVEL:
            self._forwarding.unheard.add(node_id)
            self._access.connected(node_id)
        if identity.level >= MEMBERS:
            self.configurations.connected(node_id)
        self._forwarding.routes.connected(node_id)
        self.find_who_takes_part()
        if node_id not in self._unjudged:
            self._topology.learn_address(node_id, client_address)
        for number, partition in self._partitions.items():
            partition.group.peer_connected(node_id)
            if number in self._takes_part:
                self._request_turn(number)
        self._dispatcher.peer_changed()

    def on_disconnected(self, node_id: "NodeId") -> None:
        self.inbox.forget(node_id)
        self.linked.pop(node_id, None)
        self._places.disconnected(node_id)
        if node_id in self.rejected or (self.marks is not None and node_id in self.marks.outdated):
            self._places.release(node_id)
        self._unjudged.discard(node_id)
        self.rejected.discard(node_id)
        self.duplicates.disconnected(node_id)
        if self.marks is not None:
            self.marks.disconnected(node_id)
        self.configurations.disconnected(node_id)
        self._upgrade.disconnected(node_id)
        self.clocks.forget(node_id)
        self.node_heartbeats.disconnected(node_id)
        self.timing.forget(node_id)
        self.reports.disconnected(node_id)
        self._forwarding.unheard.discard(node_id)
        if self._access is not None:
            self._access.disconnected(node_id)
        for number, partition in self._partitions.items():
            partition.group.peer_disconnected(node_id)
            if number in self._takes_part:
                # The replica that is first in rank campaigns now, not at the next tick.
                partition.tick()
                self._request_turn(number)
        self._forwarding.peer_lost(node_id)
        self.broadcast.disconnected(node_id)
        self.calls.disconnected(node_id)
        self._dispatcher.peer_changed()

    def on_refused(self, node_id: "NodeId", refused: "PeerRefusal") -> None:
        if self.on_refusal(node_id, refused):
            return
        self.reports.refused_by.add(node_id)
        logger.error("node %d refuses this node: %s", node_id, refused.message)

    def on_messages(self, node_id: "NodeId", messages: "list[list[object]]") -> None:
        self.node_heartbeats.note_contact(node_id, self._clock.monotonic())
        self.inbox.add(node_id, messages)

    # --- inside ---

    def _take_or_drop(self, node_id: "NodeId", message: list[object]) -> None:
        try:
            self._take(node_id, message)
        except MalformedMessageError as error:
            logger.warning("node %d sent a bad message, dropped: %s", node_id, error)

    def _take(self, node_id: "NodeId", message: list[object]) -> None:
        kind = cast(int, message[0])  # The link has checked it.
        if node_id in self._unjudged and not self._admit(node_id, message):
            return
        if kind in KINDS:
            if not self._ignores(node_id, kind):
                self._step(node_id, message)
            return
        if kind == NODE_HEARTBEAT:
            if self.node_heartbeats.receive(node_id, message):
                self._dispatcher.hear_leader(node_id, self.node_heartbeats.peers[node_id].leads)
            return
        if kind in FORWARD_KINDS:
            self._forwarding.receive(node_id, message)
            return
        if kind in (QUESTION, ANSWER):
            self.broadcast.receive(node_id, message)
            return
        if kind in (CALL, CALL_ANSWER):
            self.calls.receive(node_id, message)
            return
        if kind == MARKS and self.marks is not None:
            self.marks.receive(node_id, message)
            self._has_lost_entries = bool(self.marks.loss or self.marks.fork)
            return
        if kind == IDENTITY:
            self.identities.hear(node_id, message)
            self.reject_strangers()
            return
        if kind == NEWS:
            self.news.hear(node_id, message)
            return
        if kind == CONFIGURATIONS:
            self.configurations.hear(message)
            return
        if kind == REPORT:
            self.reports.receive(node_id, message)
            return
        if kind == ACCESS and self._access is not None:
            self._access.hear(node_id, message)
            if node_id in self._forwarding.unheard:
                self._forwarding.unheard.discard(node_id)
                self._dispatcher.peer_changed()
            return
        raise MalformedMessageError(f"unexpected message of kind {kind!r}")

    def _admit(self, node_id: "NodeId", first: list[object]) -> bool:
        if self.marks is None or node_id in self.rejected:
            return False
        identity = self.linked[node_id]
        if not self.duplicates.admits(identity, self.marks.arrival(first)):
            self.rejected.add(node_id)
            return False
        self._unjudged.remove(node_id)
        self._topology.learn_address(node_id, identity.client_address)
        return True

    def _ignores(self, node_id: "NodeId", kind: int) -> bool:
        """Without pre-votes, a replica neither starts an election nor helps to start one."""
        marks = self.marks
        if marks is None:
            return False
        if self._has_lost_entries or marks.delays_replication or node_id in marks.outdated:
            return True
        return kind in (PREVOTE, PREVOTE_REPLY) and marks.delays_elections

    def _step(self, node_id: "NodeId", message: list[object]) -> None:
        number = message[1] if len(message) > 1 else None
        if not isinstance(number, int):
            raise MalformedMessageError(
                f"received a peer message of kind {message[0]!r} without a partition number"
            )
        if number == CONTROL and self._on_control is not None:
            self._on_control()
        partition = self._partitions.get(number)
        if (
            partition is not None
            and number in self._takes_part
            and partition.step(node_id, message)
        ):
            self._request_turn(number)

    def find_who_takes_part(self) -> None:
        """Call it after a replica was added or deleted."""
        self._takes_part &= self._partitions.keys()
        for number, partition in self._partitions.items():
            if number not in self._takes_part:
                directory, founders = self._directory, self._topology.founding_groups[number]
                has_own_id = partition.group.members.own.number != FOUNDING
                is_known = has_own_id or not directory.is_founder
                partition.takes_part = is_known or directory.may_vote(founders)
                if partition.takes_part:
                    self._takes_part.add(number)
                    self._request_turn(number)
