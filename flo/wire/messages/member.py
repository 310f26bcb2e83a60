"""Requests about the members of a cluster and its level. Any node answers them."""

from __future__ import annotations

from typing import Final, TypeAlias

from flo.wire.messages.comparison import ReplicasCompare, ReplicasCompared
from flo.wire.messages.named_tuple import NamedTuple

REMOVE: Final = 1
SET: Final = 2
DRAIN: Final = 3
UNDRAIN: Final = 4
REBALANCE: Final = 5
UPGRADE: Final = 6
FORCE_UPGRADE: Final = 7
HOLD: Final = 8
RESUME: Final = 9
REMOVE_MACHINE: Final = 10
DRAIN_MACHINE: Final = 11
UNDRAIN_MACHINE: Final = 12
"""The kinds of `MembersChange`. The last three apply to all nodes on the machine of its node."""

NODE_ID_MAX: Final = 65_535
NODES_MAX: Final = 100
"""A cluster with so many nodes takes no further one."""
REPLICATION_MAX: Final = 9
ZONE_LENGTH_MAX: Final = 64
CONTROL: Final = 65_535
"""The number of the control partition."""


class MembersChange(NamedTuple):
    """Says what the cluster should look like, so a second copy changes nothing.

    Refused with CONDITION_FAILED, and a message that says what to do first.
    """

    kind: int
    node: int = 0
    """For REMOVE, DRAIN and UNDRAIN, and their kinds for machines."""
    replication: int = 0
    """For SET; 0 keeps it."""
    zones: tuple[tuple[int, bytes], ...] = ()
    """For SET: node ids, each with its zone; an empty one is none."""
    is_dry: bool = False


class PartitionPlacementChange(NamedTuple):
    """A partition whose plan changes. Voters come with the preferred leader first."""

    partition: int
    voters: tuple[int, ...]
    learners: tuple[int, ...]
    planned_voters: tuple[int, ...]
    planned_learners: tuple[int, ...]


class MembersChanged(NamedTuple):
    is_changed: bool
    """False if the cluster was meant to look like that already."""
    steps: tuple[PartitionPlacementChange, ...]
    notes: tuple[str, ...]
    """Consequences that an operator may not expect."""


class MembersRead(NamedTuple):
    """Asks how far the cluster is on the way to its plan."""


class MemberRow(NamedTuple):
    node: int
    state: str
    client_address: str
    is_connected: bool
    level: int
    """The highest one that its program knows; 0 if the answering node has not met it."""


class MembersState(NamedTuple):
    is_current: bool
    """Whether the control partition has confirmed that there is no later plan."""
    nodes: tuple[MemberRow, ...]
    moving: tuple[PartitionPlacementChange, ...]
    """The partitions that have not reached the plan."""
    leaders: tuple[int, ...]
    """The preferred leader of each partition."""
    control_leader: int
    level: int
    """The lowest among the replicas of the answering node."""
    wanted_level: int
    """The cluster goes to this level without waiting."""
    newest_level: int
    """The highest that the answering node knows."""
    is_held: bool
    waits_for: str
    """Why `level` is below `newest_level`; empty if it is not."""


class NodeCompact(NamedTuple):
    """Asks a node for the size of its files, through any node. The response does not wait."""

    node: int
    begins: bool = False
    """It begins to compact its states, unless it is doing so."""


class NodeDiskUsage(NamedTuple):
    disk_bytes: int
    """Of states and snapshots."""
    live_bytes: int
    left: int
    """The states that it has yet to compact."""
    problem: bytes
    """Why it has left one out; empty if it has not."""


class ClusterFreeze(NamedTuple):
    """Orders all partitions to refuse writes, or to accept them again."""

    is_on: bool
    serial: int = 0
    """A partition obeys only a higher one than it has seen, so 0 changes nothing."""


class FreezeState(NamedTuple):
    serial: int
    """The highest of the partitions that have answered."""
    others: tuple[int, ...]
    """The partitions in which the order may not be in force."""
    problem: str
    """Why one has not answered; empty if all have."""


MemberBody: TypeAlias = MembersChange | MembersRead | NodeCompact | ClusterFreeze | ReplicasCompare
MemberResult: TypeAlias = (
    MembersChanged | MembersState | NodeDiskUsage | FreezeState | ReplicasCompared
)


def zone_problem(zone: str) -> str | None:
    """Why a zone name is invalid; None if it is valid or empty."""
    if len(zone) > ZONE_LENGTH_MAX or not zone.isprintable() or any(c in " =@," for c in zone):
        return (
            f"{zone[: ZONE_LENGTH_MAX + 1]!r} is not a valid zone name: use one word of at most "
            f"{ZONE_LENGTH_MAX} characters, without a comma, = and @"
        )
    return None
