"""What a blocked take has leased reaches a consumer, although a node stops or a response is
lost."""

import asyncio
import socket
import struct
from contextlib import suppress
from functools import partial

import pytest
from websockets.frames import Frame, Opcode

from cluster.gate.refusals import STOPPING
from cluster.testing import HOST
from flo import FloClient, FloError
from flo.wire.messages.core import CallContext
from flo.wire.messages.deliveries import delivers
from tests.access.wires import resp, wire
from tests.client_port.kit import HANDSHAKE, frame_of, raw, request
from tests.integration.protocol_flows import CREATE_GROUP, REDIS_TAKES
from tests.integration.takes_kit import (
    TAKES,
    VALUE,
    WAIT_MS,
    cluster_of,
    prepare,
    take,
    until_parked,
)
from tests.support.waiting import until

LEASED = [kind for kind in TAKES if kind != "consumed"]
ROUTES = {
    "queue": "POST /v1/queues/x/dequeue?wait=20s",
    "consumed": "POST /v1/queues/x/dequeue?wait=20s",
    "group": "POST /v1/streams/x/groups/g/read?consumer=c&wait=20s",
}


@pytest.fixture
async def node(tmp_path):
    async with cluster_of(tmp_path, 1) as nodes:
        await nodes.start(1)
        await nodes.ready()
        yield nodes.running[1]


@pytest.fixture
async def pair(tmp_path):
    """The node with the only replica, and one that forwards."""
    async with cluster_of(tmp_path, 2) as nodes:
        await nodes.start(1, 2)
        await nodes.ready()
        yield nodes.running[1], nodes.running[2]


# --- the reply has left ---


async def assert_no_reset(node, sent, add):
    """The client has not noticed the end, and sends. A reset would discard its unread reply."""
    loop = asyncio.get_running_loop()
    with socket.create_connection((HOST, node._core.client_port)) as client:
        client.setblocking(False)
        client.sendall(sent)
        await add()
        received = b""
        while VALUE not in received:
            received += await loop.sock_recv(client, 1 << 16)
        stopping = asyncio.create_task(node.stop())
        while await loop.sock_recv(client, 1 << 16):
            pass
        await loop.sock_sendall(client, bytes(8 << 20))
    await stopping


@pytest.mark.parametrize("is_websocket", [False, True])
@pytest.mark.parametrize("kind", TAKES)
async def test_a_stopping_node_does_not_reset_a_consumer(node, kind, is_websocket):
    sent = frame_of(1, TAKES[kind])
    if is_websocket:
        sent = request("GET /", headers=HANDSHAKE) + Frame(Opcode.BINARY, sent).serialize(mask=True)
    await assert_no_reset(node, sent, await prepare(node, kind))


@pytest.mark.parametrize("name", REDIS_TAKES)
async def test_nor_a_redis_client(node, name):
    add, pop, _ = REDIS_TAKES[name]
    async with resp(node.endpoint) as redis:
        await redis(CREATE_GROUP)
        await assert_no_reset(node, f"{pop}\r\n".encode(), partial(redis, add.format(int(VALUE))))


# --- the take is in progress ---


async def stop_in_a_take(leader, stopped, begin):
    """The leader proposes the take only when the other node waits for it, or has stopped."""
    partition, dispatcher = leader._core.partitions[0], stopped._core._parts.dispatcher
    partition.is_held = True
    begin()
    await until(lambda: len(partition._commands))
    stopping = asyncio.create_task(stopped.stop())
    await until(lambda: not any(call.wait_until for call in dispatcher._deadlines.calls()))
    await asyncio.wait([stopping], timeout=0.05)
    partition.is_held = False
    leader._core._parts.turns.request(partition)
    return stopping


@pytest.mark.parametrize("forwards", [False, True])
@pytest.mark.parametrize("kind", ROUTES)
async def test_an_http_take_in_progress_is_answered(pair, kind, forwards):
    leader, stopped = pair[0], pair[forwards]
    add = await prepare(leader, kind)
    async with raw(stopped.endpoint) as http:
        await add()
        assert VALUE in (await http.ask(ROUTES[kind])).body  # It opens the session.
        await add()
        stopping = await stop_in_a_take(leader, stopped, partial(http.send, request(ROUTES[kind])))
        assert VALUE in await http.rest()
    await stopping


def reset(connection):
    sock = connection.writer.get_extra_info("socket")
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.writer.transport.abort()


