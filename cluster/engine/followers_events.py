"""Follows the events of one namespace in one partition: starts runs, ends waits, cancels runs.

A round awaits only requests of the gateway, so that a simulation can drive it.
"""

import logging
from collections.abc import Iterator
from typing import NamedTuple

from flo.functions._store import system_keys as system
from flo.functions._store.event_headers import header_of
from flo.functions._store.event_records import (
    MATCH_BYTES_MAX,
    Event,
    TriggeredRun,
    decode_event,
    encode_event,
    fits,
    headed_input,
    value_in,
)
from flo.functions._store.events import CURSOR, WHOLE
from flo.functions._store.followers import id_after, id_at, position_of
from flo.functions._store.gateway import Gateway
from flo.functions._store.trigger_filters import sifted
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.messages import engine as wire
from flo.wire.messages.engine_terms import (
    AFTER_MARK,
    EVENTS,
    filled_shape,
    mark,
    pattern_groups,
    value_in_shape,
)
from flo.wire.messages.run import Post, RunStart
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.stream import Records, StreamRead, StreamRecord
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import DATA_BYTES_MAX, ITEMS_MAX, PATHS_MAX

POSTS_MAX = 500
"""Of one commit, which the leader applies at a stretch."""
POST_BYTES = 1024
"""More than a post or a match takes beside its data."""
_LAG_MS = 5000
"""How long the stored cursor may stay behind records that have had no effect here."""
_FILTERS_MAX = 500
"""Of one round, which evaluates them at a stretch."""

_logger = logging.getLogger("flo.engine")


class OutboxBatch:
    """What fits into one commit. The first post always does."""

    def __init__(self) -> None:
        self.taken: list[Post] = []
        self._room = DATA_BYTES_MAX

    def add(self, post: Post, data: bytes, more: int = 0) -> bool:
        self._room -= POST_BYTES + len(data) + more
        if self.taken and (self._room < 0 or len(self.taken) == POSTS_MAX):
            return False
        self.taken.append(post)
        return True


class _EventRecord(NamedTuple):
    position: bytes
    event: Event | None
    """None if it cannot be read. Its `starts` are only those of this partition."""
    data: object = None


