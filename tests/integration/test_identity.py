"""Real nodes give their cluster one random identity, and keep it."""

import asyncio
import shutil

import pytest

from cluster.control.directory_files import IDENTITY_FILE as FILE
from cluster.control.document import CONTROL
from cluster.storage.wal_config import WalConfig
from flo import FloClient
from tests.backup.restore_kit import flo_json
from tests.support.nodes import InProcessNodes
from tests.support.waiting import until


def nodes_in(directory, founders, **options):
    return InProcessNodes(directory, founders, wal=WalConfig(segment_bytes=5 << 20), **options)


def told(node):
    return node._parts.describe.identity()


async def identity_of(nodes):
    """Waits until all running nodes tell an identity, and have stored it."""
    await until(lambda: all(map(told, nodes.running.values())))
    await until(lambda: all((nodes.data_dir(node) / FILE).exists() for node in nodes.running))
    (identity,) = {told(node) for node in nodes.running.values()}
    return identity


async def test_all_nodes_have_the_same_and_know_it_without_a_majority(tmp_path):
    async with nodes_in(tmp_path, 3, joining=1) as nodes:
        await nodes.start(1, 2, 3)
        identity = await identity_of(nodes)
        await nodes.start(4)
        assert await identity_of(nodes) == identity
        await nodes.stop_all()

        await nodes.start(1)
        async with FloClient(nodes.endpoint(1), cluster_identity=identity) as client:
            assert (await client.cluster_status())["cluster_identity"] == identity

        (nodes.data_dir(2) / FILE).write_text("{")
        (nodes.data_dir(4) / FILE).unlink()
        shutil.rmtree(nodes.data_dir(3))
        await nodes.start(2, 3, 4)
        assert await identity_of(nodes) == identity
        assert not nodes.failures


@pytest.mark.nightly
async def test_a_lost_only_founder_gives_up_the_identity_that_it_has_made_alone(tmp_path):
    async with nodes_in(tmp_path, 1, joining=2) as nodes:
        await nodes.start(1, 2, 3)
        identity = await identity_of(nodes)
        control = nodes.running[1]._parts._topology.groups
        await until(lambda: len(control[CONTROL]) == 3)
        await nodes.stop_all()
        shutil.rmtree(nodes.data_dir(1))
        await nodes.start(1)
        assert await identity_of(nodes) != identity
        await nodes.start(2, 3)
        await until(lambda: nodes.failures or told(nodes.running[1]) == identity)
        assert not nodes.failures


async def test_a_node_that_is_founded_alike_is_told_apart(tmp_path):
    async with nodes_in(tmp_path, 1, joining=2) as nodes, nodes_in(tmp_path / "other", 1) as other:
        await nodes.start(1, 2, 3)
        identity = await identity_of(nodes)
        await nodes.stop(3)
        given = [nodes.endpoint(node) for node in (3, 1, 2)]
        await other.start(1, listen=nodes.endpoint(3))
        assert await identity_of(other) != identity
        async with FloClient(given[0]) as stranger, FloClient(",".join(given)) as client:
            statuses = [await each.cluster_status() for each in (stranger, client)]
            assert statuses[0]["cluster_id"] == statuses[1]["cluster_id"]
            assert statuses[1]["cluster_identity"] == identity


@pytest.mark.parametrize("is_restored", [False, True], ids=["emptied", "restored"])
@pytest.mark.nightly(after=1)
async def test_a_running_client_follows_a_new_cluster_at_its_address(tmp_path, caplog, is_restored):
    async with nodes_in(tmp_path / "nodes", 1) as nodes:
        await nodes.start(1)
        former = await identity_of(nodes)
        async with FloClient(nodes.endpoint(), timeout_ms=60_000) as client:
            await client.kv.incr("count")
            await nodes.stop(1)
            kept = nodes.data_dir(1).rename(tmp_path / "former")
            if is_restored:
                new = ("--data-dir", tmp_path / "nodes", "--cluster", nodes.members)
                await asyncio.to_thread(flo_json, "restore", kept, *new)
            await nodes.start(1)
            await client.reconnect(timeout=60)
            assert (await client.kv.incr("count")).value == 1 + is_restored
            identity = await identity_of(nodes)
            assert identity != former
            await until(lambda: client.health().cluster_identity == identity)
    assert f"this client switches from {former}" in caplog.text
