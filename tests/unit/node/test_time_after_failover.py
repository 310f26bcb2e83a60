"""While all clocks are right, the next leader does not make the time of a partition leap."""

from cluster.primitives.kv.layouts import PUT
from tests.simulation.world import World
from tests.unit.node.compaction_kit import leader_of, run, write

HOUR_MS = 3_600_000
ALL = (1, 2, 3)


class Indifferent:
    def on_result(self, result):
        pass

    def on_not_leader(self, leader):
        pass

    def on_unknown(self):
        pass


def started():
    world = World(3, 3, log_bytes_max=100_000)
    for pair in world.pairs:
        world.connect(*pair)
    run(world)
    return world, world.nodes[leader_of(world)]


def leap_ms(world):
    """By how much the time would move on if another node took over now."""
    leader = world.nodes[leader_of(world)]
    furthest_ms = max(node.partition.stamps.now_ms() for node in world.nodes.values())
    return furthest_ms - leader.partition.stamps.now_ms()


def test_a_wrong_time_that_was_never_committed_is_forgotten():
    world, old = started()
    others = tuple(each for each in ALL if world.nodes[each] is not old)
    (cut,) = set(ALL) - set(others)
    for other in others:
        world.disconnect(min(cut, other), max(cut, other))
    old.clock.wall_offset_ms += HOUR_MS
    old.partition.submit((PUT, 0, 0, 0, b"ns", b"key", b"", 0, 0, None), 100, Indifferent())
    old.turns.request(old.partition)
    run(world, 2)
    old.clock.wall_offset_ms -= HOUR_MS
    run(world, 200)
    for other in others:
        world.connect(min(cut, other), max(cut, other))
    run(world)
    assert world.nodes[leader_of(world)] is not old
    write(world, 5, ALL)
    assert leap_ms(world) < 100


def test_a_follower_does_not_count_the_time_in_which_the_leader_was_down():
    """At half speed, a restarted leader continues from the last timestamp, behind a survivor."""
    world, leader = started()
    leader.clock.wall_offset_ms += HOUR_MS
    write(world, 1, ALL)
    leader.clock.wall_offset_ms -= HOUR_MS
    run(world)
    follower = next(node for node in world.nodes.values() if node is not leader)
    follower.partition.stamps.follow(leader.partition.stamps.now_ms() + 5_000)
    write(world, 5, ALL)
    assert leap_ms(world) < 100
