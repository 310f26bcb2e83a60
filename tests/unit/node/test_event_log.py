"""What a node says in its log about elections, members, copies and findings."""

import logging
from functools import partial

import pytest

from cluster.config.node import NodeConfig
from cluster.control import changes
from cluster.control.bootstrap_config import BootstrapParameters, found_cluster
from cluster.control.document import MembershipDocument, NodeRecord
from cluster.control.topology import Topology
from cluster.findings import Finding
from cluster.levels import NEWEST, release_of
from cluster.monitor.event_log import EventLogger, ReplicaSample
from cluster.raft.configuration import Configuration, ReplicaId
from cluster.raft.messages import MalformedMessageError
from cluster.upkeep.reports import REPORT, PeerStatusReports
from cluster.util.addresses import parse_members
from tests.unit.node.kit import ManualClock

MEMBERS = parse_members("1=a:1,2=b:1,3=c:1")
FOUNDING = found_cluster(BootstrapParameters(MEMBERS, replication=3, partition_count=4))


class Observed:
    """The chronicle of node 1."""

    def __init__(self, caplog: pytest.LogCaptureFixture, *, is_new: bool = False) -> None:
        caplog.set_level(logging.INFO, "flo.node")
        self.caplog = caplog
        self.clock = ManualClock()
        self.reports = PeerStatusReports(self.clock)
        self.links: set[int] = set()
        self.looks = [ReplicaSample(number, 0, 0) for number in range(4)]
        self.findings: list[Finding] = []
        self.topology = Topology(NodeConfig("x", node_id=1, members=MEMBERS), FOUNDING)
        self.event_logger = EventLogger(
            topology=self.topology,
            look=lambda: self.looks,
            reports=self.reports,
            connected=self.links.__contains__,
            find=lambda: self.findings,
            clock=self.clock,
            is_new=is_new,
        )

    def connect(self, node: int, version: str = "0.4.0") -> None:
        self.links.add(node)
        self.reports.knows(node, NEWEST)
        self.reports.connected(node)
        self.reports.receive(node, report(version))

    def lose(self, node: int) -> None:
        self.links.discard(node)
        self.reports.disconnected(node)

    def change(self, **changes: object) -> None:
        self.looks = [each._replace(**changes) for each in self.looks]

    def said(self, seconds: float = 1.1) -> list[str]:
        """The lines of the next look."""
        self.caplog.clear()
        self.clock.advance(seconds)
        self.event_logger.tick()
        return list(self.caplog.messages)


def report(version: str) -> list[object]:
    row = [0, [1, 2, 3], 2, 5, "leader", True, False, *[9] * 6, False, None, 6, 0, 0]
    return [REPORT, version, "compiled", None, [row]]


def test_elections_are_told_with_their_reason(caplog: pytest.LogCaptureFixture) -> None:
    node = Observed(caplog)
    for other in (2, 3):
        node.connect(other)
    node.said()
    node.change(leader=1, term=1)
    assert node.said() == ["partitions 0-3: led by this node (there was no leader)"]
    assert node.said() == []
    node.change(leader=2, term=2)
    assert node.said() == ["partitions 0-3: led by node 2 instead of this node"]
    node.change(leader=1, term=3, was_handed_over=True)
    assert node.said() == ["partitions 0-3: led by this node (node 2 transferred leadership)"]
    node.change(leader=3, term=4, elections=1)
    assert node.said() == [
        "partitions 0-3: led by node 3 instead of this node; this node was also a candidate"
    ]
    # While there is none, the former one is remembered.
    node.change(leader=0, term=5)
    assert node.said() == []
    node.change(leader=1, term=6, was_handed_over=False)
    assert node.said() == ["partitions 0-3: led by this node (node 3 stopped responding)"]
    node.change(leader=3, term=7)
    node.said()
    node.lose(3)
    node.change(leader=1, term=8)
    assert node.said() == ["partitions 0-3: led by this node (the connection to node 3 was lost)"]


