"""Plain connections to a node: Flo's protocol without a client's retries, and RESP."""

import asyncio
from contextlib import asynccontextmanager, suppress

from cluster.primitives.redis.replies import bulks
from flo.wire.client import ClientConnection
from flo.wire.messages.access import Auth
from flo.wire.messages.core import Done
from flo.wire.resp import decode_reply
from flo.wire.status import Refusal, Status
from tests.access.kit import PATIENCE_S


@asynccontextmanager
async def _connected(endpoint):
    host, _, port = endpoint.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        yield reader, writer
    finally:
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()


async def _in_time(call):
    """Before Python 3.12, `wait_for` drops a cancellation that arrives together with the result."""
    async with asyncio.timeout(PATIENCE_S):
        return await call


async def _read(reader):
    data = await _in_time(reader.read(1 << 16))
    if not data:
        raise ConnectionResetError
    return data


class Wire:
    def __init__(self, reader, writer):
        self._reader, self._writer = reader, writer
        self._codec = ClientConnection()
        self._answers = {}

    def send(self, body, context=None, revision=1):
        number, frame = self._codec.request(body, context=context, revision=revision)
        self._writer.write(frame)
        return number

    async def answer(self, number):
        while number not in self._answers:
            self._answers.update(self._codec.receive(await _read(self._reader)))
        return self._answers.pop(number)

    async def ask(self, body, context=None, revision=1):
        return await self.answer(self.send(body, context, revision))

    async def do(self, body, context=None, revision=1):
        answer = await self.ask(body, context, revision)
        assert not isinstance(answer, Refusal), answer
        return answer


@asynccontextmanager
async def wire(endpoint, key=None):
    async with _connected(endpoint) as streams:
        made = Wire(*streams)
        if key is not None:
            assert await made.ask(Auth(key.encode())) == Done()
        yield made


def is_denied(answer):
    return isinstance(answer, Refusal) and answer.status is Status.UNAUTHORIZED


class Resp:
    def __init__(self, reader, writer):
        self._reader, self.writer = reader, writer

    async def __call__(self, *commands):
        """The replies to a pipeline; of an error its first word."""
        self.writer.write(b"".join(bulks(each.encode().split()) for each in commands))
        frames = [await _in_time(self._frame()) for _ in commands]
        replies = map(decode_reply, frames)
        return [each.message.split()[0] if hasattr(each, "message") else each for each in replies]

    async def rest(self):
        """All that comes until the node disconnects."""
        return await _in_time(self._reader.read())

    async def _frame(self):
        line = await self._reader.readuntil(b"\r\n")
        if line[:1] in b"$=" and int(line[1:]) >= 0:
            return line + await self._reader.readexactly(int(line[1:]) + 2)
        if line[:1] == b"%":
            return await self._items(2 * int(line[1:]))
        return await self._items(int(line[1:])) if line[:1] == b"*" else line

    async def _items(self, count):
        return b"*%d\r\n" % count + b"".join([await self._frame() for _ in range(count)])


@asynccontextmanager
async def resp(endpoint, key=None, database=None):
    async with _connected(endpoint) as streams:
        made = Resp(*streams)
        if key is not None:
            assert await made(f"AUTH {key}") == [b"OK"]
        if database is not None:
            assert await made(f"SELECT {database}") == [b"OK"]
        yield made
