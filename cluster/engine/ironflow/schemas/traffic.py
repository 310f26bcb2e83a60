"""Counts the versions in which recent events have come."""

from collections import Counter, defaultdict
from collections.abc import Collection

from flo.functions._sourcing.log import EventLogReader, before, event_of, name_in
from flo.functions._store.gateway import Gateway
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.stream import StreamId

EVENTS_MAX = 10_000
BYTES_MAX = 16 << 20


async def versions_of(
    gateway: Gateway, names: Collection[str], since_ms: int
) -> tuple[dict[str, Counter[int]], bool]:
    """The counts of each name, and whether a limit has cut them short.

    A stream is read only forwards. So this reads ever longer spans of time, from the newest back.
    """
    counts: dict[str, Counter[int]] = defaultdict(Counter)
    log, events, size, span_ms = EventLogReader(gateway, EVENTS), 0, 0, 1000
    first, last = before(StreamId(since_ms, 0)), (await log.info()).last
    while names and first < last:
        after = max(first, before(StreamId(max(0, last.timestamp_ms - span_ms), 0)))
        async for record in log.between(after, last):
            events, size = events + 1, size + len(record.payload)
            if events > EVENTS_MAX or size > BYTES_MAX:
                return counts, True
            if name_in(record) in names and (event := event_of(record)):
                counts[event.name][event.schema_version] += 1
        last, span_ms = after, 2 * span_ms
    return counts, False
