"""Counts the messages of each topic, and its subscribers.

A publish changes no counter. The engine that is asked reads `@topics` once, remembers the counts
of each *span* of records, and later reads only new records and a span that retention has cut.
"""

import asyncio
import json
from collections import deque
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from os import urandom
from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiContext, Call
from cluster.engine.ironflow.kv.rows import read_all
from flo.exceptions import FloError
from flo.functions._sourcing.log import EventLogReader, name_in
from flo.functions._sourcing.wildcards import WildcardPattern
from flo.functions._store import system_keys as system
from flo.functions._store.topics import TOPICS
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.stream import StreamId

SPAN_RECORDS = 5000
_ENVIRONMENTS_MAX = 16
_START = StreamId(0, 0)

_SUBSCRIBERS = system_key(TOPICS, b"subscriber/")
"""Each key has a pattern and a position, as JSON."""
_PRESENCE_MS = 90_000
_RENEW_S = 30
_PROGRESS_S = 1


class TopicMessageStats(NamedTuple):
    messages: int
    first: StreamId
    last: StreamId


@dataclass
class _StreamIdRange:
    first: StreamId
    last: StreamId
    records: int = 0
    counts: dict[str, TopicMessageStats] = field(default_factory=dict)


class TopicMessageCounter:
    """The spans of one environment."""

    def __init__(self) -> None:
        self._spans: deque[_StreamIdRange] = deque()
        self._lock = asyncio.Lock()

    async def counts(
        self, log: EventLogReader, after: StreamId = _START
    ) -> dict[str, TopicMessageStats]:
        """Of the messages behind a position, by topic."""
        async with self._lock:
            spans, info = self._spans, await log.info()
            while spans and (not info.record_count or spans[0].last < info.first):
                spans.popleft()
            async for record in log.between(spans[-1].last if spans else _START, info.last):
                if not spans or spans[-1].records == SPAN_RECORDS:
                    spans.append(_StreamIdRange(record.id, record.id))
                spans[-1].last = record.id
                spans[-1].records += 1
                _add(
                    spans[-1].counts,
                    [(name_in(record), TopicMessageStats(1, record.id, record.id))],
                )
            found: dict[str, TopicMessageStats] = {}
            for span in spans:
                if span.first > after and span.first >= info.first:
                    _add(found, span.counts.items())
                    continue
                async for record in log.between(after, span.last):
                    _add(found, [(name_in(record), TopicMessageStats(1, record.id, record.id))])
            return found


def _add(
    counts: dict[str, TopicMessageStats], later: Iterable[tuple[str, TopicMessageStats]]
) -> None:
    for name, new in later:
        old = counts.get(name)
        counts[name] = (
            TopicMessageStats(old.messages + new.messages, old.first, new.last) if old else new
        )


class TopicCountCache:
    """A part of the site, for the environments that were last asked about."""

    def __init__(self, _site: ApiContext) -> None:
        self._tallies: dict[bytes, TopicMessageCounter] = {}

    def of(self, namespace: bytes) -> TopicMessageCounter:
        tally = self._tallies[namespace] = self._tallies.pop(namespace, TopicMessageCounter())
        if len(self._tallies) > _ENVIRONMENTS_MAX:
            del self._tallies[next(iter(self._tallies))]
        return tally


@dataclass
class Subscriber:
    pattern: str
    """Without its `topic:`."""
    position: StreamId
    """It has been sent all messages up to here."""


async def subscribers(log: EventLogReader) -> list[tuple[WildcardPattern, StreamId]]:
    """Those of all nodes."""
    found = [json.loads(row.value) async for row in read_all(log.gateway, log.slot, _SUBSCRIBERS)]
    return [(WildcardPattern(each["pattern"]), StreamId(*each["position"])) for each in found]


@asynccontextmanager
async def present(call: Call, subscriber: Subscriber) -> AsyncIterator[None]:
    """Lets all nodes count a subscriber. The key of one whose engine is killed expires."""
    gateway, key = call.gateway, _SUBSCRIBERS + urandom(8).hex().encode()
    has_left = asyncio.Event()

    async def write(value: bytes | None) -> None:
        change = SystemKeyChange(key, value, _PRESENCE_MS if value else 0)
        with suppress(FloError):  # An outage must not end the subscription.
            await system.commit(gateway, gateway.home(TOPICS), {}, (change,))

    def state() -> bytes:
        return json.dumps({"pattern": subscriber.pattern, "position": subscriber.position}).encode()

    async def renew(written: bytes) -> None:
        idle_s = 0
        while not await _is_set_within(has_left, _PROGRESS_S):
            idle_s += _PROGRESS_S
            if state() != written or idle_s >= _RENEW_S:
                written, idle_s = state(), 0
                await write(written)
        await write(None)

    call.site.spawn(renew(state()))
    try:
        await write(state())
        yield
    finally:
        has_left.set()


async def _is_set_within(event: asyncio.Event, seconds: float) -> bool:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
    return event.is_set()
