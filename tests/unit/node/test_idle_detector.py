"""What an idle node leaves out."""

from cluster.findings.cluster_view import ClusterView, Node, NodeHealth, PartitionView, ReplicaView
from cluster.findings.table import find
from cluster.upkeep.idle_detector import BEGINS_AFTER_S, IdleDetector
from tests.unit.node.kit import ManualClock
from tests.unit.node.small_cluster import SmallCluster


def looks(cluster: SmallCluster, ticks: int) -> int:
    """In how many of these ticks, 16 a second, node 1 looks at all replicas."""
    count = 0
    for _ in range(ticks):
        cluster.clock.advance(1 / 16)
        for node in cluster.nodes.values():
            node.parts.tick()
        cluster.settle()
        count += not cluster.nodes[1].parts.idle_detector.spares_tick
    return count


def test_an_idle_node_looks_once_a_second_until_its_next_turn() -> None:
    cluster = SmallCluster()
    looks(cluster, 16 * 8)
    assert looks(cluster, 32) == 2
    cluster.nodes[1].request_turn(0)
    cluster.settle()
    assert looks(cluster, 32) == 32


def test_no_lull_begins_while_a_job_waits() -> None:
    clock = ManualClock()
    idle_detector = IdleDetector(clock)
    for _ in range(4 * int(BEGINS_AFTER_S)):
        clock.advance(0.5)
        idle_detector.tick(0, has_work=True)
        assert not idle_detector.spares_tick


def test_known_partitions_are_made_anew_only_after_a_change() -> None:
    cluster = SmallCluster()
    looks(cluster, 16)
    describe = cluster.nodes[1].parts.describe
    describe.find()
    before = describe.known.partitions
    describe.find()
    assert describe.known.partitions is before
    cluster.nodes[1].parts.partitions[0].is_stopped = True
    assert "replica_stopped" in [each.code for each in describe.find()]


def test_a_partition_that_seems_well_has_the_findings_of_its_nodes() -> None:
    well = PartitionView(0, 1, (ReplicaView(1), ReplicaView(2), ReplicaView(3)))
    assert well.is_well
    found = find(ClusterView([Node(1), Node(2, vitals=NodeHealth(behind=(0,))), Node(3)], [well]))
    assert [each.code for each in found] == ["replica_behind"]
