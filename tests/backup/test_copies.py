"""Damage gets into no snapshot and no backup; without an intact copy, the other rows are served."""

import asyncio
import shutil
from pathlib import Path

import pytest
from redis.asyncio import Redis
from redis.exceptions import ResponseError

from cluster.state.checksum import seal
from cluster.state.errors import CorruptState
from cluster.state.store import Table
from cluster.storage.copy_check import SMALL_ROWS, StateFileCopyVerifier
from cluster.storage.lmdb_store import LmdbStore
from flo import DequeueOptions, EnqueueOptions, FloError, PutOptions
from flo._backup.sets import finished_sets
from flo._util.display import now_ms
from tests.backup.client_kit import checked, cluster_of, flo, following, has
from tests.backup.damage_kit import COLD, damage, flip, unchecked_copies
from tests.support.live_files import read_each
from tests.support.waiting import until

VALUES = {"contract": COLD, **{f"c{letter}": b"fine" for letter in "abyz"}, "other": b"fine"}
PATIENT = {"timeout_ms": 30_000}


async def _fill(cluster):
    await cluster.put(VALUES)
    await cluster.compact()


def _pause_compaction(monkeypatch):
    """A snapshot would find the damage before the client does."""
    monkeypatch.setattr("cluster.upkeep.compaction.Compaction._bound_log", lambda _: None)


async def _refused(call):
    with pytest.raises(FloError, match="data that is damaged"):
        await call


def test_a_child_process_checks_a_large_copy(tmp_path):
    store, path = LmdbStore(tmp_path / "state", boot_id="a"), tmp_path / "copy"
    keys = [b"%05d" % number for number in range(2 * SMALL_ROWS)]
    with store.write() as txn:
        txn.put_all(Table.LISTENS, [(key, seal(key, b"of " + key)) for key in keys])
    with path.open("wb") as file:
        store.copy_to(file.fileno())
    store.close()
    checker = StateFileCopyVerifier()
    checker.check(path)
    flip(tmp_path, b"of 09000")
    with pytest.raises(CorruptState, match="09000"):
        checker.check(path)
    child = checker._child
    checker.close()
    assert child.returncode is not None
    with pytest.raises(InterruptedError):
        checker.check(path)


async def test_a_single_node_keeps_its_good_snapshot_and_is_rebuilt_from_it(tmp_path):
    async with cluster_of(tmp_path, partition_count=1) as node:
        await _fill(node)
        await damage(node, 1)
        await node.compact()
        async with node.client(**PATIENT) as client:
            assert (await client.kv.get("contract")).value == COLD


@pytest.mark.parametrize("folder", ["state", "snapshots"])
async def test_scrubbing_repairs_either_file_of_a_single_node(tmp_path, monkeypatch, folder):
    monkeypatch.setattr("cluster.repair.scrubbing.STEP_EVERY_S", 0)
    monkeypatch.setattr("cluster.upkeep.snapshot_jobs._RETRY_S", 0)
    async with cluster_of(tmp_path, partition_count=1) as node:
        await _fill(node)
        await damage(node, 1, folders=[folder])
        node.running[1]._scrubbing._pass_at = 0
        files = node.settings[1]["data_dir"] / folder / "0000"

        def is_repaired():
            parts = node.running[1]._parts
            is_busy = parts.compaction.has_work or parts.installer.has_work
            found = (*files.glob("data.mdb"), *files.glob("*.snapshot"))
            contents = read_each(found, Path.read_bytes).values()
            return not is_busy and any(COLD in each for each in contents)

        await until(is_repaired)


@pytest.mark.parametrize(
    ("count", "first"),
    [(1, "write"), *(pytest.param(n, "read", marks=pytest.mark.nightly) for n in (1, 3))],
)
async def test_without_an_intact_copy_the_other_rows_are_served(
    tmp_path, caplog, monkeypatch, count, first
):
    async with cluster_of(tmp_path, count, partition_count=1) as cluster:
        await _fill(cluster)
        _pause_compaction(monkeypatch)
        folders = ["state"] + ["snapshots"] * (count == 1)
        await damage(cluster, *cluster.settings, folders=folders)
        for start in range(2):
            async with cluster.client(**PATIENT) as client:
                if first == "read" and not start:
                    await _refused(client.kv.get("contract"))
                await asyncio.gather(
                    client.kv.incr("visits"),
                    _refused(client.kv.put("contract", "new")),
                    client.kv.incr("visits"),
                )
                await _refused(client.kv.get("contract"))
                assert (await client.kv.incr("visits")).value == 3 * (start + 1)
                assert (await client.kv.get("other")).value == b"fine"
            if not start:
                monkeypatch.undo()
                await cluster.compact()
                await cluster.kill()
                await cluster.start()
        await until(lambda: cluster.running[1]._parts.describe.vitals.degraded == (0,))
        assert ("discarded the unacknowledged" in caplog.text) == (first == "write")
        assert "  mv " not in caplog.text, "the damaged state is the only one"
        assert "--salvage" in (await cluster.flo("doctor")).stdout
        ran = await cluster.flo("--timeout", "1s", "backup", "create", tmp_path / "backups")
        assert ran.exit_code
        assert "damaged" in ran.stderr


