"""What operators see while members come and go."""

import asyncio
import errno
import json
import logging
import shutil
from pathlib import Path

import pytest

from cluster.assembly.data import OpenNodeStorage
from cluster.control.directory_files import IDENTITY_FILE
from cluster.control.document import MembershipDocument
from cluster.levels import LEVELS, MEMBERS
from cluster.membership.registry import MembershipEdit
from cluster.repair.rollback_files import record_rollback
from cluster.storage.sealed_files import read_sealed, write_sealed
from flo._util.system import sync_file
from tests.integration.kit import eventually
from tests.integration.monitor.watched import Watched
from tests.integration.nodes_here import check_written, write
from tests.support.builds import interpreted_only
from tests.support.waiting import until

BEFORE_MEMBERS = next(each for each in LEVELS if each.number == MEMBERS - 1)


async def _doctor(nodes: Watched) -> dict:
    return json.loads((await nodes.flo("doctor", "--json")).stdout or "{}")


async def _is_healthy(nodes: Watched) -> None:
    async def holds() -> bool:
        return (await _doctor(nodes)).get("healthy", False)

    await eventually("nothing is wrong", holds)


def _refuse_replicas(patch: pytest.MonkeyPatch) -> None:
    create = OpenNodeStorage.create_replica

    def create_replica(data: OpenNodeStorage, partition: int, number: int) -> None:
        if partition < 1024:
            raise OSError(errno.ENOSPC, "No space left on device")
        create(data, partition, number)

    patch.setattr(OpenNodeStorage, "create_replica", create_replica)


async def test_a_dead_node_is_replaced_as_advised_and_forgotten(three: Watched, caplog) -> None:
    caplog.set_level(logging.INFO, "flo.node")
    await three.stop(3)
    async with three.finding("no_spare_voter", "node 3 is missing") as found:
        assert "add a node and run `flo cluster remove 3`" in found["advice"]
        await three.start(4)
        await three.carry_out(found["advice"])
    await three.order("cluster", "wait")
    await _is_healthy(three)
    await until(lambda: not three.running[1]._parts.describe.plan().moving, "node 1 knows")
    scrape = await three.scrape()
    assert {each.labels["node"] for each in scrape.of("flo_peer_connected")} == {"2", "4"}
    assert not [each for each in scrape.samples if each.labels.get("node") == "3"]
    assert three.running[1]._reports.version(3) is None
    table = three.running[1]._parts.describe.partition_table()
    for row in table.partitions:
        assert sorted(row.replicas) == sorted(three.endpoints.split(","))
    for line in (
        "node 4 was added",
        "node 3 was removed",
        "has caught up",
        "rebalancing is complete",
    ):
        await until(lambda line=line: line in caplog.text, line)


@pytest.mark.nightly
async def test_a_copy_without_a_vote_and_a_drained_node_are_no_trouble(three: Watched) -> None:
    await three.order("cluster", "drain", "3", "--wait")
    await _is_healthy(three)
    assert (await _doctor(three))["changes"] == ["node 3 is drained: it leads no partitions"]
    assert "note: node 3 is drained" in (await three.flo("doctor")).stdout
    await three.ready()
    await three.order("cluster", "drain", "3", "--undo")
    await three.order("cluster", "set", "replication=2", "--wait")
    await _is_healthy(three)
    await until(lambda: _replicas(three) == 4, "all are deleted")
    spare = [
        e.value for n in three.running for e in (await three.scrape(n)).of("flo_raft_spare_voters")
    ]
    assert spare == [0] * 4
    await three.order("cluster", "set", "replication=1", "--wait")
    await until(lambda: _replicas(three) == 2, "all are deleted")
    (idle,) = [node for node, core in three.running.items() if not core.partitions]
    assert not (await three.scrape(idle)).of("flo_raft_term")
    await three.stop(idle)
    await three.start(idle)
    await three.ready()
    await _is_healthy(three)


def _replicas(nodes: Watched) -> int:
    return sum(len(each.partitions) for each in nodes.running.values())


