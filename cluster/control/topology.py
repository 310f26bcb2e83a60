"""Which nodes a cluster has, where they are, and which of them hold each partition."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.addresses import Address
    from cluster.config import NodeConfig
    from cluster.control.founding import FoundingConfig
    from cluster.raft.types import NodeId

CONTROL: Final = 65_535
"""The number of the control partition (`cluster/control/keys.py`)."""
ADDRESSES_MAX = 2
"""Peer addresses that are kept of what a node tells of itself."""


class Topology:
    """Members, addresses and placement as one node knows them. Each change raises `version`."""

    def __init__(self, config: NodeConfig, founding: FoundingConfig) -> None:
        self.node_id = config.node_id
        self.cluster_id = founding.cluster_id
        self.members = config.members
        self.replication = founding.replication
        self.replicas = founding.replicas
        """Node ids of each partition, the preferred leader first."""
        self.groups = {**dict(enumerate(self.replicas)), CONTROL: tuple(sorted(founding.zones))}
        """The same by number, with the control partition, which all founding nodes hold."""
        self.client_addresses = {self.node_id: str(config.told_address or "")}
        """Of this node, "" if it tells none, and of those that have connected once."""
        self.own_peer_addresses = tuple(
            each.address for each in config.members if each.node_id == config.node_id
        )
        """Where other nodes reach this one: its own entry in the member list."""
        self.told_addresses: dict[NodeId, tuple[Address, ...]] = {}
        """The same of other nodes, as they told it themselves."""
        self._hearsay: dict[NodeId, tuple[Address, ...]] = {}
        self.version = 1

    @property
    def partition_count(self) -> int:
        return len(self.replicas)

    def peer_addresses(self) -> dict[NodeId, Address]:
        """Where the other nodes listen for this one."""
        return {each.node_id: each.address for each in self.members if each.node_id != self.node_id}

    def addresses_of(self, node_id: NodeId) -> tuple[Address, ...]:
        """Where another node may listen: as this node's settings say, and where it may have moved
        since. Settings come first, as they may lead through a tunnel."""
        configured = tuple(each.address for each in self.members if each.node_id == node_id)
        told, heard = self.told_addresses.get(node_id, ()), self._hearsay.get(node_id, ())
        return tuple(dict.fromkeys(configured + told + heard))

    def learn_peer_addresses(
        self, node_id: NodeId, addresses: tuple[Address, ...], teller: NodeId
    ) -> None:
        """Stores where a node listens for others, as `teller` says."""
        if all(each.node_id != node_id for each in self.members) or node_id == self.node_id:
            return
        known = self.told_addresses if node_id == teller else self._hearsay
        known[node_id] = addresses[:ADDRESSES_MAX]

    def learn_address(self, node_id: NodeId, client_address: str) -> None:
        """Stores the client address that a peer tells when it connects."""
        if self.client_addresses.get(node_id) != client_address:
            self.client_addresses[node_id] = client_address
            self.version += 1
