"""The first node of a cluster that grew by joins comes back empty, and without `join`."""

import asyncio
import re

import pytest

from cluster.assembly import former_cluster
from cluster.errors import StartError
from flo import FloClient
from tests.backup.restore_kit import flo
from tests.integration.nodes_here import NodesHere, check_written, plan_reached, write
from tests.support.waiting import until

SECRET = b"s" * 32


@pytest.fixture
async def nodes(tmp_path, monkeypatch):
    """Their loopback addresses count as those of different machines."""
    monkeypatch.setattr(former_cluster, "is_this_machine", lambda _: False)
    monkeypatch.setattr(former_cluster, "WAIT_S", 0.0)
    async with NodesHere(tmp_path, founders=1) as nodes:
        for settings in nodes.settings.values():
            settings["secret"] = SECRET
        await nodes.start(1)
        await write(nodes, 6)
        await nodes.start(2, 3)
        await plan_reached(nodes)
        await nodes.lose_disk(1)
        monkeypatch.setattr(former_cluster, "WAIT_S", 60.0)
        yield nodes


@pytest.mark.nightly
async def test_it_rejoins_before_it_serves(nodes):
    await nodes.start(1)
    assert not nodes.running[1]._data.directory.is_founder
    await check_written(nodes, 6)
    await plan_reached(nodes)
    assert not nodes.failures


@pytest.mark.nightly
async def test_with_other_bootstrap_settings_it_never_serves(nodes):
    with pytest.raises(StartError, match=r"(?s)previous cluster.*--join.*partition count"):
        await nodes.start(1, partition_count=3)
    await nodes.stop(2, 3)
    with pytest.raises(StartError, match="previous cluster"):
        await nodes.start(1, partition_count=3)


@pytest.mark.nightly
async def test_a_new_cluster_that_was_found_late_starts_no_more(nodes, monkeypatch):
    monkeypatch.setattr(former_cluster, "WAIT_S", 0.0)
    await nodes.stop(2, 3)
    await nodes.start(1)
    async with FloClient(nodes.endpoint(1)) as client:
        await client.kv.put("late", b"kept")
    await nodes.start(2)
    await until(lambda: nodes.failures)
    assert "node 2 belongs to the previous cluster" in str(nodes.failures[0])
    await nodes.stop(1, 2)
    with pytest.raises(StartError, match=f"--join.*{former_cluster.MARK}"):
        await nodes.start(1)

    (nodes.data_dir(1) / former_cluster.MARK).unlink()
    await nodes.start(1)
    async with FloClient(nodes.endpoint(1)) as client:
        assert (await client.kv.get("late")).value == b"kept"


@pytest.mark.nightly
async def test_the_named_commands_return_the_writes_of_a_new_cluster(nodes, monkeypatch, tmp_path):
    monkeypatch.setattr(former_cluster, "WAIT_S", 0.0)
    await nodes.stop(2, 3)
    await nodes.start(1)
    await write(nodes, 6, tag="late")
    await nodes.start(2, 3)
    await until(lambda: nodes.failures)
    await nodes.stop(1)
    nodes.data_dir(1).rename(tmp_path / "OLD")
    monkeypatch.chdir(tmp_path)
    restore, export, *imports = re.findall("`flo (.*?)`", str(nodes.failures[0]))
    for command in (restore, export, *[f"--host {nodes.endpoint(2)} {it}" for it in imports]):
        ran = await asyncio.to_thread(flo, *command.split())
        assert ran.exit_code == 0, ran.stderr
    await check_written(nodes, 6)
    await check_written(nodes, 6, tag="late")


@pytest.mark.parametrize(
    ("address", "secret", "waits"),
    [
        ("node-1.invalid:9500", SECRET, True),
        ("node-1.invalid:9500", None, False),
        ("127.0.0.1:9500", SECRET, False),
        ("0.0.0.0:9500", SECRET, False),
    ],
)
async def test_only_the_first_start_waits_and_only_if_machines_can_join(
    tmp_path, monkeypatch, address, secret, waits
):
    calls = []

    async def wait(network, *_):
        calls.append(await network.start())

    monkeypatch.setattr("cluster.node.wait_for_former_cluster", wait)
    async with NodesHere(tmp_path, founders=1) as nodes:
        for _ in range(2):
            await nodes.start(1, members=f"1={address}", secret=secret)
            await write(nodes, 1)
            await nodes.stop(1)
    assert len(calls) == waits


@pytest.mark.nightly
async def test_a_node_that_asks_to_join_meanwhile_waits(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(former_cluster, "is_this_machine", lambda _: False)
    monkeypatch.setattr(former_cluster, "WAIT_S", 60.0)
    async with NodesHere(tmp_path, founders=1) as nodes, asyncio.TaskGroup() as starts:
        for node in (1, 2):
            starts.create_task(nodes.start(node, secret=SECRET))
        await until(lambda: "the node is starting" in caplog.text)
        assert not nodes.running
        monkeypatch.setattr(former_cluster, "WAIT_S", 0.0)
