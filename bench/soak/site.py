"""What all activities of a soak share: the cluster, lasting clients, and worker processes."""

import asyncio
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from subprocess import PIPE
from typing import TypeAlias

from aiohttp import ClientSession
from redis.asyncio import Redis

from bench.harness.measured_cluster import MeasuredCluster
from flo import FloClient

HOST = "127.0.0.1"
VALUE = bytes(range(128))


@dataclass
class Site:
    cluster: MeasuredCluster
    client: FloClient
    http: ClientSession
    redis: list[Redis]

    def port(self, number: int) -> int:
        """Successive numbers take turns among the nodes."""
        ports = list(self.cluster.client_ports.values())
        return ports[number % len(ports)]

    def ironflow_url(self, number: int) -> str:
        urls = list(self.cluster.ironflow_urls.values())
        return urls[number % len(urls)]


Activity: TypeAlias = Callable[[Site, int], Awaitable[None]]
"""One operation of the soak. It gets a new number each time, from which it makes its names."""


def expect(found: object, expected: object) -> None:
    if found != expected:
        raise RuntimeError(f"expected {expected!r:.80}, got {found!r:.80}")


@asynccontextmanager
async def site_of(cluster: MeasuredCluster) -> AsyncGenerator[Site]:
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        client = await enter(FloClient(cluster.endpoints, timeout_ms=30_000))
        http = await enter(ClientSession(raise_for_status=True))
        redis = [await enter(Redis(host=HOST, port=each)) for each in cluster.client_ports.values()]
        yield Site(cluster, client, http, redis)


@asynccontextmanager
async def worker_process(cluster: MeasuredCluster) -> AsyncGenerator[asyncio.subprocess.Process]:
    """Killed after the block, if it still runs."""
    with (cluster.directory / "workers.log").open("ab") as log:
        command = sys.executable, "-m", "bench.soak.worker", cluster.endpoints
        process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stderr=log)
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
