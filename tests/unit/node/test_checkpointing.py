"""When states get checkpoints, and what log and snapshots keep beside them."""

import errno
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cluster.config.node import Limits
from cluster.partition.applying import EntryApplier
from cluster.partition.progress import RowCounter
from cluster.partition.status import ReplicaStatus
from cluster.state.commands import encode_entry
from cluster.state.errors import CorruptState
from cluster.storage.files import SyncFailed
from cluster.upkeep.checkpointing import EVERY_S, WRITTEN_BYTES_MAX
from cluster.upkeep.retention import BACKUP_S, SNAPSHOT_S
from tests.simulation.node import RARE_THINGS, SimData
from tests.simulation.world import World
from tests.support.builds import interpreted_only
from tests.support.memory_files import Crash
from tests.unit.node.compaction_kit import BOUND, Keeper, run, write


@pytest.fixture
def keeper():
    keeper = Keeper(free_bytes=1 << 40)
    keeper.has_checkpoints = keeper.has_peers = True
    keeper.states = 8 * BOUND
    return keeper


def fill(keeper, bounds):
    for _ in range(2 * bounds):
        keeper.write(BOUND // 2, 0)
        keeper.tick()


def stored(keeper):
    keeper.write(8192, 0)
    keeper.node.partitions[0].flush()
    keeper.tick(2)
    return keeper.node.partitions[0].replica.flushed_index


def test_the_log_stays_short_without_a_snapshot_however_large_the_state_is(keeper):
    fill(keeper, 3)
    assert keeper.log_bytes <= BOUND
    assert 0 < keeper.base(0) <= keeper.checkpoints_of(0).index
    assert keeper.snapshots(0).latest is None


def test_a_checkpoint_is_due_by_time_or_by_written_pages(keeper):
    checkpoints = keeper.checkpoints_of(0)
    assert stored(keeper) == checkpoints.index, "the first one does not wait"
    assert stored(keeper) > checkpoints.index
    keeper.cluster.clock.advance(EVERY_S)
    assert stored(keeper) == checkpoints.index
    checkpoints.written_bytes = WRITTEN_BYTES_MAX // 2
    assert stored(keeper) == checkpoints.index
    keeper.node.partitions[0].replica.uncheckpointed_bytes = WRITTEN_BYTES_MAX // 2 - 8192
    assert stored(keeper) == checkpoints.index
    assert stored(keeper) > checkpoints.index


def test_the_log_waits_for_a_slow_checkpoint(keeper):
    keeper.checkpoint_executor.slow = True
    fill(keeper, 2)
    assert keeper.base(0) == 0
    assert keeper.compaction.uses(0) or keeper.compaction.uses(1)
    keeper.checkpoint_executor.slow = False
    keeper.checkpoint_executor.run_next()
    keeper.tick()
    assert keeper.log_bytes <= BOUND


def test_a_slow_copy_does_not_delay_checkpoints(keeper):
    keeper.executor.slow = True
    keeper.compaction.want_snapshot(0, stored(keeper))
    keeper.look()
    keeper.write(8192, 0)
    keeper.node.partitions[0].flush()
    keeper.cluster.clock.advance(EVERY_S)
    keeper.look()
    assert keeper.compaction.is_busy
    assert keeper.checkpoints_of(0).index == keeper.node.partitions[0].replica.applied_index


def test_a_full_disk_is_tried_again_and_a_failed_sync_stops_the_node(keeper, caplog):
    keeper.checkpoints_of(0).errors = [OSError(errno.ENOSPC, "No space")] * 2
    fill(keeper, 2)
    assert keeper.log_bytes <= BOUND
    assert caplog.text.count("No space") == 1
    failed, index = SyncFailed("data.mdb", OSError()), keeper.checkpoints_of(0).index
    keeper.checkpoints_of(0).errors = [failed]
    fill(keeper, 2)
    assert keeper.failures == [failed]
    assert keeper.base(0) <= keeper.checkpoints_of(0).index == index


def test_a_single_replica_keeps_a_snapshot_and_the_log_since(keeper):
    keeper.states = 0
    fill(keeper, 2)
    keeper.has_peers = False
    for _ in range(2):
        keeper.cluster.clock.advance(SNAPSHOT_S)
        keeper.tick()
        assert 0 < keeper.base(0) <= keeper.snapshots(0).latest.last_index
        fill(keeper, 2)


def test_an_upgrade_deletes_the_snapshot_only_after_the_first_checkpoint(keeper):
    keeper.has_checkpoints, keeper.states = False, 0
    fill(keeper, 2)
    keeper.has_checkpoints = keeper.checkpoint_executor.slow = True
    keeper.cluster.clock.advance(SNAPSHOT_S)
    keeper.tick()
    assert keeper.snapshots(0).latest is not None
    keeper.checkpoint_executor.run_next()
    keeper.tick()
    assert keeper.snapshots(0).latest is None


def test_a_snapshot_is_deleted_a_minute_after_its_last_use(keeper):
    keeper.compaction.want_snapshot(0, stored(keeper))
    keeper.tick()
    for _ in range(3):
        keeper.cluster.clock.advance(SNAPSHOT_S * 0.6)
        keeper.tick(2)
        assert keeper.snapshots(0).latest is not None
        keeper.compaction.retention.note_snapshot_use(0)
    keeper.cluster.clock.advance(SNAPSHOT_S)
    keeper.tick(2)
    assert keeper.snapshots(0).latest is None


def test_a_snapshot_outlasts_the_writes_during_its_copy(keeper):
    keeper.executor.slow = True
    keeper.compaction.want_snapshot(0, stored(keeper))
    keeper.look()
    keeper.executor.run_next()
    keeper.write(3 * BOUND // 2, 0)
    keeper.tick(10)
    assert keeper.base(0) <= keeper.snapshots(0).latest.last_index
    keeper.tick(40)
    assert keeper.snapshots(0).latest is None, "nobody has used it"
    assert keeper.log_bytes <= BOUND


@pytest.mark.parametrize("job", ["copy", "reopening"])
def test_damage_that_a_job_meets_is_left_to_a_repair(keeper, job):
    def damaged():
        raise CorruptState("a page")

    fill(keeper, 2)
    keeper.can_rebuild = True
    if job == "copy":
        keeper.snapshots(0).take = damaged
    keeper.compaction.want_snapshot(0, stored(keeper))
    keeper.tick()
    if job == "reopening":
        keeper.reopen_error = CorruptState("a page")
        keeper.installer.reinstall(0)
        keeper.tick(100)
    assert keeper.node.partitions[0].stop_cause.text == "CorruptState: a page"
    assert keeper.node.partitions[0].status is ReplicaStatus.AWAITING_COPY
    assert len(keeper.reopened) == (job == "reopening")


@pytest.mark.parametrize("end", ["read", "forgotten", "too slow"])
def test_the_log_waits_for_a_backup(keeper, end):
    index = stored(keeper)
    keeper.compaction.retention.note_backup(0, index)
    fill(keeper, 2)
    assert keeper.base(0) <= index
    if end == "read":
        keeper.compaction.retention.note_backup(0, stored(keeper))
    elif end == "forgotten":
        keeper.cluster.clock.advance(BACKUP_S)
    else:
        fill(keeper, 3)
    keeper.tick()
    assert keeper.log_bytes <= BOUND


@pytest.mark.parametrize(("writes", "copies"), [(100, 0), (400, 1)])
def test_the_log_waits_for_an_absent_node_up_to_half_of_the_state(
    monkeypatch, tmp_path, writes, copies
):
    monkeypatch.setattr(SimData, "state_bytes", lambda _: 80_000)
    (tmp_path / "simulated").mkdir()  # The nodes ask for its free space.
    monkeypatch.chdir(tmp_path)
    world = World(3, 3, log_bytes_max=6_000, setup=replace(RARE_THINGS, level_wait_s=0))
    for pair in world.pairs:
        world.connect(*pair)
    run(world, 200)
    world.crash(3, Crash.PROCESS)
    for other in (1, 2):
        world.disconnect(other, 3)
    run(world, 100, (1, 2))
    write(world, writes)
    run(world, 20, (1, 2))
    for other in (1, 2):
        assert (world.nodes[other].wal.bytes_in_use <= 6_000) == bool(copies)
        assert world.nodes[other].snapshots.latest is None
    world.restart(3)
    for pair in world.pairs:
        world.connect(*pair)
    run(world, 300)
    assert len({node.replica.digest() for node in world.nodes.values()}) == 1
    assert world.faults["snapshot installed"] == copies
    assert all(node.wal.bytes_in_use <= 6_000 for node in world.nodes.values())


@interpreted_only("it passes a fake for a compiled class")
def test_a_replay_lasts_until_the_log_of_the_start_is_applied(keeper):
    partition, log = keeper.node.partitions[0], keeper.node.wal.group(0)
    partition.group.propose(encode_entry(1, []))
    told = []
    hints = SimpleNamespace(note=lambda *_: None, note_replay=lambda is_on: told.append(is_on))
    partition.replica.progress = RowCounter(hints)
    partition.applying = EntryApplier(
        0,
        group=partition.group,
        log=log,
        replica=partition.replica,
        clock=keeper.cluster.clock,
        limits=Limits(),
    )
    assert told == [True]
    keeper.write(16384, 0)
    assert told == [True, False]
