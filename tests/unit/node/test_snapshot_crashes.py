"""Real files: a crash at every point of taking a snapshot, deleting log segments, and installing.

A process crash leaves exactly the files as they are. An operating-system crash leaves what was
synced, with another boot id; unsynced data may be there or not.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import lmdb
import pytest

from cluster.errors import DataDamagedError, StartError
from cluster.repair.installer import restore_point
from cluster.state.errors import CorruptState
from tests.support.snapshot_crashes import (
    BOOT,
    HALF_REPLACED,
    NEW,
    NEXT_BOOT,
    OLD,
    Crashes,
    Disk,
    Point,
    cut,
    digests,
    install_points,
    only,
    recovered,
)

AFTER = {"process": BOOT, "machine": NEXT_BOOT, "unknown boot": None}
"""The boot id that a start finds after a crash of each kind."""


def snapshot_points(disk: Disk, into: Path) -> list[Point]:
    """A second snapshot, letting go of the log, and of segments."""
    crashes = Crashes(disk, into)
    disk.write(60)
    disk.snapshot()
    disk.log.compact(40)
    disk.write(120)
    crashes.here("before")
    disk.store()
    crashes.here("stored")
    copy = disk.data.snapshots[0].take()
    crashes.here("copy unfinished", lambda path: cut(only(path, "copy.tmp")))
    crashes.here("copy unnamed")
    copy.publish(disk.term_of(copy.applied_index))
    crashes.here("named")
    crashes.here("named, the old one still there", lambda path: add_older_snapshot(path))
    disk.log.compact(110)
    crashes.here("log compacted, not synced")
    disk.sync()
    crashes.here("log compacted")
    disk.write(140)
    crashes.here("and gone on")
    while disk.data.wal.plan_release():
        disk.data.wal.release()
    crashes.here("segments let go")
    return crashes.points


def add_older_snapshot(path: Path) -> None:
    newest = only(path, "*.snapshot")
    older = newest.with_name(f"60-2-{'ab' * 16}.snapshot")
    older.write_bytes(b"its content matters no more")


def rolled_back(path: Path, rng: Random) -> None:
    """What the machine had not synced is as it pleases: LMDB's file, unfinished snapshots."""
    for file in (*path.rglob("data.mdb"), *path.rglob("*.tmp")):
        data = bytearray(file.read_bytes())
        kind = rng.randrange(4)
        if kind == 0:
            data.clear()
        elif kind == 1:
            del data[rng.randrange(len(data)) :]
        elif kind == 2:
            for page in range(0, len(data), 4096):
                if rng.random() < 0.5:
                    data[page : page + 4096] = bytes(len(data[page : page + 4096]))
        file.write_bytes(data)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    disk = Disk(tmp_path / "data")
    yield disk
    disk.close()


@pytest.mark.parametrize("crash", AFTER)
def test_crash_at_every_point_of_a_snapshot_and_of_compaction_loses_nothing(
    disk: Disk, tmp_path: Path, crash: str
) -> None:
    right = digests(tmp_path, 120, 140)
    points = snapshot_points(disk, tmp_path)
    assert len(points) == 10
    for name, path in points:
        if crash != "process":
            rolled_back(path, Random(name))
        index, digest = recovered(path, AFTER[crash])
        assert index == (140 if name in ("and gone on", "segments let go") else 120), name
        assert digest == right[index], name


@pytest.mark.parametrize("crash", AFTER)
def test_crash_at_every_point_of_an_install_leaves_the_old_state_or_the_new(
    disk: Disk, tmp_path: Path, crash: str
) -> None:
    right = digests(tmp_path, OLD, NEW)
    points = install_points(disk, tmp_path)
    assert len(points) == 12
    old = {"before", "received unfinished", "received unnamed"}
    for name, path in points:
        if crash != "process":
            rolled_back(path, Random(name))
        index, digest = recovered(path, AFTER[crash])
        assert index == (OLD if name in old else NEW), name
        assert digest == right[index], name


@pytest.mark.parametrize("crash", AFTER)
def test_crash_at_every_point_of_shrinking_a_state_loses_nothing(disk, tmp_path, crash):
    crashes = Crashes(disk, tmp_path)
    disk.write(OLD)
    disk.snapshot()
    disk.write(NEW)
    disk.store()
    snapshots = disk.data.snapshots[0]
    snapshots.stage()
    crashes.here("staged in part", lambda path: cut(only(path, "staged.tmp")))
    crashes.here("staged")
    for name, change in HALF_REPLACED.items():
        crashes.here(name, change)
    staged = snapshots.staged_path.stat().st_ino
    disk.data.reopen_from_snapshot(0)
    assert (disk.replica_index, only(disk.path, "data.mdb").stat().st_ino) == (OLD, staged)
    crashes.here("state replaced")
    right = digests(tmp_path, NEW)[NEW]
    for name, path in crashes.points:
        if crash != "process":
            rolled_back(path, Random(name))
        assert recovered(path, AFTER[crash]) == (NEW, right), name


