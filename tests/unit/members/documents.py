"""Documents of members for tests."""

from cluster.control.document import CONTROL, MembershipDocument, NodeRecord, Placement
from cluster.control.placement import place_replicas


def founded(zones: str, replication: int = 3, partitions: int = 8) -> MembershipDocument:
    """One node for each letter, which is its zone; "-" is none."""
    of_node = {at: zone.strip("-") for at, zone in enumerate(zones, 1)}
    count = min(replication, len(zones))
    sets = place_replicas(of_node, replication=count, partition_count=partitions)
    plan = {at: Placement(each, count) for at, each in enumerate(sets)}
    plan[CONTROL] = Placement(tuple(of_node), len(zones))
    nodes = {at: NodeRecord(zone=zone) for at, zone in of_node.items()}
    return MembershipDocument("c1", 0, nodes, len(zones) + 1, replication, plan)


def of_data(document: MembershipDocument) -> list[Placement]:
    return [each for number, each in document.plan.items() if number != CONTROL]


def copies(before: MembershipDocument, after: MembershipDocument) -> list[int]:
    """The node of each replica that has to be copied."""
    pairs = zip(of_data(before), of_data(after), strict=True)
    return [node for old, new in pairs for node in new.nodes if node not in old.nodes]