@interpreted_only("it patches the server")
@pytest.mark.nightly
async def test_a_copy_that_stands_still_holds_up_a_removal(three: Watched, monkeypatch) -> None:
    monkeypatch.setattr("cluster.control.hosting._AGAIN_S", 0.1)
    with pytest.MonkeyPatch.context() as disk:
        _refuse_replicas(disk)
        await three.start(4)
        await three.order("cluster", "remove", "3")
        words = (
            "cannot create a replica ([Errno 28] No space left on device); the removal of node 3"
        )
        async with three.finding("copy_stalled", words):
            await until(lambda: "this node is still receiving its replica" in three.issues(4)[0])
            assert "node 3 is being removed" in (await _doctor(three))["changes"]
            await three.stop(4)
            async with three.finding(
                "copy_stalled", "the node is unreachable; the removal"
            ) as found:
                assert found["advice"].startswith("start node 4, or add a node")
                disk.undo()
                await three.start(4)
    await three.order("cluster", "wait")
    await three.stop(3)
    await three.ready()


@interpreted_only("it patches the server")
@pytest.mark.nightly
async def test_later_copies_leave_a_node_ready(three: Watched, monkeypatch) -> None:
    await three.order("cluster", "set", "replication=1", "--wait")
    await until(lambda: _replicas(three) == 2, "all are deleted")
    _refuse_replicas(monkeypatch)
    await three.order("cluster", "set", "replication=3")
    for core in three.running.values():
        await until(lambda core=core: core._parts.members.hosting.failure, "it has tried")
    await three.ready()


@pytest.mark.nightly
async def test_zone_shared(three: Watched) -> None:
    def crowd(document: MembershipDocument) -> MembershipDocument:
        zones = dict.fromkeys(document.nodes, "b") | dict.fromkeys(document.plan[0].nodes, "a")
        nodes = {at: each._replace(zone=zones[at]) for at, each in document.nodes.items()}
        return document._replace(nodes=nodes)

    await three.order("cluster", "set", "replication=2", "--wait")
    # The commands would plan anew at once.
    changed = asyncio.get_running_loop().create_future()
    three.running[1]._parts.members.registry.change(
        MembershipEdit(crowd, "test"), changed.set_result
    )
    await changed
    async with three.finding("zone_shared", "both in zone a, while zone b has no") as found:
        await three.carry_out(found["advice"])


@pytest.mark.nightly
async def test_zone_needed(three: Watched) -> None:
    await three.order("cluster", "set", "node.1.zone=a", "node.2.zone=a", "node.3.zone=b")
    async with three.finding("zone_needed", "the loss of zone a would leave no majority") as found:
        assert (found["nodes"], found["advice"]) == ([1, 2], "add a node in a third zone")
        await three.ready()
        await three.order("cluster", "set", "node.2.zone=c")


@pytest.mark.nightly
async def test_machine_needed(tmp_path: Path) -> None:
    async with Watched(tmp_path, 1, joining=3) as nodes:
        await nodes.start(1, machine="first", member_count=2)
        await nodes.start(2, machine="first", member=1, member_count=2)
        async with nodes.finding("machine_needed", "machine") as found:
            assert found["nodes"] == [1, 2]
            await nodes.start(3, 4)
            await nodes.order("cluster", "set", "replication=3")


async def test_join_missing(tmp_path: Path, caplog) -> None:
    async with Watched(tmp_path, 1, joining=2) as nodes:
        await nodes.start(1)
        await write(nodes, 6)
        assert await nodes.findings("join_missing") == []
        await nodes.start(2, 3)
        await nodes.order("cluster", "wait")
        join = [nodes.peers[2], nodes.peers[3]]
        async with nodes.finding("join_missing", "node 1 has no `join`", at=2):
            await nodes.stop(1)
            await nodes.start(1, join=join)
            await nodes.order("cluster", "wait")

        await nodes.stop(1, 2, 3)
        shutil.rmtree(nodes.data_dir(1))
        caplog.clear()
        async with asyncio.TaskGroup() as group:
            emptied = group.create_task(nodes.start(1, join=join))
            await until(lambda: "not joined after" in caplog.text)
            assert not emptied.done(), "it serves nothing without its peers"
            await nodes.start(2, 3)
        await nodes.order("cluster", "wait")
        await check_written(nodes, 6)


