"""All operations of `flo bench run`."""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple, Protocol, cast

from bench.load import frames
from bench.load.closed_loop import preload, run_load
from bench.load.connector import ConnectOptions
from bench.load.frames import BenchKeyspace, RequestParameters, StreamIds, Workload, payload
from bench.load.multi_request import Dialogue, RanDryError, TargetCluster, converse, run_dialogues
from bench.load.operations import operations_in
from bench.load.rows import Clients
from bench.load.window import MeasurementWindow, WindowResult
from flo.wire.messages.stream import Appended, StreamAppend, StreamId, StreamItem

WORKLOADS = {
    "put": "write a key",
    "get": "read a key, linearizable",
    "get-stale": "read a key from the contacted node's replica, possibly stale",
    "mget16": "read 16 random keys across several partitions",
    "scan": "read a page of up to 100 keys with values, across all partitions",
    "txn3": "begin, write three keys, commit",
    "mixed": "80 % get, 20 % put, with a zipfian key distribution (theta 0.99, as in YCSB)",
    "enqueue": "put a message into a queue",
    "dequeue": "dequeue a message and acknowledge it",
    "dequeue10": "dequeue ten messages and acknowledge them",
    "consume": "acknowledge the last message and dequeue the next, pipelined",
    "prefetch": "like consume, in batches by a few consumers of one queue; counts messages",
    "append": "append a record to a stream",
    "publish": "like append, but all clients share one stream",
    "read": "read a record from a random position",
    "read10": "read ten records from a random position",
    "group": "read a record in a consumer group and acknowledge it",
    "follow": "acknowledge a consumer group's last record and read the next, pipelined",
    "pull": "like group, in batches by a few consumers of one stream; counts records",
    "group10": "read ten records in a consumer group and acknowledge them",
}
"""Describes each operation."""

ON_KEYS = frozenset({"put", "get", "get-stale", "mget16", "scan", "txn3", "mixed"})
"""The other operations make queues or streams."""

ANYWHERE = frozenset({"mget16", "scan"})
"""Operations on several partitions, which have no single leader."""

KEYS = 100_000
KEYS_BYTES_MAX = 256 << 20
_STOCK_TRIES, _STOCK_GROWTH = 4, 3
_RECORDS, _RECORDS_BYTES, _APPEND_BYTES = 1_000, 16 << 20, 256 << 10
"""Limits on the records of each stream, and on the size of the requests that fill it."""


class MeasurableCluster(Protocol):
    """A cluster that a bench has started, or a user's."""

    partitions: int
    space: BenchKeyspace
    entrance: ConnectOptions

    @property
    def addresses(self) -> dict[int, tuple[str, int]]: ...

    async def leaders(self) -> dict[int, int]:
        """For each partition, the key in `addresses` to which its requests go."""
        ...

    def cpu_seconds(self) -> float: ...


class WorkloadSpec(NamedTuple):
    """What is measured in one row."""

    operation: str
    """One of WORKLOADS."""
    clients: Clients
    outstanding: int
    per_caller: bool = False
    """Whether each caller has a connection of its own."""


class _SingleRequestOperation(NamedTuple):
    """An operation of one request."""

    make: Callable[[RequestParameters], Workload]
    needs_keys: bool = False


def _puts(parameters: RequestParameters) -> Workload:
    return Workload.puts(
        keys=parameters.keys,
        value_bytes=parameters.value_bytes,
        partitions=parameters.partitions,
        space=parameters.space,
    )


def _gets(parameters: RequestParameters, *, stale: bool = False) -> Workload:
    return Workload.gets(
        keys=parameters.keys, partitions=parameters.partitions, stale=stale, space=parameters.space
    )


_FRAMED = {
    "put": _SingleRequestOperation(_puts, needs_keys=True),
    "get": _SingleRequestOperation(_gets, needs_keys=True),
    "get-stale": _SingleRequestOperation(partial(_gets, stale=True), needs_keys=True),
    "mget16": _SingleRequestOperation(frames.mgets, needs_keys=True),
    "scan": _SingleRequestOperation(frames.scans, needs_keys=True),
    "mixed": _SingleRequestOperation(frames.mixed, needs_keys=True),
    "enqueue": _SingleRequestOperation(frames.enqueues),
    "append": _SingleRequestOperation(frames.appends),
    "publish": _SingleRequestOperation(partial(frames.appends, streams=1)),
}
_READS = {"read": 1, "read10": 10}


