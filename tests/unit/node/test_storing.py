"""When a node stores applied changes, and how it handles errors."""

from itertools import pairwise

import pytest

from cluster.partition.storing import STORE_EVERY_S, StateFlushScheduler
from cluster.state.errors import CorruptState
from flo.wire.messages.core import KvPut
from tests.unit.node.kit import ManualClock
from tests.unit.node.small_cluster import SmallCluster

TICK_S = 0.02


class Asked:
    """A partition that notes when it is asked to store, which takes its time. Implements
    `FlushablePartition`."""

    def __init__(self, clock: ManualClock, takes_s: float = 0.0) -> None:
        self._clock = clock
        self._takes_s = takes_s
        self.at: list[float] = []

    def store(self) -> None:
        self.at.append(self._clock.now)
        self._clock.advance(self._takes_s)


class Many:
    """Partitions, and who has them store."""

    def __init__(self, count: int, *, takes_s: float = 0.0) -> None:
        self.clock = ManualClock()
        self.partitions = {number: Asked(self.clock, takes_s) for number in range(count)}
        self.storing = StateFlushScheduler(self.partitions, self.clock)
        self.most = 0
        """That were asked in one tick."""

    @property
    def asked(self) -> int:
        return sum(len(each.at) for each in self.partitions.values())

    def tick(self, count: int) -> None:
        for _ in range(count):
            before, begun = self.asked, self.clock.now
            self.storing.tick()
            self.most = max(self.most, self.asked - before)
            self.clock.advance(max(0.0, begun + TICK_S - self.clock.now))


@pytest.mark.parametrize("count", [1, 5, 100])
def test_each_partition_stores_regularly_and_few_in_one_tick(count: int) -> None:
    many = Many(count)
    many.tick(round(10 * STORE_EVERY_S / TICK_S))
    assert many.most <= count / 16 + 1
    for asked in many.partitions.values():
        gaps = [after - before for before, after in pairwise(asked.at)]
        assert len(gaps) >= 6
        assert min(gaps) >= STORE_EVERY_S
        assert max(gaps) <= STORE_EVERY_S + 20 * TICK_S


def test_slow_partitions_store_one_per_tick() -> None:
    """Even with many slow partitions, a tick is short."""
    many = Many(200, takes_s=TICK_S / 2)
    many.tick(600)
    assert many.most == 1
    assert {len(asked.at) for asked in many.partitions.values()} == {3}


def test_replica_in_the_place_of_another_has_its_turn() -> None:
    many = Many(2)
    many.tick(100)
    many.partitions[1] = new = Asked(many.clock)
    many.tick(100)
    assert new.at


def test_node_without_a_partition_has_nothing_to_store() -> None:
    StateFlushScheduler({}, ManualClock()).tick()


def test_applied_changes_are_stored_within_the_interval() -> None:
    cluster = SmallCluster(owners=(1, 1), nodes=(1,))
    for number in range(20):
        cluster.run(KvPut(b"ns", b"%d" % number, b"value"))
    replicas = [partition.replica for partition in cluster.nodes[1].partitions.values()]
    assert any(replica.stored_index < replica.applied_index for replica in replicas)
    for _ in range(round(STORE_EVERY_S / TICK_S) + 5):
        cluster.tick(TICK_S)
    assert all(replica.stored_index == replica.applied_index for replica in replicas)


def test_broken_partition_is_left_as_it_is() -> None:
    cluster = SmallCluster(owners=(1, 1), nodes=(1,))
    for number in range(20):
        cluster.run(KvPut(b"ns", b"%d" % number, b"value"))
    broken, other = cluster.nodes[1].partitions.values()
    before = broken.replica.stored_index
    assert before < broken.replica.applied_index
    broken.broken = "CorruptState: for this test"
    for _ in range(200):
        cluster.tick(TICK_S)
    assert broken.replica.stored_index == before
    assert other.replica.stored_index == other.replica.applied_index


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
    assert damaged.broken == "CorruptState: for this test"
    assert other.broken is None
    assert other.replica.stored_index == other.replica.applied_index
