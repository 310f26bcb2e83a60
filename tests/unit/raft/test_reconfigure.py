"""Configuration entries: the rules for appending one, and what follows from it."""

import pytest

from cluster.raft import messages
from cluster.raft.configuration import ReplicaId
from cluster.raft.messages import MalformedMessageError
from cluster.raft.steps import ReconfigurationStep
from cluster.raft.types import NodeId, NotNowError
from tests.unit.raft.kit import Cluster, Member, Message, led_by_1


def just_elected(cluster: Cluster, node: NodeId, among: tuple[NodeId, ...]) -> Member:
    """`node` leads, and has sent nothing yet."""
    for _ in range(400):
        cluster.run(among, rounds=1, ticking=[node])
        if cluster[node].group.is_leader:
            return cluster[node]
    raise AssertionError(f"node {node} does not get elected")


def refused(leader: Member, step: ReconfigurationStep) -> bool:
    end = leader.log.last_index
    with pytest.raises(NotNowError):
        leader.group.reconfigure(step, 0)
    return leader.log.last_index == end


def founders(*nodes: NodeId) -> tuple[ReplicaId, ...]:
    return tuple(ReplicaId(node, 0) for node in nodes)


# The four rules


def test_new_leader_first_commits_an_entry_of_its_term() -> None:
    """1 has added 5, which only 5 knows. If 2 removed 1 at once, 2 and 3 would commit alone, and
    1, 4 and 5 would undo that."""
    cluster = led_by_1(5, founders=4)
    for other in (2, 3, 4):
        cluster.disconnect(1, other)
    cluster[1].reconfigure((1, 2, 3, 4, 5))
    cluster.run((1, 5), ticking=[1])
    assert cluster[5].group.members.is_voter
    second = just_elected(cluster, 2, (2, 3, 4))
    cluster.run((2, 3), ticking=())
    assert refused(second, ReconfigurationStep(founders(2, 3, 4), ()))
    cluster.run((2, 3, 4), ticking=())
    second.reconfigure((2, 3, 4))


def test_row_07_configuration_waits_until_the_last_one_is_committed() -> None:
    cluster = led_by_1(5)
    cluster[1].reconfigure((1, 2, 3, 4))
    cluster.run((1, 2), ticking=())
    assert refused(cluster[1], ReconfigurationStep(founders(1, 2, 3), ()))
    cluster.run()
    cluster[1].reconfigure((1, 2, 3))


@pytest.mark.parametrize(
    "voters",
    [
        pytest.param(founders(1), id="two go"),
        pytest.param(founders(1, 2, 3, 4, 5), id="two come"),
        pytest.param((*founders(1, 2), ReplicaId(3, 1)), id="one is exchanged"),
        pytest.param((*founders(1, 2, 3), ReplicaId(3, 1)), id="a node votes twice"),
        pytest.param(founders(2, 3), id="the leader goes"),
    ],
)
def test_one_voter_comes_or_goes_and_the_leader_stays(voters: tuple[ReplicaId, ...]) -> None:
    assert refused(led_by_1()[1], ReconfigurationStep(voters, ()))


def test_only_a_leader_that_is_not_handing_over_reconfigures() -> None:
    cluster = led_by_1()
    assert refused(cluster[2], ReconfigurationStep(founders(1, 2), ()))
    cluster[1].group.transfer_leadership(2)
    assert refused(cluster[1], ReconfigurationStep(founders(1, 2), ()))


# Counting


def test_row_09_learner_counts_only_after_its_promotion() -> None:
    cluster = led_by_1(4, founders=3)
    leader = cluster[1]
    leader.reconfigure((1, 2, 3), [4])
    cluster.run()
    leader.propose(b"a")
    cluster.run((1, 4), rounds=5)
    assert (cluster[4].payloads(), leader.applied) == ([b"a"], [])
    leader.reconfigure((1, 2, 3, 4))
    leader.propose(b"b")
    cluster.run((1, 2), rounds=5)
    assert leader.applied == [b"a"], "the new majority holds at once"
    cluster.run((1, 2, 4), rounds=5)
    assert leader.applied == [b"a", b"b"]


