"""Clusters that are restored from a backup."""

import asyncio
import json
import shutil
import time
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from cluster.config.node import NodeConfig
from cluster.control.data_directory import read_founding
from cluster.control.key_file import load_keys
from cluster.control.topology import CONTROL
from cluster.restore.starts import client_addresses
from cluster.state.renumbering import first_version
from cluster.util.addresses import parse_members
from flo import FloError
from flo._util.api_keys import new_key
from flo.functions._store import secrets as _secrets
from flo.wire.messages import run as wire
from flo.wire.messages.core import CallContext, KvIncr, OpenSession
from flo.wire.messages.run_ids import new_id
from flo.wire.routing import partition_of
from flo.wire.run_terms import NextRunAction
from flo.wire.status import Reason, Refusal
from tests.access.kit import running
from tests.access.wires import resp
from tests.backup.restore_kit import (
    APART,
    back_up,
    client_of,
    files_of,
    fill,
    flip,
    flo,
    flo_json,
    has_all,
    refusal,
    restored,
)
from tests.support.waiting import until

NS = b"default"
RUNS = [new_id(1, 0, number) for number in range(2)]
TAKE = wire.RunTaskPoll(NS, 1, (wire.ServedFunction(b"f", None),), b"w")


async def count_up(nodes, session, sequence):
    context = CallContext(session, sequence, 1)
    return await nodes.nodes[1]._connector.ask(KvIncr(NS, b"counter"), context)


async def new_session(nodes):
    return (await nodes.ask(OpenSession(partition_of(NS, b"counter", 2)))).session


def completion(task):
    return wire.RunTaskReport(NS, task.run, task.task, 1, b"w", NextRunAction.COMPLETE)


async def live(folder):
    old = SimpleNamespace(folder=folder, backups=folder / "backups")
    async with running(folder, 3) as nodes, client_of(nodes) as client:
        await fill(client)
        async with resp(nodes.endpoint()) as redis:
            assert await redis("CONFIG SET notify-keyspace-events Ex") == [b"OK"]
            await redis(*[f"XADD gaps {at} f v" for at in range(1, 6)], "XGROUP CREATE gaps g 0")
            await redis("XREADGROUP GROUP g c COUNT 3 STREAMS gaps >", "XDEL gaps 2 5")
        old.first_ms = await back_up(nodes, old.backups)
        await client.kv.put("between", b"cuts")
        await client.secrets.set("TOKEN", "sealed")
        old.key = await nodes.create_key("web")
        old.session = await new_session(nodes)
        old.counted = await count_up(nodes, old.session, 1)
        await nodes.ask(
            wire.FunctionDefine(NS, 1, b"f", settings=wire.FunctionRunSettings(lease_ms=900_000))
        )
        await nodes.ask(wire.RunStart(NS, RUNS[0], b"f", b""))
        (old.task,) = (await nodes.ask(TAKE)).tasks
        await nodes.ask(wire.RunStart(NS, RUNS[1], b"f", b""))
        old.last_ms = await back_up(nodes, old.backups)

        await client.kv.put("key-0", b"too late")
        old.late_version = (await client.kv.get("key-0")).version
        old.late_session = await new_session(nodes)
        (old.late_task,) = (await nodes.ask(TAKE)).tasks
    return old


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """Three stopped nodes, their two backups, and what clients remember."""
    return asyncio.run(live(tmp_path_factory.mktemp("old")))


