"""Which node a Sentinel client is sent to. Any node serves any key, so a choice is never unsafe: it
has to be alive, should stay, and saves a hop if it leads."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.config.node import NodeConfig


class NodeState(NamedTuple):
    address: str
    """What it tells clients; empty if that is unknown."""
    is_up: bool = True
    is_leaving: bool = False
    """It drains, stops, or has been asked to hand over."""


class ClusterView(NamedTuple):
    """What a node knows now of the cluster and of one partition."""

    nodes: dict[int, NodeState]
    leader: int
    voters: tuple[int, ...]
    """The preferred leader first."""
    control_voters: tuple[int, ...]
    cluster_id: str = ""

    @property
    def has_majority(self) -> bool:
        """Either will do: the client may use a database of another partition."""
        return self._are_most_up(self.voters) or self._are_most_up(self.control_voters)

    def _are_most_up(self, voters: tuple[int, ...]) -> bool:
        up = [each for each in voters if each in self.nodes and self.nodes[each].is_up]
        return 2 * len(up) > len(voters)


class MasterSelector:
    def __init__(self, config: NodeConfig) -> None:
        own = self._own = config.node_id
        alone = ClusterView({own: NodeState(str(config.told_address or ""))}, own, (own,), (own,))
        self.view_of: Callable[[int], ClusterView] = lambda _partition: alone
        """A node sets it."""
        self._named: dict[int, int] = {}

    def choose(self, partition: int, view: ClusterView) -> int:
        """The node to name, or 0. The last choice holds during an election. Otherwise all nodes go
        by the order of the voters, so that they agree, mostly on the next leader."""
        if not view.has_majority:
            return 0
        ranked = (view.leader, self._named.get(partition, 0), *view.voters, *view.nodes)
        usable = [each for each in ranked if self._is_usable(each, view)]
        if not usable:
            return 0
        named = self._named[partition] = min(usable, key=lambda each: view.nodes[each].is_leaving)
        return named

    def _is_usable(self, node: int, view: ClusterView) -> bool:
        state = view.nodes.get(node)
        return state is not None and state.is_up and (bool(state.address) or node == self._own)
