"""Everything that a client has only while it is open: connections, background tasks, its
`RpcCaller`."""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass

from flo._rpc.call_events import CallReporter
from flo._rpc.caller import RpcCaller, timeout_s
from flo._rpc.connection import Connection
from flo._rpc.direct_calls import DirectCaller
from flo._rpc.discovery import NodeDiscovery
from flo._rpc.endpoints import Endpoint
from flo._rpc.failover import FailoverMonitor
from flo._rpc.health import ClientHealth
from flo._rpc.identity import ClusterPinningConnector
from flo._rpc.observer import ClientObserver, EventReporter
from flo._rpc.pool import NodeConnectionPool
from flo._rpc.router import Router
from flo._rpc.tracing import find_tracer
from flo._rpc.transport import Connector
from flo._util.tasks import TaskOwner
from flo.argument_types import Duration
from flo.exceptions import ConnectionFailedError, NotConnectedError, ProtocolError
from flo.retry import RetryPolicy
from flo.wire.messages.core import PartitionTable

ASK_NEXT_AFTER_S = 0.25
"""How long the first node has for the partition table until another one is asked too."""


@dataclass(frozen=True, slots=True)
class ClusterConnectionSettings:
    """Settings that stay the same when a client is closed and opened again."""

    endpoints: tuple[Endpoint, ...]
    timeout_ms: Duration
    retry: RetryPolicy
    in_flight_max: int
    connector: Connector
    observer: ClientObserver | None
    tracing: bool | None
    stays: bool = False
    """Whether it connects to the `endpoints` alone."""
    cluster_identity: str | None = None
    recovers_takes: bool = False
    has_direct_calls: bool = False


