"""A replica that lost its disk returns with another id, which counts only once a configuration
names it."""

from dataclasses import replace

import pytest

from cluster.raft import messages
from cluster.raft.types import GroupConfig, NodeId, Role
from tests.unit.raft.kit import Cluster, Member, Message, default_config, led_by_1, numbered


def lost_and_back(cluster: Cluster, node: NodeId, among: tuple[NodeId, ...] = ()) -> Member:
    """`node` comes back empty, connected to `among` (all others by default)."""
    member = cluster[node]
    member.lose_disk()
    for other in among or cluster.ids:
        if other != node:
            cluster.connect(min(node, other), max(node, other))
    return member


def take_back(leader: Member, node: NodeId, among: tuple[NodeId, ...]) -> None:
    """Removes the lost replica of `node`, and then promotes the new one."""
    others = [each for each in leader.group.members.voters if each != node]
    for voters, learners in ((others, [node]), ([*others, node], [])):
        leader.reconfigure(voters, learners)
        leader.cluster.run(among, ticking=[leader.node_id])


def test_row_36_new_replica_commits_nothing_and_confirms_nothing() -> None:
    cluster = Cluster(
        config=lambda n, ids: GroupConfig(0, n, ids, message_bytes=80, window_bytes=200)
    )
    leader = cluster.elect(1)
    cluster.run()
    new = lost_and_back(cluster, 3, among=(1,))
    cluster.run(ticking=[1])
    cluster.isolate(2)
    leader.propose(*numbered(50, "some payload "))
    leader.group.read(1)
    cluster.run((1, 3), ticking=[3])
    assert new.log.last_index == leader.log.last_index, "far more than one window"
    assert cluster.counts[3, 1, messages.PROBE_REPLY]
    assert (leader.applied, leader.confirmed) == ([], [])
    cluster.connect(1, 2)
    cluster.run((1, 2), ticking=[1])
    assert (len(leader.applied), len(leader.confirmed)) == (50, 1)


def test_new_replica_neither_takes_over_nor_campaigns() -> None:
    cluster = led_by_1()
    new = lost_and_back(cluster, 3)
    cluster.run()
    term = new.group.term
    assert new.group.leader == 1
    assert not cluster[1].group.transfer_leadership(3)
    new.group.step(1, [messages.TIMEOUT_NOW, 0, term])
    cluster.disconnect(1, 3)
    cluster.run((3,), rounds=200)
    assert (new.group.role, new.group.term) == (Role.FOLLOWER, term)
    assert not cluster.counts[3, 2, messages.PREVOTE] + cluster.counts[3, 2, messages.VOTE]


def test_new_replica_counts_once_it_is_named() -> None:
    cluster = led_by_1(3, b"a")
    new = lost_and_back(cluster, 3)
    cluster.run()
    assert not new.group.is_named
    take_back(cluster[1], 3, cluster.ids)
    assert new.group.is_named
    cluster.isolate(2)
    cluster[1].propose(b"b")
    cluster.run((1, 3))
    assert cluster[1].applied == [b"a", b"b"]
    cluster[1].crash()
    cluster.connect(2, 3)
    cluster.elect(3, among=(2, 3))
    assert new.applied == [b"a", b"b"]


def test_late_acknowledgement_of_the_former_replica_is_not_one_of_its_successor() -> None:
    cluster = led_by_1()
    leader = cluster[1]
    lost_and_back(cluster, 3)
    take_back(leader, 3, cluster.ids)
    cluster.isolate(2)
    (position,) = leader.propose(b"value")
    leader.turn()
    late: Message = [messages.APPEND_REPLY, 0, position.term, 1, position.index + 1, False, True, 0]
    leader.group.step(3, late)
    leader.turn()
    assert leader.applied == []
    cluster.run((1, 3))
    assert leader.applied == [b"value"]


def test_vote_for_the_former_replica_does_not_elect_its_successor() -> None:
    cluster = led_by_1()
    new = lost_and_back(cluster, 3)
    take_back(cluster[1], 3, cluster.ids)
    new.group.step(1, [messages.TIMEOUT_NOW, 0, new.group.term])
    new.turn()
    new.group.step(2, [messages.VOTE_REPLY, 0, new.group.term])
    assert not new.group.is_leader
    new.group.step(2, [messages.VOTE_REPLY, 0, new.group.term, new.replica.number, 0])
    assert new.group.is_leader


# Rather unavailable than wrong


@pytest.mark.parametrize("leader_is_left", [True, False])
def test_with_a_further_replica_down_nothing_is_committed_and_nobody_elected(
    leader_is_left: bool,
) -> None:
    cluster = led_by_1(3, b"acknowledged")
    left, down = (1, 2) if leader_is_left else (2, 1)
    cluster[down].crash()
    learner = lost_and_back(cluster, 3, among=(left,))
    committed = cluster[left].group.commit_index
    if leader_is_left:
        cluster[1].propose(b"not to be acknowledged")
    cluster.run((left, 3), rounds=500)
    assert cluster.leaders == []
    assert cluster[left].group.commit_index == committed
    assert cluster[left].applied == [b"acknowledged"]
    cluster.settle()
    assert b"acknowledged" in learner.payloads()


