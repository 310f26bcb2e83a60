"""A long round trip becomes a finding when it lasts."""

from cluster.findings.cluster_view import ClusterView, Node, NodeHealth, vitals_of
from cluster.findings.table import find
from cluster.monitor.round_trips import LASTING_S, PeerLatencyMonitor
from cluster.raft.timing import LatencyTracker


def test_a_node_is_distant_after_a_minute_and_until_it_is_near_again():
    timing = LatencyTracker()
    watch = PeerLatencyMonitor(timing)
    timing.receive_report(2, 1, [0, 0, [[1, 0]]], 0.001)
    timing.receive_report(3, 1, [0, 0, [[1, 0]]], 0.150)
    assert watch.look(1.0, NodeHealth()) == NodeHealth()
    vitals = watch.look(1.0 + LASTING_S, NodeHealth())
    assert vitals == NodeHealth(distant=(3,), round_trip_ms=150) == vitals_of(vitals.document())
    timing.receive_report(3, 1, [0, 0, [[1, 0]]], 0.002)
    assert watch.look(2.0 + LASTING_S, vitals) == NodeHealth()


def test_one_advisory_finding_names_the_node_that_is_far_from_all_others():
    told = {1: (3,), 2: (3,), 3: (1, 2)}
    nodes = [
        Node(at, vitals=NodeHealth(distant=each, round_trip_ms=150)) for at, each in told.items()
    ]
    (finding,) = find(ClusterView(nodes, []))
    assert finding.sentence.startswith("node 3 has high latency to nodes 1 and 2")
    assert not finding.is_problem
