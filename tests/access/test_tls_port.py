"""The client port with TLS: all protocols, the limits of connections, and those of handshakes."""

import asyncio
import json
import os
import socket
import ssl
from contextlib import AsyncExitStack, suppress

import pytest
from websockets.asyncio.client import connect

from cluster import Limits
from cluster.protocols.handshakes import HANDSHAKE_BYTES_MAX
from cluster.testing import HOST
from flo import DequeueOptions, FloClient, FloError
from flo.wire.client import ClientConnection
from flo.wire.messages.queue import QueueDequeue
from tests.access.kit import PATIENCE_S, ROOT_KEY
from tests.access.tls_kit import answer_to, connected, on_both_loops, resp, served
from tests.support.waiting import until

GET = b"GET /v1/kv/%s HTTP/1.1\r\nhost: localhost\r\n%s\r\n"
LAST = b"connection: close\r\n"
LARGE = os.urandom(900_000)


def blocking(node):
    """A TLS socket that reads only when asked. Use it in a thread."""
    raw = socket.socket()
    raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
    raw.settimeout(PATIENCE_S)
    raw.connect((HOST, node.port))
    return node.context.wrap_socket(raw, server_hostname=HOST, suppress_ragged_eofs=False)


def shrink(connection):
    """The kernel takes little of what the node writes to it."""
    own = connection._transport.get_extra_info("socket")
    own.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16 << 10)


def read_all(connection):
    return b"".join(iter(lambda: connection.recv(1 << 20), b""))


