"""How many failures a partition tolerates."""

import pytest

from tests.unit.node.acceptance_kit import DONE, connected, isolate, leader_among, put, run


@pytest.mark.parametrize(("size", "tolerated"), [(3, 1), (5, 2)])
def test_a_bare_majority_acknowledges_writes_and_one_replica_fewer_does_not(size, tolerated):
    world = connected(size)
    remaining = list(world.node_ids)
    for _ in range(tolerated):
        lost = leader_among(world, *remaining).node_id
        isolate(world, lost)
        remaining.remove(lost)
    leader = leader_among(world, *remaining)
    written = put(leader, b"key")
    run(world, world.node_ids)
    assert written.outcomes == [DONE]

    isolate(world, next(each for each in remaining if each != leader.node_id))
    written = put(leader, b"key")
    run(world, world.node_ids, 300)
    assert DONE not in written.outcomes
    assert not any(node.group.is_leader for node in world.nodes.values())
