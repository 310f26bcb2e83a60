"""Puts together what lets a node follow the members and the plan of its cluster."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from cluster.assembly.former_cluster import mark_second_cluster
from cluster.control.document import CONTROL
from cluster.control.hosting import ReplicaManager
from cluster.control.reconfiguration import ReplicaReconfiguration
from cluster.errors import NodeFailedError, NodeRemovedError, removed_message
from cluster.membership.member_calls import MembershipRequestHandler
from cluster.membership.reconciler import MembershipReconciler
from cluster.membership.registry import MembershipStore
from cluster.peers.identity import RefusalCode
from cluster.storage.sealed_files import DataDirectoryError

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.assembly.core import NodeAssembly
    from cluster.control.devices import NodeEnvironment, NodeStorage
    from cluster.control.topology import Topology
    from cluster.membership.peer_handler import NodePeerHandler
    from cluster.peers.identity import PeerRefusal
    from cluster.raft.types import NodeId
    from cluster.services.audit import AuditLog
    from cluster.services.router import Router

logger = logging.getLogger("flo.members")


class MembershipServices:
    """Without an `audit` the node has no control partition, and the bootstrap plan stays."""

    def __init__(
        self,
        topology: Topology,
        data: NodeStorage,
        devices: NodeEnvironment,
        parts: NodeAssembly,
        *,
        handler: NodePeerHandler,
        audit: AuditLog | None,
        zone: str,
        machine: str,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._topology = topology
        self._directory = data.directory
        self._clock = devices.clock
        self._parts = parts
        self._on_failure = on_failure
        self._has_ended = False
        self.hosting = ReplicaManager(topology, data, devices, parts, has_control=audit is not None)
        self.reconfiguration = ReplicaReconfiguration(
            topology,
            parts.groups,
            devices.clock,
            handler.node_heartbeats,
            request_turn=parts.request_turn,
            hand_over=parts.leadership.move,
            on_committed=handler.configurations.tell,
        )
        self.registry: MembershipStore | None = None
        self._reconciler: MembershipReconciler | None = None
        if audit is not None:
            self.registry = MembershipStore(
                topology,
                data.directory.founding,
                parts.dispatcher,
                groups=parts.groups,
                upgrade=parts.upgrade,
                audit=audit,
                open_control=parts.want_control,
            )
            self._reconciler = MembershipReconciler(
                topology, parts.groups, self.registry, zone, machine
            )
        handler.configurations.network = handler.identities.network = devices.network
        handler.on_refusal = self._refused
        topology.on_document.append(self._adopted)
        self._follow()

    @property
    def learns_control(self) -> bool:
        """Whether a new replica of the control partition has to catch up: keys may be missing."""
        control = self._parts.groups.get(CONTROL)
        return not self._directory.is_founder and (control is None or not control.group.is_named)

    def serve(self, router: Router) -> None:
        """Lets `flo cluster` in."""
        parts, access = self._parts, self._parts.access
        if self.registry is not None and access is not None:
            is_linked = access.is_linked_elsewhere
            calls = MembershipRequestHandler(
                self._topology, self.registry, parts.groups, parts.upgrade, is_linked
            )
            calls.serve(router)

    def tick(self) -> None:
        """Raises WalFailed."""
        if self._reconciler is not None:
            self._reconciler.tick(self._clock.monotonic())
        self.reconfiguration.tick()
        self.hosting.tick()

    def _adopted(self) -> None:
        document = self._topology.document
        try:
            self._directory.store_document(document)
        except DataDirectoryError as error:
            logger.error(
                "cannot save the member list, so the next start will begin with an outdated one: "
                "%s",
                error,
            )
        self._follow()
        self.reconfiguration.hurry()
        if document.is_removed(self._topology.node_id):
            self._end_removed()

    def _follow(self) -> None:
        topology, parts, document = self._topology, self._parts, self._topology.document
        parts.upgrade.node_ids = tuple(document.nodes)
        parts.upgrade.wanted, parts.upgrade.is_held = document.level, document.is_held
        parts.leadership.draining = topology.draining
        parts.leadership.siblings = document.siblings(topology.node_id)
        parts.clocks.machine_ids = document.machine_ids()
        if parts.access is not None:
            parts.access.peers = tuple([at for at in document.nodes if at != topology.node_id])

    def _refused(self, node_id: NodeId, refused: PeerRefusal) -> bool:
        if refused.code == RefusalCode.REMOVED:
            self._end_removed()
            return True
        if refused.code != RefusalCode.INCARNATION:
            return False
        if not self._directory.is_founder:
            return True  # The refusal is from before it gave up.
        if self.hosting.succeed():
            logger.warning("this node has lost its data: copying its replicas from the other nodes")
            return True
        if len(self._directory.founding.zones) > 1:
            return False
        # It leads all its partitions alone, and would continue answering for the real cluster.
        self._on_failure(NodeFailedError(mark_second_cluster(self._directory.path, node_id)))
        return True

    def _end_removed(self) -> None:
        if self._has_ended:
            return
        self._has_ended = True
        try:
            self._directory.mark_removed()
        except DataDirectoryError as error:
            logger.error("cannot mark the data directory as removed: %s", error)
        self._on_failure(NodeRemovedError(removed_message(self._directory.node_id)))
