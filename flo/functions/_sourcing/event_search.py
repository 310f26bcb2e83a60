"""Finds an event by its id, and reads a log backwards. A stream itself is only read forwards."""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from flo.functions._sourcing.log import EventLogReader, has_id
from flo.wire.limits import U64_MAX
from flo.wire.messages.run_ids import parse_id, time_of_id
from flo.wire.messages.stream import StreamId, StreamRecord

LOOKED_AT_MAX = 100_000
BYTES_LOOKED_AT_MAX = 256 << 20

_DISTANCES_MS = (100, 1000, 10_000, 100_000, 1_000_000, 86_400_000)
"""Of a record's time from that of its id: the clocks differ, and an emit may wait out an outage."""
_FIRST_SPAN_MS = 64
_DENSE = 200
"""A window with so many records is long enough."""


async def find_event(log: EventLogReader, event_id: str) -> StreamRecord | None:
    """Searches ever wider windows around the time in the id, up to a day away, and gives up after
    `LOOKED_AT_MAX` other records."""
    parsed = parse_id("r" + event_id[1:]) if event_id.startswith("e") else None
    if parsed is None:
        return None
    at_ms, near_ms, count, size = time_of_id(parsed) - 1, 0, 0, 0
    for far_ms in _DISTANCES_MS:
        for ends_ms in ((at_ms + near_ms, at_ms + far_ms), (at_ms - far_ms, at_ms - near_ms)):
            after, last = map(end_of_ms, ends_ms)
            while after < last and (records := await log.read(after, last)):
                for record in records:
                    if has_id(record, event_id):
                        return record
                    size += len(record.payload)
                after, count = records[-1].id, count + len(records)
                if count >= LOOKED_AT_MAX or size >= BYTES_LOOKED_AT_MAX:
                    return None
        near_ms = far_ms
    return None


def end_of_ms(unix_ms: int) -> StreamId:
    """The position behind all records of a millisecond."""
    return StreamId(max(0, unix_ms), U64_MAX)


async def backwards(
    log: EventLogReader, after: StreamId, last: StreamId
) -> AsyncGenerator[StreamRecord, None]:
    """The records behind `after` up to `last`, newest first. It reads none twice."""
    span_ms = _FIRST_SPAN_MS
    while after < last:
        start, count = max(after, end_of_ms(last.timestamp_ms - span_ms)), 0
        if start >= last:
            start = after
        async with aclosing(_window(log, start, last)) as records:
            async for record in records:
                count += 1
                yield record
        last, span_ms = start, span_ms * 4 if count < _DENSE else span_ms


async def _window(
    log: EventLogReader, after: StreamId, last: StreamId
) -> AsyncGenerator[StreamRecord, None]:
    """What lies behind a page is halved, so only a page for each halving waits in memory."""
    todo: list[tuple[StreamId, StreamId] | list[StreamRecord]] = [(after, last)]
    while todo:
        step = todo.pop()
        if isinstance(step, list):
            for record in reversed(step):
                yield record
            continue
        low, high = step
        if low < high and (page := await log.read(low, high)):
            middle = _middle(page[-1].id, high)
            todo += [list(page), (page[-1].id, middle), (middle, high)]


def _middle(low: StreamId, high: StreamId) -> StreamId:
    total = sum([each.timestamp_ms << 64 | each.sequence for each in (low, high)])
    return StreamId(*divmod(total // 2, 1 << 64))
