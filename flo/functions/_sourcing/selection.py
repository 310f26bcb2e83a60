"""Chooses the records of a subscription, by its pattern and its filter."""

import asyncio
from collections.abc import Sequence
from time import monotonic
from typing import Any, NamedTuple

from flo.exceptions import ValidationError
from flo.functions._sourcing.field_filters import field_filter_of
from flo.functions._sourcing.subscribing import APPENDED, ENTITY, TopicFilter
from flo.functions._store import expressions
from flo.functions._store.plain_json import stored, time_text
from flo.functions._store.topics import PUBLISHED
from flo.wire.messages.stream import StreamRecord

_VARIABLES = ("data", "topic", "name", "timestamp", "event")
_TURN_S = 0.005


class Delivery(NamedTuple):
    record: StreamRecord
    topic: str
    event_id: str
    data: object
    fields: dict[str, Any]
    """All of the record."""
    attempt: int = 1


class TopicSelector:
    """A pattern with a filter."""

    def __init__(self, pattern: str, expression: str = "") -> None:
        """Raises ValidationError."""
        self.choice = TopicFilter(pattern)
        given: object = expression
        if not isinstance(given, str):
            raise ValidationError(
                f"invalid filter {given!r:.80}: expected a string such as 'data.total > 100'"
            )
        self.filter = expression
        self._short = field_filter_of(expression)
        if expression and self._short is None:
            expressions.check(expression, _VARIABLES)

    async def pick(self, records: Sequence[StreamRecord]) -> list[StreamRecord]:
        if not self.filter:
            return await self.choice.pick(records)
        return [each.record for each in await DecodedRecords(records).select(self)]

    def holds(self, delivery: Delivery) -> bool:
        if self._short is not None:
            return self._short.holds(delivery.data)
        fields = delivery.fields
        return not self.filter or expressions.holds(
            self.filter,
            {
                "data": delivery.data,
                "topic": delivery.topic,
                "name": fields["name"].removeprefix(PUBLISHED),
                "timestamp": time_text(delivery.record.id.timestamp_ms),
                "event": {"source": "", "version": 1, "metadata": {}, **fields},
            },
        )


class DecodedRecords:
    """The records of one read, each decoded at most once."""

    def __init__(self, records: Sequence[StreamRecord]) -> None:
        self.records = records
        self._topics: dict[str, list[str]] = {}
        self._decoded: dict[tuple[str, int], Delivery | None] = {}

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
