"""A partition that cannot commit or apply holds a bounded part of its node's log."""

from dataclasses import replace

import pytest

from cluster.primitives.kv.layouts import PUT
from cluster.state.errors import MapFull
from tests.simulation.lasting import USUAL
from tests.simulation.node import WAL
from tests.simulation.world import World
from tests.support.memory_files import Crash

LIMIT = 4 * WAL.segment_bytes


class Outcomes(list):
    """Implements `Waiter`."""

    def on_result(self, result):
        self.append(result[0])

    def on_not_leader(self, _leader):
        self.append("not leader")

    def on_unknown(self):
        self.append("unknown")


def run(world, rounds):
    for _ in range(rounds):
        world.clock.now += 0.02
        for node in world.nodes.values():
            if node.alive:
                node.tick()
                node.run_callbacks()
        for a, b in world.links:
            world.deliver(a, b, 1000)
        world.check()


def connect(world):
    for a, b in world.pairs:
        if world.nodes[a].alive and world.nodes[b].alive:
            world.connect(a, b)
    run(world, 150)


def started(seed, *replicas):
    setup = replace(USUAL, wal=WAL, is_new_cluster=True)
    world = World(
        seed, max(map(max, replicas)), log_bytes_max=LIMIT, replicas=replicas, setup=setup
    )
    for node in world.nodes.values():
        node.start()
    connect(world)
    return world


def put(world, number, rounds=8):
    partitions = [
        (each, each.partitions.get(number)) for each in world.nodes.values() if each.alive
    ]
    [(node, partition)] = [each for each in partitions if each[1] and each[1].group.is_leader]
    outcomes = Outcomes()
    value = world.rng.randbytes(400)
    partition.submit((PUT, 0, 0, 0, b"ns", b"key", value, 0, 0, None), 400, outcomes)
    node.turns.request(partition)
    run(world, rounds)
    return outcomes


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("mode", Crash)
def test_uncommitted_entries_survive_moves_and_crashes_while_the_others_take_writes(mode):
    world = started(1, (1, 2, 3), (4, 5, 1))
    node = world.nodes[1]
    assert node.group.is_leader
    for other in (2, 3):
        world.crash(other, mode)
    for _ in range(6):
        put(world, 0, rounds=1)
    run(world, 10)
    first, vote = node.group.commit_index + 1, node.log.hard_state[:2]
    tail = node.log.entries(first, node.log.last_index + 1)
    assert sum(len(each.data) for each in tail) > WAL.batch_bytes_max
    crashes = 0
    for _ in range(150):
        outcomes = put(world, 1, rounds=0)
        for _ in range(8):
            run(world, 1)
            if node.log.is_moving and crashes < 2:
                crashes += 1
                world.crash(1, mode)
                world.restart(1)
                connect(world)
        assert outcomes == [0]
        assert node.wal.bytes_in_use <= 3 * (LIMIT + node.log.nbytes)
        assert node.log.entries(first, node.log.durable_index + 1) == tail
        assert node.log.hard_state[:2] == vote
    assert crashes == 2
    world.restart(2)
    connect(world)
    assert world.nodes[2].group.applied_index > tail[-1].index


def test_a_follower_that_cannot_apply_stops_taking_entries():
    world = started(1, (1, 2, 3))
    node = world.nodes[3]
    applying = node.partition.applying
    applying._note_full(MapFull("for this test"))
    applying._again_at = float("inf")
    for _ in range(60):
        assert put(world, 0) == [0]
    assert 2 * LIMIT < node.log.nbytes < 3 * LIMIT
    applying._again_at = 0.0
    run(world, 300)
    assert node.group.applied_index == world.nodes[1].group.applied_index


def test_two_large_stalled_replicas_take_turns_and_an_idle_node_moves_nothing():
    world = started(1, (1, 2, 3), (2, 1, 3), (3, 1, 2))
    node = world.nodes[3]
    for number in (0, 1):
        applying = node.partitions[number].applying
        applying._note_full(MapFull("for this test"))
        applying._again_at = float("inf")
    for turn in range(90):
        put(world, turn % 2, 3)
    for _ in range(120):
        assert put(world, 2) == [0]
    run(world, 150)
    settled = node.wal.oldest_sequence, node.wal.bytes_in_use
    run(world, 150)
    assert (node.wal.oldest_sequence, node.wal.bytes_in_use) == settled
