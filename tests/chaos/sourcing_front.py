"""A load balancer for bytes, since a streaming worker speaks HTTP/2."""

import asyncio
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass

from bench.chaos.proxy import ProxyLink

_CHUNK_BYTES = 1 << 16
_SAVE = b"/SaveProjectionState HTTP/1.1"
_BODY_S = 0.1
_LATE_S = 1.0
"""The SDK loads its state at once after a failed save, and asks for events 2 s later."""


@dataclass
class LateSaves:
    """Saves of projections that fail for their runner, and reach the node afterwards."""

    wanted: int = 0
    held: int = 0
    stored: int = 0


class Balancer(ProxyLink):
    """Passes each connection to the first of the ports that listens."""

    def __init__(self, ports: Sequence[int], late: LateSaves) -> None:
        super().__init__(ports[0])
        self._ports, self._late = ports, late

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            answers, node = await self._connect()
            with closing(node):
                back = asyncio.create_task(_pass_back(answers, writer))
                try:
                    save = await self._pass_on(reader, node)
                finally:
                    back.cancel()
                if save:
                    self._late.held += 1
                    try:
                        await asyncio.sleep(_BODY_S)
                        writer.transport.abort()
                        save += await reader.read()
                        await asyncio.sleep(_LATE_S)
                        node.write(save)
                        if b" 200 " in await answers.readline():
                            self._late.stored += 1
                    finally:
                        self._late.held -= 1

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        for port in self._ports:
            with suppress(ConnectionRefusedError):
                return await asyncio.open_connection("127.0.0.1", port)
        raise ConnectionRefusedError

    async def _pass_on(self, reader: asyncio.StreamReader, node: asyncio.StreamWriter) -> bytes:
        """Until the connection ends, or up to a save to delay, whose beginning it returns."""
        while data := await reader.read(_CHUNK_BYTES):
            if _SAVE in data and self._late.stored + self._late.held < self._late.wanted:
                break
            node.write(data)
            await node.drain()
        return data


async def _pass_back(answers: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await answers.read(_CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
    writer.close()
