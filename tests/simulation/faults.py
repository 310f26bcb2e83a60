"""All faults with their frequency, one row each."""

import errno
from collections.abc import Callable
from typing import NamedTuple

from cluster.partition.status import ReplicaStatus
from cluster.raft.types import NodeId
from cluster.upkeep.space import SpaceUsage
from tests.simulation.devices import RIGHT_OFFSET_MS, flip_bit
from tests.simulation.node import SimNode
from tests.simulation.releases import NEXT, PRESENT
from tests.simulation.world import World
from tests.support.memory_files import Crash, Operation

_NO_SPACE = "snapshot without space"
_DAMAGED = "snapshot piece damaged"
_LEAP_MS = 700_000
"""Longer than an idle session lives."""


class Fault(NamedTuple):
    """`weight` is the probability per step, in thousandths."""

    name: str
    weight: int
    inject: Callable[[World], None]
    is_mild: bool = False
    """It stops no work, so plans with runs need not make it rarer."""


def heal(world: World) -> None:
    """Ends all faults; every node runs and is connected."""
    for node in world.nodes.values():
        node.paused = False
        node.slow_disk = False
        for snapshots in node.all_snapshots.values():
            # Count only faults that took effect.
            world.faults[_NO_SPACE] -= snapshots.failures
            world.faults[_DAMAGED] -= snapshots.flips
            snapshots.failures = snapshots.flips = 0
        node.storage.heal()
    _space_returns(world)
    world.parted.clear()
    world.stop_failed()
    for node_id in world.node_ids * 2:  # Twice, since the first start may detect a damaged log.
        world.restart(node_id)
    for pair in world.pairs:
        world.disconnect(*pair)
        world.connect(*pair)
    for link in world.links.values():
        link.leftovers.clear()


def _node(world: World) -> SimNode:
    return world.nodes[world.rng.choice(world.node_ids)]


def victim(world: World) -> SimNode:
    """Chooses a leader half of the time, as most faults matter there."""
    leaders = [node for node in world.nodes.values() if node.leads]
    if leaders and world.rng.random() < 0.5:
        return world.rng.choice(leaders)
    return _node(world)


def _ends(world: World) -> tuple[NodeId, NodeId]:
    a, b = world.rng.choice(world.pairs)
    return (a, b) if world.rng.random() < 0.5 else (b, a)


# --- the network ---


def _disconnect(world: World) -> None:
    world.disconnect(*world.rng.choice(world.pairs))


def _one_end_disconnects(world: World) -> None:
    me, other = _ends(world)
    if world.links[me, other].up and world.nodes[me].runs:
        world.faults["one end disconnects"] += 1
        world.lose(me, other)


def _lose_one_way(world: World) -> None:
    link = world.links[_ends(world)]
    world.faults["one way lost"] += link.up and not link.cut
    link.cut = True


def _slow_link(world: World) -> None:
    link = world.links[_ends(world)]
    world.faults["slow link"] += link.up and not link.slow
    link.slow = True


def _repeat_message(world: World) -> None:
    world.duplicate(*_ends(world))


def _flip_bit_on_the_way(world: World) -> None:
    busy = [ends for ends, link in world.links.items() if link.queue]
    if busy:
        world.damage(*world.rng.choice(busy))


def _isolate(world: World) -> None:
    node_id = victim(world).node_id
    for pair in world.pairs:
        if node_id in pair:
            world.disconnect(*pair)


def _part(world: World) -> None:
    """Separates two sides. One side notices it, or both, or none."""
    side = set(world.rng.sample(world.node_ids, world.rng.randrange(1, len(world.node_ids))))
    heard = world.rng.choice(("at once", "later"))
    world.faults[f"parted, noticed {heard}"] += 1
    for a, b in world.pairs:
        if (a in side) != (b in side):
            world.parted.add((a, b))
            if heard == "at once":
                world.disconnect(a, b)
            else:
                world.links[a, b].cut = world.links[b, a].cut = True


def _rejoin(world: World) -> None:
    world.parted.clear()


def _reconnect_at_once(world: World) -> None:
    """Replaces all connections; messages in flight may arrive late, on the old ones."""
    for pair in world.pairs:
        if world.links[pair].up:
            world.disconnect(*pair)
            world.connect(*pair)


# --- processes and machines ---


