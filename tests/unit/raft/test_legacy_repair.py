"""The leader's side of the repair of a node that runs a release before 0.12.0."""

from cluster.raft import messages
from tests.unit.raft.kit import Cluster, Message, led_by_1

ARRIVAL = 7


def targets(cluster: Cluster, node: int, arrival: int = ARRIVAL) -> list[Message]:
    """What `node` answers to the request of node 3."""
    cluster.links[node, 3].clear()
    cluster[node].group.step(3, [messages.LEARN, 0, arrival])
    cluster[node].turn()
    return cluster.sent(node, 3, messages.LEARN_TARGET)


def progress(term: int, next_index: int) -> Message:
    return [messages.APPEND_PROGRESS, 0, term, 1, next_index, False, True, 0]


def test_progress_commits_nothing() -> None:
    leader = led_by_1()[1]
    (position,) = leader.propose(b"value")
    leader.turn()
    leader.group.step(3, progress(position.term, position.index + 1))
    leader.turn()
    assert (leader.applied, leader.acknowledged_by(3)) == ([], 0)


def test_target_comes_from_a_later_leader_that_all_have_answered() -> None:
    cluster = led_by_1()
    cluster[1].group.step(3, progress(cluster[1].group.term, 1))
    assert not targets(cluster, 1) + targets(cluster, 2)
    cluster.run((1, 2), ticking=[1])
    assert cluster.leaders == [2], "the leader from before the arrival hands over"
    assert not targets(cluster, 2), "node 3 has not answered it"
    term, end = cluster[2].group.term, cluster[2].log.last_index
    cluster[2].group.step(3, progress(term, 2))
    assert targets(cluster, 2) == [[messages.LEARN_TARGET, 0, term, ARRIVAL, end]]
    assert not targets(cluster, 1), "it does not lead"
    assert not targets(cluster, 2, ARRIVAL + 1), "another start needs another election"
