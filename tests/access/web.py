"""HTTP requests with keys, for the tests of the HTTP protocol handler and of WebSockets."""

import asyncio

import httpx

from tests.access.kit import PATIENCE_S


def http_client(nodes, node=1):
    base = f"http://{nodes.endpoint(node)}"
    return httpx.AsyncClient(base_url=base, timeout=PATIENCE_S, trust_env=False, verify=False)


def bearer(key):
    return {"Authorization": f"Bearer {key}"}


async def sent(nodes, *lines, node=1):
    """Reader and writer of a new connection that has sent a head with these lines."""
    reader, writer = await asyncio.open_connection(*nodes.endpoint(node).split(":"))
    writer.write("\r\n".join([*lines, "Host: localhost", "", ""]).encode())
    return reader, writer


async def rest_of(reader):
    """All that comes until the node ends the connection."""
    found = b""
    async with asyncio.timeout(PATIENCE_S):
        try:
            while part := await reader.read(1 << 16):
                found += part
        except ConnectionResetError:
            pass
    return found
