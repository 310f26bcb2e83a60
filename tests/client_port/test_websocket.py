"""Flo's frames over WebSocket, and subscriptions."""

from contextlib import asynccontextmanager

import pytest
from websockets.asyncio.client import connect
from websockets.frames import Frame, Opcode

from cluster.protocols.websocket import handler
from flo import StreamAppendOptions, StreamCreateOptions, StreamItem
from flo.wire.messages.core import KvGet, KvPut, Ping
from flo.wire.messages.queue import QueueDequeue
from flo.wire.messages.stream import StreamId, StreamRead
from flo.wire.subscriptions import Subscribe, Unsubscribe
from tests.client_port.kit import (
    HANDSHAKE,
    PATIENCE_S,
    Reply,
    Socket,
    frame_of,
    gateway_of,
    one_node,
    raw,
    request,
    until_blocked,
)
from tests.support.waiting import until

NS = b"default"
TAIL = StreamRead(NS, b"events", tail=True)


@pytest.fixture
async def node(tmp_path):
    async with one_node(tmp_path) as running:
        yield running


@asynccontextmanager
async def websocket(node):
    async with connect(
        f"ws://{node.endpoint}/ws?token=unused",
        subprotocols=["flo-proto"],
        proxy=None,
        max_size=None,
        max_queue=1,
        open_timeout=PATIENCE_S,
        ping_interval=None,
    ) as connection:
        yield Socket(connection)


async def test_the_handshake(node):
    cases = (
        ({"Sec-WebSocket-Protocol": "chat"}, 400),
        ({"Sec-WebSocket-Key": "short"}, 400),
        ({"Sec-WebSocket-Version": "8"}, 426),
        ({"Origin": "http://other.example"}, 403),
        ({"Origin": ""}, 403),
        ({"Host": "rebound.example", "Origin": "http://rebound.example"}, 403),
    )
    for headers, status in cases:
        async with raw(node.endpoint) as client:
            assert (await client.ask("GET /ws", headers=HANDSHAKE | headers)).status == status
            assert await client.rest() == b""
    async with raw(node.endpoint) as client:
        early = Frame(Opcode.BINARY, frame_of(7, Ping())).serialize(mask=True)
        client.send(request("GET /ws", headers=HANDSHAKE) + early)
        accepted = (await client.answer()).headers
        assert accepted["sec-websocket-accept"] == "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="  # RFC 6455, 1.3
        assert accepted["sec-websocket-protocol"] == "flo-proto"
        assert Reply.of((await client.reader.readexactly(34))[2:]).id == 7
        assert [each.protocol for each in gateway_of(node).connections()].count("websocket") == 1


async def test_frames_are_found_in_any_messages(node):
    put, get = frame_of(1, KvPut(NS, b"a", b"x" * 300_000)), frame_of(2, KvGet(NS, b"a"))
    async with websocket(node) as client:
        await client.connection.send(["text is ", "ignored"])
        await client.connection.send([put[:10], put[10:40]])
        await (await client.connection.ping())
        await client.connection.send(put[40:])
        assert (await client.reply()).status == 0
        await client.connection.send(get + frame_of(3, KvGet(NS, b"_sys:a")))
        replies = {each.id: each for each in (await client.reply(), await client.reply())}
        assert replies[2].data.endswith(b"x" * 300_000)
        assert replies[3].status != 0


async def test_requests_are_counted_by_their_door(node):
    async with websocket(node) as client, raw(node.endpoint) as http:
        await client.ask(1, KvGet(NS, b"a"))
        await http.ask("GET /v1/kv/a")
        scraped = (await http.ask("GET /metrics")).body.decode()
    for name in ("websocket", "http"):
        assert f'flo_requests_total{{door="{name}",operation="kv.get",outcome="ok"}} 1.0' in scraped


async def test_a_blocked_request_holds_no_other_answer_back(node):
    async with websocket(node) as client:
        await client.send(1, KvGet(NS, b"a", 60_000))
        await until_blocked(node)
        await client.ask(2, Ping())


async def test_what_cannot_be_read_ends_the_connection(node):
    for message, code in ((b"x" * (2 << 20), 1009), (frame_of(1, Ping()) * 1025, 1009)):
        async with websocket(node) as client:
            await client.connection.send(message)
            assert await client.close_code() == code
    async with websocket(node) as client:
        await client.connection.send(b"*1\r\n$4\r\nPING\r\n")
        assert b"not the Flo protocol" in (await client.reply()).data
        assert await client.close_code() == 1002


async def test_a_client_that_closes_takes_nothing(node):
    async with websocket(node) as client:
        await client.send(1, QueueDequeue(NS, b"mail", 1, wait_ms=60_000))
        await client.ask(2, Subscribe(1, TAIL))
        await until_blocked(node, 2)
    assert client.connection.close_code == 1000
    await until_blocked(node, 0)
    await node.client().queue.enqueue("mail", b"1")
    assert (await node.client().queue.info("mail")).ready == 1


def subscribing(client):
    client.send(Frame(Opcode.BINARY, frame_of(1, Subscribe(1, TAIL))).serialize(mask=True))


