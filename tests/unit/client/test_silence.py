"""Connections that the network has forgotten without telling either side."""

import asyncio

import pytest

from flo import FloClient
from flo._rpc import pool as _pool
from flo.wire.messages import core as wire
from tests.unit.client.fake_node import FakeCluster, Hold, Park


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """A tenth of the real times."""
    for name in ("_SILENCE_CHECK_S", "ASK_AFTER_S", "DOUBT_AFTER_S", "SILENCE_MAX_S", "_LATER_S"):
        monkeypatch.setattr(_pool, name, getattr(_pool, name) / 10)


async def test_the_next_call_succeeds_after_the_loss_of_all_connections() -> None:
    async with FakeCluster(3) as cluster, FloClient(cluster.endpoints) as client:
        keys = [f"key {number}" for number in range(20)]
        await asyncio.gather(*(client.kv.put(key, b"before") for key in keys))
        for node in cluster.nodes:
            node.lose_connections()
        await client.kv.put(keys[0], b"after", timeout_ms=500)
        await asyncio.gather(*(client.kv.put(key, b"after", timeout_ms=500) for key in keys))
        assert {client.is_connected} == {True}


async def test_a_node_that_is_busy_keeps_its_connection() -> None:
    async with FakeCluster() as cluster, FloClient(cluster.endpoints) as client:
        (node,) = cluster.nodes
        node.script = lambda request: Park() if isinstance(request.body, wire.KvPut) else None
        putting = asyncio.create_task(client.kv.put("key", b"value"))
        pings = len(node.of_type(wire.Ping))
        await node.until(lambda _: len(node.of_type(wire.Ping)) > pings + 5)
        node.script = None
        node.wake()
        await putting
        assert node.connections_total == 1


async def test_a_node_that_only_accepts_connections_gets_no_further_calls() -> None:
    async with FakeCluster(2) as cluster:
        silent = cluster.nodes[0]
        cluster.lead(silent.address)
        async with FloClient(cluster.endpoints) as client:
            silent.script = lambda _: Hold()
            await client.kv.get("key")
            asked = len(silent.of_type(wire.KvGet))
            assert asked == 1
            connections = silent.connections_total
            await silent.until(lambda node: node.connections_total > connections)
            for _ in range(10):
                await client.kv.get("key", timeout_ms=200)
                await asyncio.sleep(0.01)
            assert len(silent.of_type(wire.KvGet)) == asked
            silent.release()
            while len(silent.of_type(wire.KvGet)) == asked:
                await client.kv.get("key")