@pytest.mark.parametrize(("count", "partitions"), [(1, 2), (3, 4), (5, 2)])
@pytest.mark.extended(after=1)
async def test_a_restored_cluster_serves_and_is_backed_up_again(old, tmp_path, count, partitions):
    before, began_us = files_of(old.backups), time.time_ns() // 1000
    async with restored([old.backups, "--partitions", partitions], tmp_path / "a", count) as nodes:
        assert (nodes.report["at_ms"], nodes.report["replication"]) == (old.last_ms, min(3, count))
        assert (nodes.report["objects"] is None) == (partitions == 2)
        async with resp(nodes.endpoint(), old.key) as redis:
            assert (await redis("CONFIG GET notify-keyspace-events"))[0][1] == b"xE"
            entries, claimed, added = await redis(
                "XRANGE gaps - +", "XAUTOCLAIM gaps g d 0 0 JUSTID", "XADD gaps 5 f v"
            )
            assert [each[0] for each in entries] == [b"1-0", b"3-0", b"4-0"]
            assert (claimed[1], added) == ([b"1-0", b"3-0"], "ERR")
        async with client_of(nodes) as client:
            assert await has_all(client)
            if count > 1:
                await nodes.stop(1)
                # Without a hand-over, an election takes as long as a call may.
                groups = nodes.nodes[2]._core._parts.groups.values()
                await until(lambda: all(each.group.leader in nodes.nodes for each in groups))
            await fill(client, tag="new")
            version = (await client.kv.get("new-0")).version
            assert began_us < version < time.time_ns() // 1000
        if count > 1:
            await nodes.start(1)
        # The election timeout of these nodes is as long as the backup waits for a leader.
        await until(lambda: nodes.nodes[1]._core._parts.groups[CONTROL].group.leader)
        await back_up(nodes, tmp_path / "backups")
    assert files_of(old.backups) == before
    async with (
        restored([tmp_path / "backups"], tmp_path / "b") as again,
        client_of(again) as client,
    ):
        assert await has_all(client)
        assert await has_all(client, tag="new")
        await client.kv.put("new-0", b"")
        assert (await client.kv.get("new-0")).version > version + APART


async def test_a_second_restore_issues_higher_fencing_tokens(old, tmp_path):
    tokens = []
    for name in ("first", "second"):
        async with restored([old.backups], tmp_path / name) as nodes, client_of(nodes) as client:
            for _ in range(2):
                async with client.lock("report") as lock:
                    tokens.append(lock.token)
    assert tokens == sorted(set(tokens))


@pytest.mark.parametrize("revision", [7, 10**15, 2 * 10**15])
def test_versions_outrun_a_cluster_that_has_gone_on(revision):
    at_ms, hour_us = 10**12, 3600 * 10**6
    assert first_version(revision, at_ms, 0) == revision + APART  # The clock is wrong.
    first, second = (first_version(revision, at_ms, 10**15 + it) for it in (hour_us, 2 * hour_us))
    assert first >= revision + APART + hour_us
    assert second == first + hour_us


async def test_what_clients_remember_does_no_harm(old, tmp_path):
    async with restored([old.backups], tmp_path) as nodes, client_of(nodes) as client:
        await client.kv.put("key-0", b"other")
        assert (await client.kv.get("key-0")).version > old.late_version

        assert await count_up(nodes, old.session, 1) == old.counted
        assert await new_session(nodes) != old.late_session
        assert isinstance(await count_up(nodes, old.late_session, 1), Refusal)
        assert (await client.kv.incr("counter")).value == 2

        (task,) = (await nodes.ask(TAKE)).tasks
        assert task.run == old.late_task.run
        assert (await nodes.ask(completion(old.late_task))).reason == Reason.STALE_REPORT
        for each in (task, old.task):
            assert not isinstance(await nodes.ask(completion(each)), Refusal)


@pytest.mark.extended
async def test_keys_are_needed_while_only_one_node_runs_and_secrets_open(old, tmp_path):
    async with restored([old.backups], tmp_path, 3, start=[2]) as nodes:
        notes = " ".join(nodes.report["notes"])
        assert "API keys" in notes
        assert "--encryption-key-file" in notes
        with pytest.raises(FloError, match=r"needs? (a|an API) key|FLO_KEY"):
            async with client_of(nodes, key=None) as client:
                await client.kv.get("key-1")
        await nodes.start(1)
        async with client_of(nodes, key=old.key) as client:
            assert await has_all(client)
        async with client_of(nodes) as client:
            assert await _secrets.reveal(client.runs._gateway, ["TOKEN"]) == {"TOKEN": "sealed"}
        await nodes.remove_key("web")
        assert not nodes.gate(2).table.keys


async def test_at_takes_the_last_cut_up_to_that_time(old, tmp_path):
    def at(ms):
        return "--at", datetime.fromtimestamp(ms / 1000, UTC).isoformat()

    arguments = [old.backups, *at(old.last_ms - 1)]
    async with restored(arguments, tmp_path / "a") as nodes, client_of(nodes, old.key) as client:
        (note,) = nodes.report["notes"]
        assert (nodes.report["at_ms"], "restored too: web." in note) == (old.first_ms, True)
        assert await has_all(client)
        assert await client.kv.get("between") is None
    new = ("--data-dir", tmp_path / "b")
    assert "no restore point before" in refusal(old.backups, *new, *at(old.first_ms - 1))
    assert flo_json("restore", old.backups, *new, *at(old.last_ms))["at_ms"] == old.last_ms


