"""What a node deletes for a repair that lacks space. The files are real, and the size of their
volume is simulated; `tight_repair_scenarios.py` has real volumes."""

import asyncio
import os
import re
import shlex
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from cluster.partition.status import ReplicaStatus
from cluster.repair import node_quarantine
from cluster.repair.space_freeing import RepairSpaceFreer
from cluster.storage import files
from cluster.storage.files import DiskStorage
from cluster.storage.pinned_snapshot import PinnedSnapshot
from cluster.storage.records import HardState
from cluster.storage.wal import Wal
from cluster.upkeep.disk_limits import DiskLimits
from flo.wire.routing import partition_of
from tests.integration.kit import eventually
from tests.integration.monitor.stray_rows import add_row, leader_of, parts, set_aside
from tests.integration.nodes_here import LOG_BYTES_MAX, WAL
from tests.support.live_files import read_each
from tests.support.waiting import until

VALUE_BYTES = 30_000
BACKLOG = 30
QUEUE = "backlog"


@pytest.fixture(autouse=True)
def _no_local_copies(monkeypatch):
    monkeypatch.setattr("cluster.repair.space_freeing._POLL_S", 0.02)
    monkeypatch.setattr(DiskLimits, "fits_snapshot", lambda *_, is_urgent=True: is_urgent)


