"""Reasons for which a node refuses to start."""

import shutil
from pathlib import Path

import pytest

from cluster.assembly.data import OpenNodeStorage
from cluster.errors import StartError
from cluster.levels import NEWEST
from cluster.storage.records import NOOP_KIND
from tests.unit.node.data_kit import config
from tests.unit.state.helpers import level_entry


def test_a_node_has_a_replica_of_its_partitions(tmp_path: Path) -> None:
    data = OpenNodeStorage(config(tmp_path))
    replicas = data.directory.founding.replicas
    assert set(data.replicas) == {number for number, nodes in enumerate(replicas) if 1 in nodes}
    assert 0 < len(data.replicas) < len(replicas)
    data.close()
    OpenNodeStorage(config(tmp_path)).close()


def test_a_level_that_this_program_does_not_know_is_never_stored(tmp_path):
    data = OpenNodeStorage(config(tmp_path))
    assert data.can_note_level(NEWEST)
    assert not data.can_note_level(NEWEST + 1)
    data.close()
    OpenNodeStorage(config(tmp_path)).close()


def test_a_cluster_is_new_until_a_partition_had_a_leader(tmp_path):
    """Nodes are often restarted before all of them have met."""
    for _ in range(2):
        data = OpenNodeStorage(config(tmp_path))
        assert data.is_new
        data.close()
    data = OpenNodeStorage(config(tmp_path))
    log = data.wal.group(next(iter(data.replicas)))
    log.append(1, 0, bytes((NOOP_KIND,)))
    assert data.is_new, "every log begins like this"
    log.append(2, 1, bytes((NOOP_KIND,)))
    ticket = data.wal.seal()
    data.wal.write_and_sync(ticket)
    data.wal.complete(ticket)
    data.close()
    data = OpenNodeStorage(config(tmp_path))
    assert not data.is_new
    data.close()


def test_a_directory_that_replaces_a_lost_one_is_not_of_a_new_cluster(tmp_path):
    data = OpenNodeStorage(config(tmp_path, repair=True))
    assert data.is_new, "the option has no effect"
    data.directory.succeed()
    data.close()
    data = OpenNodeStorage(config(tmp_path))
    assert not data.is_new
    data.close()


def test_a_founding_file_from_an_old_backup_names_the_level_again(tmp_path):
    data = OpenNodeStorage(config(tmp_path))
    old = (tmp_path / "founding.json").read_bytes()
    data.note_level(NEWEST)
    replica = next(iter(data.replicas.values()))
    replica.apply([level_entry(1, NEWEST)], 1)
    data.close()
    (tmp_path / "founding.json").write_bytes(old)
    data = OpenNodeStorage(config(tmp_path))
    assert data.directory.level == NEWEST
    data.close()


@pytest.mark.parametrize("loss", ["folder", "segments"])
def test_missing_log_is_detected(tmp_path: Path, loss: str) -> None:
    data = OpenNodeStorage(config(tmp_path))
    data.mark_initialized()
    data.mark_initialized()
    data.close()
    if loss == "folder":
        shutil.rmtree(tmp_path / "wal")
    else:
        for path in (tmp_path / "wal").glob("*.segment"):
            path.unlink()
    with pytest.raises(StartError, match=r"the log is missing: .*wal.*would forget"):
        OpenNodeStorage(config(tmp_path))


def test_interrupted_first_start_does_not_require_a_log(tmp_path: Path) -> None:
    OpenNodeStorage(config(tmp_path)).close()
    shutil.rmtree(tmp_path / "wal")
    OpenNodeStorage(config(tmp_path)).close()


def test_a_marker_that_cannot_be_written_stops_the_start(tmp_path: Path) -> None:
    data = OpenNodeStorage(config(tmp_path))
    (tmp_path / "initialized").symlink_to(tmp_path / "missing" / "file")
    with pytest.raises(StartError, match=r"cannot write .*initialized"):
        data.mark_initialized()
    data.close()


def test_a_refused_start_leaves_the_directory_to_others(tmp_path: Path) -> None:
    OpenNodeStorage(config(tmp_path)).close()
    damaged = next((tmp_path / "wal").glob("*.segment"))
    damaged.rename(damaged.with_name("wal-0000000000000009.segment"))
    other = damaged.with_name("wal-0000000000000007.segment")
    other.write_bytes(b"")
    for _ in range(2):
        with pytest.raises(StartError, match="missing"):
            OpenNodeStorage(config(tmp_path))


def test_two_nodes_cannot_share_a_directory(tmp_path: Path) -> None:
    data = OpenNodeStorage(config(tmp_path))
    with pytest.raises(StartError, match="in use by another process"):
        OpenNodeStorage(config(tmp_path))
    data.close()


def test_a_directory_of_another_cluster_is_refused(tmp_path: Path) -> None:
    OpenNodeStorage(config(tmp_path)).close()
    with pytest.raises(StartError, match="node ids differs"):
        OpenNodeStorage(config(tmp_path, members="1=a:1,2=b:1,4=c:1"))
