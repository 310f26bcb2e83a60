"""How far a cluster is from its plan, as one node knows it."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.control.topology import Topology


def plan_document(topology: "Topology") -> dict[str, object]:
    """`plan` of the status document."""
    document = topology.document
    return {
        "version": document.plan_version,
        "replication": document.replication,
        "level": document.level,
        "held": document.is_held,
        "moving": [_move(topology, at) for at in document.plan if not topology.is_settled(at)],
    }


def _move(topology: "Topology", number: int) -> dict[str, object]:
    reached, wanted = topology.configurations[number], topology.document.plan[number]
    return {
        "partition": number,
        "voters": [each.node for each in reached.voters],
        "learners": [each.node for each in reached.learners],
        "planned": list(wanted.nodes),
        "planned_voters": list(wanted.voters),
    }
