"""Both sides of a client's connection probe it while it is idle, for the load balancer between."""

import asyncio
import socket
from typing import cast

from flo._rpc.connection import TcpConnector
from flo._rpc.endpoints import Endpoint
from flo._util.keepalive import IDLE_S
from tests.unit.node.gateway_kit import served, until


def probes(transport: asyncio.BaseTransport) -> bool:
    connected = cast("socket.socket", transport.get_extra_info("socket"))
    idle = getattr(socket, "TCP_KEEPIDLE", None) or getattr(socket, "TCP_KEEPALIVE", None)
    is_on = connected.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) != 0
    return is_on and (
        idle is None or connected.getsockopt(socket.IPPROTO_TCP, cast("int", idle)) == IDLE_S
    )


async def test_client_and_node_probe_an_idle_connection() -> None:
    async with served() as node:
        endpoint = Endpoint("127.0.0.1", node.port)
        channel = await TcpConnector().connect(endpoint, lambda _: None)
        await until(lambda: node.gateway.connection_count == 1)
        (accepted,) = node.gateway._connections
        assert probes(accepted._transport)
        assert probes(cast("asyncio.Transport", getattr(channel, "_transport")))  # noqa: B009
        channel.close("done")
        await channel.wait_closed()
