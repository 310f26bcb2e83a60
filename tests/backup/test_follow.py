"""`flo backup follow` and `forget`."""

import asyncio
import json
import signal
import sys
import time
from contextlib import asynccontextmanager
from functools import partial

import pytest

from flo._backup import following as module
from flo._backup import recorder
from flo._backup.files import BackupError
from flo._backup.logs import LogGapError
from flo._backup.sets import choose, finished_sets
from flo._backup.source import SourceCluster
from flo._util.display import now_ms
from flo.cli.backup import shared
from flo.cli.common.progress import Progress
from flo.exceptions import InternalServerError, UnauthorizedError
from flo.wire.messages.backup import BackupCompletedNotice, SnapshotRead, SnapshotTake
from tests.access.kit import ROOT_KEY, SECRET
from tests.backup.client_kit import (
    DAY_MS,
    TIMEOUT_MS,
    checked,
    cluster_of,
    following,
    has,
    some,
    tapped,
)
from tests.support.waiting import until


@pytest.fixture
async def node(tmp_path):
    async with cluster_of(tmp_path, partition_count=1) as cluster:
        yield cluster


@pytest.fixture
def backups(tmp_path):
    return tmp_path / "backups"


def _shape(backups):
    return [len(each) for each in finished_sets(backups)]


@asynccontextmanager
async def _running(follower):
    """Yields a function that waits for a restore point which has all that was written before."""
    task = asyncio.create_task(follower.run())

    async def next_cut():
        enough = len(follower.cuts) + 2
        await until(lambda: len(follower.cuts) >= enough or task.done())
        assert not task.done(), task.exception()
        return follower.cuts[-1]

    try:
        yield next_cut
    finally:
        task.cancel()
        await asyncio.wait([task])


async def test_the_command_cuts_at_intervals_ends_with_sigterm_and_resumes(node, backups):
    await node.create(backups)
    await node.put(some("key"))
    words = ["--host", node.address(), "--format", "json", "backup", "follow"]
    pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.PIPE}
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "flo.cli", *words, backups, "--every", "1s", **pipes
    )
    try:
        first, second = [json.loads(await process.stdout.readline()) for _ in range(2)]
        assert "another `flo backup`" in (await node.flo("backup", "create", backups)).stderr
    finally:
        process.send_signal(signal.SIGTERM)
        _, errors = await process.communicate()
    assert (process.returncode, errors) == (0, b"")
    assert first["at_ms"] < second["at_ms"]
    assert len(_shape(backups)) == 1
    assert await has(backups, some("key"), first["at_ms"])
    for was in (1000, None):
        ran = await node.flo("--format", "json", "backup", "forget")
        assert json.loads(ran.stdout) == {"was_every_ms": was}
    assert node.running[1]._parts.backups.last_cut.at_ms >= first["at_ms"]


def test_the_pause_between_cuts_shows_no_progress(monkeypatch, capsys):
    clock = [0.0]
    monkeypatch.setattr(shared, "Progress", partial(Progress, clock=lambda: clock[0]))
    with shared.ProgressMeter("copied") as meter:
        meter.restart()
        for seconds, shown in ((3600, ""), (11, "flo: copied 2 MiB ...\n")):
            clock[0] += seconds
            meter.advance(1 << 20)
            assert capsys.readouterr().err == shown


async def test_each_cut_has_its_own_moment_also_after_a_restart(node, backups):
    times = []
    for round_ in range(2):
        async with following(node, backups) as follower:
            for number in range(2):
                await node.put({"key": b"%d" % (2 * round_ + number)})
                await follower.step()
                times.append(follower.cuts[-1].at_ms)
        assert not follower.warnings
    assert _shape(backups) == [4]
    for number, at_ms in enumerate(times):
        assert await has(backups, {"key": b"%d" % number}, at_ms)


