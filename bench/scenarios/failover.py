"""Measures how long writes stop when a node is killed or frozen.

One writer per partition that the node led, from before the fault, through a surviving node or with
Flo's client. A partition's gap is the time between the last acknowledgement before and the first
after it; a trial's value is the slowest partition's.
"""

import asyncio
import itertools
import statistics
import time
from collections.abc import AsyncGenerator, Iterator
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial
from typing import TypedDict

from bench.harness.cluster_view import leaders_of, wait_until_settled
from bench.harness.local_cluster import LocalCluster
from bench.load.closed_loop import LoadConnection, WindowResult, Workload
from flo import FloClient, FloError
from flo.wire.routing import partition_of

_BEFORE_S = 1.0
_TIMEOUT_S = 15.0
_VALUE_BYTES = 128


class _PartitionWriter:
    """Writes to one partition, one at a time, and notes when each write was acknowledged."""

    def __init__(self, frame: bytes) -> None:
        self._frame = frame
        self.acknowledged: list[float] = []
        self.sample = WindowResult()
        self._running = True

    def frames(self) -> Iterator[bytes]:
        """Yields the next request after the previous response."""
        while self._running:
            yield self._frame
            if len(self.sample.latencies) > len(self.acknowledged):
                self.acknowledged.append(time.perf_counter())

    def stop(self) -> None:
        self._running = False


class FailoverResult(TypedDict):
    """One fault."""

    node: int
    led: int
    """Number of partitions that lost their leader."""
    gap_s: float


async def run_failover(
    cluster: LocalCluster, trials: int, *, freeze: bool = False, client: bool = False
) -> list[FailoverResult]:
    """Prints and returns each trial; then median and maximum, in seconds."""
    rows: list[FailoverResult] = []
    for trial in range(trials):
        await wait_until_settled(cluster)
        victim = sorted(cluster.client_ports)[trial % len(cluster.client_ports)]
        value, led = await _trial(cluster, victim, freeze=freeze, client=client)
        rows.append({"node": victim, "led": led, "gap_s": round(value, 3)})
        print(
            f"trial {trial + 1}: node {victim} led {led} partitions, gap {value:.3f} s", flush=True
        )
        if not freeze:
            cluster.start(victim)
    values = [row["gap_s"] for row in rows]
    print(f"median {statistics.median(values):.3f} s, maximum {max(values):.3f} s")
    return rows


async def _trial(
    cluster: LocalCluster, victim: int, *, freeze: bool, client: bool
) -> tuple[float, int]:
    leaders = await leaders_of(cluster)
    led = [partition for partition, node in leaders.items() if node == victim]
    survivor = next(node for node in cluster.client_ports if node != victim)
    writing = _with_client(cluster, led) if client else _through(cluster, survivor, led)
    with ExitStack() as fault:
        async with writing as writers:
            await asyncio.sleep(_BEFORE_S)
            failed_at = time.perf_counter()
            if freeze:
                fault.enter_context(cluster.frozen(victim))
            else:
                cluster.kill(victim)
            while time.perf_counter() < failed_at + _TIMEOUT_S and not all(
                times and times[-1] > failed_at + 0.5 for times in writers
            ):
                await asyncio.sleep(0.05)
            await asyncio.sleep(_BEFORE_S)
    return max((longest_gap_s(times, failed_at) for times in writers), default=0.0), len(led)


def longest_gap_s(acknowledged: list[float], failed_at: float) -> float:
    """The gap around the fault; the whole wait if writes did not continue."""
    after = [at for at in acknowledged if at > failed_at]
    before = [at for at in acknowledged if at <= failed_at]
    if not after or after[-1] <= failed_at + 0.5:
        return _TIMEOUT_S
    # Answers in flight at the fault may still arrive, so use the longest gap.
    return max(b - a for a, b in itertools.pairwise((before[-1:] or [failed_at]) + after))


@asynccontextmanager
async def _through(
    cluster: LocalCluster, node: int, partitions: list[int]
) -> AsyncGenerator[list[list[float]]]:
    """Writes over plain connections to one node; yields each writer's times of acknowledgement."""
    frames = Workload.puts(
        keys=1000, value_bytes=_VALUE_BYTES, partitions=cluster.partitions
    ).frames
    loop = asyncio.get_running_loop()
    writers = [_PartitionWriter(frames[partition][0]) for partition in partitions]
    with ExitStack() as stack:
        for writer in writers:
            make = partial(LoadConnection, writer.frames(), writer.sample)
            _, link = await loop.create_connection(make, "127.0.0.1", cluster.client_ports[node])
            link.start(1)
            stack.callback(link.close)
            stack.callback(writer.stop)
        yield [writer.acknowledged for writer in writers]


@asynccontextmanager
async def _with_client(
    cluster: LocalCluster, partitions: list[int]
) -> AsyncGenerator[list[list[float]]]:
    """The same with one `FloClient`, which sends each write to its partition's leader."""

    async def write(partition: int, acknowledged: list[float]) -> None:
        keys = (b"key %d" % number for number in itertools.count())
        key = next(k for k in keys if partition_of(b"default", k, cluster.partitions) == partition)
        while True:
            with suppress(FloError):
                await client.kv.put(key, bytes(_VALUE_BYTES))
                acknowledged.append(time.perf_counter())

    times: list[list[float]] = [[] for _ in partitions]
    async with FloClient(cluster.endpoints) as client, asyncio.TaskGroup() as group:
        tasks = [group.create_task(write(*each)) for each in zip(partitions, times, strict=True)]
        yield times
        for task in tasks:
            task.cancel()
