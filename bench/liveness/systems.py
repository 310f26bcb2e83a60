"""Flo and etcd behind one interface: how a node starts, what it says of itself, and a write."""

import asyncio
import base64
import itertools
import json
import os
import sys
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import NamedTuple, Protocol, cast

from bench.harness.cluster_view import ReplicaStatus
from bench.installation import NODE_PYTHON
from cluster.held_ports import HOST
from flo.wire.connection import ClientConnection
from flo.wire.messages.core import (
    Body,
    CallContext,
    ClusterStatus,
    ClusterStatusRequest,
    KvPut,
    Result,
)
from flo.wire.routing import partition_of
from flo.wire.status import Refusal

_NAMESPACE = b"default"
_VALUE = bytes(128)
_CONTEXT = CallContext(deadline_ms=10_000)
_CHUNK_BYTES = 1 << 16


class NodePorts(NamedTuple):
    """Of one node."""

    client: int
    peer: int
    relay: int
    """The other nodes know only this one, which leads to `peer`."""


class RaftGroupStatus(NamedTuple):
    """A Raft group as one node sees it."""

    term: int
    leads: bool
    stays: bool
    """Whether this node, if it leads, has no reason to hand over."""


class SystemAdapter(Protocol):
    """Nodes are numbered from 0. Requests raise OSError if they fail or are refused."""

    @property
    def groups(self) -> int: ...

    def command(self, node: int) -> list[str]:
        """Its data goes below the current directory."""
        ...

    async def look(self, node: int) -> dict[int, RaftGroupStatus]: ...

    async def write(self, node: int, group: int) -> None: ...

    async def close(self) -> None: ...


class FloAdapter:
    def __init__(
        self, ports: Sequence[NodePorts], partitions: int, settings: Sequence[str]
    ) -> None:
        self.groups = partitions
        self._ports, self._settings = ports, settings
        self._keys = [_key_in(partition, partitions) for partition in range(partitions)]
        self._connections = [_FloConnection(each.client) for each in ports]

    def command(self, node: int) -> list[str]:
        own = self._ports[node]
        members = ",".join(f"{n}={HOST}:{each.relay}" for n, each in enumerate(self._ports, 1))
        return [
            *("env", *self._settings, os.environ.get(NODE_PYTHON) or sys.executable),
            *("-m", "flo.cli", "node", "--id", str(node + 1), "--data-dir", f"data-{node + 1}"),
            *("--listen", f"{HOST}:{own.client}", "--peer-listen", f"{HOST}:{own.peer}"),
            *("--cluster", members, "--partitions", str(self.groups)),
        ]

    async def look(self, node: int) -> dict[int, RaftGroupStatus]:
        status = cast(ClusterStatus, await self._connections[node].ask(ClusterStatusRequest()))
        rows = cast(list[ReplicaStatus], json.loads(status.document)["partitions"])
        return {
            row["partition"]: RaftGroupStatus(
                row["term"], row["role"] == "leader", row["replicas"][0] == node + 1
            )
            for row in rows
        }

    async def write(self, node: int, group: int) -> None:
        await self._connections[node].ask(KvPut(_NAMESPACE, self._keys[group], _VALUE))

    async def close(self) -> None:
        for each in self._connections:
            await each.close()


def _key_in(partition: int, partitions: int) -> bytes:
    keys = (b"key-%d" % number for number in itertools.count())
    return next(key for key in keys if partition_of(_NAMESPACE, key, partitions) == partition)


class _FloConnection:
    """Requests to one node, without the routing and the retries of a client."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._codec = ClientConnection()
        self._waiting: dict[int, asyncio.Future[Result | Refusal | None]] = {}
        self._opening = asyncio.Lock()
        self._writer: asyncio.StreamWriter | None = None
        self._reading: asyncio.Task[None] | None = None

    async def ask(self, body: Body) -> Result:
        async with self._opening:
            if self._writer is None:
                reader, self._writer = await asyncio.open_connection(HOST, self._port)
                self._codec = ClientConnection(max_outstanding=sys.maxsize)
                self._reading = asyncio.create_task(self._read(reader, self._writer))
            request, frame = self._codec.request(body, context=_CONTEXT)
            answered = self._waiting[request] = asyncio.Future[Result | Refusal | None]()
            if not self._writer.is_closing():
                self._writer.write(frame)
        result = await answered
        if result is None or isinstance(result, Refusal):
            raise ConnectionError(result.message if result else "the connection was closed")
        return result

    async def close(self) -> None:
        if self._writer is not None and self._reading is not None:
            self._writer.transport.abort()
            await self._reading

    async def _read(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            while data := await reader.read(_CHUNK_BYTES):
                for answer in self._codec.receive(data):
                    self._answer(answer.request_id, answer.result)
        self._writer = None
        for request in list(self._waiting):
            self._answer(request, None)

    def _answer(self, request: int, result: Result | Refusal | None) -> None:
        answered = self._waiting.pop(request)
        if not answered.cancelled():
            answered.set_result(result)


class EtcdAdapter:
    """Is asked through its JSON gateway."""

    groups = 1

    def __init__(self, ports: Sequence[NodePorts]) -> None:
        self._ports = ports

    def command(self, node: int) -> list[str]:
        own = self._ports[node]
        client = f"http://{HOST}:{own.client}"
        members = [f"n{n}=http://{HOST}:{each.relay}" for n, each in enumerate(self._ports, 1)]
        return [
            *("etcd", "--name", f"n{node + 1}", "--data-dir", f"data-{node + 1}"),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--listen-peer-urls", f"http://{HOST}:{own.peer}"),
            *("--initial-advertise-peer-urls", f"http://{HOST}:{own.relay}"),
            *("--initial-cluster", ",".join(members)),
        ]

    async def look(self, node: int) -> dict[int, RaftGroupStatus]:
        status = json.loads(await self._post(node, "maintenance/status", {}))
        leads = status.get("leader") == status["header"]["member_id"]
        return {0: RaftGroupStatus(int(status["raftTerm"]), leads, stays=True)}

    async def write(self, node: int, group: int) -> None:
        fields = {"key": b"key-%d" % group, "value": _VALUE}
        encoded = {name: base64.b64encode(each).decode() for name, each in fields.items()}
        await self._post(node, "kv/put", encoded)

    async def close(self) -> None:
        """Each request closes its own connection."""

    async def _post(self, node: int, path: str, fields: dict[str, str]) -> bytes:
        body = json.dumps(fields)
        head = f"POST /v3/{path} HTTP/1.0\r\nHost: {HOST}\r\nContent-Length: {len(body)}"
        reader, writer = await asyncio.open_connection(HOST, self._ports[node].client)
        with closing(writer):
            writer.write(f"{head}\r\n\r\n{body}".encode())
            status, _, answer = (await reader.read()).partition(b"\r\n\r\n")
        if status.split()[1:2] != [b"200"]:
            raise ConnectionError(answer.decode(errors="replace"))
        return answer
