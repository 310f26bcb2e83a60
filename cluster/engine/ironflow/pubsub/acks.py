"""The events that subscribers hold for an acknowledgement, and AckEvent.

AckEvent may reach another engine than the subscriber's. That engine settles an event of a group
itself, and leaves a *note*, from which the subscriber learns of it: the system key
`ack/<subscriber> <event>` at the home of `@topics`, with the fields of `Ack` and the attempt as
JSON.
"""

import asyncio
import json
import re
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiContext, Call, Message, invalid
from cluster.engine.ironflow.values import dump, stored
from flo.exceptions import FloError, NotFoundError
from flo.functions._sourcing import groups
from flo.functions._sourcing.log import EventLogReader, before
from flo.functions._sourcing.selection import Delivery
from flo.functions._store import system_keys as system
from flo.functions._store.gateway import Gateway
from flo.functions._store.topics import TOPICS
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.group import (
    GroupPending,
    GroupSettle,
    PendingEntry,
    PendingList,
    RecordOutcomeReport,
)
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.messages.stream import StreamId
from flo.wire.run_terms import NAME_BYTES_MAX

POLL_S = 0.1
"""How often a subscriber that waits for acknowledgements looks for notes."""

_NOTES = system_key(TOPICS, b"ack/")
_NOTE_MS = 600_000
_KNOWN_MAX = 20_000
_SUBSCRIBER = re.compile(r"(sub|cg[et][0-9a-f]{16})_[0-9a-f]{16}")


class Ack(NamedTuple):
    event_id: str
    kind: str
    delay_ms: int = 0

    def checked(self) -> "Ack":
        """Raises ApiError."""
        if not self.event_id.isprintable() or not 0 < len(self.event_id.encode()) <= NAME_BYTES_MAX:
            raise invalid(
                f"invalid event id {self.event_id!r:.80}: expected the id of a delivered event"
            )
        if self.kind not in ("ack", "nak", "term"):
            raise invalid(f"invalid ack type {self.kind!r:.80}: expected ack, nak or term")
        if not 0 <= self.delay_ms <= groups.DELAY_MS_MAX:
            raise invalid(
                f"invalid redelivery delay of {self.delay_ms} ms: expected 0 to "
                f"{groups.DELAY_MS_MAX}"
            )
        return self

    def report(self, record: StreamId, token: int) -> RecordOutcomeReport:
        if self.kind == "nak":
            return RecordOutcomeReport(record, token, DeliveryOutcome.BACK, self.delay_ms)
        return RecordOutcomeReport(record, token, DeliveryOutcome.DONE)


def ack_of(request: Message) -> Ack:
    given = request.get("event_id", ""), request.get("ack_type", "")
    return Ack(*given, request.get("redeliver_delay_ms", 0)).checked()


@dataclass(slots=True)
class UnackedEvent:
    delivery: Delivery
    due: float
    """When it is delivered again, by the monotonic clock."""


class AckingSubscriber:
    """A subscriber whose events wait for acknowledgements."""

    def __init__(self, call: Call, subscriber_id: str, *, gets_notes: bool) -> None:
        self.call = call
        self.id = subscriber_id
        self.held: dict[str, UnackedEvent] = {}
        self.changed = asyncio.Event()
        self._gets_notes = gets_notes

    def take(self, ack: Ack) -> UnackedEvent | None:
        """Notes an acknowledgement in memory. If it returns an event, `store` must follow."""
        self.changed.set()
        return self.held.pop(ack.event_id, None)

    async def store(self, ack: Ack, held: UnackedEvent) -> None:
        """Makes an acknowledgement outlast the engine, if the subscription does."""

    @contextmanager
    def listed(self) -> Iterator[None]:
        """Lets AckEvent find it."""
        holders, key = (
            self.call.site.part(AckingSubscribers).by_id,
            (self.call.gateway.namespace, self.id),
        )
        holders[key] = self
        try:
            yield
        finally:
            del holders[key]

    async def pause(self, seconds: float) -> None:
        """Ends early when something has changed."""
        with suppress(TimeoutError):
            async with asyncio.timeout(
                min(seconds, POLL_S) if self.held and self._gets_notes else seconds
            ):
                await self.changed.wait()
        self.changed.clear()

    async def read_notes(self) -> None:
        if not (self._gets_notes and self.held):
            return
        gateway = self.call.gateway
        slot = gateway.home(TOPICS)
        with suppress(FloError):  # An outage must not end the subscription.
            rows = await system.scan(gateway, slot, _note_key(self.id))
            for row in rows:
                *fields, attempt = json.loads(row.value)
                held = self.held.get((ack := Ack(*fields)).event_id)
                if held is not None and attempt in (0, held.delivery.attempt):
                    self.take(ack)
            for first in range(0, len(rows), system.WRITES_MAX):
                read = {row.key: row.version for row in rows[first : first + system.WRITES_MAX]}
                await system.commit(
                    gateway, slot, read, tuple([SystemKeyChange(key, None) for key in read])
                )


class AckingSubscribers:
    """A part of the site."""

    def __init__(self, _site: ApiContext) -> None:
        self.by_id: dict[tuple[bytes, str], AckingSubscriber] = {}
        self._known: OrderedDict[tuple[groups.ConsumerGroupRef, StreamId], str] = OrderedDict()

    async def event_id(
        self, gateway: Gateway, where: groups.ConsumerGroupRef, record: StreamId
    ) -> str:
        """Remembers it, since each acknowledgement searches the same pending records."""
        if (known := self._known.get((where, record))) is not None:
            return known
        found = await EventLogReader(gateway, where.stream).read(before(record), record)
        fields = stored(found[0].payload) if found else None
        known = str(fields.get("id"))[:NAME_BYTES_MAX] if isinstance(fields, dict) else ""
        self._known[where, record] = known
        if len(self._known) > _KNOWN_MAX:
            self._known.popitem(last=False)
        return known


async def ack_event(call: Call, request: Message) -> Message:
    gateway, ack, subscriber = call.gateway, ack_of(request), request.get("consumer_id", "")
    if not _SUBSCRIBER.fullmatch(subscriber):
        raise invalid(f"invalid consumer id {subscriber!r:.80}: pass the event's subscription_id")
    holder = call.site.part(AckingSubscribers).by_id.get((gateway.namespace, subscriber))
    if holder is not None and (held := holder.take(ack)):
        await holder.store(ack, held)
        return {}
    attempt = 0
    if where := groups.place_of(gateway, subscriber.partition("_")[0]):
        entry = await _pending(call, where, subscriber, ack.event_id)
        if entry is None:
            return {}
        attempt = entry.delivery_count
        settle = GroupSettle(*where, subscriber.encode(), (ack.report(entry.id, 0),))
        with suppress(NotFoundError):
            await gateway.write(settle, gateway.home(where.stream))
    if holder is None:
        note = SystemKeyChange(_note_key(subscriber, ack.event_id), dump([*ack, attempt]), _NOTE_MS)
        await system.commit(gateway, gateway.home(TOPICS), {}, (note,))
    return {}


async def _pending(
    call: Call, where: groups.ConsumerGroupRef, member: str, event_id: str
) -> PendingEntry | None:
    gateway, holders = call.gateway, call.site.part(AckingSubscribers)
    found: PendingList = await gateway.ask(
        GroupPending(*where, member.encode()), gateway.home(where.stream)
    )
    for entry in found.entries:
        if await holders.event_id(gateway, where, entry.id) == event_id:
            return entry
    return None


def _note_key(subscriber: str, event_id: str = "") -> bytes:
    return _NOTES + f"{subscriber} {event_id}".encode()
