"""Test helpers: an in-process cluster, and a node whose clock can be advanced. Both are also pytest
fixtures.

The nodes are real: they sync to disk, elect leaders and use TCP. Only their sizes are small, so
that they start in a fraction of a second.
"""

import asyncio
import tempfile
import threading
from collections.abc import Coroutine
from contextlib import AsyncExitStack, ExitStack
from datetime import UTC, datetime
from pathlib import Path
from types import TracebackType
from typing import TypeVar

from cluster import Node
from cluster.config.node import NodeConfig
from cluster.engine.host.inline import was_busy
from cluster.errors import StartError
from cluster.held_ports import HOST as HOST
from cluster.held_ports import PORTS as PORTS
from cluster.held_ports import HeldPorts as HeldPorts
from cluster.held_ports import free_ports as free_ports
from cluster.primitives.runs.lanes import read_lane
from cluster.primitives.runs.record import Run, read_run
from cluster.primitives.runs.wait_timeouts import is_overdue
from cluster.state.store import ReadTransaction, Table
from cluster.storage.wal_config import WalConfig
from cluster.util.clock import SystemClock
from flo._util.system import allow_files, new_event_loop
from flo.argument_types import Duration
from flo.client import FloClient
from flo.functions._store.arguments import span_ms
from flo.functions.app import App
from flo.functions.worker import FunctionWorker
from flo.wire.messages.run import RunTouch
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import RunState

READY_TIMEOUT_S = 30.0
_NODES = 3
_PARTITIONS = 4
_WAL = WalConfig(segment_bytes=5 << 20)
_FOUNDING_TRIES = 5
_FILES = 1024
"""The usual limit on open files. The 256 of macOS would leave no room for connections."""
_LOOK_S = 0.002
_UNSERVED_LOOKS = 50
"""A run that stays ready for so many looks has no worker. Each look waits for a commit, so a slow
machine gives workers more time."""

_T = TypeVar("_T")