def test_a_newer_snapshot_outdates_the_staged_copy(disk):
    disk.write(OLD)
    disk.snapshot()
    disk.data.snapshots[0].stage()
    disk.write(NEW)
    disk.snapshot()
    assert not list(disk.path.rglob("*.tmp"))
    disk.data.reopen_from_snapshot(0)
    assert disk.replica_index == NEW


def test_received_snapshot_leaves_entries_that_agree_with_it_in_the_log(
    disk: Disk, tmp_path: Path
) -> None:
    """The log had entries that it did not know to be committed."""
    disk.write(OLD)
    sender = Disk(tmp_path / "sender")
    sender.write(OLD - 10)
    info = sender.snapshot()
    incoming = disk.data.snapshots[0].receive(info)
    incoming.write(sender.data.snapshots[0].path_of(info).read_bytes())
    incoming.publish()
    sender.close()
    assert not restore_point(disk.data.wal, 0, info, OLD)
    assert disk.log.last_index == OLD
    shutil.copytree(disk.path, tmp_path / "crashed")
    assert recovered(tmp_path / "crashed", BOOT) == (OLD, digests(tmp_path, OLD)[OLD])


def test_second_install_over_a_snapshot_of_ones_own(disk: Disk, tmp_path: Path) -> None:
    disk.write(OLD)
    disk.snapshot()
    disk.log.compact(OLD)
    disk.sync()
    sender = Disk(tmp_path / "sender")
    sender.write(NEW)
    info = sender.snapshot()
    incoming = disk.data.snapshots[0].receive(info)
    incoming.write(sender.data.snapshots[0].path_of(info).read_bytes())
    sender.close()
    incoming.publish()
    shutil.copytree(disk.path, tmp_path / "crashed")
    index, digest = recovered(tmp_path / "crashed", BOOT)
    assert (index, digest) == (NEW, digests(tmp_path, NEW)[NEW])
    assert only(disk.path, "*.snapshot").name.startswith(f"{NEW}-")


def test_stop_stores_what_was_applied(tmp_path: Path) -> None:
    """The next start has nothing to apply, even after a reboot."""
    disk = Disk(tmp_path / "data")
    disk.write(OLD)
    disk.write(NEW)
    digest = disk.digest()
    shutil.copytree(disk.path, tmp_path / "crashed")
    disk.close()
    stopped, crashed = Disk(tmp_path / "data", boot_id=NEXT_BOOT), Disk(tmp_path / "crashed")
    assert (stopped.replica_index, stopped.digest()) == (NEW, digest)
    assert crashed.replica_index < NEW
    crashed.apply()
    assert (crashed.replica_index, crashed.digest()) == (NEW, digest)
    stopped.close()
    crashed.close()


class Unreadable:
    """An LMDB environment that opens, and the transactions in it, but not their content."""

    def __init__(self, env: lmdb.Environment) -> None:
        self._env = env

    def __getattr__(self, name: str) -> object:
        return getattr(self._env, name)

    def begin(self) -> "Unreadable":
        return Unreadable(self._env.begin())

    def cursor(self, *_: object) -> None:
        raise lmdb.CorruptedError("for this test")


@pytest.mark.parametrize("fails", ["store", "content"])
def test_reopening_from_a_snapshot_may_fail_and_be_done_again(
    disk: Disk, monkeypatch: pytest.MonkeyPatch, fails: str
) -> None:
    disk.write(OLD)
    info = disk.snapshot()
    digest = disk.digest()
    disk.write(NEW)

    open_env = lmdb.open

    def damaged(*args: Any, **settings: Any) -> Unreadable:
        if fails == "store":
            raise lmdb.CorruptedError("for this test")
        return Unreadable(open_env(*args, **settings))

    for _ in range(2):
        with monkeypatch.context() as patched:
            patched.setattr(lmdb, "open", damaged)
            with pytest.raises(CorruptState, match="for this test"):
                disk.data.reopen_from_snapshot(0)
    disk.data.reopen_from_snapshot(0)
    assert (disk.replica_index, disk.digest()) == (info.last_index, digest)


# Damage


def compacted(disk: Disk) -> Path:
    """The log needs its snapshot; the file is returned, and the node is stopped uncleanly."""
    disk.write(NEW)
    disk.snapshot()
    disk.log.compact(NEW - 5)
    disk.sync()
    return only(disk.path, "*.snapshot")


def crashed_copy(disk: Disk, tmp_path: Path) -> Path:
    path = tmp_path / "crashed"
    shutil.copytree(disk.path, path)
    return path


def files_below(path: Path) -> dict[str, bytes]:
    return {
        str(file.relative_to(path)): file.read_bytes()
        for folder in ("wal", "snapshots")
        for file in sorted((path / folder).rglob("*"))
        if file.is_file()
    }


