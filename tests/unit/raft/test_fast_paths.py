"""The fast paths around the library, which are a follower's append and a leader's counting, give
the same logs and commit indexes as the library. `twins.py` makes the comparison."""

from collections import Counter

import pytest

from cluster.raft.group import RaftGroup
from cluster.raft.inbound import InboundFilter
from cluster.raft.replication import Replication
from tests.support.builds import interpreted_only
from tests.unit.raft.twins import DIFFERENCES, OTHER_ID, OWN_COPY, Events, compare

pytestmark = interpreted_only("it replaces methods of the server")

SEEDS = range(12)
AT_LEAST = {
    "entries of fast appends": 1000,
    "commit by counting": 100,
    "voters changed": 10,
    "snapshot installed": 1,
    "disk lost": 3,
}
"""Minimum counts over the seeds."""


@pytest.mark.extended
def test_fast_paths_agree_with_the_library():
    met = sum(map(compare, SEEDS), Counter())
    assert not {name: met[name] for name, least in AT_LEAST.items() if met[name] < least}


@pytest.mark.long
def test_fast_paths_agree_with_the_library_in_many_seeds():
    for seed in range(len(SEEDS), 600):
        compare(seed)


def compare_until_they_differ(what, differences=DIFFERENCES):
    def compare_all():
        for seed in range(100):
            compare(seed, differences)

    with pytest.raises(AssertionError, match=f"the {what} of node . differs"):
        compare_all()


@pytest.mark.parametrize("difference", [OWN_COPY, OTHER_ID])
def test_intended_difference_changes_the_commit_index(difference):
    compare_until_they_differ("commit index", DIFFERENCES - {difference})


@pytest.mark.parametrize(("differences", "commits"), [(None, False), ({OWN_COPY, OTHER_ID}, True)])
def test_only_the_library_counts_a_lost_disk_after_its_successor_has_answered(differences, commits):
    """Random events seldom lose a disk between its acknowledgement and the leader's sync."""
    cluster = Events(0, differences).cluster
    leader = cluster.elect(1)
    cluster.run()
    cluster.isolate(2)
    leader.propose(b"value")
    for is_lost in (False, True):
        if is_lost:
            cluster[3].lose_disk()
            cluster.connect(1, 3)
        leader.turn_without_sync()
        assert cluster.deliver(1, 3)
        cluster[3].turn()
        assert cluster.deliver(3, 1)
    leader.turn()
    assert leader.applied == [b"value"] * commits


# Planted defects. The library's twin never calls the methods that they replace.

_follow = InboundFilter._follow


def follower_commits_beyond_its_log(self, leader, append):
    _follow(self, leader, append)
    self._core.commit(append.commit)


def follower_commits_its_whole_log(self, leader, append):
    _follow(self, leader, append)
    self._core.commit(self._log.last_index)


def follower_gives_entries_the_leaders_term(self, leader, append):
    append.entries = [(data, index, append.term) for data, index, _ in append.entries]
    _follow(self, leader, append)


def leader_counts_entries_of_earlier_terms(self):
    self._core.commit(self._replication.majority_index(self._log.durable_index))


def leader_counts_its_copy_before_the_sync(self):
    index = self._replication.majority_index(self._log.last_index)
    if index >= self._core.noop_index:
        self._core.commit(index)


def one_follower_is_a_majority(self, durable_index):
    return min(
        max((each.match_index for each in self._voters), default=durable_index), durable_index
    )


@pytest.mark.parametrize(
    ("owner", "name", "defect", "what"),
    [
        (InboundFilter, "_follow", follower_commits_beyond_its_log, "commit index"),
        (InboundFilter, "_follow", follower_commits_its_whole_log, "commit index"),
        (InboundFilter, "_follow", follower_gives_entries_the_leaders_term, "log"),
        (RaftGroup, "_count", leader_counts_entries_of_earlier_terms, "commit index"),
        (RaftGroup, "_count", leader_counts_its_copy_before_the_sync, "commit index"),
        (Replication, "majority_index", one_follower_is_a_majority, "commit index"),
    ],
)
@pytest.mark.extended(after=3)
def test_planted_defect_is_found(owner, name, defect, what, monkeypatch):
    monkeypatch.setattr(owner, name, defect)
    compare_until_they_differ(what)
