"""The SQL stores of one engine: which of them follow the log, and which files may go."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cluster.engine.ironflow.calls import ApiContext, ApiError, Message
from cluster.engine.ironflow.sql import queries
from cluster.engine.ironflow.sql import store as files
from cluster.engine.ironflow.sql.follower import ProjectionUpdater
from cluster.engine.ironflow.sql.program import try_out
from cluster.engine.ironflow.sql.sandbox import Sandbox
from cluster.engine.ironflow.sql.statements import SqlError
from cluster.engine.ironflow.sql.threads import SqlThreadPool
from flo.exceptions import FloError
from flo.functions._sourcing.projection_rows import SQL, ProjectionDefinition, StoredProjection
from flo.functions._sourcing.projections import ProjectionRepository
from flo.functions._store.gateway import Gateway
from flo.wire.messages.stream import StreamId

FOLLOWERS_MAX = 64
"""Each has three open files. A further one replaces that which was not needed for longest."""
WAIT_S = 10.0
"""For a store to reach the log's end."""
_OPEN_S = 2.0
"""So long a question about the progress waits for the check of a file."""
_STUCK_S = 20.0
_ROOM_S = 0.02
_SWEEP_S = 600.0


@dataclass
class _ProjectionUpdaterTask:
    follower: ProjectionUpdater
    task: asyncio.Task[None]
    calls: int = 0


