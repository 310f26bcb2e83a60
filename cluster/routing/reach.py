"""Which replicas of a partition this node can reach."""

from collections.abc import Callable, Mapping, Sequence

from cluster.gate import refusals
from cluster.raft.types import NodeId
from flo.wire.status import Refusal


class Reach:
    """`replicas` are the nodes of each partition; `is_connected` tells of the other nodes."""

    def __init__(
        self,
        node_id: NodeId,
        replicas: Mapping[int, Sequence[NodeId]],
        is_connected: Callable[[NodeId], bool],
    ) -> None:
        self._node_id = node_id
        self._replicas = replicas
        self._is_connected = is_connected
        self._guesses = 0
        self._terms: dict[int, int] = {}
        self.silent: set[NodeId] = set()
        """Nodes whose pulses have stopped, while their links are not yet given up."""

    def newly_led(self, terms: Mapping[int, int]) -> list[int]:
        """The partitions for which a pulse names a later term than all pulses before."""
        new = [
            partition
            for partition, term in terms.items()
            if term > self._terms.get(partition, 0) and partition in self._replicas
        ]
        self._terms.update({partition: terms[partition] for partition in new})
        return new

    def answers(self, node: NodeId) -> bool:
        """Whether calls can be forwarded to this other node."""
        return self._is_connected(node) and not (self.silent and node in self.silent)

    def sees(self, node: NodeId) -> bool:
        """Whether this is the node itself, or one that answers."""
        return node == self._node_id or self.answers(node)

    def missing(self, partition: int) -> list[NodeId]:
        """The nodes with a replica that cannot be reached."""
        return [node for node in self._replicas[partition] if not self.sees(node)]

    def is_cut_off(self, partition: int) -> bool:
        """Whether a majority of the replicas cannot be reached."""
        return 2 * len(self.missing(partition)) >= len(self._replicas[partition])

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
        if self.answers(hint):
            return hint
        reachable = [node for node in self._replicas[partition] if self.answers(node)]
        if not reachable:
            return 0
        self._guesses += 1
        return reachable[self._guesses % len(reachable)]
