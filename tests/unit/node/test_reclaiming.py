"""When a node compacts a state unasked, and what keeps it from finishing."""

import pytest

from cluster.partition.status import ReplicaStatus, StopCause
from cluster.storage.records import NOOP_KIND
from cluster.upkeep.reclaiming import SHRUNK_FOR_S, SpaceReclaimer
from cluster.upkeep.space import SpaceUsage
from tests.unit.node.compaction_kit import Keeper

MIB = 1 << 20


class Node(Keeper):
    """Two partitions, whose sizes a test sets."""

    def __init__(self, hand_over=lambda _: False):
        super().__init__()
        self.write(8 << 10, 0, 1)
        self.spaces = [SpaceUsage(), SpaceUsage()]
        self.reclaiming = SpaceReclaimer(
            self.node.partitions,
            self.compaction,
            self.cluster.clock,
            hand_over,
            lambda: None,
            installer=self.installer,
        )
        self.reclaiming.space_of = lambda partition: self.spaces[partition.partition_id]

    def replace(self, partition):
        super().replace(partition)
        live = self.spaces[partition].live_bytes
        self.spaces[partition] = SpaceUsage(live, live, live)

    def last(self, seconds, *sizes):
        """`sizes`: file and live data of each partition, in MiB."""
        for number, (file, live) in enumerate(sizes):
            self.spaces[number] = SpaceUsage(file * MIB, live * MIB)
        until = self.cluster.clock.monotonic() + seconds
        while self.cluster.clock.monotonic() < until:
            self.reclaiming.tick()
            self.tick(1)


@pytest.mark.parametrize(
    ("full", "left", "replaced"),
    [
        ((200, 200), (99, 200), [0]),
        ((200, 200), (101, 101), []),
        ((40, 40), (1, 1), [0, 1]),
        ((40, 40), (1, 40), []),
    ],
)
def test_states_that_have_lost_most_of_their_data_are_compacted(full, left, replaced):
    node = Node()
    node.last(2, (0, 0), (0, 0))
    node.last(2, *zip(full, full, strict=True))
    node.last(SHRUNK_FOR_S - 2, *zip(full, left, strict=True))
    assert node.replaced == []
    node.last(10)
    assert node.replaced == replaced


def test_a_backlog_that_returns_soon_keeps_its_pages():
    node = Node()
    for _ in range(3):
        node.last(2, (200, 200))
        node.last(SHRUNK_FOR_S - 3, (200, 0))
    assert node.replaced == []


def test_pages_that_overwrites_reuse_are_compacted_only_on_request():
    node = Node()
    node.last(2, (1, 1))
    node.last(2 * SHRUNK_FOR_S, (100, 1))
    assert node.replaced == []
    node.reclaiming.compact_all()
    node.last(5)
    assert node.replaced == [0]


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_replica_goes_on_when_a_copy_finds_no_space(has_snapshot):
    node = Node()
    if has_snapshot:
        node.compaction.want_snapshot(0, node.node.partitions[0].replica.applied_index)
        node.tick()
    node.snapshots(0).failures = 1
    node.last(SHRUNK_FOR_S + 5, (200, 1))
    assert f"cannot be {'copied' if has_snapshot else 'written'}" in node.reclaiming.problem
    assert (node.replaced, node.node.partitions[0].stop_reason) == ([], None)
    node.last(65)
    assert (node.replaced, node.reclaiming.problem) == ([0], "")


def test_a_small_old_loss_does_not_shorten_the_wait_of_another_state():
    node = Node()
    node.last(SHRUNK_FOR_S + 2, (200, 200), (4, 0))
    node.last(SHRUNK_FOR_S - 3, (200, 0))
    assert node.replaced == []


def test_a_request_adds_to_a_round_that_is_under_way():
    node = Node()
    node.spaces = [SpaceUsage(200 * MIB, MIB), SpaceUsage()]
    node.reclaiming.compact_all()
    node.reclaiming.tick()
    node.spaces[1] = SpaceUsage(200 * MIB, 150 * MIB)
    node.reclaiming.compact_all()
    node.last(5)
    assert node.replaced == [0, 1]


def test_a_request_reports_a_stopped_replica():
    node = Node()
    node.node.partitions[1].transition(ReplicaStatus.FAILED, StopCause("a bug"))
    node.reclaiming.compact_all()
    node.last(1)
    assert node.reclaiming.problem.startswith("partition 1 was not compacted")


def staged(node):
    """Partition 0 has its copy, and the next tick may stop its replica."""
    node.spaces[0] = SpaceUsage(200 * MIB, MIB)
    node.reclaiming.compact_all()
    while not node.snapshots(0).is_staged:
        node.reclaiming.tick()
        node.tick(1)
    return node.node.partitions[0]


def test_a_replica_serves_while_another_partition_takes_a_snapshot():
    node = Node()
    partition = staged(node)
    node.executor.slow = True
    node.compaction.want_snapshot(1, node.node.partitions[1].replica.applied_index)
    node.look()
    assert node.executor.has_jobs
    node.reclaiming.tick()
    assert partition.stop_reason is None
    node.last(2)
    assert node.replaced == [0]


def test_no_snapshot_begins_while_a_retired_replica_waits_for_the_log():
    node = Node()
    partition = staged(node)
    node.compaction.want_snapshot(1, node.node.partitions[1].replica.applied_index)
    partition.group.propose(b"", NOOP_KIND)
    node.reclaiming.tick()
    node.look()
    assert (bool(partition.stop_reason), node.replaced) == (True, [])
    assert node.snapshots(1).latest is None


def test_leadership_that_comes_back_is_handed_over_again():
    terms = []
    node = Node(hand_over=lambda partition: terms.append(partition.group.term) or True)
    group = staged(node).group
    node.last(2)
    group._core.resign()
    node.tick(50)
    assert group.is_leader
    node.reclaiming.tick()
    assert terms == [group.term - 1], "the former leader has time to stop"
    node.last(1)
    assert terms == [group.term - 1, group.term]
