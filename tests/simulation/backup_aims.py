"""Faults that are aimed at a leader while it holds, or has just appended the entry of a cut.

Each is a generator that takes a step of the run at every `yield`.
"""

from tests.support.memory_files import Crash

_HURRY = 0.02
"""Time runs so much slower that a change of leaders and some writes fit into a hold."""


def _steps(count):
    yield from range(count)


def _group(run, node_id, number):
    """None while the node is down, or has a new disk without this replica."""
    node = run.world.nodes[node_id]
    return node.partitions[number].group if node.alive and number in node.partitions else None


def _hand_over(run, number, leader, target):
    """True when `target` leads."""
    group = _group(run, leader, number)
    if group is None or not group.transfer_leadership(target):
        return False
    for _ in range(40):
        yield
        group = _group(run, target, number)
        if group is not None and group.is_ready:
            return True
    return False


def _follower(run, hold, rng):
    peers = hold.partition.group.members.peers
    return rng.choice([each for each in peers if each != hold.asked] or peers)


def crash(run, hold, rng):
    run.world.crash(hold.node, rng.choice(list(Crash)))
    yield from _steps(rng.choice((0, 10)))
    run.world.restart(hold.node)


def pause(run, hold, rng):
    run.world.nodes[hold.node].paused = True
    yield from _steps(rng.choice((5, 15, 40)))
    run.world.nodes[hold.node].paused = False


def part(run, hold, rng):
    """The others elect a leader at once; it may still reach the node that was asked."""
    run.time_factor = rng.choice((1.0, _HURRY))
    spared = rng.choice((0, hold.asked))
    for other in run.world.node_ids:
        if other not in (hold.node, spared):
            run.world.disconnect(hold.node, other)
    yield from _steps(20)


def hand_over(run, hold, rng):
    run.time_factor = _HURRY
    yield from _hand_over(run, hold.partition.partition_id, hold.node, _follower(run, hold, rng))


def late_order(run, hold, rng):
    """The leader hears that it shall append when the others have long gone on."""
    if hold.asked != hold.node:
        run.world.links[hold.asked, hold.node].stalled = True
        run.time_factor = 0.3
        yield from _steps(rng.choice((20, 60)))


def there_and_back(run, hold, rng):
    """The same within the hold, and another node has led meanwhile."""
    if hold.asked != hold.node:
        run.world.links[hold.asked, hold.node].stalled = True
        run.time_factor = _HURRY
        number, other = hold.partition.partition_id, _follower(run, hold, rng)
        if (yield from _hand_over(run, number, hold.node, other)):
            yield from _steps(60)
            is_back = yield from _hand_over(run, number, other, hold.node)
            run.met["deposed and back within a hold"] += is_back and hold.partition.is_held
        run.world.links[hold.asked, hold.node].stalled = False
        yield from _steps(8)


def lost_entry(run, hold, rng):
    """The leader's entry reaches no follower but the asked node, and then it crashes."""
    for other in hold.partition.group.members.peers:
        run.world.links[hold.node, other].stalled = other != hold.asked
    yield from _steps(rng.choice((4, 12)))
    if run.world.nodes[hold.node].alive:
        run.world.crash(hold.node, Crash.SYNCED)


AIMS = (crash, pause, part, hand_over, late_order, there_and_back, lost_entry)
