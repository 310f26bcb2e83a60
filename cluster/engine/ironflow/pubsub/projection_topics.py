"""The topics `system.projection.<name>.<key>.updated`, made from the states as they change.

Nothing is published for them. A follower waits for the projection's position to move, finds the
keys of the events in between, and reads those states.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from time import monotonic
from typing import NamedTuple, cast

from cluster.engine.ironflow.calls import ApiError, Call
from cluster.engine.ironflow.pubsub.deliveries import (
    ReadPage,
    RecordPage,
    RecordPageCache,
    system_record,
)
from cluster.engine.ironflow.shared_state import SharedReadsAndLocks
from cluster.engine.ironflow.values import dump
from flo.functions._sourcing.log import START, before, id_of, name_in, sequence_of
from flo.functions._sourcing.projection_feed import ProjectionFeed
from flo.functions._sourcing.projection_rows import (
    GLOBAL,
    MANAGED,
    ProjectionStateRow,
    StoredProjection,
)
from flo.functions._sourcing.projections import ProjectionRepository
from flo.functions._sourcing.subscribing import PROJECTION_TOPICS, start_of
from flo.functions._store.gateway import BLOCK_MS
from flo.wire.messages.stream import StreamId, StreamRecord

FOLLOWED_MAX = 100
"""Projections of one subscription."""
LOOK_S = 1.0
"""How often a pattern that may fit further projections looks for them."""
PAGE_BYTES = 2 << 20
_READS_MAX = 16
_NEXT_SAVE_MS = 2000
_SAVES_S = 10
"""How long a follower waits for a runner's next save of a batch, and for all of a page."""


class _Cursor(NamedTuple):
    """How far a subscriber has come. The default is before the projection's creation."""

    life: str = ""
    position: StreamId = START
    ahead: frozenset[tuple[str, StreamId]] = frozenset()
    """The states that it was sent although they are beyond `position`, by key and position."""


class _StatePage(RecordPage):
    def __init__(self, records: Sequence[StreamRecord], cursor: _Cursor) -> None:
        super().__init__(records)
        self.cursor = cursor


@asynccontextmanager
async def following(
    call: Call, pattern: str, replay: int, after: int | None
) -> AsyncIterator[ReadPage]:
    """Raises ApiError."""
    with ExitStack() as stack:
        subscriber = _Subscriber(call, pattern.removeprefix(PROJECTION_TOPICS), stack)
        stack.callback(subscriber.close)
        await call.gateway.persist(partial(subscriber.begin, replay, after))
        yield subscriber.read


