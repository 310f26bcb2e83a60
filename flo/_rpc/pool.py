"""The connections of one client: at most one per node, opened on demand, closed when silent."""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

from flo._rpc.endpoints import Endpoint
from flo._rpc.health import NodeHealth
from flo._rpc.observer import Connected, ConnectFailed, Disconnected, EventReporter
from flo._rpc.pool_node import (
    PING,
    REFUSED_PAUSE_S,
    PoolNode,
    connection_error,
    expect_answer,
    health_of,
    refusal_among,
)
from flo._rpc.transport import Channel, Connector
from flo._util.tasks import TaskOwner
from flo.exceptions import ConnectionFailedError, NotConnectedError
from flo.retry import RetryPolicy
from flo.wire.messages.core import Ping, Pong

CONNECT_TIMEOUT_S = 2.0
# A node that owes answers but sends nothing for this long is disconnected: it may be frozen, or the
# network may drop packets. Longer than an election, during which a healthy node may hold requests.
SILENCE_MAX_S = 3.0
# After this time all nodes are asked for a sign of life: a network that forgets one connection
# often forgets all.
ASK_AFTER_S = 0.5
# After this time a second connection is tried, if the node was asked in vain. The calls move to it
# if the node answers there.
DOUBT_AFTER_S = 1.0
# How long a response on the first connection may come later than that on the second.
_LATER_S = 0.1
# How long no further one is tried after that, as many clients may wait for the same busy node.
_TRUST_S = 10.0
# How long closing a client may take because it gives back messages that no caller has got.
_FINISH_MAX_S = 1.0
_SILENCE_CHECK_S = 0.5
NOT_DIALLED = (
    "was not contacted: without TLS, the cluster's secret is sent to the configured endpoints only"
)
_ONLY_OWN_NODE = "was not contacted: the client of a directory uses only that directory's node"
_RECONNECT = RetryPolicy(initial_backoff_ms=20, max_backoff_ms=2_000)


