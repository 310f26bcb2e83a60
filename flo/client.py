"""The client: connections to a cluster, shared by all tasks of a program."""

import asyncio
import copy
import json
import logging
import os
import socket
from collections.abc import AsyncGenerator, Iterable, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from functools import partial
from math import inf
from os import PathLike
from time import perf_counter
from typing import TYPE_CHECKING, Any, cast, overload

from flo._embedded import django_tests
from flo._embedded.protocol import OpenerKind
from flo._export.exporter import export_objects
from flo._export.importer import import_objects
from flo._readiness import STATUS_TIMEOUT_MS, Readiness, check_readiness
from flo._rpc.auth import checked_key, connector_of
from flo._rpc.caller import RpcCaller, timeout_s
from flo._rpc.endpoints import asks_for_tls, parse_endpoint, parse_endpoints
from flo._rpc.environment import DIRECTORY_ARGUMENTS, client_arguments
from flo._rpc.health import ClientHealth
from flo._rpc.identity import checked_identity
from flo._rpc.lifecycle import ClusterConnection, ClusterConnectionSettings
from flo._rpc.observer import ClientObserver
from flo._rpc.tls import context_of
from flo._rpc.transport import Connector
from flo._util.durations import amount_of, rounded
from flo._util.system import IS_POSIX, NO_SERVER
from flo._validation.checks import number_of, whole
from flo._validation.names import encode_key, encode_namespace
from flo._worker.blocking_contexts import PlainQueueHandler, PlainStreamHandler
from flo.actions import ActionOperations, WorkerOperations
from flo.argument_types import Duration
from flo.election import Election
from flo.exceptions import (
    ConflictError,
    NotConnectedError,
    NotFoundError,
    ProtocolError,
    ValidationError,
)
from flo.export_types import ImportResult
from flo.functions._runtime.task.failure_handlers import start_handler
from flo.functions._sourcing.log import EventLogReader
from flo.functions._sourcing.publishing import publish
from flo.functions._sourcing.subscription import Subscription
from flo.functions._store.arguments import span_ms
from flo.functions._store.event_records import new_event
from flo.functions._store.gateway import is_strict, result_codec, verify_input
from flo.functions._store.topics import TOPICS, checked_message
from flo.functions._store.value_limits import within_small_limit
from flo.functions._store.values import UNKNOWN
from flo.functions.app import App, Function, In, Out
from flo.functions.endpoint import FunctionEndpoint
from flo.functions.entities import EntityOperations
from flo.functions.projections import ProjectionOperations
from flo.functions.run import Run, message_of
from flo.functions.run_types import Emitted
from flo.functions.runs import RunOperations
from flo.functions.schedules import ScheduleOperations
from flo.functions.secrets import SecretOperations
from flo.functions.subscription_groups import SubscriptionGroupOperations
from flo.functions.topic_types import Published, WebhookReply
from flo.functions.upcasters import Upcasters
from flo.functions.webhooks import Webhook
from flo.functions.worker import FunctionWorker
from flo.keys import KeyOperations
from flo.kv import KVOperations
from flo.lock import AcquireOptions, Lock
from flo.namespaces import NamespaceOperations
from flo.queue import QueueOperations
from flo.retry import DEFAULT_RETRY_POLICY, RetryPolicy
from flo.streams import StreamOperations
from flo.wire.messages.core import ClusterStatus, ClusterStatusRequest, Ping
from flo.wire.messages.run_messages import RunSendOrStart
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

    from flo._embedded.connector import DirectoryConnector

IN_FLIGHT_MAX_DEFAULT = 10_000
_LOCK_TTL_S = (0.1, 86_400)

_logger = logging.getLogger("flo")


