"""Compares what a cluster has reached with its plan."""

from collections import Counter
from typing import TYPE_CHECKING

from cluster.control.document import CONTROL, LEAVING, MembershipDocument
from cluster.findings.moves import (
    PartitionMove,
    PlacementProgress,
    QuorumCriticalMachine,
    QuorumCriticalZone,
    ZoneConflict,
)

if TYPE_CHECKING:
    from cluster.control.topology import Topology


def present_plan(topology: "Topology") -> PlacementProgress:
    document = topology.document
    return PlacementProgress(
        document.version,
        document.plan_version,
        document.replication,
        document.level,
        document.is_held,
        tuple([_move(topology, at) for at in document.plan if not topology.is_settled(at)]),
        _crowded(topology),
        topology.groups[CONTROL],
        needed_zones(document),
        needed_machines(document),
    )


def _move(topology: "Topology", number: int) -> PartitionMove:
    reached, wanted = topology.configurations[number], topology.document.plan[number]
    learners = tuple([each.node for each in reached.learners])
    return PartitionMove(number, topology.groups[number], learners, wanted.nodes, wanted.voters)


def _crowded(topology: "Topology") -> tuple[ZoneConflict, ...]:
    """Nothing is known of a node without a zone: it shares none, and offers none."""
    document = topology.document
    zones = {at: e.zone for at, e in document.nodes.items() if e.zone and e.state != LEAVING}
    found: list[ZoneConflict] = []
    for number in range(document.partition_count if zones else 0):
        by_zone: dict[str, list[int]] = {zone: [] for zone in sorted(set(zones.values()))}
        for node in sorted(document.plan[number].nodes):
            if node in zones:
                by_zone[zones[node]].append(node)
        free = [zone for zone, nodes in by_zone.items() if not nodes]
        shared = [nodes for nodes in by_zone.values() if len(nodes) > 1]
        if free and shared:
            found.append(ZoneConflict(number, tuple(shared[0][:2]), free[0]))
    return tuple(found)


def needed_zones(document: MembershipDocument) -> tuple[QuorumCriticalZone, ...]:
    """A cluster in one zone was not meant to outlast it, and a node without a zone fails alone."""
    zones = {at: e.zone for at, e in document.nodes.items() if e.zone and e.state != LEAVING}
    found: dict[str, list[int]] = {}
    for number in sorted(document.plan) if len(set(zones.values())) > 1 else []:
        voters = document.plan[number].voters
        for zone, count in Counter([zones[node] for node in voters if node in zones]).items():
            if 2 * count >= len(voters):
                found.setdefault(zone, []).append(number)
    return tuple([QuorumCriticalZone(zone, tuple(found[zone])) for zone in sorted(found)])


def needed_machines(document: MembershipDocument) -> tuple[QuorumCriticalMachine, ...]:
    """Only if a machine has several members: the number of nodes then suggests more safety than
    there is."""
    ids = document.machine_ids()
    found: dict[int, list[int]] = {}
    for number in sorted(document.plan) if len(set(ids.values())) < len(ids) else []:
        voters = document.plan[number].voters
        for machine, count in Counter([ids[node] for node in voters]).items():
            if 2 * count >= len(voters):
                found.setdefault(machine, []).append(number)
    return tuple(
        [QuorumCriticalMachine(document.siblings(at), tuple(found[at])) for at in sorted(found)]
    )
