"""Picks the events of a projection from the log, and tells how far it has come."""

import json
import logging
from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b
from typing import NamedTuple

from flo.exceptions import UpcastError
from flo.functions._sourcing.log import START, before, event_of, name_in
from flo.functions._sourcing.projection_rows import GLOBAL, ProjectionDefinition, StoredProjection
from flo.functions._sourcing.projections import ProjectionRepository
from flo.functions._store.event_records import fits
from flo.functions._store.gateway import BLOCK_MS
from flo.functions.event_types import Event
from flo.functions.upcasters import Upcasters
from flo.wire.messages.stream import StreamId, StreamRecord

KEY_BYTES_MAX = 512
"""A longer value at the path of the key is cut, and ends with a digest."""
_NAMES_MAX = 4096
_SPELLINGS = {"entityId": "entity_id", "entityType": "entity_type"}
_FIELDS = {"id", "name", "source", "entity_id", "entity_type"}

_logger = logging.getLogger("flo.worker")


class FeedEvent(NamedTuple):
    record: StreamRecord
    event: Event
    key: str
    """That of the state which it changes."""
    upcasters: Upcasters | None = None
    failure: UpcastError | None = None
    """Then the event and its key are as they were stored, and no code may get them."""

    @property
    def position(self) -> StreamId:
        return self.record.id

    def for_code(self, *, is_repeated: bool) -> Event:
        """Code that gets the event again may have changed the data, also as a state. Raises
        UpcastError."""
        if self.failure is not None:
            raise self.failure.with_traceback(None)
        if not is_repeated:
            return self.event
        event = event_of(self.record) or self.event
        return event if self.upcasters is None else self.upcasters.apply(event)


class ProjectionFeed:
    def __init__(
        self, definition: ProjectionDefinition, upcasters: Upcasters | None = None
    ) -> None:
        self._upcasters = upcasters
        # The subscriptions' `>` is taken too, as users of Ironflow write either.
        patterns = [each[:-1] + "*" if each.endswith(">") else each for each in definition.events]
        self._fits = lru_cache(_NAMES_MAX)(lambda name: any(fits(each, name) for each in patterns))
        self._path = definition.key.split(".") if definition.key else []
        if self._path:
            self._path[0] = _SPELLINGS.get(self._path[0], self._path[0])

    def items(self, records: Iterable[StreamRecord]) -> list[FeedEvent]:
        found = []
        for record in records:
            if not (name := name_in(record)) or not self._fits(name):
                continue
            if (event := event_of(record)) is None:
                _logger.warning(
                    "record %d-%d of @events is not a valid event, and is skipped", *record.id
                )
            else:
                found.append(self._item(record, event))
        return found

    def _item(self, record: StreamRecord, event: Event) -> FeedEvent:
        """The key is a field of the converted data."""
        try:
            event = event if self._upcasters is None else self._upcasters.apply(event)
        except UpcastError as error:
            return FeedEvent(record, event, self._key_of(event), failure=error)
        return FeedEvent(record, event, self._key_of(event), self._upcasters)

    def _key_of(self, event: Event) -> str:
        if not self._path:
            return GLOBAL
        first, *others = self._path
        is_field = first in ("data", "metadata") or first in _FIELDS
        value: object = getattr(event, first) if is_field else event.data
        for name in others if is_field else self._path:
            value = value.get(name) if isinstance(value, dict) else None
        return key_of(value) if isinstance(value, str | int | float) else GLOBAL


class CatchUpWaiter:
    """Waits until a projection has applied its events up to `target`; with `key`, those of that
    state. It has also if none lies between, however far its position is."""

    def __init__(
        self,
        core: ProjectionRepository,
        stored: StoredProjection,
        target: StreamId,
        key: str = "",
        upcasters: Upcasters | None = None,
    ) -> None:
        self.core = core
        self.stored = stored
        self.target = target
        self.position = START
        """None of the events up to here is missing."""
        self._key = key
        self._of = stored.progress.life, stored.definition
        self._upcasters = upcasters
        self._feed = ProjectionFeed(stored.definition, upcasters)
        self._next: StreamId | None = None
        """The first missing event."""
        self._seen: int | None = None

    async def has_arrived(self) -> bool:
        stored = self.stored
        if self._of != (stored.progress.life, stored.definition):
            self._of, self._feed = (
                (stored.progress.life, stored.definition),
                ProjectionFeed(stored.definition, self._upcasters),
            )
            self.position, self._next = START, None
        self.position = max(self.position, stored.progress.position)
        while self.position < self.target and (self._next is None or self._next <= self.position):
            if not (records := await self.core.log.read(self.position, self.target)):
                return (await self.core.log.info()).last >= self.target and await self._is_clear()
            found = self._feed.items(records)
            items = (each for each in found if self._key in ("", each.key) or each.failure)
            self._next = next((each.position for each in items), None)
            self.position = records[-1].id if self._next is None else before(self._next)
        return self.position >= self.target

    async def wait(self, wait_ms: int) -> None:
        """Reads the projection again when it has changed, or after so long."""
        name = self.stored.definition.name
        if wait_ms:
            self._seen = await self.core.changed(name, self._seen, min(wait_ms, BLOCK_MS))
        self.stored = await self.core.get(name)

    async def _is_clear(self) -> bool:
        """For a target that is no record's id. The log has passed it, so nothing more comes."""
        if await self.core.log.read(self.position, self.target):
            return False
        self.position = self.target
        return True


def key_of(value: str | float) -> str:
    """The key of a state. Protobuf has only doubles, so 7.0 is 7."""
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    text = value if isinstance(value, str) else json.dumps(value)
    data = text.encode(errors="backslashreplace").replace(b"\0", rb"\x00")  # No row's key has NUL.
    if len(data) > KEY_BYTES_MAX:
        digest = blake2b(data, digest_size=16).hexdigest()
        return f"{data[: KEY_BYTES_MAX - 33].decode(errors='ignore')}#{digest}"
    return data.decode() or GLOBAL
