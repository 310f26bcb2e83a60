"""Listens for clients, and limits connections and unread responses."""

import asyncio
import os
import resource
import sys
import time
from functools import partial
from typing import TYPE_CHECKING

from cluster.gate.refusals import CONNECTIONS_FULL, STOPPING
from cluster.protocols.client_connection import ClientConnection
from cluster.protocols.flo_handler import FloHandler
from cluster.protocols.handshakes import HANDSHAKES_MAX, TlsHandshake, TlsHandshakePool
from cluster.protocols.plain_handler import PlaintextPortHandler
from cluster.protocols.request_scheduler import READ_BYTES, RequestScheduler
from cluster.protocols.shared_responses import SharedResponseRunner
from cluster.util.listening import BACKLOG, listen, outer_address, port_of, stop_listening

if TYPE_CHECKING:
    import socket
    import ssl
    from collections.abc import Callable

    from cluster.config.node import Limits
    from cluster.protocols.client_responses import ClientResponseQueue
    from cluster.protocols.connection import Connection, ConnectionInfo, ConnectionTakeoverProtocol
    from cluster.protocols.handler import (
        HandlerConnection,
        ProtocolHandler,
        SerialHandler,
    )
    from cluster.protocols.runner import RequestRunner
    from cluster.routing.isolation import Isolation
    from flo.wire.dialects import Dialect
    from flo.wire.status import Refusal

_LINGERING_MAX = 64
_FILES_KEPT = 128
"""File descriptors reserved for the node itself when all client connections are open."""


