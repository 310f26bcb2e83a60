"""Whose clock is wrong, as the nodes tell it."""

from dataclasses import dataclass, field

import pytest

from cluster.partition.timestamps import LeaderTimestamps
from cluster.raft.types import NodeId
from cluster.upkeep.clocks import ClockSkewMonitor, PartitionClockSkew, PeerClocks
from tests.unit.node.kit import ManualClock

HOUR_MS = 3_600_000


@dataclass
class Group:
    leader: NodeId = 1


@dataclass
class TimedPartition:
    """What the watch sees of a partition."""

    stamps: LeaderTimestamps
    group: Group = field(default_factory=Group)


class Watched:
    """The watch of node 1, with one partition."""

    def __init__(self, leader: NodeId) -> None:
        self.clock = ManualClock()
        self.partition = TimedPartition(LeaderTimestamps(self.clock), Group(leader))
        self.peers = PeerClocks(self.clock)
        self.watch = ClockSkewMonitor(1, {0: self.partition}, self.clock, self.peers)
        self.partition.stamps.follow(self.clock.wall_now_ms)
        self.check()

    def check(self) -> None:
        self.clock.advance(0.5)
        self.watch.tick()


def test_a_leader_names_itself_when_its_clock_comes_back() -> None:
    watched = Watched(leader=1)
    watched.clock.wall_now_ms += HOUR_MS
    watched.partition.stamps.follow(watched.clock.wall_now_ms)
    watched.check()
    assert not watched.watch.ahead
    watched.clock.wall_now_ms -= HOUR_MS
    watched.check()
    watched.check()
    assert watched.watch.ahead[0].node_id == 1
    watched.clock.advance(7200)
    watched.check()
    assert not watched.watch.ahead


def test_a_follower_names_the_leader_and_keeps_the_name() -> None:
    watched = Watched(leader=2)
    watched.partition.stamps.follow(watched.clock.wall_now_ms + HOUR_MS)
    watched.check()
    watched.partition.group.leader = 3
    watched.check()
    assert watched.watch.ahead == {0: PartitionClockSkew(2, HOUR_MS - 500)}


def test_what_was_before_the_start_has_no_name_until_a_clock_is_seen_to_be_wrong() -> None:
    clock = ManualClock()
    partition = TimedPartition(LeaderTimestamps(clock), Group(2))
    peers = PeerClocks(clock)
    watch = ClockSkewMonitor(1, {0: partition}, clock, peers)
    partition.stamps.follow(clock.wall_now_ms + HOUR_MS)
    clock.advance(0.5)
    watch.tick()
    assert watch.ahead[0].node_id == 0
    peers.add_sample(2, clock.wall_now_ms + HOUR_MS)
    clock.advance(0.5)
    watch.tick()
    assert watch.ahead[0].node_id == 2


@pytest.mark.parametrize(
    ("offsets", "wrong"),
    [
        ({2: HOUR_MS, 3: 0}, {2: HOUR_MS}),
        ({2: HOUR_MS, 3: HOUR_MS}, {1: -HOUR_MS}),
        ({2: 900, 3: -900}, {}),
    ],
)
def test_the_clock_that_most_others_disagree_with_is_wrong(
    offsets: dict[NodeId, int],
    wrong: dict[NodeId, int],
) -> None:
    watched = Watched(leader=2)
    for node_id, offset_ms in offsets.items():
        # The first sample was on its way for longer than any difference.
        watched.peers.add_sample(node_id, watched.clock.wall_now_ms + offset_ms - 2 * HOUR_MS)
        watched.peers.add_sample(node_id, watched.clock.wall_now_ms + offset_ms)
    watched.check()
    watched.check()
    assert watched.watch.wrong == wrong
    for node_id in offsets:
        watched.peers.forget(node_id)
    watched.check()
    assert not watched.watch.wrong
