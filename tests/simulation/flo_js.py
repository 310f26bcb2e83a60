"""A model of the workers of flo-js 0.1.0-dev.4, at the real gateway of a simulated node."""

import asyncio
from contextlib import asynccontextmanager, suppress
from functools import partial

from flo import FloClient
from flo.wire.codec.payload import DecodedRequestPayload, join_payload
from flo.wire.fields import Reader, b16, u8, u16, u32, u64
from flo.wire.frames import HEADER_BYTES, RESPONSE_HEADER, request_frame
from flo.wire.messages.worker import DRAINING
from flo.wire.registry import OPS
from tests.client_port.kit import Reply
from tests.simulation.node import address_of
from tests.simulation.restart_run import RestartRun
from tests.simulation.sockets import connect

CODES = {op.name: op.code for op in OPS.values()}
BLOCK = {0x17: u32(30_000)}
MEMBER = b16(b"group") + b16(b"worker")


class Link(asyncio.BufferedProtocol):
    """The first frame that arrives ends all open calls, and any other is dropped."""

    def __init__(self):
        self.frames = 0
        self._buffer, self._open = bytearray(1 << 16), []

    def connection_made(self, transport):
        self._transport = transport

    def get_buffer(self, sizehint):
        return self._buffer

    def buffer_updated(self, nbytes):
        data = bytes(self._buffer[:nbytes])
        while data:
            end = HEADER_BYTES + RESPONSE_HEADER.unpack_from(data)[1]
            calls, self._open = self._open, []
            for call in calls:
                if not call.done():
                    call.set_result(Reply.of(data[:end]))
            data = data[end:]
            self.frames += 1

    async def call(self, name, key, value=b"", options=None):
        payload = join_payload(DecodedRequestPayload(b"default", key, value, options or {}))
        self._open.append(call := asyncio.get_running_loop().create_future())
        self._transport.write(request_frame(1, 1, CODES[name], payload))
        reply = await asyncio.wait_for(call, 5)
        if reply.status:
            raise OSError(reply.data)
        return reply.data


class Worker:
    def __init__(self, link, work_s, slots=10):
        self.link, self.slots, self.handled, self.is_stopped = link, slots, [], False
        self._work_s, self._busy = work_s, set()

    async def register(self):
        value = u8(self.KIND) + u32(self.slots) + u16(0) + bytes(2)
        await self.link.call("worker.register", b"worker", value)

    async def run(self, heartbeat_s):
        await self.register()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._beat(heartbeat_s))
            while not self.is_stopped:
                await self._until_free(0.1)
                try:
                    deliveries = await self.poll()
                except OSError:
                    await asyncio.sleep(1)
                    continue
                for payload, report in deliveries:
                    await self._until_free(0.05)
                    self._busy.add(task := group.create_task(self._handle(payload, report)))
                    task.add_done_callback(self._busy.discard)

    async def _until_free(self, pause_s):
        while len(self._busy) >= self.slots:  # noqa: ASYNC110  (as the SDK waits)
            await asyncio.sleep(pause_s)

    async def _handle(self, payload, report):
        self.handled.append(payload)
        await asyncio.sleep(self._work_s())
        with suppress(OSError):
            await self.link.call(*report)

    async def _beat(self, interval_s):
        while not self.is_stopped:
            await asyncio.sleep(interval_s)
            with suppress(OSError):
                state = await self.link.call("worker.heartbeat", b"worker", u32(0))
                self.is_stopped |= state[:1] == u8(DRAINING)


class ActionWorker(Worker):
    KIND = 0

    async def prepare(self):
        await self.link.call("action.register", b"job", u8(0) + u32(30_000) + u32(3) + bytes(6))

    @staticmethod
    async def feed(client, payload):
        await client.action.invoke("job", payload)

    async def poll(self):
        data = await self.link.call("action.await", b"worker", u32(1) + b16(b"job"), BLOCK)
        if len(data) == 1:
            raise OSError("not a task")
        if not data:
            return []
        reader = Reader(data)
        run, action, _, _ = reader.b16(), reader.b16(), reader.i64(), reader.u32()
        report = b16(action) + b16(run) + b16(b"success") + b16(b"{}")
        return [(reader.rest(), ("action.complete", b"worker", report))]


class StreamWorker(Worker):
    KIND = 1

    async def prepare(self):
        await self.link.call("stream.group_join", b"stream", MEMBER)

    @staticmethod
    async def feed(client, payload):
        await client.stream.append("stream", payload)

    async def poll(self):
        data = await self.link.call("stream.group_read", b"stream", MEMBER, {0x15: u32(10)} | BLOCK)
        found = []
        for record in Reply(1, 0, data).records if len(data) >= 4 else ():
            ids = u32(1) + u64(record.id.timestamp_ms) + u64(record.id.sequence)
            found.append((record.payload, ("stream.group_ack", b"stream", MEMBER + ids)))
        return found


class FloJsRun(RestartRun):
    def play(self, scenario, dialect):
        """Returns what `scenario(self, client, link)` does."""
        return self._simulate(self._play(scenario, dialect))

    def uniform(self, low, high):
        return self._rng.uniform(low, high)

    @asynccontextmanager
    async def frozen(self):
        """The nodes stand still, while the clients' time passes."""
        self._stepping.cancel()
        yield
        self._stepping = asyncio.create_task(self._step())

    async def _play(self, scenario, dialect):
        for node in self.world.nodes.values():
            self._start(node)
        self._stepping = asyncio.create_task(self._step())
        await asyncio.sleep(3)  # For leaders and the level.
        link, gateway = Link(), self._gateways[self.world.nodes[1]]
        connection = gateway._new_dialect_connection(dialect, False)
        connect(link, connection, partial(self.uniform, 0, 0.04))  # A busy client.
        async with FloClient(address_of(2), connector=self) as client, asyncio.timeout(60):
            return await scenario(self, client, link)
