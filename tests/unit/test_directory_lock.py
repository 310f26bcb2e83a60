"""The owner of a directory, among imitated machines without shared locks, with a fake clock."""

import asyncio
import errno
import os
import shutil
from contextlib import ExitStack, closing

import pytest

from cluster import Node, NodeConfig, NodeFailedError, StartError
from cluster.assembly.data import OpenNodeStorage
from cluster.restore.node_files import NodeFiles
from cluster.storage.files import DiskStorage
from flo import FloError
from flo._backup.files import BackupError
from flo._util import directory_lock
from flo._util.directory_lock import EXPIRY_S, OVERDUE_S, DirectoryLock
from flo._util.system import file_system_of
from flo.cli.up import checks
from flo.cli.up.errors import UpError
from tests.support.machines import Machines
from tests.support.ports import free_base_port
from tests.support.systems import linux_only
from tests.support.waiting import until, until_sync


@pytest.fixture
def machines(monkeypatch):
    return Machines(monkeypatch)


@pytest.fixture
def lock_of(machines, tmp_path):
    with ExitStack() as stack:
        yield lambda name, at=tmp_path: stack.enter_context(closing(machines.lock(name, at)))


@pytest.fixture
def owner(lock_of):
    lock = lock_of("one")
    assert lock.claim()
    return lock


@pytest.fixture
def config(tmp_path):
    return NodeConfig(tmp_path, listen=f"127.0.0.1:{free_base_port(1)}", partition_count=1)


def contents(directory):
    """Without LMDB's tables of readers."""
    files = [each for each in directory.rglob("*") if each.is_file() and each.name != "lock.mdb"]
    return {each: each.read_bytes() for each in files}


def test_a_newcomer_is_refused_when_the_record_changes(owner, lock_of, machines):
    newcomer = lock_of("two")
    assert not newcomer.claim()
    machines.now += 100 * EXPIRY_S
    assert owner.refresh()
    with pytest.raises(BlockingIOError, match=rf"in use by another process \(pid {os.getpid()} on"):
        newcomer.claim()
    newcomer.close()
    assert owner.refresh()


def test_a_newcomer_takes_over_when_the_record_has_expired(owner, lock_of, machines):
    newcomer = lock_of("two")
    assert not newcomer.claim()
    machines.now += EXPIRY_S - 0.1
    assert not newcomer.claim()
    machines.now += 0.2
    assert newcomer.claim()
    with pytest.raises(OSError, match="has taken over"):
        owner.confirm()
    owner.close()
    assert newcomer.refresh()


def test_nobody_waits_after_a_clean_stop(owner, lock_of):
    waiting = lock_of("two")
    assert not waiting.claim()
    owner.close()
    assert waiting.claim()


def test_the_same_mount_does_not_wait(owner, lock_of):
    owner.close(hands_over=True)
    assert not lock_of("two").claim()
    assert lock_of("one").claim()


def test_without_a_boot_id_no_mount_is_the_same(lock_of):
    opener, node = lock_of(None), lock_of(None)
    assert opener.claim()
    assert not node.claim()
    opener.close(hands_over=True)
    assert node.claim()


def test_a_copy_on_a_local_disk_does_not_wait(owner, lock_of, machines, tmp_path, tmp_path_factory):
    copy = tmp_path_factory.mktemp("copy")
    shutil.copy(tmp_path / "lock", copy)
    assert not lock_of("two", copy).claim()
    machines.file_system = "ext4"
    assert lock_of("two", copy).claim()
    assert (copy / "lock").read_bytes() == b""
    assert owner.refresh()


@pytest.mark.parametrize("content", [b"\xff" * 70_000, b"half a", b"a b c d e\n"], ids=len)
def test_no_content_of_the_file_keeps_a_newcomer_out(content, lock_of, machines, tmp_path):
    (tmp_path / "lock").write_bytes(content)
    newcomer = lock_of("two")
    if not newcomer.claim():
        machines.now += EXPIRY_S
        assert newcomer.claim()


@pytest.mark.parametrize(("kind", "warns"), [("nfs4", True), ("newfs", True), ("", False)])
def test_an_unknown_file_system_is_not_local(kind, warns, lock_of, machines, caplog):
    machines.file_system = kind
    lock = lock_of("one")
    lock.warn_unless_local()
    assert not lock.is_local
    assert (f"machines may share ({kind})" in caplog.text) == warns


@linux_only
def test_the_type_of_a_file_system_is_read():
    with open("/proc/version") as file:
        assert file_system_of(file.fileno()) == "proc"
    assert file_system_of(-1) == ""


def test_a_thread_refreshes_the_record_in_place(lock_of, tmp_path, monkeypatch):
    monkeypatch.setattr(directory_lock, "REFRESH_S", 0.01)
    lock_of("one").hold()
    path = tmp_path / "lock"
    first, before = path.read_bytes(), path.stat()
    until_sync(lambda: path.read_bytes() != first)
    assert (path.stat().st_ino, path.stat().st_size) == (before.st_ino, before.st_size)


