"""A closed-loop load of operations with several requests: see `bench.load.operations`.

A fixed number of operations runs at a time, spread evenly over the partitions. Each uses the leader
of its partition, or any node, over one connection per node or caller. Then the next one begins.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Generator, Iterator
from contextlib import asynccontextmanager
from functools import partial
from struct import Struct
from typing import NamedTuple, TypeAlias, cast

from bench.load.connector import PLAIN, ConnectOptions
from bench.load.consumers import ConsumeOperation, ConsumerLoop, batch_sizes
from bench.load.consumers import RanDryError as RanDryError
from bench.load.frames import OWN_SPACE, BenchKeyspace, fresh_names
from bench.load.window import MeasurementWindow, WindowResult, measure
from flo.wire.connection import ClientConnection
from flo.wire.frames import HEADER_BYTES
from flo.wire.messages.core import Body, Result
from flo.wire.routing import partition_of
from flo.wire.status import Refusal

Dialogue: TypeAlias = Generator[tuple[Body, ...], tuple[Result, ...], None]
"""One operation: it yields requests to send together, and receives their responses."""

_STOCK_BATCH, _STOCK_BATCH_BYTES, _STOCK_OUTSTANDING = 1_000, 256 << 10, 4
_STOCK_BYTES = 8 << 20
"""Limit on unanswered bytes, as large requests would be refused otherwise."""
_STOCK_TRIES, _STOCK_PAUSE_S = 60, 0.5
_answer_header = Struct("<4xIQ5xB").unpack_from
"""Length, request id and status."""


class MultiRequestOp(NamedTuple):
    """One kind of operation."""

    begin: Callable[[bytes, bytes], Iterator[Dialogue]] | ConsumeOperation
    """Yields operations, given the name of a queue, stream or routing key, and a payload; or says
    what they take and acknowledge."""
    fill: Callable[[bytes, bytes, int], Body] | None = None
    """The request that adds this many payloads before the measurement."""
    size: int = 1
    """Number of items that each operation takes."""


class MultiplexedConnection(asyncio.Protocol):
    """One connection with many concurrent dialogues."""

    def __init__(self) -> None:
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Ends with an error when the connection fails."""
        self._codec = ClientConnection()
        self._waiting: dict[int, tuple[OperationLoop, int]] = {}
        """The slot of each request, and its position among those sent together."""
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.failed.done():
            self.failed.set_exception(exc or ConnectionError("a node closed the connection"))

    def data_received(self, data: bytes) -> None:
        frames: list[bytes] = []
        try:
            for answer in self._codec.receive(data):
                slot, place = self._waiting.pop(answer.request_id)
                self._request(slot, slot.go_on(place, answer.result), frames)
        except RanDryError as error:
            if not self.failed.done():
                self.failed.set_exception(error)
        self._transport.write(b"".join(frames))

    def begin(self, slot: "OperationLoop") -> None:
        frames: list[bytes] = []
        self._request(slot, slot.begin(), frames)
        self._transport.write(b"".join(frames))

    def close(self) -> None:
        self.failed.cancel()
        self._transport.abort()

    def _request(
        self, slot: "OperationLoop", bodies: tuple[Body, ...], frames: list[bytes]
    ) -> None:
        for place, body in enumerate(bodies):
            number, frame = self._codec.request(body)
            self._waiting[number] = slot, place
            frames.append(frame)


class ConsumerConnection(MultiplexedConnection):
    """One connection with many concurrent `ConsumerLoop`s instead."""

    def __init__(self) -> None:
        super().__init__()
        self._takers: dict[int, ConsumerLoop] = {}
        self._rest = b""

    def add(self, taker: ConsumerLoop) -> None:
        self._takers[taker.number] = taker
        self._transport.write(taker.begin(time.perf_counter()))

    def data_received(self, data: bytes) -> None:
        try:
            self._transport.write(b"".join(self._go_on(self._rest + data)))
        except RanDryError as error:
            self.connection_lost(error)
            self._transport.abort()

    def _go_on(self, data: bytes) -> list[bytes]:
        frames: list[bytes] = []
        now, at, size = time.perf_counter(), 0, len(data)
        while (start := at + HEADER_BYTES) <= size:
            length, request_id, status = _answer_header(data, at)
            if start + length > size:
                break
            taker = self._takers.get(request_id >> 1)
            if taker is None:
                break  # The node refuses the connection, and closes it.
            if status:
                frames.append(taker.refused(now))
            elif request_id & 1:
                frames.append(taker.answered(now))
            else:
                frames.append(taker.taken(data, start, now))
            at = start + length
        self._rest = data[at:]
        return frames


