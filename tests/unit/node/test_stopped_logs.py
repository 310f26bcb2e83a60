"""A replica that has stopped does not hold the log of the other partitions."""

from types import SimpleNamespace

import pytest

from cluster.findings.partitions import awaits_copy
from cluster.levels import COPIED_ENTRIES
from cluster.partition.status import ReplicaStatus, error_cause
from cluster.raft.types import InvariantBrokenError
from tests.unit.node.compaction_kit import BOUND, Keeper
from tests.unit.node.small_cluster import WAL

BUG = error_cause(KeyError(7))


def stopped(why, *, unflushed_bytes=16 << 10, has_peers=True):
    """Partition 1 has more than a batch of entries before its checkpoint."""
    keeper = Keeper()
    keeper.has_checkpoints, keeper.has_peers = True, has_peers
    keeper.write(2 * WAL.batch_bytes_max, 1)
    keeper.node.partitions[1].flush()
    keeper.tick()
    keeper.write(unflushed_bytes, 1)
    keeper.node.partitions[1].transition(ReplicaStatus.FAILED, why)
    return keeper


def fill(keeper, bounds):
    for _ in range(2 * bounds):
        if not keeper.node.partitions[0].log_too_long:
            keeper.write(BOUND // 2, 0)
        keeper.tick(8)


def heartbeats(*led):
    return SimpleNamespace(peers={2: SimpleNamespace(leads=led)}, is_alive=lambda _: True)


@pytest.mark.parametrize("has_peers", [True, False])
def test_the_others_take_writes_and_it_keeps_what_its_checkpoint_lacks(has_peers):
    keeper = stopped(BUG, has_peers=has_peers)
    log, checkpoint = keeper.node.wal.group(1), keeper.checkpoints_of(1).index
    needed = log.entries(checkpoint + 1, log.last_index + 1)
    fill(keeper, 4)
    assert not keeper.node.partitions[0].log_too_long
    assert keeper.log_bytes <= 2 * BOUND + WAL.segment_bytes
    assert log.entries(log.first_index, log.durable_index + 1) == needed != []
    keeper.stopped_logs.ask_for_copies(heartbeats(1))
    assert keeper.node.partitions[1].stop_reason == BUG.text


def test_a_kept_snapshot_keeps_its_entries_if_they_fit():
    keeper = Keeper()
    keeper.has_checkpoints = True
    keeper.write(16 << 10, 1)
    keeper.node.partitions[1].flush()
    keeper.tick()
    keeper.node.partitions[1].transition(ReplicaStatus.FAILED, BUG)
    fill(keeper, 4)
    assert not keeper.node.partitions[0].log_too_long
    assert keeper.base(1) == 0 < keeper.checkpoints_of(1).index


@pytest.mark.parametrize(
    ("why", "is_replaced"), [(BUG, True), (error_cause(InvariantBrokenError(7)), False)]
)
def test_with_too_many_entries_it_gets_a_copy_once_another_node_leads(why, is_replaced):
    keeper = stopped(why, unflushed_bytes=2 * WAL.batch_bytes_max)
    keeper.level = COPIED_ENTRIES - 1
    fill(keeper, 3)
    partition, logs = keeper.node.partitions[1], keeper.stopped_logs
    assert keeper.base(1) == 0
    logs.ask_for_copies(heartbeats(0))
    assert partition.stop_reason == why.text
    logs.ask_for_copies(heartbeats(0, 1))
    assert awaits_copy(partition.stop_reason) == is_replaced
    assert partition.stop_reason.endswith(why.text)


@pytest.mark.parametrize("nbytes", [16 << 10, BOUND // 2, 3 * BOUND])
def test_a_damaged_replica_keeps_all_its_entries_and_the_others_take_writes(nbytes):
    keeper = Keeper()
    keeper.write(nbytes, 1)
    keeper.node.partitions[1].stop_damaged("for this test")
    wal, log = keeper.node.wal, keeper.node.wal.group(1)
    before = log.entries(1, log.last_index + 1), log.hard_state
    limit = 3 * (BOUND + log.nbytes)
    for _ in range(4 * limit // BOUND):
        keeper.write(BOUND // 2, 0)
        keeper.tick(100)
        assert not keeper.node.partitions[0].log_too_long
        assert keeper.log_bytes <= limit
    assert (log.entries(1, log.durable_index + 1), log.hard_state) == before
    lsn = wal.lsn
    keeper.tick()
    assert wal.lsn == lsn, "an idle node moves nothing"


def test_no_move_begins_without_space_for_all_entries():
    keeper = Keeper(free_bytes=WAL.segment_bytes // 2)
    keeper.write(WAL.segment_bytes, 1)
    keeper.node.partitions[1].stop_damaged("for this test")
    fill(keeper, 3)
    log = keeper.node.wal.group(1)
    assert (log.needed_sequence, log.is_moving) == (1, False)


def test_overwrites_of_a_replica_that_cannot_flush_stop_only_its_own_writes():
    keeper = Keeper()
    healthy, damaged = keeper.node.partitions.values()
    damaged.replica.is_unflushable = True
    keeper.write(BOUND, 1)
    fill(keeper, 8)
    assert (healthy.log_too_long, damaged.log_too_long) == (False, True)
    damaged.replica.is_unflushable = False
    keeper.tick()
    assert not damaged.log_too_long
