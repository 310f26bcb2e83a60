"""Runs one projection of an app in a worker, whenever that has its lease."""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from flo._rpc.retry_loop import insist
from flo._rpc.tracing import Tracing
from flo._util.cancellation import FAILURES, is_interruption
from flo._worker.loop import LEAVE_S
from flo.exceptions import ConflictError, FloError
from flo.functions._runtime.projections.projection_fold import ProjectionReducer, StuckError
from flo.functions._runtime.user_code.middleware import with_connections
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._sourcing import projection_leases as leases
from flo.functions._sourcing.projection_feed import FeedEvent, ProjectionFeed
from flo.functions._sourcing.projection_rows import (
    ProjectionStateRow,
    StoredProjection,
    state_change,
)
from flo.functions._sourcing.projections import ProjectionRepository
from flo.functions._store.values import cut, describe, text_of
from flo.functions.projection import Projection
from flo.retry import RetryPolicy
from flo.wire.messages.stream import StreamId

LOOK_S = 0.5
"""How often it looks whether the lease is free, or still its own."""
SAVE_S = 1.0
"""How long a position stays unsaved that no state depends on."""
STUCK_PAUSES = RetryPolicy(initial_backoff_ms=1000, max_backoff_ms=60_000)
_LOOKS_PER_RENEWAL = 5
_ERROR_BYTES_MAX = 1024

_logger = logging.getLogger("flo.worker")


class Runner:
    def __init__(self, host: WorkerRuntime, projection: Projection[Any]) -> None:
        self._host = host
        self._projection = projection
        self._name = projection.name
        self._projections = ProjectionRepository(host.gateway)
        self._token = leases.new_token()
        self._loop = asyncio.get_running_loop()
        self._said = ""
        self._rebuilt = asyncio.Event()
        self.calm = asyncio.Event()
        """Set while a cancel would interrupt no handler, and repeat no effect."""
        self.calm.set()

    async def run(self) -> None:
        """Runs until it is cancelled. Raises a permanent error."""
        await insist(partial(self._projections.define, self._projection._definition))
        try:
            while True:
                await insist(self._serve)
                await asyncio.sleep(LOOK_S)
        finally:
            with suppress(FloError, TimeoutError):
                async with asyncio.timeout(LEAVE_S):
                    await leases.release(self._projections, self._name, self._token)

    async def _serve(self) -> None:
        stored = await self._projections.find(self._name)
        if stored is None or stored.definition != self._projection._definition:
            return self._say("was deleted" if stored is None else "has been redefined")
        if stored.progress.is_paused:
            return None
        # Also after an outage: the new lease refuses a commit that may still be on its way.
        if (stored := await leases.acquire(self._projections, stored, self._token)) is None:
            return None
        self._said = ""
        work = (self._follow(stored), self._keep(), self._sweep())
        tasks = [self._loop.create_task(each) for each in work]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        if (ended := done.pop()).cancelled():
            _logger.error("the projection %r has raised CancelledError", self._name)
        else:
            with suppress(ConflictError):
                ended.result()
        return None

    def _say(self, what: str) -> None:
        if what != self._said:
            _logger.warning(
                "the projection %r %s, so this worker does not run it", self._name, what
            )
        self._said = what

    async def _keep(self) -> None:
        """Returns when the lease is lost."""
        renewed_s = self._loop.time()
        while True:
            await asyncio.sleep(LOOK_S)
            stored = await self._projections.find(self._name)
            if stored is None or stored.progress.holder != self._token:
                return
            # By the clock, as busy code makes a look take longer.
            if self._loop.time() - renewed_s >= _LOOKS_PER_RENEWAL * LOOK_S:
                renewed_s = self._loop.time()
                await leases.renew(self._projections, self._name, self._token)

    async def _sweep(self) -> None:
        """Beside the events, which would wait for it as long as there are many former states."""
        while True:
            self._rebuilt.clear()
            await self._projections.sweep()
            await self._rebuilt.wait()

    async def _follow(self, stored: StoredProjection) -> None:
        """Raises ConflictError if the projection was changed from outside."""
        feed = ProjectionFeed(stored.definition, self._projection._upcasters)
        log = self._projections.log
        fold = ProjectionReducer(self._host, self._projection, self._projections, stored)
        position, saved_s = stored.progress.position, self._loop.time()
        while True:
            was_rebuilding = stored.progress.is_rebuilding
            records = await log.read(position, None, int(1000 * SAVE_S))
            position = records[-1].id if records else position
            if items := feed.items(records):
                stored = await self._work_off(stored, fold, items, position)
                saved_s = self._loop.time()
            elif position > stored.progress.position and self._loop.time() - saved_s >= SAVE_S:
                stored, saved_s = await self._save(stored, position, {}), self._loop.time()
            if was_rebuilding and not stored.progress.is_rebuilding:
                self._rebuilt.set()

    async def _work_off(
        self,
        stored: StoredProjection,
        fold: ProjectionReducer,
        items: list[FeedEvent],
        end: StreamId,
    ) -> StoredProjection:
        failures = 0
        while items:
            if self._host.stopping:
                await self._loop.create_future()  # The worker cancels it.
            self.calm.clear()
            try:
                is_managed = self._projection._initial is not None
                done, states = await (fold.apply if is_managed else self._react)(items)
                position = end if done == len(items) else items[done - 1].position
                stored = await self._save(stored, position, states)
                items, failures = items[done:], 0
            except StuckError as stuck:
                stored, failures = await self._complain(stored, stuck), failures + 1
            finally:
                self.calm.set()
            if failures:
                await asyncio.sleep(STUCK_PAUSES.pause_s(failures))
        return stored

    async def _react(self, items: Sequence[FeedEvent]) -> tuple[int, dict[str, ProjectionStateRow]]:
        projection, until = self._projection, self._loop.time() + SAVE_S
        for done, item in enumerate(items):
            if done and (self._host.stopping or self._loop.time() >= until):
                return done, {}
            try:
                # The first one may have failed before.
                call = partial(projection._code, item.for_code(is_repeated=not done))
                work = with_connections(call, is_async=projection._is_async)
                with Tracing(is_on=True):
                    await (work() if projection._is_async else self._host.run_blocking(work))
            except FAILURES as error:
                if is_interruption(error):
                    raise
                if done:
                    return done, {}
                raise StuckError(item) from error
        return len(items), {}

    async def _save(
        self, stored: StoredProjection, position: StreamId, states: dict[str, ProjectionStateRow]
    ) -> StoredProjection:
        writes = [state_change(stored, key, state) for key, state in states.items()]
        progress = stored.progress._replace(position=position, error="")
        return await self._projections.commit(stored, progress, writes)

    async def _complain(self, stored: StoredProjection, stuck: StuckError) -> StoredProjection:
        cause = stuck.__cause__ or stuck
        error = text_of(cut(f"{stuck}: {text_of(describe(cause))}", _ERROR_BYTES_MAX))
        is_new = error != stored.progress.error
        message = "the projection %r is stuck at %s; retrying"
        _logger.error(message, self._name, error, exc_info=cause if is_new else None)
        if not is_new:
            return stored
        return await self._projections.commit(stored, stored.progress._replace(error=error))
