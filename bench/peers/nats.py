"""NATS JetStream: three nodes, with every write replicated to all of them and synced."""

import asyncio
import shutil
import sys
import time
from collections.abc import AsyncGenerator, Callable, Generator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import cast

from bench.harness.local_cluster import free_ports
from bench.harness.servers import ServerProcesses, StartError
from bench.load.window import WindowResult
from bench.peers.certificate import write_certificate
from bench.peers.closed_loop import BenchConnection, close, connect, drive, forever, send_all
from bench.peers.nats_links import (
    NatsAckAndPullConnection,
    NatsAdminConnection,
    NatsBatchPullConnection,
    NatsRequestConnection,
    NatsSinglePullConnection,
    Request,
)
from bench.peers.nats_text import publication
from bench.peers.peer import ComparedSystem, LoadParameters, PrefillEstimator, version_of

_NODES = 3
_START_S = 60.0
_LINKS, _LINKS_FOR_MANY, _MANY = 2, 4, 64
_PULLING: dict[str, Callable[[WindowResult, bytes], BenchConnection]] = {
    "group": NatsSinglePullConnection,
    "pull": NatsBatchPullConnection,
    "follow": NatsAckAndPullConnection,
}
_FILL_OUTSTANDING = 1_024
_RATE_MAX = 20_000
_ACKS_PENDING_MAX = 50_000
_STREAM, _BUCKET, _CONSUMER = "bench", "KV_bench", "group"
_SUBJECT = b"bench.records"
_KEY_SUBJECT = b"$KV.bench."
_ADVICE = "get 2.10 or newer from https://github.com/nats-io/nats-server/releases"
_DIRECT_GET = b"$JS.API.DIRECT.GET.KV_bench."
_STREAM_CONFIG = {
    "name": _STREAM,
    "subjects": ["bench.>"],
    "storage": "file",
    "num_replicas": _NODES,
    "retention": "limits",
}
_BUCKET_CONFIG = {
    **_STREAM_CONFIG,
    "name": _BUCKET,
    "subjects": ["$KV.bench.>"],
    "max_msgs_per_subject": 1,
    "discard": "new",
    "allow_rollup_hdrs": True,
    "deny_delete": True,
    "allow_direct": True,
}
_CONSUMER_CONFIG = {
    "durable_name": _CONSUMER,
    "deliver_policy": "all",
    "ack_policy": "explicit",
    "max_waiting": _ACKS_PENDING_MAX,
    "ack_wait": 60_000_000_000,
    "max_ack_pending": _ACKS_PENDING_MAX,
}


