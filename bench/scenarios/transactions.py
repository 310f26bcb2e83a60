"""Serializable transactions on Flo and on etcd, as systems that take turns."""

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Generator, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
)
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import NamedTuple, Protocol, TypeAlias

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.servers import ServerProcesses
from bench.load.window import WindowResult, measure
from bench.peers.closed_loop import close, connect
from bench.peers.etcd import ETCD, EtcdCluster
from bench.peers.etcd_stm import StmConnection
from bench.peers.peer import ComparedSystem, LoadParameters
from flo import FloClient, FloError, SerializableTransaction, __version__

ACCOUNTS = 1000
_ETCD_LINKS = 4
_PATIENT_MS = 120_000
_READ_AT_ONCE = 100


class Workload(NamedTuple):
    is_hot: bool
    """Increments of one key, instead of transfers between two of `ACCOUNTS`."""
    clients: int
    """Among how many clients the callers are divided."""


WORKLOADS = {
    "transfer": Workload(False, 1),
    "transfer-8": Workload(False, 8),
    "hot": Workload(True, 1),
    "hot-8": Workload(True, 8),
    "hot-64": Workload(True, 64),
}


@dataclass
class CallerCounts:
    """Of a whole row, with its warm-up."""

    commits: list[int]
    """By caller."""
    attempts: int = 0


Counts: TypeAlias = dict[tuple[str, str, int], CallerCounts]
"""By system, workload and number of callers."""


class _Client(Protocol):
    async def add(self, keys: Sequence[bytes], amounts: Sequence[int]) -> int:
        """Adds to the numbers in the keys, in one transaction. Returns its number of attempts."""
        ...

    async def read(self, keys: Sequence[bytes]) -> list[int]: ...


class _FloClient:
    def __init__(self, client: FloClient) -> None:
        self._kv = client.kv

    async def add(self, keys: Sequence[bytes], amounts: Sequence[int]) -> int:
        attempts = count(1)

        async def add(txn: SerializableTransaction) -> int:
            for key, amount, found in zip(keys, amounts, await txn.mget(keys), strict=True):
                await txn.put(key, b"%d" % (int(found.value or 0) + amount))
            return next(attempts)

        return await self._kv.transact(keys[0], add)

    async def read(self, keys: Sequence[bytes]) -> list[int]:
        return [int(each.value or 0) for each in await self._kv.mget(keys)]


@dataclass
class _System:
    """Implements `ComparedCluster`."""

    name: str
    version: str
    cpu_seconds: Callable[[], float]
    pids: Callable[[], list[int]]
    open_clients: Callable[[int], AbstractAsyncContextManager[Sequence[_Client]]]
    counts: Counts
    samples: int = 0

    async def sample(self, operation: str, load: LoadParameters) -> WindowResult:
        workload, sample = WORKLOADS[operation], WindowResult()
        self.samples += 1
        keys = [
            b"{bank%d}%d" % (self.samples, n) for n in range(1 if workload.is_hot else ACCOUNTS)
        ]
        counts = CallerCounts([0] * load.outstanding)
        self.counts[self.name, operation, load.outstanding] = counts
        stop = asyncio.Event()

        async def call(number: int, client: _Client) -> None:
            rng = Random(number)
            while not stop.is_set():
                chosen, amounts = (keys, [1]) if workload.is_hot else (rng.sample(keys, 2), [-1, 1])
                begun = time.perf_counter()
                try:
                    attempts = await client.add(chosen, amounts)
                except FloError:
                    sample.errors += 1
                    continue
                sample.latencies.append(time.perf_counter() - begun)
                counts.commits[number] += 1
                counts.attempts += attempts

        async with self.open_clients(min(workload.clients, load.outstanding)) as clients:
            callers = [
                asyncio.create_task(call(number, clients[number % len(clients)]))
                for number in range(load.outstanding)
            ]
            try:
                pause = partial(_watch, callers)
                result = await measure(sample, load.window, self.cpu_seconds, pause)
                stop.set()
                await asyncio.gather(*callers)
            finally:
                for caller in callers:
                    caller.cancel()
                await asyncio.wait(callers)
            if not sample.errors:
                await _check_sum(clients[0], keys, sum(counts.commits) if workload.is_hot else 0)
        return result


async def _watch(callers: Sequence[asyncio.Task[None]], seconds: float) -> None:
    ended, _ = await asyncio.wait(callers, timeout=seconds, return_when="FIRST_COMPLETED")
    for caller in ended:
        caller.result()


async def _check_sum(client: _Client, keys: Sequence[bytes], expected: int) -> None:
    total = 0
    for at in range(0, len(keys), _READ_AT_ONCE):
        total += sum(await client.read(keys[at : at + _READ_AT_ONCE]))
    if total != expected:
        raise RuntimeError(f"an update was lost: the keys add up to {total}, not to {expected}")


def flo(nodes: int, partitions: int, settings: tuple[str, ...], counts: Counts) -> ComparedSystem:
    @asynccontextmanager
    async def open_clients(cluster: MeasuredCluster, number: int) -> AsyncGenerator[list[_Client]]:
        await wait_until_settled(cluster)
        async with AsyncExitStack() as stack:
            # etcd's callers have no time limit either, and the pauses between turns would count.
            clients = [FloClient(cluster.endpoints, timeout_ms=_PATIENT_MS) for _ in range(number)]
            yield [_FloClient(await stack.enter_async_context(each)) for each in clients]

    @contextmanager
    def start(directory: Path | None) -> Generator[_System]:
        with MeasuredCluster(nodes, partitions, directory, settings=settings) as cluster:
            clients = partial(open_clients, cluster)
            yield _System("flo", __version__, cluster.cpu_seconds, cluster.pids, clients, counts)

    about = f"nodes: {nodes}; all keys in one partition; a write is synced by a majority"
    return ComparedSystem("flo", about, dict.fromkeys(WORKLOADS, "transact"), lambda: None, start)


def etcd(counts: Counts) -> ComparedSystem:
    @asynccontextmanager
    async def open_clients(cluster: EtcdCluster, number: int) -> AsyncGenerator[Sequence[_Client]]:
        links = await connect(cluster.leader_port(), [StmConnection] * max(number, _ETCD_LINKS))
        try:
            yield links
        finally:
            await close(links)

    @contextmanager
    def start(directory: Path | None) -> Generator[_System]:
        with ServerProcesses("etcd", directory) as servers:
            cluster = EtcdCluster(servers)
            clients = partial(open_clients, cluster)
            yield _System(
                "etcd", cluster.version, cluster.cpu_seconds, cluster.pids, clients, counts
            )

    return replace(ETCD, operations=dict.fromkeys(WORKLOADS, "Txn, as its STM"), start=start)