def test_flipped_bit_in_the_snapshot_stops_the_start_and_nothing_is_removed(
    disk: Disk, tmp_path: Path
) -> None:
    compacted(disk)
    path = crashed_copy(disk, tmp_path)
    damaged = only(path, "*.snapshot")
    data = bytearray(damaged.read_bytes())
    data[len(data) // 2] ^= 4
    damaged.write_bytes(data)
    before = files_below(path)
    for _ in range(2):
        with pytest.raises(DataDamagedError) as refused:
            Disk(path, boot_id=NEXT_BOOT)
        assert str(damaged) in str(refused.value)
    assert files_below(path) == before


def test_missing_snapshot_stops_the_start_and_nothing_is_removed(
    disk: Disk, tmp_path: Path
) -> None:
    compacted(disk)
    path = crashed_copy(disk, tmp_path)
    only(path, "*.snapshot").unlink()
    before = files_below(path)
    with pytest.raises(DataDamagedError) as refused:
        Disk(path, boot_id=NEXT_BOOT)
    assert f"{path / 'snapshots' / '0000'} lacks the snapshot of entry {NEW - 5}" in str(
        refused.value
    )
    assert files_below(path) == before


def test_snapshot_that_is_older_than_the_log_is_as_good_as_none(disk: Disk, tmp_path: Path) -> None:
    snapshot = compacted(disk)
    path = crashed_copy(disk, tmp_path)
    digest = snapshot.name.split("-")[2]
    only(path, "*.snapshot").rename(path / "snapshots" / "0000" / f"{NEW - 20}-1-{digest}")
    with pytest.raises(StartError, match="lacks the snapshot of entry"):
        Disk(path, boot_id=None)


@pytest.mark.parametrize("damage", ["flipped", "missing"])
def test_state_that_is_believed_needs_no_snapshot(disk: Disk, tmp_path: Path, damage: str) -> None:
    """The next compaction replaces it: see `Compaction`."""
    compacted(disk)
    path = crashed_copy(disk, tmp_path)
    snapshot = only(path, "*.snapshot")
    if damage == "missing":
        snapshot.unlink()
    else:
        snapshot.write_bytes(b"x" + snapshot.read_bytes()[1:])
    index, digest = recovered(path, BOOT)
    assert (index, digest) == (NEW, digests(tmp_path, NEW)[NEW])


def damage_state(path: Path) -> bytes:
    state = only(path, "data.mdb")
    data = bytes(8192) + state.read_bytes()[8192:]
    state.write_bytes(data)
    return data


def test_damaged_state_is_rebuilt_from_snapshot_and_log(disk: Disk, tmp_path: Path) -> None:
    compacted(disk)
    path = crashed_copy(disk, tmp_path)
    damage_state(path)
    index, digest = recovered(path, BOOT)
    assert (index, digest) == (NEW, digests(tmp_path, NEW)[NEW])


def test_damaged_state_is_rebuilt_from_the_log_that_has_everything(
    disk: Disk, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    disk.write(NEW)
    disk.snapshot()
    path = crashed_copy(disk, tmp_path)
    damage_state(path)
    cut(only(path, "*.snapshot"))
    index, digest = recovered(path, BOOT)
    assert (index, digest) == (NEW, digests(tmp_path, NEW)[NEW])
    assert "damaged snapshot; rebuilding the state from the complete log" in caplog.text


@pytest.mark.parametrize("boot_id", [BOOT, NEXT_BOOT])
def test_the_only_copy_of_a_state_is_never_deleted(
    disk: Disk, tmp_path: Path, boot_id: str
) -> None:
    compacted(disk)
    path = crashed_copy(disk, tmp_path)
    data = damage_state(path)
    cut(only(path, "*.snapshot"))
    for _ in range(2):
        with pytest.raises(DataDamagedError, match="does not match the digest"):
            Disk(path, boot_id=boot_id)
    assert only(path, "data.mdb").read_bytes() == data


def test_damaged_state_is_rebuilt_while_the_node_runs(disk: Disk) -> None:
    disk.write(NEW)
    digest = disk.digest()
    disk.data.reopen_from_snapshot(0)
    assert disk.replica_index == 0, "there is no snapshot"
    disk.apply()
    assert (disk.replica_index, disk.digest()) == (NEW, digest)


@pytest.mark.parametrize("only_copy", [False, True])
def test_state_whose_opening_killed_the_node_is_rebuilt(
    disk: Disk, tmp_path: Path, caplog: pytest.LogCaptureFixture, only_copy: bool
) -> None:
    """Unless nothing else has the data: somebody else may have killed the node."""
    compacted(disk)
    path = crashed_copy(disk, tmp_path)
    only(path, "data.mdb").with_name("opening").touch()  # as the process left it
    if only_copy:
        cut(only(path, "*.snapshot"))
    index, digest = recovered(path, BOOT)
    assert (index, digest) == (NEW, digests(tmp_path, NEW)[NEW])
    assert caplog.text.count("the node died while it opened this state") == 1
    assert ("emptied, to be rebuilt" in caplog.text) != only_copy
