"""Three embedded nodes in one process and one event loop."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from flo import FloClient
from tests.support.nodes import EmbeddedNodes

PARTITIONS = 4
CALLS = 200


@pytest.fixture
async def nodes(tmp_path: Path) -> AsyncIterator[EmbeddedNodes]:
    async with EmbeddedNodes(tmp_path, 3, partition_count=PARTITIONS) as nodes:
        yield nodes


async def count(client: FloClient, keys: int = 20) -> int:
    """Increments spread over all partitions; how many."""
    await asyncio.gather(*(client.kv.incr(f"n{call % keys}") for call in range(CALLS)))
    return CALLS


async def total(client: FloClient, keys: int = 20) -> int:
    entries = await client.kv.mget([f"n{key}" for key in range(keys)])
    return sum(int.from_bytes(entry.value, "little") for entry in entries)


async def test_each_node_serves_the_whole_cluster(nodes: EmbeddedNodes) -> None:
    await asyncio.gather(*map(nodes.start, (1, 2, 3)))
    await nodes.ready()
    for n in (1, 2, 3):
        await asyncio.gather(*(nodes.client(n).kv.put(f"{n}-{key}", b"1") for key in range(20)))
    for n in (1, 2, 3):
        assert len((await nodes.client(n).kv.scan()).names) == 60


@pytest.mark.extended
async def test_they_may_start_one_after_the_other(nodes: EmbeddedNodes) -> None:
    for n in (1, 2, 3):
        await nodes.start(n)
    # Without `ready`: calls wait for the leaders by themselves.
    await nodes.client(3).kv.put("a", b"1")
    found = await nodes.client(1).kv.get("a")
    assert found is not None


@pytest.mark.extended
async def test_their_clients_need_no_client_port(tmp_path: Path) -> None:
    nobody = "127.0.0.1:1"
    async with EmbeddedNodes(tmp_path, 3, partition_count=PARTITIONS, advertise=nobody) as nodes:
        await asyncio.gather(*map(nodes.start, (1, 2, 3)))
        counted = 0
        for n in (1, 2, 3):
            counted += await count(nodes.client(n))
        assert await total(nodes.client(1)) == counted


async def test_nothing_is_lost_or_done_twice_when_one_stops_under_load(
    nodes: EmbeddedNodes,
) -> None:
    await asyncio.gather(*map(nodes.start, (1, 2, 3)))
    await nodes.ready()
    counting = [asyncio.ensure_future(count(nodes.client(n))) for n in (1, 3)]
    await nodes.stop(2)
    counted = sum(await asyncio.gather(*counting))
    counted += await count(nodes.client(1))
    await nodes.start(2)
    await nodes.ready()
    assert await total(nodes.client(2)) == counted
