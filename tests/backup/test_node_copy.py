"""Clusters that are restored from the directories of stopped nodes."""

import asyncio
import os
import shutil
from types import SimpleNamespace

import pytest

from cluster.control.data_directory import read_founding
from cluster.control.topology import CONTROL
from cluster.primitives.runs.layouts import DELIVER
from cluster.primitives.runs.posts import read_batch, read_count
from cluster.repair.state_quarantine import mark
from cluster.state.store import Table
from cluster.storage.lmdb_store import LmdbStore
from cluster.storage.sealed_files import LEVEL_FORMAT, read_sealed, write_sealed
from flo.functions._store import secrets as _secrets
from flo.wire.messages.core import KvIncr
from flo.wire.messages.run import KvCommitWithOutbox
from tests.access.kit import SECRET, running
from tests.backup.node_logs import (
    COUNTERS,
    NS,
    append,
    counting,
    is_same_everywhere,
    log_of,
    posting,
)
from tests.backup.restore_kit import (
    APART,
    client_of,
    files_of,
    fill,
    flip,
    flo,
    flo_json,
    has_all,
    refusal,
    restored,
    sources_in,
)
from tests.integration.nodes_here import all_level, check_written, nodes_here, write
from tests.support.waiting import until


async def live(folder):
    old = SimpleNamespace()
    async with running(folder, 3) as nodes, client_of(nodes) as client:
        await fill(client)
        await client.secrets.set("TOKEN", "sealed")
        await is_same_everywhere(nodes)
        await nodes.stop(3)
        await fill(client, tag="later")
        old.key = await nodes.create_key("web")
        old.running = await asyncio.to_thread(
            refusal, folder / "node-1", "--data-dir", folder / "x"
        )
    old.folder = folder
    return old


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """Three stopped nodes; the third one lacks the keys `later` and the API key."""
    return asyncio.run(live(tmp_path_factory.mktemp("old")))


@pytest.fixture
def old(original, tmp_path):
    """The directory of each node, to be changed."""
    folder = shutil.copytree(original.folder, tmp_path / "old")
    return {node: folder / f"node-{node}" for node in (1, 2, 3)}


async def counted(nodes, partition):
    """The counter, once all posts have arrived."""
    partitions = nodes.nodes[1]._core.partitions.values()
    await until(lambda: not any(each.read_applied(read_count) for each in partitions))
    async with client_of(nodes) as client:
        return (await client.kv.incr(COUNTERS[partition])).value - 1


def test_a_running_node_is_refused(original):
    assert "is in use: stop its node" in original.running
    assert not (original.folder / "x").exists()


async def test_the_most_advanced_copies_are_taken_and_not_changed(original, tmp_path):
    before = files_of(original.folder)
    sources = [original.folder / name for name in ("node-3", "node-2")]
    async with restored(sources, tmp_path, 3) as nodes, client_of(nodes, original.key) as client:
        assert sources_in(nodes.report) == {0: 2, 1: 2, CONTROL: 2}
        assert "not a restore point" in nodes.report["notes"][0]
        assert await has_all(client)
        assert await has_all(client, tag="later")
        await client.kv.put("key-0", b"")
        assert (await client.kv.get("key-0")).version > APART
    assert files_of(original.folder) == before


async def test_a_later_term_wins_over_a_longer_log_and_its_tail_is_applied(old, tmp_path):
    with log_of(old[1]) as wal:
        for _ in range(9):
            append(wal.group(0), posting(counting(0, 100)))
    with log_of(old[2]) as wal:
        log = wal.group(0)
        append(log, posting(counting(0, 1)), commits=True, term=log.last_term + 9)
        append(log, posting(counting(0, 1)))
        last = log.last_index
    async with restored(old.values(), tmp_path / "new") as nodes:
        row = nodes.report["copies"][0]
        assert (row["node"], row["entry"], row["unconfirmed"]) == (2, last, 1)
        assert await counted(nodes, 0) == 2
    text = flo("restore", old[2], "--data-dir", tmp_path / "text").stdout.splitlines()
    assert text[1].split()[:4] == ["0", "2", str(last), "1"]


