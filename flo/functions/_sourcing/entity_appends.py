"""Appends an event to an entity: one commit of its head, the event's row and the log's record."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from weakref import WeakValueDictionary

from flo._util.system import after_fork
from flo.exceptions import (
    ConflictError,
    FloError,
    UnavailableError,
    ValidationError,
    ValueTooLargeError,
)
from flo.functions._sourcing.entity_contention import WriterQueueTicket
from flo.functions._sourcing.entity_rows import TOMBSTONE, EntityKeys, info_of, links_of
from flo.functions._sourcing.entity_sequences import EventSequenceLookup
from flo.functions._sourcing.event_search import find_event
from flo.functions._sourcing.log import EventLogReader, sequence_of
from flo.functions._store.arguments import name_of
from flo.functions._store.event_records import EntityReference, Event, decode_event, encode_event
from flo.functions._store.events import runs_of
from flo.functions._store.gateway import Gateway
from flo.functions.entity_types import Appended, EntityInfo
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.run_ids import parse_id
from flo.wire.run_terms import REPORT_BYTES_MAX
from flo.wire.status import Ran, Reason

DEFAULT_TYPE = "entity"
RECORD_BYTES_MAX = REPORT_BYTES_MAX // 2 - (4 << 10)
"""A commit has the record twice. This leaves the largest event 32 KiB to name its runs."""
LINK_KEEP_MS = 30 * 86_400_000


class _AppendLock:
    """The appends of one client wait here, so only one of them at a time stands in the line."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._outage: FloError | None = None

    @asynccontextmanager
    async def passed(self) -> AsyncIterator[None]:
        """An outage fails all that wait, or else each would wait out a timeout of its own."""
        known = self._outage
        async with self._lock:
            if self._outage is not known:
                raise UnavailableError(
                    "the event was not appended, because the previous append failed: "
                    f"{self._outage}",
                    ran=Ran.NO,
                )
            try:
                yield
            except FloError as error:
                if error.retryable or error.outcome == "unknown":
                    self._outage = error
                raise


_append_locks: WeakValueDictionary[tuple[Gateway, str], _AppendLock] = WeakValueDictionary()
_sequences: WeakValueDictionary[Gateway, EventSequenceLookup] = WeakValueDictionary()
# The appends that hold their locks continue only in the parent.
after_fork(_append_locks.clear)
after_fork(_sequences.clear)


async def append(
    entity: EntityKeys,
    event: Event,
    *,
    kind: str | None = None,
    expected: int | None = None,
    sift: Callable[[Event], Event] | None = None,
) -> Appended:
    """`kind` is the entity's type, and `sift` as for an emit. Raises ConflictError."""
    if event.name == TOMBSTONE:
        raise ValidationError(f"event name {TOMBSTONE!r} is reserved for the entity's deletion")
    if kind is not None:
        name_of("entity type", kind)
    return await EntityAppendOperation(entity, event, kind, expected, sift).run()


class EntityAppendOperation:
    """One call, with all its attempts."""

    def __init__(
        self,
        entity: EntityKeys,
        event: Event,
        kind: str | None,
        expected: int | None,
        sift: Callable[[Event], Event] | None,
    ) -> None:
        self._entity = entity
        self._event = event
        self._kind = kind
        self._expected = expected
        self._sift = sift
        self._key = None if event.key is None else entity.keys + event.key.encode()
        self._place = WriterQueueTicket(entity)

    async def run(self) -> Appended:
        entity = self._entity
        await entity.gateway.events.keep_all()
        sequences = _sequences.setdefault(entity.gateway, EventSequenceLookup(entity.gateway))
        await sequences.prepare()
        with sequences.wanting(self._event.id):
            async with _append_locks.setdefault(
                (entity.gateway, entity.id), _AppendLock()
            ).passed():
                is_new = False
                try:
                    event, is_new = await self._commit()
                finally:
                    if not is_new:
                        await self._place.leave()
            sequence = 0
            # The event is stored: an error now would make its caller append it again.
            with suppress(FloError):
                sequence = await (sequences.of(event.id) if is_new else self._search(event.id))
        assert event.entity is not None, "expected an event record that belongs to an entity"
        return Appended(event.id, event.entity.version, sequence, runs_of(event), not is_new)

    async def _commit(self) -> tuple[Event, bool]:
        """The event, and whether it is new; otherwise its key has appended it earlier."""
        entity, has_lost = self._entity, False
        while True:
            head = await entity.get(entity.head)
            # After the head: a repetition must not be refused for the version that it has made.
            if (first := await self._first()) is not None:
                return first, False
            info = self._next(None if head is None else info_of(head))
            if has_lost or await self._place.is_needed():
                await self._place.wait()
                has_lost = False
                continue
            event = self._event._replace(entity=EntityReference(info.id, info.type, info.version))
            # Whoever writes the key writes the head too, so the head's version stands for both.
            expected = {entity.head: 0 if head is None else head.version}
            writes = partial(self._writes, info)
            with suppress(ConflictError):
                return await entity.gateway.events.post(event, self._sift, expected, writes), True
            has_lost = True

    async def _first(self) -> Event | None:
        entity = self._entity
        if self._key is None or (known := await entity.get(self._key)) is None:
            return None
        row = await entity.get(entity.event_key(int(known.value)))
        return None if row is None else decode_event(row.value)[0]

    def _next(self, old: EntityInfo | None) -> EntityInfo:
        """The head after this event."""
        entity, at_ms = self._entity, self._event.time_ms
        old = old or EntityInfo(entity.id, self._kind or DEFAULT_TYPE, 0, 0, at_ms, at_ms)
        if old.deleted:
            raise entity.deleted()
        if self._kind not in (None, old.type):
            raise ValidationError(
                f"the entity {entity.id!r} has the type {old.type!r}, not {self._kind!r}: entities"
                " of different types need different ids"
            )
        if self._expected not in (None, old.version):
            raise ConflictError(
                f"version conflict: the entity {entity.id!r} is at version {old.version}, not "
                f"{self._expected}. Read its new events, then retry",
                reason=Reason.CAS_MISMATCH,
                ran=Ran.NO,
            )
        return replace(
            old,
            version=old.version + 1,
            event_count=old.event_count + 1,
            updated_ms=max(old.updated_ms, at_ms),
            deleted=self._event.name == TOMBSTONE,
        )

    def _writes(self, info: EntityInfo, event: Event) -> tuple[SystemKeyChange, ...]:
        entity, record = self._entity, encode_event(event)
        if len(record) > RECORD_BYTES_MAX:
            raise ValueTooLargeError(
                f"the event {event.name!r} has {len(record)} bytes with the {len(event.starts)} "
                f"runs that it starts: at most {RECORD_BYTES_MAX} allowed. Store its data "
                "elsewhere, and pass its key"
            )
        writes = [entity.head_of(info), SystemKeyChange(entity.event_key(info.version), record)]
        if self._key is not None:
            writes.append(SystemKeyChange(self._key, b"%d" % info.version))
        if info.deleted:
            writes.append(SystemKeyChange(entity.fence, b""))
        if parse_id(event.source) is not None:
            link = links_of(event.source) + entity.id.encode()
            writes.append(SystemKeyChange(link, b"", LINK_KEEP_MS))
        return *writes, *self._place.leaving

    async def _search(self, event_id: str) -> int:
        found = await find_event(EventLogReader(self._entity.gateway, EVENTS), event_id)
        return 0 if found is None else sequence_of(found.id)
