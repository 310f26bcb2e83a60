"""`flo backup create` with clusters of every shape, and with nodes that fail meanwhile."""

import asyncio
import json

import pytest

from cluster.config.node import Limits
from cluster.control.topology import CONTROL
from cluster.levels import ACCESS
from cluster.storage.wal_config import WalConfig
from cluster.testing import HOST, HeldPorts
from flo import FloClient, NotFoundError, QueueItem
from flo._backup.manifests import read_manifest
from flo._backup.sets import choose, entries_of
from flo._rpc.caller import RpcCaller
from flo.wire.messages.backup import (
    LogRead,
    RestorePointCreate,
    RestorePointDigestRequest,
    SnapshotRead,
    SnapshotTake,
)
from tests.access.certificates import Authority
from tests.access.kit import ROOT_KEY, SECRET
from tests.backup.client_kit import checked, cluster_of, flo, has, once, some, tapped
from tests.releases.kept import HERE, HeldClock, Kept, running
from tests.support.old_release import MixedCluster
from tests.support.waiting import until

VALUES = some("key")


def _is(kind):
    return lambda request: isinstance(request, kind)


def _is_last_cut(request):
    return request == RestorePointCreate(with_digests=True) and isinstance(
        request, RestorePointCreate
    )


async def test_three_nodes_are_read_at_followers_also_with_one_down_but_not_with_two(tmp_path):
    backups = tmp_path / "backups"
    async with cluster_of(tmp_path, 3) as cluster:
        await cluster.put(VALUES)
        for _ in range(10):  # Until no leader has moved meanwhile.
            terms = {n: (cluster.leader(n), p.group.term) for n, p in cluster.groups(1).items()}
            with tapped() as requests:
                ran = await cluster.create(backups, "--format", "json", through=[1])
            if all(p.group.term == terms[n][1] for n, p in cluster.groups(1).items()):
                break
        reads = [each for each in requests if isinstance(each, SnapshotRead)]
        assert {each.partition for each in reads} == {0, 1, CONTROL}
        assert all(each.node != terms[each.partition][0] for each in reads)
        assert json.loads(ran.stdout)["manifest"] == str(choose(backups))
        assert await has(backups, VALUES)

        await cluster.kill(cluster.leader(0))
        await cluster.put(some("later"))
        await cluster.create(backups)
        assert await has(backups, VALUES | some("later"))

        await cluster.kill(max(cluster.running))
        with tapped() as requests:
            ran = await cluster.flo("--timeout", 1500, "backup", "create", tmp_path / "none")
    assert ran.exit_code == 3
    assert "partition" in ran.stderr
    assert "a majority of each partition's replicas" in ran.stderr
    assert not any(map(_is(SnapshotTake), requests)), "it fails before the long part"
    assert not list((tmp_path / "none").iterdir())


async def test_advertised_addresses_may_lead_nowhere_or_to_a_cluster_with_the_same_id(
    tmp_path, monkeypatch
):
    backups, asked, call_node = tmp_path / "backups", [], RpcCaller.call_node

    def noting(self, endpoint, body, **options):
        asked.append((str(endpoint), body))
        return call_node(self, endpoint, body, **options)

    async with cluster_of(tmp_path / "twin", 3, partition_count=1) as twin:
        await twin.put(dict.fromkeys(some("key", 60), b"of the twin"))
        with HeldPorts(1) as nowhere:

            def misdirect(cluster):
                cluster.settings[1]["advertise"] = twin.address(1)
                cluster.settings[2]["advertise"] = f"{HOST}:{nowhere.numbers[0]}"

            async with cluster_of(tmp_path, 3, prepare=misdirect, partition_count=1) as cluster:
                async with FloClient(cluster.address(1)) as client:
                    client._open_caller()._router.pool.stays = True
                    client._open_caller()._router.pool.set_known(())
                    for key, value in VALUES.items():
                        await client.kv.put(key, value)
                monkeypatch.setattr(RpcCaller, "call_node", noting)
                await cluster.create(backups, through=[1])
                twins_id = twin.running[1]._data.directory.founding.cluster_id
    assert read_manifest(choose(backups)).cluster_id == twins_id
    assert await has(backups, VALUES)
    assert checked(backups, "--replay")["compared_cuts"] == 1
    assert {type(body) for at, body in asked if at == twin.address(1)} == {LogRead}, "the proof"
    assert sum(at == twin.address(1) for at, _ in asked) == 1