def test_loss_of_one_of_two_voters_stops_the_group_and_loses_nothing() -> None:
    """The entry that takes the vote from 3 is in force at once, and 2 never acknowledges it."""
    cluster = led_by_1(3, b"acknowledged")
    cluster[1].reconfigure([1, 2], [3])
    lost_and_back(cluster, 2)
    cluster[1].propose(b"not to be acknowledged")
    cluster.run(rounds=500)
    assert cluster.leaders == []
    assert cluster[1].applied == cluster[3].applied == [b"acknowledged"]


def test_replica_that_lacks_what_the_lost_one_had_acknowledged_is_not_made_leader() -> None:
    """Entry on 1 and 3; 3 loses its disk, 1 is unreachable: 2 and the new 3 must not continue
    without it."""
    cluster = led_by_1(3)
    cluster.isolate(2)
    cluster[1].propose(b"acknowledged")
    cluster.run((1, 3))
    assert cluster[1].applied == [b"acknowledged"]
    cluster.isolate(1)
    lost_and_back(cluster, 3, among=(2,))
    cluster.run((2, 3), rounds=500)
    assert cluster.leaders in ([], [1]), "1 may still believe to lead"
    assert b"acknowledged" not in cluster[2].payloads()
    cluster.settle()
    assert cluster[3].payloads() == [b"acknowledged"]


def test_leader_from_before_the_loss_does_not_go_on_with_the_new_replica() -> None:
    """3 had helped another leader to commit: the old one must not count on what 3 has become."""
    cluster = Cluster(config=lambda n, ids: replace(default_config(n, ids), leader_fallback_s=99))
    cluster.elect(2)
    cluster.run()
    cluster.isolate(2)
    cluster.elect(1, among=(1, 3))
    cluster[1].propose(b"acknowledged")
    cluster.run((1, 3))
    assert cluster[1].applied == [b"acknowledged"]
    cluster.isolate(1)
    lost_and_back(cluster, 3, among=(2,))
    assert cluster[2].group.is_leader, "as far as it knows"
    cluster[2].propose(b"instead")
    cluster.run((2, 3), rounds=200)
    assert cluster[2].applied == []
    assert cluster[2].group.commit_index < cluster[1].group.commit_index
    cluster.settle()
    for member in cluster.members.values():
        assert member.payloads() == [b"acknowledged"]


def test_vote_given_before_the_loss_elects_nobody_against_what_is_acknowledged_after() -> None:
    """Five replicas. 5 collects votes in a later term, and has one of the lost 1; 3 votes late.

    If the new 1 took the place of the lost one at once, what 2, 4 and 1 acknowledge would be undone
    by 5, 1 (from before) and 3. But its way there needs 3, whose log is then too long for 5.
    """
    cluster = Cluster(
        5, config=lambda n, ids: replace(default_config(n, ids), leader_fallback_s=99)
    )
    leader = cluster.elect(2)
    cluster.run()
    late_vote_request = _campaign_twice_heard_by_1_alone(cluster)
    lost_and_back(cluster, 1, among=(2, 3, 4))
    take_back(leader, 1, (1, 2, 3, 4))
    cluster.isolate(3)
    leader.propose(b"value")
    cluster.run((1, 2, 4), ticking=[2])
    assert leader.applied == [b"value"]
    cluster.connect(3, 5)
    cluster[3].group.step(5, late_vote_request)
    cluster.run((3, 5), rounds=5, ticking=())
    assert not cluster[5].group.is_leader
    cluster.settle()
    assert cluster[5].payloads() == [b"value"]


def _campaign_twice_heard_by_1_alone(cluster: Cluster) -> Message:
    """5 is granted pre-votes; of its vote requests only the one to 1 in the second term arrives.

    Returns that request: it is still on its way to the others.
    """
    candidate = cluster[5]
    for other in (2, 3, 4):
        cluster.disconnect(other, 5)
    _campaign_heard_by_nobody(cluster)
    request = _campaign_heard_by_nobody(cluster)
    cluster[1].group.step(5, request)
    cluster[1].turn()
    cluster.deliver(1, 5)
    assert candidate.group.role is Role.CANDIDATE
    return request


def _campaign_heard_by_nobody(cluster: Cluster) -> Message:
    candidate = cluster[5]
    while not cluster.sent(5, 1, messages.PREVOTE):
        cluster.clock.now += 0.02
        candidate.tick()
        candidate.turn()
    round_number = cluster.sent(5, 1, messages.PREVOTE)[-1][5]
    term = candidate.group.term
    for voter in (3, 4):
        grant: Message = [messages.PREVOTE_REPLY, 0, term, round_number, True]
        candidate.group.step(voter, grant)
    candidate.turn()
    (request,) = cluster.sent(5, 1, messages.VOTE)
    cluster.links[5, 1].clear()
    return request
