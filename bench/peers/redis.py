"""Redis: one node, which syncs its append-only file before it answers."""

import shutil
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import repeat
from pathlib import Path

from bench.harness.local_cluster import free_ports
from bench.harness.servers import ServerProcesses
from bench.load.window import WindowResult
from bench.peers.certificate import write_certificate
from bench.peers.closed_loop import BenchConnection, connect, drive, forever, send_all
from bench.peers.peer import ComparedSystem, LoadParameters, PrefillEstimator, version_of
from bench.peers.redis_links import RedisCommandConnection, RedisConsumerConnection
from bench.peers.resp import encode

_LINKS, _LINKS_FOR_MANY, _MANY = 4, 8, 64
_FILL_OUTSTANDING, _FILL_SIZE, _FILL_BYTES = 16, 1_000, 256 << 10
_RATE_MAX = 100_000
_LIST, _STREAM, _GROUP = b"list", b"stream", b"group"


def start_redis(servers: ServerProcesses, label: str, *options: str) -> int:
    """Starts a Redis that syncs every write, and returns its port."""
    port = free_ports(1)[0]
    directory = servers.directory / label
    directory.mkdir()
    servers.start(
        label,
        *("redis-server", "--port", str(port), "--bind", "127.0.0.1"),
        *("--dir", str(directory), "--save", "", "--auto-aof-rewrite-percentage", "0"),
        *("--appendonly", "yes", "--appendfsync", "always", *options),
    )
    servers.wait_for_port(label, port)
    return port


def start_with_replica(servers: ServerProcesses) -> int:
    """Starts two with TLS between them, and returns the primary's port for clients."""
    certificate, key = map(str, write_certificate(servers.directory))
    tls = ("--tls-cert-file", certificate, "--tls-key-file", key, "--tls-ca-cert-file", certificate)
    link = str(free_ports(1)[0])
    # A diskless first copy would begin after five seconds.
    port = start_redis(servers, "primary", "--repl-diskless-sync", "no", "--tls-port", link, *tls)
    start_redis(
        servers, "replica", "--replicaof", "127.0.0.1", link, "--tls-replication", "yes", *tls
    )
    # Until then the replica does not sync what it receives.
    servers.wait_for_text("replica", "AOF rewrite finished successfully")
    return port


class RedisNode:
    """A single node: acknowledged writes are on one disk."""

    def __init__(self, servers: ServerProcesses) -> None:
        self.version = version_of("redis-server", "--version")
        self.cpu_seconds: Callable[[], float] = servers.cpu_seconds
        self.pids = servers.pids
        self._stock = PrefillEstimator(_RATE_MAX)
        self._loaded_bytes: int | None = None
        self.port = start_redis(servers, "redis")

    async def sample(self, operation: str, load: LoadParameters) -> WindowResult:
        if operation in ("dequeue", "group"):
            take = self._dequeue if operation == "dequeue" else self._group
            return await self._stock.take(operation, load, partial(take, load))
        if operation in ("put", "get"):
            await self._load(load)
        else:
            await self._send_all([encode(b"DEL", _LIST, _STREAM)])
        commands = forever(_commands(operation, load), seed=0)
        make = partial(RedisCommandConnection, WindowResult(), commands)
        return await self._drive([make] * _links(load), load)

    async def _dequeue(self, load: LoadParameters, stock: int) -> WindowResult:
        size = _fill_size(load)
        fill = encode(b"LPUSH", _LIST, *[load.value] * size)
        await self._send_all([encode(b"DEL", _LIST), *[fill] * -(-stock // size)])
        pop = partial(
            RedisCommandConnection, WindowResult(), repeat(encode(b"RPOP", _LIST)), takes=True
        )
        return await self._drive([pop] * _links(load), load)

    async def _group(self, load: LoadParameters, stock: int) -> WindowResult:
        add = encode(b"XADD", _STREAM, b"*", b"f", load.value)
        create = encode(b"XGROUP", b"CREATE", _STREAM, _GROUP, b"0")
        size = _fill_size(load)
        await self._send_all([encode(b"DEL", _STREAM)])
        await self._send_all([add] * stock, _FILL_OUTSTANDING * size)
        await self._send_all([create])
        make = partial(RedisConsumerConnection, WindowResult(), _STREAM, _GROUP)
        return await self._drive([make] * _links(load), load)

    async def _load(self, load: LoadParameters) -> None:
        """Sets every key once."""
        if self._loaded_bytes != load.value_bytes:
            await self._send_all(_commands("put", load), _FILL_OUTSTANDING * _fill_size(load))
            self._loaded_bytes = load.value_bytes

    async def _send_all(
        self, commands: Sequence[bytes], outstanding: int = _FILL_OUTSTANDING
    ) -> None:
        links = await connect(
            self.port, [partial(RedisCommandConnection, WindowResult(), iter(commands))]
        )
        await send_all(links, len(commands), outstanding)

    async def _drive(
        self, makes: Sequence[Callable[[], BenchConnection]], load: LoadParameters
    ) -> WindowResult:
        links = await connect(self.port, makes)
        return await drive(links, load.outstanding, load.window, self.cpu_seconds)


def _commands(operation: str, load: LoadParameters) -> list[bytes]:
    value = load.value
    if operation == "put":
        return [encode(b"SET", key, value) for key in load.keys]
    if operation == "get":
        return [encode(b"GET", key) for key in load.keys]
    if operation == "enqueue":
        return [encode(b"LPUSH", _LIST, value)]
    return [encode(b"XADD", _STREAM, b"*", b"f", value)]


def _links(load: LoadParameters) -> int:
    return load.connections(_LINKS_FOR_MANY if load.outstanding > _MANY else _LINKS)


def _fill_size(load: LoadParameters) -> int:
    """How many values are sent at once before a measurement."""
    return max(1, min(_FILL_SIZE, _FILL_BYTES // max(1, load.value_bytes)))


def _missing() -> str | None:
    if shutil.which("redis-server"):
        return None
    return "redis-server is not installed (Debian: apt-get install redis-server)"


@contextmanager
def _start(parent_dir: Path | None) -> Generator[RedisNode]:
    with ServerProcesses("redis", parent_dir) as servers:
        yield RedisNode(servers)


REDIS = ComparedSystem(
    "redis",
    "ONE node, appendfsync always; a write is synced to disk but not replicated",
    {
        "put": "SET",
        "get": "GET",
        "enqueue": "LPUSH",
        "dequeue": "RPOP: removes the message immediately, with no acknowledgement",
        "append": "XADD",
        "group": "XREADGROUP of one entry, then XACK",
    },
    _missing,
    _start,
)
