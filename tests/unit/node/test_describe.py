"""The partition table and the status document of a node."""

import json
from typing import TYPE_CHECKING, cast

from cluster.assembly.status import NodeDescription
from cluster.config.node import NodeConfig
from cluster.control.bootstrap_config import BootstrapParameters, found_cluster
from cluster.control.topology import Topology
from cluster.upkeep.clocks import ClockSkewMonitor, PeerClocks
from cluster.upkeep.reports import PeerStatusReports
from cluster.util.addresses import parse_members
from flo.wire.messages.core import PartitionRow
from tests.unit.node.kit import Calls

if TYPE_CHECKING:
    from collections.abc import Callable

MEMBERS = parse_members("1=a:1@west,2=b:1@east,3=c:1@north")
FOUNDING = found_cluster(BootstrapParameters(MEMBERS, replication=3, partition_count=2))


class Described:
    def __init__(self) -> None:
        self.calls = Calls(replicas=FOUNDING.replicas)
        self.topology = Topology(
            NodeConfig("unused", node_id=1, listen="a:9000", members=MEMBERS), FOUNDING
        )
        self.describe = NodeDescription(
            topology=self.topology,
            partitions=self.calls.dispatcher._partitions,
            dispatcher=self.calls.dispatcher,
            network=self.calls.network,
            takes_part=lambda partition: partition == 0,
            reports=PeerStatusReports(self.calls.clock),
            clocks=ClockSkewMonitor(1, {}, self.calls.clock, PeerClocks(self.calls.clock)),
            version="1.2.3",
            pending_upgrade=lambda: None,
            bootstrap_level=lambda: 0,
        )


def test_the_table_names_leaders_and_replicas() -> None:
    described = Described()
    described.calls.lead(2, partition=0)
    described.topology.learn_address(2, "b:9000")
    rows = described.describe.partition_table().partitions
    addresses = {1: "a:9000", 2: "b:9000"}
    expected = tuple(addresses[node] for node in FOUNDING.replicas[0] if node in addresses)
    assert rows[0] == PartitionRow("b:9000", expected)
    assert rows[1].leader is None


def test_the_list_names_all_nodes_and_those_that_drain() -> None:
    described = Described()
    described.topology.learn_address(2, "b:9000")
    described.topology.draining = frozenset({2})
    node_id, rows = described.describe.node_list()
    assert node_id == 1
    assert rows[:3] == ((1, "a:9000", False), (2, "b:9000", True), (3, "", False))


def test_table_version_increases_when_a_leader_or_an_address_changes() -> None:
    described = Described()
    versions = [described.describe.partition_table().table_version]
    learn = described.topology.learn_address
    changes: list[Callable[[], None]] = [
        lambda: described.calls.lead(2),
        lambda: described.calls.lead(3),
        lambda: described.calls.lead(0),
        lambda: learn(2, "b:9000"),
        lambda: learn(2, "b:9001"),
    ]
    for change in changes:
        change()
        versions.append(described.describe.partition_table().table_version)
        described.topology.learn_address(1, "a:9000")
        assert described.describe.partition_table().table_version == versions[-1]
    assert versions == sorted(set(versions))


def test_the_status_is_a_document() -> None:
    described = Described()
    described.calls.network.peers.discard(3)
    document = cast(
        "dict[str, object]", json.loads(described.describe.status(7, digest=False).decode())
    )
    assert document["node_id"] == 1
    assert document["cluster_id"] == FOUNDING.cluster_id
    assert document["partitions"] == []
    nodes = cast("list[dict[str, object]]", document["nodes"])
    assert [(node["id"], node["connected"], node["self"]) for node in nodes] == [
        (1, True, True),
        (2, True, False),
        (3, False, False),
    ]
