"""Picks the events of a projection from the log, and tells how far it has come."""

import json
import logging
from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b
from typing import NamedTuple

from flo.functions._event_records import fits
from flo.functions._log import Log, event_of, name_in
from flo.functions._projection_rows import GLOBAL, Definition
from flo.functions.event_types import Event
from flo.wire.stream_messages import StreamId, StreamRecord

KEY_BYTES_MAX = 512
"""A longer value at the path of the key is cut, and ends with a digest."""
_NAMES_MAX = 4096
_FIELDS = {"id", "name", "source", "entity_id", "entity_type"}

_logger = logging.getLogger("flo.worker")


class Item(NamedTuple):
    position: StreamId
    event: Event
    key: str
    """That of the state which it changes."""


class Feed:
    def __init__(self, definition: Definition) -> None:
        # The subscriptions' `>` is taken too, as users of Ironflow write either.
        patterns = [each[:-1] + "*" if each.endswith(">") else each for each in definition.events]
        self._fits = lru_cache(_NAMES_MAX)(lambda name: any(fits(each, name) for each in patterns))
        self._path = definition.key.split(".") if definition.key else []

    def items(self, records: Iterable[StreamRecord]) -> list[Item]:
        found = []
        for record in records:
            if not (name := name_in(record)) or not self._fits(name):
                continue
            if (event := event_of(record)) is None:
                _logger.warning("record %d-%d of @events is no event, and is skipped", *record.id)
            else:
                found.append(Item(record.id, event, self._key_of(event)))
        return found

    async def clear_until(
        self, log: Log, after: StreamId, last: StreamId, key: str = ""
    ) -> StreamId:
        """The farthest position up to `last` before which none of its events comes; with `key`,
        none for that state."""
        while after < last and (records := await log.read(after, last)):
            if any(key in ("", each.key) for each in self.items(records)):
                return after
            after = records[-1].id
        return max(after, last)

    def _key_of(self, event: Event) -> str:
        if not self._path:
            return GLOBAL
        first, *others = self._path
        is_field = first in ("data", "metadata") or first in _FIELDS
        value: object = getattr(event, first) if is_field else event.data
        for name in others if is_field else self._path:
            value = value.get(name) if isinstance(value, dict) else None
        return key_of(value) if isinstance(value, str | int | float) else GLOBAL


def key_of(value: str | float) -> str:
    """The key of a state. Protobuf has only doubles, so 7.0 is 7."""
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    text = value if isinstance(value, str) else json.dumps(value)
    data = text.encode(errors="backslashreplace")
    if len(data) > KEY_BYTES_MAX:
        digest = blake2b(data, digest_size=16).hexdigest()
        return f"{data[: KEY_BYTES_MAX - 33].decode(errors='ignore')}#{digest}"
    return data.decode() or GLOBAL