class OperationLoop:
    """Runs one operation after the other, and sends nothing after the last."""

    def __init__(self, dialogues: Iterator[Dialogue], sample: WindowResult) -> None:
        self.ended = False
        self._dialogues = dialogues
        self._sample = sample
        self._current: Dialogue
        self._begun = 0.0
        self._answers: dict[int, Result | Refusal] = {}
        self._expected = 0

    def begin(self) -> tuple[Body, ...]:
        current = next(self._dialogues, None)
        if current is None:
            self.ended = True
            return ()
        self._current = current
        self._begun = time.perf_counter()
        return self._sent(next(current))

    def finish(self) -> None:
        """Makes the present operation the last."""
        self._dialogues = iter(())

    def go_on(self, place: int, result: Result | Refusal) -> tuple[Body, ...]:
        """Handles one response; returns the next requests after the last response."""
        self._answers[place] = result
        if len(self._answers) < self._expected:
            return ()
        results = [self._answers[each] for each in range(self._expected)]
        succeeded = tuple(each for each in results if not isinstance(each, Refusal))
        if len(succeeded) < len(results):
            self._sample.errors += 1
            self._current.close()
            return self.begin()
        try:
            return self._sent(self._current.send(succeeded))
        except StopIteration:
            self._sample.latencies.append(time.perf_counter() - self._begun)
            return self.begin()

    def _sent(self, bodies: tuple[Body, ...]) -> tuple[Body, ...]:
        self._answers.clear()
        self._expected = len(bodies)
        return bodies


class TargetCluster(NamedTuple):
    """The cluster that runs the operations."""

    addresses: dict[int, tuple[str, int]]
    leaders: dict[int, int]
    """Partition to node."""
    payload: bytes
    spread: bool = False
    """Send operations to all nodes equally, not to leaders."""
    space: BenchKeyspace = OWN_SPACE
    entrance: ConnectOptions = PLAIN


async def run_dialogues(
    stage: TargetCluster,
    operation: MultiRequestOp,
    *,
    outstanding: int,
    stock: int,
    window: MeasurementWindow,
    cpu_seconds: Callable[[], float],
    per_caller: bool = False,
) -> WindowResult:
    """Keeps `outstanding` operations running during the window.

    If operations take data, `stock` payloads are added first. Raises RanDryError if these run out.
    """
    begin = operation.begin
    names = fresh_names(len(stage.leaders), stage.space)[:outstanding]
    sizes = [operation.size] * outstanding
    if isinstance(begin, ConsumeOperation) and begin.in_batches:
        names, sizes = names[:1], batch_sizes(outstanding)
    if operation.fill is not None:
        await _fill(stage, operation, names, stock)
    sample = WindowResult()
    slots: list[OperationLoop] = []
    kind = ConsumerConnection if isinstance(begin, ConsumeOperation) else MultiplexedConnection
    nodes = {number: _node_of_caller(stage, names, number) for number in range(len(sizes))}
    async with connected(stage, kind, nodes if per_caller else None) as talks:
        for number, size in enumerate(sizes):
            name = names[number % len(names)]
            talk = talks[number if per_caller else nodes[number]]
            if isinstance(begin, ConsumeOperation):
                cast(ConsumerConnection, talk).add(
                    ConsumerLoop(number + 1, begin, name, size, sample)
                )
            else:
                slots.append(OperationLoop(begin(name, stage.payload), sample))
                talk.begin(slots[-1])
        measured = await measure(sample, window, cpu_seconds, partial(watch, talks))
        # An abandoned transaction would count against its node's limit for a minute.
        for slot in slots:
            slot.finish()
        while not all(slot.ended for slot in slots):
            await watch(talks, 0.002)
        return measured


