"""Nodes that join a running cluster, take the place of a member, or are removed."""

import asyncio
import signal
import subprocess
import sys
from dataclasses import replace
from functools import partial

import pytest

from cluster import Node, NodeConfig
from cluster.control import changes
from cluster.control.data_directory import DataDirectory
from cluster.control.directory_files import JoiningNodeDirectory
from cluster.control.joining import REFUSED
from cluster.errors import ConfigError, NodeRemovedError, StartError
from cluster.membership.registry import MembershipChangeResult, MembershipEdit
from cluster.peers import PeerIdentity
from cluster.peers.join_connections import OutgoingJoin
from cluster.storage.sealed_files import DataDirectoryError
from cluster.testing import EmbeddedCluster
from tests.integration.nodes_here import (
    PARTITIONS,
    all_level,
    check_written,
    nodes_here,
    plan_reached,
    write,
)
from tests.support.builds import interpreted_only
from tests.support.waiting import until
from tests.unit.peers.kit import Recorder, network

SECRET = b"s" * 32


def document(nodes, node=1):
    return nodes.running[node]._parts._topology.document


async def change(nodes, edit):
    done = asyncio.get_running_loop().create_future()
    nodes.running[1]._parts.members.registry.change(MembershipEdit(edit, "test"), done.set_result)
    assert isinstance(await done, MembershipChangeResult), done.result()


def flo_node(config, *options):
    place = ("--listen", config.listen, "--peer-listen", config.peer_listen)
    command = ("-m", "flo.cli", "node", "--data-dir", config.data_dir, *place, *options)
    return asyncio.create_subprocess_exec(
        sys.executable, *map(str, command), stderr=subprocess.PIPE
    )


async def test_one_node_grows_to_three_and_each_restarts_or_loses_its_disk(tmp_path):
    async with nodes_here(tmp_path, founders=1) as nodes:
        await write(nodes, 20)
        await nodes.start(2)
        await nodes.start(3, zone="b")
        await plan_reached(nodes)
        assert [each.zone for each in document(nodes).nodes.values()] == ["", "", "b"]

        await nodes.stop(1, 2, 3)
        await nodes.start(1)
        await nodes.start(2, join=())
        await nodes.start(3, join=(), node_id=3, zone="c", peer_listen=nodes.peers[7])
        for node, each in nodes.running.items():
            config = each.config
            assert (config.node_id, config.partition_count) == (node, PARTITIONS)
            assert config.replication == 3
        moved = ("c", nodes.peers[7])
        await until(lambda: document(nodes).nodes[3][1:3] == moved, "node 3 has moved")

        await nodes.lose_disk(2)
        await until(lambda: not nodes.running[1]._network.connected(2), "node 2 is missed")
        await nodes.start(2, join=nodes.peers[1])
        assert nodes.running[2].config.node_id == 2, "it has the address of that member"
        await plan_reached(nodes)

        await nodes.lose_disk(1)
        await nodes.start(1)
        await until(lambda: not nodes.running[1]._data.directory.is_founder, "node 1 gives way")
        await plan_reached(nodes)
        await all_level(nodes)
        await check_written(nodes, 20)
        assert list(document(nodes).nodes) == [1, 2, 3]


@pytest.mark.nightly
async def test_wait_of_redis_counts_the_present_voters(tmp_path):
    async with nodes_here(tmp_path, founders=1) as nodes:
        reader, writer = await asyncio.open_connection("127.0.0.1", nodes.running[1].client_port)
        wait = b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"
        writer.write(wait)
        assert await reader.readline() == b":0\r\n"
        await nodes.start(2, 3)
        await plan_reached(nodes)
        writer.write(wait)
        assert await reader.readline() == b":1\r\n"
        writer.close()
        await writer.wait_closed()


