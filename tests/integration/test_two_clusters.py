"""Nodes with the data of two clusters that were bootstrapped with the same settings."""

import asyncio
import shutil

import pytest

from cluster.control.data_directory import DataDirectory
from cluster.control.directory_files import IDENTITY_FILE, is_founded
from cluster.membership import identity_check
from cluster.membership.cluster_identity import IdentityManager
from cluster.storage.sealed_files import DataDirectoryError, read_sealed, write_sealed
from flo._util.system import sync_file
from tests.backup.restore_kit import flo
from tests.integration.kit import eventually
from tests.integration.nodes_here import all_level, check_written, nodes_here, plan_reached, write
from tests.support.waiting import until


def directory_of(nodes, node):
    return nodes.running[node]._data.directory


def conflict_of(nodes, node):
    return nodes.running[node]._handler.identities.conflict()


async def identity_of(nodes):
    await until(lambda: all(directory_of(nodes, node).identity for node in nodes.running))
    (identity,) = {directory_of(nodes, node).identity for node in nodes.running}
    return identity


def volume(nodes, name, node):
    return nodes.data_dir(node).with_name(f"{name}-{node}")


async def two_clusters(nodes, *, replaced=()):
    """Returns both identities. The accidental cluster runs, and the real one's volumes wait."""
    await write(nodes, 6, tag="real")
    for node in replaced:
        await plan_reached(nodes)
        await nodes.lose_disk(node)
        await nodes.start(node)
        await until(lambda node=node: not directory_of(nodes, node).is_founder)
    await plan_reached(nodes)
    real = await identity_of(nodes)
    await nodes.stop_all()
    for node in nodes.founders:
        nodes.data_dir(node).rename(volume(nodes, "real", node))
    await nodes.start(*nodes.founders)
    await write(nodes, 6, tag="accident")
    return real, await identity_of(nodes)


async def attach_volume(nodes, node):
    if node in nodes.running:
        await nodes.stop(node)
    nodes.data_dir(node).rename(volume(nodes, "accident", node))
    volume(nodes, "real", node).rename(nodes.data_dir(node))


async def test_a_rolling_restart_onto_the_real_volumes_ends_with_the_real_data(tmp_path, caplog):
    async def doctor_names_both():
        ran = await asyncio.to_thread(flo, "doctor", "--host", nodes.endpoints)
        return ran.exit_code and real in ran.stdout and accident in ran.stdout

    async with nodes_here(tmp_path) as nodes:
        real, accident = await two_clusters(nodes, replaced=[3])
        await attach_volume(nodes, 3)
        await nodes.start(3)
        await eventually("doctor fails", doctor_names_both)
        assert f"({accident} on nodes 1 and 2, {real} on node 3): check the volumes" in caplog.text
        assert not nodes.running[3]._handler.linked
        await check_written(nodes, 6, tag="accident")
        for node in (2, 1):
            await attach_volume(nodes, node)
            await nodes.start(node)
        await plan_reached(nodes)
        await check_written(nodes, 6, tag="real")
        assert not any(conflict_of(nodes, node) for node in nodes.running)
    assert not [*tmp_path.rglob("diverged-*"), *tmp_path.rglob("damaged-*")]


@pytest.mark.parametrize("joins", [False, True])
async def test_an_empty_node_that_hears_two_identities_joins_neither(
    tmp_path, monkeypatch, caplog, joins
):
    monkeypatch.setattr(identity_check, "WAIT_S", 60.0)
    async with nodes_here(tmp_path) as nodes, asyncio.TaskGroup() as tasks:
        real, accident = await two_clusters(nodes)
        await nodes.lose_disk(1)
        await attach_volume(nodes, 3)
        await nodes.start(3)
        settings = {"members": (), "node_id": 1, "join": [nodes.peers[2], nodes.peers[3]]}
        start = tasks.create_task(nodes.start(1, **settings if joins else {}))
        if joins:
            await until(lambda: "not joined" in caplog.text and accident in caplog.text)
            assert not is_founded(nodes.data_dir(1))
        else:
            await start
            await until(lambda: conflict_of(nodes, 1))
            assert not directory_of(nodes, 1).identity
            assert not nodes.running[1]._handler.linked
        await attach_volume(nodes, 2)
        await nodes.start(2)
        await start
        assert await identity_of(nodes) == real
        await until(lambda: not directory_of(nodes, 1).is_founder)
        await plan_reached(nodes)
        await check_written(nodes, 6, tag="real")


