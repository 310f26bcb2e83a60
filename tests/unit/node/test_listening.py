"""A node that stops leaves no socket open, whichever iteration of the loop a connection is in."""

import asyncio
import os
import socket
import ssl
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress

import pytest

from cluster.config.node import Limits
from cluster.protocols.gateway import Gateway
from cluster.util.addresses import Address
from cluster.util.listening import listen, port_of, stop_listening
from tests.access.certificates import Authority
from tests.unit.node.gateway_kit import ScriptedRouter, get, served, until
from tests.unit.peers.kit import Recorder, network

HOST = "127.0.0.1"
OFFSETS = range(-6, 7)
"""Iterations from the beginning of a stop to a connection."""
LIMITS = Limits(connection_close_s=0.01)


def descriptors(port: int, end: Callable[[socket.socket], object]) -> list[int]:
    """The sockets of this process that have this address at that end."""
    found = []
    for name in os.listdir("/dev/fd"):
        with suppress(OSError):
            each = socket.socket(fileno=int(name))
            try:
                if end(each) == (HOST, port):
                    found.append(int(name))
            finally:
                each.detach()
    return found


def open_at(port: int) -> list[int]:
    """The listener, and what it has accepted."""
    return descriptors(port, socket.socket.getsockname)


async def iterations(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


async def left_by(close: Callable[[], Awaitable[None]], port: int, offset: int) -> list[int]:
    """What is open at the moment when `close` returns. The client stays, and says nothing."""

    async def stop() -> list[int]:
        await iterations(-offset)
        await close()
        return open_at(port)

    async def connect() -> None:
        await iterations(offset)
        if open_at(port):  # Else the port may be somebody else's by now.
            client.connect((HOST, port))

    with socket.socket() as client:
        left, _ = await asyncio.gather(stop(), connect())
    return left


def new_gateway() -> Gateway:
    return Gateway(ScriptedRouter(LIMITS), LIMITS, asyncio.get_running_loop())


@pytest.fixture(scope="module")
def tls(tmp_path_factory: pytest.TempPathFactory) -> ssl.SSLContext:
    files = Authority(tmp_path_factory.mktemp("tls")).server()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.certificate, files.key)
    return context


async def test_the_peer_port() -> None:
    for offset in OFFSETS:
        peers = network(1, Recorder(), {})
        await peers.start()
        assert not await left_by(peers.close, peers.listen_address.port, offset), offset


@pytest.mark.parametrize("secure", [False, True], ids=["plain", "tls"])
async def test_the_client_port(secure: bool, tls: ssl.SSLContext) -> None:
    for offset in OFFSETS:
        gateway = new_gateway()
        port = await gateway.listen(HOST, 0, tls if secure else None)
        assert not await left_by(gateway.close, port, offset), offset


async def test_the_plain_port_beside_one_with_tls(tls: ssl.SSLContext) -> None:
    for offset in OFFSETS:
        gateway = new_gateway()
        await gateway.listen(HOST, 0, tls)
        port = await gateway.listen_plain(HOST, 0)
        assert not await left_by(gateway.close, port, offset), offset


@pytest.mark.parametrize("host", [HOST, "localhost"])
async def test_a_dial(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def resolve(_host: str, port: int, **_: object) -> list[tuple[object, ...]]:
        """Without a thread, so that iterations decide."""
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (HOST, port))] * 2

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", resolve)
    dialed = 0
    with socket.create_server((HOST, 0)) as silent:
        port = silent.getsockname()[1]
        for count in range(20):
            peers = network(2, Recorder(), {1: Address(host, port)})
            await peers.start()
            await iterations(count)
            dialed += len(descriptors(port, socket.socket.getpeername))
            await peers.close()
            assert not descriptors(port, socket.socket.getpeername), count
            assert asyncio.all_tasks() == {asyncio.current_task()}, count
    assert dialed


async def test_a_client_whose_request_is_never_answered() -> None:
    async with served(LIMITS) as node:
        (await node.connect()).send(get(1))
        await node.waits_for(1)
        await node.gateway.close()
        assert not open_at(node.port)
        assert node.gateway.connection_count == 0


async def test_a_client_that_was_refused_and_stays() -> None:
    limits = Limits(connections_max=1, connection_close_s=0.2)
    async with served(limits) as node:
        with ExitStack() as clients:
            for _ in range(2):
                clients.enter_context(socket.socket()).connect((HOST, node.port))
            await until(lambda: node.gateway.refused_connections == 1)
            await node.gateway.close()
            assert not open_at(node.port)


async def test_a_stop_that_is_cancelled_frees_the_port() -> None:
    server = await listen(asyncio.get_running_loop(), asyncio.Protocol, HOST, 0)
    port = port_of(server)
    stopping = asyncio.create_task(stop_listening(server))
    await iterations(1)
    stopping.cancel()
    await asyncio.wait((stopping,))
    assert stopping.cancelled()
    assert not open_at(port)


async def test_a_burst_of_connections_waits_in_the_backlog() -> None:
    server = await listen(asyncio.get_running_loop(), asyncio.Protocol, HOST, 0)
    with ExitStack() as stack:
        stack.callback(server.close)
        # The loop does not run meanwhile, so none is accepted. macOS allows only 128.
        for _ in range(120):
            stack.enter_context(socket.create_connection((HOST, port_of(server)), timeout=10))