async def test_a_removed_node_never_counts_again(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 20)
        await nodes.start(4)
        await plan_reached(nodes)
        await nodes.stop(3)
        await change(nodes, partial(changes.remove, node_id=3))
        await until(
            lambda: all(document(nodes, n).is_removed(3) for n in (1, 2, 4)), "it is removed"
        )
        assert 3 not in nodes.running[1]._network._dialers._tasks

        options = ("--id", 3, "--cluster", nodes.members, "--partitions", PARTITIONS)
        process = await flo_node(nodes.config(3), *options)
        _, said = await asyncio.wait_for(process.communicate(), 60)
        assert process.returncode == 5
        assert said.decode().splitlines()[-1].startswith("flo node: node 3 was removed from its")
        with pytest.raises(NodeRemovedError, match="node 3 was removed"):
            await nodes.start(3)
        with pytest.raises(StartError, match="ids are never used twice"):
            await nodes.start(5, node_id=3)
        await check_written(nodes, 20)


async def test_an_embedded_node_joins_and_hears_of_its_removal(tmp_path):
    async with nodes_here(tmp_path, founders=1) as nodes:
        await write(nodes, 1)
        async with Node(nodes.config(2)) as node:
            assert node.node_id == 2
            await node.ready()
            assert await node.client().kv.get("key-0") is not None
            await change(nodes, partial(changes.configure, zones={}, replication=1))
            await change(nodes, partial(changes.remove, node_id=2))
            with pytest.raises(NodeRemovedError):
                await asyncio.wait_for(node.wait_failed(), 60)
        await check_written(nodes, 1)


@pytest.mark.nightly
def test_a_cluster_for_tests_gets_a_further_node():
    with EmbeddedCluster() as cluster:
        assert cluster.add_node() == 4
        cluster.stop_node(4)
        cluster.start_node(4)
        assert len(cluster.endpoints.split(",")) == 4


@pytest.mark.nightly
async def test_a_join_waits_for_a_majority(tmp_path, caplog):
    async with nodes_here(tmp_path, 1) as nodes:
        await nodes.stop(1)
        joining = asyncio.create_task(nodes.start(4))
        await until(lambda: "cannot connect" in caplog.text, "it tells why it waits")
        await nodes.start(1)
        await until(lambda: "has to run on node 2" in caplog.text, "it lacks a majority")
        await nodes.start(2, 3)
        await asyncio.wait_for(joining, 60)
        assert nodes.running[4].config.node_id == 4


async def test_sigterm_ends_a_node_that_waits_to_join(tmp_path):
    async with nodes_here(tmp_path, founders=1) as nodes:
        process = await flo_node(nodes.config(2), "--join", nodes.peers[3])
        while b"not joined" not in await asyncio.wait_for(process.stderr.readuntil(), 60):
            continue
        process.send_signal(signal.SIGTERM)
        _, said = await asyncio.wait_for(process.communicate(), 60)
        assert (process.returncode, b"Traceback" in said) == (0, False)


@interpreted_only("replaces a method of the data directory")
async def test_a_join_that_was_cut_off_gets_the_same_id(tmp_path, monkeypatch):
    def fail(*_):
        raise DataDirectoryError("the disk is full")

    async with nodes_here(tmp_path, founders=1) as nodes:
        with monkeypatch.context() as patch:
            patch.setattr(JoiningNodeDirectory, "complete", fail)
            with pytest.raises(StartError, match="the disk is full"):
                await nodes.start(2)
        await nodes.start(2, peer_listen=nodes.peers[3])
        assert (nodes.running[2].config.node_id, document(nodes).next_id) == (2, 3)


@interpreted_only("replaces a method of the data directory")
async def test_a_join_waits_while_the_first_node_cannot_store_it(tmp_path, monkeypatch, caplog):
    def fail(*_):
        raise DataDirectoryError("the disk is full")

    async with nodes_here(tmp_path, founders=1) as nodes:
        with monkeypatch.context() as patch:
            patch.setattr(DataDirectory, "store_document", fail)
            joining = asyncio.create_task(nodes.start(2))
            await until(
                lambda: "cannot store its member list" in caplog.text, "it tells why it waits"
            )
        await asyncio.wait_for(joining, 60)
        await plan_reached(nodes)


