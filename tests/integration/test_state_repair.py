"""A damaged state without a snapshot is replaced by a peer's copy, without an operator."""

import asyncio
import logging
import shutil

import pytest

from cluster.control.topology import CONTROL
from cluster.findings.partitions import awaits_copy
from cluster.state.checksum import unseal
from cluster.state.store import Table
from tests.backup.restore_kit import files_of, flip, refusal
from tests.integration.nodes_here import all_level, check_written, nodes_here, write
from tests.support.waiting import until

COUNT = 900


def cut(folder):
    with (folder / "data.mdb").open("r+b") as file:
        file.truncate(20_000)


def killed_twice(folder):
    (folder / "opening").touch()
    (folder / "opening-again").touch()


DAMAGES = {
    "cut": cut,
    "removed": shutil.rmtree,
    "data removed": lambda folder: (folder / "data.mdb").unlink(),
    "checkpoint removed": lambda folder: (folder / "checkpoint").unlink(),
    "checkpoint damaged": lambda folder: flip(folder / "checkpoint", 100),
    "opening kills": killed_twice,
}


@pytest.fixture
async def nodes(tmp_path, caplog):
    caplog.set_level(logging.INFO, "flo.snapshot")
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, COUNT)
        await all_level(nodes)
        await until(lambda: all(e.partitions[0].group.base_index for e in nodes.running.values()))
        yield nodes


async def damage(nodes, how, node=3):
    await nodes.stop(node)
    shutil.rmtree(nodes.data_dir(node) / "snapshots" / "0000")
    folder = nodes.data_dir(node) / "state" / "0000"
    how(folder)
    return folder


async def is_repaired(nodes):
    await until(lambda: nodes.running[3].partitions[0].serves)
    await all_level(nodes)


async def test_each_kind_of_damage_is_repaired_after_the_start(nodes, caplog):
    for name, how in DAMAGES.items():
        caplog.clear()
        await damage(nodes, how)
        await write(nodes, 10, tag=name)
        await nodes.start(3)
        await is_repaired(nodes)
        assert "partition 0: installing a peer's state" in caplog.text, name
        assert "partition 1: installing" not in caplog.text, name
    await nodes.stop(1)
    await write(nodes, 20, tag="it still votes")
    await check_written(nodes, COUNT)


async def test_one_kill_during_the_start_costs_no_copy(nodes, tmp_path):
    await damage(nodes, lambda folder: (folder / "opening").touch())
    said = await asyncio.to_thread(refusal, nodes.data_dir(3), "--data-dir", tmp_path / "new")
    assert "died while it opened" in said
    await nodes.start(3)
    assert nodes.running[3].partitions[0].stop_reason is None


async def test_its_files_stay_until_one_intact_replica_answers(nodes, caplog):
    folder = await damage(nodes, cut)
    before = files_of(folder)
    await nodes.stop(1, 2)
    await nodes.start(3)
    partitions = nodes.running[3].partitions
    await until(lambda: awaits_copy(partitions[0].stop_reason))
    assert "the file ends after 20000" in partitions[0].stop_reason
    assert "copying the state" not in caplog.text
    after = files_of(folder)
    assert [name for name in before if before[name] != after[name] and "data" in str(name)] == []
    await nodes.start(2)
    await is_repaired(nodes)
    await check_written(nodes, COUNT)


async def test_damage_is_repaired_while_the_node_runs_and_again(nodes, caplog):
    for _ in range(2):
        partition = nodes.running[3].partitions[0]
        partition.read_applied(lambda _: unseal(Table.KV, b"key", b"damaged"))
        assert partition.stop_reason
        parts = nodes.running[3]._parts
        nodes.running[3]._advice.log_stopped(
            parts.groups, nodes.running[3]._degrading.needs_operator
        )
        assert "  mv " not in caplog.text
        await write(nodes, 50, tag="meanwhile")
        await is_repaired(nodes)
    await check_written(nodes, COUNT)


async def test_one_intact_replica_repairs_two(nodes):
    await damage(nodes, cut, 2)
    await damage(nodes, cut, 3)
    await nodes.start(2, 3)
    await is_repaired(nodes)
    await check_written(nodes, COUNT)


async def test_the_intact_replica_lags_and_the_damaged_one_has_the_newest_entries(nodes):
    await nodes.stop(2)
    await write(nodes, 12, tag="late", keys=12)
    await all_level(nodes)
    await damage(nodes, cut)
    await nodes.stop(1)
    await nodes.start(2, 3)
    await is_repaired(nodes)
    await check_written(nodes, 12, tag="late", keys=12)


@pytest.mark.nightly
async def test_a_replica_that_lags_beyond_the_log_is_no_source(nodes, caplog):
    await nodes.stop(2)
    group = nodes.running[3].partitions[0].group
    missed = group.last_index + 1
    while group.base_index <= missed:
        await write(nodes, 300, tag="late")
    await damage(nodes, cut)
    await nodes.stop(1)
    await nodes.start(2, 3)
    await until(lambda: "this node's log begins after" in caplog.text)
    reports = nodes.running[2]._reports
    await until(lambda: reports.has_running_replica(3, 1))
    assert not reports.has_running_replica(3, 0)
    await nodes.start(1)
    await is_repaired(nodes)
    await check_written(nodes, 300, tag="late")


@pytest.mark.nightly
async def test_the_control_partition_gets_a_copy_if_state_and_snapshot_are_lost(nodes, caplog):
    while not nodes.running[3]._parts.groups[CONTROL].group.base_index:
        await write(nodes, 300)
    await nodes.stop(3)
    for folder in ("state", "snapshots"):
        shutil.rmtree(nodes.data_dir(3) / folder / str(CONTROL))
    await nodes.start(3)
    await until(lambda: nodes.running[3]._parts.groups[CONTROL].serves)
    assert f"partition {CONTROL}: installing a peer's state" in caplog.text
