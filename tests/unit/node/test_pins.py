"""The limits on what a pinned state costs."""

import pytest

from cluster.backup.streamed import StreamedSnapshots
from cluster.levels import COPIED_ENTRIES
from cluster.upkeep.pins import STALLED_S, write_rate
from cluster.upkeep.watermarks import DiskSpaceWatermarks
from flo.wire.messages.core import KvPut
from flo.wire.routing import partition_of
from tests.unit.node.compaction_kit import BOUND, Keeper
from tests.unit.node.small_cluster import SmallCluster

MIB = 1 << 20
VALUE = bytes(20_000)


def _marks(free, capacity=300 * MIB):
    return DiskSpaceWatermarks(free, capacity - free, 0, 8 * MIB, 16 * MIB)


class Pinned:
    """A node whose partition 0 is pinned."""

    def __init__(self, free):
        self.cluster = SmallCluster(owners=(1, 1), nodes=(1,))
        self.keys = {partition_of(b"ns", b"%d" % at, 2): b"%d" % at for at in range(20)}
        self.put(0)
        self.partition = self.cluster.nodes[1].partitions[0]
        self.pins = self.cluster.nodes[1].parts.compaction.pins
        self.pins.marks = _marks(free)
        self.pin = self.pins.pin(self.partition, self.partition.replica.applied_index)
        self.tick()

    def put(self, number):
        answers = self.cluster.start(KvPut(b"ns", self.keys[number], VALUE))
        self.cluster.settle()
        return answers

    def tick(self, seconds=0.02):
        self.cluster.tick(seconds)
        self.pins.tick(1 << 40, 1 << 40)


def test_only_the_writers_of_the_pinned_partition_wait():
    node, done = Pinned(free=20 * MIB), 0
    last = node.put(0)
    for _ in range(50):
        node.tick()
        assert node.put(1).given
        if last.given:
            assert type(last.answer) is type(node.put(1).answer)
            last, done = node.put(0), done + 1
    assert 3 <= done <= 6
    node.pin.close()
    node.tick()
    assert all(node.put(0).given for _ in range(10))


@pytest.mark.parametrize("duration_s", [10, 3600])
def test_writers_stay_out_of_the_reserve(duration_s):
    free, capacity = 20 << 30, 100 << 30
    for age_s in range(duration_s):
        free -= write_rate(_marks(free, capacity), 1 << 60, age_s)
    assert _marks(free, capacity).reserve < free < 10 << 30


@pytest.mark.parametrize("is_read", [False, True])
def test_an_unused_stream_does_not_keep_the_next_reader_waiting(is_read):
    node = Pinned(free=100 * MIB)
    streams = StreamedSnapshots(node.pins, node.cluster.clock)
    first = streams.take(node.partition, 1)
    if is_read:
        assert len(streams.read(0, first.digest, 0, first.size)) == first.size
    node.put(0)
    for _ in range(4):
        node.tick(1)
        streams.tick()
        second = streams.take(node.partition, first.last_index + 1)
    assert second.last_index > first.last_index


def test_a_pin_lasts_while_its_reader_advances():
    node = Pinned(free=100 * MIB)
    for offset in (0, 10, 20, 0):
        assert node.pin.is_open
        assert node.pins.holds_entry(node.partition, node.pin.index + 1)
        node.pin.read(offset, 10)
        node.tick()
        node.tick(0.6 * STALLED_S)
    assert not node.pin.is_open
    node.tick()
    assert not node.pins.holds_entry(node.partition, node.pin.index + 1)
    assert not node.pins.may_pin(node.partition)
    node.tick(3)
    assert node.pins.may_pin(node.partition)


@pytest.mark.parametrize(
    ("before", "after", "stays"), [(100, 20, True), (100, 14, False), (10, 9, True), (10, 4, False)]
)
def test_a_pin_is_dropped_before_it_fills_the_disk(before, after, stays):
    node = Pinned(free=before * MIB)
    node.pins.marks = _marks(after * MIB)
    node.tick()
    assert node.pin.is_open == stays


def _copy_under_writes(keeper, own_bytes, other_bytes):
    """Pins partition 1; returns the pin and the log's largest size."""
    keeper.has_checkpoints = keeper.has_peers = True
    keeper.write(8 << 10, 1)
    partition, largest = keeper.node.partitions[1], 0
    pin = keeper.compaction.pins.pin(partition, partition.replica.applied_index)
    for offset in range(28):
        pin.read(offset, 1)
        keeper.write(own_bytes, 1)
        keeper.write(other_bytes, 0)
        largest = max(largest, keeper.log_bytes)
        for _ in range(10):
            keeper.tick(1)
            keeper.checkpoint_executor.run_next()
            assert not partition.log_too_long
    assert pin.is_open
    return pin, largest


def test_writers_of_other_partitions_do_not_outrun_a_copy():
    keeper = Keeper()
    pin, largest = _copy_under_writes(keeper, 8 << 10, BOUND // 4)
    log = keeper.node.wal.group(1)
    assert len(log.entries(pin.index + 1, log.last_index + 1)) >= 28
    assert largest < 3 * BOUND


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("level", "own_bytes", "other_bytes"),
    [(COPIED_ENTRIES, BOUND // 4, 0), (COPIED_ENTRIES - 1, 16 << 10, BOUND // 4)],
)
def test_a_copy_cannot_make_the_log_grow_without_limit(level, own_bytes, other_bytes):
    keeper = Keeper()
    keeper.level = level
    pin, largest = _copy_under_writes(keeper, own_bytes, other_bytes)
    assert keeper.base(1) > pin.index
    assert largest < 4 * BOUND


def test_the_pinned_partition_slows_down_before_its_entries_reach_their_limit():
    node = Pinned(free=200 * MIB)
    for _ in range(100):
        if node.partition.throttle.balance >= 0:
            node.put(0)
        node.cluster.tick(0.1)
        node.pins.tick(1 << 40, MIB)
    assert node.partition.is_copied
    assert MIB // 4 < node.cluster.nodes[1].wal.group(0).nbytes < MIB


@pytest.mark.parametrize(("free_times", "is_moved"), [(3, False), (5, True)])
def test_moving_a_pinned_log_takes_at_most_a_quarter_of_the_free_space(free_times, is_moved):
    keeper = Keeper()
    keeper.has_checkpoints = keeper.has_peers = True
    keeper.write(8 << 10, 1)
    compaction, log = keeper.compaction, keeper.node.wal.group(1)
    partition = keeper.node.partitions[1]
    pin = compaction.pins.pin(partition, partition.replica.applied_index)
    keeper.write(16 << 10, 1)
    keeper.write(3 * BOUND, 0)
    compaction.pins.marks = _marks(100 * MIB)
    compaction._free_bytes = lambda: free_times * log.nbytes
    keeper.tick(3)
    assert pin.is_open
    assert (log.base_index <= pin.index) == is_moved
