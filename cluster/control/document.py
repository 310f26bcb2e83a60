"""The document of members: what a cluster should look like.

It is one row of the control partition, `members`, so a change is one commit that expects its
version. Until the first change there is no row, and the bootstrap configuration stands for it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping  # noqa: TC003  # mypyc needs it
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from cluster.control.keys import NAMESPACE, encoded
from cluster.control.placement import DEFAULT_REPLICATION
from cluster.primitives.kv import commands as kv
from cluster.primitives.kv.system import system_namespace

if TYPE_CHECKING:
    from cluster.control.bootstrap_config import BootstrapConfig
    from cluster.state.store import ReadTransaction

CONTROL: Final = 65_535
"""The number of the control partition (`cluster/control/keys.py`)."""
KEY: Final = b"members"

ACTIVE: Final = "active"
DRAINING: Final = "draining"
"""It keeps its replicas, but leads nothing, and clients move away from it."""
LEAVING: Final = "leaving"
"""Like DRAINING, and its replicas move to other nodes; then it is removed."""


class NodeRecord(NamedTuple):
    state: str = ACTIVE
    zone: str = ""
    address: str = ""
    """Where other nodes reach it; empty if only their settings tell."""
    incarnation: str = ""
    """Of the data directory that has joined; empty for a bootstrap node."""
    machine: str = ""
    """The same for nodes that fail together, which also have the same zone; empty for a node that
    is a machine of its own."""

    def to_json(self) -> dict[str, str]:
        """Without a machine it is the row that earlier releases write."""
        return {name: text for name, text in self._asdict().items() if text or name != "machine"}


class Placement(NamedTuple):
    """The nodes that should hold a partition, the preferred leader first."""

    nodes: tuple[int, ...]
    voter_count: int
    """So many of the first ones vote."""

    @property
    def voters(self) -> tuple[int, ...]:
        return self.nodes[: self.voter_count]


class MembershipDocument(NamedTuple):
    cluster_id: str
    """A restored cluster has another one, and ignores the row that it has inherited."""
    version: int
    """Counts changes; 0 before the first."""
    nodes: Mapping[int, NodeRecord]
    next_id: int
    """Ids are never used twice: a lower one that is not in `nodes` was removed."""
    replication: int
    """The wanted number of replicas; with fewer machines, each has one."""
    plan: Mapping[int, Placement]
    """By partition, with the control partition."""
    plan_version: int = 0
    level: int = 0
    """The cluster is raised to this level without waiting."""
    is_held: bool = False
    """No waiting time raises the level."""

    @property
    def partition_count(self) -> int:
        return len(self.plan) - 1

    def can_spare_replica(self, partition: int) -> bool:
        """Whether a node needs no snapshot to rebuild a damaged state: the other planned voters
        are a majority while it waits for their copy. The control partition always keeps one."""
        return partition != CONTROL and self.plan[partition].voter_count > 2

    def siblings(self, node_id: int) -> tuple[int, ...]:
        """The nodes on the machine of a node, with itself."""
        machine = self.nodes[node_id].machine if node_id in self.nodes else ""
        if not machine:
            return (node_id,)
        return tuple([at for at, each in self.nodes.items() if each.machine == machine])

    def machine_ids(self) -> dict[int, int]:
        """For each node, the lowest id on its machine. Nodes that are leaving come last."""
        first: dict[str, int] = {}
        for _, node in sorted([(each.state == LEAVING, at) for at, each in self.nodes.items()]):
            first.setdefault(self.nodes[node].machine, node)
        return {at: first[each.machine] if each.machine else at for at, each in self.nodes.items()}

    def is_removed(self, node_id: int) -> bool:
        return self.version > 0 and node_id < self.next_id and node_id not in self.nodes

    def to_json(self) -> dict[str, object]:
        return {
            **self._asdict(),
            "nodes": {str(node): record.to_json() for node, record in self.nodes.items()},
            "plan": {str(at): [each.voter_count, *each.nodes] for at, each in self.plan.items()},
        }

    def encode(self) -> bytes:
        return encoded(self.to_json())


def document_of(content: Mapping[str, Any]) -> MembershipDocument:
    """Converts the result of `to_json` back; it ignores fields of later releases."""
    nodes = {
        int(node): NodeRecord(
            row["state"], row["zone"], row["address"], row["incarnation"], row.get("machine", "")
        )
        for node, row in content["nodes"].items()
    }
    plan = {
        int(at): Placement(tuple(nodes), voter_count)
        for at, (voter_count, *nodes) in content["plan"].items()
    }
    return MembershipDocument(
        content["cluster_id"],
        content["version"],
        dict(sorted(nodes.items())),
        content["next_id"],
        content["replication"],
        dict(sorted(plan.items())),
        content["plan_version"],
        content["level"],
        content["is_held"],
    )


def decode_document(value: bytes) -> MembershipDocument:
    return document_of(json.loads(value))


def founding_document(founding: BootstrapConfig) -> MembershipDocument:
    """The document before the first change: all bootstrap replicas vote."""
    nodes = {node: NodeRecord(zone=zone) for node, zone in sorted(founding.zones.items())}
    plan = {at: Placement(each, len(each)) for at, each in enumerate(founding.replicas)}
    plan[CONTROL] = Placement(tuple(nodes), len(nodes))
    replication = founding.replication
    if replication == len(nodes):
        # The number of nodes has limited it: a cluster that grows gets the default.
        replication = max(replication, DEFAULT_REPLICATION)
    return MembershipDocument(founding.cluster_id, 0, nodes, max(nodes) + 1, replication, plan)


def read_document(txn: ReadTransaction) -> bytes | None:
    """The row in the state of the control partition."""
    stored = kv.kv_get(txn, 0, system_namespace(NAMESPACE), KEY)
    return None if stored is None else stored.value