class _Subscriber:
    """`pattern` begins with the projection's name. A name may have dots, and so may a key."""

    def __init__(self, call: Call, pattern: str, stack: ExitStack) -> None:
        self._core = ProjectionRepository(call.gateway)
        self._pages = call.site.part(RecordPageCache)
        self._sharing = call.site.part(SharedReadsAndLocks)
        self._pattern = pattern
        self._fixed = pattern.removesuffix(">").partition("*")[0]
        self._stack = stack
        self._cursors: dict[str, _Cursor] = {}
        self._tasks: dict[str, asyncio.Task[RecordPage]] = {}
        """The reads in progress by projection, and under "" the look for further ones."""

    async def begin(self, replay: int, after: int | None) -> None:
        for stored in self._further(await self._core.all()):
            cursor = await self._start(stored, replay, after)
            name = stored.definition.name
            self._follow(name, cursor)
            self._tasks[name] = asyncio.create_task(self._present(stored, cursor))

    async def read(self) -> RecordPage:
        for name, cursor in self._cursors.items():
            if name not in self._tasks:
                step = partial(self._core.gateway.persist, partial(_next, self._core, name, cursor))
                self._tasks[name] = asyncio.create_task(
                    self._pages.shared(self._source(name), cursor, step)
                )
        if "" not in self._tasks and not self._has_all():
            self._tasks[""] = asyncio.create_task(self._look())
        await asyncio.wait(self._tasks.values(), return_when=asyncio.FIRST_COMPLETED)
        name = next(name for name, task in self._tasks.items() if task.done())
        page = self._tasks.pop(name).result()
        if name:
            self._cursors[name] = cast(_StatePage, page).cursor
        return page

    def close(self) -> None:
        for task in self._tasks.values():
            if not task.cancel() and not task.cancelled():
                task.exception()

    def _source(self, name: str) -> tuple[bytes, bytes]:
        return self._core.gateway.namespace, (PROJECTION_TOPICS + name).encode()

    def _follow(self, name: str, cursor: _Cursor) -> None:
        if len(self._cursors) == FOLLOWED_MAX:
            raise ApiError(
                "resource_exhausted",
                f"the pattern fits more than {FOLLOWED_MAX} projections: subscribe to them by name",
            )
        self._stack.enter_context(self._pages.following(self._source(name)))
        self._cursors[name] = cursor

    def _is_named(self, name: str) -> bool:
        return self._fixed.startswith(name + ".")

    def _has_all(self) -> bool:
        if self._pattern.endswith(".>"):
            return self._pattern.removesuffix(".>") in self._cursors
        return any(map(self._is_named, self._cursors))

    def _further(self, listed: Sequence[StoredProjection]) -> list[StoredProjection]:
        """So `orders.>` leaves out `orders.v2` if there is a projection `orders`."""
        found = [each for each in listed if self._is_named(each.definition.name)] or [
            each for each in listed if each.definition.name.startswith(self._fixed)
        ]
        return [each for each in found if each.definition.name not in self._cursors]

    async def _look(self) -> RecordPage:
        gateway = self._core.gateway

        async def listed() -> list[StoredProjection]:
            await asyncio.sleep(LOOK_S)
            return await gateway.persist(self._core.all)

        for stored in self._further(
            await self._sharing.read((_Subscriber, gateway.namespace), listed)
        ):
            self._follow(stored.definition.name, _Cursor())
        return RecordPage(())

    def _key_in(self, stored: StoredProjection) -> str | None:
        """That of the one state which the pattern fits, if it is one."""
        if not stored.definition.key:
            return GLOBAL
        name = stored.definition.name
        key = self._fixed.removeprefix(name + ".").rpartition(".")[0]
        return key if key and self._is_named(name) else None

    async def _start(self, stored: StoredProjection, replay: int, after: int | None) -> _Cursor:
        life, position = stored.progress.life, stored.progress.position
        if self._key_in(stored) is not None:
            return _Cursor(life, position)
        if after is not None:
            return _Cursor(life, min(position, id_of(after)))
        feed = ProjectionFeed(stored.definition)

        async def pick(records: Sequence[StreamRecord]) -> list[StreamRecord]:
            return [each.record for each in feed.items(records) if each.position <= position]

        return _Cursor(life, min(position, await start_of(self._core.log, pick, replay)))

    async def _present(self, stored: StoredProjection, cursor: _Cursor) -> RecordPage:
        """The SDKs name no position when they connect again, so one state is always sent first."""
        core, key = self._core, self._key_in(stored)
        if key is None or not (
            state := await core.gateway.persist(lambda: core.state(stored, key))
        ):
            return _StatePage((), cursor)
        record = await core.gateway.persist(partial(_record, core, stored, key, state))
        ahead = frozenset([(key, state.position)] if state.position > cursor.position else [])
        return _StatePage((record,), cursor._replace(ahead=ahead))