@on_both_loops
@pytest.mark.parametrize("last", ["PING", "QUIT"])
@pytest.mark.extended
async def test_a_reply_that_takes_several_passes_keeps_its_place(tmp_path, new_loop, last):
    value = LARGE * 18
    expected = b"+OK\r\n*2\r\n" + b"$%d\r\n%b\r\n" % (len(value), value) * 2 + b":1\r\n"
    async with served(tmp_path) as node, node.connect() as (reader, writer):
        writer.write(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%b\r\n" % (len(value), value))
        writer.write(resp("MGET", "k", "k") + resp("INCR", "n") + resp(last))
        assert await reader.readexactly(len(expected)) == expected
        assert await reader.readline() == (b"+OK\r\n" if last == "QUIT" else b"+PONG\r\n")


@on_both_loops
async def test_all_four_protocols_speak_tls(tmp_path, new_loop):
    async with served(tmp_path) as node, node.client() as client:
        await client.kv.put("large", LARGE)
        assert (await client.kv.get("large")).value == LARGE

        # Many records in one segment, and a last word from the node.
        async with node.connect() as (reader, writer):
            for _ in range(300):
                writer.write(resp("INCR", "n"))
            writer.write(resp("QUIT"))
            assert (
                await reader.read() == b"".join(b":%d\r\n" % n for n in range(1, 301)) + b"+OK\r\n"
            )

        both = GET % (b"large", b"") + GET % (b"large", LAST)
        assert (await answer_to(node.port, both, ssl=node.context)).count(LARGE) == 2

        address = f"wss://localhost:{node.port}/ws"
        raw = socket.create_connection((HOST, node.port))
        async with connect(
            address, sock=raw, ssl=node.context, subprotocols=["flo-proto"], proxy=None
        ) as web:
            await (await web.ping(b"there?"))
            assert {each.protocol for each in node.gateway.connections()} >= {"flo", "websocket"}
        assert web.close_code == 1000
        assert all(
            each.origin.is_encrypted
            for each in node.nodes.gate()._callers
            if each.protocol == "flo"
        )


@on_both_loops
async def test_unread_answers_count_and_end_a_client(tmp_path, new_loop):
    limits = Limits()
    async with served(tmp_path, limits=limits) as node:
        async with node.client() as client:
            await client.kv.put("large", LARGE)
        gateway = node.gateway
        await until(lambda: not gateway.connection_count)
        with await asyncio.to_thread(blocking, node) as idle:
            await until(lambda: gateway.connection_count)
            shrink(*gateway._connections)
            idle.sendall(GET % (b"large", b"") * 2)
            await until(lambda: gateway.unread.taken)
            assert [each.protocol for each in gateway.connections() if each.unsent_bytes] == [
                "http"
            ]
            idle.sendall(GET % (b"large", LAST))
            assert (await asyncio.to_thread(read_all, idle)).count(LARGE) == 3

        async with node.connect() as (reader, writer):
            writer.write(resp("SET", "large", LARGE))
            assert await reader.readline() == b"+OK\r\n"
        await until(lambda: not gateway.connection_count)
        gateway.limits = Limits(connection_stall_s=0.05)
        with await asyncio.to_thread(blocking, node) as idle:
            await until(lambda: gateway.connection_count)
            shrink(*gateway._connections)
            idle.sendall(resp("GET", "large") * 2)
            await until(lambda: not gateway.connection_count)
        assert gateway.unread.has(limits.answers_bytes_max)


@on_both_loops
async def test_a_client_that_stops_writing_gets_its_answers(tmp_path, new_loop):
    def half_closed():
        with blocking(node) as connection:
            connection.sendall(resp("SET", "a", "b") + resp("GET", "a"))
            socket.socket.shutdown(connection, socket.SHUT_WR)
            return read_all(connection)

    async with served(tmp_path) as node:
        assert await asyncio.to_thread(half_closed) == b"+OK\r\n$1\r\nb\r\n"


@on_both_loops
async def test_a_client_that_is_gone_takes_no_message(tmp_path, new_loop):
    def is_waiting():
        return any(each.waiting for each in node.gateway.connections())

    take = QueueDequeue(b"default", b"jobs", wait_ms=240_000, visibility_ms=3_600_000)
    async with served(tmp_path) as node, node.client() as client:
        for says_goodbye in (True, False):
            async with node.connect() as (_, writer):
                writer.write(ClientConnection().request(take)[1])
                await until(is_waiting)
                (writer.close if says_goodbye else writer.transport.abort)()
                await until(lambda: not is_waiting())
            await client.queue.enqueue("jobs", b"one")
            taken = await client.queue.dequeue("jobs", 1, DequeueOptions(block_ms=60_000))
            assert [each.payload for each in taken.messages] == [b"one"]


@on_both_loops
async def test_a_refused_client_reads_why_although_it_still_sends(tmp_path, new_loop):
    def send_much(start):
        with blocking(node) as connection:
            connection.sendall(start + bytes(4 << 20))
            return read_all(connection)

    async with served(tmp_path, limits=Limits(connections_max=1, connection_close_s=60)) as node:
        head = b"PUT /v1/kv/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9999999\r\n\r\n"
        assert (await asyncio.to_thread(send_much, head)).startswith(b"HTTP/1.1 413")
        await until(lambda: not node.gateway.connection_count)
        async with node.connect():
            await until(lambda: node.gateway.connection_count)
            assert b"too many connections" in await asyncio.to_thread(send_much, resp("PING"))


async def test_inline_commands(tmp_path):
    async with served(tmp_path) as node:
        said = await answer_to(node.port, b"PING\r\nGET /a\nQUIT\n", ssl=node.context)
        assert said == b"+PONG\r\n$-1\r\n+OK\r\n"


async def test_damaged_records_end_the_connection(tmp_path):
    async with served(tmp_path) as node:
        with await asyncio.to_thread(blocking, node) as connection:
            await until(lambda: node.gateway.connection_count)
            socket.socket.sendall(connection, b"\x17\x03\x03\x00\x20" + bytes(32))
            await until(lambda: not node.gateway.connection_count)


async def test_a_plain_client_is_told_in_its_protocol_and_logged_once(tmp_path, caplog):
    async with served(tmp_path) as node:
        head, _, body = (await answer_to(node.port, GET % (b"a", b""))).partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 400")
        assert "https://" in json.loads(body)["detail"]
        for ping in (resp("PING"), b"PING\r\n"):
            assert (await answer_to(node.port, ping)).startswith(b"-ERR this address speaks TLS")
        assert b"flos://" in await answer_to(node.port, b"\x01anything")
        for key in (None, ROOT_KEY):
            # With this timeout, a client that tried again would outlast the test.
            with pytest.raises(FloError, match="speaks TLS alone: connect with flos://"):
                await FloClient(node.nodes.endpoint(), key=key, timeout_ms=3_600_000).connect()
        named = FloClient(node.nodes.endpoint(), cluster_identity="a" * 32, timeout_ms=3_600_000)
        with pytest.raises(FloError, match="speaks TLS alone: connect with flos://"):
            await named.connect()
        assert node.gateway.connection_count == 0
    assert caplog.text.count("connected without TLS") == 1


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion:DeprecationWarning")
async def test_tls_begins_with_version_1_2(tmp_path, caplog):
    async with served(tmp_path) as node:
        node.context.maximum_version = ssl.TLSVersion.TLSv1_2
        assert await answer_to(node.port, resp("QUIT"), ssl=node.context) == b"+OK\r\n"
        node.context.minimum_version = node.context.maximum_version = ssl.TLSVersion.TLSv1_1
        node.context.set_ciphers("DEFAULT:@SECLEVEL=0")
        with pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"):
            await node.serial()
    assert "its TLS handshake failed: unsupported protocol" in caplog.text


@on_both_loops
async def test_unfinished_handshakes_are_limited(tmp_path, new_loop, caplog):
    async with served(tmp_path) as node, AsyncExitStack() as stack:
        handshakes = node.gateway.handshakes
        handshakes.most, handshakes.wait_s = 4, 3600

        async def begin(data):
            reader, writer = await stack.enter_async_context(connected(node.port))
            writer.write(data)
            return reader

        idle = [await begin(b"\x16\x03") for _ in range(10)]
        await until(lambda: handshakes.dropped == 6)
        assert await node.serial() == node.files.serial
        await until(lambda: len(handshakes.pending) == 3)
        with suppress(ConnectionError):
            assert await idle[0].read() == b""

        # A hello that announces 128 KiB.
        record = b"\x16\x03\x01\x40\x00"
        await begin(
            record + b"\x01\x02\x00\x00" + bytes((16 << 10) - 4) + (record + bytes(16 << 10)) * 5
        )
        await until(lambda: f"has over {HANDSHAKE_BYTES_MAX} bytes" in caplog.text)

        handshakes.wait_s = 0.01
        assert await (await begin(b"")).read() == b""
        assert len(handshakes.pending) == 3
        await node.nodes.stop(1)
        assert not handshakes.pending


@on_both_loops
async def test_handshakes_take_turns_with_other_work(tmp_path, new_loop):
    async with served(tmp_path) as node:
        scheduler, now = node.gateway.scheduler, iter(range(1 << 40))
        scheduler._clock = lambda: next(now)  # Each pass is over at once, so all must queue.
        assert await asyncio.gather(*(node.serial() for _ in range(5))) == [node.files.serial] * 5
        assert await answer_to(node.port, resp("QUIT"), ssl=node.context) == b"+OK\r\n"
        assert next(now) > 20
