"""The direct sockets to one node. They last no longer than the client's main connection to it."""

import asyncio
from collections import deque
from contextlib import suppress
from time import monotonic
from weakref import WeakSet

from flo._rpc.auth import check_answer
from flo._rpc.connection import Connection
from flo._rpc.direct_socket import DirectSocket
from flo._rpc.pool import CONNECT_TIMEOUT_S, DOUBT_AFTER_S
from flo._rpc.pool_node import PING
from flo._rpc.transport import ChannelLost, Reply
from flo._util.tasks import TaskOwner
from flo.wire.messages.core import Ping
from flo.wire.messages.node import ClusterIdentity, ClusterIdentityRequest

SOCKETS_MAX = 8
"""Calls of further threads share the main connection, which writes them together."""
MISSES_MIN = 4
"""So many calls must have lacked a socket within IDLE_S before one is opened."""
IDLE_S = 10.0
"""A socket is closed after one to two such times without a call."""


class DirectPool:
    """Any thread may call `take` and `put_back`. The rest is for the event loop.

    There is no lock, which a signal handler or a finalizer that makes a call could wait for.
    """

    def __init__(self, channel: Connection, identity: str, tasks: TaskOwner) -> None:
        self.channel = channel
        self._idle: deque[DirectSocket] = deque()
        self._identity = identity
        self._tasks = tasks
        self._open: WeakSet[DirectSocket] = WeakSet()
        self._misses = 0
        self._may_open = True
        self._is_closed = False

    @property
    def busy(self) -> int:
        return max(0, len(self._open) - len(self._idle))

    def take(self) -> DirectSocket | None:
        try:
            return self._idle.pop()
        except IndexError:
            return None

    def put_back(self, direct: DirectSocket) -> None:
        if direct.is_reusable:
            self._idle.append(direct)
            if self._is_closed:
                self._close_idle()
        else:
            self._close(direct)

    def note_miss(self) -> None:
        self._misses += 1
        is_needed = self._misses >= MISSES_MIN and not self._idle
        if is_needed and self._may_open and len(self._open) < SOCKETS_MAX:
            self._misses, self._may_open = 0, False
            self._tasks.spawn(self._add(), f"flo direct socket {self.channel.endpoint}")

    async def run(self) -> None:
        """Closes unused sockets, and all when the main connection has ended."""
        try:
            while not await self._ends_within(IDLE_S):
                self._misses = 0
                self._close_idle(unused_s=IDLE_S)
        finally:
            self._is_closed = True
            self._close_idle()

    async def wait_lost(self, direct: DirectSocket) -> Reply:
        """Returns when a late response can no longer be expected.

        The pings on the main connection show a silent node to those who watch that connection.
        """
        while True:
            reads = direct.reads
            direct.ping()
            for _ in range(2):
                if isinstance(pong := await self.channel.send(Ping(), PING), ChannelLost):
                    return pong
                await self._ends_within(DOUBT_AFTER_S / 2)
            if direct.reads == reads:
                self._close_idle()  # A network that forgets one connection often forgets all.
                return direct.fail("the node responds only on another one")

    async def _add(self) -> None:
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                direct = await self._connect()
        except OSError:  # The main connection serves the calls, and reports lasting errors.
            self._close_idle()  # The node may need them for other clients.
            await self._ends_within(IDLE_S)
        else:
            self._open.add(direct)
            self.put_back(direct)
        self._may_open = True

    async def _connect(self) -> DirectSocket:
        channel = self.channel
        assert channel.dial is not None, "only a connection with `dial` has a pool"
        direct = DirectSocket(await channel.dial(), str(channel.endpoint))
        try:
            await direct.shake_hands()
            if channel.auth is not None:
                check_answer(await direct.ask(channel.auth))
            told = await direct.ask(ClusterIdentityRequest())
        except BaseException:
            direct.close()
            raise
        if not isinstance(told, ClusterIdentity) or told.identity != self._identity:
            direct.close()
            raise OSError("the node does not report the identity of the client's cluster")
        return direct

    async def _ends_within(self, seconds: float) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self.channel.wait_closed()
            return True
        return False

    def _close_idle(self, unused_s: float = 0.0) -> None:
        with suppress(IndexError):
            while self._idle[0].used_at <= monotonic() - unused_s:
                self._close(self._idle.popleft())

    def _close(self, direct: DirectSocket) -> None:
        self._open.discard(direct)
        direct.close()
