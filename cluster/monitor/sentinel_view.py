"""What a node knows of the others, for its responses to Sentinel clients."""

from typing import TYPE_CHECKING

from cluster.control.topology import CONTROL
from cluster.protocols.resp.masters import ClusterView, NodeState

if TYPE_CHECKING:
    from cluster.assembly.core import NodeAssembly
    from cluster.control.topology import Topology
    from cluster.membership.peer_handler import NodePeerHandler


def view_of(
    topology: "Topology", handler: "NodePeerHandler", parts: "NodeAssembly", partition: int
) -> ClusterView:
    """A killed node is down once its link has closed, and a paused one once it is silent."""
    nodes: dict[int, NodeState] = {}
    for node in topology.document.nodes:
        if node == topology.node_id:
            is_up, rests = True, parts.describe.vitals.rests
        else:
            report = handler.reports.of(node)
            is_up = node in handler.linked and not handler.node_heartbeats.is_silent(node)
            rests = report is not None and report.vitals.rests
        address = topology.client_addresses.get(node, "")
        is_told = not address.endswith(":0")  # With "any port", a node does not tell the real one.
        nodes[node] = NodeState(
            address if is_told else "", is_up, rests or node in topology.draining
        )
    leader, groups = parts.dispatcher.leader_of(partition), topology.groups
    return ClusterView(nodes, leader, groups[partition], groups[CONTROL], topology.cluster_id)
