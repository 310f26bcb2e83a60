"""The dimensions of the scaling benchmark, and their measurements."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from random import Random
from typing import NamedTuple

from bench.harness.cluster_view import leaders_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.load import frames
from bench.load.closed_loop import preload
from bench.load.frames import NAMESPACE, Workload, payload
from bench.load.rows import VALUE_BYTES
from bench.scaling import prefilled
from bench.scaling.many_connections import busy_crowd, idle_crowd
from bench.scaling.runner import DimensionPoint, ScalingLoad, ScalingRunner
from flo.wire.messages.core import KvGet, KvPut

NODES_PARTITIONS = 30
"""For clusters with different numbers of nodes: 1, 3, 5 and 6 nodes lead equally many partitions
each."""

_KEY = b"scaling-%09d"
_CHUNK, _CHUNK_TRIES = 50_000, 5
_DRAWN = 100_000
"""Number of keys that are written and read, however many exist."""
_FEW, _MANY = 64, 512


async def nodes(lab: ScalingRunner, values: Sequence[int]) -> None:
    """Clusters of so many nodes."""
    for at in values:
        lab.begin("nodes", at)
        async with lab.cluster(nodes=at, partitions=NODES_PARTITIONS) as cluster:
            cases = [("put", _FEW), ("put", _MANY), ("get", _FEW), ("get", _MANY)]
            await lab.on_keys(DimensionPoint("nodes", at, cluster), cases)


async def partitions(lab: ScalingRunner, values: Sequence[int]) -> None:
    """Clusters of so many partitions."""
    for at in values:
        lab.begin("partitions", at)
        async with lab.cluster(partitions=at) as cluster:
            cases = [("put", _FEW), ("put", _MANY), ("get", _FEW), ("get", _MANY)]
            await lab.on_keys(DimensionPoint("partitions", at, cluster), cases)


async def value_bytes(lab: ScalingRunner, values: Sequence[int]) -> None:
    """Values of such a size; with different concurrency, for the model."""
    for at in values:
        lab.begin("value-bytes", at)
        async with lab.cluster() as cluster:
            cases = [("put", 1), ("put", 8), ("put", _FEW), ("put", _MANY), ("get", _FEW)]
            await lab.on_keys(DimensionPoint("value-bytes", at, cluster, at), cases)


async def keys(lab: ScalingRunner, values: Sequence[int]) -> None:
    """One cluster, filled step by step."""
    there = 0
    async with lab.cluster() as cluster:
        for at in sorted(values):
            lab.begin("keys", at)
            await fill_keys(cluster, there, at)
            there = at
            drawn = Random(1).sample(range(at), min(at, _DRAWN))
            gets = Workload.of_keys(
                cluster.partitions, (KvGet(NAMESPACE, _KEY % number) for number in drawn)
            )
            loads = [
                lab.framed(cluster, "put", _puts(cluster, drawn), _FEW),
                lab.framed(cluster, "get", gets, _FEW),
            ]
            await lab.measure(DimensionPoint("keys", at, cluster), loads)


async def connections(lab: ScalingRunner, values: Sequence[int]) -> None:
    """Idle connections beside a few busy ones; then the same number of busy ones."""
    async with lab.cluster() as cluster:
        puts = Workload.puts(keys=_CHUNK, value_bytes=VALUE_BYTES, partitions=cluster.partitions)
        for at in values:
            lab.begin("connections", at)
            place = DimensionPoint("connections", at, cluster)
            async with idle_crowd(cluster, at):
                await lab.on_keys(place, [("put", _FEW), ("get", _FEW)])
            busy = partial(busy_crowd, cluster, puts, at, lab.plan.window)
            await lab.measure(place, [ScalingLoad("put, each one", at, busy)], idle=False)


async def queue_length(lab: ScalingRunner, values: Sequence[int]) -> None:
    """A queue with so many messages."""
    for at in values:
        lab.begin("queue-length", at)
        async with lab.cluster(partitions=1) as cluster:
            await prefilled.fill_queue(cluster, at)
            take = lab.talked(cluster, "dequeue+enqueue", prefilled.take_and_put(), _at_most(at))
            await lab.measure(DimensionPoint("queue-length", at, cluster), [take])


async def stream_length(lab: ScalingRunner, values: Sequence[int]) -> None:
    """A stream with so many records."""
    for at in values:
        lab.begin("stream-length", at)
        async with lab.cluster(partitions=1) as cluster:
            ids = await prefilled.fill_stream(cluster, at)
            reads = frames.reads({prefilled.NAME: ids}, 1)
            loads = [
                lab.framed(cluster, "append", prefilled.appends(), _FEW),
                lab.framed(cluster, "read", reads, _FEW),
                lab.talked(cluster, "group+append", prefilled.follow_and_append(), _at_most(at)),
            ]
            await lab.measure(DimensionPoint("stream-length", at, cluster), loads)


async def fill_keys(cluster: MeasuredCluster, begin: int, end: int) -> None:
    """Writes a range of keys, and retries refused requests."""
    for first in range(begin, end, _CHUNK):
        puts = _puts(cluster, range(first, min(first + _CHUNK, end)))
        for left in reversed(range(_CHUNK_TRIES)):
            try:
                await preload(cluster.addresses, puts, await leaders_of(cluster))
                break
            except RuntimeError:
                if not left:
                    raise


def _puts(cluster: MeasuredCluster, numbers: Sequence[int]) -> Workload:
    value = payload(VALUE_BYTES)
    return Workload.of_keys(
        cluster.partitions, (KvPut(NAMESPACE, _KEY % number, value) for number in numbers)
    )


def _at_most(length: int) -> int:
    """Limits the concurrency, so that operations never take all messages."""
    return min(_FEW, max(1, length // 10))


class ScalingDimension(NamedTuple):
    """One dimension."""

    measure: Callable[[ScalingRunner, Sequence[int]], Awaitable[None]]
    points: tuple[int, ...]
    """The default points."""
    least: int
    most: int
    about: str


DIMENSIONS = {
    "nodes": ScalingDimension(
        nodes, (1, 3, 5, 6), 1, 9, "nodes in the cluster, all on this machine"
    ),
    "partitions": ScalingDimension(
        partitions, (1, 3, 8, 16, 64), 1, 256, "partitions in the cluster"
    ),
    "keys": ScalingDimension(
        keys, (10_000, 100_000, 1_000_000, 5_000_000), 100, 50_000_000, "keys to preload"
    ),
    "value-bytes": ScalingDimension(
        value_bytes, (16, 128, 1024, 8192, 65536), 1, 64 << 10, "bytes per value"
    ),
    "connections": ScalingDimension(
        connections,
        (1, 100, 500, 2000),
        1,
        9_000,
        "client connections, measured idle and then busy",
    ),
    "queue-length": ScalingDimension(
        queue_length, (1_000, 100_000, 1_000_000), 10, 100_000_000, "messages in a queue"
    ),
    "stream-length": ScalingDimension(
        stream_length, (1_000, 100_000, 1_000_000), 10, 100_000_000, "records in a stream"
    ),
}
"""By name, in the order of measurement."""
