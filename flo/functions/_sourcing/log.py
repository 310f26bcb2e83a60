"""Reads `@topics` and `@events`, whose records have one form, and numbers the records.

A *sequence* is a record's id as one number, so it needs no counter and survives an import. It
stays below 2^53, which JavaScript and protobuf's `Struct` hold exactly, until the year 2089.
"""

import json
import re
from collections.abc import AsyncIterator
from contextlib import suppress

from flo._codec.restoring import MARK_PREFIX, remove_marks
from flo.functions._store.event_records import Event as Recorded
from flo.functions._store.event_records import decode_event
from flo.functions._store.followers import id_after, position_of
from flo.functions._store.gateway import BLOCK_MS, Gateway
from flo.functions.event_types import Event
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.messages.stream import (
    Records,
    StreamId,
    StreamInfo,
    StreamInfoResult,
    StreamRead,
    StreamRecord,
    StreamTrim,
    Trimmed,
)

START = StreamId(0, 0)
"""The position before all records."""

_EPOCH_MS = 1_577_836_800_000
_PER_MS = 4096
"""Further records of one millisecond share its last sequence. Who resumes there gets them again."""
_name_in = re.compile(rb'\{"id":"\w+","name":"([^"\\]*)"').match


def sequence_of(record: StreamId) -> int:
    return max(0, record.timestamp_ms - _EPOCH_MS) * _PER_MS + min(record.sequence, _PER_MS - 1)


def id_of(sequence: int) -> StreamId:
    ms, rest = divmod(sequence, _PER_MS)
    return StreamId(ms + _EPOCH_MS, rest) if sequence else StreamId(0, 0)


def is_shared(sequence: int) -> bool:
    """Whether several records may have this sequence."""
    return sequence % _PER_MS == _PER_MS - 1


def before(record: StreamId) -> StreamId:
    """The position at which this record is the next."""
    ms, sequence = record
    return StreamId(ms, sequence - 1) if sequence else StreamId(max(0, ms - 1), 1 << 63)


def name_in(record: StreamRecord) -> str:
    """Mostly without decoding the data. Empty for what is no message, as anybody may append."""
    if found := _name_in(record.payload):
        return found[1].decode(errors="replace")
    with suppress(ValueError, KeyError, TypeError, RecursionError):
        if isinstance(name := json.loads(record.payload)["name"], str):
            return name
    return ""


def event_of(record: StreamRecord) -> Event | None:
    """None for what is no event, as anybody may append."""
    try:
        event, data = decode_event(record.payload)
    except ValueError:
        return None
    return public(event, data, sequence_of(record.id))


def public(event: Recorded, data: object, sequence: int = 0) -> Event:
    if MARK_PREFIX in event.data:
        remove_marks(data)
    about = event.source, event.version, event.metadata or {}
    return Event(event.id, event.name, data, event.time_ms, sequence, *about, *event.entity or ())


def id_in(record: StreamRecord) -> bytes:
    """Without decoding it; anything for what is no event."""
    return record.payload[7:64].partition(b'"')[0]


def has_id(record: StreamRecord, event_id: str) -> bool:
    return record.payload.startswith(b'{"id":"%b"' % event_id.encode(errors="replace"))


class EventLogReader:
    """One of the two streams of a namespace."""

    def __init__(self, gateway: Gateway, stream: bytes) -> None:
        self.gateway = gateway
        self.stream = stream
        self.slot = gateway.home(stream)

    async def info(self) -> StreamInfoResult:
        body = StreamInfo(self.gateway.namespace, self.stream)
        info: StreamInfoResult = await self.gateway.ask(body, self.slot)
        return info

    async def count(self, after: StreamId, last: StreamId | None = None) -> int:
        """The records behind a position, up to `last`."""
        info = await self.info()
        end = await self._count_to(info, last or info.last) if after < (last or info.last) else 0
        return end and max(0, end - await self._count_to(info, after))

    async def _count_to(self, info: StreamInfoResult, last: StreamId) -> int:
        """A trim that removes nothing counts without reading."""
        if not info.first <= last < info.last:
            return 0 if last < info.first else info.record_count
        body = StreamTrim(self.gateway.namespace, self.stream, last, dry_run=True)
        counted: Trimmed = await self.gateway.write(body, self.slot)
        return counted.removed

    async def between(
        self, after: StreamId, last: StreamId | None = None
    ) -> AsyncIterator[StreamRecord]:
        while (last is None or after < last) and (records := await self.read(after, last)):
            for record in records:
                yield record
            after = records[-1].id

    async def find(
        self, event_id: str, after: StreamId, last: StreamId | None = None
    ) -> StreamRecord | None:
        while (last is None or after < last) and (records := await self.read(after, last)):
            for record in records:
                if has_id(record, event_id):
                    return record
            after = records[-1].id
        return None

    async def wait(self, after: StreamId, wait_ms: int = BLOCK_MS) -> tuple[StreamRecord, ...]:
        """The next records, through any outage; none if so long a time has brought none."""
        return await self.gateway.persist(lambda: self.read(after, None, wait_ms))

    async def read(
        self, after: StreamId, last: StreamId | None = None, wait_ms: int = 0
    ) -> tuple[StreamRecord, ...]:
        start, namespace = id_after(position_of(after)), self.gateway.namespace
        body = StreamRead(
            namespace, self.stream, start, last, limit=READ_LIMIT_MAX, wait_ms=wait_ms
        )
        page: Records = await self.gateway.ask(body, self.slot, wait_ms)
        return page.records
