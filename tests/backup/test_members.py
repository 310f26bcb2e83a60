"""Backups and restores of clusters whose members and replicas change."""

import asyncio
import os
import shutil
from dataclasses import replace
from functools import partial

import pytest

from cluster.control import changes, local_replicas
from cluster.control.data_directory import read_founding
from cluster.membership.registry import MembershipChangeResult, MembershipEdit
from cluster.partition.status import ReplicaStatus, StopCause
from cluster.raft.configuration import RENEWED_BITS
from cluster.storage.sealed_files import read_sealed, write_sealed
from cluster.testing import HOST, HeldPorts
from flo._backup.files import BackupError
from flo._backup.sets import finished_sets
from flo._backup.target import check_founding
from flo.wire.messages.backup import LogRead
from tests.backup.client_kit import SMALL, checked, cluster_of, following, has, once, some, tapped
from tests.backup.restore_kit import client_of, flo_json, refusal, restored, sources_in
from tests.support.builds import interpreted_only
from tests.support.waiting import until

LIMITS = replace(SMALL["limits"], takeover_wait_s=0.1)
VALUES = {**some("before"), **some("after")}


def three(directory, **settings):
    return cluster_of(directory, 3, limits=LIMITS, **settings)


async def change(cluster, edit, **arguments):
    """Returns when the plan is reached, and the replicas that have left are deleted."""
    told = asyncio.get_running_loop().create_future()
    registry = cluster.running[1]._parts.members.registry
    registry.change(MembershipEdit(partial(edit, **arguments), "test"), told.set_result)
    assert isinstance(await told, MembershipChangeResult)
    await until(lambda: is_reached(cluster, told.result().after.version))


def is_reached(cluster, version=0):
    for node, core in cluster.running.items():
        topology, groups = core._parts._topology, cluster.groups(node)
        planned = {at for at, each in topology.document.plan.items() if node in each.nodes}
        is_settled = topology.document.version >= version and all(
            map(topology.is_settled, topology.groups)
        )
        if not (is_settled and planned == groups.keys() and all(p.serves for p in groups.values())):
            return False
    return True


async def lose_disk(cluster, node):
    await cluster.kill(node)
    shutil.rmtree(cluster.settings[node]["data_dir"])
    await cluster.start(node)
    directory = cluster.running[node]._data.directory
    await until(lambda: not directory.is_founder and is_reached(cluster))


async def live(folder):
    async with three(folder) as cluster:
        await cluster.put(some("before"))
        await lose_disk(cluster, 3)
        await cluster.compact()
        await change(cluster, changes.configure, zones={}, replication=1)
        await cluster.put(some("after"))
        await cluster.create(folder / "backups", through=[3])
        return {number: cluster.leader(number) for number in range(2)}


@pytest.fixture(scope="module")
def changed(tmp_path_factory):
    """Three stopped nodes with their backup, and the node of each partition. Node 3 has lost its
    disk; then all replicas but one were deleted."""
    folder = tmp_path_factory.mktemp("changed")
    return folder, asyncio.run(live(folder))


async def check_restored(nodes):
    async with client_of(nodes) as client:
        found = await client.kv.mget(list(VALUES))
        assert [each.value for each in found] == list(VALUES.values())
        await client.kv.put("written", b"by the new replicas")
    await nodes.create_key("control")
    for each in nodes.nodes.values():
        assert list(each._core._parts._topology.document.nodes) == list(nodes.nodes)


@pytest.mark.parametrize(("options", "count"), [((), 2), (("--partitions", 4), 1)])
async def test_a_restored_backup_has_only_its_own_members(changed, tmp_path, options, count):
    folder, _ = changed
    async with restored([folder / "backups", *options], tmp_path, count) as nodes:
        await check_restored(nodes)


async def test_directories_are_restored_by_the_replicas_that_they_hold(changed, tmp_path):
    folder, holders = changed
    async with restored(sorted(folder.glob("node-?")), tmp_path) as nodes:
        sources = sources_in(nodes.report)
        assert {number: sources[number] for number in holders} == holders
        await check_restored(nodes)


def test_a_deleted_replica_is_missing_and_its_present_node_is_named(changed, tmp_path):
    folder, holders = changed
    said = refusal(folder / f"node-{holders[0]}", "--data-dir", tmp_path)
    assert f"no intact copy of partition 1: add the directory of node {holders[1]}, " in said


def test_a_replica_that_no_configuration_names_is_an_unfinished_copy(changed, tmp_path):
    folder, holders = changed
    source = shutil.copytree(folder / f"node-{holders[0]}", tmp_path / "copying")
    held = read_sealed(source / local_replicas.FILE)
    held["numbers"]["0"] += 1 << RENEWED_BITS
    write_sealed(source / local_replicas.FILE, held, os.fsync)
    other = folder / f"node-{holders[1]}"
    said = refusal(source, other, "--data-dir", tmp_path / "new")
    assert f"partition 0 ({source} has not finished receiving its replica)" in said