async def test_mistakes_are_named_and_add_no_member(tmp_path):
    async with nodes_here(tmp_path, founders=1) as nodes:
        await nodes.start(2)
        await until(lambda: nodes.running[1]._network.connected(2), "node 2 is linked")
        first, port = nodes.peers[1], nodes.config(3).peer_listen.port
        for settings, complaint in [
            ({"secret": SECRET}, "has a different cluster secret"),
            ({"join": str(nodes.config(1).listen)}, "pass the peer port to --join"),
            ({"peer_listen": f"0.0.0.0:{port}"}, "means every interface"),
            ({"peer_listen": first, "join": nodes.peers[2]}, "cannot listen on"),
            ({"join": nodes.peers[3]}, "which is this node"),
            ({"node_id": 1}, "node 1 is running"),
            ({"node_id": 2}, "node 2 is running"),
            ({"node_id": 9}, "has no node 9, and its next id is 3"),
            ({"members": f"3=elsewhere:{port}", "node_id": 3}, "node 1 has the loopback address"),
        ]:
            with pytest.raises(StartError, match=complaint):
                await asyncio.wait_for(nodes.start(3, **{"join": first, **settings}), 60)
        assert list(document(nodes).nodes) == [1, 2]


@pytest.mark.parametrize(
    ("host", "complaint"),
    [("elsewhere", "this node has the loopback address"), ("0.0.0.0", "no address to advertise")],
)
@pytest.mark.nightly
async def test_a_first_node_with_a_wrong_address_is_restarted(tmp_path, host, complaint):
    async with nodes_here(tmp_path, founders=1) as nodes:
        await nodes.stop(1)
        await nodes.start(1, members=f"1={host}:{nodes.config(1).peer_listen.port}")
        with pytest.raises(StartError, match=complaint):
            await nodes.start(2)
        await nodes.stop(1)
        await nodes.start(1, 2)
        await plan_reached(nodes)


@pytest.mark.nightly
async def test_a_node_of_an_earlier_release_is_named(tmp_path):
    earlier = network(1, Recorder(), {}, level=13, secret=None)
    await earlier.start()
    try:
        async with nodes_here(tmp_path, founders=1) as nodes:
            with pytest.raises(StartError, match=r"node 1 runs a release before 0\.12\.0"):
                await nodes.start(2, join=earlier.listen_address)
    finally:
        await earlier.close()


async def test_a_node_without_an_id_can_only_ask_to_join(tmp_path):
    async with nodes_here(tmp_path, founders=1) as nodes:
        guest = PeerIdentity("00" * 16, "ab" * 16, 0, 14, "", is_founder=False)
        for question in ([48, 0, []], [1, -1, "a:1", ""], [1, 0, "a", ""], [1, 0, "a:1", "x y"]):
            visit = OutgoingJoin(guest, None, question)
            await visit.ask(nodes.config(1).peer_listen)
            assert visit.answer[0] == REFUSED
        assert not nodes.running[1]._network._links
        assert document(nodes).version == 0


@pytest.mark.nightly
async def test_an_address_that_a_node_has_told_survives_a_restart(tmp_path):
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 1)
        await until(lambda: nodes.running[1]._data.directory.level >= 14, "level 14")
        await nodes.stop(2, 3)
        moved = nodes.members.replace(nodes.peers[3], nodes.peers[7])
        await nodes.start(3, members=moved, peer_listen=nodes.peers[7])
        await until((nodes.data_dir(1) / "addresses.json").exists, "it is stored")
        await nodes.stop(1, 3)
        await nodes.start(1)
        assert nodes.peers[7] in map(str, nodes.running[1]._parts._topology.addresses_of(3))


@pytest.mark.parametrize(
    ("settings", "complaint"),
    [
        ({"join": "a"}, "has no port"),
        ({"join": "a:0"}, "is not a valid node address"),
        ({"join": "0.0.0.0:9500"}, "is not a valid node address"),
        ({"join": [f"a:{n}" for n in range(1, 66)]}, "at most 64"),
        ({"join": "a:1", "peer_listen": "b:0"}, "need a fixed port"),
        ({"zone": "a b"}, "a zone is one word"),
    ],
)
def test_bad_settings_are_explained(settings, complaint):
    with pytest.raises(ConfigError, match=complaint):
        NodeConfig("data", **settings)


def test_the_settings_of_a_joining_node_can_be_copied():
    config = NodeConfig("data", join="a:1, b:2", zone="z")
    assert replace(config) == config
    assert (config.node_id, config.own_zone) == (0, "z")