def test_read_is_not_confirmed_by_a_voter_that_has_left_since() -> None:
    cluster = led_by_1()
    leader = cluster[1]
    leader.group.read(1)
    leader.turn()
    cluster.deliver(1, 3)
    cluster[3].turn()
    cluster.deliver(3, 1)
    leader.reconfigure((1, 2), [3])
    cluster.run((1, 3), rounds=5)
    assert leader.confirmed == []
    cluster.run(rounds=5)
    assert len(leader.confirmed) == 1


def test_leader_that_hears_only_learners_steps_down() -> None:
    cluster = led_by_1()
    cluster[1].reconfigure((1, 2), [3])
    cluster.run()
    cluster.run((1, 3), rounds=100)
    assert cluster.leaders == []


# Logs


def test_truncated_configuration_is_no_longer_in_force() -> None:
    cluster = led_by_1()
    cluster.isolate(1)
    cluster[1].reconfigure((1, 2))
    cluster[1].turn()
    cluster.elect(2, among=(2, 3))
    cluster.settle()
    assert cluster[1].group.members.voters == (1, 2, 3)
    cluster[1].crash()
    cluster[1].start()
    assert cluster[1].group.members.voters == (1, 2, 3)


@pytest.mark.parametrize("is_compacted", [False, True])
def test_row_08_configuration_holds_after_a_restart(is_compacted: bool) -> None:
    cluster = led_by_1(4, founders=3)
    cluster[1].reconfigure((1, 2, 3, 4))
    cluster.run()
    for member in cluster.members.values():
        if is_compacted:
            member.log.compact(member.log.last_index)
            member.sync()
        member.crash()
        member.start()
        assert member.group.members.voters == (1, 2, 3, 4)
    cluster.connect_all()
    cluster.elect(4)


def test_configuration_that_does_not_fit_its_entry_is_malformed() -> None:
    cluster = led_by_1()
    cluster[1].reconfigure((1, 2))
    (entry,) = cluster[1].log.configurations
    for previous, data in ((entry.index, entry.data), (entry.index - 1, entry.data[:-1])):
        term = entry.term
        append: Message = [messages.APPEND, 0, term, 1, 0, previous, term, [term, data]]
        with pytest.raises(MalformedMessageError, match="configuration"):
            cluster[2].group.step(1, append)


# Replicas without a vote do not block elections


def test_leader_of_two_is_elected_again_after_it_lost_the_demotion_of_the_other() -> None:
    cluster = led_by_1(2)
    cluster[1].reconfigure([1], [2])
    cluster[1].before_sync()
    cluster.deliver(1, 2)
    cluster[2].turn()
    cluster[1].crash()
    cluster.settle()


def test_voter_that_was_being_demoted_helps_to_replace_a_dead_leader() -> None:
    cluster = led_by_1(4)
    cluster[1].reconfigure((1, 2, 3), [4])
    cluster.run((1, 4), rounds=3, ticking=())
    cluster[1].crash()
    cluster.run(rounds=200)
    assert cluster.leaders


def test_learner_helps_a_candidate_that_has_promoted_it_if_the_next_leader_dies() -> None:
    cluster = led_by_1(4, founders=3)
    cluster[1].reconfigure((1, 2, 3), [4])
    cluster.run()
    cluster.isolate(1)
    cluster[1].reconfigure((1, 2, 3, 4))
    cluster[1].turn()
    just_elected(cluster, 2, (2, 3))
    cluster.run((2, 4), ticking=[2])
    cluster[2].crash()
    cluster[1].crash()
    cluster[1].start()
    for other in (3, 4):
        cluster.connect(1, other)
    cluster.run(rounds=200)
    assert cluster.leaders
