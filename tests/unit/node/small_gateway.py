"""A client connection to a small cluster, through the gateway and a protocol."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import TypeVar

from cluster.config.node import Limits
from cluster.protocols.flo_handler import FloHandler
from cluster.protocols.gateway import Gateway
from cluster.protocols.handler import ProtocolHandler
from tests.unit.node.small_cluster import SmallCluster

T = TypeVar("T")


class SmallClient:
    def __init__(
        self, cluster: SmallCluster, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._cluster = cluster
        self._reader = reader
        self.send = writer.write
        self.disconnect = writer.transport.abort

    async def read(self, read: Callable[[asyncio.StreamReader], Coroutine[None, None, T]]) -> T:
        """Runs the cluster until `read` has what it wants."""
        reading = asyncio.ensure_future(read(self._reader))
        while not reading.done():
            self._cluster.settle()
            for node in self._cluster.nodes.values():
                for partition in node.partitions.values():
                    assert partition.stop_reason is None, partition.stop_reason
            await asyncio.sleep(0)
        return reading.result()


@asynccontextmanager
async def small_client(
    cluster: SmallCluster,
    *,
    limits: Limits | None = None,
    new_handler: Callable[[Limits], ProtocolHandler] = FloHandler,
) -> AsyncGenerator[SmallClient]:
    loop = asyncio.get_running_loop()
    gateway = Gateway(cluster.nodes[1].router, limits or Limits(), loop, new_handler=new_handler)
    port = await gateway.listen("127.0.0.1", 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        yield SmallClient(cluster, reader, writer)
    finally:
        writer.close()
        await gateway.close()
