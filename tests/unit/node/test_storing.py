"""When a node stores applied changes, and how it handles errors."""

from dataclasses import replace
from itertools import count, pairwise

import pytest

from cluster.backup.streamed import StreamedSnapshots
from cluster.config.node import Limits
from cluster.partition.storing import (
    APPLY_S_MAX,
    BUSY_FLUSH_EVERY_S,
    FLUSH_EVERY_S,
    PARTITION_BYTES,
    WAIT_S,
)
from cluster.primitives.usage.meter import SOON
from cluster.state.errors import CorruptState
from cluster.storage.lmdb_store import LmdbStore
from flo.wire.messages.core import KvPut
from flo.wire.messages.stream import StreamAppend, StreamItem
from flo.wire.routing import partition_of
from tests.support.builds import interpreted_only
from tests.support.resting import rest_everywhere
from tests.support.waiting import until_sync
from tests.unit.node import small_cluster
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import WAL, SmallCluster

TICK_S = 0.02
MIB = 1 << 20
VALUE = bytes(32 << 10)


class Many:
    """Partitions of which each has a change at every tick, and the times of their stores."""

    def __init__(self, size, *, takes_s=0.0):
        wal = replace(WAL, groups_max=size)
        self.cluster = SmallCluster(owners=(1,) * size, nodes=(1,), wal_config=wal)
        self.at = {number: [] for number in range(size)}
        self.most = 0
        """Stores in one tick."""
        keys = (b"%d" % number for number in range(20 * size))
        self.keys = {partition_of(b"ns", key, size): key for key in keys}
        for number, store in self.cluster.nodes[1].stores.items():
            store.write = self.noting(number, store.write, takes_s)
            self.put(number)

    def noting(self, number, write, takes_s):
        def noted():
            self.at[number].append(self.cluster.clock.now)
            self.cluster.clock.advance(takes_s)
            self.stored.append(number)
            return write()

        return noted

    def put(self, number):
        self.cluster.run(KvPut(b"ns", self.keys[number], b"value"))

    def tick(self, ticks):
        clock = self.cluster.clock
        for _ in range(ticks):
            self.stored, begun = [], clock.now
            self.cluster.nodes[1].storing.tick()
            self.most = max(self.most, len(self.stored))
            for number in self.stored:
                self.put(number)
            clock.advance(max(0.0, begun + TICK_S - clock.now))


@pytest.mark.parametrize("size", [1, 5, 40])
def test_each_partition_stores_regularly_and_few_in_one_tick(size):
    many = Many(size)
    many.tick(round(10 * FLUSH_EVERY_S / TICK_S))
    assert many.most <= size / 16 + 1
    for times in many.at.values():
        gaps = [after - before for before, after in pairwise(times)]
        assert len(gaps) >= 6
        assert min(gaps) >= FLUSH_EVERY_S
        assert max(gaps) <= FLUSH_EVERY_S + 20 * TICK_S


def test_slow_partitions_store_one_per_tick():
    many = Many(40, takes_s=TICK_S / 2)
    many.tick(400)
    assert many.most == 1
    assert min(len(times) for times in many.at.values()) >= 2


class OnDisk:
    """A node whose states are files with a checkpoint. Each slice has one batch of rows."""

    def __init__(self, folder, monkeypatch, size, limits=None):
        self.files = []
        monkeypatch.setattr(small_cluster, "MemoryStore", lambda: self.open(folder))
        monkeypatch.setattr("cluster.partition.applying.FLUSH_SLICE_S", -1.0)
        wal = replace(WAL, segment_bytes=8 * MIB)
        self.cluster = SmallCluster(owners=(1,) * size, nodes=(1,), limits=limits, wal_config=wal)
        self.node = self.cluster.nodes[1]
        self.replicas = [each.replica for each in self.node.partitions.values()]
        self.numbers = count()

    def open(self, folder):
        store = LmdbStore(folder / str(len(self.files)), boot_id="boot")
        store.checkpoints.begin(0)()
        store.checkpoints.end(is_durable=True)
        self.files.append(store)
        return store

    def put(self, nbytes=1, *, partition=None):
        keys, size = (b"%d" % each for each in self.numbers), len(self.replicas)
        keys = (key for key in keys if partition in (None, partition_of(b"ns", key, size)))
        for _ in range(0, nbytes, len(VALUE)):
            self.cluster.run(KvPut(b"ns", next(keys), VALUE))

    def check_all(self):
        """Ticks of the scheduler alone, without time or turns."""
        for _ in self.replicas:
            self.node.storing.tick()

    @property
    def unstored(self):
        return sum(each.unflushed_bytes for each in self.replicas)


