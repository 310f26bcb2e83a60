"""What the log says of elections, votes and truncations."""

import logging

import pytest

from cluster.raft import messages
from cluster.raft.election_log import ElectionEventLogger
from cluster.repair.installer import restore_point
from cluster.storage.snapshots import SnapshotInfo
from tests.simulation.lasting import Conditions, Lasting
from tests.unit.raft.kit import GROUP, Cluster, ManualClock


@pytest.fixture
def cluster(caplog):
    """Node 1 leads term 1, and all logs end at entry 2."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    caplog.set_level(logging.DEBUG, "flo.raft")
    return cluster


def lines(caplog, level=logging.INFO):
    found = [each.getMessage() for each in caplog.records if each.levelno == level]
    return [each.removeprefix(f"partition {GROUP}, ") for each in found]


def test_a_failover(cluster, caplog):
    cluster[1].crash()
    cluster.elect(2, among=(2, 3))
    assert lines(caplog, logging.DEBUG) == [
        "term 2: asked for pre-votes: the leader, node 1, is disconnected",
        "term 2: granted node 2 a pre-vote",
    ]
    assert lines(caplog) == [
        "term 2: started an election: the leader, node 1, is disconnected",
        "term 2: voted for node 2: its log is up to date",
        "term 2: won the election with the votes of nodes 2 and 3",
    ]


def test_a_handover(cluster, caplog):
    cluster.elect(2)
    assert lines(caplog)[:3] == [
        "term 1: handing leadership over to node 2",
        "term 2: started an election: node 1 hands leadership over",
        "term 2: stepped down: node 2 has started an election",
    ]


@pytest.mark.parametrize(
    ("voter", "term", "last_index", "reason"),
    [
        (2, 0, 2, "this node is in a later term"),
        (2, 1, 2, "this node has voted for node 1"),
        (1, 1, 2, "this node has voted for itself"),
        (2, 2, 1, "its log is behind this node's"),
    ],
)
def test_a_refused_vote_is_logged_once(cluster, caplog, voter, term, last_index, reason):
    for kind in (messages.VOTE_NOTICE, messages.VOTE):
        cluster[voter].group.step(3, [kind, GROUP, term, last_index, min(term, 1), 0])
    assert lines(caplog) == [f"term {term}: refused to vote for node 3: {reason}"]


def test_a_node_that_hears_nobody_logs_only_at_debug(cluster, caplog):
    cluster.cut |= {(1, 3), (2, 3)}
    cluster.run(rounds=200)
    assert set(lines(caplog, logging.DEBUG)) == {
        "term 2: asked for pre-votes: the leader, node 1, is silent",
        "term 2: refused node 3 a pre-vote: this node is the leader",
        "term 2: refused node 3 a pre-vote: the leader, node 1, is alive",
    }
    assert not lines(caplog)


def test_a_leader_that_is_cut_off_warns_once(cluster, caplog):
    cluster.isolate(1)
    cluster.run([1], rounds=300)
    assert [each.levelname for each in caplog.records] == ["WARNING"]
    assert "stepped down: no majority" in caplog.text


def test_a_leader_that_hears_of_a_later_term(cluster, caplog):
    cluster[1].group.step(3, [messages.TERM, GROUP, 4])
    assert lines(caplog) == ["term 4: stepped down: node 3 is in a later term"]


def test_a_truncation(cluster, caplog):
    cluster.isolate(1)
    cluster[1].propose(b"a", b"b", b"c")
    cluster[1].turn()
    cluster.elect(2, among=(2, 3))
    caplog.clear()
    cluster.connect(1, 2)
    cluster[2].turn()
    cluster.deliver(2, 1)
    cluster.run()
    assert lines(caplog) == [
        "term 2: stepped down: node 2 is the new leader",
        "term 2: truncated uncommitted entries 3-5 of term 1: the leader, node 2, has entry 3 of"
        " term 2",
    ]


def test_a_log_that_a_snapshot_replaces(cluster, caplog):
    restore_point(cluster[3].wal, GROUP, SnapshotInfo(9, 3, 0, b""), 2)
    assert "the log up to entry 2 of term 1: a snapshot of entry 9 of term 3" in caplog.text


def test_writes_and_heartbeats_log_nothing(cluster, caplog):
    cluster[1].propose(b"a")
    cluster.run()
    assert not caplog.records


def test_equal_events_share_one_line_a_second(caplog):
    caplog.set_level(logging.INFO, "flo.raft")
    clock = ManualClock()
    log = ElectionEventLogger(clock)
    for _ in range(8):
        for partition in range(64):
            log.add(partition, 2 + partition % 2, "voted")
            log.add(partition, 2, "asked", logging.DEBUG)
        clock.now += 0.25
        log.tick()
    assert caplog.messages == ["partitions 0-63, terms 2 and 3: voted"] * 2
    assert caplog.records[0].fields == {"partitions": list(range(64)), "terms": [2, 3]}


def test_the_replicas_of_a_node_share_their_lines(caplog):
    caplog.set_level(logging.INFO, "flo.raft")
    Lasting(Conditions(0.001, 0.001)).run(0.5)
    assert "partitions 0 and 3, term 1: started an election: no leader is known" in caplog.messages