class EventTriggerConsumer:
    """After an error it must not be used again: a new one reads the cursor."""

    def __init__(self, gateway: Gateway, partition: int) -> None:
        self._gateway = gateway
        self._partition = partition
        self._stored: wire.SystemKeyRow | None = None
        self._cursor = b""
        self._pending: list[_EventRecord] = []
        """Read, and not yet worked off."""

    @property
    def cursor(self) -> bytes:
        """After a round, the effects of all records up to it are stored."""
        return self._cursor

    async def round(self, wait_ms: int = 0) -> bool:
        """Works off the next records, for which it waits so long; returns whether there were any.

        Raises ConflictError if another follower was faster.
        """
        if self._stored is None:
            self._stored = await self._load(wait_ms)
            if self._stored is None:
                return False
            self._cursor = self._stored.value
        stored = self._stored.value
        if not self._pending:
            await self._read(wait_ms if self._cursor == stored else min(wait_ms, _LAG_MS))
        if not self._pending:
            if self._cursor != stored:
                await self._commit(self._stored, [])
            return False
        batch, listeners, is_cut = await self._listeners(self._batch())
        posts = self._decide(batch, listeners, is_cut=is_cut)
        if posts or id_at(self._cursor).timestamp_ms - id_at(stored).timestamp_ms >= _LAG_MS:
            await self._commit(self._stored, posts)
        return True

    async def _load(self, wait_ms: int) -> wire.SystemKeyRow | None:
        """An import may bring the cursor later than the entry of the registry."""
        body = wire.SystemKeysRead(self._gateway.namespace, self._partition, CURSOR)
        page: wire.SystemKeyPage = await self._gateway.ask(body, self._partition)
        if not page.rows and wait_ms:
            body = body._replace(seen=page.digest, wait_ms=wait_ms)
            page = await self._gateway.ask(body, self._partition, wait_ms)
        return page.rows[0] if page.rows else None

    async def _read(self, wait_ms: int) -> None:
        gateway, cursor = self._gateway, self._cursor
        start = id_after(cursor) if cursor.endswith(WHOLE) else id_at(cursor)
        body = StreamRead(gateway.namespace, EVENTS, start, limit=READ_LIMIT_MAX, wait_ms=wait_ms)
        page: Records = await gateway.ask(body, gateway.home(EVENTS), wait_ms)
        self._pending = list(map(self._decode, page.records))

    def _decode(self, record: StreamRecord) -> _EventRecord:
        position = position_of(record.id)
        try:
            event, data = decode_event(record.payload)
        except ValueError as error:
            namespace = self._gateway.namespace.decode(errors="replace")
            message = (
                "skipping record %d-%d of @events in namespace %r, which is not a valid event: %s"
            )
            _logger.warning(message, *record.id, namespace, error)
            return _EventRecord(position, None)
        starts = tuple(filter(self._is_here, event.starts))
        return _EventRecord(position, event._replace(starts=starts), data)

    def _is_here(self, start: TriggeredRun) -> bool:
        count = self._gateway.partition_count
        return partition_of_slot(slot_of_id(start.run), count) == self._partition

    def _batch(self) -> list[_EventRecord]:
        """Ends before an event to which a run of the batch listens, as that has no row yet."""
        names: set[bytes] = set()
        heard: set[str] = set()
        filters = 0
        for at, (_, event, _) in enumerate(self._pending):
            if event is not None:
                names.update(_asked_for(event))
                if event.name in heard or len(names) > PATHS_MAX or at >= POSTS_MAX:
                    return self._pending[:at]
                if filters >= _FILTERS_MAX:
                    return self._pending[:at]
                for start in event.starts:
                    heard.update(start.cancel_on)
                    filters += len(start.when)
        return self._pending[:]

    async def _listeners(
        self, batch: list[_EventRecord]
    ) -> tuple[list[_EventRecord], dict[bytes, list[wire.EventListener]], bool]:
        """The records whose listeners were read, these by position, and whether the last record
        may have more."""
        gateway, slot = self._gateway, self._partition
        events = [each.event for each in batch if each.event]
        names = tuple(dict.fromkeys([name for each in events for name in _asked_for(each)]))
        paths: wire.EventMatchPaths = await gateway.ask(
            wire.EventMatchPathsRequest(gateway.namespace, slot, names), slot
        )
        batch, matches = _matches(batch, dict(zip(names, paths.paths, strict=True)))
        if not matches:
            return batch, {}, False
        body = wire.EventListenersRequest(gateway.namespace, slot, tuple(matches), POSTS_MAX)
        page: wire.EventListenerPage = await gateway.ask(body, slot)
        found: dict[bytes, list[wire.EventListener]] = {}
        for listener in page.listeners:
            found.setdefault(matches[listener.match].position, []).append(listener)
        if page.more:
            last = max(found)
            batch = [each for each in batch if each.position <= last]
        return batch, found, page.more

    def _decide(
        self,
        batch: list[_EventRecord],
        listeners: dict[bytes, list[wire.EventListener]],
        *,
        is_cut: bool,
    ) -> list[Post]:
        """Moves the cursor as far as the effects fit. Listeners need no count: who has heard is
        not found again."""
        posts, done = OutboxBatch(), 0
        for record in batch:
            position, event, _ = record
            if event is not None:
                if not self._hear(posts, position, event, listeners.get(position, [])):
                    break
                if (is_cut and done == len(batch) - 1) or not self._start(posts, event, record):
                    break
            self._cursor = position + b":" + WHOLE
            done += 1
        del self._pending[:done]
        return posts.taken

    def _hear(
        self, posts: OutboxBatch, position: bytes, event: Event, listeners: list[wire.EventListener]
    ) -> bool:
        if not listeners:
            return True
        heard = encode_event(event._replace(starts=()))
        reason = f"cancelled by the event {event.name} ({event.id})".encode()
        for _, run, step in listeners:
            data = reason if step is None else heard
            if not posts.add(
                wire.RunDeliverEvent(self._gateway.namespace, run, step, position, data), data
            ):
                return False
        return True

    def _start(self, posts: OutboxBatch, event: Event, record: _EventRecord) -> bool:
        event = sifted(record.data, event)
        if not event.starts:
            return True
        position, with_head = record.position, b""
        if any(each.with_head for each in event.starts):
            with_head = headed_input(event.head(), record.data)
        at, _, made = self._cursor.partition(b":")
        labels = (mark(AFTER_MARK, position.decode()),)
        headers = header_of(event, position).within_limit()
        for number in range(int(made) if at == position else 0, len(event.starts)):
            start = event.starts[number]
            name, namespace = start.function.encode(), self._gateway.namespace
            data = with_head if start.with_head else event.data
            post = RunStart(namespace, start.run, name, data, labels=labels, version=start.version)
            post = post if start.with_head else post._replace(headers=headers)
            if not posts.add(post, data, len(headers[0][1])):
                self._cursor = b"%b:%04d" % (position, number)
                return False
        return True

    async def _commit(self, stored: wire.SystemKeyRow, posts: list[Post]) -> None:
        write = wire.SystemKeyChange(CURSOR, self._cursor)
        version = await system.commit(
            self._gateway, self._partition, {CURSOR: stored.version}, (write,), tuple(posts)
        )
        self._stored = wire.SystemKeyRow(CURSOR, self._cursor, version)


def _asked_for(event: Event) -> list[bytes]:
    """Only a record that no client has made has `*` in its name."""
    name = event.name.encode()
    return pattern_groups(name) + ([] if b"*" in name else [name])


def _waited_for(
    event: Event, paths: dict[bytes, tuple[bytes, ...]]
) -> Iterator[tuple[bytes, bytes, bytes]]:
    """How runs may listen to an event: a name twice, or a shape and its pattern; and a path."""
    for name in _asked_for(event):
        for path in paths[name]:
            if b"*" not in name:
                yield name, name, path
                continue
            shape, _, rest = path.partition(b"\n")
            pattern = filled_shape(shape, event.name.encode()) if b"*" in shape else shape
            if pattern and fits(pattern.decode(errors="replace"), event.name):
                yield shape, pattern, rest


def _matches(
    batch: list[_EventRecord], paths: dict[bytes, tuple[bytes, ...]]
) -> tuple[list[_EventRecord], list[wire.EventPathValue]]:
    """The first records, whose matches fit into one request, and these matches."""
    matches: list[wire.EventPathValue] = []
    room = DATA_BYTES_MAX
    for at, (position, event, data) in enumerate(batch):
        if event is None:
            continue
        before = len(matches)
        for name, pattern, path in _waited_for(event, paths):
            value = value_in(event, data, path)
            if value is not None and len(value) <= MATCH_BYTES_MAX:
                value = value_in_shape(name, pattern, value)
                matches.append(wire.EventPathValue(name, path, value, position))
                room -= POST_BYTES + len(value)
        if at and (room < 0 or len(matches) > ITEMS_MAX):
            return batch[:at], matches[:before]
    return batch, matches
