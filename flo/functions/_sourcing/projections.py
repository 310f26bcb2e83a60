"""Defines, reads, pauses, rebuilds and deletes the projections of a namespace.

Only requests of the gateway are awaited here, so that a simulation can drive the coroutines.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from itertools import groupby

from flo.exceptions import ConflictError, NotFoundError, ValidationError
from flo.functions._sourcing import projection_rows as rows
from flo.functions._sourcing.log import START, EventLogReader
from flo.functions._sourcing.projection_rows import (
    EXTERNAL,
    ProjectionDefinition,
    ProjectionProgress,
    ProjectionRebuildInfo,
    ProjectionStateRow,
    StoredProjection,
)
from flo.functions._store import system_keys as system
from flo.functions._store.arguments import name_of
from flo.functions._store.event_records import event_name, path_of
from flo.functions._store.gateway import Gateway
from flo.wire.messages.engine import SystemKeyChange, SystemKeyPage, SystemKeyRow, SystemKeysRead
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.stream import StreamId
from flo.wire.run_terms import ITEMS_MAX
from flo.wire.status import Ran, Reason

PROJECTIONS_MAX = 1000
PATTERNS_MAX = 256
DEFINITION_BYTES_MAX = 128 << 10

Change = tuple[ProjectionProgress, Sequence[SystemKeyChange]]


class ProjectionRepository:
    def __init__(self, gateway: Gateway, log: EventLogReader | None = None) -> None:
        self.gateway = gateway
        self.slot = gateway.home(rows.PROJECTIONS)
        self.log = log or EventLogReader(gateway, EVENTS)

    async def find(self, name: str) -> StoredProjection | None:
        name_of("projection name", name)
        page = await self.page(rows.rows_of(name))
        return rows.stored_of({row.key.rpartition(b"/")[2]: row for row in page.rows})

    async def get(self, name: str) -> StoredProjection:
        """Raises NotFoundError."""
        stored = await self.find(name)
        if stored is None:
            raise NotFoundError(
                f"projection not found: {name!r} is not defined in namespace"
                f" {self.gateway.namespace.decode()!r}. Check the name, or start its worker",
                reason=Reason.NOT_FOUND,
                ran=Ran.NO,
            )
        return stored

    async def all(self) -> list[StoredProjection]:
        found = await system.scan(self.gateway, self.slot, rows.ALL)
        each_one = [
            rows.stored_of({row.key.rpartition(b"/")[2]: row for row in its_rows})
            for _, its_rows in groupby(found, lambda row: row.key.rpartition(b"/")[0])
        ]
        return sorted(filter(None, each_one), key=lambda each: each.definition.name)

    async def page(
        self, prefix: bytes, after: bytes = b"", limit: int = ITEMS_MAX
    ) -> SystemKeyPage:
        body = SystemKeysRead(self.gateway.namespace, self.slot, prefix, after, limit)
        page: SystemKeyPage = await self.gateway.ask(body, self.slot)
        return page

    async def changed(self, name: str, seen: int | None, wait_ms: int) -> int | None:
        """Waits until a projection differs from `seen`, and returns what to give the next time."""
        prefix = rows.rows_of(name)
        body = SystemKeysRead(
            self.gateway.namespace, self.slot, prefix, b"", ITEMS_MAX, seen, wait_ms
        )
        page: SystemKeyPage = await self.gateway.ask(body, self.slot, wait_ms)
        return seen if page.digest is None else page.digest

    async def state(self, stored: StoredProjection, key: str) -> ProjectionStateRow | None:
        full = rows.states_of(stored.progress.life) + key.encode()
        row = await system.get(self.gateway, self.slot, full)
        return None if row is None else rows.state_of(row)

    async def states(
        self, stored: StoredProjection
    ) -> AsyncIterator[tuple[str, ProjectionStateRow]]:
        prefix, after = rows.states_of(stored.progress.life), b""
        while found := (await self.page(prefix, after)).rows:
            for row in found:
                yield row.key[len(prefix) :].decode(), rows.state_of(row)
            after = found[-1].key

    async def commit(
        self,
        stored: StoredProjection,
        progress: ProjectionProgress,
        writes: Sequence[SystemKeyChange] = (),
    ) -> StoredProjection:
        """Raises ConflictError if the projection has changed since it was read."""
        if (
            progress.rebuild is not None
            and progress.is_rebuilding
            and progress.position >= progress.rebuild.target
        ):
            writes = (*writes, *_discarded(progress.rebuild))
            progress = progress._replace(rebuild=progress.rebuild._replace(state="completed"))
        if stored.progress.holder and not progress.holder:
            writes = (*writes, SystemKeyChange(stored.key(rows.LEASE), None))
        key, progress = (
            stored.key(rows.PROGRESS),
            progress._replace(updated_ms=self.gateway.now_ms()),
        )
        changes = (SystemKeyChange(key, rows.encode(progress)), *writes)
        version = await system.commit(self.gateway, self.slot, {key: stored.version}, changes)
        return stored._replace(progress=progress, version=version)

    async def change(
        self, name: str, decide: Callable[[StoredProjection], Change | None]
    ) -> StoredProjection | None:
        """Commits what `decide` makes of the projection, if anything. It may be asked again."""
        while (decided := decide(stored := await self.get(name))) is not None:
            with suppress(ConflictError):
                return await self.commit(stored, *decided)
        return None

    async def define(self, definition: ProjectionDefinition) -> StoredProjection:
        """A definition of a lower version than the stored one changes nothing. With a higher one,
        another key or mode, or other SQL, the states are built anew."""
        check(definition)
        await self.gateway.events.keep_all()
        while True:
            stored = await self.find(definition.name) or await self._new(definition)
            old, progress = stored.definition, stored.progress.fenced()
            if stored.version and (old == definition or old.version > definition.version):
                return stored
            writes = [SystemKeyChange(stored.key(rows.DEFINITION), rows.encode(definition))]
            if _shape(old) != _shape(definition):
                progress, dropped = await self._anew(stored)
                writes += dropped
            with suppress(ConflictError):
                return await self.commit(stored._replace(definition=definition), progress, writes)

    async def pause(self, name: str, is_paused: bool) -> bool:
        def decide(stored: StoredProjection) -> Change | None:
            if stored.progress.is_paused == is_paused:
                return None
            progress = stored.progress.fenced() if is_paused else stored.progress
            return progress._replace(is_paused=is_paused), ()

        return await self.change(name, decide) is not None

    async def rebuild(self, name: str, start: StreamId = START) -> StoredProjection:
        """Begins again with empty states behind `start`, also during another rebuild."""
        end = (await self.log.info()).last
        total = await self.log.count(start, end)
        rebuilt = await self.change(name, lambda stored: self._again(stored, start, end, total))
        assert rebuilt is not None
        return rebuilt

    async def done(self, rebuild: ProjectionRebuildInfo, position: StreamId) -> int:
        """How many of its records a rebuild has read."""
        return max(0, rebuild.total - await self.log.count(position, rebuild.target))

    async def cancel(self, name: str) -> bool:
        """Goes back to the states before the rebuild, if one is in progress. Raises
        ConflictError."""

        def decide(stored: StoredProjection) -> Change | None:
            progress, rebuild = stored.progress, stored.progress.rebuild
            if rebuild is None or not progress.is_rebuilding:
                return None
            if not rebuild.former_life:
                raise ConflictError(
                    f"the definition of {name!r} has changed, so its previous states cannot be "
                    "restored: pause the projection, or let the rebuild end",
                    reason=Reason.CONDITION_FAILED,
                    ran=Ran.NO,
                )
            return progress.fenced()._replace(
                life=rebuild.former_life,
                position=rebuild.former_position,
                error="",
                rebuild=rebuild._replace(state="cancelled"),
            ), (rows.discard(progress.life),)

        return await self.change(name, decide) is not None

    async def delete(self, name: str) -> bool:
        while (stored := await self.find(name)) is not None:
            parts, progress = (rows.DEFINITION, rows.PROGRESS, rows.LEASE), stored.progress
            writes = [SystemKeyChange(stored.key(each), None) for each in parts]
            writes.append(rows.discard(progress.life))
            if progress.rebuild is not None and progress.is_rebuilding:
                writes += _discarded(progress.rebuild)
            with suppress(ConflictError):
                expected = {stored.key(rows.PROGRESS): stored.version}
                await system.commit(self.gateway, self.slot, expected, tuple(writes))
                return True
        return False

    async def sweep(self) -> None:
        """Removes the states that no projection has any more. Several may do so at once."""
        for old in await system.scan(self.gateway, self.slot, rows.OLD):
            prefix = rows.states_of(old.key.removeprefix(rows.OLD).decode())
            while found := (await self.page(prefix, limit=system.WRITES_MAX)).rows:
                await self._remove(found)
            await self._remove((old,))

    async def _remove(self, found: Sequence[SystemKeyRow]) -> None:
        writes = tuple([SystemKeyChange(row.key, None) for row in found])
        await system.commit(self.gateway, self.slot, {}, writes)

    async def _new(self, definition: ProjectionDefinition) -> StoredProjection:
        if len(await self.all()) >= PROJECTIONS_MAX:
            raise ValidationError(
                f"a namespace can have at most {PROJECTIONS_MAX} projections: delete some, or use "
                "several namespaces"
            )
        now_ms = self.gateway.now_ms()
        return StoredProjection(definition, ProjectionProgress(rows.new_life(), now_ms, now_ms), 0)

    async def _anew(self, stored: StoredProjection) -> Change:
        info = await self.log.info()
        progress, writes = self._again(stored, START, info.last, info.record_count)
        assert progress.rebuild is not None
        rebuild = progress.rebuild._replace(former_life="")
        return progress._replace(rebuild=rebuild), (*writes, *_discarded(progress.rebuild))

    def _again(
        self, stored: StoredProjection, start: StreamId, end: StreamId, total: int
    ) -> Change:
        old, writes = stored.progress, []
        former = old.life, old.position
        if old.rebuild is not None and old.is_rebuilding:
            former = old.rebuild.former_life, old.rebuild.former_position
            writes.append(rows.discard(old.life))
        life = rows.new_life()
        rebuild = ProjectionRebuildInfo(life, self.gateway.now_ms(), end, total, *former, start)
        return old.fenced()._replace(life=life, position=start, error="", rebuild=rebuild), writes


def check(definition: ProjectionDefinition) -> None:
    """Raises ValidationError."""
    name = definition.name
    name_of("projection name", name)
    if not 0 < len(definition.events) <= PATTERNS_MAX:
        raise ValidationError(
            f"the projection {name!r} has {len(definition.events)} event patterns: pass 1 to "
            f'{PATTERNS_MAX}, such as "order.*"'
        )
    for pattern in definition.events:
        event_name(pattern, is_pattern=True)
    if definition.key:
        path_of("the partition key", definition.key)
    if (size := len(rows.encode(definition))) > DEFINITION_BYTES_MAX:
        raise ValidationError(
            f"the definition of {name!r} has {size} bytes: at most {DEFINITION_BYTES_MAX} allowed"
        )


def _shape(definition: ProjectionDefinition) -> object:
    """What its states depend on. An external projection has none, and repeats its effects only
    when it is told to."""
    if definition.mode == EXTERNAL:
        return None
    events = definition.events if definition.mode == rows.SQL else ()
    return definition._replace(events=events, description="")


def _discarded(rebuild: ProjectionRebuildInfo) -> list[SystemKeyChange]:
    return [rows.discard(rebuild.former_life)] if rebuild.former_life else []