async def test_no_control_leader(three: Watched) -> None:
    await three.order("cluster", "drain", "1")
    await three.stop(2, 3)
    async with three.finding("no_control_leader", "nodes 2 and 3 cannot vote") as found:
        assert found["advice"].startswith("start node 2 or 3")
        await three.start(2)


@pytest.mark.nightly
async def test_the_best_replica_is_named_when_a_majority_is_lost(three: Watched, tmp_path) -> None:
    await write(three, 6)
    await until(lambda: _are_level(three), "node 1 has all")
    await three.stop(2, 3)
    for node in (2, 3):
        shutil.rmtree(three.data_dir(node))
        await three.start(node)

    async def is_found() -> bool:
        found = await three.findings("no_leader") or [{"sentence": "", "advice": ""}]
        return "nodes 2 and 3 have lost their data" in found[0]["sentence"] and found[0][
            "advice"
        ].endswith("the data directory of node 1, the best remaining replica")

    await eventually("the loss is found", is_found)
    # The control partition notices the loss of its majority at a time of its own.
    await eventually("it has no control leader", lambda: three.findings("no_control_leader"))
    assert await three.findings("replica_learning") == []
    async with Watched(tmp_path / "restored", 1) as new:
        await three.stop(1, 2, 3)
        restore = "restore", str(three.data_dir(1)), "--data-dir", str(new.data_dir(1))
        ran = await three.flo(*restore)
        assert ran.exit_code == 0, ran.output
        await new.start(1)
        await check_written(new, 6)
        await _is_healthy(new)


def _are_level(nodes: Watched) -> bool:
    reached = [
        [each.group.applied_index for each in n.partitions.values()] for n in nodes.running.values()
    ]
    return all(each == reached[0] for each in reached)


@interpreted_only("it patches the server")
@pytest.mark.nightly
async def test_upgrade_awaited(tmp_path: Path) -> None:
    async with Watched(tmp_path, 3) as nodes:
        with pytest.MonkeyPatch.context() as former:
            former.setattr("cluster.assembly.data.NEWEST", BEFORE_MEMBERS.number)
            await nodes.start(1, 2, 3)
            await nodes.ready()
            await nodes.order("cluster", "upgrade", "--hold")
            await nodes.stop(1, 2, 3)
        shutil.rmtree(nodes.data_dir(3))
        await nodes.start(1, 2, 3)
        async with nodes.finding("upgrade_awaited", "the upgrade is held") as found:
            assert nodes.issues(3)
            await nodes.carry_out(found["advice"])
        await nodes.ready()


@pytest.fixture
def frequent_disk_checks(monkeypatch):
    monkeypatch.setattr("cluster.monitor.disk.EVERY_S", 1.0)


@pytest.mark.nightly
@pytest.mark.usefixtures("frequent_disk_checks")
async def test_rolled_back(three: Watched) -> None:
    record_rollback(three.data_dir(1), 0, "partition 0 continues")
    async with three.finding("rolled_back", "rolled-back.txt on node 1"):
        (three.data_dir(1) / "rolled-back.txt").unlink()


@pytest.mark.nightly
@pytest.mark.usefixtures("frequent_disk_checks")
async def test_writes_set_aside(three: Watched) -> None:
    (three.data_dir(1) / "diverged-1").mkdir()
    async with three.finding("writes_set_aside", "diverged-1"):
        (three.data_dir(1) / "diverged-1").rmdir()


@pytest.mark.nightly
async def test_other_cluster(three: Watched) -> None:
    directory = three.running[3]._data.directory
    await until(lambda: all(each._identity._confirmed for each in three.running.values()))
    identity = directory.identity
    three.running[3]._handler.identities.learn("a" * 32)
    async with three.finding("other_cluster", "a" * 32):
        await three.stop(3)
        file = three.data_dir(3) / IDENTITY_FILE
        write_sealed(file, read_sealed(file) | {"identity": identity}, sync_file)
        await three.start(3)
