"""What a start does with a directory that has lost entries or identity files."""

import errno
import shutil
from contextlib import closing
from dataclasses import replace
from itertools import count

import pytest

from cluster.assembly.lost_log import open_data
from cluster.errors import LogLostError, StartError
from cluster.repair.node_quarantine import set_aside
from cluster.storage.records import NOOP_KIND
from cluster.storage.sealed_files import DataDirectoryError
from tests.integration.nodes_here import LIMITS, WAL
from tests.unit.node.data_kit import config
from tests.unit.state.helpers import START_MS, commands_entry, put


def _config(path, replication=3):
    return replace(config(path, partition_count=1), replication=replication, wal=WAL, limits=LIMITS)


def _use(settings):
    with closing(open_data(settings)) as data:
        data.mark_initialized()
        data.wal.group(0).append(1, 0, bytes([NOOP_KIND]))
        data.wal.sync_now()
        return data.directory.incarnation


def _files(path):
    found = [*path.glob("*"), *path.glob("wal/*"), *path.glob("state/*/*")]
    kept = [each for each in found if each.is_file() and each.name != "lock"]
    return {each.relative_to(path): each.read_bytes() for each in kept}


def _check_replaced(path, incarnation):
    with closing(open_data(_config(path))) as data:
        assert data.directory.incarnation != incarnation
        assert (data.directory.is_founder, data.is_new, data.replicas) == (False, False, {})
        assert not data.wal.used_groups
    assert [each.name for each in path.glob("damaged-*")] == ["damaged-1"]


def _apply_unlogged(path):
    with closing(open_data(replace(_config(path), replication=None))) as data:
        for index in (1, 2):
            data.replicas[0].apply([commands_entry(index, START_MS, put(b"key", b"value"))], index)
        data.replicas[0].flush()


LOSSES = {
    "no log": lambda path: shutil.rmtree(path / "wal"),
    "empty segment": lambda path: next(path.glob("wal/*.segment")).write_bytes(b""),
    "no peers": lambda path: (path / "peers.json").unlink(),
    "bad replicas": lambda path: (path / "replicas.json").write_bytes(b"\0"),
    "state ahead": _apply_unlogged,
}


@pytest.mark.parametrize("loss", LOSSES)
def test_a_loss_makes_it_a_replaced_disk(tmp_path, loss):
    incarnation = _use(_config(tmp_path))
    LOSSES[loss](tmp_path)
    _check_replaced(tmp_path, incarnation)


@pytest.mark.parametrize("loss", LOSSES)
def test_nothing_moves_if_the_others_have_no_majority(tmp_path, loss):
    _use(_config(tmp_path, 2))
    LOSSES[loss](tmp_path)
    for _ in range(2):
        with pytest.raises(LogLostError):
            open_data(_config(tmp_path, 2))
    assert not list(tmp_path.glob("damaged-*"))


def test_a_log_whose_volume_is_not_mounted_is_not_given_up(tmp_path):
    _use(_config(tmp_path))
    shutil.rmtree(tmp_path / "wal")
    (tmp_path / "wal").symlink_to(tmp_path / "volume" / "wal")
    with pytest.raises(StartError, match="links to a missing directory"):
        open_data(_config(tmp_path))
    assert not list(tmp_path.glob("damaged-*"))


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_spare_replaces_founding_json(tmp_path, is_deleted):
    incarnation = _use(_config(tmp_path))
    with closing(open_data(_config(tmp_path))) as data:
        data.note_level(5)
    (tmp_path / "founding.json").write_bytes(b"\xff")
    if is_deleted:
        (tmp_path / "founding.json").unlink()
    with closing(open_data(_config(tmp_path))) as data:
        assert (data.directory.incarnation, data.directory.level) == (incarnation, 5)


@pytest.mark.extended
@pytest.mark.parametrize("is_linked", [False, True])
def test_a_start_finishes_a_move_that_was_interrupted_at_any_sync(tmp_path, is_linked):
    incarnation, before = _use(_config(tmp_path / "used")), _files(tmp_path / "used")
    for last in count(1):
        path, syncs = shutil.copytree(tmp_path / "used", tmp_path / str(last)), iter(range(last))
        if is_linked:
            (path / "wal").symlink_to((path / "wal").rename(tmp_path / f"volume-{last}"))

        def fsync(_descriptor, syncs=syncs):
            if next(syncs, None) is None:
                raise OSError(errno.EIO, "interrupted")

        try:
            set_aside(path, fsync)
        except DataDirectoryError:
            _check_replaced(path, incarnation)
            assert _files(path / "damaged-1") == before
            assert (path / "wal").is_symlink() == is_linked
        else:
            break
    assert last > 20
