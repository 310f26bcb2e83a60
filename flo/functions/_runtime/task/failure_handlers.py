"""Starts the `on_failure` handler of a run that has failed for good.

The handler's key names the run and the time of its end, so any number of workers may ask for it.
The worker that reports a failure does so at once. A periodic search finds all other failures.
"""

import asyncio
import json
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import Any, NamedTuple

from flo._rpc.tracing import untraced
from flo.exceptions import ConflictError, FloError, NotFoundError
from flo.functions._store import system_keys
from flo.functions._store.event_headers import without_event
from flo.functions._store.gateway import Gateway
from flo.functions._store.tags import with_tags
from flo.functions._store.value_limits import within_small_limit
from flo.functions._store.values import UNKNOWN, text_of
from flo.functions.app import App, Function
from flo.functions.job_types import Failure
from flo.wire.messages import run as wire
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.messages.run_tags import tags_in
from flo.wire.run_terms import ITEMS_MAX, RunState

LOOK_S = 5.0
"""Between reads of a function's counts. A changed count of timed-out runs causes a search."""
SEARCH_EVERY_MS = 300_000
_CLAIM_MS = 60_000
"""How long other workers leave a search to the one that has begun it."""
_REST_FACTOR = 10
"""A search may read all runs of the function, so the next waits for so many times its duration."""
_FAILED = (RunState.FAILED, RunState.TIMED_OUT)

_logger = logging.getLogger("flo.worker")


async def start_handler(gateway: Gateway, handler: Function[Any, Any] | str, run: bytes) -> None:
    """Does nothing unless the run has failed. Raises FloError."""
    try:
        found = await gateway.ask(wire.RunGet(gateway.namespace, run, whole=True), slot_of_id(run))
    except NotFoundError:
        return
    summary = found.summary
    if summary.state not in _FAILED:
        return
    failure = Failure(
        format_id(run),
        (handler if isinstance(handler, str) else handler.name).rpartition(".")[0],
        "failed" if summary.state == RunState.FAILED else "timed_out",
        text_of(found.output or found.error),
    )
    key = _key_of(summary)
    try:
        value = UNKNOWN.decode(found.input or b"null", "the input")
        start = gateway.new_start(handler, replace(failure, input=value), key=key)
        within_small_limit("the failure", start.input)
    except FloError:  # The input is no JSON, or too large.
        start = gateway.new_start(handler, failure, key=key)
    headers = with_tags(start.headers or without_event(found.headers), tags_in(found.headers))
    await gateway.start(handler, start._replace(headers=headers))


def _key_of(run: wire.RunSummary) -> str:
    return f"{format_id(run.run)}@{run.ended_ms}"


class _ScanCursor(NamedTuple):
    """The value of a search's system key, a JSON list. The first two are the partition's times."""

    from_ms: int
    """Runs that ended earlier have their handler, or ended before there was one."""
    seen_ms: int
    """The latest end that a search has seen. The next search sees all ends up to it."""
    timed_out: int
    """The count at the last search; -1 while one is in progress."""
    next_ms: int
    """No search begins earlier."""