def _crash(world: World) -> None:
    node = victim(world)
    if node.alive:
        world.crash(node.node_id, world.rng.choice(list(Crash)))


def _crash_and_restart(world: World) -> None:
    """Restarts so fast that the others still handle the node's earlier messages."""
    node = victim(world)
    if node.alive:
        world.crash(node.node_id, world.rng.choice(list(Crash)))
        world.restart(node.node_id)
        for pair in world.pairs:
            if node.node_id in pair:
                world.connect(*pair)


def _cut_power(world: World) -> None:
    """The power fails within a write, between it and its sync, just before, or during a start."""
    node = victim(world)
    node.storage.cut_power(after=world.rng.randrange(4))


def lose_disk(world: World) -> None:
    node = victim(world)
    if world.crash_for_good(node, Crash.PROCESS):
        world.replace_disk(node.node_id)


def _flip_bit_on_the_disk(world: World) -> None:
    """The machine is down, so the next start detects it."""
    node = victim(world)
    if world.crash_for_good(node, world.rng.choice(list(Crash))):
        node.damaged = flip_bit(node.storage, world.rng)
        world.faults["bit flip on the disk"] += node.damaged


def _pause(world: World) -> None:
    victim(world).paused = True
    world.faults["pause"] += 1


# --- clocks ---


def _wall_clock_jumps(world: World) -> None:
    _node(world).clock.wall_offset_ms += world.rng.randrange(-5000, 5000)
    world.faults["clock jump"] += 1


def _wall_clock_leaps(world: World) -> None:
    """The jump is long enough to expire sessions if this machine leads; after a jump back,
    timestamps stand still."""
    victim(world).clock.wall_offset_ms += world.rng.choice((-_LEAP_MS, _LEAP_MS))
    world.faults["clock leap"] += 1
    world.clock_leaps += 1


def _wall_clock_is_an_hour_off(world: World) -> None:
    hours = world.rng.choice((-1, 1, 1))
    victim(world).clock.wall_offset_ms = RIGHT_OFFSET_MS + hours * 3_600_000
    world.faults["clock an hour ahead" if hours > 0 else "clock an hour behind"] += 1
    world.clock_leaps += 1


def set_clocks_right(world: World) -> None:
    for node in world.nodes.values():
        node.clock.wall_offset_ms = RIGHT_OFFSET_MS
    world.clock_leaps += 1


def _everybody_sleeps(world: World) -> None:
    """All timers expire at once afterwards, so all nodes campaign."""
    world.clock.now += world.rng.uniform(0.5, 2.0)
    world.faults["everybody sleeps"] += 1


