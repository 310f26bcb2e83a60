"""Decides whether a load balancer should send clients to this node.

Unlike readiness, this ignores the node's own replicas: it forwards what they cannot serve, and a
partition without a majority fails at every node alike.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.monitor.sources import MonitoredComponents


def routing_issues(sources: "MonitoredComponents") -> list[str]:
    dispatcher, topology = sources.parts.dispatcher, sources.topology
    reach, count = dispatcher.reach, len(topology.members)
    reached = sum([reach.sees(each.node_id) for each in topology.members])
    if 2 * reached < count:
        return [f"this node reaches only {reached} of {count} nodes"]
    for number in range(topology.partition_count):
        leader = dispatcher.leader_of(number)
        if leader and reach.sees(leader):
            return []
    return ["this node reaches no leader"]
