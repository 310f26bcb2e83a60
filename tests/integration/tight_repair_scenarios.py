"""Repairs on disks that one queue fills to over 70 %, while clients produce and consume. At 80 %
the disks are at their reserve, and only consumers continue.

Run it below `unshare --mount`, with a case and a directory; see `test_disk_full.py`.
"""

import asyncio
import os
import shutil
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

from cluster.storage.log_marks import marked_sequence
from cluster.storage.wal_format import SEGMENT_HEADER, segment_name
from flo import FloClient, FloError
from flo._verify import verify_cluster
from tests.integration.small_disks import SETTINGS, SmallDiskCluster, rows_of
from tests.support.waiting import until

DISK_BYTES = 300 << 20
MESSAGE_BYTES = 200_000
REPAIR_S = 120


class TightCluster(SmallDiskCluster):
    settings = SETTINGS | {"FLO_LIMITS_TAKEOVER_WAIT_S": "1"}

    def path(self, node=3):
        return self.directory / f"node-{node}"

    def share_used(self, node):
        return shutil.disk_usage(self.path(node)).used / DISK_BYTES

    def resize(self, node, nbytes):
        subprocess.run(["mount", "-o", f"remount,size={nbytes}", self.path(node)], check=True)

    def largest_state(self):
        return max(self.path().glob("state/*/data.mdb"), key=lambda each: each.stat().st_size)


class Backlog:
    """Replaces one message after the other."""

    def __init__(self, client):
        self.client = client
        self.kept, self.turns = set(), 0

    async def add(self, timeout_ms=None):
        payload = os.urandom(MESSAGE_BYTES)
        try:
            await self.client.queue.enqueue("backlog", payload, timeout_ms=timeout_ms)
        except FloError:
            return False
        self.kept.add(hash(payload))
        return True

    async def take(self, count=1):
        taken = await self.client.queue.dequeue("backlog", count)
        self.kept -= {hash(each.payload) for each in taken.messages}
        if taken.messages:
            await self.client.queue.ack("backlog", [each.seq for each in taken.messages])

    async def churn(self):
        while True:
            with suppress(FloError):
                await self.take()
                self.turns += 1
            await self.add(timeout_ms=1000)
            await asyncio.sleep(0.01)


def _flip(path, offsets):
    with path.open("r+b") as file:
        for offset in offsets:
            (byte,) = os.pread(file.fileno(), 1, offset)
            os.pwrite(file.fileno(), bytes([byte ^ 1]), offset)


async def lost_disk(cluster, _backlog):
    for each in list(cluster.path().iterdir()):
        shutil.rmtree(each) if each.is_dir() else each.unlink()
    return None


async def lagging_follower(_cluster, backlog):
    turns = backlog.turns + 300
    await until(lambda: backlog.turns > turns, timeout_s=REPAIR_S)
    return "deleting the old state"


async def damaged_state(cluster, _backlog):
    state = cluster.largest_state()
    _flip(state, range(1 << 20, state.stat().st_size, 1_000_003))
    (state.parent / "suspect").touch()
    return "deleting the old state"


async def damaged_log(cluster, _backlog):
    for segment in sorted(cluster.path().glob("wal/*.segment")):
        if segment.name < segment_name(marked_sequence(cluster.path())):
            _flip(segment, [SEGMENT_HEADER.size])
    return f"deleting {cluster.path() / 'damaged-1'}"


async def damaged_end_of_log(cluster, _backlog):
    """Nothing proves that the majority has these writes, so the operator deletes them."""
    newest = cluster.path() / "wal" / segment_name(marked_sequence(cluster.path()))
    _flip(newest, [SEGMENT_HEADER.size])


async def _follow_doctor(cluster):
    kept = cluster.path() / "damaged-1"
    doctor = [sys.executable, "-m", "flo", "doctor", "--json", "--host", cluster.endpoints]
    run = partial(subprocess.run, doctor, capture_output=True, text=True, check=False)
    while f"rm -r {kept}" not in (found := await asyncio.to_thread(run)).stdout:
        assert found.stdout, found.stderr
    shutil.rmtree(kept)


async def killed_after_each_step(cluster, backlog):
    await lagging_follower(cluster, backlog)
    state = cluster.largest_state()
    snapshots = cluster.path() / "snapshots" / state.parent.name
    for is_reached in (
        lambda: not state.exists(),
        (snapshots / "incoming.tmp").exists,
        lambda: state.exists() or any(snapshots.glob("*.snapshot")),
    ):
        cluster.start(3)
        await until(is_reached, timeout_s=REPAIR_S, pause_s=0.001)
        cluster.kill(3)
    return "deleting the old state"


CASES = {
    f"{each.__name__}-{percent}": (each, percent == 80)
    for each in (lost_disk, lagging_follower, damaged_state, damaged_log, killed_after_each_step)
    for percent in (70, 80)
} | {"damaged_end_of_log-70": (damaged_end_of_log, False)}


async def _has_caught_up(cluster):
    with suppress(OSError):
        ends = await asyncio.to_thread(rows_of, cluster, 1)
        await asyncio.sleep(0.3)
        rows = await asyncio.to_thread(rows_of, cluster, 3)
        applied = {
            row["partition"]: row["applied_index"]
            for row in rows
            if not (row["broken"] or row["learning"])
        }
        return all(applied.get(end["partition"], 0) >= end["applied_index"] for end in ends)
    return False


async def _run(cluster, case, is_at_reserve):
    await cluster.led()
    for node in (1, 2, 3):
        cluster.put_on_small_disk(node, "", str(DISK_BYTES))
    await cluster.led()
    async with FloClient(cluster.endpoints, timeout_ms=20_000) as client:
        backlog = Backlog(client)
        for _ in range(1020):
            assert await backlog.add()
        await cluster.level()
        writer = asyncio.create_task(backlog.churn())
        await until(lambda: backlog.turns > 50 or (writer.done() and writer.result()))
        if case is damaged_log:  # Only just after its end is a segment sure to be needed.
            before = marked_sequence(cluster.path())
            await until(lambda: marked_sequence(cluster.path()) > before, timeout_s=REPAIR_S)
        used = [cluster.share_used(node) for node in (1, 2, 3)]
        assert min(used) > 0.7, used
        cluster.kill(3)
        words = await case(cluster, backlog)
        if is_at_reserve:
            for node, share in enumerate(used, 1):
                cluster.resize(node, int(share * DISK_BYTES / 0.8))
        turns = backlog.turns

        cluster.start(3)
        async with asyncio.timeout(REPAIR_S):
            if case is damaged_end_of_log:
                await _follow_doctor(cluster)
            while not await _has_caught_up(cluster):
                assert cluster.processes[3].poll() is None, cluster.log_of(3)
        log = cluster.log_of(3)
        assert words in log if words else "deleting" not in log, log
        assert backlog.turns > turns
        writer.cancel()
        assert not any("no space for the state" in cluster.log_of(node) for node in (1, 2))
        report = await verify_cluster(client, leader_wait_s=REPAIR_S)
        assert {each.status for at in report.partitions for each in at.replicas} == {"intact"}
        cluster.kill(1)
        async with asyncio.timeout(REPAIR_S):
            while backlog.kept:
                await backlog.take(10)


if __name__ == "__main__":
    _, name, directory = sys.argv
    with TightCluster(3, 2, parent_dir=Path(directory), keep=True) as started:
        asyncio.run(_run(started, *CASES[name]))
    sys.stdout.write("done\n")
