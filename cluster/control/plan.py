"""The plan: which nodes should hold each partition, computed from the present one."""

from collections import Counter
from typing import Final

from cluster.control.document import CONTROL, LEAVING, Document, Placement

CONTROL_VOTERS_MAX: Final = 5


def planned(document: Document) -> Document:
    """The document with a plan for its nodes, zones and replication."""
    zones = {at: each.zone for at, each in document.nodes.items() if each.state != LEAVING}
    count = min(document.replication, len(zones))
    sets = [
        [node for node in document.plan[number].nodes if node in zones]
        for number in range(document.partition_count)
    ]
    load = Counter([node for each in sets for node in each])

    def cost(node: int, nodes: list[int]) -> tuple[int, int, int]:
        return sum([zones[each] == zones[node] for each in nodes if each != node]), load[node], node

    for nodes in sets:
        while len(nodes) > count:
            node = max([cost(each, nodes) for each in nodes])[2]
            nodes.remove(node)
            load[node] -= 1
        while len(nodes) < count:
            node = min([cost(each, nodes) for each in zones if each not in nodes])[2]
            nodes.append(node)
            load[node] += 1
        for place, old in enumerate(nodes):
            rest = [each for each in nodes if each != old]
            clash, held, node = min([cost(each, rest) for each in zones if each not in rest])
            if (clash, held + 1) < cost(old, rest)[:2]:
                nodes[place] = node
                load.update({node: 1, old: -1})
    plan = {at: Placement(tuple(nodes), _odd(count)) for at, nodes in enumerate(sets)}
    everybody = (*zones, *[node for node in document.nodes if node not in zones])
    plan[CONTROL] = Placement(everybody, _odd(min(len(zones), CONTROL_VOTERS_MAX)))
    if plan == document.plan:
        return document
    return document._replace(plan=plan, plan_version=document.plan_version + 1)


def _odd(count: int) -> int:
    return count - 1 + count % 2
