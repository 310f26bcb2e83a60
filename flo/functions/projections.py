"""Reads, pauses and rebuilds projections."""

import asyncio
import builtins
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from typing import Any, overload

from flo._rpc.caller import RpcCaller
from flo.argument_types import Duration
from flo.exceptions import RequestTimeoutError, UnauthorizedError, ValidationError
from flo.functions._sourcing import projection_rows as rows
from flo.functions._sourcing.log import sequence_of
from flo.functions._sourcing.projection_feed import CatchUpWaiter, key_of
from flo.functions._sourcing.projection_rows import GLOBAL, MANAGED, SQL, StoredProjection
from flo.functions._sourcing.projections import ProjectionRepository
from flo.functions._store.arguments import span_ms
from flo.functions._store.gateway import Gateway
from flo.functions._store.values import UNKNOWN
from flo.functions.projection import Projection, State
from flo.functions.projection_types import ProjectionInfo
from flo.functions.upcasters import Upcasters


class ProjectionOperations:
    """`client.projections`: the states that `@app.projection` builds from events.

    Its methods take a projection or its name, and raise NotFoundError if no worker has defined it.

    Example:
        for projection in await client.projections.list():
            print(projection.name, projection.behind)
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)

    @overload
    async def get(
        self, projection: Projection[State], key: str | int | None = None, *, wait: Duration = 0
    ) -> State: ...
    @overload
    async def get(
        self, projection: str, key: str | int | None = None, *, wait: Duration = 0
    ) -> Any: ...
    async def get(
        self, projection: Projection[Any] | str, key: str | int | None = None, *, wait: Duration = 0
    ) -> Any:
        """Reads the state of a projection.

        Args:
            projection: The projection, or its name.
            key: Selects the state of a projection that has `key=`.
            wait: Maximum wait for the state to include all events so far: seconds, or text such as
                "5s". With 0 (default), the state may lack the latest events.

        Returns:
            The state. Before the first event, the initial state, or None if `projection` is a name.

        Raises:
            RequestTimeoutError: The projection has not caught up within `wait`.
            ValidationError: The projection stores no state, or takes no `key`.

        Example:
            print(await client.projections.get(orders))  # 0
        """
        if not isinstance(key, str | int | None):
            raise ValidationError(f"invalid key {key!r:.80}: expected text or a whole number")
        core, name = ProjectionRepository(self._gateway), _name_of(projection)
        text = GLOBAL if key is None else key_of(key)
        stored = _managed(await core.get(name))
        if key is not None and not stored.definition.key:
            raise ValidationError(f"the projection {name!r} has a single state: omit the key")
        if wait_ms := span_ms("wait", wait):
            upcasters = projection._upcasters if isinstance(projection, Projection) else None
            stored = await _fresh(core, stored, text, wait_ms, upcasters)
        state = await core.state(stored, text)
        if isinstance(projection, str):
            return None if state is None else UNKNOWN.decode(state.data, "the state")
        if state is None:
            return projection._initial and projection._initial()
        return projection._state.decode(state.data, f"the state of {name}")

    async def states(
        self, projection: Projection[Any] | str
    ) -> AsyncGenerator[tuple[str, Any], None]:
        """Yields all (key, state) pairs of a projection, sorted by key.

        Args:
            projection: The projection, or its name.

        Example:
            async for key, state in client.projections.states(orders):
                print(key, state)
        """
        core, name = ProjectionRepository(self._gateway), _name_of(projection)
        codec = UNKNOWN if isinstance(projection, str) else projection._state
        async for key, state in core.states(_managed(await core.get(name))):
            yield key, codec.decode(state.data, f"the state of {key!r}")

    async def status(self, projection: Projection[Any] | str) -> ProjectionInfo:
        """Returns a projection's status, its progress, and any error that stops it.

        Args:
            projection: The projection, or its name.

        Example:
            print((await client.projections.status(orders)).state)  # active
        """
        core = ProjectionRepository(self._gateway)
        return await _info(core, await core.get(_name_of(projection)))

    async def list(self) -> builtins.list[ProjectionInfo]:
        """Lists the projections by name.

        Example:
            for projection in await client.projections.list():
                print(projection.name, projection.state)
        """
        core = ProjectionRepository(self._gateway)
        return [await _info(core, each) for each in await core.all()]

    async def rebuild(self, projection: Projection[Any] | str) -> ProjectionInfo:
        """Starts a rebuild, in which workers apply all events again to the initial states.

        Reads see the partly rebuilt states. A projection without state repeats its side effects.
        `status` shows the progress; for a SQL projection, only Ironflow's API does.

        Args:
            projection: The projection, or its name.

        Returns:
            The projection's status, without waiting for the rebuild.

        Example:
            print((await client.projections.rebuild(orders)).name)  # orders
        """
        core = ProjectionRepository(self._gateway)
        return await _info(core, await core.rebuild(_name_of(projection)))

    async def cancel_rebuild(self, projection: Projection[Any] | str) -> bool:
        """Cancels a rebuild, and restores the projection's previous states.

        Args:
            projection: The projection, or its name.

        Returns:
            False if no rebuild was in progress.

        Raises:
            ConflictError: A new definition of the projection started the rebuild.

        Example:
            print(await client.projections.cancel_rebuild(orders))  # False
        """
        return await ProjectionRepository(self._gateway).cancel(_name_of(projection))

    async def pause(self, projection: Projection[Any] | str) -> bool:
        """Pauses a projection, so that it applies no events until `resume`.

        No event is saved after this has returned.

        Args:
            projection: The projection, or its name.

        Returns:
            False if it was already paused.

        Example:
            print(await client.projections.pause(orders))  # True
        """
        return await ProjectionRepository(self._gateway).pause(_name_of(projection), True)

    async def resume(self, projection: Projection[Any] | str) -> bool:
        """Resumes a paused projection.

        Args:
            projection: The projection, or its name.

        Returns:
            False if it was not paused.

        Example:
            print(await client.projections.resume(orders))  # False
        """
        return await ProjectionRepository(self._gateway).pause(_name_of(projection), False)

    async def delete(self, projection: Projection[Any] | str) -> bool:
        """Deletes a projection and its states. The events are not affected.

        A worker that has the code registers it again when it starts.

        Args:
            projection: The projection, or its name.

        Returns:
            Whether the projection existed.

        Example:
            print(await client.projections.delete("former"))  # False
        """
        core = ProjectionRepository(self._gateway)
        was_there = await core.delete(_name_of(projection))
        await core.sweep()
        return was_there


def _name_of(projection: object) -> str:
    if isinstance(projection, Projection):
        return projection.name
    if not isinstance(projection, str):
        raise ValidationError(
            f"{getattr(projection, '__name__', projection)!r:.80} is not a projection of an app: "
            "decorate it with @app.projection, or pass a projection's name"
        )
    return projection


def _managed(stored: StoredProjection) -> StoredProjection:
    name, _, mode, *_ = stored.definition
    if mode != MANAGED:
        remedy = "query it with QuerySQLProjection" if mode == SQL else "define it with initial="
        raise ValidationError(f"the projection {name!r} is {mode}, and has no state: {remedy}")
    return stored


async def _fresh(
    core: ProjectionRepository,
    stored: StoredProjection,
    key: str,
    wait_ms: int,
    upcasters: Upcasters | None,
) -> StoredProjection:
    chase = CatchUpWaiter(core, stored, (await core.log.info()).last, key, upcasters)
    with suppress(TimeoutError):
        async with asyncio.timeout(wait_ms / 1000):
            while not await chase.has_arrived():
                await chase.wait(wait_ms)
            return chase.stored
    progress, name = chase.stored.progress, stored.definition.name
    cause = "is behind" if chase.stored.lease else "has no worker"
    cause = (
        "is paused"
        if progress.is_paused
        else f"is stuck at {progress.error}"
        if progress.error
        else cause
    )
    raise RequestTimeoutError(
        f"after {wait_ms / 1000:g} s the projection {name!r} has not caught up: it {cause}"
    )


async def _info(core: ProjectionRepository, stored: StoredProjection) -> ProjectionInfo:
    definition, progress, behind, done = stored.definition, stored.progress, None, None
    rebuild = progress.rebuild if progress.is_rebuilding and definition.mode != SQL else None
    if definition.mode != SQL:
        with suppress(UnauthorizedError):
            behind = await core.log.count(progress.position)
            done = rebuild and await core.done(rebuild, progress.position)
    return ProjectionInfo(
        name=definition.name,
        mode=definition.mode,
        state=rows.status_of(progress._replace(rebuild=rebuild)),
        on=definition.events,
        version=definition.version,
        has_runner=stored.lease is not None,
        sequence=sequence_of(progress.position),
        behind=behind,
        error=progress.error or None,
        rebuild_total=None if rebuild is None else rebuild.total,
        rebuild_done=done,
        updated_ms=progress.updated_ms,
    )
