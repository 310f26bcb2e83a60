"""Puts and gets over HTTP: each connection sends a request, and waits for its response."""

import time
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.load.window import WindowResult
from bench.peers.closed_loop import BenchConnection, connect, drive, forever, send_all, shares
from bench.peers.peer import ComparedSystem, LoadParameters
from flo import __version__

OPERATIONS = {"put": "PUT /v1/kv/{key}", "get": "GET /v1/kv/{key}, linearizable"}
_HEADERS = b"Host: localhost\r\nUser-Agent: bench\r\nAccept: */*\r\n"
_LENGTH = b"content-length: "
_FILL_OUTSTANDING = 192
_KEYS_PER_SECOND = 20_000
"""Keys for each second of the window, so that a short run does not spend its time on filling."""


class HttpLoadConnection(BenchConnection):
    def __init__(self, sample: WindowResult, requests: Iterator[bytes]) -> None:
        super().__init__(sample)
        self._requests = requests
        self._begun = 0.0

    def greet(self) -> None:
        self.welcome()

    def begin(self, count: int) -> None:
        self._begun = time.perf_counter()
        self.transport.write(next(self._requests, b""))

    def take(self, data: bytes) -> None:
        head, complete, body = data.partition(b"\r\n\r\n")
        if not complete or len(body) < int(head.partition(_LENGTH)[2].partition(b"\r")[0]):
            self.rest = data
            return
        self.rest = b""
        if head.startswith(b"HTTP/1.1 200"):
            self.sample.latencies.append(time.perf_counter() - self._begun)
        else:
            self.sample.errors += 1
        self.begin(1)


class _HttpCluster:
    """Our own nodes with the interface of a peer."""

    def __init__(self, cluster: MeasuredCluster, seconds: float) -> None:
        self.version = __version__
        self.cpu_seconds = cluster.cpu_seconds
        self.pids = cluster.pids
        self._cluster = cluster
        self._keys_max = max(_FILL_OUTSTANDING, int(seconds * _KEYS_PER_SECOND))
        self._is_filled = False

    async def sample(self, operation: str, load: LoadParameters) -> WindowResult:
        keys = load.keys[: self._keys_max]
        tail = b"Content-Length: %d\r\n\r\n%b" % (load.value_bytes, load.value)
        requests = [b"PUT /v1/kv/%b HTTP/1.1\r\n%b%b" % (key, _HEADERS, tail) for key in keys]
        if not self._is_filled:
            await wait_until_settled(self._cluster)
            links = await self._links(iter(requests), _FILL_OUTSTANDING)
            await send_all(links, len(keys), _FILL_OUTSTANDING)
            self._is_filled = True
        if operation == "get":
            requests = [b"GET /v1/kv/%b HTTP/1.1\r\n%b\r\n" % (key, _HEADERS) for key in keys]
        links = await self._links(forever(requests, seed=1), load.outstanding)
        return await drive(links, load.outstanding, load.window, self.cpu_seconds)

    async def _links(self, requests: Iterator[bytes], count: int) -> list[HttpLoadConnection]:
        ports, make = (
            self._cluster.client_ports.values(),
            partial(HttpLoadConnection, WindowResult(), requests),
        )
        links: list[HttpLoadConnection] = []
        for port, share in zip(ports, shares(count, len(ports)), strict=True):
            links += await connect(port, [make] * share)
        return links


def over_http(settings: tuple[str, ...], seconds: float) -> ComparedSystem:
    """Three nodes with eight partitions as a system to measure, in windows of this length."""

    @contextmanager
    def start(directory: Path | None) -> Generator[_HttpCluster]:
        with MeasuredCluster(3, 8, directory, settings=settings) as cluster:
            yield _HttpCluster(cluster, seconds)

    about = "three nodes; a connection for each outstanding request"
    return ComparedSystem("http", about, OPERATIONS, lambda: None, start, "spread")
