"""An export while nodes come and go, and its way into another cluster."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.config.node import NodeConfig
from cluster.embedded import Node
from cluster.testing import EmbeddedCluster, free_ports
from flo import FloClient, PutOptions, ValidationError
from flo.queue_types import EnqueueOptions, QueueConfigureOptions
from flo.stream_types import (
    GroupMode,
    StreamAppendOptions,
    StreamCreateOptions,
    StreamGroupCreateOptions,
    StreamGroupReadOptions,
)

KEYS = 3_000


@pytest.fixture(scope="module")
def flo_cluster() -> Iterator[EmbeddedCluster]:
    """Ends with this file, unlike that of the plugin, which would continue in this process."""
    with EmbeddedCluster() as cluster:
        yield cluster


async def fill(client: FloClient) -> None:
    for first in range(0, KEYS, 500):
        numbers = range(first, first + 500)
        await client.queue.enqueue_batch("jobs", [b"%d" % number for number in numbers])
        await client.stream.append_batch("events", [b"%d" % number for number in numbers])


async def test_a_node_stops_and_the_export_goes_on(flo_cluster: EmbeddedCluster) -> None:
    async with flo_cluster.client("moving", timeout_ms=30_000) as client:
        await fill(client)
        whole = [each async for each in client.export("moving")]
        assert len(whole) == 2 * KEYS + 2
        found = []
        async for each in client.export("moving"):
            found.append(each)
            if len(found) in (10, KEYS + 10):
                node = 1 + len(found) // KEYS
                await asyncio.to_thread(flo_cluster.stop_node, node)
                await asyncio.to_thread(flo_cluster.start_node, node)
        assert found == whole
        # Renamed, it goes beside the first while a node is unreachable.
        renamed = [{**each, "namespace": "moved"} for each in whole]
        work = asyncio.create_task(client.import_objects(renamed, source="moved"))
        await asyncio.to_thread(flo_cluster.stop_node, 2)
        await asyncio.to_thread(flo_cluster.start_node, 2)
        assert (await work).written == len(whole)
        assert [each async for each in client.export("moved")] == renamed


async def fill_with_everything(client: FloClient) -> None:
    """Objects of each kind, in the states that they can have."""
    for number in range(70):
        await client.kv.put("often", b"%d" % number)
    for number in range(300):
        await client.kv.put(f"key:{number}", b"\xff%d" % number, PutOptions(ttl_ms=10_000_000))
    await client.queue.configure("jobs", QueueConfigureOptions(max_attempts=1))
    await client.queue.enqueue_batch("jobs", [b"%d" % number for number in range(20)])
    await client.queue.enqueue("jobs", b"later", EnqueueOptions(delay_ms=9_000_000, dedup_key="k"))
    taken = (await client.queue.dequeue("jobs", 4)).messages
    await client.queue.nack("jobs", [taken[1].seq, taken[0].seq])
    await client.stream.create("events", StreamCreateOptions(partitions=3))
    for number in range(30):
        key = StreamAppendOptions(partition_key=f"k{number % 7}", headers={"n": str(number)})
        await client.stream.append("events", b"%d" % number, key)
    for mode in GroupMode:
        options = StreamGroupCreateOptions(mode=mode)
        await client.stream.group_create("events", mode.name, options)
        for consumer in ("one", "two"):
            read = StreamGroupReadOptions(count=9)
            await client.stream.group_read("events", mode.name, consumer, read)


def without_versions(objects: list[dict[str, object]]) -> list[dict[str, object]]:
    return [{**each, "version": 0} for each in objects]


async def test_a_cluster_with_other_partitions_gets_the_same(
    flo_cluster: EmbeddedCluster, flo_namespace: str, tmp_path: Path
) -> None:
    async with flo_cluster.client(flo_namespace) as client:
        await fill_with_everything(client)
        objects = [each async for each in client.export(flo_namespace)]
    port = free_ports(1)[0]
    config = NodeConfig(tmp_path, listen=f"127.0.0.1:{port}", partition_count=7)
    async with Node(config) as node:
        other = node.client()
        with pytest.raises(ValidationError, match="'type' is 'nothing'"):
            await other.import_objects([*objects[:500], {"type": "nothing"}], source="all")
        result = await other.import_objects(objects, source="all")
        assert (result.count, result.problems) == (len(objects), ())
        assert result.written + result.there == len(objects)
        found = [each async for each in other.export()]
        assert without_versions(found) == without_versions(objects)
        # What programs remember goes on to be true.
        there = other.with_namespace(flo_namespace)
        often = await there.kv.get("often")
        assert often is not None
        assert often.version > 70
        assert await there.queue.enqueue("jobs", b"next") == 22