async def test_subscriptions_end_with_a_connection_that_sent_no_close_frame(node, monkeypatch):
    monkeypatch.setattr(handler, "PING_S", 1000.0)
    async with raw(node.endpoint) as client:
        await client.ask("GET /ws", headers=HANDSHAKE)
        subscribing(client)
        await until_blocked(node)
        client.writer.write_eof()
        await client.rest()
        assert node._core.router.admission.blocked == 0


async def test_a_client_with_unread_records_is_not_expected_to_answer_a_ping(node):
    async with raw(node.endpoint, receive_bytes=4096) as client:
        await client.ask("GET /ws", headers=HANDSHAKE)
        client.writer.transport.pause_reading()
        (served,) = gateway_of(node)._connections
        subscribing(client)
        await until_blocked(node)
        assert not served.is_behind
        await node.client().stream.append("events", b"x" * 30_000)
        await until(lambda: served.is_behind)
        assert not served._read_paused, "only the kernel holds the record"


async def test_a_stopping_node_says_so(node):
    async with websocket(node) as client:
        await client.ask(1, Subscribe(1, TAIL))
        await until_blocked(node)
        await node.stop()
        assert await client.close_code() == 1001


async def test_a_subscription_begins_where_it_is_told(node):
    streams = node.client().stream
    await streams.create("events", StreamCreateOptions(partitions=2))
    await streams.append("events", b"old")
    second = (await streams.append("events", b"second")).id
    start = StreamId(second.timestamp_ms, second.sequence)
    cases = (
        (TAIL, []),
        (TAIL._replace(start=start), [b"second", b"new"]),
        (TAIL._replace(tail=False), [b"old", b"second", b"new", b"new"]),
    )
    for read, present in cases:
        async with websocket(node) as client:
            assert await client.ask(1, Subscribe(1, read)) == Reply(1, 0, b"")
            await streams.append("events", b"new")
            assert await client.payloads(1, len(present) + 1) == [*present, b"new"]
    async with websocket(node) as client:
        await client.ask(1, Subscribe(1, TAIL._replace(partition=1)))
        await streams.append("events", b"other", StreamAppendOptions(partition=0))
        await streams.append("events", b"wanted", StreamAppendOptions(partition=1))
        assert await client.payloads(1, 1) == [b"wanted"]


async def test_nothing_is_pushed_after_unsubscribe(node):
    async with websocket(node) as client:
        await client.ask(1, Subscribe(1, TAIL))
        await until_blocked(node)
        assert (await client.ask(2, Unsubscribe(1))).status == 0
        await until_blocked(node, 0)
        await client.ask(3, Subscribe(2, TAIL))
        await node.client().stream.append("events", b"1")
        assert await client.payloads(2, 1) == [b"1"]
        assert (await client.ask(4, Unsubscribe(9))).status == 0


async def test_a_push_waits_for_the_answer_with_its_id(node):
    async with websocket(node) as client:
        await client.send(1, KvGet(NS, b"a", 60_000))
        await client.ask(2, Subscribe(1, TAIL))
        await until_blocked(node, 2)
        await node.client().stream.append("events", b"record")
        await until_blocked(node, 1)
        await node.client().kv.put("a", b"value")
        assert (await client.reply()).data.endswith(b"value")
        assert await client.payloads(1, 1) == [b"record"]


async def test_wrong_subscriptions_are_refused(node):
    async with websocket(node) as client:
        assert (await client.ask(1, Subscribe(1, TAIL._replace(stream=b"")))).status != 0
        for number in range(1, 257):
            assert (await client.ask(1000 + number, Subscribe(number, TAIL))).status == 0
        assert b"exists" in (await client.ask(2000, Subscribe(1, TAIL))).data
        assert b"at most 256" in (await client.ask(2001, Subscribe(257, TAIL))).data
    async with raw(node.endpoint) as plain:
        plain.send(frame_of(1, Subscribe(1, TAIL)))
        plain.writer.write_eof()
        assert b"need a WebSocket" in await plain.rest()


async def test_a_slow_client_loses_nothing_and_nothing_is_buffered_for_it(node):
    payloads = [b"%06d" % number * 10_000 for number in range(500)]
    async with websocket(node) as client:
        await client.ask(1, Subscribe(1, TAIL))
        for at in range(0, len(payloads), 10):
            batch = [StreamItem(each) for each in payloads[at : at + 10]]
            await node.client().stream.append_batch("events", batch)
        (seen,) = gateway_of(node).connections()
        assert 0 < seen.unsent_bytes < 8 << 20
        assert await client.payloads(1, len(payloads)) == payloads


async def test_only_a_silent_client_is_ended(node, monkeypatch):
    monkeypatch.setattr(handler, "PING_S", 0.6)
    monkeypatch.setattr(handler, "PONG_S", 0.5)
    async with websocket(node) as answering, raw(node.endpoint) as silent:
        await silent.ask("GET /ws", headers=HANDSHAKE)
        assert await silent.rest() == Frame(Opcode.PING, b"").serialize(mask=False)
        await until(lambda: gateway_of(node).connection_count == 1)
        await answering.ask(1, Ping())
