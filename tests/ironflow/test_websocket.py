"""The WebSocket connections of the API, with a client that answers nothing by itself."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from websockets.frames import Close, Frame, Opcode

from cluster.engine.ironflow.calls import WebSocketRoute
from cluster.engine.ironflow.http.websocket import CLOSE_S, PING_S
from tests.ironflow.server_kit import PATIENCE_S, Door, opened
from tests.support.waiting import until


@pytest.fixture
async def door(caplog):
    door = Door()
    door.routes.append(WebSocketRoute("/frames", lambda _, frames: frames))
    async with opened(door, caplog):
        yield door


def upgrade(path, more=b"", version=13):
    head = (
        f"GET {path} HTTP/1.1\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
        f"sec-websocket-key: {'A' * 22}==\r\nsec-websocket-version: {version}\r\n"
    )
    return head.encode() + more + b"\r\n"


class Client:
    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer

    def send(self, opcode, data, fin=True):
        self.writer.write(Frame(opcode, data, fin).serialize(mask=True))

    async def frame(self):
        first, length = await self.reader.readexactly(2)
        return Opcode(first & 0x0F), await self.reader.readexactly(length)

    async def close_code(self):
        opcode, data = await self.frame()
        assert opcode is Opcode.CLOSE
        return Close.parse(data).code


@asynccontextmanager
async def connected(door, path, more=b""):
    reader, writer = await asyncio.open_connection(*door.address)
    try:
        async with asyncio.timeout(PATIENCE_S):
            writer.write(upgrade(path, more))
            assert (await reader.readuntil(b"\r\n\r\n")).split()[1] == b"101"
            yield Client(reader, writer)
    finally:
        writer.transport.abort()


def look(door, times):
    for _ in range(times):
        door.server._look()


async def test_fragments_are_joined_and_a_close_is_confirmed(door):
    async with connected(door, "/frames", "x-name: é\r\n".encode()) as client:
        client.send(Opcode.TEXT, b"a\xc3", fin=False)
        client.send(Opcode.PING, b"?")
        client.send(Opcode.CONT, b"\xa9")
        assert await client.frame() == (Opcode.PONG, b"?")
        assert await client.frame() == (Opcode.TEXT, "aé".encode())
        client.send(Opcode.BINARY, b"b")
        assert await client.frame() == (Opcode.TEXT, b"b")
        client.send(Opcode.CLOSE, Close(1000, "").serialize())
        assert (await client.close_code(), await client.reader.read()) == (1000, b"")
    await until(lambda: not door.server._state.tasks)


@pytest.mark.parametrize(
    ("frames", "code"),
    [
        ([(Opcode.TEXT, b"\xff")], 1007),
        ([(Opcode.CONT, b"x")], 1002),
        ([(Opcode.TEXT, bytes(64 << 10), False), (Opcode.CONT, b"x")], 1009),
    ],
    ids=["no text", "no beginning", "too long"],
)
async def test_a_bad_message_ends_the_connection(door, frames, code):
    async with connected(door, "/frames") as client:
        for each in frames:
            client.send(*each)
        assert await client.close_code() == code
        await until(lambda: not door.server._state.connections and not door.server._state.tasks)


async def test_a_silent_client_is_pinged_and_disconnected_unless_it_answers(door):
    async with connected(door, "/frames") as client:
        for _ in range(3):
            look(door, PING_S)
            assert await client.frame() == (Opcode.PING, b"")
            client.send(Opcode.PONG, b"")
            client.send(Opcode.PING, b"")
            assert await client.frame() == (Opcode.PONG, b"")
        look(door, 2 * PING_S + 1)
        assert await client.frame() == (Opcode.PING, b"")
        assert (await client.close_code(), await client.reader.read()) == (1011, b"")


async def test_a_client_that_does_not_confirm_a_close_is_disconnected(door):
    async with connected(door, "/watch/x") as client:
        await client.frame(), await client.frame()
        assert await client.close_code() == 1001
        look(door, CLOSE_S + 1)
        assert await client.reader.read() == b""


async def test_a_handler_waits_for_a_client_that_does_not_read(door):
    async with connected(door, "/watch/flood"):
        (connection,) = door.server._state.connections
        await until(connection.transport.get_write_buffer_size)
        assert connection.transport.get_write_buffer_size() < 2 << 20
    await until(lambda: not door.server._state.tasks)


@pytest.mark.parametrize(
    ("request_", "statuses"),
    [
        (upgrade("/watch/x?before=fail"), [b"404"]),
        (upgrade("/frames", version=8), [b"400"]),
        (upgrade("/frames", b"a: b\r\n" * 300), [b"400", b"431"]),
    ],
    ids=["handler", "version", "headers"],
)
async def test_a_refusal_is_one_whole_response(door, request_, statuses):
    async with door.raw(request_) as reader:
        head, _, body = (await reader.read()).lower().partition(b"\r\n\r\n")
    assert head.split()[1] in statuses
    lengths = [line for line in head.splitlines() if line.startswith(b"content-length")]
    assert lengths == [b"content-length: %d" % len(body)]
