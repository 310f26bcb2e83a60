"""Replicas that return from older copies: `rules.without_leader` and the recovery election."""

from copy import deepcopy
from functools import partial
from random import Random

import pytest

from cluster.raft.configuration import RENEWED_BITS, RecoveryElection
from cluster.raft.types import LogDivergedError
from cluster.repair import rules
from cluster.repair.rollback import entry_mark, replica_facts
from tests.support.memory_files import MemoryStorage
from tests.unit.raft.kit import Cluster, led_by_1, restart_on


def survey(cluster, node):
    """What `RollbackRecovery` does on one node; returns the election that it would start."""
    member = cluster[node]
    linked = [cluster[peer] for peer in cluster.ids if (node, peer) in cluster.up]
    own, *others = [replica_facts(each.group, each.log) for each in (member, *linked)]
    voters = rules.without_leader(own, others, member.group.members.current)
    term = 1 + max(each.term for each in (own, *others))
    return RecoveryElection(term, voters, 0, (), lambda: None) if voters else None


def two_outdated():
    cluster, copies = led_by_1(3, b"a"), {}
    for node, payload in ((2, b"b"), (3, b"c")):
        copies[node] = deepcopy(cluster[node].storage)
        cluster[1].propose(payload)
        cluster.run()
    restart_on(cluster[1], cluster[1].storage, renewed=0)
    for node, storage in copies.items():
        restart_on(cluster[node], storage)
    cluster.connect_all()
    return cluster


def leaders(cluster):
    return [each for each in cluster.members.values() if each.group.is_leader]


def test_only_the_newest_log_campaigns_and_it_needs_every_vote():
    cluster = two_outdated()
    cluster.run(rounds=200)
    assert not leaders(cluster)
    assert [bool(survey(cluster, node)) for node in cluster.ids] == [True, False, False]
    cluster[1].group.recover(survey(cluster, 1))
    cluster.run((1, 2), ticking=[])
    assert not leaders(cluster)
    cluster.run()
    assert [each.applied for each in cluster.members.values()] == [[b"a", b"b", b"c"]] * 3
    assert all(each.group.members.is_voter for each in cluster.members.values())


@pytest.mark.parametrize("absence", ["down", "emptied"])
def test_an_absent_voter_prevents_the_election(absence):
    cluster = two_outdated()
    restart_on(cluster[3], MemoryStorage(), renewed=1 << RENEWED_BITS)
    if absence == "emptied":
        cluster.connect_all()
    assert not any(survey(cluster, node) for node in cluster.ids)


def test_an_intact_majority_needs_no_recovery():
    cluster = led_by_1(3, b"a")
    for node in cluster.ids:
        restart_on(cluster[node], cluster[node].storage, renewed=int(node == 1))
    cluster.connect_all()
    assert not any(survey(cluster, node) for node in cluster.ids)


@pytest.mark.parametrize("reuses_term", [False, True])
def test_a_second_history_is_found(reuses_term):
    cluster = led_by_1(3, b"a")
    copies = {node: deepcopy(cluster[node].storage) for node in (1, 2)}
    cluster.elect(2 if reuses_term else 1).propose(b"lost")
    cluster.run()
    cluster.isolate(3)
    for node, storage in copies.items():
        restart_on(cluster[node], storage, renewed=0)
    cluster.connect(1, 2)
    cluster.elect(1, (1, 2)).propose(b"new", b"newer")
    cluster.run((1, 2))
    assert (cluster[1].group.term == cluster[3].group.term) == reuses_term
    own, *others = [replica_facts(each.group, each.log) for each in cluster.members.values()]
    newest_at = partial(entry_mark, cluster[1].log)
    for facts in (others, [each._replace(history=b"") for each in others]):
        found = [rules.may_diverge(own, each, newest_at, is_older_copy=False) for each in facts]
        assert found == [False, True]
    assert [rules.have_two_histories(own, each) for each in others] == [False, True]
    losers = [rules.bypassed_loser(own, each, None, had_leader=True) for each in others]
    assert losers == [None, others[1]]
    cluster.connect(1, 3)
    with pytest.raises(LogDivergedError):
        cluster.run()


@pytest.mark.parametrize(
    ("term", "is_older_copy", "expected"),
    [(2, True, False), (4, True, True), (2, False, True), (3, False, False)],
)
def test_entries_below_the_newest_log_are_judged_by_term(term, is_older_copy, expected):
    end, base = rules.EntryMark(term, 10, 7), rules.EntryMark(3, 50, None)
    other = rules.ReplicaFacts(None, term, False, end, end, 0)
    own = other._replace(committed=base, last=base)
    assert rules.may_diverge(own, other, lambda _: base, is_older_copy=is_older_copy) == expected


class History:
    """Random faults and writes. `committed` is the longest sequence that a replica has applied."""

    def __init__(self, seed):
        self.rng = Random(seed)
        self.cluster = Cluster(self.rng.choice([2, 3, 3, 5]))
        self.committed = []
        self.elections = []

    def step(self, *, has_faults=True):
        cluster, rng = self.cluster, self.rng
        node, other = rng.sample(cluster.ids, 2)
        fault = rng.random() if has_faults else 1
        if fault < 0.05:
            restart_on(cluster[node], cluster[node].storage, renewed=0)
        elif fault < 0.15:
            cluster.disconnect(node, other)
        elif fault > 0.5:
            cluster.connect_all()
        if election := survey(cluster, node):
            self.elections.append((node, election))
        if self.elections and rng.random() < 0.7:  # Some begin late, on facts that have changed.
            node, election = self.elections.pop()
            cluster[node].group.recover(election)
        for leader in leaders(cluster):
            leader.propose(rng.randbytes(8))
        cluster.run(rounds=rng.choice([1, 1, 2, 12]), step_s=0.05)
        for member in cluster.members.values():
            shorter, self.committed = sorted([list(member.applied), self.committed], key=len)
            assert self.committed[: len(shorter)] == shorter

    def roll_back(self):
        """Each copy is of another moment, and all but the last are exposed."""
        cluster, copies = self.cluster, {}
        order, before = self.rng.sample(cluster.ids, len(cluster.ids)), self.committed
        for node in order:
            copies[node] = deepcopy(cluster[node].storage)
            for _ in range(self.rng.randrange(8)):
                self.step()
        for node in order:
            restart_on(cluster[node], copies[node], renewed=int(node != order[-1]))
        self.committed, self.elections = before, []


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("first_seed", range(0, 400, 20))
def test_random_rollbacks_keep_what_precedes_the_oldest_copy(first_seed):
    for seed in range(first_seed, first_seed + 20):
        history = History(seed)
        history.cluster.elect(1)
        for _ in range(2):
            for _ in range(15):
                history.step()
            history.roll_back()
            for _ in range(15):
                history.step()
            before, members = len(history.committed), history.cluster.members.values()
            for _ in range(200):
                history.step(has_faults=False)
                if all(len(each.applied) > before for each in members):
                    break
            else:
                pytest.fail(f"seed {seed}: nothing is committed after the rollback")
