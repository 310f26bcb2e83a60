"""The comparison of replicas on real files: `flo cluster verify`, and in the background."""

import asyncio
import json
import shutil
from itertools import count

import pytest

from cluster.comparison import coordinator, service
from cluster.control.topology import CONTROL
from cluster.findings.partitions import awaits_copy
from cluster.state.checksum import seal
from cluster.state.store import Table
from cluster.storage.lmdb_store import read_copy
from flo import FloClient
from flo._verify import verify_cluster
from tests.backup.restore_kit import client_of, flip, restored
from tests.integration.monitor.stray_rows import STRAY, add_row, leader_of, parts, set_aside
from tests.integration.monitor.watched import repeating
from tests.integration.nodes_here import check_written, write
from tests.support.old_release import MixedCluster
from tests.support.waiting import TIMEOUT_S, until


async def verified(nodes, number=0, *options):
    """The exit code, and the status of each node's replica."""
    ran = await nodes.flo("cluster", "verify", str(number), "--json", *options)
    (partition,) = json.loads(ran.stdout)["partitions"]
    return ran.exit_code, [each["status"] for each in partition["replicas"]]


def only(node, status):
    return [status if each == node else "intact" for each in (1, 2, 3)]


async def test_equal_replicas_under_writes_and_with_a_node_down(three, monkeypatch):
    monkeypatch.setattr(coordinator, "RANGE_BYTES", 20_000)
    await write(three, 40, keys=40)
    await leader_of(three, CONTROL)
    numbers, shown = count(), []
    async with (
        three.client() as client,
        repeating(lambda: client.kv.put(f"k{next(numbers) % 3}", "v"), tasks=4),
    ):
        report = await verify_cluster(client, leader_wait_s=TIMEOUT_S, on_progress=shown.append)
    assert report.status == "intact"
    assert shown[0].finished < shown[0].partitions == 3
    assert shown[-1].rows > 0
    assert [each.partition for each in report.partitions] == [0, 1, CONTROL]
    assert sum(each.nbytes for each in report.partitions) > 160_000
    ran = await three.flo("cluster", "verify", "2")
    assert (ran.exit_code, "has no partition 2" in ran.stderr) == (2, True)
    await three.stop(3)
    assert await verified(three) == (3, only(3, "unchecked"))
    await three.stop(2)
    await until(lambda: not three.leads(1))
    async with three.client() as client:
        assert (await verify_cluster(client, leader_wait_s=0)).status == "unchecked"


@pytest.mark.parametrize("number", [0, CONTROL])
async def test_a_differing_leader_is_replaced_although_its_snapshot_differs_too(three, number):
    await write(three, 12)
    node = await leader_of(three, number)
    add_row(three, node, number)
    before = parts(three, node).groups[number]
    parts(three, node).compaction.want_snapshot(number, before.replica.applied_index)
    await until(lambda: before.snapshots.latest)
    assert await verified(three, number) == (0, only(node, "repaired"))
    after = parts(three, node).groups[number]
    assert after.group.members.own == before.group.members.own
    (kept,) = set_aside(three, node)
    with read_copy(kept) as txn:
        assert txn.get(Table.LISTENS, STRAY)
    await check_written(three, 12)


async def test_two_damaged_replicas_are_replaced_one_after_the_other(three):
    await write(three, 12)
    for node in (1, 2):
        add_row(three, node, value=b"no checksum")
    verifying = asyncio.create_task(verified(three))
    while not verifying.done():
        assert sum(bool(each.partitions[0].stop_reason) for each in three.running.values()) <= 1
        await asyncio.sleep(0.001)
    assert verifying.result() == (0, ["repaired", "repaired", "intact"])


async def test_replicas_differ(three):
    """Between releases it is only a finding."""
    participant = parts(three, 3).comparisons.participant
    release, participant.release = participant.release, b"99.0.0"
    add_row(three, 3)
    ran = await three.flo("cluster", "verify")
    assert ran.exit_code == 1
    assert "partition 0, node 3: differs: " in ran.stdout
    assert "the nodes run different releases" in ran.stdout
    async with three.finding("replicas_differ", "partition 0: "):
        assert not set_aside(three, 3)
        participant.release = release
        assert await verified(three) == (0, only(3, "repaired"))


