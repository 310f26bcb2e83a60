"""How far a cluster is from its plan: in the form that status documents and findings use."""

from collections.abc import Mapping  # mypyc needs it
from typing import Any, Final, NamedTuple

CONTROL: Final = 65_535
LEAVING: Final = "leaving"
"""Both as in `cluster/control/document.py`, which findings may not import."""


class PartitionMove(NamedTuple):
    """A partition that has not reached the plan. All others are node ids."""

    partition: int
    voters: tuple[int, ...]
    learners: tuple[int, ...]
    planned: tuple[int, ...]
    planned_voters: tuple[int, ...]

    @property
    def is_control(self) -> bool:
        return self.partition == CONTROL

    @property
    def awaited(self) -> tuple[int, ...]:
        """The planned nodes without which it cannot reach the plan."""
        there = self.voters + tuple([at for at in self.learners if at not in self.planned_voters])
        return tuple([node for node in self.planned if node not in there])


class ZoneConflict(NamedTuple):
    """Two nodes of one zone that the plan gives a partition, although a zone has none of it."""

    partition: int
    nodes: tuple[int, ...]
    free_zone: str


class QuorumCriticalZone(NamedTuple):
    """A zone without whose nodes the planned voters of these partitions are no majority."""

    zone: str
    partitions: tuple[int, ...]


class QuorumCriticalMachine(NamedTuple):
    """The same for the nodes of one machine."""

    nodes: tuple[int, ...]
    partitions: tuple[int, ...]


class PlacementProgress(NamedTuple):
    """The defaults stand for a node before 0.12.0."""

    revision: int = 0
    """The version of the document of members."""
    version: int = 0
    replication: int = 0
    level: int = 0
    is_held: bool = False
    moving: tuple[PartitionMove, ...] = ()
    crowded: tuple[ZoneConflict, ...] = ()
    control_voters: tuple[int, ...] = ()
    needed_zones: tuple[QuorumCriticalZone, ...] = ()
    needed_machines: tuple[QuorumCriticalMachine, ...] = ()

    def document(self) -> dict[str, object]:
        """`plan` of the status document."""
        return {
            "version": self.version,
            "replication": self.replication,
            "level": self.level,
            "held": self.is_held,
            "moving": [each._asdict() for each in self.moving],
            "revision": self.revision,
            "crowded": [each._asdict() for each in self.crowded],
            "control_voters": self.control_voters,
            "needed_zones": [each._asdict() for each in self.needed_zones],
            "needed_machines": [each._asdict() for each in self.needed_machines],
        }


def plan_of(told: Mapping[str, Any] | None) -> PlacementProgress:
    """Reads `PlacementProgress.document` after its way through JSON."""
    if not told:
        return PlacementProgress()
    moving = [
        PartitionMove(
            each["partition"],
            tuple(each["voters"]),
            tuple(each["learners"]),
            tuple(each["planned"]),
            tuple(each["planned_voters"]),
        )
        for each in told["moving"]
    ]
    crowded = [
        ZoneConflict(each["partition"], tuple(each["nodes"]), each["free_zone"])
        for each in told.get("crowded", ())
    ]
    needed = [
        QuorumCriticalZone(each["zone"], tuple(each["partitions"]))
        for each in told.get("needed_zones", ())
    ]
    machines = [
        QuorumCriticalMachine(tuple(each["nodes"]), tuple(each["partitions"]))
        for each in told.get("needed_machines", ())
    ]
    return PlacementProgress(
        told.get("revision", 0),
        told["version"],
        told["replication"],
        told["level"],
        told["held"],
        tuple(moving),
        tuple(crowded),
        tuple(told.get("control_voters", ())),
        tuple(needed),
        tuple(machines),
    )
