"""Runs a node inside another Python program."""

import asyncio
from contextlib import AsyncExitStack
from enum import Enum
from typing import TYPE_CHECKING
from weakref import WeakSet

from cluster.errors import ConfigError, NodeFailedError, StartError
from cluster.gate import refusals
from flo._rpc.endpoints import Endpoint
from flo.client import FloClient
from flo.wire.messages.core import CallContext, KvScan, Page
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from types import TracebackType

    from cluster.config.node import NodeConfig
    from cluster.node import NodeCore
    from cluster.protocols.local_channel import LocalConnector
    from cluster.util.clock import Clock

_NAMESPACE = "default"
_EVERY_PARTITION = KvScan(b"", b"", limit=1, keys_only=True)
"""A scan that needs an answer from the leader of every partition."""
_READY_PAUSE_S = 0.02

_running: "WeakSet[Node]" = WeakSet()


class _LifecycleState(Enum):
    NEW = "is not started: use `async with`, or `await node.start()`"
    STARTING = "is still starting"
    RUNNING = "runs"
    STOPPING = "is stopping"
    STOPPED = "is stopped; create a new Node to start it again"


class Node:
    """A cluster node that runs in this process, with a client that needs no socket.

    Other programs and nodes reach it over TCP, like a `flo node`. Use it only from the event loop
    that started it, and do not block that loop: after half a second, the other nodes can elect new
    leaders. A Node can be started only once.

    For a cluster, give each node its own `node_id`, and the same `members` and `secret`. Several
    nodes can share a process.

    Example:
        config = cluster.NodeConfig("data", listen="127.0.0.1:9100")
        async with cluster.Node(config) as node:
            await node.client().kv.put("greeting", b"hello")
    """

    def __init__(
        self, config: "NodeConfig", *, clock: "Clock | None" = None, wait_s: float = 60.0
    ) -> None:
        """Creates a node. Nothing is opened before `start`.

        Args:
            config: The node's settings.
            clock: A replacement for the system clock, for tests.
            wait_s: Seconds that `start` waits for a data directory that a stopping process holds
                (default 60), as during a graceful reload. For ports it waits at most 3 s.

        Raises:
            ConfigError: `wait_s` is not a number from 0 up.
        """
        if type(wait_s) not in (int, float) or not wait_s >= 0:
            raise ConfigError(f"wait_s must be a number of seconds, not {wait_s!r}", "wait_s")
        self._wait_s = wait_s
        self._config = config
        self._clock = clock
        self._state = _LifecycleState.NEW
        self._core: NodeCore
        self._connector: LocalConnector
        self._client: FloClient
        self._endpoint: Endpoint | None = None
        self._loop: asyncio.AbstractEventLoop
        self._failure: NodeFailedError | None = None
        self._failed = asyncio.Event()
        self._closing: asyncio.Task[None] | None = None

    @property
    def config(self) -> "NodeConfig":
        """The configuration that the node was created with."""
        return self._config

    @property
    def node_id(self) -> int:
        """The node's id in its cluster; a node that joins knows it only after `start`."""
        return (self._config if self._endpoint is None else self._core.config).node_id

    @property
    def endpoint(self) -> str:
        """The address for clients in other programs, "host:port"; only available after `start`."""
        if self._endpoint is None:
            raise RuntimeError(f"the node {self._state.value}")
        return str(self._endpoint)

    async def start(self) -> None:
        """Opens the data directory and starts serving, without waiting for other nodes.

        Only a new node with `join` waits until its cluster accepts it. Limit that wait with
        `asyncio.timeout`. A directory or port that is in use is awaited for up to `wait_s`.

        Raises:
            StartError: The node cannot start. The message names the cause and a remedy.
            NodeRemovedError: The cluster has removed this node.
            RuntimeError: This Node was started before.

        Example:
            node = cluster.Node(cluster.NodeConfig("data", listen="127.0.0.1:9100"))
            await node.start()
            await node.stop()
        """
        if self._state is not _LifecycleState.NEW:
            raise RuntimeError(f"a Node can be started only once: this one {self._state.value}")
        self._state = _LifecycleState.STARTING
        self._loop = asyncio.get_running_loop()
        try:
            async with AsyncExitStack() as undo:
                await self._take_over()
                undo.push_async_callback(self._core.stop)
                await self._open_client()
                undo.push_async_callback(self._client.close)
                self._raise_failure()
                undo.pop_all()
        except BaseException:
            self._state = _LifecycleState.STOPPED
            raise
        self._state = _LifecycleState.RUNNING
        _running.add(self)

    async def stop(self) -> None:
        """Transfers leadership, lets running calls finish, and closes the client and the data
        directory.

        Calls that take longer than `Limits.connection_close_s` end with NotConnectedError. May be
        called twice; does nothing before `start`.

        Example:
            await node.stop()
        """
        if self._state is _LifecycleState.RUNNING:
            self._begin_to_close()
        if self._closing is not None:
            try:
                # Closing continues if the caller is cancelled: the directory must not stay open.
                await asyncio.shield(self._closing)
            finally:
                await self._client.close()

    async def ready(self, timeout_s: float = 30.0) -> None:
        """Waits until every partition has a leader that this node can reach.

        This is optional: client calls wait for a leader themselves.

        Args:
            timeout_s: Maximum wait in seconds (default 30).

        Raises:
            TimeoutError: The node is not ready in time. The message says what is missing.
            NodeFailedError: The node has failed.

        Example:
            await node.ready(timeout_s=60)
        """
        self._check_used_well()
        until = self._loop.time() + timeout_s
        while True:
            left_ms = max(1, int((until - self._loop.time()) * 1000))
            answer = await self._connector.ask(_EVERY_PARTITION, CallContext(deadline_ms=left_ms))
            if isinstance(answer, Page):
                return
            self._check_used_well()
            if self._loop.time() >= until:
                why = answer.message if isinstance(answer, Refusal) else "no answer"
                raise TimeoutError(f"the node is not ready after {timeout_s:g} s: {why}")
            await asyncio.sleep(_READY_PAUSE_S)

    async def wait_failed(self) -> None:
        """Waits until the node fails, for example because of a disk error. Never returns normally.

        A failed node closes itself, and its client's calls raise errors. No acknowledged write is
        lost.

        Raises:
            NodeFailedError: The node has failed.

        Example:
            async with asyncio.TaskGroup() as group:
                watch = group.create_task(node.wait_failed())
                await node.client().kv.put("greeting", b"hello")
                watch.cancel()
        """
        await self._failed.wait()
        self._raise_failure()

    def client(self, namespace: str | None = None) -> FloClient:
        """Returns a connected in-process client. This is cheap: all share one connection.

        It reaches the whole cluster, since the node forwards requests to the leaders. It is closed
        with the node; closing it earlier does nothing.

        Args:
            namespace: The client's namespace (default "default").

        Raises:
            NodeFailedError: The node has failed.
            RuntimeError: The node is not running, or runs in another event loop.

        Example:
            orders = node.client("orders")
            await orders.kv.put("1", b"paid")
        """
        self._check_used_well()
        return self._client.with_namespace(_NAMESPACE if namespace is None else namespace)

    async def __aenter__(self) -> "Node":
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: "TracebackType | None",
    ) -> None:
        await self.stop()

    # --- inside ---

    async def _take_over(self) -> None:
        # Import late, so that a program loads the server only when it runs one.
        from cluster.assembly.takeover import wait_for_dead_owner, wait_until_free
        from cluster.engine.host.inline import InProcessEngine
        from cluster.node import NodeCore

        until = self._loop.time() + self._wait_s
        while True:
            self._core = NodeCore(
                self._config, clock=self._clock, on_failure=self._fail, engine=InProcessEngine
            )
            try:
                await wait_for_dead_owner(self._config.data_dir)
                await self._core.join()
                await self._start_core()
            except StartError as error:
                if any(map(self._collides_with, list(_running))):
                    raise
                if not await wait_until_free(self._config, error, until - self._loop.time()):
                    raise
            else:
                return

    def _collides_with(self, other: "Node") -> bool:
        """A node of this process that is not stopping is a mistake, which no wait would end."""
        own, theirs = self._config, other._config
        return own.data_dir.resolve() == theirs.data_dir.resolve() or any(
            each.port and each in (theirs.listen, theirs.peer_listen)
            for each in (own.listen, own.peer_listen)
        )

    async def _start_core(self) -> None:
        starting = self._loop.create_task(self._core.start(), name="flo node start")
        try:
            await asyncio.shield(starting)
        except asyncio.CancelledError:
            # Let it start completely, then stop it: asyncio leaks a socket if `listen` is
            # cancelled.
            await asyncio.wait((starting,))
            if starting.exception() is None:
                await self._core.stop()
            raise

    async def _open_client(self) -> None:
        from cluster.protocols.local_channel import LocalConnector

        host, port = self._core.config.client_address
        endpoint = Endpoint(host, port or self._core.client_port)
        self._connector = LocalConnector(
            endpoint,
            self._core.router,
            self._config.limits,
            partition_count=self._core.config.partition_count,
        )
        self._core.before_restart = lambda: self._connector.abandon(refusals.RESTARTING)
        self._core.after_restart = lambda: self._connector.resume(self._core.router)
        self._client = FloClient(str(endpoint), connector=self._connector)
        await self._client.connect()
        if self._clock is not None:
            self._client._open_caller().wall_ms = self._clock.wall_ms
        self._endpoint = endpoint

    def _check_used_well(self) -> None:
        """Raises an error if the node has failed, is not running, or is used from another event
        loop."""
        self._raise_failure()
        if self._state is not _LifecycleState.RUNNING:
            raise RuntimeError(f"the node {self._state.value}")
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            loop = None
        if loop is not self._loop:
            raise RuntimeError("use the node from the event loop that it was started in")

    def _raise_failure(self) -> None:
        if self._failure is not None:
            raise type(self._failure)(str(self._failure)) from self._failure.__cause__

    def _fail(self, failure: NodeFailedError) -> None:
        self._failure = failure
        self._failed.set()
        if self._state is not _LifecycleState.STARTING:
            self._connector.abandon(refusals.failed(str(failure)))
        if self._state is _LifecycleState.RUNNING:
            self._begin_to_close()

    def _begin_to_close(self) -> None:
        self._state = _LifecycleState.STOPPING
        _running.discard(self)
        self._closing = self._loop.create_task(self._close(), name="flo node stop")

    async def _close(self) -> None:
        try:
            if self._failure is None:
                await self._core.hand_over()
                await self._core.end_waits()
                self._connector.refuse(refusals.STOPPING)
                await self._drain()
            # After a failure the client stays open until `stop`, as its errors then name the cause.
            if self._failure is None:
                await self._client.close()
            await self._core.stop()
        finally:
            self._state = _LifecycleState.STOPPED

    async def _drain(self) -> None:
        try:
            async with asyncio.timeout(self._config.limits.connection_close_s):
                await self._connector.drained()
        except TimeoutError:
            return
