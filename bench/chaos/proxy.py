"""A TCP link that can be slowed, or cut: in one direction or both, silently or with a refusal."""

import asyncio
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random

from cluster.util.listening import stop_listening

HOST = "127.0.0.1"
_CHUNK_BYTES = 1 << 16
_UNDER_WAY_BYTES_MAX = 1 << 18
"""Of one slow connection. Beyond it the sender has to wait, as for a full window of TCP."""


@dataclass(frozen=True)
class LinkDelay:
    """Bytes take `delay_s`, and up to `jitter_s` more. They keep their order."""

    delay_s: float
    jitter_s: float = 0.0
    bytes_per_s: float = float("inf")
    rng: Random = field(default_factory=Random, repr=False)


class LinkDirection:
    """One way of a link. Cut, it holds what is sent, as TCP does when its packets are lost."""

    def __init__(self) -> None:
        self.passed = 0
        self.held = 0
        """Bytes that were sent into a cut, once for each connection."""
        self.slowness: LinkDelay | None = None
        self.delayed = 0
        """Bytes that `slowness` has kept waiting."""
        self._free_at = 0.0
        self._open = asyncio.Event()
        self._open.set()

    def __str__(self) -> str:
        state = "open" if self._open.is_set() else "cut"
        return f"{state}, {self.passed} bytes passed, {self.held} held"

    def cut(self) -> None:
        self._open.clear()

    def heal(self) -> None:
        self._open.set()

    def has_held_more_than(self, count: int) -> bool:
        return self.held > count

    def due(self, count: int, now: float) -> float:
        """When so many bytes arrive that are sent now. All connections share the bandwidth."""
        slow = self.slowness
        if slow is None:
            return now
        self._free_at = max(now, self._free_at) + count / slow.bytes_per_s
        return self._free_at + slow.delay_s + slow.rng.uniform(0, slow.jitter_s)

    async def admit(self, count: int) -> None:
        """Returns when so many bytes may pass."""
        if not self._open.is_set():
            self.held += count
        while not self._open.is_set():
            await self._open.wait()
        self.passed += count


class ProxyLink:
    """Listens on a port of its own for connections to another one on this machine."""

    def __init__(
        self,
        target_port: int,
        forward: LinkDirection | None = None,
        backward: LinkDirection | None = None,
    ) -> None:
        """Links may share their directions."""
        self.port = 0
        self.forward = forward or LinkDirection()
        """From those who connect."""
        self.backward = backward or LinkDirection()
        self.refused = 0
        """Connections ended or rejected by `refuse`."""
        self._target_port = target_port
        self._refusing = False
        self._server: asyncio.Server | None = None
        self._connections: set[asyncio.Task[None]] = set()

    def __str__(self) -> str:
        return (
            f"{len(self._connections)} connections, forward {self.forward}, backward"
            f" {self.backward}, {self.refused} refused"
        )

    async def open(self, host: str = HOST, port: int = 0) -> None:
        """Begins to listen; `port` says where."""
        self._server = await asyncio.start_server(self._accepted, host, port)
        self.port = int(self._server.sockets[0].getsockname()[1])

    async def close(self) -> None:
        """Ends everything."""
        if self._server is None:
            return
        self._refusing = True
        await stop_listening(self._server)
        self._end_connections()
        while self._connections:
            await asyncio.wait(self._connections)
        await self._server.wait_closed()

    def refuse(self) -> None:
        """Ends the connections, and turns new ones away, until `accept`."""
        self._refusing = True
        self.refused += len(self._connections)
        self._end_connections()

    def lead_to(self, target_port: int) -> None:
        """Further connections go there, as behind a load balancer."""
        self._target_port = target_port

    def accept(self) -> None:
        self._refusing = False

    def _end_connections(self) -> None:
        for task in self._connections:
            task.cancel()

    async def _accepted(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # The task belongs to asyncio, which reports a cancelled one to nobody: this one is ours.
        task = asyncio.create_task(self._serve(reader, writer))
        self._connections.add(task)
        try:
            await asyncio.wait((task,))
        finally:
            self._connections.discard(task)
            writer.transport.abort()  # The task may have been cancelled before it began.
        if not task.cancelled():
            task.result()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        target: asyncio.StreamWriter | None = None
        try:
            if self._refusing:
                self.refused += 1
                return
            answers, target = await asyncio.open_connection(HOST, self._target_port)
            pumps = {
                asyncio.ensure_future(_pump(reader, target, self.forward)),
                asyncio.ensure_future(_pump(answers, writer, self.backward)),
            }
            try:
                await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
            finally:
                for pump in pumps:
                    pump.cancel()
                await asyncio.wait(pumps)
            # What was read is still to arrive: not so when this task is cancelled.
            await _close(writer, target)
        except OSError:
            return  # nobody listens there: the other side sees its connection end
        finally:
            for each in (writer, target):
                if each is not None:
                    each.transport.abort()


async def _close(*writers: asyncio.StreamWriter) -> None:
    for each in writers:
        each.close()
    for each in writers:
        with suppress(OSError):
            await each.wait_closed()


async def _pump(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, direction: LinkDirection
) -> None:
    """Until one side ends; what is held by a cut then is lost."""
    with suppress(OSError):
        while data := await reader.read(_CHUNK_BYTES):
            if direction.slowness is None:
                await _pass(data, writer, direction)
            else:
                await _pass_late(data, reader, writer, direction)
        # An end is news too: it does not pass a cut.
        await direction.admit(0)


async def _pass(data: bytes, writer: asyncio.StreamWriter, direction: LinkDirection) -> None:
    await direction.admit(len(data))
    writer.write(data)
    await writer.drain()


async def _pass_late(
    data: bytes,
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    direction: LinkDirection,
) -> None:
    """Until nothing is in transit. It reads on meanwhile, so that delays do not add up."""
    now = asyncio.get_running_loop().time
    under_way = deque([(direction.due(len(data), now()), data)])
    count = len(data)
    while under_way:
        due, first = under_way[0]
        if now() >= due or direction.slowness is None:
            under_way.popleft()
            count -= len(first)
            direction.delayed += len(first)
            await _pass(first, writer, direction)
        elif reader.at_eof() or count >= _UNDER_WAY_BYTES_MAX:
            await asyncio.sleep(due - now())
        else:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(due):
                    data = await reader.read(_CHUNK_BYTES)
                under_way.append((direction.due(len(data), now()), data))
                count += len(data)