class _StateReader:
    """An SDK's runner saves the keys of a batch one by one and in any order, so the projection's
    position may pass an event before that event's state is saved."""

    def __init__(self, core: ProjectionRepository, stored: StoredProjection) -> None:
        self._core = core
        self._stored = stored
        progress = stored.progress
        self._skipped_to = progress.rebuild.start if progress.rebuild else START
        self._until = monotonic() + _SAVES_S if progress.has_saved else 0.0

    async def read(self, key: str, position: StreamId) -> ProjectionStateRow | None:
        """Waits for the state with the event at `position`, while the runner goes on saving."""
        core, stored, seen = self._core, self._stored, None
        while True:
            may_come = position > self._skipped_to and monotonic() < self._until
            state = await core.state(stored, key)
            if not may_come or (state is not None and state.position >= position):
                return state
            last, seen = seen, await core.changed(stored.definition.name, seen, _NEXT_SAVE_MS)
            now = await core.find(stored.definition.name)
            if seen == last or now is None or _turn_of(now) != _turn_of(stored):
                self._until = 0.0


def _turn_of(stored: StoredProjection) -> tuple[str, int, int]:
    """A runner's saves land before this changes, or not at all."""
    return stored.progress.life, stored.progress.epoch, stored.progress.feeds


async def _moved(core: ProjectionRepository, name: str, cursor: _Cursor) -> StoredProjection:
    seen = None
    while True:
        seen = await core.changed(name, seen, BLOCK_MS)
        stored = await core.find(name)
        if stored is not None and stored.definition.mode == MANAGED:
            progress = stored.progress
            if progress.life != cursor.life or progress.position > cursor.position:
                return stored


async def _next(core: ProjectionRepository, name: str, cursor: _Cursor) -> RecordPage:
    """Waits for a change, and returns the states that it may have touched."""
    stored = await _moved(core, name, cursor)
    if stored.progress.life != cursor.life:
        cursor = _Cursor(stored.progress.life)
    end, touched = await _touched(core, stored, cursor.position)
    records, sent, size = list[StreamRecord](), set(cursor.ahead), 0
    states = _StateReader(core, stored)

    async def changed(key: str, event: StreamRecord | None) -> StreamRecord | None:
        state = await states.read(key, START if event is None else event.id)
        if state is None or state.position <= cursor.position or (key, state.position) in sent:
            return None
        sent.add((key, state.position))
        return await _record(core, stored, key, state, event)

    for at in range(0, len(touched), _READS_MAX):
        some = touched[at : at + _READS_MAX]
        found = [each for each in await asyncio.gather(*[changed(*it) for it in some]) if each]
        records += found
        size += sum([len(each.payload) for each in found])
        if size > PAGE_BYTES and (last := some[-1][1]):
            end = last.id
            break
    ahead = frozenset([each for each in sent if each[1] > end])
    return _StatePage(records, _Cursor(cursor.life, end, ahead))


async def _touched(
    core: ProjectionRepository, stored: StoredProjection, after: StreamId
) -> tuple[StreamId, list[tuple[str, StreamRecord | None]]]:
    """The end of one read of the log, and its keys in the order of their last events."""
    end = stored.progress.position
    if not stored.definition.key:
        return end, [(GLOBAL, None)]
    records = await core.log.read(after, end) if after < end else ()
    last: dict[str, StreamRecord | None] = {}
    for item in ProjectionFeed(stored.definition).items(records):
        last.pop(item.key, None)
        last[item.key] = item.record
    return records[-1].id if records else end, list(last.items())


async def _record(
    core: ProjectionRepository,
    stored: StoredProjection,
    key: str,
    state: ProjectionStateRow,
    event: StreamRecord | None = None,
) -> StreamRecord:
    """It has the position of the event that has pointed to the state, so sequences rise although
    the state may be newer."""
    name, sequence = stored.definition.name, sequence_of(state.position)
    place = state.position if event is None else event.id
    if event is None or event.id != state.position:
        event = next(iter(await core.log.read(before(state.position), state.position)), None)
    about = {
        "name": name,
        "partition": key,
        "last_event_id": state.event_id,
        "last_event_name": "" if event is None else name_in(event),
        "last_event_seq": sequence,
    }
    data = b'%b,"state":%b}' % (dump(about)[:-1], state.data)
    topic = f"{PROJECTION_TOPICS}{name}.{key}.updated"
    return system_record(place, f"e{stored.progress.life}{sequence}", topic, data)