async def _fill(
    stage: TargetCluster, operation: MultiRequestOp, names: list[bytes], stock: int
) -> None:
    """Retries refused batches: large ones can fill a log faster than it is compacted."""
    count = min(_STOCK_BATCH, _STOCK_BATCH_BYTES // max(1, len(stage.payload)))
    missing = -(-stock // count)
    async with connected(stage) as talks:
        for _ in range(_STOCK_TRIES):
            missing = await _put(stage, talks, operation, names, batches=missing, count=count)
            if not missing:
                return
            await watch(talks, _STOCK_PAUSE_S)
    raise RuntimeError(f"{missing} batches were rejected during preloading: lower --keys")


async def _put(
    stage: TargetCluster,
    talks: dict[int, MultiplexedConnection],
    operation: MultiRequestOp,
    names: list[bytes],
    *,
    batches: int,
    count: int,
) -> int:
    """Sends this many batches, evenly; returns how many were refused."""
    fill = operation.fill
    assert fill is not None

    def one(name: bytes) -> Dialogue:
        yield (fill(name, stage.payload, count),)

    at_once = _STOCK_BYTES // (len(names) * count * max(1, len(stage.payload)))
    sample = WindowResult()
    slots: list[OperationLoop] = []
    for name in names:
        dialogues = iter([one(name) for _ in range(-(-batches // len(names)))])
        for _ in range(max(1, min(at_once, _STOCK_OUTSTANDING))):
            slots.append(OperationLoop(dialogues, sample))
            talks[_leader(stage, name)].begin(slots[-1])
    while not all(slot.ended for slot in slots):
        await watch(talks, 0.01)
    return sample.errors


async def converse(stage: TargetCluster, name: bytes, dialogue: Dialogue) -> None:
    """Runs one dialogue at the leader of a name. RuntimeError if a request is refused."""
    sample = WindowResult()
    slot = OperationLoop(iter([dialogue]), sample)
    async with connected(stage) as talks:
        talks[_leader(stage, name)].begin(slot)
        while not slot.ended:
            await watch(talks, 0.002)
    if sample.errors:
        raise RuntimeError(f"a request for {name.decode()} was refused before the measurement")


def _node_of_caller(stage: TargetCluster, names: list[bytes], number: int) -> int:
    if not stage.spread:
        return _leader(stage, names[number % len(names)])
    # Shift by one in each round, so that every name is used at every node.
    return sorted(stage.addresses)[(number + number // len(names)) % len(stage.addresses)]


def _leader(stage: TargetCluster, name: bytes) -> int:
    return stage.leaders[partition_of(stage.space.namespace, name, len(stage.leaders))]


@asynccontextmanager
async def connected(
    stage: TargetCluster,
    kind: type[MultiplexedConnection] = MultiplexedConnection,
    callers: dict[int, int] | None = None,
) -> AsyncGenerator[dict[int, MultiplexedConnection]]:
    """A connection to each node that operations talk to, or that leads.

    If `callers` maps callers to their nodes, there is one for each caller instead.
    """
    nodes = sorted(stage.addresses if stage.spread else set(stage.leaders.values()))
    talks: dict[int, MultiplexedConnection] = {}
    try:
        for key, node in (callers or {node: node for node in nodes}).items():
            talks[key] = await stage.entrance.connect(kind, stage.addresses[node])
        yield talks
    finally:
        for talk in talks.values():
            talk.close()


async def watch(talks: dict[int, MultiplexedConnection], seconds: float) -> None:
    """Waits this long, but raises at once if a connection fails."""
    failing = [talk.failed for talk in talks.values()]
    failed, _ = await asyncio.wait(failing, timeout=seconds, return_when="FIRST_COMPLETED")
    for each in failed:
        each.result()