def test_partitions_with_different_news_have_lines_of_their_own(caplog) -> None:
    node = Observed(caplog)
    node.looks = [
        ReplicaSample(0, 2, 1),
        ReplicaSample(1, 1, 1),
        ReplicaSample(2, 2, 1, level=6),
        ReplicaSample(3, 0, 0),
    ]
    assert node.said() == [
        "partitions 0 and 2: led by node 2",
        "partition 1: led by this node (there was no leader)",
        "partition 2: raised to level 6",
    ]


def test_a_peer_is_told_with_its_release_each_time_it_comes(caplog) -> None:
    node = Observed(caplog)
    node.connect(2, "0.4.0 (commit abc)")
    joined = "node 2 is connected: Flo 0.4.0 (commit abc)"
    assert node.said() == [joined]
    assert node.said() == []
    node.lose(2)
    node.connect(2, "0.4.0 (commit abc)")
    assert node.said() == [joined]
    # The former release tells only its level.
    node.links.add(3)
    node.reports.knows(3, 5)
    node.reports.connected(3)
    assert node.said() == ["node 3 is connected: Flo 0.3.0"]


def test_a_founding_node_names_those_it_waits_for(caplog) -> None:
    node = Observed(caplog, is_new=True)
    node.change(takes_part=False)
    node.findings = [Finding("no_leader", "critical", "no leader", "start", (2, 3))]
    assert node.said() == ["waiting for node 2 (b:1) and node 3 (c:1) to bootstrap the cluster"]
    assert node.said() == []
    node.connect(2)
    assert node.said()[1:] == ["waiting for node 3 (c:1) to bootstrap the cluster"]
    assert node.said(31) == ["waiting for node 3 (c:1) to bootstrap the cluster"]
    node.connect(3)
    node.findings.clear()
    node.change(takes_part=True)
    assert node.said()[1:] == ["enough nodes are connected: the cluster is bootstrapped"]
    assert node.said(31) == []


def test_copies_are_told_from_their_beginning_to_their_deletion(caplog) -> None:
    node = Observed(caplog)
    node.looks = []
    assert node.said() == ["partitions 0-3: the replica on this node is deleted"]
    new = ReplicaSample(0, 2, 1, level=3, learning=True, entries=10, entries_wanted=40)
    node.looks = [new, new._replace(partition=1, snapshot_bytes=5, snapshot_size=9)]
    assert node.said() == ["partitions 0 and 1: this node is receiving a replica"]
    assert node.said() == []
    node.change(level=9)
    progress = "being copied, 20 of 80 log entries, 5 of 9 bytes of snapshots"
    assert node.said(10) == [f"partitions 0 and 1: {progress}"]
    # The third one has begun and ended since the last look.
    node.looks.append(ReplicaSample(2, 2, 1))
    node.change(learning=False, level=14)
    assert node.said() == [
        "partitions 0, 1 and 2: the replica on this node has caught up",
        "partitions 0, 1 and 2: led by node 2",
    ]
    assert node.said(10) == []


def test_changes_of_members_are_told_until_the_plan_is_reached(caplog) -> None:
    node = Observed(caplog)
    topology = node.topology

    def adopted(document: MembershipDocument) -> list[str]:
        caplog.clear()
        topology.adopt(document._replace(version=topology.document.version + 1))
        return list(caplog.messages)

    record = NodeRecord(zone="b", address="d:1", incarnation="x")
    assert adopted(changes.join(topology.document, record)) == [
        "node 4 was added to the cluster, at d:1, in zone b"
    ]
    (moves,) = node.said()
    assert " to node 4" in moves
    assert node.said(31) == []
    document = topology.document
    for number, (nodes, count) in document.plan.items():
        ids = tuple(ReplicaId(each, 0) for each in nodes)
        reached = Configuration(ids[:count], ids[count:], document.plan_version, 1, 1)
        topology.learn_configuration(number, reached)
    assert node.said() == ["rebalancing is complete: all replicas are on their planned nodes"]
    assert node.said(31) == []
    for edit, line in (
        (changes.drain, "node 3 is drained: other nodes take over leadership of its partitions"),
        (partial(changes.drain, undo=True), "node 3 is no longer drained"),
        (changes.remove, "node 3 is being removed: its replicas move to other nodes"),
        (changes.forget, "node 3 was removed from the cluster"),
    ):
        assert adopted(edit(topology.document, 3)) == [line]


