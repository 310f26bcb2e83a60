"""Calls at nodes that have no replica, get one, lose one, or stop."""

import asyncio
from pathlib import Path

from bench.harness.cluster_view import ask
from flo import CallRetried, ClientEvent, FloClient
from flo.types import DequeueOptions
from flo.wire.connection import ClientConnection
from flo.wire.messages import core as wire
from flo.wire.messages.kv import TxnBegin, TxnCommit, TxnCommitted
from flo.wire.messages.member import SET, MembersChange
from flo.wire.messages.queue import QueueDequeue, QueueEnqueue
from tests.integration.kit import eventually
from tests.integration.nodes_here import PARTITIONS, NodesHere, nodes_here

NS = b"default"
KEYS = [b"key %d" % number for number in range(6)]


async def call(port: int, body: wire.Body, context: wire.CallContext | None = None) -> wire.Result:
    """One attempt at one node; returns a refusal too."""
    codec = ClientConnection()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(codec.request(body, context=context)[1])
        while not (answers := codec.receive(await reader.read(65536))):
            assert not reader.at_eof()
        return answers[0].result
    finally:
        writer.close()


async def redis_incr(port: int, key: bytes) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(b"*2\r\n$4\r\nINCR\r\n$%d\r\n%s\r\n" % (len(key), key))
        return await reader.readline()
    finally:
        writer.close()


async def use(port: int, done: asyncio.Event) -> None:
    """Every response is the right one, at the first attempt."""
    count = 0
    while not done.is_set():
        count += 1
        for key in KEYS:
            own = b"%s of %d" % (key, port)
            assert (await call(port, wire.KvIncr(NS, own))).value == count
            assert await redis_incr(port, own) == b":%d\r\n" % count
            stale = await call(port, wire.KvGet(NS, key), wire.CallContext(stale=True))
            assert stale.value == key
        found = await call(port, wire.KvMget(NS, tuple(KEYS)))
        assert [entry.value for entry in found.entries] == KEYS


async def replicate(nodes: NodesHere, replication: int) -> None:
    change = MembersChange(SET, replication=replication)
    await asyncio.to_thread(ask, nodes.running[1].client_port, change)

    async def is_reached() -> bool:
        held = [each for node in nodes.running.values() for each in node.partitions.values()]
        return len(held) == PARTITIONS * replication and all(
            each.serves and len(each.group.members.current.voters) == replication for each in held
        )

    await eventually(f"each partition has {replication} voters", is_reached)


async def test_replicas_come_and_go_and_no_call_fails(tmp_path: Path) -> None:
    async with nodes_here(tmp_path) as nodes, asyncio.TaskGroup() as group:
        ports = [node.client_port for node in nodes.running.values()]
        async with FloClient(nodes.endpoints, timeout_ms=20_000) as client:
            for key in KEYS:
                await client.kv.put(key, key)
        await eventually("the replicas are level", nodes.are_level)
        done = asyncio.Event()
        blocked = {}
        for port in ports:
            group.create_task(use(port, done))
            for key in KEYS:
                queue = b"%s of %d" % (key, port)
                blocked[queue] = group.create_task(call(port, QueueDequeue(NS, queue, 1, 50_000)))
        await replicate(nodes, 1)
        bare = next(node.client_port for node in nodes.running.values() if not node.partitions)
        txn = (await call(bare, TxnBegin(NS, b"txn"))).txn
        await call(bare, wire.KvPut(NS, b"txn", b"value", txn=txn))
        assert isinstance(await call(bare, TxnCommit(NS, b"txn", txn)), TxnCommitted)
        await replicate(nodes, 3)
        done.set()
        for queue, taking in blocked.items():
            await call(bare, QueueEnqueue(NS, queue, queue))
            assert [message.payload for message in (await taking).messages] == [queue]


async def test_a_stopping_node_sends_blocked_calls_away_at_once(tmp_path: Path) -> None:
    events: list[ClientEvent] = []
    async with (
        nodes_here(tmp_path) as nodes,
        FloClient(nodes.endpoints, timeout_ms=20_000, observer=events.append) as client,
    ):
        await client.kv.put("key", b"value")
        waiting = DequeueOptions(block_ms=50_000)
        taking = asyncio.ensure_future(client.queue.dequeue("jobs", 1, waiting))

        def holders() -> list[int]:
            found = {at: node._parts.dispatcher._deadlines for at, node in nodes.running.items()}
            return [at for at, each in found.items() if any(call.waits for call in each.calls())]

        async def is_blocked() -> bool:
            return bool(holders())

        await eventually("the call is blocked", is_blocked)
        await nodes.stop(*holders())
        await client.queue.enqueue("jobs", b"one")
        assert [message.payload for message in (await taking).messages] == [b"one"]
    retries = [(each.operation, each.cause) for each in events if isinstance(each, CallRetried)]
    assert ("queue.dequeue", "this node is stopping") in retries
