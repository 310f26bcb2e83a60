"""`flo restore --salvage` saves what is readable, lists the rest, and leaves a usable state."""

import asyncio
import shutil
from random import Random

import pytest
from redis.asyncio import Redis

from cluster.restore.offline import OfflineRequestExecutor
from cluster.restore.replay import replayed
from cluster.restore.salvage.backups import salvage_backup
from cluster.restore.salvage.pages import DamagedLmdbReader
from cluster.restore.states import ScratchPartitionStores
from cluster.state.checksum import seal
from cluster.state.errors import CorruptState
from cluster.state.store import Table
from cluster.storage.copy_check import check_copy
from cluster.storage.lmdb_store import LmdbStore, read_copy
from flo._backup.files import quiet
from flo._backup.sets import chain_to, choose
from tests.backup.client_kit import DAY_MS, cluster_of
from tests.backup.damage_kit import COLD, flip
from tests.backup.every_object import PARTITIONS, back_up_under_load
from tests.backup.restore_kit import client_of, flo_json, refusal, restored

PAGE = 4096


def _harmed(data, rng):
    """A flipped bit, often in the header of a page, or a zeroed page."""
    data, start = bytearray(data), PAGE * rng.randrange(len(data) // PAGE)
    if rng.random() < 0.3:
        data[start : start + PAGE] = bytes(PAGE)
    else:
        at = rng.choice([rng.randrange(48), rng.randrange(PAGE), PAGE - 1 - rng.randrange(300)])
        data[start + at] ^= 1 << rng.randrange(8)
    return data


@pytest.mark.parametrize("count", [40, pytest.param(1000, marks=pytest.mark.nightly)])
def test_each_row_is_saved_or_in_a_hole(tmp_path, count):
    store, path, rng = LmdbStore(tmp_path / "state", boot_id="a"), tmp_path / "copy", Random(1)
    keys = [b"ns\0%04d" % number + b"." * 400 for number in range(100)]
    rows = {
        key: seal(key, bytes(32) + rng.randbytes(rng.choice([9] * 30 + [5000]))) for key in keys
    }
    with store.write() as txn:
        txn.put_all(Table.KV, rows.items())
    with path.open("wb") as file:
        store.copy_to(file.fileno())
    store.close()
    intact = path.read_bytes()
    for seed in range(count):
        path.write_bytes(_harmed(intact, Random(seed)))
        with path.open("rb") as opened:
            file = DamagedLmdbReader(opened)
            saved = set(file.rows())
        assert saved <= {(Table.KV, *each) for each in rows.items()}, seed
        missing = rows.keys() - {key for _, key, _ in saved}
        assert len(missing) <= PAGE // 400, f"more than one leaf with seed {seed}"
        for key in missing:
            assert any(first <= key <= (last or first) for _, first, last in file.holes), seed
        try:
            check_copy(path)
        except CorruptState:
            continue
        assert not missing, seed


async def _write(node):
    async with node.client() as client, Redis.from_url(f"redis://{node.address()}") as redis:
        await node.put({"contract": COLD, "misnamed": b"x", "other": b"fine"})
        for value in (b"first", COLD, b"last"):
            await client.queue.enqueue("jobs", value)
            await client.stream.append("events", value)
            await redis.rpush("list", value)
            await redis.hset("hash", value[:1], value)


@pytest.mark.parametrize("kind", ["directory", pytest.param("backup", marks=pytest.mark.nightly)])
async def test_damaged_rows_are_dropped_only_on_request(tmp_path, kind):
    async with cluster_of(tmp_path, partition_count=1) as node:
        await _write(node)
        await node.compact()
        await node.put({"late": b"in the log"})
        await node.create(tmp_path / "backups")
    source = tmp_path / "backups" if kind == "backup" else node.settings[1]["data_dir"]
    for folder in [source] if kind == "backup" else [source / "state", source / "snapshots"]:
        flip(folder)
        flip(folder, b"misnamed")
    assert "--salvage" in refusal(source, "--data-dir", tmp_path / "refused")
    async with (
        restored([source, "--salvage"], tmp_path / "new", partition_count=1) as nodes,
        client_of(nodes) as client,
        Redis.from_url(f"redis://{nodes.endpoint()}") as redis,
    ):
        lost = [each["what"] for each in nodes.report["lost"]]
        assert lost[:3] == ["key 'contract'", "key 'misnamed'", "message 2 of queue 'jobs'"]
        for line, name in zip(lost[3:], ("stream 'events'", "list'", "hash'"), strict=True):
            assert name in line
        assert await client.kv.get("contract") is None
        assert (await client.kv.get("late")).value == b"in the log"
        taken, read = await client.queue.dequeue("jobs", 9), await client.stream.read("events")
        assert [each.payload for each in (*taken.messages, *read.records)] == [
            b"first",
            b"last",
        ] * 2
        assert await redis.lpop("list", 9) == [b"first", b"last"]
        assert await redis.hlen("hash") == 2


async def test_a_large_string_that_has_lost_a_chunk_is_dropped_whole(tmp_path):
    async with (
        cluster_of(tmp_path, partition_count=1) as node,
        Redis.from_url(f"redis://{node.address()}") as redis,
    ):
        await redis.set("large", COLD, px=DAY_MS)
        await redis.append("large", b"x" * 20_000)
        await redis.setrange("sparse", 20_000, b"x")
        await node.compact()
    source = node.settings[1]["data_dir"]
    for folder in (source / "state", source / "snapshots"):
        flip(folder)
    async with (
        restored([source, "--salvage"], tmp_path / "new", partition_count=1) as nodes,
        Redis.from_url(f"redis://{nodes.endpoint()}") as redis,
    ):
        assert await redis.keys() == [b"sparse"]
        assert await redis.get("sparse") == bytes(20_000) + b"x"
        lost = [each["what"] for each in nodes.report["lost"]]
        assert "key '{.}large' in namespace 'redis0'" in lost


def _has(folder, text):
    return any(text in each.read_bytes() for each in folder.rglob("*.snapshot"))


@pytest.mark.parametrize("harm", ["flipped", "truncated"])
async def test_a_damaged_log_is_read_up_to_its_damage(tmp_path, harm):
    async with cluster_of(tmp_path, partition_count=1) as node:
        for value in (b"before it", COLD, b"after it"):
            await node.put({value.decode(): b"x"})
    source = node.settings[1]["data_dir"]
    if harm == "flipped":
        flip(source / "wal")
    for file in source.glob("wal/*.segment"):
        file.write_bytes(file.read_bytes().partition(COLD)[0])
    flo_json("restore", source, "--salvage", "--data-dir", tmp_path / "whole")
    assert _has(tmp_path / "whole", b"after it")
    shutil.rmtree(source / "state")
    report = flo_json("restore", source, "--salvage", "--data-dir", tmp_path / "new")
    assert report["lost"][0]["what"].startswith("any writes after")
    assert _has(tmp_path / "new", b"before it")


@pytest.mark.nightly
async def test_the_intact_state_of_a_lagging_directory_gets_the_longer_log(tmp_path):
    async with cluster_of(tmp_path, 3, partition_count=1) as cluster:
        await cluster.put({"contract": COLD})
        await cluster.compact()
        await cluster.kill(3)
        await cluster.put({"late": b"in the log"})
    first, _, third = (each["data_dir"] for each in cluster.settings.values())
    flip(first / "state")
    shutil.rmtree(first / "snapshots" / "0000")
    flo_json("restore", first, third, "--data-dir", tmp_path / "new")
    assert _has(tmp_path / "new", COLD)
    assert _has(tmp_path / "new", b"in the log")


def _objects(states):
    async def read():
        return [each async for each in offline.export()]

    offline = OfflineRequestExecutor(states)
    offline.settle()
    return asyncio.run(read())


def _damages(file, rng, tables):
    """The content with an unused byte changed, with a damaged row of each table that is not in
    `tables` yet, and with random damage."""
    data = file.read_bytes()
    with read_copy(file) as txn:
        rows = {table: list(txn.scan(table, b"")) for table in Table}
    chosen = [rng.choice(rows[table]) for table in rows.keys() - tables if rows[table]]
    if not tables:
        yield data[:4000] + b"?" + data[4001:]
        kinds = {key[:2]: (key, row) for key, row in rows[Table.KV] if not key[0]}
        chosen += [*kinds.values(), *(each for each in rows[Table.META] if each[0] == b"state")]
    tables |= {table for table in rows if rows[table]}
    for _, row in chosen:
        yield data.replace(row, bytes([row[0] ^ 1]) + row[1:])
    for _ in range(2):
        yield _harmed(data, rng)


@pytest.mark.nightly
def test_a_state_with_every_kind_of_object_stays_usable(tmp_path):
    chain = chain_to(choose(asyncio.run(back_up_under_load(tmp_path)).backup))
    with replayed(chain, tmp_path / "intact") as states:
        count = len(_objects(states))
    rng, tables = Random(1), set()
    for file in sorted(chain[0].parent.glob("*.snapshot")):
        intact = file.read_bytes()
        for data in _damages(file, rng, tables):
            file.write_bytes(data)
            with ScratchPartitionStores(tmp_path / "work", PARTITIONS) as states:
                lost = [what for _, what in salvage_backup(states, chain, quiet, lambda _: None)]
                left = len(_objects(states))
                assert not any(each.startswith("all its data") for each in lost)
                assert left >= count or not all(each.startswith("internal") for each in lost)
                states.at_ms += DAY_MS  # Timers and expiries follow the indexes.
                _objects(states)
            shutil.rmtree(tmp_path / "work")
        file.write_bytes(intact)
