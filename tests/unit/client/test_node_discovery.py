"""A client follows the nodes of its cluster as they come, drain and go."""

import asyncio
from collections.abc import Callable

import pytest

from flo import FloClient, RetryPolicy
from flo._rpc import discovery as _discovery
from flo.types import DequeueOptions
from flo.wire.connection import Request
from flo.wire.messages import core as wire
from flo.wire.messages.node import NodeListRequest
from flo.wire.messages.queue import QueueDequeue
from flo.wire.status import Ran, Reason, Refusal
from tests.unit.client.fake_node import Action, FakeCluster, FakeNode, Park
from tests.unit.client.fake_queue import MESSAGE

WAITING = DequeueOptions(block_ms=60_000)


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_discovery, "CHECK_S", 0.005)
    monkeypatch.setattr(_discovery, "REFRESH_INTERVAL_S", 0.01)


def on(kind: type, action: Action) -> Callable[[Request], Action]:
    return lambda request: action if isinstance(request.body, kind) else None


async def asked_again(node: FakeNode, times: int = 3) -> None:
    before = len(node.of_type(NodeListRequest))
    await node.until(lambda _: len(node.of_type(NodeListRequest)) >= before + times)


async def until_it_gets_calls(client: FloClient, node: FakeNode) -> None:
    before = len(node.of_type(wire.KvExists))
    while len(node.of_type(wire.KvExists)) == before:
        await client.kv.exists("key")


def known(client: FloClient) -> set[str]:
    return {node.endpoint for node in client.health().nodes}


async def test_calls_leave_a_draining_node_and_return_when_it_is_active() -> None:
    async with FakeCluster(2) as cluster:
        first, other = cluster.nodes
        cluster.lead(first.address)
        # The node is recognized under any name.
        async with FloClient(first.address.replace("127.0.0.1", "localhost")) as client:
            first.is_draining = True
            await until_it_gets_calls(client, other)
            for number in range(20):
                await client.kv.put(f"key {number}", b"value")
            assert not first.of_type(wire.KvPut)
            first.is_draining = False
            await until_it_gets_calls(client, first)
            assert first.connections_total == 1


async def test_a_draining_node_serves_while_no_other_does() -> None:
    async with FakeCluster(2) as cluster:
        first, other = cluster.nodes
        cluster.lead(first.address)
        async with FloClient(first.address) as client:
            first.is_draining = True
            await until_it_gets_calls(client, other)
            await other.stop()
            await client.kv.put("key", b"value")
            assert first.of_type(wire.KvPut)


async def test_a_blocked_call_leaves_a_draining_node() -> None:
    async with FakeCluster(2) as cluster:
        first, other = cluster.nodes
        cluster.lead(first.address)
        first.script = on(QueueDequeue, Park())
        answers = [MESSAGE._replace(messages=()), MESSAGE]  # The first attempt has taken nothing.
        other.script = lambda each: answers.pop(0) if type(each.body) is QueueDequeue else None
        async with FloClient(first.address) as client:
            taking = asyncio.create_task(client.queue.dequeue("jobs", 1, WAITING))
            await first.until(lambda _: bool(first.of_type(QueueDequeue)))
            first.is_draining = True
            assert [message.payload for message in (await taking).messages] == [b"one"]
            await first.until(lambda _: bool(first.of_type(wire.CancelWait)))
            assert first.connections


@pytest.mark.parametrize("blocks", [False, True])
async def test_a_write_under_way_and_a_last_attempt_stay(blocks: bool) -> None:
    async with FakeCluster(2) as cluster:
        first, other = cluster.nodes
        cluster.lead(first.address)
        kind = QueueDequeue if blocks else wire.KvPut
        first.script = on(kind, Park())
        retry = RetryPolicy(max_attempts=1 if blocks else 5)
        async with FloClient(first.address, retry=retry, timeout_ms=60_000) as client:
            work = client.queue.dequeue("jobs", 1, WAITING) if blocks else client.kv.put("k", b"v")
            calling = asyncio.ensure_future(work)
            await first.until(lambda _: bool(first.of_type(kind)))
            first.is_draining = True
            await asked_again(other)
            first.script = on(QueueDequeue, MESSAGE)
            first.wake()
            await calling
            assert not other.of_type(kind)


async def test_an_unused_client_outlives_all_nodes_that_it_was_given(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(_discovery, "IDLE_INTERVAL_S", 0.02)
    async with FakeCluster(3) as cluster:
        given, removed, new = cluster.nodes
        cluster.lead(given.address)
        new.is_member = False
        async with FloClient(given.address) as client:
            await asked_again(given)
            assert known(client) == {given.address, removed.address}
            new.is_member = True
            await asked_again(given)
            cluster.lead(new.address)
            for node in (given, removed):
                node.is_member = False
                await node.stop()
            await client.kv.put("key", b"value")
            while removed.address in known(client):
                await client.kv.get("key")
            assert known(client) == {given.address, new.address}


async def test_an_unused_client_asks_rarely() -> None:
    async with FakeCluster(2) as cluster, FloClient(cluster.nodes[0].address):
        node = cluster.nodes[0]
        await asked_again(node, 1)
        for _ in range(60):
            await asyncio.sleep(_discovery.CHECK_S)
        # Opening the client counts as a use.
        assert len(node.of_type(NodeListRequest)) <= 4


async def test_an_earlier_release_is_asked_once_for_each_connection() -> None:
    async with FakeCluster(2) as cluster:
        old, new = cluster.nodes
        old.script = on(NodeListRequest, Refusal(Reason.UNKNOWN_OP, Ran.NO, "unknown operation"))
        async with FloClient(cluster.endpoints) as client:
            while len(new.of_type(NodeListRequest)) < 6:
                await client.kv.get("key")
            assert len(old.of_type(NodeListRequest)) == old.connections_total == 1
            old.drop_connections()
            while len(old.of_type(NodeListRequest)) < 2:
                await asyncio.gather(*(client.kv.get(f"key {number}") for number in range(8)))
