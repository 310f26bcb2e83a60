"""etcd: three members with TLS between them, and default settings."""

import http.client
import json
import shutil
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NotRequired, TypedDict, cast

from bench.harness.local_cluster import free_ports
from bench.harness.servers import ServerProcesses, StartError
from bench.load import ycsb
from bench.load.window import WindowResult
from bench.peers.call_link import GrpcConnection, GrpcMethod
from bench.peers.certificate import write_certificate
from bench.peers.closed_loop import connect, drive, forever, send_all
from bench.peers.http2 import message
from bench.peers.mixed_links import EtcdMixedConnection, etcd_request
from bench.peers.mixed_loop import MixedLoop, drive_mixed
from bench.peers.peer import ComparedSystem, LoadParameters, version_of
from bench.peers.protobuf import put_request, puts_request, range_request

_MEMBERS = 3
_LINKS = 4
_LEADER_S = 30.0
_QUOTA_BYTES = 8 << 30
_PUTS_AT_ONCE, _PUTS_BYTES = 100, 512 << 10
_PRELOAD_OUTSTANDING = 16
_PUT, _RANGE, _TXN = (b"/etcdserverpb.KV/" + name for name in (b"Put", b"Range", b"Txn"))


class _ResponseHeader(TypedDict):
    member_id: str


class _MemberStatus(TypedDict):
    """The status of a member, as JSON."""

    header: _ResponseHeader
    leader: NotRequired[str]
    """Missing while there is no leader."""


class EtcdCluster:
    """Requests go to the leader."""

    def __init__(self, servers: ServerProcesses) -> None:
        self.version = version_of("etcd", "--version")
        self.cpu_seconds: Callable[[], float] = servers.cpu_seconds
        self.pids = servers.pids
        self._certificate, self._key = write_certificate(servers.directory)
        self._servers = servers
        ports = free_ports(2 * _MEMBERS)
        self._ports, self.member_ports = ports[:_MEMBERS], ports[_MEMBERS:]
        self._loaded_bytes: int | None = None
        self._written_by: tuple[str, int] | None = None
        """The operation and concurrency of the last writes since the start."""
        self._start()

    async def sample(self, operation: str, load: LoadParameters) -> WindowResult:
        await self._load(load)
        # A mix is restarted for its row, and not again between its short run and its turns.
        if operation != "put" and self._written_by not in (None, (operation, load.outstanding)):
            self._restart()
        if operation != "get":
            self._written_by = operation, load.outstanding
        if operation in ycsb.WORKLOADS:
            return await self._mixed(operation, load)
        method, bodies = _requests(operation, load)
        requests = forever(list(map(message, bodies)), seed=0)
        make = partial(GrpcConnection, WindowResult(), requests, method)
        links = await connect(self.leader_port(), [make] * load.connections(_LINKS))
        return await drive(links, load.outstanding, load.window, self.cpu_seconds)

    async def _mixed(self, workload: str, load: LoadParameters) -> WindowResult:
        count = 1 if load.per_caller else min(_LINKS, load.outstanding)
        operations = ycsb.draw_operations(workload, load.key_count)
        loop = MixedLoop(operations, partial(etcd_request, count, load.value))
        ports = [self.leader_port()] * count
        return await drive_mixed(loop, EtcdMixedConnection, ports, load, self.cpu_seconds)

    def leader_port(self) -> int:
        """Waits until there is a leader. Raises StartError."""
        deadline = time.monotonic() + _LEADER_S
        while time.monotonic() < deadline:
            for port in self._ports:
                status = _ask(port)
                if status and status.get("leader") == status["header"]["member_id"]:
                    return port
            time.sleep(0.05)
        raise StartError("etcd: no leader within 30 s")

    async def _load(self, load: LoadParameters) -> None:
        """Puts all versions of every key."""
        if self._loaded_bytes == load.value_bytes:
            return
        size = max(1, min(_PUTS_AT_ONCE, _PUTS_BYTES // max(1, load.value_bytes)))
        value = load.value
        puts = [(key, value) for key in load.keys]
        requests = [message(puts_request(puts[at : at + size])) for at in range(0, len(puts), size)]
        requests *= load.versions
        make = partial(GrpcConnection, WindowResult(), iter(requests), GrpcMethod(_TXN))
        links = await connect(self.leader_port(), [make])
        await send_all(links, len(requests), _PRELOAD_OUTSTANDING, load.tell)
        self._loaded_bytes, self._written_by = load.value_bytes, ("put", _PRELOAD_OUTSTANDING)

    def _restart(self) -> None:
        """After many puts, etcd 3.4 reads slowly until it is restarted.

        It copies its write buffer for every read, and the buffer never shrinks.
        """
        self._servers.end()
        self._start()
        self._written_by = None

    def _start(self) -> None:
        members = [f"https://127.0.0.1:{port}" for port in self.member_ports]
        cluster = ",".join(f"n{number}={url}" for number, url in enumerate(members))
        for number, port in enumerate(self._ports):
            client = f"http://127.0.0.1:{port}"
            self._servers.start(
                f"n{number}",
                *("etcd", "--name", f"n{number}"),
                *("--data-dir", str(self._servers.directory / f"n{number}")),
                *("--listen-client-urls", client, "--advertise-client-urls", client),
                *("--listen-peer-urls", members[number]),
                *("--initial-advertise-peer-urls", members[number]),
                *("--peer-cert-file", str(self._certificate), "--peer-key-file", str(self._key)),
                *("--peer-trusted-ca-file", str(self._certificate)),
                *("--initial-cluster", cluster, "--log-level", "error"),
                *("--quota-backend-bytes", str(_QUOTA_BYTES)),
            )
        for number, port in enumerate(self._ports):
            self._servers.wait_for_port(f"n{number}", port)
        self.leader_port()


def _requests(operation: str, load: LoadParameters) -> tuple[GrpcMethod, list[bytes]]:
    if operation == "put":
        value = load.value
        return GrpcMethod(_PUT), [put_request(key, value) for key in load.keys]
    return GrpcMethod(_RANGE, load.value_bytes), [range_request(key) for key in load.keys]


def _ask(port: int) -> _MemberStatus | None:
    """None if it does not answer."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=2)
    try:
        connection.request("POST", "/v3/maintenance/status", "{}")
        answer = connection.getresponse()
        return cast(_MemberStatus, json.loads(answer.read())) if answer.status == 200 else None
    except OSError:
        return None
    finally:
        connection.close()


def _missing() -> str | None:
    if shutil.which("etcd"):
        return None
    return "etcd is not installed (Debian: apt-get install etcd-server)"


@contextmanager
def _start(parent_dir: Path | None) -> Generator[EtcdCluster]:
    with ServerProcesses("etcd", parent_dir) as servers:
        yield EtcdCluster(servers)


ETCD = ComparedSystem(
    "etcd",
    "three members with TLS between them; a write is synced on two of them",
    {
        "put": "Put",
        "get": "Range of one key, linearizable, after a restart",
        **dict.fromkeys(ycsb.WORKLOADS, "Put, and linearizable Range of one key, after a restart"),
    },
    _missing,
    _start,
)