@pytest.mark.parametrize("is_sample", [True, pytest.param(False, marks=pytest.mark.long)])
async def test_a_node_may_die_or_restart_at_each_stage(tmp_path, is_sample):
    stages = {
        "take": lambda request: isinstance(request, SnapshotTake) and request.least,
        "snapshot": lambda request: isinstance(request, SnapshotRead) and request.offset,
        "digest": _is(RestorePointDigestRequest),
        "log": _is(LogRead),
    }
    values = some("large", 40, 20_000)
    async with cluster_of(tmp_path, 3, partition_count=1) as cluster:
        await cluster.put(values)

        async def kill(request):
            await cluster.kill(request.node)

        async def restart(request):
            await cluster.kill(request.node)
            await cluster.start(request.node)

        sample = {"take": restart, "snapshot": kill, "digest": restart, "log": kill}
        for stage, is_due in stages.items():
            for fault in (sample[stage],) if is_sample else (kill, restart):
                backups = tmp_path / f"{stage}-{fault.__name__}"
                values |= some(backups.name)
                await cluster.put(some(backups.name))
                with tapped(hook := once(is_due, fault)):
                    ran = await cluster.create(backups)
                assert hook.done
                assert await has(backups, values), backups.name
                assert stage != "digest" or "sent no checksum" in ran.stderr
                if fault is kill:
                    await cluster.start(hook.done[0].node)


async def test_the_only_given_node_may_die(tmp_path):
    async with cluster_of(tmp_path, 3, partition_count=1) as cluster:
        await cluster.put(VALUES)
        await until(lambda: all(map(cluster.running[1]._network.connected, (2, 3))))
        with tapped(hook := once(_is(SnapshotRead), lambda _: cluster.kill(1))):
            await cluster.create(tmp_path / "backups", through=[1])
    assert hook.done
    assert await has(tmp_path / "backups", VALUES)


async def test_five_nodes_of_which_each_has_some_partitions(tmp_path):
    values = some("key", 40)
    async with cluster_of(tmp_path, 5, partition_count=3, replication=3) as cluster:
        assert len(cluster.running[5].partitions) < 3
        await cluster.put(values)
        await cluster.create(tmp_path / "backups", through=[5])
    assert await has(tmp_path / "backups", values)
    assert checked(tmp_path / "backups", "--replay")["compared_cuts"] == 1


async def test_with_tls_it_needs_a_key_with_the_right_admin_everywhere(tmp_path):
    authority, backups = Authority(tmp_path / "tls"), tmp_path / "backups"
    settings = {"tls": authority.server().config(), "secret": SECRET, "access": "required"}
    options = {"tls": authority.client_context(), "key": ROOT_KEY}
    async with cluster_of(tmp_path, 3, partition_count=1, **settings) as cluster:
        await cluster.put(VALUES, **options)
        async with cluster.client(**options) as root:
            admin = await root.keys.create("backup", "admin")
            weak = [
                await root.keys.create("web", "write"),
                await root.keys.create("shop", "admin", namespace="shop"),
            ]
        trust = ("--tls-ca", authority.path)
        for key in ([], *(["--key", each.key] for each in weak)):
            ran = await cluster.flo("backup", "create", backups, *trust, *key)
            assert ran.exit_code == 3
            assert "key" in ran.stderr
            assert not backups.exists()
        await cluster.create(backups, *trust, "--key", admin.key, through=[2])
    assert await has(backups, VALUES)


