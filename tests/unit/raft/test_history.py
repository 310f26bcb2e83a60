"""The ids of terms: what two histories prove, and what a follower does about it."""

from copy import deepcopy
from random import Random

import pytest

from cluster.raft import messages
from cluster.raft.history import TermStart, decode_history, encode_history, lacks, reuses_term
from cluster.raft.messages import MalformedMessageError
from cluster.raft.types import LogDivergedError
from cluster.storage.records import NOOP_KIND, TERMS_KEPT
from tests.unit.raft.kit import Cluster, led_by_1, numbered, restart_on


def extended(rng, log):
    """A log is the start of each entry's term."""
    log = list(log)
    for _ in range(rng.randint(1, 4)):
        term = log[-1].term
        start = TermStart(term + rng.randint(1, 3), len(log), term, rng.getrandbits(63))
        log += [start] * rng.randint(1, 4)
    return log


@pytest.mark.parametrize("seed", range(4))
def test_whole_histories_show_each_conflict_and_partial_ones_invent_none(seed):
    rng = Random(seed)
    for _ in range(1000):
        first = extended(rng, [TermStart(0, 0, 0, 0)])
        second = extended(rng, first[: rng.randint(1, len(first))])
        leader, own = sorted([first, second], key=lambda log: log[-1].term)[::-1]
        index = rng.randrange(1, len(own))
        has_entry = leader[index : index + 1] == [own[index]]
        for share in (1, 0.5):
            theirs, ours = (
                decode_history(encode_history([it for it in set(log[1:]) if rng.random() < share]))
                for log in (leader, own[: index + 1])
            )
            conflicts = lacks(theirs, index, own[index].term) or reuses_term(theirs, ours)
            assert not (conflicts and has_entry)
            assert conflicts or has_entry or share < 1


def second_history(*, commits, elections=0):
    """Node 3 has an entry that the others have lost, and their log is compacted far beyond it."""
    cluster = led_by_1(3, b"a")
    copies = {node: deepcopy(cluster[node].storage) for node in (1, 2)}
    cluster[1].propose(b"lost")
    cluster.run(rounds=20 if commits else 1)
    cluster[3].turn()
    assert (cluster[3].group.commit_index == cluster[3].log.last_index) == commits
    cluster.isolate(3)
    for node, storage in copies.items():
        restart_on(cluster[node], storage, renewed=0)
    cluster.connect(1, 2)
    for number in range(elections, -1, -1):
        cluster.elect(1 + number % 2, (1, 2)).propose(*numbered(5))
        cluster.run((1, 2))
    cluster[1].log.compact(cluster[1].log.last_index)
    cluster.connect(1, 3)
    return cluster


@pytest.mark.parametrize("elections", [0, 3])
def test_a_follower_takes_no_snapshot_from_a_leader_that_lacks_a_committed_entry(elections):
    cluster = second_history(commits=True, elections=elections)
    with pytest.raises(LogDivergedError, match="lacks entry"):
        cluster.run()
    assert not cluster[1].group.needing_snapshot
    assert cluster[3].payloads() == [b"a", b"lost"]


def test_a_tail_is_given_up_unless_it_is_guarded():
    cluster = second_history(commits=False)
    cluster.run()
    assert cluster[1].group.needing_snapshot == [3]
    cluster = second_history(commits=False)
    cluster[3].group.guard(cluster[3].log.last_index)
    with pytest.raises(LogDivergedError):
        cluster.run()


def test_a_guard_also_holds_against_a_leader_that_tells_no_history():
    cluster = led_by_1(3)
    log = cluster[3].log
    cluster[3].group.step(1, [messages.APPEND, 0, 1, 9, 0, log.last_index, 1, [1, b"\x00tail"]])
    cluster[3].group.guard(log.last_index)
    append = [messages.APPEND, 0, 2, 1, 0, log.last_index - 1, 1, [2, bytes([NOOP_KIND])]]
    with pytest.raises(LogDivergedError):
        cluster[3].group.step(2, append)


def test_the_history_is_sent_until_the_follower_replies_and_only_if_it_can_read_it():
    cluster = led_by_1(3)
    cluster[1].group._compares_history = lambda peer: peer == 2
    for peer in (2, 3):
        cluster.disconnect(1, peer)
        cluster.connect(1, peer)
    for lengths in ([9, 8], [8, 8]):
        cluster[1].propose(b"a")
        cluster[1].turn()
        assert [len(cluster.sent(1, peer, messages.APPEND)[-1]) for peer in (2, 3)] == lengths
        cluster.run()


def test_a_history_follows_truncations_and_outlasts_a_restart():
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    cluster[2].log.append(3, 2, bytes([NOOP_KIND]) + encode_history([TermStart(2, 3, 1, 7)]))
    assert [each.term for each in cluster[2].group.history] == [1, 2]
    cluster[2].log.truncate_from(3)
    cluster[2].sync()
    before = cluster[2].group.history
    restart_on(cluster[2], cluster[2].storage, renewed=0)
    assert cluster[2].group.history == before == cluster[1].group.history


def test_only_the_latest_terms_are_kept():
    log = Cluster()[1].log
    for term in range(1, TERMS_KEPT + 10):
        start = TermStart(term, log.last_index + 1, log.last_term, term)
        log.append(start.first, term, bytes([NOOP_KIND]) + encode_history([start]))
    terms = [each.term for each in decode_history(b"".join(log.term_starts.values()))]
    assert terms == list(range(10, TERMS_KEPT + 10))


@pytest.mark.parametrize(
    "rest", [[[], b"x" * 31], [[], [1]], [[1, bytes([NOOP_KIND]) + b"x"]], [[], b"", b""]]
)
def test_malformed_ids_are_refused(rest):
    cluster = led_by_1(3)
    with pytest.raises(MalformedMessageError):
        cluster[2].group.step(1, [messages.APPEND, 0, 1, 9, 0, 2, 1, *rest])