@pytest.mark.parametrize("form", ["present", "earlier", "missing"])
async def test_a_directory_knows_its_identity_without_peers_after_a_renewal(tmp_path, form):
    async with nodes_here(tmp_path) as nodes:
        identity = await identity_of(nodes)
        await write(nodes, 6)
        await all_level(nodes)
        control = nodes.running[1]._parts.groups[0xFFFF].group
        await until(lambda: control.applied_index == control.last_index)
        nodes.running[1]._data.marks.note_lost(1 << 40)
        await nodes.stop_all()
        file = nodes.data_dir(1) / IDENTITY_FILE
        content = {name: it for name, it in read_sealed(file).items() if name != "is_kept"}
        if form == "missing":
            file.unlink()
        else:
            shutil.rmtree(nodes.data_dir(1) / "state/65535")
        if form == "earlier":
            write_sealed(file, content, sync_file)
        for _ in range(2):
            await nodes.start(1)
            assert not directory_of(nodes, 1).is_founder
            assert directory_of(nodes, 1).identity == identity
            await nodes.stop(1)


async def test_an_open_link_is_closed_when_a_node_learns_another_identity(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        identity = await identity_of(nodes)
        await until(lambda: all(it._identity._confirmed for it in nodes.running.values()))
        nodes.running[3]._handler.identities.learn("a" * 32)
        await until(lambda: not nodes.running[3]._handler.linked)
        await until(lambda: f"{identity} on nodes 1 and 2" in conflict_of(nodes, 1))


async def test_a_new_cluster_acknowledges_no_write_before_it_has_an_identity(tmp_path, monkeypatch):
    monkeypatch.setattr(IdentityManager, "_answered", lambda *_: None)
    async with nodes_here(tmp_path) as nodes, asyncio.TaskGroup() as tasks:
        writing = tasks.create_task(write(nodes, 1))
        own = [each for core in nodes.running.values() for each in core.partitions.values()]
        await until(lambda: any(each.group.is_ready and each.unanswered for each in own))
        await until(lambda: all(core._identity._is_asking for core in nodes.running.values()))
        assert not writing.done()
        assert not any(each.commands_applied for each in own)
        nodes.running[1]._handler.identities.learn("a" * 32)


async def test_an_identity_counts_only_once_it_is_saved(tmp_path, monkeypatch, caplog):
    def write_all_but_the_identity(self, name, content, write=DataDirectory._write):
        if name == IDENTITY_FILE:
            raise DataDirectoryError("no space left")
        write(self, name, content)

    async with nodes_here(tmp_path) as nodes:
        identity = await identity_of(nodes)
        await nodes.lose_disk(3)
        with monkeypatch.context() as patch:
            patch.setattr(DataDirectory, "_write", write_all_but_the_identity)
            await nodes.start(3)
            await until(lambda: "node 3 cannot save its identity: no space left" in caplog.text)
            assert not directory_of(nodes, 3).identity
            assert not nodes.running[3]._handler.linked
        assert await identity_of(nodes) == identity
        assert read_sealed(nodes.data_dir(3) / IDENTITY_FILE)["identity"] == identity


async def test_a_directory_that_served_without_an_identity_takes_none_from_strangers(
    tmp_path, monkeypatch
):
    async with nodes_here(tmp_path) as nodes:
        real = await identity_of(nodes)
        await nodes.lose_disk(3)
        await nodes.start(3)
        await until(lambda: not directory_of(nodes, 3).is_founder)
        await plan_reached(nodes)
        await nodes.stop_all()
        for node in nodes.founders:
            nodes.data_dir(node).rename(volume(nodes, "real", node))
        with monkeypatch.context() as patch:
            patch.setattr(IdentityManager, "tick", lambda _: None)
            await nodes.start(*nodes.founders)
            await write(nodes, 6)
            await nodes.stop_all()
        await attach_volume(nodes, 3)
        await nodes.start(1, 3)
        expected = f"(no identity yet on node 1, {real} on node 3)"
        await until(lambda: expected in conflict_of(nodes, 1))
        assert not nodes.running[1]._handler.linked
        await nodes.start(2)
        await until(lambda: directory_of(nodes, 1).identity)
        assert directory_of(nodes, 1).identity != real
