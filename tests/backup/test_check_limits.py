"""Checks of copies work without space, memory maps or an interpreter to start."""

import errno
import os
import shutil
import sys
from pathlib import Path

import lmdb
import pytest

from cluster.restore import verifying
from cluster.state.checksum import seal
from cluster.state.errors import CorruptState
from cluster.state.store import Table
from cluster.storage.copy_check import SMALL_ROWS, StateFileCopyVerifier
from cluster.storage.lmdb_pages import PageFile
from cluster.storage.lmdb_store import LmdbStore
from cluster.upkeep.hole_punching import HolePunchScheduler
from cluster.util.clock import SystemClock
from flo._backup.sets import finished_sets
from flo._util.display import now_ms
from tests.backup.client_kit import checked, cluster_of, following, has
from tests.backup.damage_kit import COLD, damage, flip, unchecked_copies
from tests.support.waiting import until

VALUES = {"contract": COLD}


@pytest.mark.parametrize("host", ["uwsgi", "frozen", "unknown"])
def test_a_program_that_embeds_python_is_not_started_as_a_checker(tmp_path, monkeypatch, host):
    store, path = LmdbStore(tmp_path / "state", boot_id="a"), tmp_path / "copy"
    keys = [b"%05d" % number for number in range(2 * SMALL_ROWS)]
    with store.write() as txn:
        txn.put_all(Table.LISTENS, [(key, seal(key, b"of " + key)) for key in keys])
    with path.open("wb") as file:
        store.copy_to(file.fileno())
    store.close()
    flip(tmp_path, b"of 09000")
    program = tmp_path / ("python-shop" if host == "frozen" else host)
    program.write_text('#!/bin/sh\ntouch "$0.started"\n')
    program.chmod(0o700)
    monkeypatch.setattr(sys, "executable", None if host == "unknown" else str(program))
    monkeypatch.setattr(sys, "frozen", host == "frozen", raising=False)
    with pytest.raises(CorruptState, match="09000"):
        StateFileCopyVerifier().check(path)
    assert not list(tmp_path.glob("*.started"))


def _no_space_for_states(monkeypatch, folder):
    def copy(source, target):
        if target.is_relative_to(folder):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(target))
        shutil.copyfile(source, target)

    monkeypatch.setattr("cluster.storage.trust.copyfile", copy)


@pytest.mark.parametrize("has_tmpdir", [True, False])
async def test_a_backup_needs_no_space_for_its_trial(tmp_path, monkeypatch, has_tmpdir):
    backups = tmp_path / "backups"
    async with cluster_of(tmp_path, partition_count=1) as node:
        await node.put(VALUES)
        with monkeypatch.context() as patch:
            _no_space_for_states(patch, backups if has_tmpdir else "/")
            ran = await node.create(backups)
    assert ("skipped the trial restore" not in ran.stderr) == has_tmpdir
    assert await has(backups, VALUES)


async def test_damaged_rows_replace_no_backup_without_a_trial_either(tmp_path, monkeypatch):
    backups = tmp_path / "backups"
    async with cluster_of(tmp_path, partition_count=1) as node:
        await node.put(VALUES)
        await node.create(backups)
        with unchecked_copies(tmp_path), monkeypatch.context() as patch:
            await damage(node, 1)
            patch.setattr("flo.cli.backup.commands.has_server", lambda: False)
            await node.create(backups)

        def no_space(*_):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        monkeypatch.setattr(verifying, "try_restore", no_space)
        async with following(node, backups) as follower:
            assert await follower._recorder.remove_before(now_ms() + 1000) == 0


async def test_a_backup_on_a_file_system_without_memory_maps_is_intact(tmp_path, monkeypatch):
    backups, real_open = tmp_path / "backups", lmdb.open

    def unmappable(path, **options):
        if Path(path).is_relative_to(backups):
            raise lmdb.Error(f"{path}: {os.strerror(errno.ENODEV)}")
        return real_open(path, **options)

    monkeypatch.setattr(lmdb, "open", unmappable)
    async with cluster_of(tmp_path, partition_count=1) as node:
        await node.put(VALUES)
        await node.create(backups)
    assert checked(backups, "--replay")["compared_cuts"] == 1
    assert await has(backups, VALUES)


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_keep_checks_only_the_files_of_a_set_that_had_its_trial(
    tmp_path, monkeypatch, is_damaged
):
    backups = tmp_path / "backups"
    async with cluster_of(tmp_path, partition_count=1) as node:
        await node.put(VALUES)
        async with following(node, backups) as follower:
            await follower._recorder.create()
            cut = await follower._recorder.create()
            if is_damaged:
                flip(cut.path.parent)
            monkeypatch.delattr(verifying, "try_restore")
            await follower._recorder.remove_before(cut.at_ms)
    assert len(finished_sets(backups)) == 1 + is_damaged


async def test_a_snapshot_that_was_given_up_repairs_as_long_as_it_exists(tmp_path, monkeypatch):
    monkeypatch.setattr("cluster.upkeep.spare_snapshots.SpareSnapshots.check", lambda *_: None)
    async with cluster_of(tmp_path, partition_count=1) as node:
        await node.put(VALUES)
        await node.compact()
        monkeypatch.setattr("cluster.upkeep.compaction.Compaction._bound_log", lambda _: None)
        monkeypatch.setattr("cluster.upkeep.retention.SNAPSHOT_S", 3600)
        await damage(node, 1)
        node.running[1]._parts.compaction.disk_limits.without_snapshot.add(0)
        await until(lambda: not node.groups(1)[0].snapshots.is_kept)
        async with node.client(timeout_ms=30_000) as client:
            assert (await client.kv.get("contract")).value == COLD


async def test_a_damaged_free_list_that_punching_finds_is_repaired(tmp_path):
    async with cluster_of(tmp_path, partition_count=1) as node:
        await node.put(VALUES)
        partition = node.groups(1)[0]
        partition.flush()
        path, size = partition.replica.backing.path / "data.mdb", os.sysconf("SC_PAGE_SIZE")
        with path.open("r+b") as file:
            os.pwrite(
                file.fileno(), bytes(size), size * max(PageFile(path, size).metas()).free.root
            )
        punching = HolePunchScheduler({0: partition}, SystemClock())
        punching.queue.append(0)
        while punching.queue:
            punching.step()
        assert partition.damage
        async with node.client(timeout_ms=30_000) as client:
            assert (await client.kv.get("contract")).value == COLD
