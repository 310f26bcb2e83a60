"""Queues and streams with an account of all that was done to them, and what came of it."""

import asyncio
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple, Protocol, TypeVar

from bench.chaos.histories.deliveries import (
    NEVER_ANSWERED,
    Added,
    DeliveryLog,
    Place,
    Returned,
    StoredRecord,
    Taken,
)
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.loads.callers import CallOutcome, LoadClient
from bench.chaos.waiting import eventually
from flo import (
    DequeueOptions,
    FloClient,
    QueueConfigureOptions,
    StreamAppendOptions,
    StreamCreateOptions,
    StreamGroupCreateOptions,
    StreamGroupReadOptions,
    StreamID,
    StreamReadOptions,
    StreamRecord,
)

LEASE_MS = 2_000
LONG_LEASE_MS = 15_000
"""Of the few messages that are held for a while: it outlasts a restart of all nodes."""
BLOCK_MS = 500
PARTITIONS = 3
"""Of each stream."""
GROUP = "group"
KINDS = ("single", "batch", "taken", "acknowledged")
"""Calls that everything depends on."""
_DRAIN_MS = 100
_AHEAD_MAX = 100
"""Producers do not go further ahead of the consumers."""

_T = TypeVar("_T")


class DeliveredItem(NamedTuple):
    """What a consumer was given."""

    place: Place
    payload: bytes
    delivery: int
    added_ms: int
    """As the leader says."""


class DeliveryTarget(Protocol):
    """A queue, or a stream with a group."""

    @property
    def name(self) -> str: ...

    @property
    def lease_ms(self) -> int: ...

    async def create(self, client: FloClient) -> None: ...

    async def add(
        self, client: FloClient, payloads: Sequence[bytes], number: int
    ) -> list[Place]: ...

    async def take(
        self, client: FloClient, consumer: str, count: int, block_ms: int
    ) -> list[DeliveredItem]: ...

    async def give(self, client: FloClient, places: Sequence[Place], *, done: bool) -> None: ...

    async def left(self, client: FloClient) -> int:
        """How much is yet to be acknowledged."""
        ...


def clock_offset_s() -> float:
    """How far the clock that leaders go by is ahead of the one of the histories."""
    return time.time() - time.monotonic()


@dataclass
class DeliveryHistory:
    """One target and all that happened to it."""

    target: DeliveryTarget
    history: DeliveryLog = field(default_factory=DeliveryLog)
    counts: Counter[str] = field(default_factory=Counter[str])
    """Answered calls of each kind; "refused" and "unknown" are the others."""
    clock_offset_s: float = field(default_factory=clock_offset_s)
    room: asyncio.Event = field(default_factory=asyncio.Event)
    """Whether producers may continue."""

    def least(self) -> int:
        """Of the kinds that everything depends on, the number of the rarest."""
        return min(self.counts[kind] for kind in KINDS)

    def count(self, kind: str, call: CallOutcome[_T]) -> None:
        found = {OpOutcome.OK: kind, OpOutcome.FAILED: "refused", OpOutcome.UNKNOWN: "unknown"}
        self.counts[found[call.outcome]] += 1

    async def add(self, caller: LoadClient, payloads: Sequence[bytes], number: int) -> OpOutcome:
        # It is noted first, as a call that is cancelled may take effect too.
        added, index = self.history.added, len(self.history.added)
        added.append(Added(time.monotonic(), NEVER_ANSWERED, OpOutcome.UNKNOWN, tuple(payloads)))
        call = await caller.ended(self.target.add(caller.client, payloads, number))
        places = tuple(call.answer or ())
        added[index] = Added(call.start, call.end, call.outcome, tuple(payloads), places)
        self.count("single" if len(payloads) == 1 else "batch", call)
        self._moved("added", len(places))
        return call.outcome

    async def take(
        self, caller: LoadClient, consumer: str, count: int, block_ms: int = 0
    ) -> list[DeliveredItem]:
        return await self._take(self.target, caller, consumer, count, block_ms)

    async def take_for_long(self, caller: LoadClient) -> list[DeliveredItem]:
        """One message with a long lease; only a queue has leases of different lengths."""
        assert isinstance(self.target, QueueTarget)
        target = replace(self.target, lease_ms=LONG_LEASE_MS)
        items = await self._take(target, caller, "holder", 1, BLOCK_MS)
        self.counts["held"] += len(items)
        return items

    async def _take(
        self, target: DeliveryTarget, caller: LoadClient, consumer: str, count: int, block_ms: int
    ) -> list[DeliveredItem]:
        taking = target.take(caller.client, consumer, count, block_ms)
        call = await caller.ended(taking, waits=block_ms > 0)
        items = call.answer or []
        self.history.taken += [
            Taken(
                call.start,
                call.end,
                item.place,
                item.payload,
                target.lease_ms / 1000,
                item.delivery,
                item.added_ms / 1000 - self.clock_offset_s,
            )
            for item in items
        ]
        if items or call.outcome is not OpOutcome.OK:
            self.count("taken", call)
        return items

    async def give(self, caller: LoadClient, items: Sequence[DeliveredItem], *, done: bool) -> None:
        places = tuple(item.place for item in items)
        if not places:
            return
        returned, index = self.history.returned, len(self.history.returned)
        returned.append(Returned(time.monotonic(), NEVER_ANSWERED, OpOutcome.UNKNOWN, places, done))
        call = await caller.ended(self.target.give(caller.client, places, done=done))
        returned[index] = Returned(call.start, call.end, call.outcome, places, done)
        self.count("acknowledged" if done else "given back", call)
        self._moved("handled", len(places) if done else 0)

    def _moved(self, kind: str, messages: int) -> None:
        self.counts[kind] += messages
        if self.counts["added"] - self.counts["handled"] > _AHEAD_MAX:
            self.room.clear()
        else:
            self.room.set()

    async def drain(self, caller: LoadClient) -> None:
        """Takes and acknowledges all that is left."""

        async def nothing_left() -> bool:
            items = await self.take(caller, "last", 100, _DRAIN_MS)
            await self.give(caller, items, done=True)
            return not items and await caller.insist(self.target.left) == 0

        await eventually(f"{self.target.name} is drained", nothing_left)


