"""A cluster that runs already. The bench keeps to names of its own there, and deletes them."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import replace
from itertools import compress
from typing import NotRequired, Self, TypedDict, cast

import click

from bench.load.connector import ConnectOptions
from bench.load.frames import BenchKeyspace
from bench.load.operations import GROUP
from flo import FloClient, QueueListOptions, StreamListOptions
from flo._rpc.endpoints import parse_endpoints
from flo.cli.common.connecting import run_with_client
from flo.cli.common.output import EXIT_OK
from flo.cli.common.settings import Settings
from flo.exceptions import FloError, UnauthorizedError
from flo.wire.phrases import PERMISSION_NEEDED

NAMESPACE = "flo-bench"
_LEADERS_S = 30
_DELETING_MS = 60_000
"""The cluster may still work on the last requests of the load."""


class _NodeStatus(TypedDict):
    id: int
    client_address: str | None


class _PartitionStatus(TypedDict):
    partition: int
    leader: int


class _ClusterStatus(TypedDict):
    partition_count: int
    nodes: list[_NodeStatus]
    partitions: list[_PartitionStatus]
    elsewhere: NotRequired[list[_PartitionStatus]]


class ExistingCluster:
    """Implements `MeasurableCluster`; a context manager. If the cluster refuses or cannot be
    reached, it prints the error and exits, as other commands do."""

    def __init__(self, settings: Settings, *, needs_admin: bool) -> None:
        """`needs_admin`: whether queues or streams will be made, which only that right deletes."""
        # FLO_NAMESPACE is where the user works, and may have watchers.
        namespace = settings.flags.get("client.namespace") or NAMESPACE
        self._settings = replace(settings, namespace=namespace)
        self._needs_admin = needs_admin
        self._prefix = f"bench-{secrets.token_hex(4)}-"
        self.space = BenchKeyspace(namespace.encode(), self._prefix.encode())
        credentials = settings.credentials
        self.entrance = ConnectOptions(
            None if credentials.tls is None else credentials.tls.context(),
            credentials.key,
            credentials.must_stay,
            settings.timeout_ms / 1000,
        )
        self.nodes = self.partitions = 0
        self.addresses: dict[int, tuple[str, int]] = {}
        self.reaches_all = False
        """Otherwise `addresses` are those of --host, such as that of a load balancer."""

    def __enter__(self) -> Self:
        if code := _run(self._settings, self._open):
            raise SystemExit(code)
        return self

    def __exit__(self, *_: object) -> None:
        code = None
        try:
            code = _run(self._settings, self._delete)
        finally:
            if code != EXIT_OK:
                click.echo(
                    f"benchmark data may be left in the namespace {self._settings.namespace}: "
                    f"delete the keys, queues and streams that begin with {self._prefix} or "
                    f"{{{self._prefix}",
                    err=True,
                )
        if code:
            raise SystemExit(code)

    def description(self) -> str:
        text = (
            f"{self._settings.host}, nodes: {self.nodes}, partitions: {self.partitions}; names with"
            f" {self._prefix} in the namespace {self._settings.namespace} are deleted afterwards"
        )
        if self.reaches_all:
            return text
        return (
            f"{text}\nnot all nodes are reachable at their advertised addresses: requests are "
            "spread over the --host addresses, and `leaders` is left out"
        )

    async def leaders(self) -> dict[int, int]:
        """Waits until each partition has one. Raises ConnectionError."""
        if not self.reaches_all:
            return {number: number % len(self.addresses) for number in range(self.partitions)}
        try:
            async with asyncio.timeout(_LEADERS_S), self._settings.client() as client:
                while True:
                    status = await _status(client)
                    rows = (*status["partitions"], *status.get("elsewhere", ()))
                    found = {row["partition"]: row["leader"] for row in rows}
                    if all(found.get(each) in self.addresses for each in range(self.partitions)):
                        return found
                    await asyncio.sleep(0.1)
        except FloError as error:
            raise ConnectionError(str(error)) from error
        except TimeoutError:
            raise ConnectionError(
                f"a partition has had no known leader for {_LEADERS_S} s: run `flo doctor` for "
                "the cause"
            ) from None

    def cpu_seconds(self) -> float:
        """The nodes are not ours to look at."""
        return 0.0

    async def _open(self, client: FloClient) -> None:
        await self._check_rights(client)
        status = await _status(client)
        self.nodes, self.partitions = len(status["nodes"]), status["partition_count"]
        self.addresses = await self._answering(
            {
                node["id"]: parse_endpoints(node["client_address"])[0]
                for node in status["nodes"]
                if node["client_address"]
            }
        )
        self.reaches_all = len(self.addresses) == self.nodes
        if not self.reaches_all:
            given = await self._answering(dict(enumerate(parse_endpoints(self._settings.host))))
            self.addresses = dict(enumerate(given.values()))
        if not self.addresses:
            raise ConnectionError(f"cannot open another connection to {self._settings.host}")

    async def _check_rights(self, client: FloClient) -> None:
        """Deletes what is not there: nothing is written that could not be deleted afterwards."""
        try:
            await client.kv.delete(self._prefix)
        except UnauthorizedError as error:
            if PERMISSION_NEEDED not in str(error):
                raise
            raise click.UsageError(
                f"{error}: pass an API key with write permission, and its namespace with "
                "--namespace"
            ) from error
        if self._needs_admin:
            try:
                await client.stream.delete(self._prefix)
            except UnauthorizedError as error:
                raise click.UsageError(
                    "this API key cannot delete the benchmark's queues and streams: pass a key "
                    "with admin permission, or select only key-value --operations"
                ) from error

    async def _answering(self, addresses: dict[int, tuple[str, int]]) -> dict[int, tuple[str, int]]:
        async def answers(address: tuple[str, int]) -> bool:
            try:
                (await self.entrance.connect(_ConnectionProbe, address)).transport.abort()
            except (OSError, UnicodeError):
                return False
            return True

        found = await asyncio.gather(*map(answers, addresses.values()))
        return dict(compress(addresses.items(), found))

    async def _delete(self, client: FloClient) -> None:
        """Repeats until it finds nothing, since requests of the load may still arrive."""
        while await self._delete_some(client):
            pass

    async def _delete_some(self, client: FloClient) -> int:
        tagged, patience = f"{{{self._prefix}", _DELETING_MS
        count = 0
        for prefix in (self._prefix, tagged):
            count += await client.kv.delete_prefix(prefix, timeout_ms=patience)
        listed = await client.queue.list(QueueListOptions(prefix=tagged), timeout_ms=patience)
        for queue in listed.queues:
            await client.queue.delete(queue.name, force=True, timeout_ms=patience)
        found = await client.stream.list(StreamListOptions(prefix=tagged), timeout_ms=patience)
        for stream in found.streams:
            # The settings of a group would outlast its stream.
            await client.stream.group_delete(stream.name, GROUP.decode(), timeout_ms=patience)
            await client.stream.delete(stream.name, force=True, timeout_ms=patience)
        return count + len(listed.queues) + len(found.streams)


class _ConnectionProbe(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)


async def _status(client: FloClient) -> _ClusterStatus:
    return cast(_ClusterStatus, await client.cluster_status())


def _run(settings: Settings, work: Callable[[FloClient], Awaitable[None]]) -> int:
    """Prints the error of `work`, if any; returns the exit code."""

    async def succeed(client: FloClient) -> int:
        await work(client)
        return EXIT_OK

    return asyncio.run(run_with_client(settings, succeed))
