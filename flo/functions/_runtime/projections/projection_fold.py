"""Applies events to the states of an app's projection, as many as fit into one commit."""

import asyncio
from collections.abc import Sequence
from functools import partial
from time import monotonic
from typing import Any, cast

from flo._util.cancellation import FAILURES, is_interruption
from flo.exceptions import ValidationError
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._sourcing.projection_feed import FeedEvent
from flo.functions._sourcing.projection_rows import (
    STATE_BYTES_MAX,
    ProjectionStateRow,
    StoredProjection,
)
from flo.functions._sourcing.projections import ProjectionRepository
from flo.functions._store.system_keys import WRITES_MAX
from flo.functions.projection import Projection

_KEYS_MAX = WRITES_MAX - 2
"""The progress is written too, and at the end of a rebuild a mark."""
_COMMIT_BYTES_MAX = 900 << 10
_ROW_BYTES = 200
"""More than a state's row takes beside its key and data."""
_READS_AT_ONCE = 50
_CACHE_BYTES_MAX = 32 << 20
_TURN_S = 0.005


class StuckError(Exception):
    """The code cannot handle an event; the cause says why."""

    def __init__(self, item: FeedEvent) -> None:
        super().__init__(f"event {item.event.id} ({item.event.name})")
        self.item = item


class ProjectionReducer:
    """It lasts for one lease, in which nobody else changes the states."""

    def __init__(
        self,
        host: WorkerRuntime,
        projection: Projection[Any],
        projections: ProjectionRepository,
        stored: StoredProjection,
    ) -> None:
        self._host = host
        self._projection = projection
        self._read = partial(projections.state, stored)
        self._known: dict[str, bytes | None] = {}
        """As JSON, so that code which changes a state and then fails leaves no trace."""
        self._known_bytes = 0
        self._reached = stored.progress.position
        """The code has had the events up to here."""

    async def apply(self, items: Sequence[FeedEvent]) -> tuple[int, dict[str, ProjectionStateRow]]:
        """How many of the first events it has applied, and the states to store. Raises StuckError
        for the first one. Use it no further unless the states are stored."""
        if self._known_bytes > _CACHE_BYTES_MAX:
            self._known, self._known_bytes = {}, 0
        count = await self._load(items)
        while True:
            try:
                states = await self._fold(items[:count])
            except StuckError as error:
                if count == 1:
                    raise
                count = items.index(error.item) or 1
            else:
                if count == 1 or _size(states) <= _COMMIT_BYTES_MAX:
                    break
                count //= 2
        for key, state in states.items():
            self._know(key, state.data)
        return count, states

    async def _load(self, items: Sequence[FeedEvent]) -> int:
        """Reads the states of the first events, and returns the number of these."""
        keys = list(dict.fromkeys([each.key for each in items]))[:_KEYS_MAX]
        room, taken = _COMMIT_BYTES_MAX, set[str]()
        for at, key in enumerate(keys):
            if key not in self._known:
                wanted = [
                    each for each in keys[at : at + _READS_AT_ONCE] if each not in self._known
                ]
                found = await asyncio.gather(*map(self._read, wanted))
                for each, state in zip(wanted, found, strict=True):
                    self._know(each, None if state is None else state.data)
            room -= _ROW_BYTES + len(key) + len(self._known[key] or b"")
            if room < 0 and taken:
                break
            taken.add(key)
        return next((at for at, each in enumerate(items) if each.key not in taken), len(items))

    def _know(self, key: str, data: bytes | None) -> None:
        self._known_bytes += _ROW_BYTES + len(key) if key not in self._known else 0
        self._known_bytes += len(data or b"") - len(self._known.get(key) or b"")
        self._known[key] = data

    async def _fold(self, items: Sequence[FeedEvent]) -> dict[str, ProjectionStateRow]:
        if not self._projection._is_async:
            folded = await self._host.in_thread(partial(self._fold_blocking, items))
            return cast(dict[str, ProjectionStateRow], folded)
        values: dict[str, object] = {}
        began = monotonic()
        for item in items:
            try:
                values[item.key] = _given(await self._call(values, item))
            except FAILURES as error:
                if is_interruption(error):
                    raise
                raise StuckError(item) from error
            if monotonic() - began >= _TURN_S:  # Code that only computes would outlast the lease.
                await asyncio.sleep(0)
                began = monotonic()
        return self._encoded(items, values)

    def _fold_blocking(self, items: Sequence[FeedEvent]) -> dict[str, ProjectionStateRow]:
        values: dict[str, object] = {}
        for item in items:
            try:
                values[item.key] = _given(self._call(values, item))
            except FAILURES as error:  # Nothing interrupts a thread.
                raise StuckError(item) from error
        return self._encoded(items, values)

    def _call(self, values: dict[str, object], item: FeedEvent) -> Any:
        projection = self._projection
        if item.key in values:
            state = values[item.key]
        elif (data := self._known[item.key]) is not None:
            state = projection._state.decode(data, f"the stored state of {item.key!r}")
        else:
            assert projection._initial is not None
            state = projection._initial()
        is_repeated = item.position <= self._reached
        self._reached = max(self._reached, item.position)
        return projection._code(state, item.for_code(is_repeated=is_repeated))

    def _encoded(
        self, items: Sequence[FeedEvent], values: dict[str, object]
    ) -> dict[str, ProjectionStateRow]:
        states, now_ms = {}, self._host.gateway.now_ms()
        for key, item in {each.key: each for each in items}.items():
            try:
                data = self._projection._state.encode(values[key], f"the state of {key!r}")
                if self._projection._is_strict:
                    self._projection._state.verify(values[key], data, f"the state of {key!r}")
                if len(data) > STATE_BYTES_MAX:
                    raise ValidationError(
                        f"the state of {key!r} has {len(data)} bytes: at most {STATE_BYTES_MAX} "
                        "allowed. Split it with key="
                    )
            except ValidationError as error:
                # Any event may have spoilt it: half of them are tried again.
                raise StuckError(items[len(items) // 2]) from error
            states[key] = ProjectionStateRow(
                data, item.position, item.event.id, item.event.time_ms, now_ms
            )
        return states


def _given(state: object) -> object:
    if state is None:
        raise ValidationError("the projection has returned None: return the new state")
    return state


def _size(states: dict[str, ProjectionStateRow]) -> int:
    return sum([_ROW_BYTES + len(key.encode()) + len(each.data) for key, each in states.items()])
