"""Faults that are aimed at a leader which has just appended a change of voters, and sent nothing.

Each is a generator that takes a step of the run at every `yield`.
"""

from collections.abc import Collection, Iterator
from random import Random
from typing import NamedTuple

from cluster.raft.configuration import Configuration
from tests.simulation.member_world import MemberWorld
from tests.support.memory_files import Crash


class Move(NamedTuple):
    leader: int
    partition: int
    before: Configuration
    after: Configuration


def _nodes(configuration: Configuration) -> set[int]:
    return {each.node for each in configuration.voters}


def _part(world: MemberWorld, side: Collection[int], *, is_noticed: bool = True) -> None:
    """Replaces the present division of the network."""
    world.parted.clear()
    for a, b in world.pairs:
        if (a in side) == (b in side):
            world.connect(a, b)
        elif is_noticed:
            world.parted.add((a, b))
            world.disconnect(a, b)
            world.links[a, b].leftovers.clear()
            world.links[b, a].leftovers.clear()
        else:
            world.parted.add((a, b))
            world.links[a, b].cut = world.links[b, a].cut = True


def reunite(world: MemberWorld) -> None:
    """Ends a division; connections that lose everything time out."""
    world.parted.clear()
    for a, b in world.pairs:
        if world.links[a, b].cut and world.links[b, a].cut:
            world.disconnect(a, b)


def _keep(world: MemberWorld, steps: int) -> Iterator[None]:
    """Keeps the division for so many steps, whatever else happens."""
    parted = set(world.parted)
    for _ in range(steps):
        world.parted |= parted
        yield


def _leader(world: MemberWorld, number: int, among: Collection[int]) -> int:
    for at, node in world.nodes.items():
        partition = node.partitions.get(number) if node.alive and at in among else None
        if partition is not None and partition.group.is_leader:
            return at
    return 0


def crash(world: MemberWorld, move: Move, rng: Random) -> Iterator[None]:
    """The entry reaches some of the replicas."""
    yield from _keep(world, rng.randrange(4))
    if move.leader in world.nodes and world.nodes[move.leader].alive:
        world.crash(move.leader, rng.choice(list(Crash)))


def cut_off(world: MemberWorld, move: Move, rng: Random) -> Iterator[None]:
    """The leader continues alone, or with the replica that comes or goes."""
    changed = _nodes(move.before) ^ _nodes(move.after)
    _part(world, {move.leader, *rng.choice(((), changed))}, is_noticed=False)
    yield from _keep(world, 120)


def rival_change(world: MemberWorld, move: Move, rng: Random) -> Iterator[None]:
    """A second leader, which one voter has elected but never hears, may make another change. Then
    that voter meets the first leader."""
    old, new = _nodes(move.before), _nodes(move.after)
    side, second = {move.leader, *(new - old)}, 0
    _part(world, side)
    for _ in _keep(world, 100):
        yield
        if second := _leader(world, move.partition, old - side):
            break
    voters = sorted((old & new) - side - {second})
    if second and voters:
        side.add(rng.choice(voters))
        _part(world, side)
        world.faults["two leaders with rival changes"] += len(old) == 4
        yield from _keep(world, 150)


def lost_witness(world: MemberWorld, move: Move, rng: Random) -> Iterator[None]:
    """A bare majority commits. One of them loses its disk, and meets only those that lag."""
    yield from _keep(world, 30)
    voters = sorted(_nodes(world.roll.newest(move.partition)))
    leader = _leader(world, move.partition, voters)
    if not leader or len(voters) < 3:
        return
    witnesses = rng.sample([each for each in voters if each != leader], len(voters) // 2)
    _part(world, {leader, *witnesses})
    yield from _keep(world, 40)
    node = world.nodes.get(witnesses[0])
    if node is not None and world.crash_for_good(node, Crash.PROCESS):
        world.replace_disk(node.node_id)
        world.restart(node.node_id)
        world.faults["witness lost"] += 1
        _part(world, {leader, *witnesses[1:]})
        yield from _keep(world, 150)


def lost_leader(world: MemberWorld, move: Move, rng: Random) -> Iterator[None]:
    """Only the replica that comes or goes gets the entry, and the leader loses its disk."""
    _part(world, {move.leader, *(_nodes(move.before) ^ _nodes(move.after))})
    yield from _keep(world, 8)
    node = world.nodes.get(move.leader)
    if node is not None and world.crash_for_good(node, Crash.PROCESS):
        world.replace_disk(node.node_id)
        world.faults["leader lost with its change"] += 1


AIMS = (crash, cut_off, rival_change, lost_witness, lost_leader)