class EmbeddedCluster:
    """A three-node cluster for tests, on free ports and in a temporary directory.

    Use it as a context manager. The nodes share a background thread with its own event loop, so
    tests may use any event loop, or none. The methods block the calling thread, which can be any
    other.

    Example:
        from cluster.testing import EmbeddedCluster

        with EmbeddedCluster() as nodes:
            print(nodes.endpoints)
    """

    def __init__(self) -> None:
        self._directory = tempfile.TemporaryDirectory(prefix="flo-test-")
        self._ports = ExitStack()
        self._configs: dict[int, NodeConfig] = {}
        self._nodes: dict[int, Node] = {}
        self._loop: asyncio.AbstractEventLoop
        self._thread = threading.Thread(target=self._run, name="flo test cluster", daemon=True)
        self._opened = threading.Event()
        self._closing: asyncio.Event

    def __enter__(self) -> "EmbeddedCluster":
        allow_files(_FILES)
        self._thread.start()
        self._opened.wait()
        try:
            self._call(self._found())
            self.wait_ready()
        except BaseException:
            self._close()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._close()

    @property
    def endpoints(self) -> str:
        """The client addresses of all nodes, "host:port,host:port,host:port"."""
        return ",".join(str(config.client_address) for config in self._configs.values())

    def client(self, namespace: str = "default", *, timeout_ms: float = 5000) -> FloClient:
        """Returns an unconnected TCP client, for use with `async with`.

        Args:
            namespace: The client's namespace (default "default").
            timeout_ms: The client's default time limit in milliseconds (default 5,000).
        """
        return FloClient(self.endpoints, namespace=namespace, timeout_ms=timeout_ms)

    def add_node(self, zone: str = "") -> int:
        """Starts a new node that joins the cluster. It receives replicas in the background.

        Args:
            zone: The node's zone, such as a rack. Default: none.

        Returns:
            The new node's id.
        """
        return self._call(self._add_node(zone))

    def stop_node(self, node_id: int) -> None:
        """Stops a node cleanly; it keeps its data. Does nothing if it is stopped.

        Args:
            node_id: 1 to 3, or an id from `add_node`.

        Raises:
            ValueError: No node has this id.
        """
        self._check(node_id)
        self._call(self._stop_node(node_id))

    def start_node(self, node_id: int) -> None:
        """Starts a stopped node again; does nothing if it is running.

        Args:
            node_id: 1 to 3, or an id from `add_node`.

        Raises:
            ValueError: No node has this id.
        """
        self._check(node_id)
        self._call(self._start_node(node_id))

    def wait_ready(self, timeout_s: float = READY_TIMEOUT_S) -> None:
        """Waits until every running node can reach the leaders of all partitions.

        Clients wait for this themselves; use it in tests that inspect the nodes.

        Args:
            timeout_s: Maximum wait in seconds (default 30).

        Raises:
            TimeoutError: A node is not ready in time.
        """
        self._call(self._ready(timeout_s))

    # --- in the caller's thread ---

    def _call(self, work: Coroutine[None, None, _T]) -> _T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def _check(self, node_id: int) -> None:
        if node_id not in self._configs:
            raise ValueError(f"unknown node {node_id}: the nodes are {sorted(self._configs)}")

    def _close(self) -> None:
        self._loop.call_soon_threadsafe(self._closing.set)
        self._thread.join()
        self._ports.close()
        self._directory.cleanup()

    # --- in the nodes' thread ---

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(self._live())

    async def _live(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._closing = asyncio.Event()
        self._opened.set()
        await self._closing.wait()
        # One after the other, so that each can transfer its leaderships to the remaining ones.
        for node_id in list(self._nodes):
            await self._stop_node(node_id)

    async def _found(self) -> None:
        for tries_left in reversed(range(_FOUNDING_TRIES)):
            ports = self._ports.enter_context(HeldPorts(2 * _NODES)).numbers
            self._configs = _configs(Path(self._directory.name) / str(tries_left), ports)
            try:
                for node_id in self._configs:
                    await self._start_node(node_id)
            except StartError:
                # Another program may have taken a port.
                for node_id in list(self._nodes):
                    await self._stop_node(node_id)
                if not tries_left:
                    raise
            else:
                return

    async def _add_node(self, zone: str) -> int:
        ports = self._ports.enter_context(HeldPorts(2))
        config = NodeConfig(
            tempfile.mkdtemp(prefix="joined-", dir=self._directory.name),
            listen=f"{HOST}:{ports.numbers[0]}",
            peer_listen=f"{HOST}:{ports.numbers[1]}",
            join=[each.peer_listen for each in self._configs.values()],
            zone=zone,
            wal=_WAL,
        )
        node = Node(config)
        async with asyncio.timeout(READY_TIMEOUT_S):
            await node.start()
        self._configs[node.node_id], self._nodes[node.node_id] = config, node
        return node.node_id

    async def _start_node(self, node_id: int) -> None:
        if node_id not in self._nodes:
            node = Node(self._configs[node_id])
            await node.start()
            self._nodes[node_id] = node

    async def _stop_node(self, node_id: int) -> None:
        node = self._nodes.pop(node_id, None)
        if node is not None:
            await node.stop()

    async def _ready(self, timeout_s: float) -> None:
        await asyncio.gather(*(node.ready(timeout_s) for node in self._nodes.values()))


class MovedClock(SystemClock):
    """The clock of a `ClockedNode`: the real time, plus what a test has skipped."""

    def __init__(self, node: "ClockedNode") -> None:
        self._node = node
        self._ahead_ms = 0

    def wall_ms(self) -> int:
        """Returns the test clock's time in Unix milliseconds."""
        return super().wall_ms() + self._ahead_ms

    def now(self) -> datetime:
        """Returns the test clock's time in UTC, as `ctx.now()` sees it."""
        return datetime.fromtimestamp(self.wall_ms() / 1000, UTC)

    async def advance(self, duration: Duration, *, timeout: Duration = 30) -> None:
        """Advances the clock, stopping at each time at which a run is due.

        Before and after each move, it waits for the workers and the engine to become idle.

        Args:
            duration: Seconds, a `timedelta`, or text such as "3d".
            timeout: Maximum real time for each such wait, in seconds (default 30).

        Raises:
            TimeoutError: The workers or the engine are still busy after `timeout`.
        """
        left_ms, timeout_s = span_ms("duration", duration), span_ms("timeout", timeout) / 1000
        unserved: set[bytes] = set()
        while True:
            runs = await self._settle(unserved, timeout_s)
            if not left_ms:
                return
            due = [run.at_ms - self.wall_ms() for run in runs if run.at_ms]
            move_ms = max(0, min([left_ms, *due]))
            self._ahead_ms += move_ms
            left_ms -= move_ms

    async def jump(self, duration: Duration) -> None:
        """Advances the clock all at once, even while workers are executing steps.

        Args:
            duration: Seconds, a `timedelta`, or text such as "3d".
        """
        move_ms = span_ms("duration", duration)
        # After an earlier jump, a living worker must first renew its leases.
        while any(run.late for run in (await self._node._look())[0]):
            continue
        self._ahead_ms += move_ms
        await self._node._look()

    async def _settle(self, unserved: set[bytes], timeout_s: float) -> list[Run]:
        until, looks = self.monotonic() + timeout_s, 0
        while True:
            runs, is_behind = await self._node._look()
            ready = {run.id for run in runs if run.state == RunState.READY and not run.paused}
            held = [r for r in runs if r.state == RunState.HELD or (r.by_engine and r.id in ready)]
            unserved &= ready
            looks = 0 if held or is_behind else looks + 1
            if looks and (ready == unserved or looks > _UNSERVED_LOOKS):
                unserved |= ready
                return runs
            if not looks and self.monotonic() > until:
                names = [f"{run.function.decode()} {format_id(run.id)}" for run in held[:5]]
                raise TimeoutError(
                    f"workers are still busy after {timeout_s:g} s, with {names}: pass a longer "
                    "timeout, or use `jump`, which does not wait for them"
                )


class ClockedNode:
    """A single node for tests, with a temporary directory and a `clock` that can skip time.

    `async with` runs it in the test's event loop.

    Example:
        from cluster.testing import ClockedNode

        async with ClockedNode() as tested:
            await tested.client().kv.put("session", b"open", PutOptions(ttl_ms="1h"))
            await tested.clock.advance("2h")
            print(await tested.client().kv.get("session"))  # None
    """

    def __init__(self) -> None:
        self.clock = MovedClock(self)
        self._node: Node | None = None
        self._stack = AsyncExitStack()
        self._working: list[asyncio.Task[None]] = []
        self._announcing: list[asyncio.Task[None]] = []
        """The clock does not move before the triggers and schedules of `serve` are set."""

    @property
    def endpoint(self) -> str:
        """The node's "host:port" for other clients, whose workers see real time in `ctx.now()`."""
        return self._running.endpoint

    def client(self, namespace: str | None = None) -> FloClient:
        """Returns a connected client, whose workers use the test clock.

        Args:
            namespace: The client's namespace (default "default").
        """
        return self._running.client(namespace)

    def serve(self, app: App, *, concurrency: int = 10) -> FunctionWorker:
        """Starts and returns a worker in the default namespace. It stops with the node.

        Args:
            app: The app whose functions the worker executes.
            concurrency: Maximum concurrent runs (default 10).
        """
        worker = self.client().new_worker(app, concurrency=concurrency)
        self._working.append(asyncio.create_task(worker.start()))
        if any(each._on or each._schedule for each in app.functions.values()):
            self._announcing.append(asyncio.create_task(worker.announce()))
            self._working.append(self._announcing[-1])
        return worker

    async def __aenter__(self) -> "ClockedNode":
        allow_files(_FILES)
        async with AsyncExitStack() as stack:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="flo-test-"))
            client_port, peer_port = stack.enter_context(HeldPorts(2)).numbers
            config = NodeConfig(
                directory,
                node_id=1,
                listen=f"{HOST}:{client_port}",
                members=f"1={HOST}:{peer_port}",
                partition_count=_PARTITIONS,
                wal=_WAL,
            )
            self._node = await stack.enter_async_context(Node(config, clock=self.clock))
            await self._node.ready(READY_TIMEOUT_S)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        async with self._stack:
            for task in self._working:
                task.cancel()
            for outcome in await asyncio.gather(*self._working, return_exceptions=True):
                if isinstance(outcome, Exception):
                    raise outcome

    @property
    def _running(self) -> Node:
        if self._node is None:
            raise RuntimeError("the node is not started: use `async with`")
        return self._node

    async def _look(self) -> tuple[list[Run], bool]:
        """Brings the present time into each log. Returns the unfinished runs, and whether timers,
        posts or followers have work left."""
        await asyncio.sleep(_LOOK_S)
        await asyncio.gather(*self._announcing)
        gateway, partitions = self.client().runs._gateway, self._running._core.partitions
        now_ms = self.clock.wall_ms()
        await asyncio.gather(
            *(gateway.write(RunTouch(gateway.namespace, at, b"", ()), at) for at in partitions)
        )
        runs = [run for each in partitions.values() for run in each.read_applied(_unfinished) or ()]
        return runs, was_busy(self._running._core.engine) or any(
            each.replica.timers_due_ms <= now_ms or each.read_applied(_awaits_delivery)
            for each in partitions.values()
        )


