"""Which replicas of a partition this node can reach."""

from collections.abc import Callable, Mapping, Sequence

from cluster.gate import refusals
from cluster.raft.types import NodeId
from cluster.routing.routes import RelayRoutes
from flo.wire.status import Refusal


class Reachability:
    """`replicas` are the nodes of each partition; `is_connected` tells of the other nodes."""

    def __init__(
        self,
        node_id: NodeId,
        replicas: Mapping[int, Sequence[NodeId]],
        is_connected: Callable[[NodeId], bool],
        routes: RelayRoutes,
    ) -> None:
        self._node_id = node_id
        self._replicas = replicas
        self._is_connected = is_connected
        self._routes = routes
        self._guesses = 0
        self._terms: dict[int, int] = {}
        self.silent: set[NodeId] = set()
        """Nodes whose heartbeats have stopped, while their links are not yet given up."""

    def newly_led(self, terms: Mapping[int, int]) -> list[int]:
        """The partitions for which a node heartbeat names a later term than all node heartbeats
        before."""
        new = [
            partition
            for partition, term in terms.items()
            if term > self._terms.get(partition, 0) and partition in self._replicas
        ]
        self._terms.update({partition: terms[partition] for partition in new})
        return new

    def answers(self, node: NodeId) -> bool:
        """Whether calls can be forwarded to this other node over its own link."""
        return self._is_connected(node) and not (self.silent and node in self.silent)

    def next_hop(self, node: NodeId) -> NodeId:
        """The peer that gets the calls for another node: that node, or a relay; 0 for none."""
        if self._is_connected(node) and node not in self.silent:
            return node
        relay = self._routes.relays.get(node, 0)
        return relay if relay and self.answers(relay) else 0

    def needs_relay(self, partition: int) -> bool:
        """Whether a replica can only be reached through a relay. If that one leads, the local
        replica does not hear of it."""
        relays = self._routes.relays
        return bool(relays) and not relays.keys().isdisjoint(self._replicas[partition])

    def sees(self, node: NodeId) -> bool:
        """Whether this is the node itself, or one that calls can reach."""
        return node == self._node_id or self.next_hop(node) != 0

    def missing(self, partition: int) -> list[NodeId]:
        """The nodes with a replica that cannot be reached."""
        return [node for node in self._replicas[partition] if not self.sees(node)]

    def is_cut_off(self, partition: int) -> bool:
        """Whether a majority of the replicas cannot be reached."""
        return 2 * len(self.missing(partition)) >= len(self._replicas[partition])

    def served_elsewhere(self) -> set[int]:
        """The partitions that have a majority among the nodes that cannot be reached."""
        groups = self._replicas
        return {each for each in groups if 2 * len(self.missing(each)) > len(groups[each])}

    def why_unanswered(self, partition: int, leader: NodeId) -> Refusal:
        """The refusal of a call that no leader has taken in time."""
        if leader and self.sees(leader):
            return refusals.leader_busy(partition, leader)
        replicas = len(self._replicas[partition])
        return refusals.no_leader(partition, replicas, self.missing(partition))

    def elsewhere(self, partition: int, hint: NodeId) -> NodeId:
        """The node to try if the local replica cannot help: the leader, if this node can reach it,
        or any replica, which answers or knows the leader. Replicas take turns, as one may know
        nothing."""
        if self.next_hop(hint):
            return hint
        reachable = [node for node in self._replicas[partition] if self.next_hop(node)]
        if not reachable:
            return 0
        self._guesses += 1
        return reachable[self._guesses % len(reachable)]