async def test_follow_goes_on_in_its_set_while_a_disk_is_lost_and_replicas_leave(tmp_path):
    backups = tmp_path / "backups"
    async with three(tmp_path) as cluster, following(cluster, backups) as follower:
        await cluster.put(some("before"))
        await follower.step()
        await lose_disk(cluster, 1)
        await follower.step()
        await cluster.put(some("after"))

        async def shrink(_):
            await change(cluster, changes.configure, zones={}, replication=1)

        # The restore point is made, and the replicas that the backup would ask first are deleted.
        deleting = once(
            lambda asked: isinstance(asked, LogRead) and asked.first < asked.last, shrink
        )
        with tapped(deleting):
            async with asyncio.timeout(30):
                await follower.step()
        assert deleting.done
        follower._digests_at = 0
        await follower.step()
    assert (follower.warnings, [len(each) for each in finished_sets(backups)]) == ([], [4])
    assert await has(backups, VALUES)
    assert checked(backups, "--replay")


@interpreted_only("it stops the creation of replicas")
async def test_a_cut_finds_a_leader_that_lacks_another_replica_of_its_own(tmp_path, monkeypatch):
    async with three(tmp_path) as cluster:
        await cluster.put(VALUES)
        await until(lambda: cluster.leader(1) == 2)
        parts = cluster.running[2]._parts
        monkeypatch.setattr(parts.members.hosting, "tick", lambda: None)
        parts.groups[0].transition(ReplicaStatus.FAILED, StopCause("lost"))
        parts.end_replica(0)
        async with asyncio.timeout(30):  # It does not wait for that replica either.
            await cluster.create(tmp_path / "backups", through=[1])
    assert await has(tmp_path / "backups", VALUES)


async def test_an_emptied_node_that_has_met_nobody_is_no_other_cluster(tmp_path):
    async with three(tmp_path) as cluster:
        await cluster.create(tmp_path / "backups")
        await cluster.kill()
        shutil.rmtree(cluster.settings[1]["data_dir"])
        await cluster.start(1)
        ran = await cluster.flo("--timeout", 200, "backup", "create", tmp_path / "backups")
    assert ran.exit_code
    assert "another cluster" not in ran.stderr


def test_founders_are_remembered_that_the_asked_node_has_never_met(tmp_path):
    known = check_founding(["1/0/a", "2/0/b"], ["2/0/b"], tmp_path)
    with pytest.raises(BackupError, match="was recreated"):
        check_founding(known, ["1/0/c"], tmp_path)


async def join(cluster, folder, ports):
    """Returns the id of the new node."""
    node, (listen, peer) = len(cluster.settings) + 1, (f"{HOST}:{port}" for port in ports)
    first = cluster.settings[1]["members"].partition("=")[2]
    place = {"listen": listen, "peer_listen": peer, "join": first}
    cluster.settings[node] = {"data_dir": folder / f"node-{node}", **place, **SMALL}
    await cluster.start(node)
    await until(lambda: node in cluster.running[1]._parts._topology.document.nodes)
    await until(lambda: is_reached(cluster))
    return node


async def test_nodes_join_during_follow_and_one_restored_node_grows_again(tmp_path, caplog):
    backups = tmp_path / "backups"
    with HeldPorts(6) as held:
        ports = held.numbers
        async with cluster_of(tmp_path) as cluster:
            async with following(cluster, backups) as follower:
                await cluster.put(some("before"))
                await follower.step()
                await join(cluster, tmp_path, ports[:2])
                await cluster.put(some("after"))
                await follower.step()
            assert (follower.warnings, len(finished_sets(backups))) == ([], 1)
            await cluster.create(backups, through=[2])

            # The former node 2 still runs, and finds the restored node at the address of node 1.
            await cluster.kill(1)
            report = await asyncio.to_thread(
                flo_json, "restore", backups, "--data-dir", tmp_path / "new"
            )
            cluster.settings[1]["data_dir"] = tmp_path / "new"
            await cluster.start(1)
            await until(lambda: "belongs to another cluster" in caplog.text)
            await cluster.kill(2)
            assert read_founding(tmp_path / "new").cluster_id == report["cluster_id"]

            del cluster.settings[2]
            for each in (ports[2:4], ports[4:]):
                await join(cluster, tmp_path / "grown", each)
            await cluster.kill(1)
            async with cluster.client() as client:
                found = await client.kv.mget(list(VALUES))
            assert [each.value for each in found] == list(VALUES.values())


async def test_a_machine_of_two_members_is_backed_up_and_restored(tmp_path):
    def prepare(cluster):
        for member, each in enumerate(cluster.settings.values()):
            each.update(machine="m", member=member, member_count=2)

    async with cluster_of(tmp_path / "live", joining=1, prepare=prepare) as cluster:
        await until(lambda: is_reached(cluster, 1))
        await cluster.put(VALUES)
        assert {cluster.leader(number) for number in range(2)} == {1, 2}
        await cluster.create(tmp_path / "backups")
    for at, sources in enumerate([[tmp_path / "backups"], sorted(tmp_path.glob("live/node-?"))]):
        async with restored(sources, tmp_path / f"restored-{at}") as nodes:
            await check_restored(nodes)
