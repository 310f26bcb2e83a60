"""A node with TLS, on either event loop."""

import asyncio
from contextlib import asynccontextmanager, suppress
from functools import wraps

import pytest
import uvloop

from cluster.testing import HOST, free_ports
from flo import FloClient
from tests.access.certificates import Authority, serial_of
from tests.access.kit import PATIENCE_S, running

LOOPS = {"asyncio": asyncio.new_event_loop, "uvloop": uvloop.new_event_loop}


def on_both_loops(test):
    """`flo node` runs on uvloop, an embedded node often on asyncio's own loop. The test must take
    `new_loop`."""

    @pytest.mark.parametrize("new_loop", LOOPS.values(), ids=LOOPS)
    @wraps(test)
    def run(**fixtures):
        with asyncio.Runner(loop_factory=fixtures["new_loop"]) as runner:
            runner.run(asyncio.wait_for(test(**fixtures), 3 * PATIENCE_S))

    return run


class Served:
    def __init__(self, nodes, authority, files):
        self.nodes, self.authority, self.files = nodes, authority, files
        self.core = nodes.nodes[1]._core
        self.gateway = self.core._gateway
        self.port = self.core.client_port
        self.context = authority.client_context()

    def client(self, context=None, **options):
        tls = context or self.context
        return FloClient(self.nodes.endpoint(), tls=tls, **options)

    def connect(self, context=None):
        return connected(self.port, ssl=context or self.context)

    async def serial(self, context=None):
        """Of the certificate that a new connection gets."""
        async with self.connect(context) as (_, writer):
            return serial_of(writer.get_extra_info("ssl_object"))


@asynccontextmanager
async def served(directory, *, client_ca=None, **settings):
    authority = Authority(directory / "tls")
    files = authority.server()
    async with running(directory, tls=files.config(client_ca), **settings) as nodes:
        yield Served(nodes, authority, files)


@asynccontextmanager
async def connected(port, **options):
    reader, writer = await asyncio.open_connection(HOST, port, **options)
    try:
        yield reader, writer
    finally:
        writer.transport.abort()
        with suppress(OSError):
            await writer.wait_closed()


async def answer_to(port, request, **options):
    """All that comes until the node closes the connection."""
    async with connected(port, **options) as (reader, writer):
        writer.write(request)
        return await reader.read()


def resp(*words):
    parts = [each if isinstance(each, bytes) else each.encode() for each in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(e), e) for e in parts)


def plain_address():
    return f"{HOST}:{free_ports(1)[0]}"