def test_no_progress_lines_follow_the_advice_for_a_partition_without_a_leader(caplog) -> None:
    node = Observed(caplog)
    node.change(learning=True)
    node.findings = [Finding("no_leader", "critical", "none", "restore", (1, 2), (0, 1, 2))]
    node.said()
    assert node.said(3) == ["no_leader: none. To do: restore"]
    assert node.said(10) == ["partition 3: being copied, 0 of 0 log entries"]


def test_a_node_that_its_peers_refuse_advises_no_restore(caplog) -> None:
    node = Observed(caplog)
    node.reports.refused_by |= {2, 3}
    node.findings = [Finding("no_leader", "critical", "none", "restore", (2, 3))]
    assert node.said() + node.said(10) == []
    node.connect(2)
    node.said()
    assert node.said(3) == ["no_leader: none. To do: restore"]


def test_findings_that_last_are_logged_with_their_code(caplog) -> None:
    node = Observed(caplog)
    spare = Finding("no_spare_voter", "warning", "no spare", "start node 3", (3,), (0,))
    node.findings = [spare]
    assert node.said() == []
    node.findings = []
    assert node.said(4) == [], "it did not last"
    node.findings = [spare]
    node.said()
    assert node.said(10) == ["no_spare_voter: no spare. To do: start node 3"]
    (record,) = caplog.records
    assert (record.levelname, record.finding) == ("WARNING", "no_spare_voter")
    assert node.said(30) == []
    # What has become worse is not over.
    node.findings = [Finding("no_leader", "critical", "no leader", "start", (2, 3), (0,))]
    node.said()
    assert node.said(3) == ["no_leader: no leader. To do: start"]
    assert caplog.records[0].levelname == "ERROR"
    node.findings = []
    assert node.said(3) == ["solved: no_leader: no leader"]


def test_a_dev_version_does_not_differ_from_a_node_known_only_by_its_level(caplog) -> None:
    node = Observed(caplog)
    node.reports.knows(2, NEWEST)
    for _ in range(2):
        assert node.reports.releases_differ_s(f"{release_of(NEWEST)}.dev0 (commit abc)") == 0
        node.clock.advance(90)


def test_reports_know_releases(caplog) -> None:
    node = Observed(caplog)
    reports, clock = node.reports, node.clock
    node.connect(2, "0.4.0 (commit abc)")
    assert reports.releases_differ_s("0.4.0 (commit def)") == 0
    assert reports.releases_differ_s("0.5.0") == 0
    clock.advance(90)
    assert reports.releases_differ_s("0.5.0") == 90
    node.lose(2)
    assert reports.of(2) is None
    assert reports.version(2) == "0.4.0 (commit abc)"
    assert reports.silent_s(2) == 0
    reports.forget(lambda each: each == 2)
    assert (reports.version(2), reports.releases_differ_s("0.5.0")) == (None, 0)


def test_reports_go_to_those_who_understand_them(caplog) -> None:
    node = Observed(caplog)
    node.connect(2)
    node.reports.knows(3, 5)
    node.reports.connected(3)
    assert node.reports.readers(8) == [2]
    assert node.reports.readers(8) == []
    node.clock.advance(3)
    assert node.reports.readers(8) == [2]


@pytest.mark.parametrize("at", range(5))
def test_a_malformed_report_is_refused(at: int) -> None:
    good = report("0.4.0")
    bad = [*good[:at], *([] if at == 0 else [object()]), *good[at + 1 :]]
    reports = PeerStatusReports(ManualClock())
    with pytest.raises(MalformedMessageError):
        reports.receive(2, bad)
    reports.receive(2, good)
    found = reports.of(2)
    assert found is not None
    assert found.rows == good[4], "the shorter rows of 0.11.0 are kept"
