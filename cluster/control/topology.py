"""Which nodes a cluster has, where they are, and which of them hold each partition."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.control.document import ACTIVE, founding_document
from cluster.control.document import CONTROL as CONTROL
from cluster.raft.configuration import founding_configuration
from cluster.util.addresses import Member, parse_address

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.config.node import NodeConfig
    from cluster.control.bootstrap_config import BootstrapConfig
    from cluster.control.document import MembershipDocument
    from cluster.raft.configuration import Configuration
    from cluster.raft.types import NodeId
    from cluster.util.addresses import Address

ADDRESSES_MAX = 2
"""Peer addresses that are kept of what a node tells of itself."""


class Topology:
    """Members, addresses and placement as one node knows them. Each change raises `version`.

    `document` is what the cluster should look like, and `configurations` are what it has reached.
    """

    def __init__(
        self,
        config: NodeConfig,
        founding: BootstrapConfig,
        document: MembershipDocument | None = None,
    ) -> None:
        self.node_id = config.node_id
        self.cluster_id = founding.cluster_id
        self._configured = {each.node_id: each.address for each in config.members}
        self.document = founding_document(founding)
        self.founding_groups = {at: each.nodes for at, each in self.document.plan.items()}
        """Node ids of each partition at the bootstrap, with the control partition."""
        self.configurations = {
            at: founding_configuration(nodes) for at, nodes in self.founding_groups.items()
        }
        """The newest committed configuration that this node knows of each partition."""
        self.groups = dict(self.founding_groups)
        """The nodes of their voters, the preferred leader first. It changes in place."""
        self.partition_count = founding.partition_count
        self.client_addresses = {self.node_id: str(config.told_address or "")}
        """Of this node, "" if it tells none, and of those that have connected once."""
        self.own_peer_addresses = tuple(
            each.address for each in config.members if each.node_id == config.node_id
        )
        """Where other nodes reach this one: its own entry in the member list."""
        self.told_addresses: dict[NodeId, tuple[Address, ...]] = {}
        """The same of other nodes, as they told it themselves."""
        self._hearsay: dict[NodeId, tuple[Address, ...]] = {}
        self.on_document: list[Callable[[], None]] = []
        """Called after `document` has changed."""
        self.version = 1
        self.members: tuple[Member, ...] = ()
        self.draining: frozenset[NodeId] = frozenset()
        """The nodes that shall lead nothing, also those that are leaving."""
        self.machines: tuple[tuple[NodeId, ...], ...] = ()
        """The nodes of each machine that has several."""
        self._follow(document or self.document)

    @property
    def replicas(self) -> tuple[tuple[NodeId, ...], ...]:
        """`groups` without the control partition."""
        return tuple([self.groups[number] for number in range(self.partition_count)])

    @property
    def replication(self) -> int:
        """The number of replicas that the plan gives each partition."""
        return len(self.document.plan[0].nodes)

    def adopt(self, document: MembershipDocument) -> bool:
        """Takes a committed document; false unless it is this cluster's, and newer."""
        if document.cluster_id != self.cluster_id or document.version <= self.document.version:
            return False
        self._follow(document)
        self.version += 1
        for listener in self.on_document:
            listener()
        return True

    def learn_configuration(self, number: int, configuration: Configuration) -> bool:
        """Takes a committed configuration of a partition; false unless it is newer."""
        known = self.configurations.get(number)
        if known is None or not configuration.is_after(known):
            return False
        self.configurations[number] = configuration
        self.groups[number] = tuple([each.node for each in configuration.voters])
        self.version += 1
        return True

    def is_settled(self, number: int) -> bool:
        """Whether a partition is known to have reached the present plan."""
        reached, wanted = self.configurations[number], self.document.plan[number]
        return (
            reached.plan >= self.document.plan_version
            and self.groups[number] == wanted.voters
            and tuple([each.node for each in reached.voters + reached.learners]) == wanted.nodes
        )

    def peers_of(self, partition: int) -> list[NodeId]:
        """The other nodes that have a replica of a partition, with or without a vote."""
        return [node for node in self.configurations[partition].nodes if node != self.node_id]

    def peer_addresses(self) -> dict[NodeId, Address]:
        """Where the other nodes listen for this one."""
        return {each.node_id: each.address for each in self.members if each.node_id != self.node_id}

    def addresses_of(self, node_id: NodeId) -> tuple[Address, ...]:
        """Where another node may listen: as this node's settings say, and where it may have moved
        since. Settings come first, as they may lead through a tunnel."""
        configured = (self._configured[node_id],) if node_id in self._configured else ()
        record = self.document.nodes.get(node_id)
        written = (parse_address(record.address),) if record and record.address else ()
        told, heard = self.told_addresses.get(node_id, ()), self._hearsay.get(node_id, ())
        return tuple(dict.fromkeys(configured + told + written + heard))

    def learn_peer_addresses(
        self, node_id: NodeId, addresses: tuple[Address, ...], teller: NodeId
    ) -> None:
        """Stores where a node listens for others, as `teller` says."""
        if node_id == self.node_id or (node_id != teller and node_id not in self.document.nodes):
            return
        known = self.told_addresses if node_id == teller else self._hearsay
        known[node_id] = addresses[:ADDRESSES_MAX]
        # The first document has no addresses, and `join` does not say whose its addresses are.
        if node_id in self.document.nodes and addresses and node_id not in self.peer_addresses():
            self._list_members()
            self.version += 1

    def learn_address(self, node_id: NodeId, client_address: str) -> None:
        """Stores the client address that a peer tells when it connects."""
        if self.client_addresses.get(node_id) != client_address:
            self.client_addresses[node_id] = client_address
            self.version += 1

    def _list_members(self) -> None:
        nodes = self.document.nodes
        found = {node: self.addresses_of(node) for node in nodes}
        self.members = tuple(
            [Member(node, each[0], nodes[node].zone) for node, each in found.items() if each]
        )

    def _follow(self, document: MembershipDocument) -> None:
        self.document, nodes = document, document.nodes
        self.draining = frozenset([at for at, each in nodes.items() if each.state != ACTIVE])
        machines = dict.fromkeys([document.siblings(node) for node in nodes])
        self.machines = tuple([each for each in machines if len(each) > 1])
        self._list_members()
        for node in {*self.client_addresses, *self.told_addresses, *self._hearsay}:
            if document.is_removed(node) and node != self.node_id:
                self.client_addresses.pop(node, None)
                self.told_addresses.pop(node, None)
                self._hearsay.pop(node, None)
