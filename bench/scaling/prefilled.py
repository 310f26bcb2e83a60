"""Queues and streams with much data, and operations that keep their length.

All data is in one queue or stream, in the only partition of its cluster.
"""

import asyncio
import itertools
from collections.abc import Callable, Iterator
from typing import cast

from bench.harness.cluster_view import ask, leaders_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.load.frames import NAMESPACE, Workload, payload
from bench.load.multi_request import Dialogue, MultiRequestOp
from bench.load.operations import ids_of, sequences_of
from bench.load.rows import VALUE_BYTES
from flo.wire.messages.core import Body, Result
from flo.wire.messages.group import GroupAck, GroupRead
from flo.wire.messages.queue import (
    QueueAck,
    QueueDequeue,
    QueueEnqueue,
    QueueEnqueueBatch,
    QueueItem,
)
from flo.wire.messages.stream import Appended, StreamAppend, StreamId, StreamItem

NAME = b"long"
_GROUP, _CONSUMER = b"group", b"consumer"
_BATCH, _PATIENCE_S = 1_000, 30.0
_IDS = 20_000
"""Number of stream ids that are read repeatedly."""
_LEASE_MS = 300_000


async def fill_queue(cluster: MeasuredCluster, count: int) -> None:
    """Puts so many messages there."""
    item = QueueItem(payload(VALUE_BYTES))
    await _fill(cluster, count, lambda size: QueueEnqueueBatch(NAMESPACE, NAME, (item,) * size))


async def fill_stream(cluster: MeasuredCluster, count: int) -> list[StreamId]:
    """Appends records; returns the ids of some of them, evenly spread."""
    item = StreamItem(payload(VALUE_BYTES))
    answers = await _fill(
        cluster, count, lambda size: StreamAppend(NAMESPACE, NAME, (item,) * size)
    )
    found: list[StreamId] = []
    for answer, size in zip(answers, _sizes(count), strict=True):
        first = cast(Appended, answer).id
        steps = range(0, size, max(1, count // _IDS))
        found += [StreamId(first.timestamp_ms, first.sequence + step) for step in steps]
    return found


async def _fill(cluster: MeasuredCluster, count: int, make: Callable[[int], Body]) -> list[Result]:
    leaders = await leaders_of(cluster)
    port = cluster.client_ports[leaders[0]]
    return [await asyncio.to_thread(ask, port, make(size), _PATIENCE_S) for size in _sizes(count)]


def _sizes(count: int) -> list[int]:
    return [_BATCH] * (count // _BATCH) + [count % _BATCH] * bool(count % _BATCH)


def appends() -> Workload:
    """One record each."""
    item = StreamItem(payload(VALUE_BYTES))
    return Workload.of_names([NAME], lambda name: [StreamAppend(NAMESPACE, name, (item,))])


def take_and_put() -> MultiRequestOp:
    """Takes a message, then acknowledges it and adds another one at the same time."""
    return _again(_take_and_put)


def follow_and_append() -> MultiRequestOp:
    """Reads a record as a group, then acknowledges it and appends another one at the same time."""
    return _again(_follow_and_append)


def _again(dialogue: Callable[[bytes], Dialogue]) -> MultiRequestOp:
    def begin(_name: bytes, payload: bytes) -> Iterator[Dialogue]:
        return map(dialogue, itertools.repeat(payload))

    return MultiRequestOp(begin)


def _take_and_put(payload: bytes) -> Dialogue:
    (answer,) = yield (QueueDequeue(NAMESPACE, NAME, 1, 0, _LEASE_MS),)
    ack = QueueAck(NAMESPACE, NAME, sequences_of(answer))
    yield (ack, QueueEnqueue(NAMESPACE, NAME, payload))


def _follow_and_append(payload: bytes) -> Dialogue:
    (answer,) = yield (GroupRead(NAMESPACE, NAME, _GROUP, _CONSUMER, 1),)
    ack = GroupAck(NAMESPACE, NAME, _GROUP, _CONSUMER, ids_of(answer))
    yield (ack, StreamAppend(NAMESPACE, NAME, (StreamItem(payload),)))