class ClusterConnection:
    """The connection to one cluster. Open and close it in the event loop that uses it."""

    def __init__(self, settings: ClusterConnectionSettings) -> None:
        self._settings = settings
        self._tasks = TaskOwner()
        reporter = EventReporter(settings.observer)
        tracer = find_tracer(settings.tracing)
        watched = settings.observer is not None or tracer is not None
        self._router = Router(self._forget_sessions)
        self._connector = ClusterPinningConnector(
            settings.connector,
            settings.endpoints,
            settings.cluster_identity,
            self._tasks,
            known=self._addresses,
            on_change=self._invalidate_sessions,
        )
        self.pool = NodeConnectionPool(
            settings.endpoints,
            self._connector,
            self._tasks,
            self._channels_changed,
            reporter=reporter,
            stays=settings.stays,
            unconfirmed=self._connector.unconfirmed,
        )
        self._router.attach(self.pool)
        self.caller = RpcCaller(
            self._router,
            reporter,
            timeout_ms=settings.timeout_ms,
            retry=settings.retry,
            in_flight_max=settings.in_flight_max,
            watch=CallReporter(reporter, tracer) if watched else None,
            spawn=self._spawn,
            recovers_takes=settings.recovers_takes,
        )
        self._direct = DirectCaller(self.caller, self._router, self._connector, self._tasks)
        if settings.has_direct_calls:
            self.caller.run_direct = self._direct.run

    @property
    def gone(self) -> bool:
        """Whether it can no longer be used or closed: its loop has ended, or this is a fork."""
        return self.caller.home.gone

    @property
    def connected(self) -> bool:
        """Whether any node is connected."""
        return self.pool.connected and not self.gone

    async def open(self, wait_s: float | None) -> None:
        """Connects and fetches the partition table. Without `wait_s`, it tries each endpoint once.

        Raises ConnectionFailedError, or the node's refusal; nothing is left open then.
        """
        await self._tasks.start()
        try:
            await self._open(wait_s)
        except BaseException:
            await self.close()
            raise

    async def close(self) -> None:
        """Closes all connections and tasks; running calls end with NotConnectedError."""
        self.caller.close()
        try:
            await self._tasks.close()
        finally:  # Also if this call is cancelled.
            self._connector.close_unconfirmed("the client is closed")
            await self.pool.close()

    def interrupt(self) -> None:
        """Closes all connections and ends running calls, but stays open."""
        self.caller.home.check()
        self.caller.interrupt()
        self._connector.close_unconfirmed("interrupted by the program")
        self.pool.interrupt()

    async def wait_connected(self, within_s: float) -> None:
        """Returns when a node is connected.

        Raises ConnectionFailedError after a timeout, and NotConnectedError if the client is closed.
        """
        self.caller.home.check()
        try:
            async with asyncio.timeout(within_s):
                await self.pool.wait_ready()
                # Interrupting or closing the client also wakes this task.
                while not self.pool.connected:
                    if not self._tasks.is_open:
                        raise NotConnectedError("the client was closed")
                    await self.pool.wait_ready()
        except TimeoutError:
            raise ConnectionFailedError(
                f"no node could be reached in {within_s:g} s: {self.pool.describe_failures()}. "
                "Check the addresses, and that the nodes are running"
            ) from None

    def health(self) -> ClientHealth:
        """The current state of connections and calls."""
        slots = self.caller.slots
        return ClientHealth(
            nodes=self.pool.health(self.caller.home.loop.time()),
            partitions=self._router.partition_count,
            leaders_known=self._router.leaders_known,
            calls_in_flight=self._settings.in_flight_max - slots.free + self._direct.in_flight,
            calls_waiting=slots.waiting,
            cluster_identity=self._connector.identity or None,
        )

    async def _open(self, wait_s: float | None) -> None:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s(self._settings.timeout_ms)
        if wait_s is None:
            await self.pool.connect_first(deadline - loop.time())
        else:
            await self.wait_connected(wait_s)
            deadline = loop.time() + timeout_s(self._settings.timeout_ms)
        table = await self._first_table(deadline)
        if await self._connector.settle((deadline - loop.time()) / 2):
            # The table may be that of another cluster.
            table = await self._first_table(deadline)
        self._router.learn(table)
        if not self._router.partition_count:
            raise ProtocolError(
                "the node reports no partitions: check that its cluster has been bootstrapped"
            )
        self.pool.start()
        failover = FailoverMonitor(self._router, self._tasks, self.caller.move_from)
        self._tasks.spawn(failover.watch(), "flo detours")
        discovery = NodeDiscovery(self._router, self.caller.move_blocked_from)
        self._tasks.spawn(discovery.watch(), "flo list of nodes")
        self._tasks.spawn(
            self._router.keep_fresh(self.caller.partition_table), "flo partition table"
        )

    async def _first_table(self, deadline: float) -> PartitionTable:
        """Asks one node after the other, with growing pauses, until one answers: a frozen node
        accepts connections too."""
        loop = asyncio.get_running_loop()
        asking: list[asyncio.Task[PartitionTable]] = []
        pause_s = ASK_NEXT_AFTER_S
        try:
            while True:
                left_ms = max(1.0, (deadline - loop.time()) * 1000)
                asking.append(asyncio.create_task(self.caller.partition_table(left_ms)))
                loop.call_soon(self._connector.begin_asking)
                done, _ = await asyncio.wait(
                    asking, timeout=pause_s, return_when=asyncio.FIRST_COMPLETED
                )
                if done:
                    return done.pop().result()
                pause_s *= 2
        finally:
            for each in asking:
                each.cancel()
            await asyncio.gather(*asking, return_exceptions=True)

    def _channels_changed(self) -> None:
        self._router.changed()
        for channel in self.pool.channels:
            if isinstance(channel, Connection):
                channel.on_release = self.caller.check_release

    def _spawn(self, work: Callable[[], Coroutine[None, None, None]]) -> None:
        if self._tasks.is_open:
            self._tasks.spawn(work(), "flo release")

    def _forget_sessions(self) -> None:
        self.caller.sessions.discard_all()

    def _invalidate_sessions(self) -> None:
        self.caller.sessions.invalidate_all()

    def _addresses(self) -> list[Endpoint]:
        return self.pool.addresses