async def test_no_advice_is_given_before_the_node_has_tried_a_rebuild(tmp_path, caplog):
    """It would be to move away a state that may be the only copy."""
    async with cluster_of(tmp_path, partition_count=1) as cluster:
        await _fill(cluster)
        node = cluster.running[1]
        node.partitions[0].stop_damaged("a wrong checksum")
        node._advice.log_stopped(node.partitions, node._degrading.needs_operator)
        async with cluster.client(**PATIENT) as client:
            assert (await client.kv.get("contract")).value == COLD
        assert "  mv " not in caplog.text


@pytest.mark.parametrize("work", ["cleanup", pytest.param("a timer", marks=pytest.mark.nightly)])
async def test_due_work_that_needs_a_damaged_row_blocks_no_other_rows(
    tmp_path, caplog, monkeypatch, work
):
    hour_ms = 3_600_000
    async with cluster_of(tmp_path, partition_count=1) as node:
        await node.put(dict.fromkeys(VALUES, b"fine"))
        async with node.client() as client:
            if work == "cleanup":
                await client.kv.put("contract", COLD, PutOptions(ttl_ms=hour_ms))
            else:
                await client.queue.enqueue("later", b"x", EnqueueOptions(delay_ms=hour_ms))
            await client.kv.put("short", b"x", PutOptions(ttl_ms=2 * hour_ms))
        await node.compact()
        _pause_compaction(monkeypatch)
        with node.groups(1)[0].replica.view() as (txn, _):
            text = next((row for _, row in txn.scan(Table.QUEUE_STATE, b"")), COLD)
        await damage(node, 1, folders=["state", "snapshots"], text=text)

        def is_suspended():
            node.groups(1)[0].stamps.follow(now_ms() + 3 * hour_ms)
            return f"{work} is blocked by damaged data" in caplog.text

        await until(is_suspended)
        for count in (1, 2):
            async with node.client(**PATIENT) as client:
                assert await client.kv.get("short") is None
                assert (await client.kv.incr("visits")).value == count
                partition = node.groups(1)[0]
                last = partition.group.last_index
                assert partition.schedule_time_entry()
                partition._proposing.run()
                assert partition.group.last_index == last, "no empty entries for deferred work"
                if work == "cleanup":
                    await _refused(client.kv.put("contract", "new"))
                    await client.queue.enqueue("jobs", b"x", EnqueueOptions(delay_ms=50))
                    taken = await client.queue.dequeue("jobs", 1, DequeueOptions(block_ms=20_000))
                    assert len(taken.messages) == 1
            await node.kill()
            await node.start()


@pytest.mark.nightly
@pytest.mark.parametrize("harm", ["value", "page"])
async def test_a_degraded_node_refuses_messages_and_scripts_that_need_the_damage(tmp_path, harm):
    async with cluster_of(tmp_path, partition_count=1) as node:
        async with node.client() as client, Redis.from_url(f"redis://{node.address()}") as redis:
            await client.queue.enqueue("jobs", COLD)
            await redis.hset("hash", "field", COLD)
        await node.compact()
        await node.kill()
        folder = node.settings[1]["data_dir"]
        shutil.rmtree(folder / "snapshots" / "0000")
        if harm == "value":
            flip(folder / "state")
        file = folder / "state" / "0000" / "data.mdb"
        data = file.read_bytes()
        pages = [data[at : at + 4096] for at in range(0, len(data), 4096)]
        file.write_bytes(b"".join(bytes(4096) if COLD in each else each for each in pages))
        await node.start()
        async with (
            node.client(**PATIENT) as client,
            Redis.from_url(f"redis://{node.address()}") as redis,
        ):
            await _refused(client.queue.dequeue("jobs", 1))
            for count, call in enumerate(("call('hget',", "pcall('hdel',"), 1):
                with pytest.raises(ResponseError, match="damaged"):
                    await redis.eval(f"return redis.{call} KEYS[1], 'field')", 1, "hash")
                with pytest.raises(ResponseError, match="damaged"):
                    await redis.hgetall("hash")
                assert await redis.incr("n") == count