async def test_a_committed_entry_wins_over_a_later_term(old, tmp_path):
    """A leader of a still later term has committed it, whose own entry neither node has."""
    shutil.rmtree(old[2] / "wal")
    shutil.copytree(old[1] / "wal", old[2] / "wal")
    with log_of(old[1]) as wal:
        log = wal.group(0)
        append(log, posting(counting(0, 100)), term=log.last_term + 9)
    with log_of(old[2]) as wal:
        append(wal.group(0), posting(counting(0, 1)), commits=True)
    async with restored([old[1], old[2]], tmp_path / "new") as nodes:
        assert await counted(nodes, 0) == 1


async def test_posts_arrive_whose_numbers_a_target_has_had(old, tmp_path):
    """Partition 1 has a post that the copy of 0 knows nothing of."""
    with log_of(old[1]) as wal:
        append(wal.group(1), (DELIVER, 0, 0, 0, 0, (5 * APART,), counting(1, 1)), commits=True)
    async with restored([old[1]], tmp_path / "new") as nodes:
        await nodes.ask(KvCommitWithOutbox(NS, 0, posts=(KvIncr(NS, COUNTERS[1], 10),)))
        assert await counted(nodes, 1) == 11


@pytest.mark.parametrize(("delivered", "total"), [(10, 11), (100, 111)])
async def test_an_unconfirmed_post_arrives_once(old, tmp_path, delivered, total):
    """The target has it, or another one with its number, which a later leader has made."""
    with log_of(old[1]) as wal:
        append(wal.group(0), posting(counting(1, 1)), commits=True)
        append(wal.group(0), posting(counting(1, 10)))
    async with restored([old[1]], tmp_path / "probe", 3, start=[1]) as nodes:
        numbers, _ = (
            nodes.nodes[1]._core.partitions[0].read_applied(lambda txn: read_batch(txn, 1, 0, 999))
        )
    with log_of(old[1]) as wal:
        assert len(numbers) == 2
        posts = counting(1, 1) + counting(1, delivered)
        append(wal.group(1), (DELIVER, 0, 0, 0, 0, tuple(numbers), posts), commits=True)
    async with restored([old[1]], tmp_path / "new") as nodes:
        assert await counted(nodes, 1) == total


async def test_keys_that_are_ahead_of_the_control_partition_hold_and_change(
    original, old, tmp_path
):
    shutil.copy(old[1] / "keys.json", old[3])
    async with restored([old[3]], tmp_path / "new") as nodes:
        assert nodes.gate().table.is_closed
        async with client_of(nodes, original.key) as client:
            assert await has_all(client)
        await nodes.remove_key("web")
        assert (nodes.gate().table.is_closed, nodes.gate().table.keys) == (True, ())


async def test_unreadable_keys_do_not_open_the_cluster(old, tmp_path):
    (old[3] / "keys.json").write_text("{")
    async with restored([old[3]], tmp_path / "new") as nodes:
        assert nodes.gate().table.is_closed
        await nodes.create_key("first")
        assert len(nodes.gate().table.keys) == 1


async def test_secrets_open_under_another_secret_by_the_keyring(old, tmp_path):
    async with restored([old[1]], tmp_path / "new", secret=SECRET[::-1]) as nodes:
        gateway = nodes.nodes[1].client().runs._gateway
        assert await _secrets.reveal(gateway, ["TOKEN"]) == {"TOKEN": "sealed"}


async def test_partitions_that_nobody_has_are_named_or_begin_empty(tmp_path):
    async with running(tmp_path / "old", 3, replication=1) as nodes, client_of(nodes) as client:
        for key in COUNTERS:
            await client.kv.incr(key)
        await nodes.create_key("web")
    source = tmp_path / "old" / "node-1"
    said = refusal(source, "--data-dir", tmp_path / "new")
    assert "no intact copy of partition 1: add the directory of node 2" in said
    assert not (tmp_path / "new").exists()
    async with restored([source, "--allow-empty"], tmp_path / "new", 3) as nodes:
        assert sources_in(nodes.report) == {0: 1, 1: None, CONTROL: 1}
        async with client_of(nodes) as client:
            assert [(await client.kv.incr(key)).value for key in COUNTERS] == [2, 1]
            await client.secrets.set("NEEDS", "the level")


async def test_an_emptied_node_is_no_copy(old, tmp_path):
    async with restored([old[1]], tmp_path / "new", 3, start=[]) as nodes:
        shutil.rmtree(tmp_path / "new" / "node-1")
        await nodes.start(1)
    said = refusal(tmp_path / "new" / "node-1", "--data-dir", tmp_path / "again")
    assert "partitions 0, 1" in said
    assert "has never heard from a leader" in said


