"""Reads `@topics` and `@events`, whose records have one form, and numbers the records.

A *sequence* is a record's id as one number, so it needs no counter and survives an import. It
stays below 2^53, which JavaScript and protobuf's `Struct` hold exactly, until the year 2089.
"""

import json
import re
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial

from flo.engine.ironflow.calls import Call
from flo.engine.ironflow.sharing import Sharing
from flo.exceptions import ConflictError
from flo.functions._events import KEEP_S
from flo.functions._following import id_after, position_of
from flo.functions._gateway import BLOCK_MS
from flo.functions._topics import TOPICS
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.stream_messages import (
    Records,
    Retention,
    StreamCreate,
    StreamId,
    StreamInfo,
    StreamInfoResult,
    StreamRead,
    StreamRecord,
)

KEEP_MS = 1000 * KEEP_S

_EPOCH_MS = 1_577_836_800_000
_PER_MS = 4096
"""Further records of one millisecond share its last sequence. Who resumes there gets them again."""
_RENEW_MS = 60_000
_name_in = re.compile(rb'\{"id":"\w+","name":"([^"\\]*)"').match


def sequence_of(record: StreamId) -> int:
    return max(0, record.timestamp_ms - _EPOCH_MS) * _PER_MS + min(record.sequence, _PER_MS - 1)


def id_of(sequence: int) -> StreamId:
    ms, rest = divmod(sequence, _PER_MS)
    return StreamId(ms + _EPOCH_MS, rest) if sequence else StreamId(0, 0)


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


class Log:
    """One of the two streams of an environment."""

    def __init__(self, call: Call, stream: bytes = TOPICS) -> None:
        self.gateway = call.gateway
        self.stream = stream
        self.slot = call.gateway.home(stream)
        self._sharing = call.site.part(Sharing)

    async def keep(self) -> None:
        """Sets the retention now and then, since an append makes the stream without one."""
        gateway, chore = self.gateway, (self.gateway.namespace, self.stream)
        if self._sharing.is_due(chore, gateway.now_ms(), _RENEW_MS):
            create = StreamCreate(gateway.namespace, self.stream, 1, Retention(max_age_s=KEEP_S))
            with suppress(ConflictError):  # Somebody has made it with several partitions.
                await gateway.write(create, self.slot)
            self._sharing.done(chore, gateway.now_ms())

    async def info(self) -> StreamInfoResult:
        body = StreamInfo(self.gateway.namespace, self.stream)
        info: StreamInfoResult = await self.gateway.ask(body, self.slot)
        return info

    async def between(
        self, after: StreamId, last: StreamId | None = None
    ) -> AsyncIterator[StreamRecord]:
        while (last is None or after < last) and (records := await self._read(after, last)):
            for record in records:
                yield record
            after = records[-1].id

    async def wait(self, after: StreamId) -> tuple[StreamRecord, ...]:
        """The next records, through any outage; none if a long time has brought none."""
        same = self.gateway.namespace, self.stream, after
        read = partial(self._read, after, None, BLOCK_MS)
        return await self.gateway.persist(lambda: self._sharing.read(same, read))

    async def _read(
        self, after: StreamId, last: StreamId | None, wait_ms: int = 0
    ) -> tuple[StreamRecord, ...]:
        start, namespace = id_after(position_of(after)), self.gateway.namespace
        body = StreamRead(
            namespace, self.stream, start, last, limit=READ_LIMIT_MAX, wait_ms=wait_ms
        )
        page: Records = await self.gateway.ask(body, self.slot, wait_ms)
        return page.records
