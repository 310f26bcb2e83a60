"""Pre-vote, fast failover and the election timers."""

from random import Random

import pytest

from cluster.raft import messages
from cluster.raft.election import Election
from cluster.raft.heartbeats import NodeHeartbeats
from cluster.raft.types import GroupConfig, Role
from tests.unit.raft.kit import Cluster, Message, founding_members


def ask(cluster: Cluster, voter: int, candidate: int, *, behind: int = 0) -> Message:
    """The response to a pre-vote request."""
    member = cluster[voter]
    end = member.log.last_index - behind
    member.group.step(
        candidate,
        [messages.PREVOTE, 0, member.group.term + 1, end, member.log.last_term, 77],
    )
    member.turn()
    (reply,) = cluster.sent(voter, candidate, messages.PREVOTE_REPLY)
    cluster.links[voter, candidate].remove(reply)
    assert reply[2:4] == [member.group.term, 77]
    return reply


def test_prevote_is_refused_while_a_leader_is_heard() -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    assert ask(cluster, 2, 3)[4] is False
    assert ask(cluster, 1, 3)[4] is False, "by the leader itself, too"


def test_prevote_is_granted_when_the_leader_was_not_heard_for_the_minimum_timeout() -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    cluster.clock.now += cluster[2].config.election_min_s
    assert ask(cluster, 2, 3)[4] is True


def test_prevote_is_granted_when_the_leaders_connection_is_gone() -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    cluster.disconnect(1, 2)
    assert ask(cluster, 2, 3)[4] is True


def test_prevote_is_refused_to_a_shorter_log() -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    cluster.disconnect(1, 2)
    assert ask(cluster, 2, 3, behind=1)[4] is False


def test_prevote_promises_nothing() -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    cluster.disconnect(1, 2)
    before = cluster[2].log.hard_state
    assert ask(cluster, 2, 3)[4] is True
    assert cluster[2].log.hard_state == before


def test_refusal_of_a_higher_term_is_believed() -> None:
    cluster = Cluster()
    member = cluster[1]
    member.group.step(2, [messages.PREVOTE_REPLY, 0, 9, 1, False])
    assert member.group.term == 9
    assert member.group.role is Role.FOLLOWER


def ask_in_vain(cluster: Cluster, rounds: int) -> list[object]:
    """The numbers of all rounds that node 1 has begun."""
    for _ in range(rounds):
        cluster.clock.now += 2
        cluster[1].tick()
        cluster[1].turn()
    return [message[5] for message in cluster.sent(1, 2, messages.PREVOTE)]


def test_late_grant_counts_unless_it_is_many_rounds_old() -> None:
    cluster = Cluster()
    rounds, group = ask_in_vain(cluster, 30), cluster[1].group
    group.step(2, [messages.PREVOTE_REPLY, 0, 0, rounds[0], True])
    assert group.term == 0
    group.step(2, [messages.PREVOTE_REPLY, 0, 0, rounds[-10], True])
    assert group.role is Role.CANDIDATE


def test_refusal_takes_back_an_earlier_grant() -> None:
    cluster = Cluster(5)
    (first, second), group = ask_in_vain(cluster, 2), cluster[1].group
    for peer, number, granted in ((2, first, True), (2, second, False), (3, second, True)):
        group.step(peer, [messages.PREVOTE_REPLY, 0, 0, number, granted])
    assert group.term == 0
    group.step(4, [messages.PREVOTE_REPLY, 0, 0, first, True])
    assert group.role is Role.CANDIDATE


def test_grant_for_an_earlier_term_does_not_count() -> None:
    cluster = Cluster()
    (first,), group = ask_in_vain(cluster, 1), cluster[1].group
    group.step(3, [messages.TERM, 0, 4])
    group.step(2, [messages.PREVOTE_REPLY, 0, 0, first, True])
    cluster[1].turn()
    ask_in_vain(cluster, 1)
    group.step(2, [messages.PREVOTE_REPLY, 0, 0, first, True])
    assert (group.term, group.role) == (4, Role.FOLLOWER)


def test_prevote_is_refused_while_a_vote_may_still_make_a_leader() -> None:
    cluster = Cluster()
    cluster[2].group.step(1, [messages.VOTE, 0, 1, 1, 0, 0])
    assert ask(cluster, 2, 3)[4] is False
    assert ask(cluster, 2, 1)[4] is True, "its candidate has given up"
    cluster.disconnect(1, 2)
    assert ask(cluster, 2, 3)[4] is True


def test_each_failed_election_doubles_the_timeout_until_a_leader_is_heard() -> None:
    config = GroupConfig(0, 1, (1, 2, 3))
    election = Election(config, founding_members(), Random(1), NodeHeartbeats())
    election.restart_deadline(-10.0)
    for backoff in (1, 2, 4, 8, 8):
        election.voted(0.0, 1)
        assert not election.is_due(0.99 * backoff * config.election_min_s)
        assert election.is_due(backoff * config.election_max_s)
    election.note_leader_contact(-10.0)
    election.voted(0.0, 1)
    assert election.is_due(config.election_max_s)