async def leave_in_a_take(pair, sent, add):
    """The leader's response reaches the other node only when that waits for it, or has stopped."""
    leader, forwarder = pair
    async with raw(forwarder.endpoint) as gone:
        await add()
        gone.send(sent)
        await gone.reader.readuntil(VALUE)  # It opens the session.
        await add()
        link, partition = forwarder._core._network._links[1]._transport, leader._core.partitions[0]
        partition.is_held = True
        gone.send(sent)
        # Until then, the other node may need the link to look up the worker.
        await until(lambda: len(partition._commands))
        link.pause_reading()
        applied, partition.is_held = partition.commands_applied, False
        leader._core._parts.turns.request(partition)
        await until(lambda: partition.commands_applied > applied)
        reset(gone)
    await until(lambda: not forwarder._core._gateway.connection_count)
    stopping = asyncio.create_task(forwarder.stop())
    await asyncio.wait([stopping], timeout=0.05)
    link.resume_reading()
    await stopping


@pytest.mark.parametrize("kind", LEASED)
async def test_a_node_releases_the_take_of_a_departed_client_before_it_stops(pair, kind):
    await leave_in_a_take(pair, frame_of(1, TAKES[kind]), await prepare(pair[0], kind))
    assert delivers(await take(pair[0].client(), kind))


@pytest.mark.parametrize("name", ["blpop", "bzpopmin"])
async def test_and_puts_back_what_it_has_popped(pair, name):
    add, pop, _ = REDIS_TAKES[name]
    await prepare(pair[0], "queue")
    async with resp(pair[0].endpoint) as redis:
        await leave_in_a_take(pair, f"{pop}\r\n".encode(), partial(redis, add.format(int(VALUE))))
        assert await redis(f"EXISTS {name}") == [1]


@pytest.mark.parametrize("kind", LEASED)
async def test_the_client_of_a_stopping_node_takes_nothing_more(pair, kind):
    """It could not acknowledge it."""
    leader, forwarder = pair
    add = await prepare(leader, kind)
    taking = take(forwarder.client(), kind)
    await until_parked(leader, kind)
    stopping = asyncio.create_task(forwarder.stop())
    await until(lambda: forwarder._connector._channel._refusal)
    await add()
    with pytest.raises(FloError):
        await taking
    await stopping
    assert delivers(await take(leader.client(), kind))


@pytest.mark.parametrize("kind", LEASED)
async def test_a_take_that_comes_during_the_stop_is_sent_away(node, kind):
    await (await prepare(node, kind))()
    node._core._parts.dispatcher.send_away()
    async with wire(node.endpoint) as late:
        answer = await late.ask(TAKES[kind], CallContext(deadline_ms=WAIT_MS, pings=True))
    assert answer == STOPPING


# --- the reply is lost ---


async def take_unread(node, client, kind, add):
    """Returns a take and its channel, which does not read the reply that has come."""
    taking = take(client, kind)
    await until_parked(node, kind)
    (channel,) = client._link.pool.channels
    channel._transport.pause_reading()
    await add()
    with channel._transport.get_extra_info("socket").dup() as sock:

        def has_come():
            with suppress(BlockingIOError):
                return VALUE in sock.recv(1 << 16, socket.MSG_PEEK)

        await until(has_come)
    return taking, channel


@pytest.mark.parametrize("kind", TAKES)
async def test_the_retry_gets_the_delivery_of_a_lost_reply(node, kind):
    async with FloClient(node.endpoint) as client:
        taking, channel = await take_unread(node, client, kind, await prepare(node, kind))
        channel._transport.abort()
        assert delivers(await taking)


@pytest.mark.parametrize("kind", LEASED)
async def test_a_release_that_is_lost_is_repeated(node, kind):
    async with FloClient(node.endpoint) as client:
        taking, channel = await take_unread(node, client, kind, await prepare(node, kind))
        (served,) = node._core._gateway._connections
        served._transport.pause_reading()
        taking.cancel()
        channel._transport.resume_reading()
        await until(lambda: channel._returning)
        served.abort()
        assert delivers(await take(node.client(), kind))


async def test_node_and_client_together_excuse_one_delivery(node):
    queue = node.client().queue
    await (await prepare(node, "queue"))()
    (failed,) = (await queue.dequeue("x", 1)).messages
    async with FloClient(node.endpoint) as client:

        async def add():
            (served,) = node._core._gateway._connections
            served._answers._presence._heard_at -= 3  # The node doubts that the reply arrives.
            await queue.nack("x", [failed.seq])

        taking, channel = await take_unread(node, client, "queue", add)
        channel._transport.abort()
        assert [each.delivery_count for each in (await taking).messages] == [2]


async def test_takes_reuse_a_session_and_replace_one_that_has_expired(node):
    add = await prepare(node, "queue")
    async with FloClient(node.endpoint) as client:
        for _ in range(2):
            await add()
            assert delivers(await take(client, "queue"))
        (session,) = client._open_caller().sessions._exclusive
        session.session_id += 1
        await add()
        assert delivers(await take(client, "queue"))
