"""Finds the past events that a wait matches. The log has no index, so a worker keeps one of the
part that it has read, and its runs share the reading."""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from contextlib import aclosing
from operator import itemgetter
from typing import TYPE_CHECKING, TypeAlias

from flo.functions._store.event_records import Event, decode_event, fits, value_in
from flo.functions._store.followers import id_after, id_at, position_of
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.messages.engine_terms import EVENTS, EventWait
from flo.wire.messages.stream import Records, StreamId, StreamRead, StreamRecord

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable

    from flo.functions._store.gateway import Gateway

INDEXED_MAX = 100_000
"""Events in the memory of a worker. Older ones are read again for each wait."""
_SPANS_MAX = 256
_GAP_MS = 600_000
"""A span that has ended so long before a wait's position is dropped, not extended."""

_Hit: TypeAlias = tuple[bytes, str, int]
"""The position of an event, its id, and the hash of its value."""


class _IndexedRange:
    """The events of a name or pattern behind `low` and up to `high`, by their value at a path."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.low = self.high = b""
        self.hits: list[_Hit] = []
        self.by_value: dict[int, list[_Hit]] = {}

    def append(self, hit: _Hit) -> None:
        self.hits.append(hit)
        self.by_value.setdefault(hit[2], []).append(hit)
        self.high = hit[0]

    def replace(self, low: bytes, hits: list[_Hit], high: bytes) -> None:
        self.hits, self.by_value = [], {}
        for hit in hits:
            self.append(hit)
        self.low, self.high = low, high


class EventIndex:
    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._spans: dict[tuple[str, bytes], _IndexedRange] = {}
        """The one that was used last comes last."""

    async def first(
        self,
        name: str,
        listen: EventWait,
        end: bytes,
        is_taken: Callable[[str, bytes], bool],
        *,
        was_read: Callable[[Event, bytes], bool] | None = None,
    ) -> Event | None:
        """The oldest matching event up to `end` that is still in the log, and that neither callback
        rules out. Both also get its position."""
        if end <= listen.after:
            return None
        wanted = hash(listen.value)
        span = self._span(name, listen.path)
        async with span.lock, aclosing(self._hits(span, name, listen, end)) as hits:
            async for position, event_id, value in hits:
                if value == wanted and not is_taken(event_id, position):
                    event = await self._event_at(position, name, listen)
                    if event is not None and not (was_read and was_read(event, position)):
                        return event
        return None

    def _span(self, name: str, path: bytes) -> _IndexedRange:
        spans = self._spans
        span = spans[name, path] = spans.pop((name, path), _IndexedRange())
        count = sum([len(each.hits) for each in spans.values()])
        while len(spans) > _SPANS_MAX or (count > INDEXED_MAX and len(spans) > 1):
            count -= len(spans.pop(next(iter(spans))).hits)
        return span

    async def _hits(
        self, span: _IndexedRange, name: str, listen: EventWait, end: bytes
    ) -> AsyncGenerator[_Hit, None]:
        """All that may match, oldest first. What it reads goes into the span, as far as it fits."""
        after, path, value = listen
        if not span.high or id_at(after).timestamp_ms - id_at(span.high).timestamp_ms > _GAP_MS:
            span.replace(after, [], after)
        if after < span.low:
            older: list[_Hit] = []
            is_kept = True
            async for page, _ in self._pages(name, path, after, span.low):
                older += page
                is_kept = is_kept and len(older) + len(span.hits) <= INDEXED_MAX
                if not is_kept:
                    for hit in older:
                        yield hit
                    older = []
            if is_kept:
                span.replace(after, older + span.hits, span.high)
        known = span.by_value.get(hash(value), [])
        for hit in known[bisect_right(known, after, key=itemgetter(0)) :]:
            yield hit
        async for page, last in self._pages(name, path, span.high, end):
            for hit in page:
                span.append(hit)
            span.high = last
            if len(span.hits) > INDEXED_MAX:
                half = len(span.hits) // 2
                span.replace(span.hits[half - 1][0], span.hits[half:], last)
            for hit in page:
                if hit[0] > after:
                    yield hit

    async def _pages(
        self, name: str, path: bytes, after: bytes, end: bytes
    ) -> AsyncIterator[tuple[list[_Hit], bytes]]:
        """Each comes with the position up to which the log was read."""
        # Other events are passed over without decoding, unless JSON has two ways to write the name.
        part = max(name.split("*"), key=len)
        text = part.encode() if part.isascii() and not set(part) & set('"\\/') else b""
        while after < end:
            records = await self._read(id_after(after), id_at(end))
            after = position_of(records[-1].id) if records else end
            found = [
                (it.id, _valued(it.payload, name, path)) for it in records if text in it.payload
            ]
            yield [(position_of(at), it[0].id, hash(it[1])) for at, it in found if it], after

    async def _event_at(self, position: bytes, name: str, listen: EventWait) -> Event | None:
        """None if it was trimmed, or only the hash of its value is equal."""
        records = await self._read(id_at(position), id_at(position))
        found = _valued(records[0].payload, name, listen.path) if records else None
        return found[0] if found and found[1] == listen.value else None

    async def _read(self, start: StreamId, end: StreamId) -> tuple[StreamRecord, ...]:
        gateway = self._gateway
        body = StreamRead(gateway.namespace, EVENTS, start, end, limit=READ_LIMIT_MAX)
        page: Records = await gateway.ask(body, gateway.home(EVENTS))
        return page.records


def _valued(payload: bytes, name: str, path: bytes) -> tuple[Event, bytes] | None:
    """An event whose name fits, and its value as the engine's followers take it."""
    try:
        event, data = decode_event(payload)
    except ValueError:
        return None
    value = value_in(event, data, path) if fits(name, event.name) else None
    return None if value is None else (event, value)