class Gateway:
    def __init__(
        self,
        router: "RequestRunner",
        limits: "Limits",
        loop: asyncio.AbstractEventLoop,
        *,
        new_handler: "Callable[[Limits], ProtocolHandler]" = FloHandler,
        serial_handlers: "dict[str, Callable[[HandlerConnection], SerialHandler]] | None" = None,
    ) -> None:
        """`serial_handlers`: further protocols, by their names in `protocols`."""
        self.serial_handlers = serial_handlers or {}
        self.successors: dict[str, ConnectionTakeoverProtocol] = {}
        """Protocols with connections of their own, also by their names."""
        self.router = router
        self.new_handler = new_handler
        self.limits = limits
        self.loop = loop
        self.scheduler = RequestScheduler(
            loop, bytes_max=limits.requests_bytes_max, stall_s=limits.connection_stall_s
        )
        self.unread = router.admission.unread
        self.read_buffer = memoryview(bytearray(READ_BYTES))
        self._connections: dict[Connection, tuple[int, int]] = {}
        """With their ids, and when they were accepted."""
        self._accepted = 0
        self.refused_connections = 0
        self._connections_max = limits.connections_max
        self._lingering: set[Connection] = set()
        self._to_flush: list[ClientResponseQueue] = []
        self._unsent: set[ClientResponseQueue] = set()
        """Clients that may have unread responses."""
        self._has_counted = False
        """`_unsent` was counted since the last flush."""
        self._servers: list[asyncio.Server] = []
        self._is_shared = False
        self._shared_from = 0
        self._dialects: dict[int, Dialect] = {}
        """By the ports that have one."""
        self.handshakes: TlsHandshakePool | None = None
        self.outer_address = ""
        """Where it listens beyond loopback; empty if it does not."""
        self._stopping = False
        self._all_gone = asyncio.Event()

    async def listen(self, host: str, port: int, tls: "ssl.SSLContext | None" = None) -> int:
        """Starts to accept clients and returns the port. Raises OSError if the address is taken."""
        files = _files_left()
        if tls is None:
            self._connections_max = min(self.limits.connections_max, files)
            return await self._listen(self._new_connection, host, port)
        handshakes = self.handshakes = TlsHandshakePool(
            tls,
            self.loop,
            self.scheduler,
            self.read_buffer,
            new_protocol=self._new_connection,
            most=max(1, min(HANDSHAKES_MAX, files // 4)),
        )
        self._connections_max = min(self.limits.connections_max, max(1, files - handshakes.most))
        return await self._listen(handshakes.accept, host, port)

    async def listen_shared(self, host: str, port: int) -> None:
        """After `listen`: the same at a port that other processes share, as all later ones."""
        self._is_shared, self._shared_from = True, len(self._servers)
        handshakes = self.handshakes
        if handshakes is None:
            await self._listen(self._new_connection, host, port)
        else:
            await self._listen(handshakes.accept, host, port)

    async def listen_for_owner(self, listener: "socket.socket") -> None:
        """Accepts clients with all permissions at a Unix socket that only the owner can reach."""
        self._connections_max = min(self._connections_max, _files_left())
        server = await self.loop.create_unix_server(
            self._new_owner_connection, sock=listener, backlog=BACKLOG
        )
        self._servers.append(server)

    async def leave_shared_ports(self) -> None:
        """The other processes get all further connections there."""
        if self._is_shared:
            for server in self._servers[self._shared_from :]:
                await stop_listening(server)

    async def listen_plain(self, host: str, port: int) -> int:
        """The same for a second address, without TLS and for Flo's own protocol alone."""
        return await self._listen(self._new_plain_connection, host, port)

    async def listen_dialect(
        self, host: str, port: int, dialect: "Dialect", *, is_plain: bool
    ) -> None:
        """After `listen`: an address like that one, or like that of `listen_plain`, at which
        clients of v1 speak a dialect."""
        self._dialects[port] = dialect
        connect = partial(self._new_dialect_connection, dialect, is_plain)
        if self.handshakes is None or is_plain:
            await self._listen(connect, host, port)
        else:
            await self._listen(partial(TlsHandshake, self.handshakes, connect), host, port)

    def dialect_of(self, transport: asyncio.BaseTransport) -> "Dialect | None":
        """That of the address to which a client has connected."""
        own: object = transport.get_extra_info("sockname")
        return self._dialects.get(own[1]) if isinstance(own, tuple) else None

    async def _listen(
        self, new_protocol: "Callable[[], asyncio.BaseProtocol]", host: str, port: int
    ) -> int:
        server = await listen(self.loop, new_protocol, host, port, is_shared=self._is_shared)
        self._servers.append(server)
        self.outer_address = outer_address(server) or self.outer_address
        return port_of(server)

    def _new_connection(self) -> ClientConnection:
        return ClientConnection(self)

    def _new_owner_connection(self) -> ClientConnection:
        return ClientConnection(self, caller=self.router.admission.gate.own_caller("flo"))

    def _new_plain_connection(self) -> ClientConnection:
        return ClientConnection(self, only=PlaintextPortHandler(self.new_handler(self.limits)))

    def _new_dialect_connection(self, dialect: "Dialect", is_plain: bool) -> ClientConnection:
        handler = FloHandler(self.limits, dialect=dialect.tcp)
        connection = ClientConnection(
            self, only=PlaintextPortHandler(handler) if is_plain else None, flo=handler
        )
        if dialect.shares_responses:
            connection.runner = SharedResponseRunner(self.router, self.loop, handler)
        return connection

    async def close(self) -> None:
        """Stops accepting, and closes every connection once its running requests are answered and
        read.

        Connections that take longer than `connection_close_s` are aborted, refused ones too.
        """
        self._stopping = True
        for server in self._servers:
            await stop_listening(server)
        if self.handshakes is not None:
            self.handshakes.close()
        for connection in list(self._connections):
            connection.close()
        try:
            async with asyncio.timeout(self.limits.connection_close_s):
                while self._connections or self._lingering:
                    self._all_gone.clear()
                    await self._all_gone.wait()
        except TimeoutError:
            for connection in [*self._connections, *self._lingering]:
                connection.abort()
        # What was aborted closes in the next iteration; `wait_closed` awaits that from Python 3.12.
        await asyncio.sleep(0)
        for server in self._servers:
            await server.wait_closed()

    @property
    def is_stopping(self) -> bool:
        return self._stopping

    @property
    def connection_count(self) -> int:
        return len(self._connections)

    def connections(self) -> "list[ConnectionInfo]":
        """All open connections, in no particular order."""
        return [
            connection.seen()._replace(id=number, connected_ms=at_ms)
            for connection, (number, at_ms) in self._connections.items()
        ]

    def end_connection(self, number: int) -> bool:
        """Disconnects a client; false if none has this id."""
        for connection, (each, _) in self._connections.items():
            if each == number:
                connection.abort()
                return True
        return False

    def evict(self, isolation: "Isolation", now: float) -> None:
        """See `Connection.evict`."""
        now_ms = time.time_ns() // 1_000_000
        for connection, (_, at_ms) in list(self._connections.items()):
            opened_at = now - (now_ms - at_ms) / 1000
            if isolation.ends(opened_at):
                connection.evict(partial(isolation.ends, opened_at))

    def admit(self, connection: "Connection") -> "Refusal | None":
        """Counts the connection, or returns why it is refused."""
        if connection in self._connections:
            return None
        if self._stopping:
            return STOPPING
        if len(self._connections) >= self._connections_max:
            self.refused_connections += 1
            return CONNECTIONS_FULL
        self._accepted += 1
        self._connections[connection] = (self._accepted, time.time_ns() // 1_000_000)
        return None

    def replace(self, former: "Connection", successor: "Connection") -> None:
        """Notes that another object handles an admitted connection from now on."""
        self._connections[successor] = self._connections.pop(former)

    def dismiss(self, connection: "Connection", answers: "ClientResponseQueue | None") -> None:
        """Forgets a closed connection."""
        if answers is not None:
            self._unsent.discard(answers)
        self._connections.pop(connection, None)
        self._lingering.discard(connection)
        if self._stopping and not self._connections:
            self._all_gone.set()

    def may_linger(self, connection: "Connection") -> bool:
        """Whether to wait until this refused client has read the reason."""
        if len(self._lingering) >= _LINGERING_MAX and connection not in self._lingering:
            return False
        self._lingering.add(connection)
        return True

    def has_capacity(self, nbytes: int) -> bool:
        """Whether a response of this size may be buffered until its client reads it."""
        if not self.unread.has(nbytes) and not self._has_counted:
            # Only counting shows what was sent since; once per flush, that is worth its time.
            self._has_counted = True
            self._unsent = {each for each in self._unsent if each.count()}
        return self.unread.has(nbytes)

    def flush_later(self, answers: "ClientResponseQueue") -> None:
        """Schedules a flush, so that all responses of one pass of the event loop share a write."""
        if not self._to_flush:
            self.loop.call_soon(self.flush)
        self._to_flush.append(answers)
        self._unsent.add(answers)

    def flush(self) -> None:
        """Writes the responses that are ready. A turn calls it, so that its responses wait for no
        poll."""
        self._has_counted = False
        to_flush, self._to_flush = self._to_flush, []
        for answers in to_flush:
            answers.flush()


def _files_left() -> int:
    """How many connections the process can open, with some files reserved for the node itself."""
    most, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if most == resource.RLIM_INFINITY:
        return sys.maxsize
    return max(1, most - len(os.listdir("/dev/fd")) - _FILES_KEPT)