async def test_it_goes_on_through_the_loss_of_a_node_and_of_all(tmp_path, backups):
    async with (
        cluster_of(tmp_path, 3, partition_count=1) as cluster,
        following(cluster, backups) as follower,
        _running(follower) as next_cut,
    ):
        await next_cut()
        await cluster.kill(cluster.leader(0))
        await cluster.put(some("two"))
        await next_cut()
        follower._source._timeout_ms = 100
        await next_cut()
        await cluster.kill()
        follower.warnings.clear()
        await until(lambda: follower.warnings)
        follower._source._timeout_ms = TIMEOUT_MS
        await cluster.start()
        await cluster.put(some("again"))
        await next_cut()
    assert all(each.endswith("trying again") for each in follower.warnings)
    assert len(_shape(backups)) == 1
    assert await has(backups, some("two") | some("again"))


async def test_a_gap_in_the_log_or_a_damaged_set_begins_a_new_one(node, backups):
    async with following(node, backups) as follower:
        await follower.step()
        await node.put(some("in the gap"))
        await node.compact()
        await follower.step()
    assert follower.warnings == [
        "the log of partition 0 has been compacted: starting a new full backup"
    ]
    assert await has(backups, some("in the gap"))
    assert not list(backups.rglob("*.part"))
    log = choose(backups).with_name(follower.cuts[-1].log)
    log.unlink()
    async with following(node, backups) as follower:
        await follower.step()
    assert follower.warnings == [f"{log} is missing: starting a new full backup"]
    assert _shape(backups) == [1, 1, 1]


@pytest.mark.parametrize("writes", [pytest.param(0, marks=pytest.mark.long), 30])
async def test_another_log_never_continues_a_set(node, backups, writes, monkeypatch):
    """As that of nodes started on old copies of their disks. Not even the set whose snapshots wait
    for their first restore point continues."""
    monkeypatch.setattr(SourceCluster, "directories", ())
    for number in range(10):
        await node.put({"former": b"%d" % number})
    monkeypatch.setattr(module, "CUTS_MAX", 1)
    async with following(node, backups) as follower:
        await follower.step()
        await follower._renewal
        await node.found_anew()
        for number in range(writes):
            await node.put({"new": b"%d" % number})
        await follower.step()
    first, second = follower.cuts
    assert first.cluster_id == second.cluster_id
    assert ("partition 0 was replaced" if writes else "is shorter") in follower.warnings[0]
    assert await has(backups, {"former": b"9"}, first.at_ms)
    assert not await has(backups, {"former": b"9"})
    assert checked(backups, "--replay")["compared_cuts"] == 2


async def test_a_cluster_founded_anew_adds_nothing_to_the_backups_of_the_former(node, backups):
    await node.put({"former": b"1"})
    async with following(node, backups) as follower:
        await follower.step()
        await node.found_anew()
        with pytest.raises(BackupError, match="was recreated"):
            await follower.step()
    ran = await node.flo("backup", "create", backups, "--keep", "1s")
    assert ran.exit_code == 1
    assert f"{follower.cuts[0].path} is a backup of another cluster" in ran.stderr
    assert _shape(backups) == [1]
    assert await has(backups, {"former": b"1"})


async def test_it_goes_on_when_the_log_has_outrun_its_snapshots(node, backups, monkeypatch):
    async def compacted(*_):
        raise LogGapError("the log has been compacted")

    async with following(node, backups) as follower, _running(follower) as next_cut:
        with monkeypatch.context() as patch:
            patch.setattr(recorder, "copy_log", compacted)
            await until(lambda: follower.warnings)
        assert "while the snapshots were copied, 3 times" in follower.warnings[0]
        await next_cut()
    assert checked(backups, "--replay")


@pytest.mark.parametrize("command", ["create", "follow"])
async def test_keep_needs_a_unit(node, backups, command):
    ran = await node.flo("backup", command, backups, "--keep", "7")
    assert (ran.exit_code, "include a unit" in ran.stderr) == (2, True)


