"""The client: connections to a cluster, shared by all tasks of a program."""

import asyncio
import copy
import json
import logging
import os
import socket
from collections.abc import AsyncGenerator, Iterable, Mapping, Sequence
from math import inf
from time import perf_counter
from typing import TYPE_CHECKING, Any, cast, overload

from flo._export.exporter import export_objects
from flo._export.importer import import_objects
from flo._rpc.auth import checked_key, connector_of
from flo._rpc.caller import Caller, timeout_s
from flo._rpc.endpoints import asks_for_tls, parse_endpoint, parse_endpoints
from flo._rpc.environment import client_arguments
from flo._rpc.health import ClientHealth
from flo._rpc.identity import checked_identity
from flo._rpc.lifecycle import Link, LinkSettings
from flo._rpc.observer import ClientObserver
from flo._rpc.tls import context_of
from flo._rpc.transport import Connector
from flo._util.durations import amount_of, rounded
from flo._validation.checks import number_of, whole
from flo._validation.names import encode_namespace
from flo.actions import ActionOperations, WorkerOperations
from flo.argument_types import Duration
from flo.election import Election
from flo.exceptions import NotConnectedError, ProtocolError, ValidationError
from flo.export_types import ImportResult
from flo.functions._sourcing.subscription import Subscription
from flo.functions._store.arguments import span_ms
from flo.functions._store.event_records import new_event
from flo.functions._store.gateway import is_strict, result_codec, verify_input
from flo.functions.app import App, Function, In, Out
from flo.functions.endpoint import FunctionEndpoint
from flo.functions.entities import EntityOperations
from flo.functions.projections import ProjectionOperations
from flo.functions.run import Run
from flo.functions.run_types import Emitted
from flo.functions.runs import RunOperations
from flo.functions.schedules import ScheduleOperations
from flo.functions.secrets import SecretOperations
from flo.functions.worker import FunctionWorker
from flo.keys import KeyOperations
from flo.kv import KVOperations
from flo.lock import Lock, Terms
from flo.namespaces import NamespaceOperations
from flo.queue import QueueOperations
from flo.retry import DEFAULT_RETRY_POLICY, RetryPolicy
from flo.streams import StreamOperations
from flo.wire.messages.core import ClusterStatus, ClusterStatusRequest, Ping
from flo.wire.run_terms import DEFAULT_PRIORITY
from flo.worker import ActionWorker, QueueWorker, StreamWorker
from flo.worker_types import (
    WORKER_BLOCK_MS_DEFAULT,
    QueueMessageHandler,
    StreamRecordHandler,
)
from flo.workflows import WorkflowOperations

if TYPE_CHECKING:
    from ssl import SSLContext


IN_FLIGHT_MAX_DEFAULT = 10_000
_LOCK_TTL_S = (0.1, 86_400)

_logger = logging.getLogger("flo")


