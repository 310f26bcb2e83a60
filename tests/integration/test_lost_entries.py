"""A node that has forgotten entries does not outvote the one that has them."""

import asyncio
import errno
import os
import shutil
from itertools import permutations

import pytest

from cluster.control.topology import CONTROL
from cluster.errors import StartError
from cluster.storage.files import SyncFailed
from cluster.storage.wal_errors import WalDamaged
from flo import FloClient, FloError
from tests.backup.restore_kit import flo
from tests.integration.nodes_here import (
    LIMITS,
    WAL,
    NodesHere,
    all_level,
    check_written,
    nodes_here,
    plan_reached,
    write,
)
from tests.support.builds import interpreted_only
from tests.support.nodes import EmbeddedNodes
from tests.support.waiting import until


async def _copy(nodes, node):
    await nodes.stop(node)
    copy = shutil.copytree(nodes.data_dir(node), nodes.data_dir(node).with_name("copy"))
    await nodes.start(node)
    return copy


def _roll_back(path, copy):
    """As the snapshot of a volume does it, which keeps the inodes."""
    for folder in ("wal", "state", "snapshots"):
        shutil.rmtree(path / folder)
    shutil.copytree(copy, path, dirs_exist_ok=True)


def _cut_log(path, at=1000):
    os.truncate(min(path.glob("wal/*.segment")), at)


async def _control_has_entries(nodes):
    """A restore refuses a control replica that has never heard from a leader."""

    def has_applied(core):
        control = core._parts.groups.get(CONTROL)
        return control is not None and control.group.applied_index > 1

    await until(lambda: all(map(has_applied, nodes.running.values())))


async def _repaired(nodes, node, *, keeps_data=False):
    if keeps_data:
        await until(lambda: not nodes.running[node]._data.directory.is_founder, "it is exposed")
    else:
        await until((nodes.data_dir(node) / "damaged-1").exists, "its files are moved aside")
    await until(lambda: not nodes.running[node]._is_closed, "it has restarted")
    await plan_reached(nodes)
    await all_level(nodes)
    assert len(list(nodes.data_dir(node).parent.glob("node-*/damaged-*"))) == (not keeps_data)


@pytest.mark.nightly(after=2)
@pytest.mark.parametrize("loss", ["rolled back", "copied", "cut"])
@pytest.mark.parametrize("order", list(permutations((2, 3, 1))), ids=str)
async def test_writes_survive_a_forgetful_and_a_lagging_node(tmp_path, order, loss):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 6)
        await plan_reached(nodes)
        if loss == "copied":  # Only node 1 will know that the copy is old.
            await nodes.stop(3)
        copy, path = await _copy(nodes, 2), nodes.data_dir(2)
        if loss != "copied":
            await write(nodes, 6)
            marks = nodes.running[3]._data.marks.peers
            own = nodes.running[2]._marks._own
            await until(lambda: marks[own.incarnation].last > own.first, "node 3 has a later mark")
            await nodes.stop(3)
        await write(nodes, 6, tag="late")
        await nodes.stop(2, 1)
        if loss == "cut":
            _cut_log(path)
        elif loss == "rolled back":
            _roll_back(path, copy)
        else:
            shutil.rmtree(path)
            copy.rename(path)
        await nodes.start(*order[:2])
        if order[2] == 1:
            async with FloClient(nodes.endpoint(3)) as client:
                with pytest.raises(FloError):
                    await client.kv.get("late-0", timeout_ms=2500)
        await nodes.start(order[2])
        await check_written(nodes, 6, tag="late")
        await _repaired(nodes, 2, keeps_data=loss != "cut")
        await nodes.stop(1)
        await check_written(nodes, 6, tag="late")


async def test_the_client_of_an_embedded_node_outlasts_its_restart(tmp_path):
    async with EmbeddedNodes(tmp_path, 3, wal=WAL, limits=LIMITS) as nodes:
        await nodes.start(1, 2, 3)
        await nodes.ready()
        copy = await _copy(nodes, 2)
        await nodes.client(2).kv.incr("count", timeout_ms=30_000)
        marks = nodes.running[2]._core._marks
        await until(lambda: marks._own.last > marks._own.first, "it has written its log")
        await nodes.stop(2)
        _roll_back(nodes.data_dir(2), copy)
        await nodes.start(2)
        client, counts = nodes.client(2), [1]
        while len(counts) < 5 or nodes.running[2]._core._data.directory.is_founder:
            counts.append((await client.kv.incr("count", timeout_ms=30_000)).value)
            assert len(counts) < 10_000
        assert counts == list(range(1, len(counts) + 1))
        await nodes.ready()


@pytest.mark.nightly
@pytest.mark.parametrize("node", [1, 3], ids=["founded alone", "joined"])
async def test_a_node_of_a_grown_cluster_returns_to_it(tmp_path, node):
    async with nodes_here(tmp_path, 1, 2, 3, founders=1) as nodes:
        await write(nodes, 6)
        await plan_reached(nodes)
        await nodes.stop(node)
        shutil.rmtree(nodes.data_dir(node) / "wal")
        for name in ("founding.json", "members.json"):
            (nodes.data_dir(node) / name).unlink()
        await nodes.start(node)
        await _repaired(nodes, node)
        await check_written(nodes, 6)