async def test_a_log_that_is_compacted_meanwhile_takes_new_snapshots_three_times(tmp_path):
    async with cluster_of(tmp_path, partition_count=1) as cluster:
        await cluster.put(VALUES)
        with tapped(once(_is_last_cut, lambda _: cluster.compact())) as requests:
            await cluster.create(tmp_path / "backups")
        assert sum(map(_is_last_cut, requests)) == 2
        assert await has(tmp_path / "backups", VALUES)

        async def always(request):
            if isinstance(request, LogRead):
                raise NotFoundError("compacted", 2)

        with tapped(always):
            ran = await cluster.flo("backup", "create", tmp_path / "backups")
    assert ran.exit_code == 1
    assert "compacted" in ran.stderr
    assert "log_bytes_max" in ran.stderr
    assert checked(tmp_path / "backups")["cuts"] == 1


async def test_the_largest_values_and_entries_pass_through_another_node(tmp_path):
    early, late = some("early", 1, 1 << 20), some("late", 3, 1 << 20)
    settings = {"limits": Limits(), "wal": WalConfig(segment_bytes=16 << 20), "partition_count": 1}

    async def write(_):
        await cluster.put(late)
        async with cluster.client() as client:
            await client.queue.enqueue_batch("work", [QueueItem(bytes(250_000))] * 4)

    with HeldPorts(1) as nowhere:
        settings["advertise"] = f"{HOST}:{nowhere.numbers[0]}"
        async with cluster_of(tmp_path, 3, **settings) as cluster:
            await cluster.put(early)
            with tapped(once(_is_last_cut, write)):
                await cluster.create(tmp_path / "backups", through=[cluster.leader(0)])
    entries = entries_of(read_manifest(choose(tmp_path / "backups")))
    assert max(len(data) for _, _, data in entries) > 1 << 20
    assert await has(tmp_path / "backups", early | late)


async def test_a_backup_leaves_the_way_back_to_the_former_release_open(tmp_path):
    kept, backups = Kept(HERE / "0.7.0" / "three", tmp_path), tmp_path / "backups"
    async with running(kept, HeldClock(kept.at_ms)) as (_, nodes):
        host = ("--host", nodes[0].config.client_address)
        for command in (("create", backups, "--expect-every", "1d"), ("forget",)):
            ran = await asyncio.to_thread(flo, *host, "backup", *command)
            assert ran.exit_code == 0, ran.stderr
        assert all(node._data.directory.level < ACCESS for node in nodes)
        assert all(CONTROL not in node._parts.groups for node in nodes)
    assert [each.partition for each in read_manifest(choose(backups)).parts] == [0, 1, 2, 3]
    assert await has(backups, {"plain": b"value"})


def test_a_node_of_an_earlier_release_is_told_apart(old_release, tmp_path):
    with MixedCluster({1: old_release}, tmp_path, nodes=1, partitions=1) as cluster:
        for command in ("create", "follow"):
            options = ("--host", cluster.endpoints)
            ran = flo(*options, "backup", command, tmp_path / "backups")
            assert ran.exit_code == 3
            assert "Backups need release 0.8.0 or later" in ran.stderr
    assert not (tmp_path / "backups").exists()


@pytest.mark.long
def test_a_leader_of_an_earlier_release_is_named(before_runs, tmp_path):
    with MixedCluster({2: before_runs, 3: before_runs}, tmp_path) as cluster:
        cluster_host = f"{HOST}:{cluster.client_ports[1]}"
        ran = flo("--host", cluster_host, "backup", "create", tmp_path / "b")
    assert ran.exit_code == 3
    assert "needs Flo 0.8.0 or newer on node" in ran.stderr


async def test_snapshots_of_many_partitions_are_copied_side_by_side(tmp_path):
    reading, overlapped = set(), asyncio.Event()

    async def wait_for_another(request):
        if isinstance(request, SnapshotRead):
            reading.add(request.partition)
            if len(reading) > 1:
                overlapped.set()
            await asyncio.wait_for(overlapped.wait(), 60)

    async with cluster_of(tmp_path, partition_count=32) as cluster:
        await cluster.put(VALUES)
        with tapped(wait_for_another):
            await cluster.create(tmp_path / "backups")
    assert await has(tmp_path / "backups", VALUES)
