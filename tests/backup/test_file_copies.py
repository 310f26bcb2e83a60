"""Copies of a single node's directory, as `rsync` and `cp` make them.

A fixture records images of one directory while its node writes. A seed decides which image each
file of a copy comes from.
"""

import asyncio
import os
import shlex
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest

from cluster import Limits
from cluster.errors import StartError
from cluster.storage.wal_config import WalConfig
from flo import FloClient
from flo.exceptions import ConnectionFailedError
from tests.backup.restore_kit import files_of, flo
from tests.support.nodes import InProcessNodes
from tests.support.waiting import TIMEOUT_S, until

SEGMENT_BYTES = 256 << 10
SETTINGS = {
    "wal": WalConfig(segment_bytes=SEGMENT_BYTES, batch_bytes_max=128 << 10, groups_max=8),
    "limits": Limits(
        log_bytes_max=3 * SEGMENT_BYTES, value_bytes_max=32 << 10, batch_bytes_max=32 << 10
    ),
}
KEYS = 60


class Image(NamedTuple):
    path: Path
    writes: int
    """How many were acknowledged."""


def _seeds(count):
    longer = [pytest.param(seed, marks=pytest.mark.long) for seed in range(count, 60)]
    return pytest.mark.parametrize("seed", [*range(count), *longer])


def _node(path):
    return InProcessNodes(path, 1, data_dir=path, **SETTINGS)


def _value(write):
    return b"%8d" % write + Random(write).randbytes(8000)


def _take_image(source, target):
    """Blocks the node's loop, and repeats until its threads have changed nothing meanwhile."""
    while True:
        with suppress(OSError):
            before = files_of(source)
            shutil.copytree(source, target)
            if files_of(source) == before:
                return
        shutil.rmtree(target, ignore_errors=True)