def _outage(world: World) -> None:
    """A partition has no majority for an hour."""
    node_ids = world.rng.choice(world.founding.replicas)
    for node_id in world.rng.sample(node_ids, len(node_ids) // 2 + 1):
        world.nodes[node_id].paused = True
    world.clock.now += 3_600
    world.faults["outage"] += 1
    world.clock_leaps += 1


# --- disks ---


def _change_disk_speed(world: World) -> None:
    node = victim(world)
    node.slow_disk = not node.slow_disk
    world.faults["slow disk"] += node.slow_disk


def _disk_fails(world: World) -> None:
    _node(world).storage.fail(world.rng.choice((Operation.WRITE, Operation.SYNC)))


def _disk_fills_up(world: World) -> None:
    _node(world).storage.space_bytes = 0


def _state_fills_up(world: World) -> None:
    for store in victim(world).stores.values():
        store.full = True


def _space_returns(world: World) -> None:
    for node in world.nodes.values():
        node.storage.space_bytes = None
        for store in node.stores.values():
            store.full = False
        if node.alive:
            for partition in node.partitions.values():
                world.faults["log full"] += partition.log_full
                world.faults["state full"] += partition.disk_full


def _snapshots_find_no_space(world: World) -> None:
    node = victim(world)
    count = world.rng.choice((1, 2))
    if node.all_snapshots:
        world.rng.choice(list(node.all_snapshots.values())).failures += count
        world.faults[_NO_SPACE] += count


def _snapshot_is_damaged(world: World) -> None:
    node = victim(world)
    if node.all_snapshots:
        world.rng.choice(list(node.all_snapshots.values())).flips += 1
        world.faults[_DAMAGED] += 1


def _checkpoint_finds_no_space(world: World) -> None:
    for store in victim(world).stores.values():
        store.checkpoints.errors = [OSError(errno.ENOSPC, "No space left on device")]


def _state_is_damaged(world: World) -> None:
    """Only where the other replicas can have a majority."""
    node = victim(world)
    for number, partition in node.partitions.items() if node.runs else ():
        replicas = [each.partitions.get(number) for each in world.nodes.values() if each.alive]
        if node.parts.is_replaceable(number) and all(each.serves for each in replicas if each):
            partition.transition(ReplicaStatus.AWAITING_COPY)


# --- the operator ---


def _compact(world: World) -> None:
    if (node := victim(world)).runs:
        reclaiming = node.parts.reclaiming
        space_of, reclaiming.space_of = reclaiming.space_of, lambda _: SpaceUsage(1 << 30)
        reclaiming.compact_all()
        reclaiming.space_of = space_of


def _hand_over(world: World) -> None:
    target = _node(world).node_id
    for node in world.nodes.values():
        if not node.alive:
            continue
        for partition in node.partitions.values():
            if partition.group.is_leader and partition.group.transfer_leadership(target):
                world.faults["hand-over"] += 1


def _change_release(world: World) -> None:
    """Upgrades or downgrades one node."""
    node = _node(world)
    if node.alive:
        world.crash(node.node_id, Crash.PROCESS)
    world.change_release(node.node_id, world.rng.choice((PRESENT, NEXT, NEXT, NEXT)))
    world.restart(node.node_id)


def finish_upgrade(world: World) -> None:
    """Installs the next release on every node; `heal` starts them."""
    for node in world.nodes.values():
        if node.release is not NEXT:
            if node.alive:
                world.crash(node.node_id, Crash.PROCESS)
            world.change_release(node.node_id, NEXT)


NETWORK_FAULTS = [
    Fault("disconnect", 20, _disconnect),
    Fault("one end disconnects", 5, _one_end_disconnects),
    Fault("one way lost", 5, _lose_one_way),
    Fault("slow link", 4, _slow_link),
    Fault("repeated message", 40, _repeat_message),
    Fault("bit flip on the way", 4, _flip_bit_on_the_way),
    Fault("isolation", 5, _isolate),
    Fault("partition", 2, _part),
    Fault("partition ends", 16, _rejoin, is_mild=True),
    Fault("reconnection storm", 3, _reconnect_at_once),
]
FAULTS = [
    *NETWORK_FAULTS,
    Fault("crash", 4, _crash),
    Fault("crash and restart", 4, _crash_and_restart),
    Fault("power cut", 4, _cut_power),
    Fault("disk lost", 1, lose_disk),
    Fault("bit flip on the disk", 1, _flip_bit_on_the_disk),
    Fault("pause", 5, _pause),
    Fault("clock jump", 10, _wall_clock_jumps, is_mild=True),
    Fault("clock leap", 1, _wall_clock_leaps),
    Fault("everybody sleeps", 5, _everybody_sleeps),
    Fault("disk speed", 5, _change_disk_speed),
    Fault("disk fails", 1, _disk_fails),
    Fault("disk full", 2, _disk_fills_up),
    Fault("state full", 2, _state_fills_up),
    Fault("space returns", 12, _space_returns, is_mild=True),
    Fault("snapshot without space", 3, _snapshots_find_no_space),
    Fault("snapshot damaged", 4, _snapshot_is_damaged),
    Fault("hand-over", 10, _hand_over),
    Fault("release changed", 8, _change_release),
]
FAULTS_OF_RUNS = [*FAULTS, Fault("outage", 5, _outage)]
FAULTS_OF_EVENTS = [
    *FAULTS_OF_RUNS,
    Fault("clock an hour off", 2, _wall_clock_is_an_hour_off, is_mild=True),
    Fault("clocks set right", 3, set_clocks_right, is_mild=True),
]
assert sum(fault.weight for fault in FAULTS_OF_EVENTS) < 1000
UPKEEP = [
    Fault("compaction", 0, _compact),
    Fault("checkpoint without space", 0, _checkpoint_finds_no_space),
    Fault("state damaged", 0, _state_is_damaged),
]
"""In no plan by chance: `test_compactions.py` adds them."""
BY_NAME = {fault.name: fault for fault in (*FAULTS_OF_EVENTS, *UPKEEP)}