class NodeConnectionPool:
    """Channels by address.

    The user's `endpoints` are kept forever; other addresses come from the partition table and the
    list of nodes, and are removed with them. `on_change` is called after each connect and
    disconnect. A pool that `stays` uses only the `endpoints`. `unconfirmed` has channels that the
    connector withholds, which only `open` returns.
    """

    def __init__(
        self,
        endpoints: Iterable[Endpoint],
        connector: Connector,
        tasks: TaskOwner,
        on_change: Callable[[], None],
        *,
        reporter: EventReporter,
        stays: bool = False,
        unconfirmed: Mapping[Endpoint, Channel] | None = None,
    ) -> None:
        self._unconfirmed = {} if unconfirmed is None else unconfirmed
        self.stays = stays
        self._reporter = reporter
        self._endpoints = tuple(endpoints)
        self._connector = connector
        self._tasks = tasks
        self._on_change = on_change
        self._nodes = {endpoint: PoolNode() for endpoint in self._endpoints}
        self._ready: list[Channel] = []
        self._any_ready = asyncio.Event()
        self._waiters = 0
        self._turn = 0
        self._closed = False
        self._has_asked = False
        self._connect_timeout_s = CONNECT_TIMEOUT_S

    @property
    def connected(self) -> bool:
        """Whether any node is connected."""
        return bool(self._ready)

    @property
    def channels(self) -> list[Channel]:
        return self._ready

    @property
    def addresses(self) -> list[Endpoint]:
        return list(self._nodes)

    @property
    def has_others(self) -> bool:
        """Whether more than one address is known."""
        return len(self._nodes) > 1

    def connect_all(self) -> None:
        """Begins to connect to each known address, unless that has just failed."""
        for endpoint in self._nodes:
            self.channel_to(endpoint)

    def start(self) -> None:
        """Starts to check for silent nodes."""
        self._tasks.spawn(self._watch(), "flo silence watch")

    async def connect_first(self, timeout_s: float) -> None:
        """Tries every endpoint once, with this timeout, and returns after the first connection.

        A node that cannot check the key yet is tried again. Raises ConnectionFailedError if none
        can be reached, and UnauthorizedError.
        """
        clock = asyncio.get_running_loop().time
        self._connect_timeout_s, deadline = timeout_s, clock() + timeout_s
        pending = {task for endpoint in self._endpoints if (task := self._start(endpoint))}
        wait_s: float | None = None
        while pending and not self._ready and wait_s != 0:
            _, pending = await asyncio.wait(pending, timeout=wait_s, return_when="FIRST_COMPLETED")
            busy = [endpoint for endpoint, node in self._nodes.items() if node.is_busy]
            pending |= {task for endpoint in busy if (task := self._start(endpoint))}
            wait_s = max(0.0, deadline - clock()) if busy else None
            if not self._ready and (refused := refusal_among(self._nodes, clock())):
                wait_s = refused.patience_s
                if not wait_s:
                    raise refused.error
        self._connect_timeout_s = CONNECT_TIMEOUT_S
        if not self._ready:
            raise connection_error(
                self._nodes.values(),
                f"no node could be reached: {self.describe_failures()}. Check the addresses, and "
                "that the nodes are running",
            )

    def set_known(self, addresses: Iterable[Endpoint]) -> None:
        """Sets the addresses that nodes have told, and removes old ones that the user did not
        give."""
        known = {*self._endpoints, *(() if self.stays else addresses)}
        for endpoint in known - self._nodes.keys():
            self._nodes[endpoint] = PoolNode()
        for endpoint in self._nodes.keys() - known:
            node = self._nodes[endpoint]
            if node.channel is None and node.connecting is None:
                del self._nodes[endpoint]

    def channel_to(self, endpoint: Endpoint) -> Channel | None:
        """The channel to a node. If there is none, returns None and connects, unless that has just
        failed."""
        node = self._nodes.get(endpoint)
        if node is None:
            return None
        channel = node.channel or self._by_other_name(endpoint)
        if channel is not None:
            return channel
        is_worth_it = node.refused_s is None or self.connected
        if is_worth_it and node.not_before_s <= asyncio.get_running_loop().time():
            self._start(endpoint)
        return None

    def any_channel(self, avoid: Channel | None = None) -> Channel | None:
        """Any channel, in turn, but not `avoid` if there is another."""
        ready = self._ready
        if not ready:
            return None
        self._turn += 1
        for shift in range(len(ready)):
            channel = ready[(self._turn + shift) % len(ready)]
            if channel is not avoid:
                return channel
        return avoid

    async def wait_ready(self) -> None:
        """Returns when a node is connected, or perhaps earlier; tries every known address until
        then. Raises UnauthorizedError."""
        now = asyncio.get_running_loop().time()
        for endpoint, node in self._nodes.items():
            if not node.refuses(now):
                self._start(endpoint)
        refused = None if self._any_ready.is_set() else refusal_among(self._nodes, now)
        if refused is not None and not refused.patience_s:
            raise refused.error
        self._waiters += 1
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(None if refused is None else refused.patience_s):
                    await self._any_ready.wait()
        finally:
            self._waiters -= 1

    async def open(self, endpoint: Endpoint) -> Channel:
        """Opens or returns the channel to exactly this address. Raises ConnectionFailedError."""
        known = self._by_other_name(endpoint)
        if known is not None:
            return known
        if self.stays and endpoint not in self._endpoints:
            why = NOT_DIALLED if self._endpoints[0].port else _ONLY_OWN_NODE
            raise ConnectionFailedError(f"{endpoint} {why}")
        node, clock = self._nodes.setdefault(endpoint, PoolNode()), asyncio.get_running_loop().time
        if node.channel is None and endpoint in self._unconfirmed:
            return self._unconfirmed[endpoint]
        if node.channel is None and not node.refuses(clock()):
            task = self._start(endpoint)
            if task is None:
                raise NotConnectedError("the client is closed")
            await asyncio.wait((task,))
        if refused := refusal_among({endpoint: node}, clock()):
            raise refused.error
        channel = node.channel or self._unconfirmed.get(endpoint)
        if channel is None:
            raise connection_error(
                [node],
                f"{endpoint} could not be reached: {node.error}. Check the address, and that the "
                "node is running",
            )
        return channel

    def describe_failures(self) -> str:
        """Lists every unconnected address with the reason, in one line."""
        return ", ".join(
            f"{endpoint} ({node.error})"
            for endpoint, node in self._nodes.items()
            if node.channel is None
        )

    def health(self, now: float) -> tuple[NodeHealth, ...]:
        """The state of the connection to each known node; `now` is loop time."""
        # Copy first: another thread may call this.
        nodes = list(self._nodes.items())
        peers = {channel.peer for channel in list(self._ready)}
        return tuple(
            health_of(endpoint, node, now)
            for endpoint, node in nodes
            # Skip addresses of nodes that are connected under another name.
            if node.channel is not None or endpoint not in peers
        )

    def note_round_trip(self, endpoint: Endpoint, seconds: float) -> None:
        """Records the round trip time of a ping."""
        channel = self._by_other_name(endpoint)
        node = self._nodes.get(endpoint if channel is None else channel.endpoint)
        if node is not None:
            node.round_trip_s = seconds

    def round_trip_s(self, channel: Channel) -> float:
        """That of the program's last ping, else the time that opening the channel took."""
        node = self._nodes.get(channel.endpoint)
        return 0.0 if node is None else node.round_trip_s or 0.0

    def _by_other_name(self, endpoint: Endpoint) -> Channel | None:
        """The channel whose peer has this address, whatever name it was opened with."""
        return next((each for each in self._ready if each.peer == endpoint), None)

    def interrupt(self) -> None:
        """Closes every channel now; they are reopened on demand."""
        for channel in list(self._ready):
            channel.close("interrupted by the program")
            self._lost(channel)
        self._wake_waiters()

    def _wake_waiters(self) -> None:
        """Lets all tasks that wait for a connection look once at what has happened."""
        if not self._ready and not self._closed:
            self._any_ready.set()
            self._any_ready.clear()

    async def close(self) -> None:
        """Closes every channel and waits until it has ended."""
        self._closed = True
        self._any_ready.set()
        channels = list(self._ready)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(_FINISH_MAX_S):
                    finishing = [channel.finish("the client is closed") for channel in channels]
                    await asyncio.gather(*finishing)
        finally:
            for channel in channels:
                channel.close("the client is closed")
        for channel in channels:
            await channel.wait_closed()

    def _start(self, endpoint: Endpoint) -> asyncio.Task[None] | None:
        node = self._nodes[endpoint]
        # While the client closes, its remaining tasks may still ask for a channel.
        if node.channel is None and node.connecting is None and self._tasks.is_open:
            work = self._connect(endpoint, node)
            node.connecting = self._tasks.spawn(work, f"flo connect {endpoint}")
        return node.connecting

    async def _connect(self, endpoint: Endpoint, node: PoolNode) -> None:
        """Tries until connected while a task waits for it, otherwise once."""
        loop = asyncio.get_running_loop()
        try:
            while True:
                await asyncio.sleep(max(0.0, node.not_before_s - loop.time()))
                if await self._try(endpoint, node):
                    return
                node.failures += 1
                is_refused = node.refused_s is not None
                pause_s = REFUSED_PAUSE_S if is_refused else _RECONNECT.pause_s(node.failures)
                node.not_before_s = loop.time() + pause_s
                self._reporter.report(
                    ConnectFailed(str(endpoint), node.error, node.failures, pause_s * 1000)
                )
                if is_refused:
                    self._wake_waiters()
                if is_refused or self._ready or not self._waiters:
                    return
        finally:
            node.connecting = None

    async def _try(self, endpoint: Endpoint, node: PoolNode) -> bool:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        timeout_s = self._connect_timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                channel = await self._connector.connect(endpoint, self._lost)
                if node.fell_silent:
                    await expect_answer(channel)
        except TimeoutError:
            missing = "answer" if node.fell_silent else "connection"
            node.note_error(OSError(f"no {missing} within {timeout_s:g} s"), loop.time())
        except OSError as error:
            node.note_error(error, loop.time())
        else:
            self._take(node, channel, loop.time() - began_s)
            return True
        return False

    def _take(self, node: PoolNode, channel: Channel, round_trip_s: float) -> None:
        """Uses a new channel from now on."""
        node.connected_at_s = asyncio.get_running_loop().time()
        node.round_trip_s = round_trip_s
        node.channel = channel
        node.failures = 0
        node.fell_silent, node.is_busy, node.refused_s = False, False, None
        self._ready.append(channel)
        self._any_ready.set()
        self._on_change()
        self._reporter.report(Connected(str(channel.endpoint), round_trip_s * 1000))

    def _lost(self, channel: Channel) -> None:
        if channel not in self._ready:
            return
        self._ready.remove(channel)
        node = self._nodes[channel.endpoint]
        node.channel = None
        node.error, node.error_type = channel.end_reason, OSError
        # Try another node first next time: this one may be frozen, and still accept connections.
        node.failures = 1
        node.not_before_s = asyncio.get_running_loop().time() + _RECONNECT.pause_s(1)
        if self._closed:
            return
        if not self._ready:
            self._any_ready.clear()
        self._on_change()
        self._reporter.report(
            Disconnected(str(channel.endpoint), channel.end_reason, channel.unanswered)
        )

    def drop_silent(self, now: float) -> None:
        """Closes channels that owe answers and were silent for too long; `now` is loop time.

        A healthy node may block a call for long, so it gets a ping first.
        """
        alarm = any(channel.overdue_s(now) > ASK_AFTER_S for channel in self._ready)
        were_asked, self._has_asked = self._has_asked, alarm
        for channel in list(self._ready):
            silence_s = channel.silence_s(now)
            if silence_s > SILENCE_MAX_S:
                self._nodes[channel.endpoint].fell_silent = True
                channel.close(f"the node did not respond for {SILENCE_MAX_S:g} s")
                continue
            if were_asked and channel.overdue_s(now) > DOUBT_AFTER_S and channel.answers_soon:
                self._doubt(channel)
            if alarm or silence_s > SILENCE_MAX_S / 2:
                channel.send(Ping(), PING)

    def _doubt(self, silent: Channel) -> None:
        node = self._nodes[silent.endpoint]
        is_trusted = asyncio.get_running_loop().time() < node.trusted_until_s
        if node.doubting is None and not is_trusted and self._tasks.is_open:
            work = self._try_second(node, silent)
            node.doubting = self._tasks.spawn(work, f"flo second connection {silent.endpoint}")

    async def _try_second(self, node: PoolNode, silent: Channel) -> None:
        """Replaces a silent channel if the node answers on a second one: the network has lost the
        first. A node that is only slow answers on both."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        second: Channel | None = None
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                second = await self._connector.connect(silent.endpoint, self._lost)
                answer = await second.send(Ping(), PING)
                round_trip_s = loop.time() - began_s
                await asyncio.sleep(_LATER_S)
            now = loop.time()
            is_lost = silent.overdue_s(now) > now - began_s
            if isinstance(answer, Pong) and is_lost and silent in self._ready:
                silent.close(
                    "the node stopped responding on this connection, but responds on a new one"
                )
                self._lost(silent)
                self._take(node, second, round_trip_s)
                second = None
        except (TimeoutError, OSError):
            # The node may be frozen, or gone: the next checks tell.
            return
        finally:
            node.doubting = None
            if silent in self._ready:
                node.trusted_until_s = loop.time() + _TRUST_S
            if second is not None:
                second.close("the connection is no longer needed")

    async def _watch(self) -> None:
        loop = asyncio.get_running_loop()
        was_late = False
        while True:
            due_s = loop.time() + _SILENCE_CHECK_S
            await asyncio.sleep(_SILENCE_CHECK_S)
            # After a pause of this program, answers may have arrived that are not read yet.
            was_late = not was_late and loop.time() > due_s + _SILENCE_CHECK_S
            if not was_late:
                self.drop_silent(loop.time())
