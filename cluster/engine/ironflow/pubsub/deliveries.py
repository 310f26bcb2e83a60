"""Turns records into the messages of subscriptions, once for all subscribers that want the same."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiContext, Message, StreamBatch
from cluster.engine.ironflow.shared_state import SharedReadsAndLocks
from flo.functions._sourcing.log import EventLogReader, sequence_of
from flo.functions._sourcing.selection import DecodedRecords, Delivery, TopicSelector
from flo.functions._store.event_records import Event, encode_event
from flo.wire.messages.stream import StreamId, StreamRecord

_KEPT_S = 1
_KEPT_BYTES_MAX = 4 << 20
_LINGER_S, _LINGER_MAX_S = 0.0002, 0.025
"""For each subscriber of a stream, and in all."""


class DeliveryFormat(NamedTuple):
    """All that decides how a delivery looks. Subscriptions with the same id choose the same."""

    shape: "Callable[[DeliveryFormat, Delivery], Message]"
    subscription_id: str
    namespace: str
    has_metadata: bool

    def batch(self, deliveries: Sequence[Delivery]) -> StreamBatch:
        return StreamBatch([self.shape(self, each) for each in deliveries])


def as_message(form: DeliveryFormat, delivery: Delivery) -> Message:
    """A `SubscriptionEvent` of Connect."""
    message = {
        "subscription_id": form.subscription_id,
        "event_id": delivery.event_id,
        "topic": delivery.topic,
        "data": delivery.data,
        "sequence": sequence_of(delivery.record.id),
        "delivery_attempt": delivery.attempt,
    }
    if form.has_metadata:
        source, custom = delivery.fields.get("source"), delivery.fields.get("metadata")
        message["metadata"] = {
            "timestamp": delivery.record.id.timestamp_ms,
            "source": source if isinstance(source, str) else None,
            "namespace": form.namespace,
            "custom": custom if isinstance(custom, dict) else None,
        }
    return message


class RecordPage(DecodedRecords):
    """The records of one read, with what subscribers have made of them."""

    def __init__(self, records: Sequence[StreamRecord]) -> None:
        super().__init__(records)
        self._batches: dict[DeliveryFormat, StreamBatch] = {}
        self._locks: dict[DeliveryFormat, asyncio.Lock] = {}

    async def batch(self, selection: TopicSelector, form: DeliveryFormat) -> StreamBatch:
        if form not in self._batches:
            async with self._locks.setdefault(form, asyncio.Lock()):
                if form not in self._batches:
                    self._batches[form] = form.batch(await self.select(selection))
        return self._batches[form]


ReadPage = Callable[[], Coroutine[None, None, RecordPage]]
"""Returns a subscription's next page, which may be empty."""
Source = tuple[bytes, bytes]
"""A namespace, and the name of what is read there."""


def system_record(position: StreamId, event_id: str, topic: str, data: bytes) -> StreamRecord:
    """A message in the form of `@topics` that is not stored. `data` is JSON."""
    message = Event(event_id, topic, position.timestamp_ms, data, "system")
    return StreamRecord(position, encode_event(message))


class RecordPageCache:
    """A part of the site. Subscribers at one position get the same page, also a moment later, so
    they stay together. One that falls further behind reads by itself."""

    def __init__(self, site: ApiContext) -> None:
        self._sharing = site.part(SharedReadsAndLocks)
        self._recent: dict[Hashable, RecordPage] = {}
        self._bytes = 0
        self._followers: Counter[Source] = Counter()

    @contextmanager
    def following(self, place: Source) -> Iterator[None]:
        self._followers[place] += 1
        try:
            yield
        finally:
            self._followers[place] -= 1
            if not self._followers[place]:
                del self._followers[place]

    async def after(self, log: EventLogReader, position: StreamId) -> RecordPage:
        """The next records, through any outage; none if a long wait has brought none."""

        async def read() -> RecordPage:
            return RecordPage(await log.wait(position))

        return await self.shared((log.gateway.namespace, log.stream), position, read)

    async def shared(
        self, place: Source, position: Hashable, read: Callable[[], Awaitable[RecordPage]]
    ) -> RecordPage:
        key = RecordPageCache, place, position
        if page := self._recent.get(key):
            await asyncio.sleep(0)
            return page
        return await self._sharing.read(key, partial(self._read, place, key, read))

    async def _read(
        self, place: Source, key: Hashable, read: Callable[[], Awaitable[RecordPage]]
    ) -> RecordPage:
        # A page costs a write for each subscriber, so under load many wait for a fuller one.
        followers = self._followers[place]
        await asyncio.sleep(min(_LINGER_MAX_S, _LINGER_S * (followers - 1)))
        page = await read()
        size = sum([len(record.payload) for record in page.records])
        if page.records and followers > 1 and self._bytes + size <= _KEPT_BYTES_MAX:
            self._recent[key] = page
            self._bytes += size
            asyncio.get_running_loop().call_later(_KEPT_S, self._forget, key, size)
        return page

    def _forget(self, key: Hashable, size: int) -> None:
        self._recent.pop(key, None)
        self._bytes -= size