async def test_state_set_aside(three, caplog, monkeypatch):
    """In the background, and twice: only the last state is kept."""
    for value in (seal(STRAY, b"1"), seal(STRAY, b"2")):
        add_row(three, 3, value=value)

        def is_replaced(before=three.running[3].partitions[0]):
            for each in three.running.values():  # A day has passed.
                each._parts.comparisons.participant.due_at[0] = each._parts.comparisons._look_at = 0
            return three.running[3].partitions[0] is not before

        await until(is_replaced)
    (kept,) = set_aside(three, 3)
    with read_copy(kept) as txn:
        assert txn.get(Table.LISTENS, STRAY) == value
    assert f"deleting {kept}" in caplog.text
    monkeypatch.setattr("cluster.monitor.disk.EVERY_S", 0.05)
    three.running[3].monitor._disk._next_look = 0
    async with three.finding("state_set_aside", "node 3 keeps"):
        kept.unlink()


@pytest.mark.nightly
async def test_damaged_files_kept(three, monkeypatch):
    monkeypatch.setattr("cluster.monitor.disk.EVERY_S", 0.05)
    await write(three, 6)
    await three.stop(3)
    shutil.rmtree(three.data_dir(3) / "wal")
    await three.start(3)
    folder = three.data_dir(3) / "damaged-1"
    async with three.finding("damaged_files_kept", str(folder)) as found:
        assert "iB of files" in found["sentence"]
        shutil.rmtree(folder)


async def test_a_rejected_state_is_not_served_after_a_restart(three):
    await write(three, 12)
    add_row(three, 3)
    parts(three, 3).repairs._sources = lambda _: []
    assert await verified(three, 0, "--wait", "0") == (1, only(3, "repairing"))
    await until(lambda: three.running[3].partitions[0].stop_reason)
    await three.stop(1, 2, 3)
    await three.start(3)
    assert awaits_copy(three.running[3].partitions[0].stop_reason)
    await three.start(1, 2)
    await until(lambda: not list(three.data_dir(3).glob("state/*/differs")))
    await three.ready()
    assert await verified(three) == (0, ["intact"] * 3)


async def test_a_comparison_ends_when_its_client_has_left(three, monkeypatch):
    leader = await leader_of(three)
    for each in three.running.values():
        each._parts.forwarding.node_calls[coordinator.DIGEST] = lambda *_: None
    async with three.client() as client:
        verifying = asyncio.create_task(verify_cluster(client, [0]))
        job = await until(lambda: parts(three, leader).comparisons._jobs.get(0))
        verifying.cancel()
        await asyncio.wait([verifying])
    monkeypatch.setattr(service, "UNASKED_S", 0)
    await until(lambda: not parts(three, leader).comparisons._jobs)
    assert not job.comparison.is_running


async def test_a_single_node_verifies_its_rows(one):
    await one.start(1)
    await write(one, 12)
    assert await verified(one) == (0, ["intact"])
    add_row(one, 1, value=b"no checksum")
    assert await verified(one) == (0, ["repaired"])
    await check_written(one, 12)


@pytest.mark.nightly
async def test_a_single_node_without_an_intact_copy_reports_the_damage_and_serves(one):
    await one.start(1)
    while not one.running[1].partitions[0].group.base_index:
        await write(one, 300)
    await until(lambda: not (parts(one, 1).compaction.has_work or parts(one, 1).installer.has_work))
    add_row(one, 1, value=b"no checksum")
    await one.stop(1)  # A checkpoint has the row.
    (snapshot,) = one.data_dir(1).glob("snapshots/0000/*.snapshot")
    flip(snapshot, 10_000)
    await one.start(1)
    for _ in range(2):
        assert await verified(one) == (1, ["damaged"])
        await check_written(one, 300)


@pytest.mark.nightly
async def test_the_replicas_of_a_restored_cluster_are_equal(three, tmp_path):
    await write(three, 40, keys=40)
    await three.order("backup", "create", str(tmp_path / "backup"))
    await three.stop_all()
    async with (
        restored([tmp_path / "backup"], tmp_path / "new", 3) as nodes,
        client_of(nodes) as client,
    ):
        assert (await verify_cluster(client, leader_wait_s=TIMEOUT_S)).status == "intact"


@pytest.mark.nightly
async def test_an_earlier_release_is_left_out(release_0_17, tmp_path):
    with MixedCluster({1: release_0_17}, tmp_path, partitions=3) as cluster:
        async with FloClient(f"127.0.0.1:{cluster.client_ports[1]}") as client:
            report = await verify_cluster(client)
    for each in report.partitions:
        assert each.status == each.replicas[0].status == "unchecked"
        assert "needs Flo 0.18.0 or newer on node 1" in each.replicas[0].detail
