"""A node in the test's event loop, and clients that send exactly the bytes that they are given."""

import asyncio
import json
import socket
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest
from websockets.exceptions import ConnectionClosed

from cluster import Node, NodeConfig
from cluster.storage.wal_config import WalConfig
from cluster.testing import HeldPorts
from flo.wire.codec.payload import join_payload
from flo.wire.frames import HEADER_BYTES, RESPONSE_HEADER, request_frame
from flo.wire.stream.sdk import READ_V1
from flo.wire.subscriptions import WEBSOCKET_OPS
from tests.support.waiting import until

PATIENCE_S = 60
HANDSHAKE = {
    "Upgrade": "websocket",
    "Connection": "keep-alive, Upgrade",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Protocol": "other, flo-proto",
}
_OP_OF = {op.request: op for op in reversed(WEBSOCKET_OPS.values())}


@asynccontextmanager
async def one_node(directory, **settings):
    with HeldPorts(2) as held:
        port, peer_port = held.numbers
        config = NodeConfig(
            directory,
            listen=f"127.0.0.1:{port}",
            peer_listen=f"127.0.0.1:{peer_port}",
            partition_count=2,
            wal=WalConfig(segment_bytes=5 << 20),
            **settings,
        )
        async with Node(config) as node:
            await node.ready()
            yield node


def gateway_of(node):
    return node._core._gateway


async def until_blocked(node, count=1):
    await until(lambda: node._core.router.admission.blocked == count)


def request(line, body=b"", headers=None):
    """`line` is method and target."""
    given = {"Host": "localhost", **({"Content-Length": len(body)} if body else {})}
    lines = [f"{name}: {value}" for name, value in (given | (headers or {})).items()]
    return "\r\n".join([f"{line} HTTP/1.1", *lines, "", ""]).encode() + body


@dataclass
class Answer:
    status: int
    headers: dict[str, str]
    body: bytes

    def json(self):
        return json.loads(self.body)


class Raw:
    def __init__(self, reader, writer):
        self.reader = reader
        self.writer = writer
        self.send = writer.write

    async def answer(self, *, has_body=True):
        async with asyncio.timeout(PATIENCE_S):
            first, *lines = (
                (await self.reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
            )
            headers = dict(line.split(": ", 1) for line in lines)
            length = int(headers.get("content-length", 0)) if has_body else 0
            return Answer(int(first.split()[1]), headers, await self.reader.readexactly(length))

    async def ask(self, line, body=b"", headers=None):
        self.send(request(line, body, headers))
        return await self.answer()

    async def rest(self):
        """All that comes until the node ends the connection."""
        async with asyncio.timeout(PATIENCE_S):
            with suppress(ConnectionResetError):
                return await self.reader.read()
        return b""


@asynccontextmanager
async def raw(endpoint, *, receive_bytes=None):
    host, port = endpoint.split(":")
    with socket.socket() as connection:
        if receive_bytes:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
        connection.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connection, (host, int(port)))
        reader, writer = await asyncio.open_connection(sock=connection)
        try:
            yield Raw(reader, writer)
        finally:
            writer.transport.abort()
            with suppress(OSError):
                await writer.wait_closed()


def frame_of(request_id, body):
    """A request as the official JavaScript client frames it."""
    op = _OP_OF[type(body)]
    return request_frame(1, request_id, op.code, join_payload(op.v1.encode_request(body)))


@dataclass
class Reply:
    id: int
    status: int
    data: bytes

    @classmethod
    def of(cls, frame):
        _, length, request_id, _, _, status, *_ = RESPONSE_HEADER.unpack_from(frame)
        assert len(frame) == HEADER_BYTES + length
        return cls(request_id, status, frame[HEADER_BYTES:])

    @property
    def records(self):
        return READ_V1.decode_result(self.data, None).records


CLIENT = Path(__file__).with_name("browser_client.js")


class Socket:
    def __init__(self, connection):
        self.connection = connection

    async def send(self, request_id, body):
        await self.connection.send(frame_of(request_id, body))

    async def reply(self):
        return Reply.of(await asyncio.wait_for(self.connection.recv(), PATIENCE_S))

    async def ask(self, request_id, body):
        await self.send(request_id, body)
        reply = await self.reply()
        assert reply.id == request_id
        return reply

    async def payloads(self, subscription, count):
        found = []
        while len(found) < count:
            reply = await self.reply()
            assert (reply.id, reply.status) == (subscription, 0)
            found += [each.payload for each in reply.records]
        return found

    async def close_code(self):
        with pytest.raises(ConnectionClosed) as closed:
            await self.reply()
        return closed.value.rcvd.code
