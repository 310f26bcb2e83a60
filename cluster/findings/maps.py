"""The finding about states that have outgrown their memory maps."""

from cluster.findings.cluster_view import ClusterView
from cluster.findings.rows import FindingDetails
from cluster.util.address_space import MORE_ADDRESS_SPACE


def outgrown(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {each.node} refuses writes for partition {number}: the state has outgrown its "
            "memory map",
            f"restart node {each.node} to resize its memory maps; for much larger maps, "
            f"{MORE_ADDRESS_SPACE}",
            (each.node,),
        )
        for each in known.nodes
        for number in each.vitals.full_maps
    ]