async def test_former_and_restored_nodes_refuse_each_other(old, tmp_path, caplog):
    """Both are founded alike, and have the same secret."""
    former = tmp_path / "former"
    shutil.copytree(old.folder / "node-2", former)
    async with restored([old.backups], tmp_path / "new", 3, start=[]) as nodes:
        paths = [nodes.settings[1]["data_dir"], former, nodes.settings[3]["data_dir"]]
        ids = [read_founding(each).cluster_id for each in paths]
        assert nodes.report["cluster_id"] == ids[0] != ids[1]
        await nodes.start(2, data_dir=former)
        # The node with the higher id dials, so each side is the one that is asked once.
        for node in (1, 3):
            caplog.clear()
            await nodes.start(node)
            await until(lambda: "belongs to another cluster" in caplog.text)
            assert not nodes.nodes[node]._core._network.connected(2)
            await nodes.stop(node)
    assert [read_founding(each).cluster_id for each in paths] == ids


@pytest.mark.extended
async def test_a_lost_disk_is_repaired_in_a_restored_cluster(old, tmp_path):
    async with restored([old.backups], tmp_path, 3, start=[1, 2]) as nodes:
        lost = nodes.settings[3]["data_dir"]
        shutil.rmtree(lost)
        await nodes.start(3, repair=True)
        parts = nodes.nodes[3]._core._parts
        await until(
            lambda: (
                sum(
                    each.group.members.is_voter and each.group.members.own.number > 0
                    for each in parts.groups.values()
                )
                == 3
            )
        )
        assert read_founding(lost).cluster_id == nodes.report["cluster_id"]
        await nodes.stop(1)
        async with client_of(nodes, key=old.key) as client:
            await fill(client, tag="new")
            assert await has_all(client)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (["--replication", "2"], "replication 2 needs 2 nodes"),
        (["--partitions", "0"], "1<=x<=1024"),
        (["--partitions", "1025"], "1<=x<=1024"),
        (["--cluster", "a:1,a:1"], "the same address"),
        (["--drop-runs"], "needs --partitions"),
        (["--allow-empty"], "a backup has all partitions"),
        (["{folder}/node-1"], "pass one backup"),
        (["--data-dir", "{folder}/node-1/../backups/new"], "is within"),
    ],
)
def test_wrong_arguments_are_refused_before_anything_is_written(old, tmp_path, options, words):
    options = [each.format(folder=old.folder) for each in options]
    assert words in refusal(old.backups, "--data-dir", tmp_path / "new", *options, exit_code=2)
    assert not any(tmp_path.iterdir())


def test_nothing_is_replaced(old, tmp_path):
    (tmp_path / "node-1").mkdir()
    (tmp_path / "node-1" / "mine").touch()
    before = files_of(tmp_path)
    assert "not empty" in refusal(old.backups, "--data-dir", tmp_path, "--cluster", "a:1")
    assert files_of(tmp_path) == before


def test_a_damaged_backup_leaves_nothing_behind(old, tmp_path):
    backups = shutil.copytree(old.backups, tmp_path / "backups")
    damaged = max(backups.glob("*/*.snapshot"))
    flip(damaged, 5000)
    assert damaged.name in refusal(backups, "--data-dir", tmp_path / "new", "--cluster", "a:1,b:1")
    assert list(tmp_path.iterdir()) == [backups]


def test_the_commands_for_other_machines_name_a_secret_and_listen_there(old, tmp_path):
    members = "a.example:9500@x,[fd00::2]:9500@y,a.example:9501"
    ran = flo("restore", old.backups, "--data-dir", tmp_path / "n w", "--cluster", members)
    assert "Put the cluster's secret into /etc/flo/secret" in ran.stdout
    assert ran.stdout.splitlines()[-2] == (
        f"  flo node --data-dir '{tmp_path}/n w/node-2' --partitions 2 --id 2 --listen '[::]:9000'"
        " --cluster '1=a.example:9500@x,2=[fd00::2]:9500@y,3=a.example:9501'"
        " --secret-file /etc/flo/secret"
    )
    stored = json.loads((tmp_path / "n w/node-2/founding.json").read_bytes())
    assert stored["content"]["founding"]["zones"] == {"1": "x", "2": "y", "3": ""}


