"""Nodes that crash, meet in any order and change their release while a cluster is bootstrapped."""

from dataclasses import replace
from random import Random

import pytest

from cluster.control.topology import CONTROL
from cluster.levels import FIRST, NEWEST
from cluster.primitives.kv.bounds import DEFAULT_BYTES
from tests.simulation.node import WITH_MEMBERS
from tests.simulation.releases import NEXT, PRESENT
from tests.simulation.world import World
from tests.support.memory_files import Crash

STEP_S = 0.05
NEW = replace(WITH_MEMBERS, is_new_cluster=True)
LAYOUTS = {
    "single": ((1,), (1,)),
    "unreplicated": ((1,), (2,), (3,)),
    "three": ((1, 2, 3), (2, 3, 1)),
    "five": ((1, 2, 3), (3, 4, 5), (5, 1, 2)),
}


def world_of(layout, seed=0, setup=NEW):
    replicas = LAYOUTS[layout]
    return World(
        seed, max(map(max, replicas)), replicas=replicas, setup=setup, log_bytes_max=1 << 20
    )


def step(world):
    world.clock.now += STEP_S
    for node in world.nodes.values():
        if node.alive:
            node.tick()
            node.run_callbacks()
    for link in world.links:
        world.deliver(*link, 100)
        world.notice_losses(*link)
    world.check()


def run(world, seconds, until=lambda: False):
    """Connects all nodes that run."""
    for _ in range(round(seconds / STEP_S)):
        for pair in world.pairs:
            world.connect(*pair)
        step(world)
        if until():
            return


def restart_at_random(world, seed):
    rng = Random(seed)
    for _ in range(rng.randrange(5, 50)):
        node = rng.choice(world.node_ids)
        if not world.nodes[node].alive:
            world.restart(node)
        elif rng.random() < 0.3:
            world.crash(node, rng.choice(list(Crash)))
        if world.pairs:
            world.connect(*rng.choice(world.pairs))
        step(world)
    for node in world.node_ids:
        world.restart(node)


def restart_with(world, release, *nodes):
    for node in nodes:
        world.crash(node, Crash.SYNCED)
        world.change_release(node, release)
        world.restart(node)


def levels(world):
    return {
        node.replicas[number].level if number in node.replicas else FIRST
        for node in world.nodes.values()
        if node.alive
        for number in (*node.replicas, CONTROL)
    }


def assert_starts_at(world, level):
    run(world, 10, until=lambda: levels(world) == {level})
    assert levels(world) == {level}
    for node in world.nodes.values():
        for replica in node.replicas.values() if node.alive else ():
            assert replica._machine._context.bounds.default == DEFAULT_BYTES


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.extended(after=4)
def test_random_restarts_delay_neither_the_level_nor_its_defaults(layout, seed):
    world = world_of(layout, seed)
    restart_at_random(world, seed)
    assert_starts_at(world, NEWEST)


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("layout", ["unreplicated", "three", "five"])
def test_mixed_releases_start_at_the_older_level_and_their_upgrade_waits(layout, seed):
    world = world_of(layout, seed, replace(NEW, release=NEXT))
    world.crash(3, Crash.PROCESS)
    world.change_release(3, PRESENT)
    world.nodes[3].new_disk(generation=0)
    restart_at_random(world, seed)
    assert_starts_at(world, NEWEST)
    # After a power cut, leaders are elected before they have applied their level again.
    restart_with(world, NEXT, *world.node_ids)
    run(world, 4)
    assert levels(world) == {NEWEST}


def test_a_majority_is_enough_once_all_have_met():
    world = world_of("three")
    for pair in world.pairs:
        world.connect(*pair)
    world.crash(3, Crash.SYNCED)
    restart_with(world, PRESENT, 1, 2)
    assert_starts_at(world, NEWEST)


@pytest.mark.parametrize("lost", [(3,), (2, 3)])
@pytest.mark.parametrize("layout", ["unreplicated", "three"])
def test_replaced_disks_do_not_make_an_upgraded_cluster_new(layout, lost):
    world = world_of(layout)
    assert_starts_at(world, NEWEST)
    restart_with(world, NEXT, *world.node_ids)
    for node in lost:
        world.crash(node, Crash.SYNCED)
        world.replace_disk(node)
        world.restart(node)
    # For a while they reach no node that knew their former disks.
    world.parted = {pair for pair in world.pairs if pair != lost}
    run(world, 2)
    world.parted.clear()
    run(world, 4)
    assert max(node.directory.level for node in world.nodes.values()) == NEWEST


def test_requests_keep_their_newer_fields_before_the_replicas_have_their_level():
    """By this level, the router decides whether a run keeps its key and its headers."""
    world = world_of("three")
    assert {node.parts.describe.level() for node in world.nodes.values()} == {FIRST}
    for pair in world.pairs:
        world.connect(*pair)
    assert levels(world) == {FIRST}
    assert {node.parts.describe.level() for node in world.nodes.values()} == {NEWEST}