class _FailedRunScan:
    """For one function in one partition. All workers share its position."""

    def __init__(self, gateway: Gateway, function: Function[Any, Any], partition: int) -> None:
        self._gateway = gateway
        self._function = function
        self._partition = partition
        self._home = gateway.home(function._encoded_name)
        self._key = system_key(function._encoded_name, b"failures/%d" % partition)

    async def keep(self) -> None:
        untraced.set(True)
        has_warned = False
        while True:
            try:
                await self.look()
                has_warned = False
            except ConflictError:
                pass  # Another worker searches.
            except FloError as error:
                if not has_warned:
                    name, has_warned = self._function.name, True
                    _logger.warning(
                        "cannot list the failed runs of %r for its on_failure handler, retrying: "
                        "%s",
                        name,
                        error,
                    )
            await asyncio.sleep(LOOK_S)

    async def prepare(self) -> None:
        """Failures count from the first position on, so it must precede the first task."""
        untraced.set(True)
        with suppress(FloError):  # `keep` tries again.
            if await system_keys.get(self._gateway, self._home, self._key) is None:
                await self._store_first()

    async def _store_first(self) -> None:
        first_ms = 1 + max([each.ended_ms async for each in self._failed()], default=0)
        await self._store(_ScanCursor(first_ms, first_ms, -1, 0), 0)

    async def look(self) -> None:
        gateway = self._gateway
        row = await system_keys.get(gateway, self._home, self._key)
        if row is None:
            await self._store_first()
            return
        position, (failed, timed_out) = (
            _ScanCursor(*json.loads(row.value)[:4]),
            await self._counts(),
        )
        now_ms = gateway.now_ms()
        is_changed = timed_out != position.timed_out and now_ms >= position.next_ms
        # Also a time far ahead, which a worker with a wrong clock has written.
        is_old = abs(now_ms - position.next_ms) >= SEARCH_EVERY_MS
        if not (failed or timed_out) or not (is_changed or is_old):
            return
        claim = position._replace(timed_out=-1, next_ms=now_ms + _CLAIM_MS)
        await self._store(claim, row.version)
        seen_ms = position.seen_ms
        async for run in self._failed():
            if run.ended_ms >= position.from_ms:
                seen_ms = max(seen_ms, run.ended_ms)
                await self._handle(run)
        end_ms = gateway.now_ms()
        rest_ms = min(_REST_FACTOR * max(0, end_ms - now_ms), SEARCH_EVERY_MS // 2)
        await self._store(_ScanCursor(position.seen_ms, seen_ms, timed_out, end_ms + rest_ms), None)

    async def _store(self, position: _ScanCursor, version: int | None) -> None:
        change = SystemKeyChange(self._key, json.dumps(position).encode())
        expected = {} if version is None else {self._key: version}
        await system_keys.commit(self._gateway, self._home, expected, (change,))

    async def _counts(self) -> tuple[int, int]:
        gateway, name = self._gateway, self._function._encoded_name
        body = wire.FunctionList(gateway.namespace, self._partition, name, limit=1)
        for each in (await gateway.ask(body, self._partition)).functions:
            if each.name == name:
                return each.counts[RunState.FAILED], each.counts[RunState.TIMED_OUT]
        return 0, 0

    async def _failed(self) -> AsyncIterator[wire.RunSummary]:
        gateway, name = self._gateway, self._function._encoded_name
        states = sum(1 << each for each in _FAILED)
        body = wire.RunList(gateway.namespace, self._partition, name, states, 0, ITEMS_MAX)
        while True:
            try:
                page = await gateway.ask(body, self._partition)
            except NotFoundError:  # The function is not defined yet.
                return
            for run in page.runs:
                yield run
            if not page.cursor:
                return
            body = body._replace(cursor=page.cursor)

    async def _handle(self, run: wire.RunSummary) -> None:
        gateway, handler = self._gateway, self._function._on_failure
        assert handler is not None, "the function must have an on_failure handler"
        own = gateway.new_start(handler.name, None, key=_key_of(run)).run
        try:
            await gateway.ask(wire.RunGet(gateway.namespace, own), slot_of_id(own))
        except NotFoundError:
            await start_handler(gateway, handler, run.run)


@asynccontextmanager
async def searching(gateway: Gateway, app: App) -> AsyncIterator[None]:
    """Searches for the app's failed runs meanwhile."""
    searches = [
        _FailedRunScan(gateway, function, partition)
        for function in app.functions.values()
        if function._on_failure is not None
        for partition in gateway.partitions_of(function)
    ]
    await asyncio.gather(*(each.prepare() for each in searches))
    tasks = [asyncio.create_task(each.keep(), name="flo on_failure") for each in searches]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
