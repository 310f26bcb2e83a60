"""A node loses its whole data directory and is repaired by the others."""

from pathlib import Path

import pytest

from flo import FloClient, FloError
from tests.integration.kit import Traffic, check_account
from tests.integration.nodes_here import (
    LOG_BYTES_MAX,
    VALUE_BYTES,
    NodesHere,
    all_level,
    check_written,
    nodes_here,
    plan_reached,
    write,
)
from tests.support.waiting import until

ENOUGH = 3 * LOG_BYTES_MAX // VALUE_BYTES


async def repaired(nodes: NodesHere, node: int) -> None:
    directory = nodes.running[node]._data.directory
    await until(lambda: not directory.is_founder, f"node {node} gives up its founding replicas")
    await plan_reached(nodes)


async def test_lost_disk_is_repaired_under_load_and_the_node_counts_again(tmp_path: Path) -> None:
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, ENOUGH)
        async with Traffic(nodes.endpoints) as traffic:
            await traffic.more(50)
            await nodes.lose_disk(3)
            await traffic.more(50)
            await nodes.start(3)
            await repaired(nodes, 3)
            await traffic.more(50)
            await nodes.stop(1)
            await traffic.more(100)
        await check_account(nodes, traffic.account)
        await check_written(nodes, ENOUGH)
        await all_level(nodes)
        await nodes.stop(3)
        await nodes.start(3, repair=True)  # It has no effect.
        await nodes.start(1)
        await all_level(nodes)


async def test_with_a_further_node_down_nothing_is_served_until_it_is_back(
    tmp_path: Path,
) -> None:
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, ENOUGH)
        await nodes.stop(1)
        await nodes.lose_disk(3)
        await nodes.start(3)
        async with FloClient(nodes.endpoints, timeout_ms=3_000) as client:
            with pytest.raises(FloError):
                await client.kv.put("key-0", b"by nobody")
            with pytest.raises(FloError):
                await client.kv.get("key-0")
        assert nodes.leaders() == []
        await nodes.start(1)
        await repaired(nodes, 3)
        await nodes.stop(2)
        await check_written(nodes, ENOUGH)
        await write(nodes, 50, tag="after")
        await all_level(nodes)


async def test_repair_goes_on_after_a_restart(tmp_path: Path) -> None:
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, ENOUGH)
        await nodes.lose_disk(3)
        await nodes.stop(1)
        await nodes.start(3)
        await until(
            lambda: not nodes.running[3]._data.directory.is_founder, "node 3 knows of its loss"
        )
        await nodes.stop(3)
        await nodes.start(3)
        await nodes.start(1)
        await repaired(nodes, 3)
        await all_level(nodes)


async def test_second_loss_of_the_same_disk_is_repaired_as_well(tmp_path: Path) -> None:
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 100)
        for _ in range(2):
            await nodes.lose_disk(1)
            await nodes.start(1)
            await repaired(nodes, 1)
        await all_level(nodes)
        await nodes.stop(2)
        await check_written(nodes, 100)


async def test_the_former_directory_is_kept_out_while_its_successor_runs(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with nodes_here(tmp_path) as nodes:
        await write(nodes, 50)
        await nodes.stop(3)
        former = nodes.data_dir(3).rename(tmp_path / "former")
        await nodes.start(3)
        await repaired(nodes, 3)
        await write(nodes, 50, tag="after")
        await nodes.start(7, data_dir=former, node_id=3, members=nodes.members)
        await until(lambda: "node 3 is running with another data" in caplog.text, "it is refused")
        assert not nodes.running[7]._network.connected(1)
        await nodes.stop(7)
        # Without the successor it gets the id back, and votes only after leaders have added it.
        await nodes.stop(3)
        await nodes.start(3, data_dir=former)
        await plan_reached(nodes)
        await all_level(nodes)
        await nodes.stop(1)
        await check_written(nodes, 50, tag="after")