@pytest.mark.nightly
@pytest.mark.parametrize("is_old", [False, True])
async def test_a_replaced_disk_does_not_get_the_damage_of_its_leader(tmp_path, is_old):
    async with cluster_of(tmp_path, 3, partition_count=1) as cluster:
        await _fill(cluster)
        with unchecked_copies(*[cluster.settings[1]["data_dir"]] * is_old):
            await damage(cluster, 1)
        await until(lambda: cluster.leader(0) == 1)
        await cluster.kill(3)
        shutil.rmtree(cluster.settings[3]["data_dir"])
        await cluster.start(3)
        await until(lambda: 0 in cluster.groups(3) and cluster.groups(3)[0].serves)
        with cluster.groups(3)[0].replica.view() as (txn, _):
            assert txn.get(Table.KV, b"default\0contract").endswith(COLD)


@pytest.mark.nightly
async def test_acknowledged_writes_that_cannot_be_stored_are_still_served(tmp_path, monkeypatch):
    async with cluster_of(tmp_path, partition_count=1) as node:
        async with node.client() as client:
            for value in (COLD, b"newer"):
                await client.kv.put("key", value)
        await node.compact()
        _pause_compaction(monkeypatch)
        await damage(node, 1, folders=["state", "snapshots"])
        async with node.client(**PATIENT) as client:
            await client.kv.incr("visits")
            await client.kv.put("key", b"its history grows beside the damage")
        for count in (2, 3):
            await until(lambda: node.groups(1)[0].replica.is_unflushable)
            async with node.client(**PATIENT) as client:
                assert (await client.kv.incr("visits")).value == count
            await node.kill()
            await node.start()


async def test_verify_makes_a_single_node_rebuild_its_state(tmp_path):
    async with cluster_of(tmp_path, partition_count=1) as node:
        await node.put(VALUES)
        await damage(node, 1)
        damaged = node.groups(1)[0]
        await node.flo("cluster", "verify")
        await until(lambda: node.groups(1)[0] is not damaged and node.leader(0))
        assert (await node.flo("cluster", "verify")).exit_code == 0


async def test_a_backup_takes_the_one_replica_that_is_intact(tmp_path):
    async with cluster_of(tmp_path, 3, partition_count=1) as cluster:
        await _fill(cluster)
        for node in {1, 2, 3} - {cluster.leader(0)}:
            with unchecked_copies(tmp_path):
                await damage(cluster, node)
        ran = await cluster.create(tmp_path / "backups")
    assert "a copy of a damaged state" in ran.stderr
    assert await has(tmp_path / "backups", VALUES)


@pytest.mark.parametrize("odd", [0, *(pytest.param(n, marks=pytest.mark.nightly) for n in (1, 2))])
async def test_a_replica_that_differs_spoils_no_restore_point(tmp_path, odd):
    backups = tmp_path / "backups"
    async with cluster_of(tmp_path, 3, partition_count=1) as cluster:
        await cluster.create(backups)
        replica = cluster.groups((cluster.leader(0) - 1 + odd) % 3 + 1)[0].replica
        with replica.backing.write() as txn:
            txn.put(Table.LISTENS, b"stray", seal(b"stray", b""))
        before = replica.applied_index
        await cluster.put(VALUES)
        await until(lambda: replica.applied_index > before)
        replica.flush()
        async with following(cluster, backups) as follower:
            await follower.step()
        await cluster.create(backups)
    assert checked(backups)["cuts"] == 3
    assert not any(b"stray" in each.read_bytes() for each in backups.glob("*/*.snapshot"))


async def test_a_damaged_backup_of_an_earlier_release_replaces_no_good_one(tmp_path, monkeypatch):
    backups = tmp_path / "backups"
    async with cluster_of(tmp_path, partition_count=1) as node:
        await node.put(VALUES)
        await node.create(backups)
        with unchecked_copies(tmp_path), monkeypatch.context() as patch:
            await damage(node, 1)
            patch.setattr("flo.cli.backup.commands.has_server", lambda: False)
            await node.create(backups)
        async with following(node, backups) as follower:
            assert "starting a new full backup" in follower.warnings[0]
            assert await follower._recorder.remove_before(now_ms() + 1000) == 0
    assert len(finished_sets(backups)) == 2
    for words in (["backup", "check"], ["restore", "--data-dir", tmp_path / "new"]):
        ran = flo(*words, backups)
        assert (ran.exit_code, "contract" in ran.stderr) == (1, True)
