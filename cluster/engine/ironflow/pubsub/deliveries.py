"""Turns records into the messages of subscriptions, once for all subscribers that want the same."""

import asyncio
from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from time import monotonic
from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiContext, Message, StreamBatch
from cluster.engine.ironflow.pubsub.field_filters import field_filter_of
from cluster.engine.ironflow.shared_state import SharedReadsAndLocks
from cluster.engine.ironflow.values import stored, time_text
from flo.functions._sourcing.log import EventLogReader, sequence_of
from flo.functions._sourcing.subscribing import APPENDED, ENTITY, TopicFilter
from flo.functions._store import expressions
from flo.functions._store.topics import PUBLISHED
from flo.wire.messages.stream import StreamId, StreamRecord

_VARIABLES = ("data", "topic", "name", "timestamp")
_TURN_S = 0.005
_KEPT_S = 1
_KEPT_BYTES_MAX = 4 << 20
_LINGER_S, _LINGER_MAX_S = 0.0002, 0.025
"""For each subscriber of a stream, and in all."""


class Delivery(NamedTuple):
    record: StreamRecord
    topic: str
    event_id: str
    data: object
    fields: Message
    """All of the record."""
    attempt: int = 1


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


class TopicSelector:
    """A pattern with a filter."""

    def __init__(self, pattern: str, expression: str = "") -> None:
        """Raises ValidationError."""
        self.choice = TopicFilter(pattern)
        self.filter = expression
        self._short = field_filter_of(expression)
        if expression and self._short is None:
            expressions.check(expression, _VARIABLES)

    async def pick(self, records: Sequence[StreamRecord]) -> list[StreamRecord]:
        if not self.filter:
            return await self.choice.pick(records)
        return [each.record for each in await RecordPage(records).select(self)]

    def holds(self, delivery: Delivery) -> bool:
        if self._short is not None:
            return self._short.holds(delivery.data)
        return not self.filter or expressions.holds(
            self.filter,
            {
                "data": delivery.data,
                "topic": delivery.topic,
                "name": delivery.fields["name"].removeprefix(PUBLISHED),
                "timestamp": time_text(delivery.record.id.timestamp_ms),
            },
        )


class RecordPage:
    """The records of one read, with what subscribers have made of them."""

    def __init__(self, records: Sequence[StreamRecord]) -> None:
        self.records = records
        self._topics: dict[str, list[str]] = {}
        self._decoded: dict[tuple[str, int], Delivery | None] = {}
        self._batches: dict[DeliveryFormat, StreamBatch] = {}
        self._locks: dict[DeliveryFormat, asyncio.Lock] = {}

    async def batch(self, selection: TopicSelector, form: DeliveryFormat) -> StreamBatch:
        if form not in self._batches:
            async with self._locks.setdefault(form, asyncio.Lock()):
                if form not in self._batches:
                    self._batches[form] = form.batch(await self.select(selection))
        return self._batches[form]

    async def select(self, selection: TopicSelector) -> list[Delivery]:
        choice, found, began = selection.choice, [], monotonic()
        if choice.prefix not in self._topics:
            self._topics[choice.prefix] = list(map(choice.topic_of, self.records))
        for place, topic in enumerate(self._topics[choice.prefix]):
            if not choice.fits(topic):
                continue
            if (key := (choice.prefix, place)) not in self._decoded:
                self._decoded[key] = _delivery_of(self.records[place], choice.prefix, topic)
            if (delivery := self._decoded[key]) and selection.holds(delivery):
                found.append(delivery)
            if monotonic() - began > _TURN_S:  # A filter may be much work.
                await asyncio.sleep(0)
                began = monotonic()
        return found


def _delivery_of(record: StreamRecord, prefix: str, topic: str) -> Delivery | None:
    """None for what is no message, as anybody may append to the streams."""
    fields = stored(record.payload)
    match fields:
        case {"id": str(event_id), "name": str(name)}:
            data = fields.get("data")
        case _:
            return None
    if prefix == APPENDED:
        data = {f"entity_{key}": fields["entity"].get(key) for key in ("id", "type", "version")}
        data |= {"event_id": event_id, "event_name": name}
    elif prefix == ENTITY:
        data = {
            **{
                key: fields[key]
                for key in ("id", "name", "data", "source", "metadata")
                if key in fields
            },
            **{
                f"entity{key.title()}": fields["entity"].get(key)
                for key in ("id", "type", "version")
            },
            "version": fields.get("version", 1),
            "timestamp": time_text(record.id.timestamp_ms),
        }
    return Delivery(record, topic, event_id, data, fields)


class RecordPageCache:
    """A part of the site. Subscribers at one position get the same page, also a moment later, so
    they stay together. One that falls further behind reads by itself."""

    def __init__(self, site: ApiContext) -> None:
        self._sharing = site.part(SharedReadsAndLocks)
        self._recent: dict[Hashable, RecordPage] = {}
        self._bytes = 0
        self._followers: Counter[tuple[bytes, bytes]] = Counter()

    @contextmanager
    def following(self, log: EventLogReader) -> Iterator[None]:
        place = log.gateway.namespace, log.stream
        self._followers[place] += 1
        try:
            yield
        finally:
            self._followers[place] -= 1
            if not self._followers[place]:
                del self._followers[place]

    async def after(self, log: EventLogReader, position: StreamId) -> RecordPage:
        """The next records, through any outage; none if a long wait has brought none."""
        key = RecordPageCache, log.gateway.namespace, log.stream, position
        if page := self._recent.get(key):
            await asyncio.sleep(0)
            return page
        return await self._sharing.read(key, partial(self._read, log, position, key))

    async def _read(self, log: EventLogReader, position: StreamId, key: Hashable) -> RecordPage:
        # A page costs a write for each subscriber, so under load many wait for a fuller one.
        followers = self._followers[log.gateway.namespace, log.stream]
        await asyncio.sleep(min(_LINGER_MAX_S, _LINGER_S * (followers - 1)))
        page = RecordPage(await log.wait(position))
        size = sum([len(record.payload) for record in page.records])
        if page.records and followers > 1 and self._bytes + size <= _KEPT_BYTES_MAX:
            self._recent[key] = page
            self._bytes += size
            asyncio.get_running_loop().call_later(_KEPT_S, self._forget, key, size)
        return page

    def _forget(self, key: Hashable, size: int) -> None:
        self._recent.pop(key, None)
        self._bytes -= size