async def test_cuts_go_on_while_the_next_set_is_copied_and_old_sets_go(node, backups):
    may_read = asyncio.Event()

    async def hold(request):
        if isinstance(request, SnapshotRead):
            await may_read.wait()

    async with following(node, backups, keep_ms=1) as follower:
        await follower.step()
        with tapped(hold):
            for _ in range(4):
                await follower.step()
            assert _shape(backups) == [5]
            may_read.set()
            await follower._renewal
        await node.put(some("key"))
        await follower.step()
        assert _shape(backups) == [6, 1]
        follower._prune_at = 0.0
        await until(lambda: now_ms() > follower.cuts[-1].at_ms + 1)
        await follower.step()
    assert _shape(backups) == [2]
    assert not follower.warnings
    assert await has(backups, some("key"))


async def test_a_failing_renewal_waits_and_is_told_once(node, backups, monkeypatch):
    failed = []

    async def fail(request):
        if isinstance(request, SnapshotTake | BackupCompletedNotice):
            failed.append(type(request))
            raise InternalServerError("no snapshot", 5)

    monkeypatch.setattr(module, "CUTS_MAX", 2)
    monkeypatch.setattr(module, "_RENEW_AGAIN_S", 600.0)
    async with following(node, backups) as follower:
        await follower.step()
        with tapped(fail):
            await follower.step()
            await asyncio.wait([follower._renewal])
            for _ in range(5):
                await follower.step()
        assert failed.count(SnapshotTake) == 1
        assert follower.warnings == ["no snapshot: retrying the full backup in 10m"]
        follower._renew_at = 0.0
        await follower.step()
        await follower._renewal
        await follower.step()
    assert _shape(backups) == [9, 1]


async def test_a_withdrawn_key_ends_it(tmp_path, backups):
    async with (
        cluster_of(tmp_path, partition_count=1, secret=SECRET, access="required") as cluster,
        cluster.client(key=ROOT_KEY) as root,
    ):
        made = await root.keys.create("backup", "admin")
        await root.keys.create("other", "admin")
        async with following(cluster, backups, key=made.key) as follower:
            await follower.step()
            await root.keys.remove("backup")
            with pytest.raises(UnauthorizedError):
                await asyncio.wait_for(follower.run(), 60)
    assert checked(backups)["cuts"] == 1


class _Jumping:
    monotonic = staticmethod(time.monotonic)
    ahead_ms = 0

    def wall_ms(self):
        return now_ms() + self.ahead_ms


async def test_a_node_whose_clock_jumps_ahead_costs_no_backup_and_hides_no_cut(tmp_path, backups):
    clock = _Jumping()
    async with cluster_of(tmp_path, prepare=lambda each: each.clocks.update({1: clock})) as node:
        await node.create(backups)
        async with following(node, backups, keep_ms=DAY_MS) as follower:
            for ahead_ms in (400 * DAY_MS, 0):
                clock.ahead_ms = ahead_ms
                await node.put({"key": b"%d" % ahead_ms})
                await follower.step()
                assert await has(backups, {"key": b"%d" % ahead_ms}, now_ms())
        ran = await node.create(backups, "--keep", "1d")
    (warning,) = follower.warnings
    assert "ahead of other clocks" in warning
    assert warning in ran.stderr
    assert _shape(backups) == [3, 1]


async def test_a_set_is_not_continued_after_a_cut_in_the_future(node, backups, monkeypatch):
    async with following(node, backups) as follower:
        await follower.step()
        with monkeypatch.context() as patch:
            patch.setattr("flo._backup.recorder.time_of_cut", lambda _, own_ms: own_ms + DAY_MS)
            await follower.step()
        await node.put(some("later"))
        await follower.step()
    assert "has a time in the future" in follower.warnings[0]
    assert await has(backups, some("later"))
    assert await has(backups, some("later"), now_ms())


@pytest.mark.long
async def test_check_finds_no_fault_while_sets_are_written_and_deleted(node, backups, monkeypatch):
    monkeypatch.setattr(module, "_PRUNE_S", 0.0)
    async with following(node, backups, keep_ms=1) as follower, _running(follower) as next_cut:
        await next_cut()
        while sum(not each.previous for each in follower.cuts) < 4:
            ran = await node.flo("backup", "check", backups)
            assert ran.exit_code == 0 or "was deleted during the check" in ran.stderr, ran.stderr
    assert len(_shape(backups)) <= 2
