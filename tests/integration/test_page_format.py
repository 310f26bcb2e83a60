"""Nodes, opened directories and restores refuse an unknown LMDB page format before they write."""

import tarfile
from contextlib import nullcontext
from pathlib import Path

import pytest

from cluster import Node, NodeConfig
from cluster.errors import StartError
from cluster.restore.restoring import RestoreRequest, restore
from cluster.restore.verifying import TrialRestoreVerifier
from flo import FloClient, FloError
from flo._backup.files import BackupError, DamagedError, quiet
from tests.support.lmdb_formats import build_with, set_data_version
from tests.support.ports import free_base_port

REFUSAL = "unknown LMDB page format"


def node_on(data):
    listen = f"127.0.0.1:{free_base_port(1)}"
    return Node(NodeConfig(data, listen=listen, partition_count=1), wait_s=0)


def files_of(data):
    return {
        each: (each.stat().st_size, each.stat().st_mtime_ns)
        for each in data.rglob("*")
        if each.relative_to(data).parts[0] != "embedded"
    }


@pytest.fixture
async def data(tmp_path):
    async with node_on(tmp_path / "data") as node:
        await node.client().kv.put("key", b"value", timeout_ms=60_000)
    return tmp_path / "data"


@pytest.mark.parametrize("cause", ["library", "file"])
async def test_a_node_and_a_restore_change_nothing(data, tmp_path, monkeypatch, cause):
    if cause == "library":
        build_with(monkeypatch, (2, 0, 0))
    else:
        set_data_version(data / "state" / "0000" / "data.mdb", 4)
    before = files_of(tmp_path)
    with pytest.raises(StartError, match=REFUSAL):
        async with node_on(data):
            pass
    with pytest.raises(BackupError, match=REFUSAL):
        restore(RestoreRequest([data], tmp_path / "new"), lambda *_: nullcontext(quiet), print)
    assert files_of(tmp_path) == before


async def test_a_new_node_creates_no_directory(tmp_path, monkeypatch):
    build_with(monkeypatch, (2, 0, 0))
    with pytest.raises(StartError, match=REFUSAL):
        async with node_on(tmp_path / "data"):
            pass
    assert not files_of(tmp_path)


async def test_an_opener_gets_the_reason(data):
    set_data_version(data / "state" / "0000" / "data.mdb", 4)
    before = files_of(data)
    with pytest.raises(FloError, match=REFUSAL):
        async with FloClient.open(data, linger_s=0):
            pass
    assert files_of(data) == before


def test_a_snapshot_of_a_backup_is_not_called_damaged(tmp_path):
    snapshot = tmp_path / "copy.snapshot"
    with tarfile.open(Path(__file__).parents[1] / "releases/0.8.0/backup.tar.xz") as backup:
        name = next(each for each in backup.getnames() if each.endswith(".snapshot"))
        snapshot.write_bytes(backup.extractfile(name).read())
    set_data_version(snapshot, 4)
    with pytest.raises(BackupError, match=REFUSAL) as refused:
        TrialRestoreVerifier(tmp_path, print).check_snapshot(snapshot, quiet)
    assert not isinstance(refused.value, DamagedError)