def _unfinished(txn: ReadTransaction) -> list[Run]:
    """For a run that waits for its throttle, `at_ms` also covers the timer of its lane."""
    found = [read_run(txn, key) for key, _ in txn.scan(Table.RUNS, b"")]
    runs = [run for run in found if run is not None and not run.has_ended]
    for run in runs:
        if run.queue and (opens_ms := read_lane(txn, run.lane).at_ms):
            run.at_ms = min(opens_ms, run.at_ms or opens_ms)
    return runs


def _awaits_delivery(txn: ReadTransaction) -> bool:
    return any(txn.scan(Table.POSTS, b"")) or any(is_overdue(txn, run) for run in _unfinished(txn))


def _configs(directory: Path, ports: list[int]) -> dict[int, NodeConfig]:
    """Configurations of the nodes of a cluster, by node id."""
    ids = range(1, _NODES + 1)
    members = ",".join(f"{node_id}={HOST}:{ports[_NODES + node_id - 1]}" for node_id in ids)
    return {
        node_id: NodeConfig(
            directory / f"node-{node_id}",
            node_id=node_id,
            listen=f"{HOST}:{ports[node_id - 1]}",
            members=members,
            partition_count=_PARTITIONS,
            wal=_WAL,
        )
        for node_id in ids
    }