class SqlStoreManager:
    """A part of the site."""

    def __init__(self, site: ApiContext) -> None:
        self._site = site
        self._entries: dict[Path, _ProjectionUpdaterTask] = {}
        """The one that was needed last is the last."""
        self._sweeping = asyncio.Lock()
        self._writers, self._readers = SqlThreadPool(), SqlThreadPool()
        if site.folder is not None:
            site.spawn(self._keep())

    async def check(self, definition: ProjectionDefinition) -> None:
        """Raises SqlError and ValidationError."""
        box = Sandbox()
        await self._readers.run(partial(try_out, definition, box), box)

    async def progress(self, gateway: Gateway, stored: StoredProjection) -> tuple[StreamId, str]:
        """How far this node's store of the projection's present life has come, and the error that
        stops it, if any. The store follows the log from then on."""
        first = files.first_mark(gateway.namespace, stored)
        with suppress(TimeoutError):
            async with asyncio.timeout(_OPEN_S), self._follower(gateway, stored) as follower:
                await follower.until(stored, lambda: True)
                if follower.store is None:
                    return first.position, follower.error
                if follower.store.mark.is_like(first):
                    return follower.store.mark.position, follower.error
        return first.position, ""

    async def forget(self, gateway: Gateway, name: str) -> None:
        """Removes the store of a deleted projection. Other nodes notice that by themselves."""
        path = files.path_of(self._folder, gateway.namespace, name)
        if (entry := self._entries.get(path)) is not None:
            await _end(entry)
        await self._discard(path)

    async def query(self, gateway: Gateway, name: str, query: queries.Query) -> Message:
        """The response has every event that the log had at the call. Raises SqlError."""
        deadline = asyncio.get_running_loop().time() + WAIT_S
        projections = ProjectionRepository(gateway)
        while True:
            stored = await projections.get(name)
            if stored.definition.mode != SQL:
                message = f"{name!r} is not a SQL projection: read its state with GetProjection"
                raise ApiError("failed_precondition", message)
            try:
                async with (
                    asyncio.timeout_at(deadline),
                    self._follower(gateway, stored) as follower,
                ):
                    await _catch_up(follower, projections, stored)
            except TimeoutError:
                raise await self._behind(projections, stored) from None
            if follower.error:
                raise _stopped(name, follower)
            if (store := follower.store) is not None:
                if (found := await self._answer(store, query)) is not None:
                    return found
                follower.spoil(store)

    @property
    def _folder(self) -> Path:
        if self._site.folder is None:
            raise ApiError(
                "unimplemented",
                "SQL projections are unavailable: this node's engine has no data directory to "
                "store them in",
            )
        return self._site.folder / "sql"

    async def _answer(self, store: files.ProjectionStore, query: queries.Query) -> Message | None:
        box = Sandbox()
        read = partial(queries.answer, box, store.path, store.mark, query)
        try:
            return await self._readers.run(read, box, _STUCK_S)
        except TimeoutError:
            raise SqlError(f"the query has not ended within {_STUCK_S:g} s: simplify it") from None
        except MemoryError:
            raise ApiError(
                "unavailable", "other SQL statements have used up this node's SQL memory: try again"
            ) from None

    async def _behind(
        self, projections: ProjectionRepository, stored: StoredProjection
    ) -> ApiError:
        position, _ = await self.progress(projections.gateway, stored)
        left, total = await projections.log.count(position), await projections.log.info()
        return ApiError(
            "unavailable",
            f"this node is still building the table of {stored.definition.name!r}: {left} of "
            f"{total.record_count} events are left. Try again later",
        )

    @asynccontextmanager
    async def _follower(
        self, gateway: Gateway, stored: StoredProjection
    ) -> AsyncGenerator[ProjectionUpdater]:
        name = stored.definition.name
        path = files.path_of(self._folder, gateway.namespace, name)
        while not await self._has_capacity(path):  # noqa: ASYNC110
            await asyncio.sleep(_ROOM_S)
        if (entry := self._entries.pop(path, None)) is None:
            follower = ProjectionUpdater(gateway, name, path, self._writers)
            entry = _ProjectionUpdaterTask(
                follower, asyncio.create_task(follower.run(), name="flo sql")
            )
            entry.task.add_done_callback(lambda _: self._entries.pop(path))
        self._entries[path] = entry
        entry.calls += 1
        try:
            yield entry.follower
        finally:
            entry.calls -= 1

    async def _has_capacity(self, path: Path) -> bool:
        """Makes room if it can. A file has one user at a time."""
        if (entry := self._entries.get(path)) is not None:
            return not (entry.task.done() or entry.task.cancelling())
        if len(self._entries) >= FOLLOWERS_MAX:
            if idle := next((each for each in self._entries.values() if not each.calls), None):
                await _end(idle)
            return False
        return not self._sweeping.locked()

    async def _keep(self) -> None:
        """Lives as long as the engine."""
        try:
            while True:
                with suppress(FloError, OSError):
                    await self._sweep()
                await asyncio.sleep(_SWEEP_S)
        finally:
            await asyncio.gather(*map(_end, list(self._entries.values())))

    async def _sweep(self) -> None:
        """Removes the files of what was deleted or rebuilt while they did not follow."""
        paths = await self._writers.run(lambda: list(self._folder.glob(f"*{files.SUFFIX}")))
        for path in paths:
            async with self._sweeping:
                if path in self._entries:
                    continue
                mark = await self._writers.run(partial(files.mark_at, path))
            if mark and path == files.path_of(self._folder, mark.namespace.encode(), mark.name):
                gateway = self._site.gateway_of(mark.namespace.encode())
                stored = await ProjectionRepository(gateway).find(mark.name)
                if stored and mark.is_like(files.first_mark(gateway.namespace, stored)):
                    continue
            await self._discard(path)

    async def _discard(self, path: Path) -> None:
        async with self._sweeping:
            if path not in self._entries:
                await self._writers.run(partial(files.remove, path))


async def _end(entry: _ProjectionUpdaterTask) -> None:
    if not entry.task.cancelling():
        entry.task.cancel()
    await asyncio.wait([entry.task])


async def _catch_up(
    follower: ProjectionUpdater, projections: ProjectionRepository, stored: StoredProjection
) -> None:
    store = follower.store
    known = None if store is None else store.mark
    end = (await projections.log.info()).last
    if store is not None and known is not None and known.digest and known.position > end:
        follower.spoil(store)  # Somebody has deleted the log.

    def has_arrived() -> bool:
        return follower.rests or (
            follower.store is not None and follower.store.mark.position >= end
        )

    await follower.until(stored, has_arrived)


def _stopped(name: str, follower: ProjectionUpdater) -> ApiError:
    message = f"the SQL projection {name!r} has stopped: {follower.error}"
    if follower.is_mistaken:
        return ApiError("failed_precondition", f"{message}. Create it again with corrected SQL")
    return ApiError("unavailable", f"{message}. Try again later, or at another node")