class FloClient:
    """A client of one cluster.

    One client serves a whole program: thousands of tasks may call it at once, over one connection
    per node. It finds the leaders, reconnects, and retries calls within their timeout; a retried
    write still runs exactly once.

    Example:
        async with FloClient("localhost:9000,localhost:9001") as client:
            await client.kv.put("greeting", b"hello")
    """

    def __init__(
        self,
        endpoint: str,
        *,
        key: str | None = None,
        tls: "bool | SSLContext" = False,
        namespace: str = "default",
        timeout_ms: Duration = 5000,
        debug: bool = False,
        retry: RetryPolicy = DEFAULT_RETRY_POLICY,
        in_flight_max: int = IN_FLIGHT_MAX_DEFAULT,
        connector: Connector | None = None,
        observer: ClientObserver | None = None,
        tracing: bool | None = None,
        cluster_identity: str | None = None,
    ) -> None:
        """Creates a client; `connect` opens the connections.

        endpoint: `host:port`, several with commas between; `flo://` may stand before, or `flos://`
            for TLS.
        key: the API key, as `flo key create` has printed it.
        tls: True trusts the system's authorities; an `ssl.SSLContext` can name others.
        namespace: where the keys are, unless an operation's options say otherwise.
        timeout_ms: how long a call may take with all its tries, unless it says otherwise; the time
            it is told to wait comes on top. At most a day: more counts as a day.
        debug: shows what the client logs about connections and retries.
        retry: how often calls are tried again, and with which backoff.
        in_flight_max: calls in flight at once; further ones wait, first come first served.
        connector: opens the connections, instead of TCP.
        observer: is called with an event for each call, retry and connection.
        tracing: whether calls make OpenTelemetry spans; None: if the program has set it up.
        cluster_identity: only nodes that tell this identity are used; None: that of most endpoints.

        Raises InvalidEndpointError, ValidationError.
        """
        _check_limits(in_flight_max, retry, timeout_ms)
        endpoints = parse_endpoints(endpoint)
        context = context_of(tls, is_asked_for=asks_for_tls(endpoint))
        is_remote = connector is None
        connector, stays = connector_of(connector, checked_key(key), context)
        # For a view, the client that it was made from, which alone holds the connections.
        self._origin = self
        self._settings = LinkSettings(
            endpoints=endpoints,
            timeout_ms=timeout_ms,
            retry=retry,
            in_flight_max=in_flight_max,
            connector=connector,
            observer=observer,
            tracing=tracing,
            stays=stays,
            cluster_identity=checked_identity(cluster_identity),
            recovers_takes=is_remote,
        )
        self._link: Link | None = None
        self._opening = asyncio.Lock()
        self._use_namespace(namespace)
        if debug:
            _show_log()

    @classmethod
    def from_env(cls, **options: Any) -> "FloClient":
        """Creates a client from the environment variables that the command line reads.

        These are FLO_HOST (by default localhost:9000), FLO_NAMESPACE, FLO_TIMEOUT_MS, FLO_KEY,
        FLO_KEY_FILE, FLO_CLUSTER_IDENTITY, FLO_TLS, FLO_TLS_CA, FLO_CLIENT_CERT and
        FLO_CLIENT_CERT_KEY. `options` are arguments of the constructor, and override them. The
        blocking client from this method connects at its first call, so a module can create it.

        Raises InvalidEndpointError, ValidationError.

        Example:
            print(FloClient.from_env(namespace="orders").namespace)  # orders
        """
        return cls(**cast(dict[str, Any], client_arguments(options)))

    def with_namespace(self, name: str) -> "FloClient":
        """Returns a view with another default namespace, which shares this client's connections.

        Creating one per request is cheap. Closing the view closes nothing; once this client is
        closed, calls through the view raise NotConnectedError.

        Example:
            orders = client.with_namespace("orders")
            await orders.kv.put("1", b"paid")
        """
        view = copy.copy(self)
        view._use_namespace(name)
        return view

    @property
    def namespace(self) -> str:
        """The namespace of operations whose options name none."""
        return self._namespace

    def get_namespace(self, override: str | None) -> str:
        """The namespace an operation uses whose options name `override`, or None.

        Example:
            print(client.get_namespace(None), client.get_namespace("orders"))  # default orders
        """
        return self._namespace if override is None else override

    @property
    def observer(self) -> ClientObserver | None:
        """The callback for events, as given to the constructor."""
        return self._settings.observer

    @property
    def is_connected(self) -> bool:
        """Whether at least one node is connected right now."""
        link = self._origin._link
        return link is not None and link.connected

    async def connect(self) -> "FloClient":
        """Connects to the cluster and fetches the partition table; returns the client.

        This needs one reachable node, and takes at most `timeout_ms`. Raises ConnectionFailedError,
        also if equally many endpoints belong to different clusters, or the node's refusal, such as
        UnauthorizedError.

        Example:
            client = await FloClient("localhost:9000").connect()
            await client.close()
        """
        if self._origin is not self:
            # A view opens no connections of its own; this raises if there are none to share.
            self._open_caller()
            return self
        await self._open(None)
        return self

    async def close(self) -> None:
        """Ends all connections. Calls in flight end with NotConnectedError. May be called twice.

        What `consume` loops and workers have taken and not begun goes back before.

        If the client's event loop has ended, or the process was forked, the connections cannot be
        closed here, and are only forgotten.

        Example:
            client = FloClient("localhost:9000")
            await client.connect()
            await client.close()
        """
        if self._origin is not self or self._link is None:
            return
        link = self._link
        if not link.gone:
            link.caller.home.check()
            if link.connected:
                await link.caller.kept.give_back()
        if self._link is link:
            self._drop_link()
            if not link.gone:
                await link.close()

    def interrupt(self) -> None:
        """Ends all connections at once, and every call in flight with UnexpectedEofError.

        The client stays open: the next call connects again. Does nothing when it is not open.

        Example:
            client.interrupt()
            await client.kv.get("greeting")  # connects again
        """
        link = self._origin._link
        if link is not None:
            link.interrupt()

    async def reconnect(self, *, timeout: Duration = 300.0) -> None:
        """Returns when a node is connected; opens a client that is not open.

        Calls do this on their own; use it to wait for the cluster. `timeout` is in seconds. Raises
        ConnectionFailedError.

        Example:
            await client.reconnect(timeout=60)
        """
        timeout_s = number_of("timeout", timeout, "s")
        if self._origin is not self:
            self._open_caller()
            await self._origin.reconnect(timeout=timeout_s)
        elif self._link is None:
            await self._open(timeout_s)
        else:
            await self._link.wait_connected(timeout_s)

    def health(self) -> ClientHealth:
        """Returns the state of the connections, without a request; any thread may call it.

        Example:
            for node in client.health().nodes:
                print(node.endpoint, node.connected, node.unanswered, node.last_error)
        """
        link = self._origin._link
        return ClientHealth((), 0, 0, 0, 0) if link is None else link.health()

    async def ping(self, node: str | None = None, *, timeout_ms: Duration | None = None) -> float:
        """Pings a node; returns the round trip time in milliseconds.

        `node` is its client address, "host:port"; None is any node. An answer means that the node
        runs, not that its partitions have leaders. Raises FloError.

        Example:
            print(f"answered in {await client.ping():.2f} ms")
        """
        link = self._open_link()
        # Not the loop's clock: uvloop's has a resolution of milliseconds, and stands still during a
        # pass.
        began_s = perf_counter()
        if node is None:
            await link.caller.call(Ping(), timeout_ms=timeout_ms)
            return (perf_counter() - began_s) * 1000
        endpoint = parse_endpoint(node)
        await link.caller.call_node(endpoint, Ping(), timeout_ms=timeout_ms)
        took_s = perf_counter() - began_s
        link.pool.note_round_trip(endpoint, took_s)
        return took_s * 1000

    async def cluster_status(
        self, node: str | None = None, *, timeout_ms: Duration | None = None
    ) -> dict[str, object]:
        """Returns the status document of one node: nodes, partitions, leaders, terms, indexes.

        `node` is the client address of the node to ask, "host:port"; any node when None.

        Example:
            status = await client.cluster_status()
            print(status["partition_count"], "partitions")  # 8 partitions
        """
        caller = self._open_caller()
        request = ClusterStatusRequest()
        if node is None:
            answer = await caller.call(request, timeout_ms=timeout_ms)
        else:
            answer = await caller.call_node(parse_endpoint(node), request, timeout_ms=timeout_ms)
        return _status_object(cast(ClusterStatus, answer).document)

    async def export(
        self,
        namespace: str | None = None,
        *,
        prefix: str | bytes = "",
        after: Mapping[str, object] | None = None,
    ) -> AsyncGenerator[dict[str, object], None]:
        """Yields all keys, queues, streams, functions and runs, one object after the other.

        Covers one namespace, or all with None; `prefix` filters by name. docs/reference/formats.md
        lists the objects, which are those of `flo export`. Their order is fixed, so an interrupted
        export continues `after` the last object received. Only a few pages are held in memory.
        Raises FloError.

        Example:
            async for found in client.export():
                if found["type"] == "key":
                    print(found["namespace"], found["key"])
        """
        async for found in export_objects(self._open_caller(), namespace, prefix, after):
            yield found

    async def import_objects(
        self, objects: Iterable[Mapping[str, object]], *, source: str, overwrite: bool = False
    ) -> ImportResult:
        """Imports exported objects, in their order; returns how many were written or left out.

        Existing objects stay, unless `overwrite` is set. `source` is a name for the data: repeat an
        interrupted import with the same one, and nothing is imported twice.
        docs/reference/limits/operations.md#import has the details. Raises FloError; earlier objects
        may have been written.

        Example:
            objects = [each async for each in client.export("default", prefix="greet")]
            result = await client.import_objects(objects, source="greetings")
            print(result.existing)  # 0
        """
        caller = self._open_caller()
        return await import_objects(caller, objects, source, overwrite=overwrite)

    @overload
    async def start(
        self,
        function: Function[In, Out],
        value: In | None = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
    ) -> Run[Out]: ...
    @overload
    async def start(
        self,
        function: str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
    ) -> Run[Any]: ...
    async def start(
        self,
        function: Function[Any, Any] | str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
    ) -> Run[Any]:
        """Starts a run of a function with `value` as its input; it waits for a worker if need be.

        key: the same key is the same run of this function, for as long as that is kept.
        delay: seconds, or text such as "10m", before a worker may take it.
        priority: 0 to 255; the highest is taken first.
        labels: only a worker with all of these gets the run.

        Raises ValidationError for an input that does not match the function's annotation, and
        NotFoundError for a name that is not defined.

        Example:
            run = await client.start(greet, "Ada", key="ada")
            print(await run.result())  # Hello, Ada
        """
        gateway = self.runs._gateway
        body = gateway.new_start(
            function, value, key=key, delay=delay, priority=priority, labels=labels
        )
        codec, strict = result_codec(function), is_strict(function)
        if strict:
            verify_input(function, value, body.input)
        started = await gateway.start(function, body)
        return Run(gateway, body.run, codec, existed=started.existed, is_strict=strict)

    @overload
    async def call(
        self,
        function: Function[In, Out],
        value: In | None = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
    ) -> Out: ...
    @overload
    async def call(
        self,
        function: str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
    ) -> Any: ...
    async def call(
        self,
        function: Function[Any, Any] | str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
    ) -> Any:
        """Starts a run and returns its result: `start`, then `Run.result`.

        Example:
            print(await client.call(greet, "Ada", timeout="1m"))  # Hello, Ada
        """
        if timeout is not None:
            span_ms("timeout", timeout)
        run = await self.start(
            function, value, key=key, delay=delay, priority=priority, labels=labels
        )
        return await run.result(timeout)

    async def emit(self, name: str, data: object = None, *, key: str | None = None) -> Emitted:
        """Stores an event. It starts the functions with `on=`, ends waits, and cancels runs.

        data: anything that can be an input, up to 512 KiB as JSON.
        key: for 24 hours, the same name and key are the same event, whatever the data.

        Raises ValidationError.

        Example:
            emitted = await client.emit("order.placed", {"id": 7}, key="order-7")
            print(emitted.id, emitted.runs)
        """
        gateway = self.runs._gateway
        return await gateway.events.emit(new_event(name, data, gateway.now_ms(), key))

    def subscribe(self, pattern: str, *, replay: int = 0, after: int | None = None) -> Subscription:
        """The events that match a pattern, in their order, from the start of the block on.

        pattern: a name in which `*` stands for one segment between dots, and a last `>` for the
            rest. The prefixes `entity:`, `topic:` and `system.` choose other topics than events.
        replay: begins with so many of the last events that match, up to 100,000.
        after: begins behind the event with this `sequence`; 0 is before the oldest.

        Raises ValidationError.

        Example:
            async with client.subscribe("order.*") as orders:
                await client.emit("order.placed", {"id": 7})
                async for event in orders:
                    print(event.name)  # order.placed
                    break
        """
        return Subscription(self.runs._gateway, pattern, replay, after)

    def new_worker(
        self,
        app: App,
        *,
        concurrency: int = 10,
        labels: Mapping[str, object] | None = None,
        worker_id: str | None = None,
    ) -> FunctionWorker:
        """A worker that serves the functions of an app.

        concurrency: how many runs it works on at once, 1 to 10,000. Sleeping runs do not count.
        labels: what it offers to runs that ask for labels.
        worker_id: its name in listings; by default the host's with a random end.

        Raises ValidationError.

        Example:
            worker = client.new_worker(app, concurrency=100)
            await worker.close()  # instead of: await worker.run()
        """
        return FunctionWorker(
            self.runs._gateway, app, concurrency=concurrency, labels=labels, worker_id=worker_id
        )

    def new_endpoint(
        self, app: App, *, url: str, signing_key: str | None = None, unsigned: bool = False
    ) -> FunctionEndpoint:
        """An ASGI application that serves the functions of an app in place of a worker.

        url: where the nodes reach it.
        signing_key: the value of the namespace's secret IRONFLOW_SIGNING_KEY, which signs calls.
        unsigned: serves calls without a signature, in place of `signing_key`.

        Raises ValidationError.

        Example:
            endpoint = client.new_endpoint(app, url="https://shop.example/flo", signing_key="key")
            # uvicorn shop:endpoint
        """
        return FunctionEndpoint(self, app, url, signing_key, unsigned)

    def new_action_worker(
        self,
        *,
        worker_id: str | None = None,
        concurrency: int = 10,
        action_timeout: Duration = 300.0,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        auto_touch: bool = False,
        labels: dict[str, Any] | None = None,
    ) -> ActionWorker:
        """A worker that runs actions; add their handlers with `@worker.action(name)`.

        worker_id: must differ from that of every other worker; by default the host's name with a
            random end.
        concurrency: how many handlers run at once, 1 to 10,000.
        action_timeout: seconds after which a handler is cancelled, and its run fails.
        block_ms: how long one request waits for a task; the worker asks again.
        auto_touch: whether the worker renews the leases of running handlers.
        labels: the worker also gets runs that ask for some of these.

        Raises ValidationError.

        Example:
            worker = client.new_action_worker(concurrency=4, labels={"gpu": True})
            await worker.close()  # instead of: await worker.run()
        """
        return ActionWorker(
            self,
            worker_id=worker_id,
            concurrency=concurrency,
            action_timeout=action_timeout,
            block_ms=block_ms,
            auto_touch=auto_touch,
            labels=labels,
        )

    def new_queue_worker(
        self,
        *,
        queue: str,
        handler: QueueMessageHandler,
        concurrency: int = 10,
        batch_size: int = 10,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        message_timeout: Duration = 300.0,
        return_on_disconnect: bool = False,
    ) -> QueueWorker:
        """A worker that handles the messages of a queue.

        handler: is awaited with a `QueueContext` for each message. When it returns, the message is
            acknowledged. When it raises, the message is redelivered after a backoff of 1 s, which
            doubles with each failure, up to 5 min (settings of the queue), and is a dead letter
            after five deliveries; after `NonRetryableError` at once.
        concurrency: how many messages are handled at once, 1 to 1,000.
        batch_size: how many are taken at a time at most, 1 to 100. It takes no more than it can
            begin within about half a second.
        block_ms: how long one request waits for messages; the worker asks again.
        message_timeout: seconds after which a handler is cancelled, which is a failure.
        return_on_disconnect: whether others get what it has as soon as its connection ends, so that
            a crash costs no time. Otherwise they get it when its leases end, within 30 s, and a cut
            in the network makes nobody repeat what it is doing.

        Raises ValidationError.

        Example:
            async def handle(ctx: QueueContext) -> None:
                print(ctx.json())

            worker = client.new_queue_worker(queue="mail", handler=handle)
            await worker.close()  # instead of: await worker.run()
        """
        return QueueWorker(
            self,
            handler,
            queue=queue,
            concurrency=concurrency,
            batch_size=batch_size,
            block_ms=block_ms,
            message_timeout=message_timeout,
            return_on_disconnect=return_on_disconnect,
        )

    def new_stream_worker(
        self,
        *,
        stream: str = "",
        streams: Sequence[str] = (),
        group: str,
        handler: StreamRecordHandler,
        consumer: str | None = None,
        worker_id: str | None = None,
        concurrency: int = 10,
        batch_size: int = 10,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        message_timeout: Duration = 300.0,
        redeliver_pending_on_reconnect: bool = True,
        claim_min_idle_ms: Duration = 0,
        return_on_disconnect: bool = False,
    ) -> StreamWorker:
        """A worker that handles the records of a stream, or of several, as a consumer of a group.

        streams: in place of `stream`, or more; `ctx.stream` says which one a record is of.
        handler: as for `new_queue_worker`, with a `StreamContext`; the limit is ten deliveries. In
            exclusive and key-shared groups, what must come later waits for what has failed.
        consumer, worker_id: its name in the group; by default the host's with a random end. One
            that begins again under its name also takes up what it had not acknowledged.
        concurrency, batch_size, block_ms, message_timeout, return_on_disconnect: as there;
            `batch_size` up to 1,000.
        redeliver_pending_on_reconnect: whether it takes up what was given to it, and got lost with
            a connection or an earlier run; else that comes back when its lease ends.
        claim_min_idle_ms: not 0: takes over what was delivered to others so long ago, even if they
            work on it. What workers had when they died comes back without it, within 30 s.

        Raises ValidationError.

        Example:
            async def handle(ctx: StreamContext) -> None:
                print(ctx.json())

            worker = client.new_stream_worker(stream="events", group="printers", handler=handle)
            await worker.close()  # instead of: await worker.run()
        """
        return StreamWorker(
            self,
            handler,
            stream=stream,
            streams=streams,
            group=group,
            consumer=consumer,
            worker_id=worker_id,
            concurrency=concurrency,
            batch_size=batch_size,
            block_ms=block_ms,
            message_timeout=message_timeout,
            redeliver_pending_on_reconnect=redeliver_pending_on_reconnect,
            claim_min_idle_ms=claim_min_idle_ms,
            return_on_disconnect=return_on_disconnect,
        )

    def lock(
        self,
        name: str,
        ttl: Duration = 30,
        *,
        wait: Duration | None = None,
        owner: str | None = None,
    ) -> Lock:
        """A lock that one holder at a time has, in the whole cluster.

        The block begins when the lock is taken. It is renewed meanwhile; if that fails, the body is
        ended, and LockLostError raised. docs/data/key-value.md#locks says what that promises.

        ttl: after what time the lock is free when its holder has died: seconds, or text as "30s";
            0.1 s to a day.
        wait: how long to wait for the lock before LockNotAcquiredError; 0: not at all, None: for
            ever.
        owner: what others are told of the holder; by default its host and process.

        Raises ValidationError.

        Example:
            async with client.lock("report", ttl="30s", wait="10s") as lock:
                await client.kv.put("report:by", str(lock.token).encode())
        """
        return Lock(self._open_caller, self.kv, f"lock:{name}", self._terms(ttl, wait, owner))

    def election(self, name: str, ttl: Duration = 15, *, candidate: str | None = None) -> Election:
        """An election: of all candidates with this name, one leads.

        ttl: after what time another one leads when the leader has died; as of `lock`.
        candidate: what others are told of this one, such as its address; by default its host and
            process.

        Raises ValidationError.

        Example:
            async with client.election("scheduler", candidate="10.0.0.5:8080") as term:
                print(await client.election("scheduler").leader())
        """
        lock = Lock(
            self._open_caller, self.kv, f"election:{name}", self._terms(ttl, None, candidate)
        )
        return Election(self._open_caller, self.kv, lock)

    async def __aenter__(self) -> "FloClient":
        return await self.connect()

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _open(self, wait_s: float | None) -> None:
        if self._link is not None and self._link.gone:
            self._drop_link()
        if self._link is not None:
            self._link.caller.home.check()
            return
        async with self._opening:
            # Another task may have opened it meanwhile.
            if self._link is None:
                link = Link(self._settings)
                await link.open(wait_s)
                self._link = link

    def _drop_link(self) -> None:
        self._link, self._opening = None, asyncio.Lock()

    def _open_link(self) -> Link:
        link = self._origin._link
        if link is None:
            if self._origin is not self:
                raise NotConnectedError("the client that this one is a view of is not connected")
            raise NotConnectedError("the client is not connected: use `async with`, or `connect()`")
        return link

    def _open_caller(self) -> Caller:
        return (self._origin._link or self._open_link()).caller

    def _use_namespace(self, name: str) -> None:
        """Creates the operations with a default namespace."""
        self._namespace = name
        namespace = encode_namespace(name)
        self.kv: KVOperations = KVOperations(self._open_caller, namespace)
        self.queue: QueueOperations = QueueOperations(self._open_caller, namespace)
        self.stream: StreamOperations = StreamOperations(self._open_caller, namespace)
        self.runs: RunOperations = RunOperations(self._open_caller, namespace)
        self.schedules: ScheduleOperations = ScheduleOperations(self._open_caller, namespace)
        self.secrets: SecretOperations = SecretOperations(self._open_caller, namespace)
        self.entities: EntityOperations = EntityOperations(self._open_caller, namespace)
        self.projections: ProjectionOperations = ProjectionOperations(self._open_caller, namespace)
        self.action: ActionOperations = ActionOperations(self._open_caller, namespace)
        self.worker: WorkerOperations = WorkerOperations(self._open_caller, namespace)
        self.workflow: WorkflowOperations = WorkflowOperations(self._open_caller, namespace)
        self.keys: KeyOperations = KeyOperations(self._open_caller)
        self.namespaces: NamespaceOperations = NamespaceOperations(self._open_caller)

    def _terms(self, ttl: Duration, wait: Duration | None, owner: str | None) -> Terms:
        ttl_s = amount_of(ttl, 1000)
        if ttl_s is None or not _LOCK_TTL_S[0] <= ttl_s <= _LOCK_TTL_S[1]:
            raise ValidationError(f"ttl of {ttl!r}: give 0.1 s to a day, as 30 or '30s'")
        wait_s = inf if wait is None else amount_of(wait, 1000)
        if wait_s is None or wait_s < 0:
            raise ValidationError(f"wait of {wait!r}: give seconds, or text such as '10s'")
        namespace = encode_namespace(self.namespace)
        owner = owner or f"{socket.gethostname()}:{os.getpid()}"
        return Terms(namespace, rounded(ttl_s * 1000), wait_s, owner)


def _check_limits(in_flight_max: int, retry: object, timeout_ms: Duration) -> None:
    whole("in_flight_max", in_flight_max)
    if in_flight_max < 1:
        raise ValidationError(f"in_flight_max of {in_flight_max}: at least 1 is needed")
    if not isinstance(retry, RetryPolicy):
        raise ValidationError(f"retry of {retry!r}: give a RetryPolicy")
    timeout_s(timeout_ms)


def _status_object(document: bytes) -> dict[str, object]:
    try:
        status: object = json.loads(document)
    except ValueError as error:
        raise ProtocolError(f"the cluster status is not JSON: {error}") from error
    if not isinstance(status, dict):
        raise ProtocolError("the cluster status is not a JSON object")
    return cast(dict[str, object], status)


def _show_log() -> None:
    """Shows the client's log in a program without logging configuration."""
    _logger.setLevel(logging.DEBUG)
    if not _logger.hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
        _logger.addHandler(handler)
