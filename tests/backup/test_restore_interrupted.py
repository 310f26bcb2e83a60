"""A restore that ends anywhere, and the same command afterwards."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager
from itertools import count

import pytest

from cluster.assembly.data import OpenNodeStorage
from cluster.config.node import NodeConfig
from cluster.errors import StartError
from cluster.restore import node_copies, node_replica, replay, staging
from flo import FloClient
from flo._backup.recorder import BackupWriter
from flo._backup.source import SourceCluster
from flo._backup.target import TargetDirectory
from flo._rpc.endpoints import parse_endpoints
from flo.wire.messages.core import KvIncr
from flo.wire.messages.run import KvCommitWithOutbox
from tests.access.kit import running
from tests.backup.restore_kit import content_of, fill, flo, flo_json, refusal

MEMBERS = "1=127.0.0.1:9500,2=127.0.0.1:9501"
"""No node listens in these tests."""


async def live(folder):
    async with running(folder) as nodes, FloClient(nodes.endpoint()) as client:
        source = SourceCluster(client._open_caller(), parse_endpoints(nodes.endpoint()), 60_000)
        await source.refresh()
        with TargetDirectory(folder / "backups") as target:
            recorder = BackupWriter(source, target, lambda _: None)
            cut = await recorder.create()
            for tag in "abc":
                for number in range(6):
                    await fill(client, 4, f"{tag}{number}")
                    await nodes.ask(
                        KvCommitWithOutbox(b"default", number, posts=(KvIncr(b"default", b"n"),))
                    )
                cut = await recorder.cut(cut, with_digests=True)


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """Has a stopped node, and a backup with four cuts."""
    folder = tmp_path_factory.mktemp("old")
    asyncio.run(live(folder))
    return folder


@pytest.fixture
def applied(monkeypatch):
    """The entries that restores apply, in small steps that are all stored."""
    entries = []

    def apply_all(replica, batch, apply=replay.apply_all):
        entries.extend(batch)
        apply(replica, batch)

    for module in (replay, node_copies):
        monkeypatch.setattr(module, "KEEP_EVERY_BYTES", 1)
        monkeypatch.setattr(module, "apply_all", apply_all)
    for module in (replay, node_replica):
        monkeypatch.setattr(module, "BATCH_BYTES", 400)
    return entries


@contextmanager
def at_each_step(act):
    """Calls `act` with a rising number before whatever changes a state or a directory."""
    numbers, busy = count(), []

    def stepping(function):
        def step(*args, **named):
            if not busy:
                busy.append(True)
                try:
                    act(next(numbers))
                finally:
                    busy.clear()
            return function(*args, **named)

        return step

    with pytest.MonkeyPatch.context() as patch:
        for name in ("rename", "replace", "unlink", "rmdir", "mkdir", "link"):
            patch.setattr(os, name, stepping(getattr(os, name)))
        for module in (replay, node_copies):
            patch.setattr(module, "apply_all", stepping(module.apply_all))
        yield


def is_refused(path, node, members, partitions=2):
    config = NodeConfig(path, node_id=node, members=members, partition_count=partitions)
    try:
        data = OpenNodeStorage(config)
    except StartError as error:
        return "not completely restored" in str(error)
    data.close()
    return False


@pytest.mark.parametrize("points", [4, pytest.param(10_000, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    ("source", "options"),
    [
        ("backups", ("--cluster", MEMBERS)),
        ("node-1", ()),
        ("node-1", ("--partitions", 3)),
        pytest.param("backups", ("--partitions", 4), marks=pytest.mark.long),
    ],
    ids=["backup", "node", "placed-anew", "backup-placed-anew"],
)
@pytest.mark.usefixtures("applied")
def test_what_a_kill_leaves_is_refused_by_nodes_and_finished(
    old, tmp_path, source, options, points
):
    def restore(path):
        return flo_json("restore", old / source, "--data-dir", path, *options)

    def copy_and_finish(number):
        """The files are what a killed process would leave."""
        if number not in chosen or not (new / "restore.part").exists():
            return
        left = shutil.copytree(new, tmp_path / "left")
        for node, name in folders.items():
            if (left / name).exists() and not (left / name / "founding.json").exists():
                is_bare = not any((left / name).iterdir())
                assert is_bare or is_refused(left / name, node, members)
        images.append(left.rename(tmp_path / f"left-{number}"))

    members = MEMBERS if "--cluster" in options else ""
    folders = {1: "node-1", 2: "node-2"} if members else {1: ""}
    steps, images, new = [], [], tmp_path / "new"
    with at_each_step(steps.append):
        restore(tmp_path / "whole")
    expected = content_of(tmp_path / "whole")
    # The last steps move the result to its place.
    chosen = {*steps[:: max(1, len(steps) // points)], *steps[-18::7]}
    with at_each_step(copy_and_finish):
        restore(new)
    assert len(images) >= min(points, 100) - 1
    for left in images:
        report = restore(left)
        assert content_of(left) == expected, left.name
        assert sorted(os.listdir(left)) == sorted(os.listdir(new))
        for node, name in folders.items():
            assert report["cluster_id"] in (left / name / "founding.json").read_text()
            assert not is_refused(left / name, node, members, report["partitions"])
        shutil.rmtree(left)


def interrupt(arguments, applied, after):
    def act(_number):
        if len(applied) >= after:
            raise KeyboardInterrupt

    applied.clear()
    with at_each_step(act):
        assert flo(*arguments).exit_code == 130
    applied.clear()


@pytest.mark.parametrize("source", ["backups", "node-1"])
def test_it_goes_on_but_not_after_a_reboot(old, tmp_path, applied, monkeypatch, source):
    def arguments(name):
        return "restore", old / source, "--data-dir", tmp_path / name

    flo_json(*arguments("whole"))
    total = len(applied)
    for name in ("same", "rebooted"):
        interrupt(arguments(name), applied, total // 2)
    assert "resuming the interrupted" in flo(*arguments("same")).stderr
    assert 0 < len(applied) <= total - total // 2
    applied.clear()
    monkeypatch.setattr(staging, "read_boot_id", lambda: "another")
    flo_json(*arguments("rebooted"))
    assert len(applied) == total
    whole, same, rebooted = (content_of(tmp_path / name) for name in ("whole", "same", "rebooted"))
    assert whole == same == rebooted


def test_another_cut_and_other_nodes_begin_anew(old, tmp_path, applied):
    earlier = shutil.copytree(old / "backups", tmp_path / "earlier")
    for path in (*sorted(earlier.glob("*/*.json"))[1:], *sorted(earlier.glob("*/*.log"))[1:]):
        path.unlink()
    flo_json("restore", earlier, "--data-dir", tmp_path / "whole")
    new = ("--data-dir", tmp_path / "new")
    interrupt(("restore", old / "backups", *new, "--cluster", MEMBERS), applied, 20)
    flo_json("restore", earlier, *new)
    assert content_of(tmp_path / "new") == content_of(tmp_path / "whole")
    assert not list((tmp_path / "new").glob("node-*"))


def test_two_commands_do_not_write_one_directory(old, tmp_path):
    with staging.StagingDirectory(tmp_path, [""]):
        assert "another command" in refusal(old / "backups", "--data-dir", tmp_path)


def in_process(setup, *arguments):
    program = f"{setup}\nfrom flo.cli import main\nmain(prog_name='flo')"
    words = [sys.executable, "-c", program, *map(str, arguments)]
    return subprocess.run(words, capture_output=True, text=True, check=False)


def test_a_killed_process_and_one_without_room_are_finished(old, tmp_path):
    arguments = ("restore", old / "backups", "--data-dir", tmp_path / "new")
    limit = "import resource; resource.setrlimit(resource.RLIMIT_FSIZE, (48 << 10, 48 << 10))"
    # It raises this limit, which the states of two partitions exceed.
    limit += "; import cluster.restore.restoring; most = resource.getrlimit(resource.RLIMIT_NOFILE)"
    limit += "; resource.setrlimit(resource.RLIMIT_NOFILE, (10, most[1]))"
    full = in_process(limit, *arguments)
    assert (full.returncode, full.stderr.count("\n")) == (3, 1), full.stderr
    assert "Free disk space" in full.stderr
    kill = "import os; os.link = lambda *_: os.kill(os.getpid(), 9)"
    assert in_process(kill, *arguments, "--cluster", MEMBERS).returncode == -signal.SIGKILL
    assert is_refused(tmp_path / "new" / "node-2", 2, MEMBERS)
    assert "resuming the interrupted" in flo(*arguments).stderr
    assert "that restore is complete" in refusal(*arguments[1:])
    flo_json("restore", old / "backups", "--data-dir", tmp_path / "whole")
    assert content_of(tmp_path / "new") == content_of(tmp_path / "whole")