@pytest.mark.parametrize("ports", [(9500, 9000, 9123), (80, 81, 82), (9500, 9623, 9377)])
def test_nodes_on_one_machine_get_ports_of_their_own(ports):
    members = parse_members("localhost:{},127.0.0.1:{},[::1]:{}".format(*ports))
    configs = [
        NodeConfig("data", node_id=node, listen=listen, members=members, ironflow_port=None)
        for node, listen in client_addresses(members).items()
    ]
    assert [each.peer_listen for each in configs] == [each.address for each in members]
    used = {p for c in configs for p in (c.listen.port, c.peer_listen.port, c.ironflow_port)}
    assert len(used) == 9


async def test_an_emptied_node_cannot_take_a_restored_nodes_place(old, tmp_path, caplog):
    async with restored([old.backups], tmp_path, 3, start=[1]) as nodes:
        shutil.rmtree(nodes.settings[3]["data_dir"])
        await nodes.start(3)
        await until(lambda: "empty or different data directory" in caplog.text)
        assert read_founding(tmp_path / "node-1").cluster_id == nodes.report["cluster_id"]


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("options", [(), ("--salvage",), ("--partitions", 3)])
async def test_a_key_that_a_later_restore_point_lacks_stays_revoked(tmp_path, options):
    backups = tmp_path / "backups"
    async with running(tmp_path / "old", 1) as nodes:
        kept, revoked = [await nodes.create_key(name) for name in ("kept", "revoked")]
        at = datetime.fromtimestamp(await back_up(nodes, backups) / 1000, UTC).isoformat()
        await nodes.remove_key("revoked")
        await back_up(nodes, backups)
    arguments = [backups, "--at", at, *options]
    async with restored(arguments, tmp_path / "new") as nodes, client_of(nodes, kept) as client:
        await client.kv.get("key")
        with pytest.raises(FloError, match="API key"):
            async with client_of(nodes, revoked) as refused:
                await refused.kv.get("key")
        assert "too: kept. Run `flo key remove NAME`" in " ".join(nodes.report["notes"])
    flip(max(backups.glob("*/*-*.json")), 20)
    ran = await asyncio.to_thread(flo, "restore", *arguments, "--data-dir", tmp_path / "other")
    assert "cannot check later restore points" in ran.stderr
    assert "too: kept, revoked." in ran.stdout


@pytest.mark.extended
@pytest.mark.parametrize("had_key", [False, True])
async def test_a_restore_does_not_reopen_a_cluster(tmp_path, monkeypatch, had_key):
    def interrupt(*_, **__):
        raise KeyboardInterrupt

    backups = tmp_path / "backups"
    async with running(tmp_path / "old", 1) as nodes:
        revoked = await nodes.create_key("revoked", keeps_open=True) if had_key else new_key()
        at = datetime.fromtimestamp(await back_up(nodes, backups) / 1000, UTC).isoformat()
        later = await nodes.create_key("later")
        if had_key:
            await nodes.remove_key("revoked")
        assert nodes.gate().is_closed
        await back_up(nodes, backups)
    arguments = [backups, "--at", at]
    with monkeypatch.context() as patch:
        patch.setattr("cluster.restore.restoring.write_directories", interrupt)
        ran = await asyncio.to_thread(flo, "restore", *arguments, "--data-dir", tmp_path / "new")
    assert "API keys became required after this restore point" in ran.stderr
    ran = await asyncio.to_thread(flo, "restore", *arguments, "--data-dir", tmp_path / "new")
    assert ran.exit_code == 0, ran.stderr
    assert load_keys(tmp_path / "new").is_closed
    new = restored(arguments, tmp_path / "other", 3)
    async with new as nodes, client_of(nodes, later) as client:
        await client.kv.get("key")
        with pytest.raises(FloError, match="API key"):
            async with client_of(nodes, revoked) as refused:
                await refused.kv.get("key")