@pytest.fixture
def on_disk(tmp_path, monkeypatch):
    made = []

    def make(size, limits=None):
        made.append(OnDisk(tmp_path, monkeypatch, size, limits))
        return made[0]

    yield make
    for replica, store in zip(made[0].replicas, made[0].files, strict=True):
        replica.abandon()
        store.discard()


def test_partitions_share_the_budget_and_the_largest_changes_are_stored_in_slices(on_disk):
    node, budget = on_disk(4, Limits(memory_bytes_max=256 * MIB)), 16 * MIB
    sizes, peak = {}, 0
    for _ in range(3 * budget // len(VALUE)):
        node.put()
        peak = max(peak, node.unstored)
        storing = [each.sliced for each in node.replicas if each.sliced is not None]
        assert len(storing) <= 1
        sizes |= {each: each.changes.nbytes for each in storing}
    assert budget <= peak <= budget * 5 // 4
    assert len(sizes) >= 4
    assert min(sizes.values()) >= budget // 4


def test_one_partition_does_not_take_the_whole_budget(on_disk):
    node = on_disk(1)
    node.put(PARTITION_BYTES + MIB)
    assert node.replicas[0].sliced.changes.nbytes < PARTITION_BYTES + MIB


def test_a_node_with_many_keys_keeps_fewer_changes(on_disk, monkeypatch):
    monkeypatch.setattr("cluster.partition.storing.MANY_KEYS_BYTES", MIB)
    node = on_disk(1)
    (replica,) = node.replicas
    node.put(2 * MIB)
    replica.flush()
    for _ in range(2):
        node.cluster.tick(TICK_S)
    while replica.sliced is None:
        node.put()
    assert 8 * MIB <= replica.sliced.changes.nbytes < 9 * MIB


def test_records_are_stored_in_small_batches_without_slices(on_disk):
    node = on_disk(1)
    (replica,) = node.replicas
    sizes = []
    for _ in range(5 * MIB // len(VALUE)):
        node.cluster.run(StreamAppend(b"ns", b"stream", (StreamItem(VALUE),)))
        assert replica.sliced is None
        sizes.append(replica.unflushed_bytes)
    stored = [before for before, after in pairwise(sizes) if after < before]
    assert len(stored) == 2
    assert all(2 * MIB <= nbytes < 2 * MIB + 2 * len(VALUE) for nbytes in stored)


def test_a_store_that_is_late_catches_up_before_more_is_applied(on_disk):
    node = on_disk(1)
    node.node.storing.limit_to(4 * MIB, tight_bytes=0)
    (replica,) = node.replicas
    while replica.sliced is None:
        node.put()
    sliced = replica.sliced
    node.node.storing.pace.grown_bytes += MIB // 2
    node.put()
    node.put()
    assert 0.375 <= sliced.share_done < 1


@pytest.mark.parametrize("nbytes", [MIB // 4, 2 * MIB])
def test_many_changes_wait_longer_while_more_come(on_disk, nbytes):
    node = on_disk(1)
    node.put(nbytes)
    (replica,), clock = node.replicas, node.cluster.clock
    stored, begun = replica.flushed_index, clock.now
    while replica.sliced is None and replica.flushed_index == stored:
        node.cluster.run(KvPut(b"ns", b"key", b"value"))
        node.cluster.tick(0.1)
    assert replica.flushed_index == stored
    assert BUSY_FLUSH_EVERY_S - 0.2 <= clock.now - begun <= BUSY_FLUSH_EVERY_S + 0.2


def test_ticks_alone_store_many_changes_when_no_more_come(on_disk):
    node = on_disk(2)
    node.put(4 * MIB)
    for _ in range(round(FLUSH_EVERY_S / TICK_S) + 30):
        node.cluster.tick(TICK_S)
    assert all(each.flushed_index == each.applied_index for each in node.replicas)
    assert not node.node.storing.is_behind


def test_entries_that_took_long_to_apply_are_stored_early(on_disk):
    node = on_disk(2)
    node.check_all()
    node.put(4 * MIB)
    quick, slow = node.replicas
    quick.unflushed_apply_s, slow.unflushed_apply_s = APPLY_S_MAX * 0.4, APPLY_S_MAX * 0.7
    for _ in range(4):
        node.cluster.tick(TICK_S)
    assert (quick.sliced, slow.sliced.index) == (None, slow.applied_index)


def test_as_many_partitions_store_early_as_a_quick_start_needs(on_disk):
    node = on_disk(4)
    node.check_all()
    for number, replica in enumerate(node.replicas):
        node.put(partition=number)
        replica.unflushed_apply_s = APPLY_S_MAX * (0.6 + number / 10)
    for _ in range(2):
        node.check_all()
    assert [each.unflushed_bytes > 0 for each in node.replicas] == [True, False, False, False]


@pytest.fixture
def two_stores(on_disk):
    """The second partition stores for the budget. The first has many changes too, and is old."""
    node = on_disk(2)
    node.put(MIB * 5 // 4, partition=0)
    node.cluster.clock.advance(BUSY_FLUSH_EVERY_S)
    node.node.storing.limit_to(6 * MIB, tight_bytes=0)
    while node.replicas[1].sliced is None:
        node.put(partition=1)
    return node


def test_old_changes_are_stored_before_the_budget_gets_another_store(two_stores):
    node, (old, busy) = two_stores, two_stores.replicas
    first = busy.sliced
    node.check_all()
    assert old.sliced is None
    while old.sliced is None:
        node.put(partition=1)
        assert busy.sliced in (first, None)


@pytest.mark.parametrize("cause", ["wait", "replay"])
def test_a_store_that_holds_up_another_ends_without_further_changes_or_ticks(two_stores, cause):
    node, (old, busy) = two_stores, two_stores.replicas
    node.check_all()
    assert node.node.partitions[1].is_idle
    if cause == "wait":
        node.cluster.clock.advance(WAIT_S)
    else:
        old.unflushed_apply_s = APPLY_S_MAX
    node.check_all()
    node.node.request_turn(1)
    node.cluster.settle()
    assert busy.sliced is None
    node.check_all()
    assert old.sliced is not None


def test_a_streamed_backup_waits_for_a_sliced_store(on_disk):
    node = on_disk(1)
    node.put(3 * MIB)
    partition, (replica,) = node.node.partitions[0], node.replicas
    streamed = StreamedSnapshots(node.node.parts.compaction.pins, node.cluster.clock)
    least = replica.applied_index
    assert streamed.take(partition, least) is None
    assert replica.sliced is not None
    while replica.sliced is not None:
        node.put()
    node.put(2 * MIB)
    assert until_sync(lambda: streamed.take(partition, least)).last_index == least
    streamed.stop()


def test_a_store_that_somebody_asks_for_needs_no_further_changes_or_ticks(on_disk):
    node = on_disk(1)
    node.put(3 * MIB)
    partition, (replica,) = node.node.partitions[0], node.replicas
    partition.flush()
    assert replica.sliced is not None
    assert not partition.is_idle
    node.node.request_turn(0)
    node.cluster.settle()
    assert replica.flushed_index == replica.applied_index


def test_a_busy_partition_stores_by_itself_and_holds_up_no_other(on_disk, monkeypatch):
    """Its script rests in a scan, which the end of the store would close."""
    node = on_disk(2)
    client = Connection(node.cluster)
    client(["SADD", "s", *range(300)])
    idle, busy = sorted(node.node.partitions.values(), key=lambda it: it.replica.unflushed_bytes)
    other = idle.replica
    node.put(6 * MIB)
    node.cluster.clock.advance(BUSY_FLUSH_EVERY_S)
    rest_everywhere(monkeypatch, store_bytes=PARTITION_BYTES)
    node.node.storing._flush(busy)
    sliced = busy.replica.sliced
    client.send(["EVAL", "for i = 1, 9 do redis.call('sunionstore', 't', 's') end return 8", 0])
    node.node.callbacks.popleft()()
    while sliced.share_done < 1 or other.flushed_index < other.applied_index:
        assert busy.leads_long_work
        node.node.storing.tick()
        node.node.callbacks.popleft()()
    assert busy.replica.sliced is sliced
    node.cluster.settle()
    assert client.replies[-1] == 8
    assert busy.replica.flushed_index >= sliced.index


def test_one_scan_of_usage_has_the_changes_of_a_sliced_store(on_disk):
    node = on_disk(1)
    node.put(3 * MIB)
    (replica,), metering = node.replicas, node.node.parts.metering
    metering.want(SOON)
    while replica.meter.last is None:
        metering.tick()
        node.cluster.tick()
    assert replica.meter.last.index == replica.applied_index


@interpreted_only("it replaces a method")
def test_a_snapshot_is_taken_though_the_log_grows_during_each_store(on_disk, monkeypatch):
    node = on_disk(1)
    wal, partition = node.node.wal, node.node.partitions[0]
    taken, compaction = [], node.node.parts.compaction
    monkeypatch.setattr(compaction, "_take", lambda *_: taken.append(True))
    for _ in range(2):
        node.put(2 * MIB)
        compaction._compact(0, partition, wal.group(0).last_index)
        node.cluster.tick()
    assert taken


def test_near_the_disk_reserve_stores_are_small_and_whole(on_disk):
    node = on_disk(1)
    node.put(3 * MIB)
    (replica,) = node.replicas
    node.node.partitions[0].flush_slice()
    assert replica.sliced is not None
    node.node.storing.limit_to(0, tight_bytes=MIB // 4)
    for _ in range(40):
        node.put()
        assert replica.sliced is None
        assert replica.unflushed_bytes < MIB // 4 + 2 * len(VALUE)


def test_applied_changes_are_stored_within_the_interval() -> None:
    cluster = SmallCluster(owners=(1, 1), nodes=(1,))
    for number in range(20):
        cluster.run(KvPut(b"ns", b"%d" % number, b"value"))
    replicas = [partition.replica for partition in cluster.nodes[1].partitions.values()]
    assert any(replica.flushed_index < replica.applied_index for replica in replicas)
    for _ in range(round(FLUSH_EVERY_S / TICK_S) + 5):
        cluster.tick(TICK_S)
    assert all(replica.flushed_index == replica.applied_index for replica in replicas)


def test_broken_partition_is_left_as_it_is() -> None:
    cluster = SmallCluster(owners=(1, 1), nodes=(1,))
    for number in range(20):
        cluster.run(KvPut(b"ns", b"%d" % number, b"value"))
    broken, other = cluster.nodes[1].partitions.values()
    before = broken.replica.flushed_index
    assert before < broken.replica.applied_index
    broken.is_stopped = True
    for _ in range(200):
        cluster.tick(TICK_S)
    assert broken.replica.flushed_index == before
    assert other.replica.flushed_index == other.replica.applied_index


def test_corruption_found_while_storing_stops_only_this_replica(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = SmallCluster(owners=(1, 1), nodes=(1,))
    damaged, other = cluster.nodes[1].partitions.values()

    def fail() -> None:
        raise CorruptState("for this test")

    monkeypatch.setattr(cluster.nodes[1].stores[0], "write", fail)
    for number in range(20):
        cluster.run(KvPut(b"ns", b"%d" % number, b"value"))
    for _ in range(200):
        cluster.tick(TICK_S)
    assert damaged.stop_reason == "CorruptState: for this test"
    assert other.stop_reason is None
    assert other.replica.flushed_index == other.replica.applied_index
