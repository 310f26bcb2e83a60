"""Keeps the store of one SQL projection at the log's end."""

import asyncio
import logging
import sqlite3
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from time import monotonic

from cluster.engine.ironflow.sql import store as files
from cluster.engine.ironflow.sql.sandbox import code_of, is_damage
from cluster.engine.ironflow.sql.statements import SqlError
from cluster.engine.ironflow.sql.store import ProjectionStore, StoreMetadata
from cluster.engine.ironflow.sql.threads import SqlThreadPool
from flo.exceptions import FloError
from flo.functions._sourcing.log import before
from flo.functions._sourcing.projection_rows import SQL, StoredProjection
from flo.functions._sourcing.projections import ProjectionRepository
from flo.functions._store.gateway import Gateway
from flo.retry import RetryPolicy
from flo.wire.messages.stream import StreamId, StreamRecord

LOOK_MS = 5_000
"""Without events or calls, the definition is read this often."""
_STUCK_S = 60.0
"""Ends a handler whose single steps are so slow that the look at its processor time comes late."""
_RETRIES = RetryPolicy(initial_backoff_ms=5_000, max_backoff_ms=600_000)

_logger = logging.getLogger("flo.engine")


def pause_of(stored: StoredProjection) -> StreamId | None:
    """Where a paused projection stands. By the time of the pause, a node that builds its store
    later comes to the same rows."""
    progress = stored.progress
    return before(StreamId(progress.updated_ms + 1, 0)) if progress.is_paused else None


