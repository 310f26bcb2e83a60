"""The events of a namespace, as emitters and workers reach them.

Only requests of the gateway are awaited here, so that a simulation can drive the coroutines.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from flo.exceptions import ConflictError, ValidationError, ValueTooLargeError
from flo.functions._store import system_keys as system
from flo.functions._store.event_index import EventIndex
from flo.functions._store.event_records import Event, TriggeredRun, encode_event, fits
from flo.functions._store.followers import (
    TriggerRegistryEntry,
    end_of,
    entry_of,
    id_after,
    position_of,
    set_entry,
)
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import EVENTS, KEEP_S, KEPT_S, TOPICS, system_key
from flo.wire.messages.event_keys import EVENT_CURSOR
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.stream import (
    Records,
    Retention,
    StreamAppend,
    StreamCreate,
    StreamId,
    StreamItem,
    StreamRead,
)
from flo.wire.routing import partition_of_slot

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from flo.functions._store.gateway import Gateway
    from flo.functions.run_types import Emitted

KEY_KEEP_MS = 86_400_000
TRIGGERS = system_key(EVENTS, b"triggers")
CURSOR = EVENT_CURSOR
"""In each partition that follows: a position, `:`, and how many starts of that record are made,
in four digits, or `WHOLE`. So the values sort as the follower goes."""
WHOLE = b"done"

_KEPT = system_key(EVENTS, b"kept")
_TRIGGERS_BYTES_MAX = 256 << 10
"""With it, the runs of a record fit beside its data."""
_TRIGGERS_MAX = 1000
_RENEW_MS = 60_000
"""How long it is taken for granted that the stream has its retention, and a partition follows."""
_NAMES_MAX = 4096
_ARRIVAL_MS = 10_000
_RARE = ("with_head", "filtered")


class Trigger(NamedTuple):
    """What emitters know of a function with `on=`."""

    on: tuple[str, ...]
    version: int = 0
    cancel_on: tuple[str, ...] = ()
    with_head: bool = False
    filtered: tuple[tuple[str, str], ...] = ()
    """Further patterns, each with a filter that must hold."""

    def start_for(self, function: str, event: str) -> TriggeredRun | None:
        """Still without the id of its run."""
        start = TriggeredRun(function, b"", self.version, self.cancel_on, self.with_head)
        if any(fits(pattern, event) for pattern in self.on):
            return start
        when = tuple([text for pattern, text in self.filtered if fits(pattern, event)])
        return start._replace(when=when) if when else None


class Triggers:
    """One version of the triggers of a namespace."""

    def __init__(self, value: bytes = b"{}", version: int = 0) -> None:
        self.version = version
        self.by_function = {
            name: Trigger(
                tuple(each["on"]),
                each["version"],
                tuple(each["cancel_on"]),
                each.get("with_head", False),
                tuple([(pattern, text) for pattern, text in each.get("filtered", ())]),
            )
            for name, each in json.loads(value).items()
        }
        self._by_event: dict[str, list[TriggeredRun]] = {}

    def of(self, event: str) -> list[TriggeredRun]:
        if event not in self._by_event:
            if len(self._by_event) == _NAMES_MAX:
                self._by_event.clear()
            self._by_event[event] = [
                start
                for function, trigger in self.by_function.items()
                if (start := trigger.start_for(function, event))
            ]
        return self._by_event[event]


class EventLog:
    """`gateway.events`; `flo.testing` has one without a server."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._triggers = Triggers()
        self._kept_ms: int | None = None
        self._kept_topics_ms: int | None = None
        self._kept_all_ms: int | None = None
        self._followed_ms: dict[int, int] = {}
        self.index = EventIndex(gateway)
        self.has_emitted = False
        """A refused emit does not count: below level 9 no worker takes a run with a mark."""

    async def end(self) -> bytes:
        """The position behind all events so far."""
        return await end_of(self._gateway, self._gateway.namespace, EVENTS)

    async def keep_all(self) -> None:
        """Lifts the age limit of the events, which projections are rebuilt from. It does so once,
        so a limit that an operator sets later holds. The partition protects one from before."""
        gateway, slot = self._gateway, self._slot
        if self._is_recent(self._kept_all_ms):
            return
        is_marked = await system.get(gateway, slot, _KEPT) is not None
        # An empty stream may have been deleted, and its limits with it.
        if not is_marked or await self.end() == position_of(StreamId(0, 0)):
            create = StreamCreate(gateway.namespace, EVENTS, 1, Retention(max_age_s=KEPT_S))
            await gateway.write(create, slot)
        if not is_marked:
            await system.commit(gateway, slot, {}, (SystemKeyChange(_KEPT, b""),))
        self._kept_all_ms = gateway.now_ms()

    async def follow(self, slot: int) -> None:
        """Makes sure that a partition follows the events that come from now on."""
        gateway = self._gateway
        partition = partition_of_slot(slot, gateway.partition_count)
        if self._is_recent(self._followed_ms.get(partition)):
            return
        if await system.get(gateway, slot, CURSOR) is None:
            cursor = SystemKeyChange(CURSOR, await self.end() + b":" + WHOLE)
            with suppress(ConflictError):
                await system.commit(gateway, slot, {CURSOR: 0}, (cursor,))
        followed = TriggerRegistryEntry(gateway.namespace)
        if await entry_of(gateway, slot, followed) is None:
            with suppress(ConflictError):
                await set_entry(gateway, slot, followed, b"", 0)
        self._followed_ms[partition] = gateway.now_ms()

    async def announce(self, changes: Mapping[str, Trigger | None]) -> None:
        """Sets the triggers of functions, and withdraws those with None; may be repeated."""
        gateway = self._gateway
        for function, trigger in changes.items():
            if trigger is not None:
                await self.follow(gateway.home(function.encode()))
        while changes:
            old = await self._read_triggers()
            merged = {**old.by_function, **changes}
            new = {name: each for name, each in sorted(merged.items()) if each is not None}
            if new == old.by_function:
                return
            write = SystemKeyChange(TRIGGERS, _encode_triggers(new))
            with suppress(ConflictError):
                await system.commit(gateway, self._slot, {TRIGGERS: old.version}, (write,))
                return

    async def emit(
        self, event: Event, sift: Callable[[Event], Event] | None = None, keep_ms: int = KEY_KEEP_MS
    ) -> Emitted:
        """Appends an event with the runs that it starts, unless its key is known.

        `sift` decides the starts that have filters. Without it the engine does so later, and the
        answer leaves them out.
        """
        from flo.functions.run_types import Emitted  # Nodes import this module, but never emit.

        key = system_key(EVENTS, f"key/{event.name} {event.key}".encode())

        def remember(started: Event) -> tuple[SystemKeyChange, ...]:
            if event.key is None:
                return ()
            answer = json.dumps([event.id, runs_of(started)], ensure_ascii=False).encode()
            return (SystemKeyChange(key, answer, keep_ms),)

        expected = {} if event.key is None else {key: 0}
        while True:
            with suppress(ConflictError):
                return Emitted(event.id, runs_of(await self.post(event, sift, expected, remember)))
            if event.key is not None and (row := await system.get(self._gateway, self._slot, key)):
                first, runs = json.loads(row.value)
                self.has_emitted = True
                return Emitted(first, runs, existed=True)

    async def post(
        self,
        event: Event,
        sift: Callable[[Event], Event] | None,
        expected: Mapping[bytes, int],
        writes_of: Callable[[Event], tuple[SystemKeyChange, ...]],
    ) -> Event:
        """Appends an event and changes system keys of its home, in one commit. `writes_of` gets the
        event with its starts, which is also the result. Raises ConflictError."""
        triggers = self._triggers if self._is_recent(self._kept_ms) else await self.triggers()
        while True:
            event = self.with_starts(event, triggers)
            event = sift(event) if sift else event
            versions, posts = {TRIGGERS: triggers.version, **expected}, (self.append_of(event),)
            try:
                await system.commit(self._gateway, self._slot, versions, writes_of(event), posts)
            except (ConflictError, ValueTooLargeError):  # Either may come from outdated triggers.
                triggers = await self._read_triggers()
                if triggers.version == versions[TRIGGERS]:
                    raise
            else:
                self.has_emitted = True
                return event

    async def triggers(self) -> Triggers:
        """Prepares an emit, and returns the present triggers."""
        if self._is_recent(self._kept_ms):
            return await self._read_triggers()
        await self._limit(EVENTS)
        triggers = await self._read_triggers()
        self._kept_ms = self._gateway.now_ms()
        return triggers

    async def keep_topics(self) -> None:
        """Prepares a message to a topic."""
        if not self._is_recent(self._kept_topics_ms):
            await self._limit(TOPICS)
            self._kept_topics_ms = self._gateway.now_ms()

    async def _limit(self, stream: bytes) -> None:
        """Now and then, since an append makes a deleted stream anew, without limits."""
        create = StreamCreate(self._gateway.namespace, stream, 1, Retention(max_age_s=KEEP_S))
        with suppress(ConflictError):  # Somebody has made it with several partitions.
            await self._gateway.write(create, self._gateway.home(stream))

    def with_starts(self, event: Event, triggers: Triggers) -> Event:
        home = self._gateway.home
        starts = [
            each._replace(run=event.run_id(home(each.function.encode()), each.function))
            for each in triggers.of(event.name)
        ]
        return event._replace(starts=tuple(starts))

    def append_of(self, event: Event) -> StreamAppend:
        return StreamAppend(self._gateway.namespace, EVENTS, (StreamItem(encode_event(event)),))

    async def arrival(self, event_id: bytes, after: bytes) -> None:
        """Returns when a posted event is in the stream, where it comes behind `after`.

        It gives up on one that does not come, since the stream may have been deleted.
        """
        gateway, head, since_ms = self._gateway, b'{"id":"%b"' % event_id, self._gateway.now_ms()
        while True:
            start = id_after(after)
            body = StreamRead(
                gateway.namespace, EVENTS, start, limit=READ_LIMIT_MAX, wait_ms=_ARRIVAL_MS
            )
            page: Records = await gateway.ask(body, self._slot, _ARRIVAL_MS)
            if not page.records or any(each.payload.startswith(head) for each in page.records):
                return
            if not self._is_recent(since_ms):
                return
            after = position_of(page.records[-1].id)

    @property
    def _slot(self) -> int:
        return self._gateway.home(EVENTS)

    def _is_recent(self, at_ms: int | None) -> bool:
        return at_ms is not None and 0 <= self._gateway.now_ms() - at_ms < _RENEW_MS

    async def _read_triggers(self) -> Triggers:
        row = await system.get(self._gateway, self._slot, TRIGGERS)
        if row is None:
            self._triggers = Triggers()
        elif row.version != self._triggers.version:
            self._triggers = Triggers(row.value, row.version)
        return self._triggers


def runs_of(event: Event) -> dict[str, str]:
    """The runs that are sure to start, by function."""
    return {each.function: format_id(each.run) for each in event.starts if not each.when}


def _encode_triggers(triggers: Mapping[str, Trigger]) -> bytes:
    fields = {
        name: {key: value for key, value in each._asdict().items() if value or key not in _RARE}
        for name, each in triggers.items()
    }
    value = json.dumps(fields, ensure_ascii=False).encode()
    if len(triggers) > _TRIGGERS_MAX or len(value) > _TRIGGERS_BYTES_MAX:
        raise ValidationError(
            f"too many event triggers: {len(triggers)} functions with on= take {len(value)} "
            f"bytes, but a namespace can have at most {_TRIGGERS_MAX}, in {_TRIGGERS_BYTES_MAX} "
            "bytes. Use several namespaces"
        )
    return value
