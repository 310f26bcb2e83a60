"""Names with several addresses, one of which answers nothing."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from flo._util.happy_eyeballs import create_connection
from tests.support.systems import linux_only

NAME = "several.example"


@pytest.fixture
def deaf() -> Iterator[tuple[str, int]]:
    """An address whose queue of connections is full, so that the kernel drops further ones."""
    with ExitStack() as stack:
        server = stack.enter_context(socket.socket())
        server.bind(("127.0.0.1", 0))
        server.listen(0)
        for _ in range(4):
            waiting = stack.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(server.getsockname())
        yield server.getsockname()


def resolve(monkeypatch: pytest.MonkeyPatch, *addresses: tuple[str, int]) -> None:
    """Makes the running loop find these addresses for `NAME`."""
    loop = asyncio.get_running_loop()
    real = loop.getaddrinfo

    async def getaddrinfo(host: str, port: int, **more: Any) -> list[Any]:
        if host != NAME:
            return await real(host, port, **more)
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", address) for address in addresses]

    monkeypatch.setattr(loop, "getaddrinfo", getaddrinfo)


async def test_a_dead_address_does_not_hide_the_healthy_one(
    deaf: tuple[str, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    loop = asyncio.get_running_loop()
    server = await loop.create_server(asyncio.Protocol, "127.0.0.1", 0)
    healthy = server.sockets[0].getsockname()
    resolve(monkeypatch, deaf, healthy)
    async with asyncio.timeout(2.0):
        transport, _ = await create_connection(asyncio.Protocol, NAME, 1)
    assert transport.get_extra_info("peername") == healthy
    transport.abort()
    server.close()
    await server.wait_closed()


@linux_only
async def test_refusals_of_all_addresses_end_the_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve(monkeypatch, ("127.0.0.1", 1), ("127.0.0.2", 1))
    with pytest.raises(ConnectionRefusedError):
        await create_connection(asyncio.Protocol, NAME, 1)


async def test_an_attempt_can_be_cancelled(
    deaf: tuple[str, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    resolve(monkeypatch, deaf, deaf)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.3):
            await create_connection(asyncio.Protocol, NAME, 1)
