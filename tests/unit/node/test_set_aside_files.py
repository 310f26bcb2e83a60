"""Setting files aside replaces no earlier ones, and loses none at a crash or on a full disk."""

import errno
import shutil
from contextlib import closing
from dataclasses import replace

import pytest

from cluster.assembly.lost_log import open_data
from cluster.errors import StartError
from cluster.repair import rollback_files
from cluster.repair.node_quarantine import delete_set_aside, set_aside
from cluster.storage.files import DiskStorage
from cluster.storage.records import NOOP_KIND
from cluster.storage.sealed_files import DataDirectoryError
from cluster.storage.wal import Wal
from tests.integration.nodes_here import LIMITS, WAL
from tests.unit.node.data_kit import config


def opened(path):
    return closing(open_data(replace(config(path), replication=3, wal=WAL, limits=LIMITS)))


@pytest.fixture
def used(tmp_path):
    """A data directory in which each replica has an entry, and a file beside its state."""
    path = tmp_path / "node"
    with opened(path) as data:
        data.mark_initialized()
        for number in data.replicas:
            data.wal.group(number).append(1, 0, bytes([NOOP_KIND]))
            (path / "state" / f"{number:04d}" / "mine").touch()
        data.wal.sync_now()
    return path


def has_replica(folder, number=0):
    with closing(DiskStorage(str(folder / "wal"))) as files, closing(Wal.open(files, WAL)) as wal:
        return wal.group(number).last_index == 1 and (folder / f"state/{number:04d}/mine").exists()


def test_the_files_of_a_running_node_are_not_moved(used):
    with opened(used), pytest.raises(DataDirectoryError, match="in use"):
        set_aside(used)


@pytest.mark.parametrize("earlier", ["damaged-1", "wal/damaged-1"])
def test_damaged_files_get_a_new_folder(used, earlier):
    (used / earlier).mkdir()
    assert set_aside(used) == used / "damaged-2"
    assert has_replica(used / "damaged-2")


def test_earlier_files_stay_on_a_linked_volume(used, tmp_path):
    (used / "wal").symlink_to((used / "wal").rename(tmp_path / "volume"))
    first = set_aside(used)
    set_aside(used)
    assert has_replica(first)


def test_a_deletion_follows_no_link(tmp_path):
    (tmp_path / "volume").mkdir()
    (tmp_path / "volume" / "mine").touch()
    (tmp_path / "damaged-1").symlink_to("volume")
    delete_set_aside([tmp_path / "damaged-1"])
    assert [each.name for each in tmp_path.rglob("*")] == ["volume", "mine"]


def test_a_start_deletes_nothing_that_was_set_aside(used):
    rollback_files.plan_divergence(used, [1])
    with opened(used):
        pass
    folder = set_aside(used)
    with opened(used):
        assert has_replica(folder)
        assert has_replica(used / "diverged-1", 1)


def test_only_the_diverged_replicas_move_and_each_time_to_a_new_folder(used):
    for number in (0, 1):
        rollback_files.plan_divergence(used, [number])
        with opened(used) as data:
            assert not data.wal.group(number).last_index
            assert data.directory.replica_numbers[number], "it has forgotten its votes"
    assert has_replica(used / "diverged-1", 0)
    assert has_replica(used / "diverged-2", 1)
    assert has_replica(used, 2)


def test_a_diverged_replica_stays_if_its_copy_fails(used, monkeypatch):
    def no_space(*_):
        raise OSError(errno.ENOSPC, "no space")

    rollback_files.plan_divergence(used, [0])
    with monkeypatch.context() as patch:
        patch.setattr(rollback_files, "_copy_logs", no_space)
        with pytest.raises((StartError, DataDirectoryError), match="cannot keep"), opened(used):
            pass
    assert has_replica(used)
    with opened(used):
        assert has_replica(used / "diverged-1")


def test_a_crash_while_a_replica_diverges_loses_nothing(used, tmp_path, monkeypatch):
    images = []

    def keep_image(path):
        if "diverged-part" not in path.parent.parts:
            images.append(shutil.copytree(used, tmp_path / f"image-{len(images)}"))

    rollback_files.plan_divergence(used, [0])
    with monkeypatch.context() as patch:
        patch.setattr(rollback_files, "sync_path", keep_image)
        with opened(used):
            pass
    assert (images[0] / "diverged-part").exists(), "the copy is synced before it counts"
    for image in images:
        with opened(image) as data:
            assert not data.wal.group(0).last_index
        assert [each.name for each in image.glob("diverged*")] == ["diverged-1"]
        assert has_replica(image / "diverged-1")
