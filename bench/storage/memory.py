"""Loads on a state that is larger than the nodes' memory, and whether leaders stay."""

import asyncio
import shutil
import socket
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from threading import Event
from typing import cast

from bench.harness.cluster_view import ask, replicas_of
from bench.harness.footprint import resident_of
from bench.load.frames import NAMESPACE
from bench.load.window import WindowResult
from bench.storage.environment import VALUE_BYTES, VICTIM, StorageBench
from bench.storage.nodes import MB, catch_up, io_of
from flo.wire.connection import ClientConnection
from flo.wire.messages.core import KvGet, KvScan, Page, Ping

_PING_EVERY_S = 0.02
_PAGE_KEYS = 1_000


async def gets(lab: StorageBench) -> None:
    async with _watched(lab, lab.cluster.processes):
        before = _from_disk_mb(lab)
        keys = lab.keys.random_for(lab.plan.seconds)
        sample = await lab.send(lambda key: KvGet(NAMESPACE, key), keys)
        _note_load(lab, sample, _from_disk_mb(lab) - before)


async def overwrites(lab: StorageBench) -> None:
    async with _watched(lab, lab.cluster.processes):
        before = _from_disk_mb(lab)
        sample = await lab.put(lab.keys.random_for(lab.plan.seconds))
        _note_load(lab, sample, _from_disk_mb(lab) - before)


async def scan(lab: StorageBench) -> None:
    async with _watched(lab, lab.cluster.processes):
        begun, keys, cursor = time.perf_counter(), 0, b""
        while (seconds := time.perf_counter() - begun) < lab.plan.seconds:
            request = KvScan(NAMESPACE, b"", _PAGE_KEYS, cursor)
            page = cast(Page, await asyncio.to_thread(ask, lab.cluster.client_ports[1], request))
            keys, cursor = keys + len(page.entries), page.cursor or b""
        lab.note("rate", keys * VALUE_BYTES / MB / seconds, "MB/s")


async def copy(lab: StorageBench) -> None:
    cluster = lab.cluster
    await asyncio.to_thread(cluster.kill, VICTIM)
    await asyncio.to_thread(shutil.rmtree, cluster.data_dir(VICTIM))
    async with _watched(lab, cluster.processes.keys() - {VICTIM}):
        seconds, copies = await catch_up(cluster, VICTIM)
        lab.note("serves after", seconds, "s")
        lab.note("copies", copies)


MEMORY_ROWS: dict[str, Callable[[StorageBench], Awaitable[None]]] = {
    row.__name__: row for row in (gets, scan, overwrites, copy)
}


def _from_disk_mb(lab: StorageBench) -> float:
    return sum(io_of(lab.cluster, node).from_disk for node in lab.cluster.processes)


def _note_load(lab: StorageBench, sample: WindowResult, from_disk_mb: float) -> None:
    lab.note("rate", sample.per_second, "/s")
    lab.note("p99", sample.percentile_ms(99), "ms")
    lab.note("refused", sample.errors)
    lab.note("read from the disk, each", 1000 * from_disk_mb / max(1, len(sample.latencies)), "kB")


@asynccontextmanager
async def _watched(lab: StorageBench, nodes: Iterable[int]) -> AsyncGenerator[None]:
    """Notes the stalls of these nodes, and the elections in the partitions that prefer them. The
    other partitions go back to their node when it returns."""
    ports = {node: lab.cluster.client_ports[node] for node in nodes}
    await lab.cluster.leaders()
    before, ended = await asyncio.to_thread(_terms, ports.values()), Event()
    pings = asyncio.gather(*(asyncio.to_thread(_stall_s, port, ended) for port in ports.values()))
    try:
        yield
    finally:
        ended.set()
        await asyncio.gather(pings, return_exceptions=True)
    after = await asyncio.to_thread(_terms, ports.values())
    own = [number for number, node in lab.preferred.items() if node in ports]
    pids = [lab.cluster.processes[node].pid for node in ports]
    lab.note("heap", max(resident_of(pid).anonymous for pid in pids), "MiB")
    lab.note("longest stall", 1000 * max(pings.result()), "ms")
    lab.note("elections", sum(after[number] - before[number] for number in own), most=0)


def _terms(ports: Iterable[int]) -> dict[int, int]:
    """The highest of each partition."""
    rows = [row for port in ports for row in replicas_of(port)]
    return dict(sorted((row["partition"], row["term"]) for row in rows))


def _stall_s(port: int, ended: Event) -> float:
    longest, codec = 0.0, ClientConnection()
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        while not ended.wait(_PING_EVERY_S):
            begun = time.perf_counter()
            connection.sendall(codec.request(Ping())[1])
            list(codec.receive(connection.recv(4096)))
            longest = max(longest, time.perf_counter() - begun)
    return longest
