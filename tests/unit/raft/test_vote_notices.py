"""A notice lets a voter sync at the same time as the candidate, and promises nothing."""

import pytest

from cluster.raft import messages
from tests.support.memory_files import Crash
from tests.unit.raft.kit import Cluster


def standing():
    """Node 1 stands and has not synced its vote. Node 2 tells its timing, node 3 does not."""
    cluster = Cluster()
    candidate = cluster[1]
    candidate.group.timing.receive_report(2, 1, [0, 0, []], 0.0)
    candidate.tick()
    candidate.turn()
    cluster.deliver(1, 2)
    cluster[2].turn()
    cluster.deliver(2, 1)
    candidate.turn_without_sync()
    return cluster


def votes(cluster, candidate=1):
    return cluster.sent(2, candidate, messages.VOTE_REPLY)


def test_an_earlier_release_gets_no_notice():
    cluster = standing()
    assert len(cluster.sent(1, 2, messages.VOTE_NOTICE)) == 1
    assert cluster.sent(1, 3, messages.VOTE_NOTICE) == []


def test_the_vote_is_synced_on_the_notice_and_leaves_on_the_request():
    cluster = standing()
    cluster.deliver(1, 2)
    cluster[2].turn()
    assert cluster[2].log.durable_hard_state[:2] == (1, 1)
    assert votes(cluster) == []
    cluster[1].turn()
    cluster.deliver(1, 2)
    cluster[2].turn_without_sync()
    cluster.deliver(2, 1)
    assert cluster.leaders == [1]


def test_a_request_that_comes_before_the_voters_sync_waits_for_it():
    cluster = standing()
    cluster[1].turn()
    cluster.deliver(1, 2)
    cluster[2].turn_without_sync()
    assert votes(cluster) == []
    cluster[2].turn()
    assert len(votes(cluster)) == 1


@pytest.mark.parametrize(
    ("sender", "fields"),
    [(1, [5, 8, 4, 0]), (1, [5, 9, 3, 0]), (1, [5, 9, 4, 77]), (3, [5, 9, 4, 0])],
    ids=["entries lost", "another log", "another replica", "another node"],
)
def test_the_vote_answers_only_the_request_that_was_announced(sender, fields):
    cluster = Cluster()
    voter = cluster[2]
    voter.group.step(1, [messages.VOTE_NOTICE, 0, 5, 9, 4, 0])
    voter.group.step(sender, [messages.VOTE, 0, *fields])
    voter.turn()
    assert votes(cluster, sender) == []
    voter.group.step(1, [messages.VOTE, 0, 5, 9, 4, 0])
    voter.turn()
    assert len(votes(cluster)) == 1


def test_a_candidate_that_forgets_its_term_has_collected_no_vote():
    cluster = standing()
    cluster.deliver(1, 2)
    cluster[1].crash(Crash.SYNCED)
    cluster[2].turn()
    assert not cluster.counts[2, 1, messages.VOTE_REPLY]
    cluster.settle()
