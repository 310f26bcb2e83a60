"""The partition table and the status document of a node."""

import json
from typing import TYPE_CHECKING, cast

from cluster.control.progress import present_plan
from cluster.findings import cluster_view as knowledge
from cluster.findings.moves import PlacementProgress
from cluster.findings.rows import Finding
from cluster.findings.table import find
from cluster.levels import NEWEST
from cluster.primitives.runs.posts import read_count
from cluster.state import machine
from cluster.upkeep.reports import COLUMNS
from cluster.util import libraries
from flo.wire.messages.core import PartitionRow, PartitionTable
from flo.wire.messages.node import NodeList, NodeRow

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.control.topology import Topology
    from cluster.partition.partition import Partition
    from cluster.raft.types import NodeId
    from cluster.routing.dispatch import Dispatcher
    from cluster.routing.forwarding import MessageSender
    from cluster.upkeep.clocks import ClockSkewMonitor
    from cluster.upkeep.reports import PeerStatusReports
    from cluster.util.addresses import Member


def build() -> str:
    """Whether this node runs compiled modules."""
    return "interpreted" if machine.__file__.endswith(".py") else "compiled"


class NodeDescription:
    """Implements the router's `ClusterInfoProvider`."""

    def __init__(
        self,
        *,
        topology: "Topology",
        partitions: "dict[int, Partition]",
        dispatcher: "Dispatcher",
        network: "MessageSender",
        takes_part: "Callable[[int], bool]",
        reports: "PeerStatusReports",
        clocks: "ClockSkewMonitor",
        version: str,
        pending_upgrade: "Callable[[], str | None]",
        bootstrap_level: "Callable[[], int]",
    ) -> None:
        self._topology = topology
        self._partitions = partitions
        self._dispatcher = dispatcher
        self._network = network
        self._takes_part = takes_part
        self._reports = reports
        self._clocks = clocks
        self._version = version
        self._pending_upgrade = pending_upgrade
        self._bootstrap_level = bootstrap_level
        self._leaders: list[NodeId] = []
        self._leader_changes = 0
        self._basis: list[object] = []
        self.known = knowledge.ClusterView((), ())
        self.findings: list[Finding] = []
        """Both as of the last `find`."""
        self.vitals = knowledge.NodeHealth()
        self.traffic: tuple[int, ...] = ()
        """Both are set by the monitor, and told to other nodes."""
        self.refreshed: Callable[[knowledge.NodeHealth], knowledge.NodeHealth] = lambda vitals: (
            vitals
        )
        """Set by the monitor. It adds what must show at once, such as the end of a backup."""
        self.read_identity: Callable[[], str] = lambda: ""
        """Set by the node; a simulated cluster has no identity."""
        self._plan = PlacementProgress()
        self._plan_at = 0
        topology.on_document.append(self._forget_removed)

    def plan(self) -> PlacementProgress:
        if self._plan_at != self._topology.version:
            self._plan, self._plan_at = present_plan(self._topology), self._topology.version
        return self._plan

    def _forget_removed(self) -> None:
        self._reports.forget(self._topology.document.is_removed)

    def partition_table(self) -> PartitionTable:
        topology = self._topology
        replicas = [topology.configurations[at].nodes for at in range(topology.partition_count)]
        addresses = topology.client_addresses
        leaders = [self._dispatcher.leader_of(partition) for partition in range(len(replicas))]
        if leaders != self._leaders:
            self._leaders = leaders
            self._leader_changes += 1
        rows = [
            PartitionRow(
                addresses.get(leader),
                tuple(addresses[node] for node in nodes if node in addresses),
            )
            for leader, nodes in zip(leaders, replicas, strict=True)
        ]
        return PartitionTable(topology.version + self._leader_changes, tuple(rows))

    def node_list(self) -> NodeList:
        topology = self._topology
        rows = [
            NodeRow(node, topology.client_addresses.get(node, ""), node in topology.draining)
            for node in topology.document.nodes
        ]
        return NodeList(topology.node_id, tuple(rows))

    def identity(self) -> str:
        """Of the cluster; empty while this node does not know it."""
        return self.read_identity()

    def status(self, partition: int | None, *, digest: bool) -> bytes:
        """The status document of this node; see docs/reference/formats.md for its fields.

        A digest reads a whole partition, and blocks the node meanwhile, so it is only made when one
        partition is requested.
        """
        topology = self._topology
        wanted = sorted(self._partitions) if partition is None else [partition]
        document: dict[str, object] = {
            "cluster_id": topology.cluster_id,
            "cluster_identity": self.identity() or None,
            "node_id": topology.node_id,
            "version": self._version,
            "build": build(),
            "has_filters": libraries.HAS_FILTERS,
            "peer_has_filters": any(
                report.vitals.has_filters
                for member in topology.members
                if (report := self._reports.of(member.node_id)) is not None
            ),
            "upgrade": self._pending_upgrade(),
            "partition_count": topology.partition_count,
            "replication": topology.replication,
            "nodes": [self._node(member) for member in topology.members],
            "partitions": [
                self._replica(number, digest=digest and partition is not None)
                for number in wanted
                if number in self._partitions
            ],
        }
        if partition is None:
            vitals = self._vitals()
            document |= {
                "plan": self.plan().document(),
                "elsewhere": self._elsewhere(),
                "reports": [
                    self._report(member.node_id)
                    for member in topology.members
                    if self._reports.of(member.node_id) is not None
                ],
                "releases_differ_s": self._reports.releases_differ_s(self._version),
                "findings": [each.status_document() for each in self.findings],
                "tolerated_failures": self.known.tolerated_failures,
                "vitals": vitals.document(),
                "last_backup": vitals.last_backup(),
            }
        return json.dumps(document).encode()

    def level(self) -> int:
        """The lowest level among this node's replicas. One that has not applied the level of the
        bootstrap yet counts with that level, as its leader begins with it."""
        lowest = min([each.replica.level for each in self._partitions.values()], default=NEWEST)
        return lowest if lowest >= NEWEST else max(lowest, self._bootstrap_level())

    def own_report(self) -> bytes:
        """The message that tells other nodes about this one."""
        rows = [self._row(number) for number in sorted(self._partitions)]
        return self._reports.encode(
            self._version,
            build(),
            self._pending_upgrade(),
            rows,
            vitals=self._vitals(),
            traffic=self.traffic,
        )

    def find(self) -> list[Finding]:
        """Looks what is wrong, as far as this node knows; the status tells it until the next
        look."""
        self.known = self._known()
        self.findings = find(self.known)
        return self.findings

    def _vitals(self) -> knowledge.NodeHealth:
        own = self._topology.node_id
        others = [each.node_id for each in self._topology.members if each.node_id != own]
        missing = tuple(node for node in others if not self._network.connected(node))
        return self._own_vitals()._replace(missing=missing)

    def _own_vitals(self) -> knowledge.NodeHealth:
        return self.refreshed(self.vitals)._replace(has_filters=libraries.HAS_FILTERS)

    def _apart(self, node: "NodeId") -> tuple[int, ...]:
        """The nodes that lack a connection to `node`, although this one has one to both."""
        report = self._reports.of(node)
        # Both must say so: either report may be from before they met.
        return tuple(
            other
            for other in (report.vitals.missing if report is not None else ())
            if (theirs := self._reports.of(other)) is not None and node in theirs.vitals.missing
        )

    def _known(self) -> knowledge.ClusterView:
        topology = self._topology
        own = topology.node_id
        told: dict[int, list[list[object]]] = {}
        there = {own}
        nodes = [knowledge.Node(own, version=self._version, vitals=self._own_vitals())]
        for member in topology.members:
            node = member.node_id
            if node == own:
                continue
            version, report = self._reports.version(node), self._reports.of(node)
            if self._network.connected(node):
                there.add(node)
                ahead_ms = self._clocks.offsets_ms.get(node, 0)
                vitals = report.vitals if report is not None else knowledge.NodeHealth()
                apart = self._apart(node)
                nodes.append(knowledge.Node(node, None, version, ahead_ms, apart, vitals))
            else:
                nodes.append(knowledge.Node(node, self._absence(node), version))
            if report is not None:
                told[node] = report.rows
        partitions = self._known_partitions(told, there, {each.node: each.apart for each in nodes})
        differ_s = self._reports.releases_differ_s(self._version)
        records = topology.document.nodes
        nodes = [
            each._replace(state=record.state, zone=record.zone, machine=record.machine)
            for each in nodes
            if (record := records.get(each.node)) is not None
        ]
        return knowledge.ClusterView(nodes, partitions, differ_s, self.plan())

    def _known_partitions(
        self, told: dict[int, list[list[object]]], there: set[int], cuts: dict[int, tuple[int, ...]]
    ) -> "Sequence[knowledge.PartitionView]":
        """Those of the last look, unless anything has changed that they are made of."""
        topology = self._topology
        own = {number: self._row(number) for number in self._partitions}
        elsewhere = [n for n in range(topology.partition_count) if n not in own]
        basis: list[object] = [own, told, there, cuts, topology.version]
        basis += [self._dispatcher.leader_of(number) for number in elsewhere]
        if basis == self._basis:
            return self.known.partitions
        self._basis = basis
        rows = {number: {topology.node_id: row} for number, row in own.items()}
        for node, report in told.items():
            for cells in report:
                row = dict(zip(COLUMNS, cells, strict=False))
                rows.setdefault(cast("int", row["partition"]), {})[node] = row
        heard = {topology.node_id, *told}
        return [
            self._partition(number, rows.get(number, {}), there, heard, cuts)
            for number in range(topology.partition_count)
        ]

    def _partition(
        self,
        number: int,
        rows: dict[int, dict[str, object]],
        there: set[int],
        heard: set[int],
        cuts: dict[int, tuple[int, ...]],
    ) -> knowledge.PartitionView:
        topology = self._topology
        named = {*topology.configurations[number].nodes, *topology.document.plan[number].nodes}
        told = {node: row for node, row in rows.items() if node in named and node in there}
        leader = max(
            [(cast("int", row["term"]), cast("int", row["leader"])) for row in told.values()],
            default=(0, self._dispatcher.leader_of(number)),
        )[1]
        voters, cut = topology.groups[number], cuts.get(leader, ())
        return knowledge.partition_of(
            number, leader, voters, told, there=there, heard=heard, cut=cut
        )

    def _absence(self, node: "NodeId") -> str:
        silent_s = self._reports.silent_s(node)
        if silent_s is None:
            return "it has not connected since this node started"
        return f"last heard {_ago(silent_s)} ago"

    def _elsewhere(self) -> list[dict[str, object]]:
        """The partitions without a replica on this node."""
        return [
            {
                "partition": number,
                "replicas": list(self._topology.configurations[number].nodes),
                "leader": self._dispatcher.leader_of(number),
                "voters": list(nodes),
            }
            for number, nodes in enumerate(self._topology.replicas)
            if number not in self._partitions
        ]

    def _report(self, node: "NodeId") -> dict[str, object]:
        report = self._reports.of(node)
        assert report is not None, node
        return {
            "node_id": node,
            "version": report.version,
            "build": report.build,
            "upgrade": report.upgrade,
            "columns": list(COLUMNS),
            "rows": report.rows,
            "vitals": report.vitals.document(),
        }

    def _node(self, member: "Member") -> dict[str, object]:
        own = member.node_id == self._topology.node_id
        return {
            "id": member.node_id,
            "zone": member.zone,
            "machine": self._topology.document.nodes[member.node_id].machine,
            "state": self._topology.document.nodes[member.node_id].state,
            # The best guess, if it has moved since this node started.
            "peer_address": str(self._topology.addresses_of(member.node_id)[0]),
            "client_address": self._topology.client_addresses.get(member.node_id) or None,
            "connected": own or self._network.connected(member.node_id),
            "self": own,
            "version": self._version if own else self._reports.version(member.node_id),
            "silent_s": 0.0 if own else self._reports.silent_s(member.node_id),
            "clock_ahead_ms": self._clocks.offsets_ms.get(member.node_id, 0),
        }

    def _replica(self, number: int, *, digest: bool) -> dict[str, object]:
        partition, replica = self._partitions[number], self._row(number)
        replica["posts"] = partition.read_flushed(read_count)
        if digest:
            replica["digest"] = partition.digest()
        return replica

    def _row(self, number: int) -> dict[str, object]:
        """The `COLUMNS` of a replica. None of them reads its state."""
        partition = self._partitions[number]
        group = partition.group
        time_ahead = self._clocks.ahead.get(number)
        # A new copy knows only the bootstrap configuration, and no leader.
        own, committed = group.members.current, self._topology.configurations[number]
        newest = own if own.is_after(committed) else committed
        copied_bytes, copy_bytes = partition.transfer.received
        return {
            "partition": number,
            "replicas": list(newest.nodes),
            "leader": group.leader if group.term else self._dispatcher.leader_of(number),
            "term": group.term,
            "role": group.role.name.lower(),
            # False until enough other replicas have accepted this node's data directory.
            "takes_part": self._takes_part(number),
            # True for a new copy, until it has caught up.
            "learning": not group.is_named,
            "commit_index": group.commit_index,
            "applied_index": group.applied_index,
            "last_index": group.last_index,
            "waiting": partition.unanswered,
            "commands": partition.commands_applied,
            "reads": partition.reads_served,
            "disk_full": partition.log_full
            or (partition.disk_full and not partition.applying.map_full),
            "broken": partition.stop_reason,
            "level": partition.replica.level,
            # By how much the partition's time is ahead of this node's clock, and the node whose
            # clock was wrong.
            "time_ahead_ms": 0 if time_ahead is None else time_ahead.ahead_ms,
            "time_ahead_by": 0 if time_ahead is None else time_ahead.node_id,
            "voters": [each.node for each in newest.voters],
            "votes": group.members.own in newest.voters,
            "copied_bytes": copied_bytes,
            "copy_bytes": copy_bytes,
        }


def _ago(seconds: float) -> str:
    """In steps, so that the sentence does not change with every look."""
    for size, unit in ((86_400, "days"), (3_600, "hours"), (60, "minutes")):
        if seconds >= 2 * size:
            return f"{int(seconds / size)} {unit}"
    return "moments"