async def _write(nodes, count=2 * LOG_BYTES_MAX // VALUE_BYTES):
    """Gives one partition a long log, and a state of constant size."""
    async with nodes.client() as client:
        for _ in range(count):
            await client.queue.enqueue(QUEUE, os.urandom(VALUE_BYTES))
            if count != BACKLOG:
                (message,) = (await client.queue.dequeue(QUEUE, 1)).messages
                await client.queue.ack(QUEUE, [message.seq])


@pytest.fixture
async def number(three):
    """The partition that has nearly all data."""
    await _write(three, BACKLOG)
    await _write(three)
    partitions = three.running[3].partitions
    found = max(partitions, key=lambda at: partitions[at].group.last_index)
    await until(
        lambda: all(each.partitions[found].group.base_index for each in three.running.values())
    )
    return found


def _shrink_volume(monkeypatch, folder, *, ballast=0):
    """Leaves space for a quarter of the queue, and whatever is deleted of the state files."""

    def used():
        paths = [Path(at, name) for at, _, names in os.walk(folder) for name in names]
        found = read_each([each for each in paths if each.suffix == ".mdb"], Path.stat)
        return sum({each.st_ino: each.st_size for each in found.values()}.values())

    def free_bytes(path):
        is_small = Path(path).is_relative_to(folder / "snapshots")
        return size - used() if is_small else real(path)

    size, real = used() + BACKLOG * VALUE_BYTES // 4 - ballast, files.free_bytes
    monkeypatch.setattr(files, "free_bytes", free_bytes)


def _state(nodes, number):
    return nodes.data_dir(3) / "state" / f"{number:04d}" / "data.mdb"


async def _repaired(nodes, number):
    def are_equal():
        replicas = [each.partitions.get(number) for each in nodes.running.values()]
        digests = {each and each.digest() for each in replicas}
        return len(digests) == 1 and None not in digests

    await until(are_equal, pause_s=0.05)
    await nodes.ready()


async def _decisions(monkeypatch, count=25):
    calls, decide = [], RepairSpaceFreer._free_space
    monkeypatch.setattr(RepairSpaceFreer, "_free_space", lambda *all_: calls.append(decide(*all_)))
    await until(lambda: len(calls) >= count)


async def _named_paths(nodes):
    commands = []

    async def is_named():
        commands[:] = re.findall("`rm -r (.*?)`", str(await nodes.findings("repair_lacks_space")))
        return bool(commands)

    await eventually("doctor names the command", is_named)
    assert await nodes.findings("damaged_files_kept") == []
    assert await nodes.findings("state_set_aside") == []
    return [Path(each) for each in shlex.split(commands[0])]


async def test_repair_lacks_space(three, number, monkeypatch):
    """A lagging follower keeps its state while it is part of the majority."""
    own = three.running[3].partitions[number].group.members.own
    await three.stop(3)
    await _write(three)
    await three.stop(2)
    _shrink_volume(monkeypatch, three.data_dir(3))
    await three.start(3)
    async with three.finding("repair_lacks_space", "node 3 needs"):
        await _decisions(monkeypatch)
        assert _state(three, number).exists()
        assert not three.running[3].partitions[number].is_stopped
        await three.start(2)
    await _repaired(three, number)
    assert three.running[3].partitions[number].group.members.own == own


@pytest.mark.nightly
async def test_a_state_stays_if_its_space_would_not_suffice(three, number, monkeypatch):
    _shrink_volume(monkeypatch, three.data_dir(3), ballast=1 << 30)
    three.running[3].partitions[number].stop_damaged("a test")
    await _decisions(monkeypatch, 100)
    assert _state(three, number).exists()


@pytest.mark.nightly
async def test_a_state_stays_if_a_peer_has_hidden_damage(three, number, monkeypatch):
    _shrink_volume(monkeypatch, three.data_dir(3))
    parts(three, 2).repairs._sources = lambda _: []
    parts(three, 3).repairs._sources = lambda _: [1]
    add_row(three, 2, number, b"no checksum")
    three.running[3].partitions[number].stop_damaged("a test")
    await until(lambda: three.running[2].partitions[number].damage)
    await _decisions(monkeypatch)
    assert _state(three, number).exists()
    del parts(three, 2).repairs._sources
    await _repaired(three, number)


@pytest.mark.nightly
async def test_a_state_stays_until_a_new_entry_is_committed(three, number, monkeypatch):
    _shrink_volume(monkeypatch, three.data_dir(3))
    parts(three, 3).repairs._sources = lambda _: []
    three.running[3].partitions[number].stop_damaged("a test")
    others = [three.running[node].partitions[number] for node in (1, 2)]
    await until(lambda: any(each.group.is_ready for each in others))
    for each in others:
        each.is_held = True
    del parts(three, 3).repairs._sources
    await _decisions(monkeypatch, 50)
    assert _state(three, number).exists()
    for each in others:
        each.is_held = False
    await _repaired(three, number)


@pytest.mark.nightly
async def test_a_leader_finds_its_damage_and_sends_none(three, number, caplog):
    await three.stop(3)
    await _write(three)
    leader = await leader_of(three, number)
    damaged = three.running[leader].partitions[number]
    add_row(three, leader, number, b"no checksum")
    await three.start(3)
    await _repaired(three, number)
    assert damaged.damage
    assert "cannot receive a snapshot" not in caplog.text


@pytest.mark.nightly
@pytest.mark.parametrize("step", ["deleted", "published", "published without a checkpoint"])
async def test_a_start_continues_the_repair(three, number, monkeypatch, step):
    _shrink_volume(monkeypatch, three.data_dir(3))
    partition, state = three.running[3].partitions[number], _state(three, number)
    parts(three, 3).installer._installable = lambda: None
    partition.stop_damaged("a test")
    before = three.running[3]._data.wal.group(number).hard_state
    await until(lambda: partition.status is ReplicaStatus.REBUILDING)
    await three.stop(3)
    assert not state.exists()
    (snapshot,) = three.data_dir(3).glob(f"snapshots/{number:04d}/*.snapshot")
    inode = snapshot.stat().st_ino
    if step == "deleted":
        snapshot.unlink()
    elif step != "published":
        (state.parent / "checkpoint").unlink()
    with monkeypatch.context() as full:
        # Compiled modules would not see a replaced `free_bytes`.
        volume = os.statvfs_result((1, 1, 1 << 30, VALUE_BYTES, VALUE_BYTES, 0, 0, 0, 0, 255))
        full.setattr(os, "statvfs", lambda _: volume)
        await three.start(3)
    assert step == "deleted" or state.stat().st_ino == inode
    assert three.running[3]._data.wal.group(number).hard_state[:2] >= before[:2]
    await _repaired(three, number)


async def _lose_identity(nodes, monkeypatch):
    await nodes.stop(3)
    (nodes.data_dir(3) / "peers.json").write_text("damaged")
    _shrink_volume(monkeypatch, nodes.data_dir(3))
    return nodes.data_dir(3) / "damaged-1"


@pytest.mark.nightly
async def test_files_whose_entries_the_majority_has_are_deleted(three, number, monkeypatch, caplog):
    folder = await _lose_identity(three, monkeypatch)
    folder.with_name("diverged-1").mkdir()
    await three.start(3)
    await _repaired(three, number)
    assert f"deleting {folder}" in caplog.text
    assert [each.name for each in folder.parent.glob("*-1")] == ["diverged-1"]


@pytest.mark.nightly
@pytest.mark.parametrize("doubt", ["no log", "another entry", "stale segments", "diverged"])
async def test_other_files_need_the_operator(three, number, monkeypatch, doubt):
    folder = await _lose_identity(three, monkeypatch)
    wal = folder.with_name("wal")
    if doubt == "no log":
        shutil.rmtree(wal)
    elif doubt == "diverged":
        folder = node_quarantine.set_aside(folder.parent).rename(folder.with_name("diverged-1"))
    elif doubt == "stale segments":
        (wal / "wal-0000000000000001.segment.stale").touch()
    else:
        with closing(DiskStorage(str(wal))) as storage, closing(Wal.open(storage, WAL)) as opened:
            log = opened.group(1 - number)
            log.set_hard_state(HardState(99, 0, log.commit))
            log.reset(log.last_index, 99)
            opened.sync_now()
    await three.start(3)
    assert await _named_paths(three) == [folder]
    shutil.rmtree(folder)
    await _repaired(three, number)


@pytest.mark.nightly
@pytest.mark.parametrize("differs", [True, False])
async def test_a_rejected_state_needs_the_operator_if_it_differs(
    three, number, monkeypatch, differs
):
    _shrink_volume(monkeypatch, three.data_dir(3))
    partition = three.running[3].partitions[number]
    parts(three, 3).repairs.replace(partition, (1, 2), "a test", differs=differs)
    await until(lambda: partition.is_stopped)
    if differs:
        (link,) = await _named_paths(three)
        assert link.samefile(_state(three, number))
        link.unlink()
    await _repaired(three, number)
    assert not set_aside(three, 3)


@pytest.mark.nightly
async def test_a_slow_copy_ends_under_writes_to_all_partitions(three, number, monkeypatch):
    await three.stop(3)
    await _write(three)
    (leader,) = [
        each.partitions[number]
        for each in three.running.values()
        if each.partitions[number].group.is_leader
    ]
    count, prefetch, is_slow = len(three.running[1].partitions), PinnedSnapshot.prefetch, True
    keys = {partition_of(b"default", b"%d" % at, count): str(at) for at in range(50)}
    own = keys.pop(number)

    def slowly(pin, offset, size):
        return not (is_slow and offset) and prefetch(pin, offset, size)

    async def write_own():
        while is_slow:
            await client.kv.incr(own)

    monkeypatch.setattr(PinnedSnapshot, "prefetch", slowly)
    monkeypatch.setattr("cluster.upkeep.pins.STALLED_S", 600)
    await three.start(3)
    await until(lambda: leader.transfer.starts.get(3))
    index = leader.transfer.needed_from
    async with three.client() as client:
        writing = asyncio.create_task(write_own())
        for _ in range(10 * LOG_BYTES_MAX // VALUE_BYTES // len(keys)):
            for key in keys.values():
                await client.kv.put(key, os.urandom(VALUE_BYTES))
        needed_from, is_slow = leader.transfer.needed_from, False
        await writing
    assert needed_from == index
    await _repaired(three, number)
