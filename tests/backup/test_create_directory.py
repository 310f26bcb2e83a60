"""`flo backup create` and its directory: interruptions, a full disk, others' files, --keep."""

import asyncio
import errno
import os
import stat
import sys

import pytest

from flo._backup import files, recorder
from flo._backup.manifests import time_of
from flo._backup.sets import choose, finished_sets
from flo._backup.target import TargetDirectory
from flo._util.display import now_ms
from flo.exceptions import InternalServerError
from flo.wire.messages.backup import SnapshotRead
from tests.backup.client_kit import DAY_MS, checked, cluster_of, has, published, some, tapped
from tests.support.systems import linux_only

VALUES = some("large", 40, 20_000)
"""Each snapshot has several pieces."""

_KILLED = """
import os, signal, sys
from flo.cli import main
left, fsync = int(sys.argv.pop(1)), os.fsync
def counted(descriptor):
    global left
    left -= 1
    if not left:
        os.kill(os.getpid(), signal.SIGKILL)
    fsync(descriptor)
os.fsync = counted
main()
"""


@pytest.fixture
async def node(tmp_path):
    async with cluster_of(tmp_path) as cluster:
        await cluster.put(VALUES)
        yield cluster


@pytest.fixture
def backups(tmp_path):
    return tmp_path / "backups"


async def _interrupt_in_second_snapshot(node, backups):
    async def fail(request):
        if isinstance(request, SnapshotRead) and request.partition == 1 and request.offset:
            raise InternalServerError("interrupted", 5)

    with tapped(fail):
        assert (await node.flo("backup", "create", backups)).exit_code == 3
    (part,) = backups.glob("*/0001-*.part")
    return part


async def _reads_of_create(node, backups):
    with tapped() as requests:
        await node.create(backups)
    return [(each.partition, each.offset) for each in requests if isinstance(each, SnapshotRead)]


async def test_it_goes_on_with_what_it_has_copied(node, backups):
    size = (await _interrupt_in_second_snapshot(node, backups)).stat().st_size
    before = published(backups)
    assert "no complete backup" in (await node.flo("backup", "check", backups)).stderr
    await node.put(some("later"))
    assert (await _reads_of_create(node, backups))[0] == (1, size)
    assert before
    assert before.items() <= published(backups).items()
    assert await has(backups, VALUES | some("later"))
    assert (
        sorted(path.suffix for path in backups.glob("*/*")) == [".json", ".log"] + [".snapshot"] * 3
    )


async def test_what_was_damaged_since_the_interruption_is_fetched_again(node, backups):
    part = await _interrupt_in_second_snapshot(node, backups)
    for path in (part, *backups.glob("*/0000-*")):
        path.write_bytes(b"x" + path.read_bytes()[1:-1])
    assert {(0, 0), (1, 0)} <= set(await _reads_of_create(node, backups))
    assert await has(backups, VALUES)


@pytest.mark.parametrize("syncs", [(9,), pytest.param(range(1, 15), marks=pytest.mark.long)])
@linux_only
async def test_kill_9_leaves_earlier_cuts_whole(node, backups, syncs):
    await node.create(backups)
    for count in syncs:
        before = published(backups)
        words = [str(count), "--host", node.address(), "backup", "create"]
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", _KILLED, *words, backups, stdout=asyncio.subprocess.DEVNULL
        )
        assert await process.wait() in ((-9,) if count < 12 else (-9, 0))
        assert await asyncio.to_thread(checked, backups)
        await node.put(some(f"after-{count}"))
        await node.create(backups)
        assert before.items() <= published(backups).items()
        assert await has(backups, VALUES | some(f"after-{count}"))
        assert not list(backups.rglob("*.part"))


async def test_a_disk_that_fills_up_at_any_file_is_told_and_spoils_nothing(
    node, backups, monkeypatch
):
    await node.create(backups)
    before, publish = published(backups), files.BackupFileWriter.publish
    for full_at in (".snapshot", ".log", ".json"):

        def full(self, stem, suffix, full_at=full_at):
            if suffix == full_at:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return publish(self, stem, suffix)

        with monkeypatch.context() as patch:
            patch.setattr(files.BackupFileWriter, "publish", full)
            ran = await node.flo("backup", "create", backups, "--keep", "1s")
        assert ran.exit_code == 3
        assert ran.stderr == f"flo: cannot write {backups}: No space left on device\n"
        assert (await asyncio.to_thread(checked, backups))["cuts"] == 1
    await node.create(backups)
    assert before.items() <= published(backups).items()
    assert checked(backups)["cuts"] == len(list(backups.iterdir())) == 2


async def test_keep_leaves_the_backup_that_its_first_moment_needs(node, backups, monkeypatch):
    for days in (9, 8, 3):
        with monkeypatch.context() as patch:
            patch.setattr(recorder, "now_ms", lambda days=days: now_ms() - days * DAY_MS)
            await node.create(backups)
    _, *needed = finished_sets(backups)
    ran = await node.create(backups, "--keep", "7d")
    assert ran.stdout.endswith("; deleted 1 older\n")
    assert finished_sets(backups)[:-1] == needed
    assert len(list(backups.iterdir())) == 3


@pytest.mark.long
async def test_a_cut_in_the_future_hides_no_later_one(node, backups, monkeypatch):
    await node.create(backups)
    with monkeypatch.context() as patch:
        patch.setattr(recorder, "time_of_cut", lambda _, own_ms: own_ms + 400 * DAY_MS)
        await node.create(backups, "--keep", "7d")
    await node.put(some("later"))
    await node.create(backups, "--keep", "7d")
    assert len(finished_sets(backups)) == 3
    assert time_of(choose(backups)) <= now_ms()
    assert await has(backups, some("later"))
    assert await has(backups, some("later"), now_ms())


async def test_directories_that_are_not_its_own_stay_as_they_are(node, backups, tmp_path):
    await node.create(backups)
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos" / "cat.png").touch()
    before = published(backups)

    async def refusal(cluster, directory, exit_code=1):
        ran = await cluster.flo("backup", "create", directory, "--keep", "1s")
        assert (ran.exit_code, ran.stdout) == (exit_code, "")
        return ran.stderr

    assert "it contains cat.png" in await refusal(node, tmp_path / "photos")
    assert "is a file" in await refusal(node, tmp_path / "photos" / "cat.png", 2)
    assert "cannot write" in await refusal(node, tmp_path / "photos" / "cat.png" / "below", 3)
    assert "is not a backup directory" in await refusal(node, tmp_path / "node-1")
    assert "is a snapshot set" in await refusal(node, choose(backups).parent)
    with TargetDirectory(backups):
        assert "another `flo backup` is writing" in await refusal(node, backups)
    async with cluster_of(tmp_path / "other", partition_count=1) as other:
        assert f"{choose(backups)} is a backup of cluster" in await refusal(other, backups)
    assert published(backups) == before
    assert [each.name for each in (tmp_path / "photos").iterdir()] == ["cat.png"]


async def test_only_the_owner_can_read_it(node, backups):
    former = os.umask(0)
    try:
        await node.create(backups)
    finally:
        os.umask(former)
    modes = {stat.filemode(path.stat().st_mode) for path in (backups, *backups.rglob("*"))}
    assert modes == {"drwx------", "-rw-------"}


async def test_a_set_that_has_lost_its_manifest_is_not_taken_for_an_unfinished_one(node, backups):
    await node.create(backups)
    choose(backups).rename(choose(backups).with_suffix(".bak"))
    before = published(backups)
    await node.put(some("later"))
    await node.create(backups)
    assert before.items() <= published(backups).items()
    assert await has(backups, some("later"))
