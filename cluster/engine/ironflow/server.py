"""Serves the API on a listening socket that the node lends, in the running event loop.

It uses uvicorn's protocol without its `Server`, which takes the process's signals, wakes ten times
a second, and closes the socket.
"""

import asyncio
import resource
import socket
from collections.abc import Callable, Sequence
from email.utils import formatdate
from pathlib import Path
from typing import Any

from uvicorn.config import Config
from uvicorn.server import ServerState

from cluster.engine.auth import Authenticator
from cluster.engine.ironflow.http.app import Api
from cluster.engine.ironflow.http.bodies import BodyMemoryBudget
from cluster.engine.ironflow.http.connections import HEAD_S, IDLE_S, STALL_S, HttpConnection
from cluster.engine.ironflow.http.http_2 import ALPN, Http2Connection
from cluster.engine.ironflow.http.websocket import WebSocketConnection
from cluster.engine.ironflow.routes import ROUTES
from cluster.engine.ironflow.runs.feeds import TaskFeedRegistry
from cluster.util.outage import Outage
from flo.functions._store.gateway import Gateway

CONNECTIONS_MAX = 8_192
"""Or half of the files that the process may open. Further ones wait in the backlog."""
LOOK_S = 1.0
FINISH_S = 0.3
"""At a stop, calls get so long to finish, and the rest as long again to be cancelled."""
RELEASE_S = 0.6
"""Then the leases that no client has get so long to be released."""
_ACCEPTS_PER_TURN = 64
_FRAME_BYTES_MAX = 64 << 10
"""Of what a client sends on a WebSocket."""


async def serve(
    listener: socket.socket,
    gateway_of: Callable[[bytes], Gateway],
    authenticator: Authenticator,
    origins: Sequence[str],
    hosts: Sequence[str],
    *,
    folder: Path | None = None,
    memory_bytes: int,
    outage: Callable[[], Outage | None],
) -> None:
    """Runs until it is cancelled. The socket stays open."""
    budget = BodyMemoryBudget(memory_bytes)
    api = Api(ROUTES, gateway_of, authenticator, origins, hosts, folder=folder, budget=budget)
    await Server(api, listener, outage).run()


class _Config(Config):
    def configure_logging(self) -> None:
        """uvicorn would rename a log level of the program that embeds the node."""


class Server:
    def __init__(
        self, api: Api, listener: socket.socket, outage: Callable[[], Outage | None] = lambda: None
    ) -> None:
        self._outage = outage
        self._seen_at: dict[object, float] = {}
        """When a look first saw each connection."""
        self._api = api
        self._listener = listener
        self._loop = asyncio.get_running_loop()
        self._state = ServerState()
        self._config = _Config(
            api,
            http=HttpConnection,
            ws=WebSocketConnection,
            ws_max_size=_FRAME_BYTES_MAX,
            interface="asgi3",
            lifespan="off",
            log_config=None,
            proxy_headers=False,
            workers=1,
            timeout_keep_alive=IDLE_S,
        )
        self._config.load()
        if api.authenticator.tls is not None:
            api.authenticator.tls.set_alpn_protocols(ALPN)
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        self._most = min(CONNECTIONS_MAX, files // 2) if files > 0 else CONNECTIONS_MAX
        self._opening: set[asyncio.Task[Any]] = set()
        self._stalled: dict[object, tuple[int, int]] = {}
        """The unsent bytes of a connection, and for how many looks it has had as many or more."""

    async def run(self) -> None:
        try:
            while True:
                self._state.default_headers = [(b"date", formatdate(usegmt=True).encode())]
                self._loop.add_reader(self._listener.fileno(), self._accept)
                await asyncio.sleep(LOOK_S)
                self._look()
        finally:
            self._loop.remove_reader(self._listener.fileno())
            await self._stop()

    def _accept(self) -> None:
        for _ in range(_ACCEPTS_PER_TURN):
            if len(self._state.connections) + len(self._opening) >= self._most:
                break
            try:
                accepted, _address = self._listener.accept()
            except (BlockingIOError, ConnectionError):
                return
            except OSError:
                break
            task = self._loop.create_task(self._open(accepted))
            self._opening.add(task)
            task.add_done_callback(self._opening.discard)
        else:
            return
        self._loop.remove_reader(self._listener.fileno())  # Until the next look.

    async def _open(self, accepted: socket.socket) -> None:
        tls = self._api.authenticator.tls
        try:
            await self._loop.connect_accepted_socket(
                lambda: HttpConnection(self._config, self._state, self._http_2),
                accepted,
                ssl=tls,
                ssl_handshake_timeout=None if tls is None else HEAD_S,
            )
        except OSError:
            accepted.close()

    def _http_2(self) -> Http2Connection:
        return Http2Connection(self._api, self._state)

    def _look(self) -> None:
        self._api.review()
        self._evict()
        before, self._stalled = self._stalled, {}
        for connection in list(self._state.connections):
            if unsent := connection.transport.get_write_buffer_size():
                earlier, looks = before.get(connection, (0, 0))
                self._stalled[connection] = unsent, looks + 1 if unsent >= earlier else 0
                if looks >= STALL_S:
                    connection.transport.abort()
            if isinstance(connection, HttpConnection | Http2Connection | WebSocketConnection):
                connection.look()

    def _evict(self) -> None:
        """Disconnects the clients of an isolated node: a balancer moves only new connections."""
        now, outage = self._loop.time(), self._outage()
        connections = list(self._state.connections)
        self._seen_at = {each: self._seen_at.get(each, now) for each in connections}
        if outage is None:
            return
        clients: set[tuple[object, ...]] = set()
        for connection in connections:
            transport = connection.transport
            if outage.ends(self._seen_at[connection], now) and not transport.is_closing():
                clients.add(tuple(transport.get_extra_info("peername") or ())[:2])
                connection.shutdown()
        self._api.evict(clients)

    async def _stop(self) -> None:
        state = self._state
        self._api.part(TaskFeedRegistry).close()
        try:
            if self._opening:
                await asyncio.wait(self._opening, timeout=FINISH_S)
            for connection in list(state.connections):
                if not connection.transport.is_closing():
                    connection.shutdown()
            if state.tasks:
                await asyncio.wait(state.tasks, timeout=FINISH_S)
        finally:
            for handshake in self._opening:
                handshake.cancel()
            for connection in list(state.connections):
                connection.transport.abort()
        await asyncio.sleep(0)  # The connections learn of it, and cancel their calls.
        await _cancel(self._opening)
        await _cancel(state.tasks)
        await _cancel(self._api.tasks - self._api.finishing)
        if self._api.finishing:
            await asyncio.wait(self._api.finishing, timeout=RELEASE_S)
        await _cancel(self._api.tasks)


async def _cancel(tasks: set[asyncio.Task[Any]]) -> None:
    for task in tasks:
        if not task.cancelling():
            task.cancel()
    if tasks:
        await asyncio.wait(tasks, timeout=FINISH_S)