def test_what_an_earlier_release_still_repairs_is_no_copy(old, tmp_path):
    founding = old[1] / "founding.json"
    write_sealed(founding, {**read_sealed(founding), "generation": 1}, os.fsync, LEVEL_FORMAT)
    write_sealed(old[1] / "repair.json", {"partitions": [1]}, os.fsync)
    said = refusal(old[1], "--data-dir", tmp_path / "new")
    reason = f"the node of {old[1]} is still under repair, so its data is incomplete"
    assert f"partition 1 ({reason})" in said


def test_a_damaged_log_is_named_and_another_node_used(old, tmp_path):
    segment = min((old[1] / "wal").glob("*.segment"))
    flip(segment, 200)
    said = refusal(old[1], "--data-dir", tmp_path / "new")
    assert f"partitions 0, 1, control ({segment} is damaged" in said
    ran = flo("restore", old[1], old[3], "--data-dir", tmp_path / "new")
    assert (ran.exit_code, ran.stderr.count(segment.name)) == (0, 1)
    shutil.rmtree(old[2] / "wal")
    assert f"{old[2] / 'wal'} cannot be read" in refusal(old[2], "--data-dir", tmp_path / "other")


async def test_nodes_of_two_clusters_and_a_time_are_refused(old, tmp_path):
    async with running(tmp_path / "other", 3):
        pass
    other, new = tmp_path / "other" / "node-2", ("--data-dir", tmp_path / "new")
    assert read_founding(other) == read_founding(old[1])
    assert "belongs to another cluster" in refusal(old[1], other, *new)
    assert "--at is for backups" in refusal(old[1], *new, "--at", "1h ago", exit_code=2)


async def test_snapshot_and_state_stand_in_for_each_other(tmp_path):
    async with nodes_here(tmp_path / "old") as nodes:
        await write(nodes, 900)
        await all_level(nodes)
        await until(lambda: all(nodes.running[1]._data.wal.group(n).base_index for n in (0, 1)))
        for number, partition in nodes.running[1].partitions.items():
            nodes.running[1]._parts.compaction.want_snapshot(number, partition.group.applied_index)
        await until(lambda: not nodes.running[1]._parts.compaction.has_work)
    source = tmp_path / "old" / "node-1"
    torn = source / "state" / "0000"
    (torn / "data.mdb").write_bytes((torn / "data.mdb").read_bytes()[:8192].ljust(1 << 20, b"\0"))
    (snapshot,) = (source / "snapshots" / "0001").glob("*.snapshot")
    flip(snapshot, 9000)
    before = files_of(source)
    async with restored([source], tmp_path / "new", secret=None) as nodes:
        await check_written(SimpleNamespace(endpoints=nodes.endpoint()), 900)
    assert files_of(source) == before

    (source / "state" / "0001" / "checkpoint").unlink()
    assert f"partition 1 ({snapshot} is damaged" in refusal(source, "--data-dir", tmp_path / "no")
    assert not (tmp_path / "no").exists()
    report = flo_json("restore", source, source.with_name("node-2"), "--data-dir", tmp_path / "two")
    assert sources_in(report)[1] == 2

    mark(source, 0, (2, 3))
    assert "differs from the majority" in refusal(source, "--data-dir", tmp_path / "no")
    both = [source, source.with_name("node-2")]
    async with restored(both, tmp_path / "agreed", secret=None) as nodes:
        await check_written(SimpleNamespace(endpoints=nodes.endpoint()), 900)


async def test_a_state_with_a_damaged_row_is_passed_over(tmp_path):
    async with nodes_here(tmp_path / "old") as nodes:
        await write(nodes, 900)
        await all_level(nodes)
        await until(lambda: nodes.running[1]._data.wal.group(1).base_index)
    source = tmp_path / "old" / "node-1"
    shutil.rmtree(source / "snapshots" / "0001")
    store = LmdbStore(source / "state" / "0001", boot_id=None)
    with store.write() as txn:
        txn.put(Table.HISTORY, b"cold", b"no checksum")
    store.close()
    assert "data.mdb is damaged: table HISTORY" in refusal(source, "--data-dir", tmp_path / "no")
    report = flo_json("restore", source, source.with_name("node-2"), "--data-dir", tmp_path / "two")
    assert sources_in(report)[1] == 2
