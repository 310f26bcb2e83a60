"""When a node compacts a state unasked, and what keeps it from finishing."""

import pytest

from cluster.upkeep.reclaiming import SHRUNK_FOR_S, Reclaiming
from cluster.upkeep.space import Space
from tests.unit.node.compaction_kit import Keeper

MIB = 1 << 20


class Node(Keeper):
    """Two partitions, whose sizes a test sets."""

    def __init__(self):
        super().__init__()
        self.write(8 << 10, 0, 1)
        self.spaces = [Space(), Space()]
        self.reclaiming = Reclaiming(
            self.node.partitions, self.compaction, self.cluster.clock, lambda _: False, lambda: None
        )
        self.reclaiming.space_of = lambda partition: self.spaces[partition.partition_id]

    def replace(self, partition):
        super().replace(partition)
        live = self.spaces[partition].live_bytes
        self.spaces[partition] = Space(live, live, live)

    def last(self, seconds, *sizes):
        """`sizes`: file and live data of each partition, in MiB."""
        for number, (file, live) in enumerate(sizes):
            self.spaces[number] = Space(file * MIB, live * MIB)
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
    assert (node.replaced, node.node.partitions[0].broken) == ([], None)
    node.last(65)
    assert (node.replaced, node.reclaiming.problem) == ([0], "")
