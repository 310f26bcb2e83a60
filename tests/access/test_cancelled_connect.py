"""A client may close at any moment of a connection's start."""

import asyncio
import ssl

import pytest

from flo._rpc.connection import Connection, TcpConnector
from flo._rpc.endpoints import Endpoint
from tests.access.certificates import Authority


async def test_a_cancel_at_the_end_of_the_tls_handshake_closes_the_socket(tmp_path, monkeypatch):
    """Without waiting for the node, since the event loop may end next."""
    authority, context = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.server()[:2])
    accepted, sockets, made = [], [], Connection.connection_made

    class Accepting(asyncio.Protocol):
        def connection_made(self, transport):
            accepted.append(transport)

    def connection_made(connection, transport):
        made(connection, transport)
        sockets.append(transport.get_extra_info("socket"))
        connecting.cancel()

    monkeypatch.setattr(Connection, "connection_made", connection_made)
    loop = asyncio.get_running_loop()
    async with await loop.create_server(Accepting, "127.0.0.1", 0, ssl=context) as server:
        endpoint = Endpoint("127.0.0.1", server.sockets[0].getsockname()[1])
        connector = TcpConnector(tls=authority.client_context())
        connecting = asyncio.create_task(connector.connect(endpoint, lambda _: None))
        with pytest.raises(asyncio.CancelledError):
            await connecting
        descriptors = [each.fileno() for each in sockets]
        for each in accepted:
            each.abort()
    assert descriptors == [-1]