@pytest.mark.nightly
async def test_damage_found_while_running_waits_for_the_others(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 80)
        await all_level(nodes)
        await nodes.stop(3)
        await until(lambda: not nodes.running[2]._network.connected(3), "node 3 is missed")
        _cut_log(nodes.data_dir(2), 0)
        log = nodes.running[2]._data.wal.group(0)
        with pytest.raises(WalDamaged, match="does not match its checksum"):
            log.entries(log.first_index, log.last_index)
        await write(nodes, 6, tag="late")
        assert not (nodes.data_dir(2) / "damaged-1").exists()
        await nodes.start(3)
        await _repaired(nodes, 2)
        await check_written(nodes, 6, tag="late")


@pytest.mark.nightly
async def test_three_damaged_nodes_serve_nothing_and_can_be_restored(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 6)
        await _control_has_entries(nodes)
        await all_level(nodes)
        await nodes.stop_all()
        for node in (1, 2, 3):
            _cut_log(nodes.data_dir(node), 200_000)
        await nodes.start(1, 2, 3)
        async with FloClient(nodes.endpoints) as client:
            with pytest.raises(FloError):
                await client.kv.get("key-0", timeout_ms=3000)
        doctor = await asyncio.to_thread(flo, "doctor", "--host", nodes.endpoints)
        assert "flo restore" in " ".join(doctor.stdout.split())
    sources = [*tmp_path.glob("node-*"), *tmp_path.glob("node-*/damaged-1")]
    ran = await asyncio.to_thread(flo, "restore", *sources, "--data-dir", tmp_path / "new/node-1")
    assert ran.exit_code == 0, ran.stderr
    async with nodes_here(tmp_path / "new", founders=1) as nodes:
        await check_written(nodes, 6)


@pytest.mark.nightly
async def test_the_advice_for_a_damaged_majority_restores_the_latest_writes(tmp_path, caplog):
    advice = "the `damaged-N` folders of nodes 1 and 2"
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 6)
        await _control_has_entries(nodes)
        await all_level(nodes)
        await nodes.stop(3)
        await write(nodes, 6, tag="late")
        await nodes.stop(1, 2)
        for node in (1, 2):
            _cut_log(nodes.data_dir(node), 200_000)
        await nodes.start(1, 2, 3)
        await until(lambda: advice in caplog.text, "the log has the advice")
        doctor = await asyncio.to_thread(flo, "doctor", "--host", nodes.endpoints)
        assert advice in doctor.stdout
    sources = list(tmp_path.glob("node-*"))
    ran = await asyncio.to_thread(flo, "restore", *sources, "--data-dir", tmp_path / "partial")
    assert ran.stderr.count("damaged-1 is not used") == 2
    sources += tmp_path.glob("node-*/damaged-1")
    ran = await asyncio.to_thread(flo, "restore", *sources, "--data-dir", tmp_path / "new/node-1")
    assert "damaged-1 is not used" not in ran.stderr
    async with nodes_here(tmp_path / "new", founders=1) as nodes:
        await check_written(nodes, 6, tag="late")


async def test_a_single_node_refuses_to_start_and_is_restored_with_a_warning(tmp_path):
    async with nodes_here(tmp_path, founders=1) as nodes:
        await write(nodes, 6)
        await _control_has_entries(nodes)
        await write(nodes, 6, tag="late")
        await nodes.stop(1)
        path = nodes.data_dir(1)
        _cut_log(path, min(path.glob("wal/*.segment")).read_bytes().index(b"late-"))
        with pytest.raises(StartError, match="flo restore"):
            await nodes.start(1)
    ran = await asyncio.to_thread(flo, "restore", path, "--data-dir", tmp_path / "new/node-1")
    assert (ran.exit_code, "is truncated" in ran.stderr) == (0, True), ran.stderr
    async with nodes_here(tmp_path / "new", founders=1) as nodes:
        await check_written(nodes, 6)


@pytest.mark.nightly
async def test_an_old_copy_of_one_of_two_voters_catches_up(tmp_path):
    async with NodesHere(tmp_path, 2) as nodes:
        for node in (1, 2):
            nodes.settings[node]["replication"] = 2
        await nodes.start(1, 2)
        await write(nodes, 6)
        copy = await _copy(nodes, 2)
        await write(nodes, 6, tag="late")
        await nodes.stop(2)
        _roll_back(nodes.data_dir(2), copy)
        await nodes.start(2)
        await _repaired(nodes, 2, keeps_data=True)
        await check_written(nodes, 6, tag="late")


@interpreted_only("it replaces a method of the data")
async def test_a_failed_sync_of_the_new_control_replica_stops_the_node(tmp_path):
    def fail(_number):
        raise SyncFailed("state/65535", OSError(errno.EIO, "broken"))

    async with NodesHere(tmp_path, 1) as nodes:
        await nodes.start(1)
        nodes.running[1]._data._open_replica = fail
        await until(lambda: nodes.failures, "it stops")
        assert "state/65535 could not be synced" in str(nodes.failures[0])