class FloClient:
    """An asynchronous client of one Flo cluster.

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

        Args:
            endpoint: One or more `host:port`, separated by commas. The prefix `flo://` is optional,
                and `flos://` selects TLS.
            key: The API key that `flo key create` printed.
            tls: True uses TLS with the system's certificate authorities. Pass an `ssl.SSLContext`
                to trust others.
            namespace: The default namespace of all operations.
            timeout_ms: Default time limit of a call, including retries: milliseconds (default
                5,000), a `timedelta`, or text such as "2s". Capped at a day. A call's `wait_ms` or
                `block_ms` is added to it.
            debug: Print the client's log of connections and retries.
            retry: The attempt limit and backoff. Default: retry until the call times out.
            in_flight_max: Maximum concurrent calls (default 10,000). Further calls wait in order.
            connector: A custom transport that replaces TCP.
            observer: A callback that receives an event for each call, retry and connection.
            tracing: Whether calls create OpenTelemetry spans. Default: if the program has set up
                OpenTelemetry. True needs that library.
            cluster_identity: Use only nodes that report this identity. Default: the identity that
                most endpoints report.

        Raises:
            InvalidEndpointError: `endpoint` cannot be parsed.
            ValidationError: Another argument is invalid.
        """
        _check_limits(in_flight_max, retry, timeout_ms)
        endpoints = parse_endpoints(endpoint)
        context = context_of(tls, is_asked_for=asks_for_tls(endpoint))
        is_remote = connector is None
        connector, stays = connector_of(connector, checked_key(key), context)
        # For a view, the client that it was made from, which alone holds the connections.
        self._origin = self
        self._settings = ClusterConnectionSettings(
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
        self._link: ClusterConnection | None = None
        self._directory: DirectoryConnector | None = None
        self._opening = asyncio.Lock()
        self._use_namespace(namespace)
        if debug:
            _show_log()

    @classmethod
    def from_env(cls, **options: Any) -> "FloClient":
        """Creates a client from the environment variables that the command line reads.

        These are FLO_HOST (default localhost:9000), FLO_NAMESPACE, FLO_TIMEOUT_MS, FLO_KEY,
        FLO_KEY_FILE, FLO_CLUSTER_IDENTITY, FLO_TLS, FLO_TLS_CA, FLO_CLIENT_CERT and
        FLO_CLIENT_CERT_KEY. With FLO_EMBEDDED instead of FLO_HOST, it opens that directory. A
        blocking client created this way connects at its first call, so it can be created at import
        time. The variables are read once. FLO_SECRET_FILE is ignored, and FLO_CONFIG without
        FLO_HOST is refused.

        Args:
            options: Constructor arguments, which override the environment.

        Raises:
            InvalidEndpointError: The endpoint cannot be parsed.
            ValidationError: Another variable or argument is invalid.

        Example:
            print(FloClient.from_env(namespace="orders").namespace)  # orders
        """
        arguments = cast(dict[str, Any], client_arguments(options))
        if "directory" not in arguments:
            return cls(**arguments)
        directory = arguments.pop("directory")
        if is_replaced := "directory" not in options and django_tests.replaces_variable(directory):
            directory = django_tests.temporary_directory(directory)
            arguments.pop("cluster_identity", None)
        client = cls._of_directory(directory, {}, arguments, OpenerKind.ENVIRONMENT)
        if is_replaced and client._directory is not None:
            django_tests.at_exit(client._directory.close)
        return client

    @classmethod
    def open(cls, directory: str | PathLike[str], **options: Any) -> "FloClient":
        """Creates a client of the node in a data directory, which needs no running cluster.

        Any number of processes may open the same directory. They share one node in a separate
        process, which the first one starts, and which ends after the last one has closed it. The
        client has all permissions. The node starts when an asynchronous client connects, and at
        once for a blocking client. See docs/operate/embed.md.

        Args:
            directory: The data directory; created if missing.
            options: The constructor's arguments, except those for endpoints, keys and TLS, and
                settings of the node by their names in flo.toml. `listen` opens a port for clients;
                `cluster`, `id`, `join`, `peer_listen` and `secret_file` connect it to peers.
                Other tables are dicts, such as `limits={"value_bytes_max": "1500KiB"}`. `linger_s`
                is how many seconds the node stays after the last opener (default 5, or 60 with
                peers). `recovery_wait_s` is how long a member that starts without its data waits
                for it, before it continues with a warning (default 25). Without settings, the last
                ones apply, except a single node's ports and `linger_s`.

        Raises:
            ValidationError: An option is invalid, or conflicts with that of another opener.
            ConnectionFailedError: The node cannot start.

        Example:
            async with FloClient.open("data", linger_s=0) as embedded:
                await embedded.kv.put("greeting", b"hello")
        """
        given = {name: value for name, value in options.items() if value is not None}
        arguments = {name: given.pop(name) for name in DIRECTORY_ARGUMENTS if name in given}
        return cls._of_directory(directory, given, arguments, OpenerKind.PROGRAM)

    @classmethod
    def _of_directory(
        cls,
        directory: object,
        settings: Mapping[str, object],
        arguments: Mapping[str, Any],
        kind: OpenerKind,
    ) -> "FloClient":
        if not IS_POSIX:
            raise ValidationError(NO_SERVER)
        from flo._embedded.connector import DirectoryConnector

        connector = DirectoryConnector(directory, settings, kind)
        client = cls("localhost:1", connector=connector, **arguments)
        client._settings = replace(
            client._settings, endpoints=(connector.endpoint,), stays=True, recovers_takes=True
        )
        client._directory = connector
        return client

    def with_namespace(self, name: str) -> "FloClient":
        """Returns a view with another default namespace, which shares this client's connections.

        Creating one per request is cheap. Closing the view closes nothing; once this client is
        closed, calls through the view raise NotConnectedError.

        Args:
            name: The view's default namespace.

        Example:
            orders = client.with_namespace("orders")
            await orders.kv.put("1", b"paid")
        """
        view = copy.copy(self)
        view._use_namespace(name)
        return view

    @property
    def namespace(self) -> str:
        """The default namespace of this client's operations."""
        return self._namespace

    def get_namespace(self, override: str | None) -> str:
        """Returns the namespace that an operation would use.

        Args:
            override: The namespace in the operation's options, or None for the client's.

        Example:
            print(client.get_namespace(None), client.get_namespace("orders"))  # default orders
        """
        return self._namespace if override is None else override

    @property
    def observer(self) -> ClientObserver | None:
        """The `observer` callback that was passed to the constructor, or None."""
        return self._settings.observer

    @property
    def is_connected(self) -> bool:
        """Whether at least one node is connected right now."""
        link = self._origin._link
        return link is not None and link.connected

    async def connect(self) -> "FloClient":
        """Connects to the cluster and fetches the partition table.

        Needs one reachable node, and takes at most the client's `timeout_ms`.

        Returns:
            This client.

        Raises:
            ConnectionFailedError: No node is reachable, or the endpoints are split evenly between
                different clusters.
            ServerError: The node rejected the client, for example with UnauthorizedError.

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
        """Closes all connections. Calling it again does nothing.

        First, messages that `consume` loops and workers have fetched but not started are released.
        Calls in progress raise NotConnectedError. If the client's event loop has ended, or the
        process was forked, the connections are discarded without being closed.

        Example:
            client = FloClient("localhost:9000")
            await client.connect()
            await client.close()
        """
        if self._origin is not self:
            return
        link = self._link
        if link is not None and not link.gone:
            link.caller.home.check()
        try:
            if link is not None:
                await self._close_link(link)
        finally:
            opener = None if self._directory is None else self._directory.close()
        if opener:
            await opener.await_closed()

    def interrupt(self) -> None:
        """Drops all connections at once. Calls in progress raise UnexpectedEofError.

        The client stays open: the next call connects again. Does nothing when it is not open.

        Example:
            client.interrupt()
            await client.kv.get("greeting")  # connects again
        """
        link = self._origin._link
        if link is not None:
            link.interrupt()

    async def reconnect(self, *, timeout: Duration = 300.0) -> None:
        """Waits until a node is connected, opening the client if needed.

        Calls reconnect automatically; use this to wait for the cluster.

        Args:
            timeout: Maximum wait in seconds (default 300).

        Raises:
            ConnectionFailedError: No node was reached in time.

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
        """Checks that a node responds. Its partitions may still lack leaders.

        Args:
            node: The node's client address, "host:port". Default: any node.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            The round-trip time in milliseconds.

        Raises:
            FloError: The node is unreachable, or rejected the request.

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

        Args:
            node: The node's client address, "host:port". Default: any node.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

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

    async def readiness(self, *, local: bool = False, wait: Duration = 0) -> Readiness:
        """Tells whether every planned replica votes and has caught up, as `flo cluster wait` does.

        After replacing a node, stop no other one until this is true. A positive result for the
        cluster needs a new report from every node, which takes about 2 seconds.

        Args:
            local: Check only the node that responds, such as that of an opened directory. This
                suits a readiness probe: it takes one request of at most 2 s, and stays true while
                the node has its leaders, also if it receives further replicas.
            wait: Seconds to wait for a positive result (default 0).

        Returns:
            A `Readiness`, which is false and has `issues` if something is missing, or if no node
            responds.

        Example:
            print((await client.readiness(wait="1m")).ready)  # True
        """
        self._open_caller()
        wait_s = span_ms("wait", wait) / 1000
        read_status = partial(self.cluster_status, timeout_ms=STATUS_TIMEOUT_MS if local else None)
        return await check_readiness(read_status, local=local, wait_s=wait_s)

    async def export(
        self,
        namespace: str | None = None,
        *,
        prefix: str | bytes = "",
        after: Mapping[str, object] | None = None,
    ) -> AsyncGenerator[dict[str, object], None]:
        """Exports all keys, queues, streams, functions and runs, in a fixed order.

        Only a few pages are held in memory; many runs also take a temporary file. Unlike
        `flo export`, it omits the settings of namespaces and the limits of queues.

        Args:
            namespace: The namespace to export. Default: all namespaces.
            prefix: Export only names with this prefix.
            after: The last object received, to resume an interrupted export.

        Yields:
            The objects that `flo export` writes; see docs/reference/formats.md.

        Raises:
            FloError: A request failed.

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
        """Imports exported objects, in order.

        See docs/reference/limits/operations.md#import.

        Args:
            objects: Objects from `export`.
            source: A name for this data set. Repeat an interrupted import with the same name, and
                nothing is imported twice.
            overwrite: Replace existing objects. By default they are kept.

        Returns:
            The numbers of objects written and skipped.

        Raises:
            FloError: The import failed. Earlier objects may have been written.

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
        tags: Iterable[str] | None = None,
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
        tags: Iterable[str] | None = None,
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
        tags: Iterable[str] | None = None,
    ) -> Run[Any]:
        """Starts a run of a function. The run is queued until a worker is available.

        Args:
            function: The function, or its name.
            value: The run's input.
            key: An idempotency key. While this function's run with that key is retained, it is
                reused.
            delay: Time before the run may execute: seconds (default 0), or text such as "10m".
            priority: 0 to 255 (default 10). Higher priorities run first.
            labels: Only a worker with all of these labels receives the run.
            tags: Up to 16 strings, such as "tenant=acme", by which `runs.list` finds the run.

        Returns:
            A `Run` handle, without waiting for the result.

        Raises:
            ValidationError: An argument is invalid, or `value` does not match the function's
                annotation.
            NotFoundError: No function has this name.

        Example:
            run = await client.start(greet, "Ada", key="ada")
            print(await run.result())  # Hello, Ada
        """
        gateway = self.runs._gateway
        body = gateway.new_start(
            function, value, key=key, delay=delay, priority=priority, labels=labels, tags=tags
        )
        codec, strict = result_codec(function), is_strict(function)
        if strict:
            verify_input(function, value, body.input)
        started = await gateway.start(function, body)
        if body.headers:
            await gateway.warn_of_unindexed_tags(body)
        return Run(gateway, body.run, codec, existed=started.existed, is_strict=strict)

    async def send_or_start(
        self,
        function: Function[In, Out] | str,
        name: str,
        value: object = None,
        *,
        key: str,
        input: In | None = None,
        message_key: str | None = None,
        tags: Iterable[str] | None = None,
    ) -> Run[Out]:
        """Sends a message to the run with this key, and atomically starts it unless it is open.

        A run that has ended, or that completes without reading the message, starts again as with
        `ctx.continue_as_new(input)`. That replaces its steps and its result.

        Args:
            function: The function, or its name.
            name: The message name that the run passes to `ctx.receive`.
            value: The message's data.
            key: The run's key, as in `start`.
            input: The run's input, if it has to be started.
            message_key: An idempotency key for the message, as in `Run.send`.
            tags: The tags of a new run.

        Returns:
            The run. Its `existed` is False if this call has started it.

        Raises:
            ConflictError: The run has ended with an unfinished rollback or 1,000 unread messages.
            ServerError: The cluster is below level 21.

        Example:
            run = await client.send_or_start(greet, "question", "why", key="ada", input="Ada")
        """
        gateway, strict = self.runs._gateway, is_strict(function)
        encode_key(gateway.namespace, key)  # Refuses None, with which each call would start a run.
        start = gateway.new_start(function, input, key=key, tags=tags)
        sent = message_of(gateway, start.run, name, value)
        within_small_limit("the message with the input", sent.data + start.input)
        if strict:
            verify_input(function, input, start.input)
            UNKNOWN.verify(value, sent.data, f"the message {name!r}")
        once = b"" if message_key is None else encode_key(gateway.namespace, message_key)
        handler = f"{function}.on_failure" if isinstance(function, str) else function._on_failure
        body = RunSendOrStart(*start, sent.name, sent.data, once, handler is None)
        try:
            started = await gateway.send_or_start(function, body)
        except ConflictError:
            if handler is None:
                raise
            with suppress(NotFoundError):  # After the restart, no worker would see the failure.
                await start_handler(gateway, handler, start.run)
            started = await gateway.send_or_start(function, body._replace(restarts_failed=True))
        codec = result_codec(function)
        return Run(gateway, start.run, codec, existed=started.existed, is_strict=strict)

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
        tags: Iterable[str] | None = None,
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
        tags: Iterable[str] | None = None,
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
        tags: Iterable[str] | None = None,
        timeout: Duration | None = None,
    ) -> Any:
        """Starts a run and waits for its result: `start`, then `Run.result`.

        Args:
            function: The function, or its name.
            value: The run's input.
            key: An idempotency key. While this function's run with that key is retained, it is
                reused.
            delay: Time before the run may execute: seconds (default 0), or text such as "10m".
            priority: 0 to 255 (default 10). Higher priorities run first.
            labels: Only a worker with all of these labels receives the run.
            tags: Up to 16 strings, such as "tenant=acme", by which `runs.list` finds the run.
            timeout: Maximum wait for the result, in seconds. Default: no limit.

        Returns:
            The function's return value.

        Raises:
            ValidationError: An argument is invalid, or `value` does not match the function's
                annotation.
            NotFoundError: No function has this name.
            RunFailedError: The run failed, was cancelled or timed out.
            RequestTimeoutError: `timeout` elapsed. The run continues.

        Example:
            print(await client.call(greet, "Ada", timeout="1m"))  # Hello, Ada
        """
        if timeout is not None:
            span_ms("timeout", timeout)
        run = await self.start(
            function, value, key=key, delay=delay, priority=priority, labels=labels, tags=tags
        )
        return await run.result(timeout)

    async def emit(
        self,
        name: str,
        data: object = None,
        *,
        key: str | None = None,
        schema_version: int = 1,
        metadata: Mapping[str, Any] | None = None,
    ) -> Emitted:
        """Publishes an event, which starts, resumes or cancels the runs that listen for it.

        Args:
            name: The event's name, as functions list it in `on=`.
            data: Any value that can be a function's input, up to 512 KiB as JSON.
            key: An idempotency key. For 24 hours, an event with the same name and key is a
                duplicate, whatever its data.
            schema_version: The version of the data's schema, from 1 (default). See `Upcasters`.
            metadata: Additional data, such as a trace id; up to 8 KiB as JSON.

        Returns:
            An `Emitted` that identifies the stored event.

        Raises:
            ValidationError: An argument is invalid.

        Example:
            emitted = await client.emit("order.placed", {"id": 7}, key="order-7")
            print(emitted.id, emitted.runs)
        """
        gateway = self.runs._gateway
        event = new_event(
            name, data, gateway.now_ms(), key, schema_version=schema_version, metadata=metadata
        )
        return await gateway.events.emit(event)

    async def publish(
        self,
        topic: str,
        data: object = None,
        *,
        key: str | None = None,
        schema_version: int = 1,
        metadata: Mapping[str, Any] | None = None,
    ) -> Published:
        """Publishes a message for the subscribers of `topic:<topic>`. It starts no function.

        Args:
            topic: A dotted name of up to 240 bytes, without spaces or wildcards.
            data: Any value that can be a function's input, up to 512 KiB as JSON.
            key: An idempotency key without spaces. For 7 days, a message with the same topic and
                key is a duplicate, whatever its data.
            schema_version: The version of the data's schema, from 1 (default).
            metadata: Additional data, such as a trace id; up to 8 KiB as JSON.

        Returns:
            A `Published` that identifies the stored message.

        Raises:
            ValidationError: An argument is invalid.

        Example:
            published = await client.publish("prices.eur", {"rate": 1.1}, key="2026-05-01")
            print(published.id, published.sequence)
        """
        gateway = self.runs._gateway
        message = checked_message(topic, data, gateway.now_ms(), schema_version, metadata)
        await gateway.events.keep_topics()
        return await publish(EventLogReader(gateway, TOPICS), message, key)

    async def receive_webhook(
        self, webhook: Webhook, body: bytes, headers: Mapping[str, str]
    ) -> WebhookReply:
        """Verifies a provider's HTTP request, and emits it as an event unless it is a duplicate.

        Args:
            webhook: The source.
            body: The request's body, exactly as received.
            headers: The request's headers.

        Returns:
            The response for the provider, also if its request is refused.

        Raises:
            FloError: The cluster did not confirm the event. Let the request fail, so that the
                provider repeats it.

        Example:
            stripe = Webhook("stripe", secret="whsec_example")
            body = b'{"id": "evt_1", "type": "invoice.paid"}'
            print((await client.receive_webhook(stripe, body, stripe.sign(body))).status)  # 200
        """
        given: object = webhook
        if not isinstance(given, Webhook):
            raise ValidationError(f"expected a flo.Webhook, not {type(given).__name__}")
        return await webhook._receive(self.runs._gateway, body, headers)

    def subscribe(
        self,
        pattern: str,
        *,
        replay: int = 0,
        after: int | None = None,
        filter: str = "",
        group: str | None = None,
        upcasters: Upcasters | None = None,
    ) -> Subscription:
        """Subscribes to the events whose names match a pattern.

        Args:
            pattern: A dotted name, in which `*` matches one segment and a final `>` matches the
                rest. The prefixes `entity:`, `topic:` and `system.` select topics other than
                events.
            replay: First deliver this many of the latest matching events, 0 (default) to 100,000.
            after: Start after the event with this `sequence`; 0 starts with the oldest.
            filter: Deliver only the events for which this CEL expression holds, such as
                "data.total > 100"; it needs the extra `cel`. The short form "status:failed"
                compares one field of the data.
            group: Share the events with the other members of this group, and `ack` each one. The
                first member creates the group with its pattern, filter and `replay`.
            upcasters: Convert each event to its latest version. If that fails, the read raises
                `UpcastError`, and the event remains the next one; a group redelivers it.

        Returns:
            A `Subscription` context manager. It yields events in order, by default those published
            after its block is entered.

        Raises:
            ValidationError: An argument is invalid.

        Example:
            async with client.subscribe("order.*") as orders:
                await client.emit("order.placed", {"id": 7})
                async for event in orders:
                    print(event.name)  # order.placed
                    break
        """
        gateway = self.runs._gateway
        return Subscription(
            gateway, pattern, replay, after, filter=filter, group=group, upcasters=upcasters
        )

    def new_worker(
        self,
        app: App,
        *,
        concurrency: int = 10,
        labels: Mapping[str, object] | None = None,
        worker_id: str | None = None,
    ) -> FunctionWorker:
        """Creates a worker that executes the functions of an app.

        Args:
            app: The app that defines the functions.
            concurrency: Maximum concurrent runs, 1 to 10,000 (default 10). Sleeping runs do not
                count.
            labels: The worker's labels, matched against those that a run requires.
            worker_id: The worker's name in listings. Default: the host name with a random suffix.

        Raises:
            ValidationError: An argument is invalid.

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
        """Creates an ASGI application that serves an app's functions instead of a worker.

        Args:
            app: The app that defines the functions.
            url: The URL at which the nodes reach the application.
            signing_key: The value of the namespace's secret IRONFLOW_SIGNING_KEY, which signs
                calls.
            unsigned: Accept unsigned calls. Use instead of `signing_key`.

        Raises:
            ValidationError: An argument is invalid.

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
        """Creates a worker for actions. Add handlers with `@worker.action(name)`.

        Args:
            worker_id: A name that no other worker has. Default: the host name with a random suffix.
            concurrency: Maximum concurrent handlers, 1 to 10,000 (default 10).
            action_timeout: Seconds until a handler is cancelled and its run fails (default 300).
            block_ms: Duration of each long poll in milliseconds (default 30,000).
            auto_touch: Renew the leases of running handlers automatically.
            labels: The worker also receives runs that require a subset of these labels.

        Raises:
            ValidationError: An argument is invalid.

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
        handler: QueueMessageHandler | PlainQueueHandler,
        concurrency: int = 10,
        batch_size: int = 10,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        message_timeout: Duration = 300.0,
        return_on_disconnect: bool = False,
    ) -> QueueWorker:
        """Creates a worker that handles the messages of a queue.

        A message is acknowledged when the handler returns. If the handler raises, the message is
        redelivered after a backoff that doubles from 1 s to 5 min, and becomes a dead letter after
        five deliveries; these are settings of the queue. `NonRetryableError` makes it a dead letter
        at once.

        Args:
            queue: The queue's name.
            handler: Called with a `QueueContext` for each message. A plain `def` runs in a thread,
                and gets a `flo.sync.QueueContext`, whose methods block.
            concurrency: Maximum concurrent handlers, 1 to 1,000 (default 10).
            batch_size: Maximum messages per fetch, 1 to 100 (default 10). The worker fetches no
                more than it can start within about half a second.
            block_ms: Duration of each long poll in milliseconds (default 30,000).
            message_timeout: Seconds until a handler is cancelled, which counts as a failure
                (default 300). A thread cannot be cancelled: until it returns, it counts towards
                `concurrency`.
            return_on_disconnect: Redeliver this worker's messages as soon as its connection ends,
                for fast recovery from a crash. By default they are redelivered when their leases
                expire, within 30 s, so a brief network failure causes no duplicate work.

        Raises:
            ValidationError: An argument is invalid.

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
        handler: StreamRecordHandler | PlainStreamHandler,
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
        """Creates a worker that handles stream records as a member of a consumer group.

        A record is acknowledged when the handler returns. If the handler raises, the record is
        redelivered with backoff, and by default becomes a dead letter after ten deliveries.
        `NonRetryableError` makes it a dead letter at once. In exclusive and key-shared groups, a
        failed record holds back those ordered after it.

        Args:
            stream: The stream's name.
            streams: Streams to read besides or instead of `stream`. `ctx.stream` names each
                record's stream.
            group: The consumer group's name.
            handler: Called with a `StreamContext` for each record. A plain `def` runs in a thread,
                and gets a `flo.sync.StreamContext`, whose methods block.
            consumer: The worker's name in the group. Default: `worker_id`. A worker that restarts
                under the same name resumes its unacknowledged records.
            worker_id: The worker's name. Default: the host name with a random suffix.
            concurrency: Maximum concurrent handlers, 1 to 1,000 (default 10).
            batch_size: Maximum records per fetch, 1 to 1,000 (default 10).
            block_ms: Duration of each long poll in milliseconds (default 30,000).
            message_timeout: Seconds until a handler is cancelled, which counts as a failure
                (default 300). A thread cannot be cancelled: until it returns, it counts towards
                `concurrency`, and holds back the records ordered after its own.
            redeliver_pending_on_reconnect: Reclaim this consumer's unacknowledged records after a
                reconnect or restart (the default). Otherwise they are redelivered when their leases
                expire.
            claim_min_idle_ms: Also claim records delivered to other consumers at least this many
                milliseconds ago, even if they are being handled. Default 0: never. The records of a
                dead worker are redelivered within 30 s regardless.
            return_on_disconnect: Redeliver this worker's messages as soon as its connection ends,
                for fast recovery from a crash. By default they are redelivered when their leases
                expire, within 30 s, so a brief network failure causes no duplicate work.

        Raises:
            ValidationError: An argument is invalid.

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
        """Creates a cluster-wide exclusive lock, for use as a context manager.

        Entering the block acquires the lock, which is then renewed automatically. If renewal fails,
        the body is cancelled and LockLostError is raised. See docs/data/key-value.md#locks for the
        guarantees.

        Args:
            name: The lock's name.
            ttl: Time until a dead holder's lock expires: seconds (default 30), or text such as
                "30s"; 0.1 s to a day.
            wait: Seconds to wait for the lock before LockNotAcquiredError; 0 does not wait.
                Default: no limit.
            owner: The holder's name, shown to others. Default: host name and process id.

        Raises:
            ValidationError: `ttl` or `wait` is invalid.

        Example:
            async with client.lock("report", ttl="30s", wait="10s") as lock:
                await client.kv.put("report:by", str(lock.token).encode())
        """
        return Lock(self._open_caller, self.kv, f"lock:{name}", self._terms(ttl, wait, owner))

    def election(self, name: str, ttl: Duration = 15, *, candidate: str | None = None) -> Election:
        """Creates a candidate in a leader election, for use as a context manager.

        Args:
            name: The election's name. Of all its candidates, one leads at a time.
            ttl: Time until a dead leader is replaced: seconds (default 15), or text such as "15s";
                0.1 s to a day.
            candidate: This candidate's name or address, shown to others. Default: host name and
                process id.

        Raises:
            ValidationError: `ttl` is invalid.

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
                link = ClusterConnection(self._settings)
                holding = nullcontext() if self._directory is None else self._directory.opening()
                async with holding:
                    await link.open(wait_s)
                self._link = link

    async def _close_link(self, link: ClusterConnection) -> None:
        try:
            if not link.gone and link.connected:
                await link.caller.kept.give_back()
        finally:  # Also if this call is cancelled.
            if self._link is link:
                self._drop_link()
                if not link.gone:
                    await link.close()

    def _drop_link(self) -> None:
        self._link, self._opening = None, asyncio.Lock()

    def _open_link(self) -> ClusterConnection:
        link = self._origin._link
        if link is None:
            if self._origin is not self:
                raise NotConnectedError(
                    "the parent client is not connected: call its `connect()` first"
                )
            raise NotConnectedError("the client is not connected: use `async with`, or `connect()`")
        return link

    def _open_caller(self) -> RpcCaller:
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
        self.subscription_groups: SubscriptionGroupOperations = SubscriptionGroupOperations(
            self._open_caller, namespace
        )
        self.action: ActionOperations = ActionOperations(self._open_caller, namespace)
        self.worker: WorkerOperations = WorkerOperations(self._open_caller, namespace)
        self.workflow: WorkflowOperations = WorkflowOperations(self._open_caller, namespace)
        self.keys: KeyOperations = KeyOperations(self._open_caller)
        self.namespaces: NamespaceOperations = NamespaceOperations(self._open_caller)

    def _terms(self, ttl: Duration, wait: Duration | None, owner: str | None) -> AcquireOptions:
        ttl_s = amount_of(ttl, 1000)
        if ttl_s is None or not _LOCK_TTL_S[0] <= ttl_s <= _LOCK_TTL_S[1]:
            raise ValidationError(f"ttl of {ttl!r}: expected 0.1 s to 1 day, such as 30 or '30s'")
        wait_s = inf if wait is None else amount_of(wait, 1000)
        if wait_s is None or wait_s < 0:
            raise ValidationError(f"wait of {wait!r}: expected seconds, or text such as '10s'")
        namespace = encode_namespace(self.namespace)
        owner = owner or f"{socket.gethostname()}:{os.getpid()}"
        return AcquireOptions(namespace, rounded(ttl_s * 1000), wait_s, owner)


def _check_limits(in_flight_max: int, retry: object, timeout_ms: Duration) -> None:
    whole("in_flight_max", in_flight_max)
    if in_flight_max < 1:
        raise ValidationError(f"in_flight_max of {in_flight_max}: at least 1 is needed")
    if not isinstance(retry, RetryPolicy):
        raise ValidationError(f"invalid retry {retry!r}: expected a RetryPolicy")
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
