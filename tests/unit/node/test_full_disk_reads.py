"""Reads at a leader that cannot apply entries, because its disk is full."""

from cluster.primitives.kv.queries import GET
from flo.wire.status import Reason
from tests.unit.node.acceptance_kit import DONE, Teller, connected, isolate, leader_among, put, run


class Reader(Teller):
    def on_result(self, result):
        self.outcomes.append(result[0] or result[2])


def test_a_new_leader_refuses_reads_until_it_has_applied_the_acknowledged_writes():
    world = connected()
    old = leader_among(world, 1, 2, 3)
    followers = [node for node in world.nodes.values() if node is not old]
    others = tuple(node.node_id for node in followers)
    for node in followers:
        node.replica.backing.full = True
    put(old, b"key", b"old")
    run_until(world, world.node_ids, lambda: all(node.partition.disk_full for node in followers))
    written = put(old, b"key", b"new")
    run_until(world, world.node_ids, lambda: written.outcomes == [DONE])

    isolate(world, old.node_id)
    run_until(world, others, lambda: any(node.group.is_leader for node in followers))
    new = next(node for node in followers if node.group.is_leader)
    assert new.replica.applied_index < old.replica.applied_index
    assert get(world, others, new) == Reason.WRITES_STOPPED

    for node in followers:
        node.replica.backing.full = False
    assert get(world, others, leader_among(world, *others)) == b"new"


def get(world, nodes, leader):
    """The value of the key, or the reason of the refusal."""
    reader = Reader()
    leader.partition.read(GET, (b"ns", b"key"), reader)
    leader.turns.request(leader.partition)
    run_until(world, nodes, lambda: reader.outcomes)
    (outcome,) = reader.outcomes
    return outcome


def run_until(world, nodes, condition):
    for _ in range(1000):
        if condition():
            return
        run(world, nodes, 1)
    raise AssertionError("the condition was not reached in 1,000 rounds")
