"""A follower keeps up with applying."""

from cluster.primitives.kv.layouts import PUT
from tests.simulation.world import World
from tests.unit.node.compaction_kit import Nobody, leader_of, run


def test_a_follower_applies_its_whole_backlog_after_one_tick():
    world = World(3, 3, log_bytes_max=100_000)
    for pair in world.pairs:
        world.connect(*pair)
    run(world)
    leader = world.nodes[leader_of(world)]
    follower = next(node for node in world.nodes.values() if node is not leader)

    def work_without_ticks():
        for _ in range(20):
            for node in world.nodes.values():
                node.run_callbacks()
            for a, b in world.links:
                world.deliver(a, b, 1000)

    for _ in range(10):
        command = (PUT, 0, 0, 0, b"ns", b"key", b"x" * 200, 0, 0, None)
        leader.partition.submit(command, 200, Nobody())
        leader.turns.request(leader.partition)
        work_without_ticks()
    assert follower.group.commit_index - follower.group.applied_index > 5, "several turns of work"
    assert len(follower.log._entries._tail) > 2, "more than `tail_bytes` wait in memory"
    follower.tick()
    work_without_ticks()
    assert follower.group.applied_index == follower.group.commit_index
    assert len(follower.log._entries._tail) == 1