class ProjectionUpdater:
    """Only `run` touches the file. Calls look at the attributes, and wait with `until`."""

    def __init__(self, gateway: Gateway, name: str, path: Path, threads: SqlThreadPool) -> None:
        self.stored: StoredProjection | None = None
        """The projection that `store` and `error` are about."""
        self.store: ProjectionStore | None = None
        self.error = ""
        self.is_mistaken = False
        """The error is that of the user's SQL, not of this node."""
        self.rests = False
        """It has reached the place of its pause."""
        self.has_ended = False
        self._projections = ProjectionRepository(gateway)
        self._name = name
        self._path = path
        self._threads = threads
        self._is_spoilt = False
        self._failures = 0
        self._retry_at = 0.0
        self._is_asked = asyncio.Event()
        self._has_news = asyncio.Event()

    async def until(self, stored: StoredProjection, holds: Callable[[], bool]) -> None:
        """Waits until it knows `stored` or something later, and `holds`; or until it has ended."""
        while not self.has_ended:
            if self.stored is None or self.stored.version < stored.version:
                self._is_asked.set()
            elif not self._is_spoilt and (self.error or (self.store is not None and holds())):
                return
            await self._has_news.wait()

    def spoil(self, store: ProjectionStore) -> None:
        """Has this store built again, unless it is gone already."""
        if store is self.store and not self._is_spoilt:
            _logger.warning("rebuilding the database of the SQL projection %r", self._name)
            self._is_spoilt = True
            self._is_asked.set()

    async def run(self) -> None:
        """Until the projection is deleted."""
        gateway = self._projections.gateway
        records: Sequence[StreamRecord] = ()
        try:
            while True:
                # After the read of the records, so that none from behind a pause is applied.
                self._is_asked.clear()
                stored = await gateway.persist(partial(self._projections.find, self._name))
                if stored is None or stored.definition.mode != SQL:
                    break
                records = await self._step(stored, records)
                self._announce()
                await self._end_rebuild(stored)
                records = records or await self._next(stored)
            await self._close()
            await self._threads.run(partial(files.remove, self._path))
        except (FloError, OSError) as error:
            self.error, self.is_mistaken = str(error), False
        except Exception:
            _logger.exception(
                "unexpected error in the database of the SQL projection %r", self._name
            )
            self.error, self.is_mistaken = "internal error: see the node's log for details", False
        finally:
            try:
                await self._close()
            finally:
                self.has_ended = True
                self._announce()

    def _announce(self) -> None:
        self._has_news.set()
        self._has_news = asyncio.Event()

    async def _step(
        self, stored: StoredProjection, records: Sequence[StreamRecord]
    ) -> Sequence[StreamRecord]:
        """Returns the records that are still to be applied."""
        first = files.first_mark(self._projections.gateway.namespace, stored)
        if self.store is not None and (self._is_spoilt or not self.store.mark.is_like(first)):
            await self._close()
        if self.stored is None or self.stored.version != stored.version or self._is_spoilt:
            self.error, self.rests, self._failures, self._retry_at = "", False, 0, 0.0
        self.stored = stored
        try:
            if self.store is None and monotonic() >= self._retry_at:
                records = ()
                await self._open(stored)
            if (last := pause_of(stored)) is not None:
                records = [each for each in records if each.id <= last]
            if self.store is None or not records:
                return ()
            apply = partial(self.store.apply, records)
            count = await self._threads.run(apply, self.store.box, _STUCK_S)
        except (SqlError, sqlite3.Error, OSError, MemoryError) as error:
            await self._fail(error)
            return ()
        self.error, self._failures = "", 0
        return records[count:]

    async def _end_rebuild(self, stored: StoredProjection) -> None:
        """The first node that gets to the target does."""
        progress, store = stored.progress, self.store
        if progress.rebuild is None or not progress.is_rebuilding or store is None:
            return
        if store.mark.position >= progress.rebuild.target:
            with suppress(FloError):  # The next round tries again.
                reached = progress._replace(position=store.mark.position)
                await self._projections.commit(stored, reached)

    async def _fail(self, error: Exception) -> None:
        if is_damage(error) and self.store is not None:
            self.spoil(self.store)
            return
        self._failures += 1
        self._retry_at = monotonic() + _RETRIES.pause_s(self._failures)
        self.is_mistaken = isinstance(error, SqlError | TimeoutError)
        if isinstance(error, TimeoutError):
            self.error = f"a SQL event handler has not ended within {_STUCK_S:g} s"
        elif isinstance(error, SqlError):
            self.error = str(error)
        elif isinstance(error, MemoryError):
            self.error = "other SQL statements have used up this node's SQL memory"
        elif code_of(error) == sqlite3.SQLITE_FULL:
            self.error = (
                "the disk is full, or the projection's database has reached its limit of "
                f"{files.STORE_BYTES_MAX} bytes"
            )
        else:
            reason = error.strerror if isinstance(error, OSError) else error
            self.error = f"this node cannot write the projection's database: {reason}"
            _logger.warning(
                "the SQL projection %r cannot write %s: %s", self._name, self._path, error
            )
        if self.store is not None and self.store.box.is_interrupted:
            await self._close()

    async def _open(self, stored: StoredProjection) -> None:
        store = ProjectionStore(self._path, self._projections.gateway.namespace, stored)
        run = partial(self._threads.run, box=store.box)
        is_spoilt, self._is_spoilt = self._is_spoilt, False
        try:
            if not await run(store.resume) or is_spoilt or not await self._is_of_log(store.mark):
                await run(store.begin)
        except BaseException:
            await self._threads.run(store.box.close)
            raise
        self.store, self.error = store, ""

    async def _is_of_log(self, mark: StoreMetadata) -> bool:
        """After a restore the log may lack what the store has applied."""
        if not mark.digest:
            return True
        log = self._projections.log
        found = await log.gateway.persist(partial(log.read, before(mark.position), mark.position))
        return [files.digest_of(each.payload) for each in found] == [mark.digest]

    async def _close(self) -> None:
        store, self.store = self.store, None
        if store is not None:
            await self._threads.run(store.box.close)

    async def _next(self, stored: StoredProjection) -> Sequence[StreamRecord]:
        """The next records. None after a while, or when a call asks."""
        if self._is_asked.is_set():
            return ()
        reading = asyncio.create_task(self._read(stored))
        asked = asyncio.create_task(self._is_asked.wait())
        try:
            await asyncio.wait((reading, asked), return_when=asyncio.FIRST_COMPLETED)
            return reading.result() if reading.done() else ()
        finally:
            reading.cancel()
            asked.cancel()

    async def _read(self, stored: StoredProjection) -> Sequence[StreamRecord]:
        log, last = self._projections.log, pause_of(stored)
        if self.store is not None and monotonic() >= self._retry_at:
            position = self.store.mark.position
            if last is None:
                return await log.wait(position, LOOK_MS)
            read = partial(log.read, position, last)
            if position < last and (records := await log.gateway.persist(read)):
                return records
            self.rests = True
            self._announce()
        await asyncio.sleep(LOOK_MS / 1000)
        return ()