def _is_compacted(data):
    return data.wal.bytes_in_use <= max(3 * SEGMENT_BYTES, data.state_bytes() // 2)


async def _record(folder):
    source, images = folder / "source", []
    async with _node(source) as node:
        await node.start(1)
        async with FloClient(node.endpoint()) as client:
            for write in range(400):
                await client.kv.put(f"key-{write % KEYS}", _value(write))
                if write >= KEYS and write % 12 == 0:
                    images.append(Image(folder / str(write), write + 1))
                    _take_image(source, images[-1].path)
                    await until(lambda: _is_compacted(node.running[1]._data))
    return [*images, Image(source, 400)]


@pytest.fixture(scope="module")
def images(tmp_path_factory):
    """The last is of the stopped node; the others are what a kill leaves."""
    return asyncio.run(_record(tmp_path_factory.mktemp("images")))


async def _check(path, writes):
    """Starts a node, which must have these first writes, or later values of their keys."""
    async with _node(path) as node:
        await node.start(1)
        async with FloClient(node.endpoint()) as client:
            for write in range(max(0, writes - KEYS), writes):
                value = (await client.kv.get(f"key-{write % KEYS}")).value
                assert int(value[:8]) >= write
                assert value == _value(int(value[:8]))
            await client.kv.put("new", b"write")


def _command(refusal):
    (command,) = [line.strip() for line in str(refusal).splitlines() if line.startswith("  ")]
    return command


async def _run(command):
    """Returns the restored directory, and the warnings."""
    program, *words = shlex.split(command)
    ran = await asyncio.to_thread(flo, *words)
    assert (program, ran.exit_code) == ("flo", 0), ran.stderr
    return Path(words[words.index("--data-dir") + 1]), ran.stderr


def _update(copy, *passes):
    for image in passes:
        shutil.copytree(image.path, copy, dirs_exist_ok=True)
    return copy


@_seeds(3)
async def test_a_directory_updated_without_deleting_starts_and_restores(images, tmp_path, seed):
    random = Random(seed)
    last = random.choice([len(images) - 1, random.randrange(12, len(images))])
    earlier = sorted(random.sample(range(last), random.randint(1, 3)))
    copy = _update(tmp_path / "copy", *[images[at] for at in earlier])
    for folder in sorted(copy.glob("state/*")):
        (folder / random.choice(["clean", "boot", "opening", "suspect", "unchecked"])).touch()
    before = files_of(_update(copy, images[last]))
    restored, warnings = await _run(f"flo restore {copy} --data-dir {tmp_path / 'new'}")
    assert "missing" not in warnings
    assert files_of(copy) == before
    for path in (restored, copy, copy):
        await _check(path, images[last].writes)


async def test_stale_segments_stay_unless_the_states_cover_them(images, tmp_path):
    copy = _update(tmp_path / "copy", images[0])
    ignore = shutil.ignore_patterns("state", "snapshots")
    shutil.copytree(images[-1].path, copy, dirs_exist_ok=True, ignore=ignore)
    with pytest.raises(StartError, match="lacks the snapshot"):
        await _check(copy, images[0].writes)
    assert not list(copy.glob("wal/*.stale"))
    await _check(_update(copy, images[-1]), images[-1].writes)
    assert list(copy.glob("wal/*.stale"))


def _copy_while_running(images, copy, random):
    """Lists each folder, and copies its files in any order, while time passes. Returns whether the
    node has deleted a segment or a snapshot meanwhile."""
    pending, at = [Path()], 0
    while pending:
        name = pending.pop()
        at = min(at + (random.random() < 0.12), len(images) - 1)
        source = images[at].path / name
        if source.is_dir():
            (copy / name).mkdir()
            names = sorted(os.listdir(source))
            pending += [name / each for each in random.sample(names, len(names))]
        elif source.exists():
            shutil.copyfile(source, copy / name)
    first, last = images[0].path, images[at].path
    needed = [*first.rglob("*.segment"), *first.rglob("*.snapshot")]
    return not all((last / each.relative_to(first)).exists() for each in needed)


@_seeds(10)
async def test_a_copy_of_a_running_node_starts_or_names_its_command(images, tmp_path, seed):
    random, copy = Random(seed), tmp_path / "the copy"
    during = images[random.randrange(len(images) - 3) :]
    was_compacted = _copy_while_running(during, copy, random)
    try:
        await _check(copy, during[0].writes)
    except StartError as refusal:
        command = _command(refusal)
    else:
        return
    words = shlex.split(command)[1:]
    ran = await asyncio.to_thread(flo, *words)
    if was_compacted and ran.exit_code:  # The copy may have no state that its log continues.
        assert "with --salvage" in ran.stderr
        ran = await asyncio.to_thread(flo, *words, "--salvage")
    assert ran.exit_code == 0, ran.stderr
    lacks_older = was_compacted and ("any writes" in ran.output or "all its data" in ran.output)
    await _check(tmp_path / "the copy.restored", 0 if lacks_older else during[0].writes)


@pytest.mark.parametrize("has_mark", [True, False])
async def test_a_state_that_is_ahead_of_the_log_needs_no_snapshot(images, tmp_path, has_mark):
    copy = _update(tmp_path / "copy", images[-1])
    for name in ("wal", "snapshots"):
        shutil.rmtree(copy / name)
    shutil.copytree(images[-4].path / "wal", copy / "wal")
    if not has_mark:
        (copy / "log.marks").unlink()
    for _ in range(2):
        with pytest.raises(StartError) as refused:
            await _check(copy, KEYS)
    restored, warnings = await _run(_command(refused.value))
    assert "ends before the state" in warnings
    await _check(restored, images[-1].writes)


async def test_an_opened_directory_names_a_command_for_the_shell(images, tmp_path, monkeypatch):
    copy = _update(tmp_path / "it's a copy", images[0], images[-3])
    shutil.copyfile(images[-1].path / "log.marks", copy / "log.marks")
    (tmp_path / "it's a copy.restored" / "taken").mkdir(parents=True)
    # On a busy machine, the refusal can come after an opener has stopped waiting for it.
    monkeypatch.setattr("flo._embedded.opener.START_WAIT_S", TIMEOUT_S)
    with pytest.raises(ConnectionFailedError) as refused:
        await FloClient.open(copy, linger_s=0).connect()
    command, root = _command(refused.value), str(Path(__file__).parents[2])
    env = os.environ | {"PATH": str(Path(sys.executable).parent)}
    await asyncio.to_thread(subprocess.run, command, shell=True, check=True, env=env, cwd=root)
    async with FloClient.open(tmp_path / "it's a copy.restored-2", linger_s=0) as client:
        for write in range(images[-3].writes - KEYS, images[-3].writes):
            assert (await client.kv.get(f"key-{write % KEYS}")).value == _value(write)


async def test_a_mounted_directory_is_restored_within_its_volume(images, tmp_path, monkeypatch):
    volume = _update(tmp_path / "volume", images[-3])
    shutil.copyfile(images[-1].path / "log.marks", volume / "log.marks")
    monkeypatch.setattr(os.path, "ismount", lambda path: Path(path) == volume)
    with pytest.raises(StartError) as refused:
        await _check(volume, KEYS)
    restored, _ = await _run(_command(refused.value))
    assert restored == volume / "restored"
    await _check(restored, images[-3].writes)


@pytest.mark.nightly
@pytest.mark.parametrize("has_snapshots", [True, False])
async def test_old_checkpoints_beside_newer_states_lose_nothing(images, tmp_path, has_snapshots):
    copy = _update(tmp_path / "copy", images[-1])
    for path in images[8].path.glob("state/*/checkpoint"):
        shutil.copyfile(path, copy / path.relative_to(images[8].path))
    if not has_snapshots:
        shutil.rmtree(copy / "snapshots")
        with pytest.raises(StartError, match=r"(?s)copy of a running node.*--salvage"):
            await _check(copy, KEYS)
        copy, _ = await _run(f"flo restore {copy} --salvage --data-dir {tmp_path / 'new'}")
    await _check(copy, images[-1].writes)