@dataclass(frozen=True)
class QueueTarget:
    """Messages that are delivered until they are acknowledged, never dead letters."""

    name: str
    lease_ms: int = LEASE_MS

    async def create(self, client: FloClient) -> None:
        options = QueueConfigureOptions(visibility_ms=LEASE_MS, max_attempts=2**16 - 1)
        await client.queue.configure(self.name, options)

    async def add(self, client: FloClient, payloads: Sequence[bytes], number: int) -> list[Place]:
        if len(payloads) == 1:
            return [(await client.queue.enqueue(self.name, payloads[0]),)]
        return [(seq,) for seq in await client.queue.enqueue_batch(self.name, payloads)]

    async def take(
        self, client: FloClient, consumer: str, count: int, block_ms: int
    ) -> list[DeliveredItem]:
        options = DequeueOptions(block_ms=block_ms)
        if self.lease_ms != LEASE_MS:
            options.visibility_ms = self.lease_ms
        found = (await client.queue.dequeue(self.name, count, options)).messages
        # Without its delivery: an ack then counts whoever has the message, and its response says
        # so.
        return [
            DeliveredItem((int(each.seq),), each.payload, each.delivery_count, each.enqueued_at_ms)
            for each in found
        ]

    async def give(self, client: FloClient, places: Sequence[Place], *, done: bool) -> None:
        seqs = [place[0] for place in places]
        await (client.queue.ack(self.name, seqs) if done else client.queue.nack(self.name, seqs))

    async def left(self, client: FloClient) -> int:
        info = await client.queue.info(self.name)
        return info.ready + info.delayed + info.leased + info.dead


@dataclass(frozen=True)
class StreamTarget:
    """A stream, a group that shares it, and readers of everything."""

    name: str
    lease_ms: int = LEASE_MS

    async def create(self, client: FloClient) -> None:
        await client.stream.create(self.name, StreamCreateOptions(partitions=PARTITIONS))
        options = StreamGroupCreateOptions(ack_timeout_ms=self.lease_ms, max_deliver=0)
        await client.stream.group_create(self.name, GROUP, options)

    async def add(self, client: FloClient, payloads: Sequence[bytes], number: int) -> list[Place]:
        options = StreamAppendOptions(partition=number % PARTITIONS)
        if len(payloads) == 1:
            ids = [(await client.stream.append(self.name, payloads[0], options)).id]
        else:
            ids = await client.stream.append_batch(self.name, payloads, options)
        return [(each.timestamp_ms, each.sequence) for each in ids]

    async def take(
        self, client: FloClient, consumer: str, count: int, block_ms: int
    ) -> list[DeliveredItem]:
        options = StreamGroupReadOptions(count=count, block_ms=block_ms)
        found = (await client.stream.group_read(self.name, GROUP, consumer, options)).records
        return [
            DeliveredItem(stored(each).place, each.payload, 0, each.id.timestamp_ms)
            for each in found
        ]

    async def give(self, client: FloClient, places: Sequence[Place], *, done: bool) -> None:
        ids = [StreamID(place[0], place[1]) for place in places]
        stream = client.stream
        await (stream.group_ack if done else stream.group_nack)(self.name, GROUP, ids)

    async def left(self, client: FloClient) -> int:
        info = await client.stream.group_info(self.name, GROUP)
        return info.pending + info.lag

    async def read_all(
        self, client: FloClient, known: Sequence[StoredRecord] = ()
    ) -> list[StoredRecord]:
        """All records, page by page; the first of them may be `known`."""
        found = list(known)
        start = StreamID(found[-1].place[0], found[-1].place[1]).next() if found else StreamID()
        while True:
            options = StreamReadOptions(start=start, count=1_000)
            page = (await client.stream.read(self.name, options)).records
            if not page:
                return found
            found += map(stored, page)
            start = page[-1].id.next()


def stored(record: StreamRecord) -> StoredRecord:
    """What the judge knows of a record."""
    place = (record.id.timestamp_ms, record.id.sequence)
    return StoredRecord(place, record.payload, record.partition)