class WorkloadRunner:
    """Measures operations with values of one size, and prepares their data.

    `keys`: number of keys, and of payloads to take. None is 100,000, but at most 256 MiB, and more
    payloads if all were taken before the window ended.
    """

    def __init__(
        self, cluster: MeasurableCluster, value_bytes: int, keys: int | None = None
    ) -> None:
        self._cluster = cluster
        self._stock = keys or min(KEYS, KEYS_BYTES_MAX // value_bytes)
        self._tries = 1 if keys else _STOCK_TRIES
        self._parameters = RequestParameters(
            cluster.partitions, self._stock, value_bytes, cluster.space
        )
        self._operations = operations_in(cluster.space.namespace)
        self._value = payload(value_bytes)
        self._made: dict[str, Workload] = {}
        self.has_keys = False
        """Whether all keys are written. If not, the first operation that needs them does it."""

    async def sample(self, target: WorkloadSpec, window: MeasurementWindow) -> WindowResult:
        """One warm-up and one measured window. Raises RanDryError, ConnectionError."""
        if target.operation in self._operations:
            for _ in range(self._tries - 1):
                try:
                    return await self.sample_from(target, window, self._stock)
                except RanDryError:
                    self._stock *= _STOCK_GROWTH
            return await self.sample_from(target, window, self._stock)
        workload = await self._prepared(target.operation)
        return await run_load(
            self._cluster.addresses,
            workload,
            leaders=await self._cluster.leaders() if target.clients == "leaders" else None,
            outstanding=target.outstanding,
            per_caller=target.per_caller,
            window=window,
            cpu_seconds=self._cluster.cpu_seconds,
            entrance=self._cluster.entrance,
        )

    async def _stage(self, *, spread: bool = False) -> TargetCluster:
        cluster = self._cluster
        leaders = await cluster.leaders()
        return TargetCluster(
            cluster.addresses, leaders, self._value, spread, cluster.space, cluster.entrance
        )

    async def sample_from(
        self, target: WorkloadSpec, window: MeasurementWindow, stock: int
    ) -> WindowResult:
        """As `sample`, for an operation of several requests, with data for so many of them."""
        operation = self._operations[target.operation]
        return await run_dialogues(
            await self._stage(spread=target.clients == "spread"),
            operation,
            outstanding=target.outstanding,
            per_caller=target.per_caller,
            stock=stock * min(operation.size, 4),
            window=window,
            cpu_seconds=self._cluster.cpu_seconds,
        )

    async def _prepared(self, operation: str) -> Workload:
        if operation not in self._made:
            self._made[operation] = await self._make(operation)
        return self._made[operation]

    async def _make(self, operation: str) -> Workload:
        if operation in _READS:
            limit = _READS[operation]
            return frames.reads(await self._streams(limit), limit, self._cluster.space.namespace)
        framed = _FRAMED[operation]
        if framed.needs_keys:
            await self.write_keys()
        return framed.make(self._parameters)

    async def write_keys(self) -> None:
        """Puts every key, unless that is done."""
        if not self.has_keys:
            puts, stage = _puts(self._parameters), await self._stage()
            await preload(stage.addresses, puts, stage.leaders, entrance=stage.entrance)
            self.has_keys = True

    async def _streams(self, limit: int) -> StreamIds:
        """Fills a stream in each partition; returns ids from which `limit` records can be read."""
        stage = await self._stage()
        found: StreamIds = {}
        for name in frames.fresh_names(self._cluster.partitions, stage.space):
            ids: list[StreamId] = []
            await converse(stage, name, self._fill_stream(name, ids))
            found[name] = ids[: len(ids) - limit + 1]
        return found

    def _fill_stream(self, name: bytes, ids: list[StreamId]) -> Dialogue:
        """Adds the ids of the new records to `ids`."""
        records = max(10, min(_RECORDS, _RECORDS_BYTES // len(self._value)))
        each = min(records, max(1, _APPEND_BYTES // len(self._value)))
        body = StreamAppend(self._cluster.space.namespace, name, (StreamItem(self._value),) * each)
        while len(ids) < records:
            (answer,) = yield (body,)
            first = cast(Appended, answer).id
            ids += [StreamId(first.timestamp_ms, first.sequence + number) for number in range(each)]