def test_grants_are_void_once_a_leader_is_heard() -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    follower = cluster[2]
    cluster.clock.now += 2
    follower.tick()
    follower.turn()
    (ask_message,) = cluster.sent(2, 3, messages.PREVOTE)
    end, term = follower.log.last_index, follower.group.term
    follower.group.step(1, [messages.APPEND, 0, term, 99, end, end, term, []])
    follower.group.step(3, [messages.PREVOTE_REPLY, 0, term, ask_message[5], True])
    assert follower.group.role is Role.FOLLOWER
    assert follower.group.leader == 1


@pytest.mark.parametrize("size", [3, 5])
def test_first_of_the_remaining_replicas_leads_within_a_fifth_of_a_second(size: int) -> None:
    cluster = Cluster(size)
    cluster.elect(1)
    cluster.run()
    broken_at = cluster.clock.now
    cluster[1].crash()
    while not cluster.leaders:
        cluster.run(rounds=1, step_s=0.005)
    assert cluster.leaders == [2]
    assert cluster.clock.now - broken_at < 0.2


def test_next_rank_leads_when_the_first_cannot() -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    cluster.isolate(1)
    broken_at = cluster.clock.now
    while cluster.leaders != [1, 3]:
        cluster.run((2, 3), rounds=1, step_s=0.005, ticking=[3])
    assert cluster.clock.now - broken_at < 0.2


def test_followers_whose_prevotes_cross_do_not_split_the_vote() -> None:
    cluster = Cluster()
    term = cluster.elect(1).group.term
    cluster.run()
    cluster.isolate(1)
    cluster.run((2, 3), rounds=1, step_s=0.06)
    cluster.run((2, 3), rounds=8, step_s=0.0)
    assert (cluster.leaders, cluster[2].group.term) == ([1, 2], term + 1)


def test_a_replica_gives_way_only_once_to_a_peer_that_does_not_stand() -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    cluster.isolate(1)
    request = [messages.PREVOTE, 0, cluster[3].group.term + 1]
    request += [cluster[3].log.last_index, cluster[3].log.last_term, 77]
    until = cluster.clock.now + 2 * cluster[3].config.election_min_s
    while cluster[3].group.role is not Role.LEADER:
        assert cluster.clock.now < until
        cluster.clock.now += 0.02
        cluster[3].tick()
        cluster[3].group.step(2, list(request))
        cluster.run((2, 3), rounds=3, step_s=0.0, ticking=[])


def test_first_replica_leads_a_new_cluster_without_waiting_for_a_timeout() -> None:
    cluster = Cluster()
    started_at = cluster.clock.now
    while not cluster.leaders:
        cluster.run(rounds=1, step_s=0.005)
    assert cluster.leaders == [1]
    assert cluster.clock.now - started_at < 0.1


def test_paused_replica_does_not_depose_the_leader_when_it_wakes() -> None:
    cluster = Cluster()
    leader = cluster.elect(1)
    cluster.run()
    term = leader.group.term
    for _ in range(100):
        cluster.run((1, 2), rounds=1, step_s=0.1)
    sleeper = cluster[3]
    sleeper.tick()  # before it reads anything
    sleeper.turn()
    cluster.run(rounds=50)
    assert cluster.leaders == [1]
    assert leader.group.term == term


def test_paused_leader_gives_way_when_it_wakes() -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.run()
    for _ in range(100):
        cluster.run((2, 3), rounds=1)
    (old, new) = cluster.leaders
    assert old == 1
    cluster[1].group.read(5)
    cluster.run(rounds=10)
    assert cluster.leaders == [new]
    assert cluster[1].confirmed == []


def test_one_broken_connection_deposes_nobody() -> None:
    cluster = Cluster()
    leader = cluster.elect(1)
    cluster.run()
    term = leader.group.term
    cluster.disconnect(1, 2)
    cluster.run(rounds=200)
    assert cluster.leaders == [1]
    assert leader.group.term == term
    cluster.connect(1, 2)
    leader.propose(b"value")
    cluster.run()
    assert cluster[2].applied == [b"value"]


def test_deadlines_are_random_within_their_limits() -> None:
    config = GroupConfig(0, 1, (1, 2, 3))
    election = Election(config, founding_members(), Random(1), NodeHeartbeats())
    deadlines: set[float] = set()
    for _ in range(200):
        election.restart_deadline(0.0)
        assert config.election_min_s <= election.deadline < config.election_max_s
        deadlines.add(election.deadline)
    assert len(deadlines) > 100


def test_refused_round_is_repeated_soon_and_then_less_often() -> None:
    config = GroupConfig(0, 1, (1, 2, 3))
    election = Election(config, founding_members(), Random(1), NodeHeartbeats())
    election.restart_deadline(0.0)
    low, high = config.prevote_retry_s
    for backoff in (1, 1, 2, 2, 4, 4, 4):
        election.start_round(10.0, 0)
        assert 10.0 + backoff * low <= election.deadline < 10.0 + backoff * high
