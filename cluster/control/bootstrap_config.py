"""The bootstrap configuration of a cluster, derived from the parameters that each node starts
with."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from hashlib import blake2b
from pathlib import Path
from typing import cast

from cluster.control.placement import effective_replication, place_replicas
from cluster.storage.sealed_files import DataDirectoryError, canonical
from cluster.util.addresses import Member

DEFAULT_PARTITION_COUNT = 8
DEFAULT_CLUSTER_NAME = "flo"


class FoundingMismatch(DataDirectoryError):
    """The parameters of a start differ from those the directory was created with."""


@dataclass(frozen=True, slots=True)
class BootstrapParameters:
    """Parameters of a start. None means: as stored, or the default for a new cluster."""

    members: tuple[Member, ...]
    replication: int | None = None
    partition_count: int | None = None
    cluster_name: str = DEFAULT_CLUSTER_NAME
    secret_fingerprint: str = ""
    """Used for the id of a new cluster; not compared later, so that the secret can be changed. A
    node that joins after a change takes over the id of the others (`admission.py`)."""

    @property
    def zones(self) -> dict[int, str]:
        """Zone of every bootstrap node, by node id."""
        return {member.node_id: member.zone for member in self.members}


@dataclass(frozen=True, slots=True)
class BootstrapConfig:
    """The configuration that all nodes of a cluster share and that never changes."""

    cluster_id: str
    cluster_name: str
    zones: Mapping[int, str]
    """Zone of every bootstrap node, by node id."""
    replication: int
    partition_count: int
    replicas: tuple[tuple[int, ...], ...]
    """Node ids of each partition, the preferred leader first."""

    @property
    def digest(self) -> str:
        """Equal for nodes that were founded with the same parameters, whatever their secret was."""
        zones = sorted(self.zones.items())
        basis = [self.cluster_name, zones, self.replication, self.partition_count]
        return blake2b(canonical(basis), digest_size=16).hexdigest()

    def to_json(self) -> dict[str, object]:
        """Converts to JSON types: keys become text, which also sorts differently from numbers."""
        return {**asdict(self), "zones": {str(node): zone for node, zone in self.zones.items()}}

    @classmethod
    def from_json(cls, content: Mapping[str, object]) -> "BootstrapConfig":
        """Converts the result of `to_json` back."""
        zones = cast("dict[str, str]", content["zones"])
        replicas = cast("list[list[int]]", content["replicas"])
        return cls(
            cluster_id=cast("str", content["cluster_id"]),
            cluster_name=cast("str", content["cluster_name"]),
            zones={int(node_id): zone for node_id, zone in zones.items()},
            replication=cast("int", content["replication"]),
            partition_count=cast("int", content["partition_count"]),
            replicas=tuple(tuple(node_ids) for node_ids in replicas),
        )


def found_cluster(parameters: BootstrapParameters) -> BootstrapConfig:
    """The configuration of a new cluster. Every node derives the same one without communication.

    Raises PlacementError when the parameters are impossible.
    """
    zones = parameters.zones
    replication = effective_replication(parameters.replication, len(zones))
    partition_count = parameters.partition_count
    if partition_count is None:
        partition_count = DEFAULT_PARTITION_COUNT
    basis = [
        parameters.cluster_name,
        parameters.secret_fingerprint,
        sorted(zones.items()),
        replication,
        partition_count,
    ]
    return BootstrapConfig(
        cluster_id=blake2b(canonical(basis), digest_size=16).hexdigest(),
        cluster_name=parameters.cluster_name,
        zones=zones,
        replication=replication,
        partition_count=partition_count,
        replicas=place_replicas(zones, replication=replication, partition_count=partition_count),
    )


def check_founding(stored: BootstrapConfig, given: BootstrapParameters, directory: Path) -> None:
    """Raises FoundingMismatch, naming the field and both values, unless `given` matches
    `stored`."""
    pairs = (
        ("cluster name", stored.cluster_name, given.cluster_name),
        ("node ids", listed(stored.zones), listed(given.zones)),
        ("replication", stored.replication, given.replication),
        ("partition count", stored.partition_count, given.partition_count),
    )
    for field, stored_value, given_value in pairs:
        if given_value is not None and given_value != stored_value:
            raise FoundingMismatch(
                f"{field} differs: {directory} was bootstrapped with {stored_value}, but the node "
                f"was started with {given_value}. Only addresses and zones may change: start with "
                "the stored value. `flo node --join` adds a node, and `flo cluster set` changes "
                "replication"
            )


def listed(node_ids: Mapping[int, str]) -> str:
    """Node ids as text for messages."""
    return ", ".join(str(node_id) for node_id in sorted(node_ids))