def test_an_owner_that_cannot_refresh_stops_writing_until_it_can(owner, machines, monkeypatch):
    def fail(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(directory_lock, "sync_data", fail)
        owner.confirm()
        machines.now += OVERDUE_S
        with pytest.raises(OSError, match="No space"):
            owner.confirm()
        assert not owner.is_lost()
    owner.confirm()


def test_a_late_refresh_does_not_win_the_directory_back(owner, machines, tmp_path):
    late = (tmp_path / "lock").read_bytes()[:256].replace(b" 1 ", b" 2 ", 1)
    with closing(machines.take_over("two", tmp_path)), open(tmp_path / "lock", "r+b", 0) as file:
        file.write(late)  # And an I/O error has kept the owner from checking the intent.
        assert not owner.refresh()


def test_an_owner_is_replaced_with_its_lock_file(owner, lock_of, tmp_path):
    (tmp_path / "lock").unlink()
    assert lock_of("two").claim()
    assert not owner.refresh()


def test_a_replaced_owner_changes_no_file_of_the_log(owner, machines, tmp_path):
    storage = DiskStorage(str(tmp_path / "wal"), owner.confirm)
    with closing(storage), closing(storage.create("a")) as new, closing(storage.open("a")) as old:
        new.write_at(0, b"first")
        with closing(machines.take_over("two", tmp_path)):
            for change in (
                *(lambda: new.write_at(0, b"x"), lambda: old.write_at(0, b"x"), old.sync),
                *(lambda: storage.create("a"), lambda: storage.rename("a", "b")),
                lambda: storage.remove("a"),
            ):
                with pytest.raises(OSError, match="has taken over"):
                    change()
    assert (tmp_path / "wal" / "a").read_bytes() == b"first"


@pytest.mark.parametrize("noticed_by", ["tick", "log"])
async def test_a_replaced_node_fails_and_leaves_the_data(noticed_by, machines, config, monkeypatch):
    async with Node(config) as node:
        client = node.client()
        await client.kv.put("a", b"1", timeout_ms=60_000)
        await node._core.quiesce(lambda: True, 60)
        with closing(machines.take_over("two", config.data_dir)):
            before = contents(config.data_dir)
            if noticed_by == "log":
                node._core._tick_timer.cancel()
                with pytest.raises(FloError):
                    await client.kv.put("b", b"2")
            with pytest.raises(NodeFailedError, match="has taken over the data directory"):
                await node.wait_failed()
            await node.stop()
            after = contents(config.data_dir)
            assert [each for each in before | after if before.get(each) != after.get(each)] == []


async def test_a_node_awaits_the_expiry_without_blocking_its_loop(owner, machines, config, caplog):
    machines.current = "two"
    node = Node(config, wait_s=0)
    starting = asyncio.create_task(node.start())
    await until(lambda: "checking for up to 10 s" in caplog.text)
    machines.now += EXPIRY_S
    await starting
    await node.stop()
    assert caplog.text.count("checking for up to") == caplog.text.count("machines may share") == 1


async def test_a_node_is_refused_or_waits_for_a_live_owner(owner, machines, config, caplog):
    machines.current = "two"
    refused = asyncio.create_task(Node(config, wait_s=0).start())
    await until(lambda: owner.refresh() and refused.done())
    with pytest.raises(StartError, match=r"in use by another process \(pid"):
        await refused
    node = Node(config)
    starting = asyncio.create_task(node.start())
    await until(lambda: owner.refresh() and "waiting up to" in caplog.text)
    owner.close()
    await starting
    await node.stop()


async def test_a_restart_does_not_wait_for_its_own_record(machines, config, caplog):
    async with Node(config) as node:
        await node.client().kv.put("a", b"1", timeout_ms=60_000)
        node._core._failed = True
        await node._core._restart("")
        assert (await node.client().kv.get("a", timeout_ms=60_000)).value == b"1"
    assert "checking for up to" not in caplog.text


def test_a_restore_reads_only_the_directory_of_a_dead_owner(machines, config, monkeypatch):
    def pass_time(_):
        machines.now += 1
        if is_alive:
            data.directory.lock.refresh()

    with closing(OpenNodeStorage(config)) as data, ExitStack() as stack:
        machines.current, is_alive = "two", True
        monkeypatch.setattr(directory_lock, "time", type("Time", (), {"sleep": pass_time}))
        with pytest.raises(BackupError, match="is in use: stop its node"):
            NodeFiles(config.data_dir, stack)
        is_alive, before = False, contents(config.data_dir)
        assert NodeFiles(config.data_dir, stack).node_id == 1
        stack.close()
        assert contents(config.data_dir) == before


def test_flo_up_warns_and_refuses_a_second_machine(machines, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(directory_lock, "REFRESH_S", 0.01)
    with checks.own(tmp_path):
        assert "machines may share" in caplog.text
        machines.current = "two"
        with pytest.raises(UpError, match="another `flo up` runs"), checks.own(tmp_path):
            pass


def test_the_file_lock_comes_first(tmp_path):
    with closing(DirectoryLock(tmp_path / "lock").hold()):
        for shared in (False, True):
            with pytest.raises(BlockingIOError, match="in use by another process: stop"):
                DirectoryLock(tmp_path / "lock", shared=shared)