class NatsCluster:
    """Requests go to the leader of the stream, the bucket or the consumer."""

    def __init__(self, servers: ServerProcesses, program: str) -> None:
        self.version = version_of(program, "-v")
        self.cpu_seconds: Callable[[], float] = servers.cpu_seconds
        self.pids = servers.pids
        self._stock = PrefillEstimator(_RATE_MAX)
        self._prepared = False
        self._loaded_bytes: int | None = None
        ports = free_ports(2 * _NODES)
        self._ports, self.member_ports = ports[:_NODES], ports[_NODES:]
        routes = ", ".join(f'"nats://127.0.0.1:{port}"' for port in self.member_ports)
        certificate, key = write_certificate(servers.directory)
        tls = f'tls {{ cert_file: "{certificate}", key_file: "{key}", ca_file: "{certificate}"'
        # The default of two seconds is too short for a handshake on a busy machine.
        tls += ", timeout: 30 }"
        for number, (port, route) in enumerate(zip(self._ports, self.member_ports, strict=True)):
            config = servers.directory / f"n{number}.conf"
            config.write_text(
                f'server_name: n{number}\nlisten: "127.0.0.1:{port}"\n'
                f'jetstream {{ store_dir: "{servers.directory}/n{number}"'
                ", sync_interval: always }\n"
                f'cluster {{ name: bench, listen: "127.0.0.1:{route}", routes: [{routes}]'
                f", {tls} }}\n"
            )
            servers.start(f"n{number}", program, "-c", str(config))
        for number, port in enumerate(self._ports):
            servers.wait_for_port(f"n{number}", port)

    async def sample(self, operation: str, load: LoadParameters) -> WindowResult:
        async with self._control() as control:
            await self._prepare(control)
        if operation in _PULLING:
            once = partial(self._group, _PULLING[operation], load)
            return await self._stock.take(operation, load, once)
        if operation in ("append", "publish"):
            async with self._control() as control:
                await _asked(control, f"STREAM.PURGE.{_STREAM}")
            return await self._requests(_STREAM, [publication(_SUBJECT, load.value)], load)
        await self._load(load)
        return await self._requests(_BUCKET, _key_requests(operation, load), load)

    async def _requests(
        self, stream: str, requests: Sequence[Request], load: LoadParameters
    ) -> WindowResult:
        count = load.connections(_LINKS_FOR_MANY if load.outstanding > _MANY else _LINKS)
        makes = [partial(NatsRequestConnection, WindowResult(), forever(requests, seed=0))] * count
        async with self._control() as control:
            port = await self._leader_port(control, f"STREAM.INFO.{stream}")
        links = await connect(port, makes)
        return await drive(links, load.outstanding, load.window, self.cpu_seconds)

    async def _group(
        self,
        link: Callable[[WindowResult, bytes], BenchConnection],
        load: LoadParameters,
        stock: int,
    ) -> WindowResult:
        """Refills the stream, and reads it with a new consumer."""
        async with self._control() as control:
            await _asked(control, f"STREAM.PURGE.{_STREAM}")
            await control.ask(f"CONSUMER.DELETE.{_STREAM}.{_CONSUMER}")
            await self._send_all(control, _STREAM, [publication(_SUBJECT, load.value)] * stock)
            await _asked(
                control,
                f"CONSUMER.DURABLE.CREATE.{_STREAM}.{_CONSUMER}",
                {"stream_name": _STREAM, "config": _CONSUMER_CONFIG},
            )
            port = await self._leader_port(control, f"CONSUMER.INFO.{_STREAM}.{_CONSUMER}")
        sample = WindowResult()
        make = partial(link, sample, f"{_STREAM}.{_CONSUMER}".encode())
        count = load.consumer_connections(singly=link is not NatsBatchPullConnection)
        links = await connect(port, [make] * count)
        return await drive(links, load.outstanding, load.window, self.cpu_seconds)

    async def _load(self, load: LoadParameters) -> None:
        """Puts every key once."""
        if self._loaded_bytes == load.value_bytes:
            return
        async with self._control() as control:
            await self._send_all(control, _BUCKET, _key_requests("put", load))
        self._loaded_bytes = load.value_bytes

    async def _send_all(
        self, control: NatsAdminConnection, stream: str, requests: Sequence[Request]
    ) -> None:
        port = await self._leader_port(control, f"STREAM.INFO.{stream}")
        sample = WindowResult()
        makes = [
            partial(NatsRequestConnection, sample, islice(requests, number, None, _LINKS))
            for number in range(_LINKS)
        ]
        await send_all(await connect(port, makes), len(requests), _FILL_OUTSTANDING)

    async def _prepare(self, control: NatsAdminConnection) -> None:
        """Creates the stream and the bucket as soon as the cluster is ready."""
        if self._prepared:
            return
        for config in (_STREAM_CONFIG, _BUCKET_CONFIG):
            await _asked(control, f"STREAM.CREATE.{config['name']}", config)
        self._prepared = True

    async def _leader_port(self, control: NatsAdminConnection, question: str) -> int:
        """Waits until all replicas are up to date, and returns the leader's port."""
        deadline = time.monotonic() + _START_S
        while True:
            answer = await _asked(control, question)
            cluster = cast(dict[str, object], answer.get("cluster", {}))
            leader = str(cluster.get("leader", ""))
            replicas = cast(list[dict[str, object]], cluster.get("replicas") or [])
            current = [replica for replica in replicas if replica.get("current")]
            if leader and len(current) == _NODES - 1:
                return self._ports[int(leader[1:])]
            if time.monotonic() > deadline:
                raise StartError(f"NATS: {question}: not all nodes agree: {cluster}")
            await asyncio.sleep(0.1)

    @asynccontextmanager
    async def _control(self) -> AsyncGenerator[NatsAdminConnection]:
        links = await connect(self._ports[0], [NatsAdminConnection])
        try:
            yield links[0]
        finally:
            await close(links)


async def _asked(
    control: NatsAdminConnection, subject: str, body: object = None
) -> dict[str, object]:
    """Returns the first response that is no error. Raises StartError."""
    deadline = time.monotonic() + _START_S
    while True:
        answer: dict[str, object] = {"error": "no answer"}
        with suppress(TimeoutError):
            answer = await control.ask(subject, body)
        if "error" not in answer:
            return answer
        if time.monotonic() > deadline:
            raise StartError(f"NATS: {subject}: {answer['error']}")
        await asyncio.sleep(0.2)


def _key_requests(operation: str, load: LoadParameters) -> list[Request]:
    if operation == "put":
        value = load.value
        return [publication(_KEY_SUBJECT + key, value) for key in load.keys]
    return [publication(_DIRECT_GET + _KEY_SUBJECT + key, b"") for key in load.keys]


def _program() -> str | None:
    """The server of this environment, or that of the system."""
    return shutil.which("nats-server", path=str(Path(sys.executable).parent)) or shutil.which(
        "nats-server"
    )


def _missing() -> str | None:
    program = _program()
    if program is None:
        return f"nats-server is not installed ({_ADVICE})"
    version = version_of(program, "-v")
    if [int(part) for part in version.split(".")[:2]] < [2, 10]:
        return f"nats-server {version} cannot sync each write ({_ADVICE})"
    return None


@contextmanager
def _start(parent_dir: Path | None) -> Generator[NatsCluster]:
    program = _program()
    assert program is not None, "nats-server is not installed"
    with ServerProcesses("nats", parent_dir) as servers:
        yield NatsCluster(servers, program)


NATS = ComparedSystem(
    "nats",
    "JetStream, three nodes with TLS between them, sync_interval always; a write is synced on two",
    {
        "put": "key-value put: publish, and its PubAck",
        "get": "key-value get: direct get, which any replica may answer, so not linearizable",
        "append": "publish to a stream of three replicas in files, and its PubAck",
        "publish": "the same",
        "group": "pull consumer of three replicas: a pull for each record, and each ack confirmed",
        "pull": "pull consumer of three replicas, with a pull for each batch",
        "follow": "like group, with the next pull sent together with the ack",
    },
    _missing,
    _start,
)
