"""Reads the runs that match a filter. Each partition has a list of runs for each function."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import NamedTuple, TypeVar

from flo.exceptions import NotFoundError
from flo.functions._search.filters import TIME_MS_MAX, RunFilter
from flo.functions._store.gateway import Gateway, short_error
from flo.wire.messages import run as wire
from flo.wire.messages.engine_terms import SCHEDULE
from flo.wire.messages.run_ids import derived_id, slot_of_id
from flo.wire.messages.run_tags import RunSearch, tags_in
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import ITEMS_MAX

REQUESTS_AT_ONCE = 32
_SHARE_MIN = 8

_T = TypeVar("_T")


class FunctionRunSource(NamedTuple):
    """The runs of one function in one partition."""

    function: bytes
    partition: int


async def functions_by_name(gateway: Gateway) -> list[list[wire.FunctionInfo]]:
    """For each function, sorted by name, what its partitions know of it."""
    parts: dict[bytes, list[wire.FunctionInfo]] = {}
    for found in await _by_partition(gateway, b""):
        for each in found:
            parts.setdefault(each.name, []).append(each)
    return [parts[name] for name in sorted(parts)]


async def _by_partition(gateway: Gateway, prefix: bytes) -> list[list[wire.FunctionInfo]]:
    partitions = range(gateway.partition_count)
    return await asyncio.gather(*(gateway.functions(at, prefix) for at in partitions))


async def sources_of(gateway: Gateway, wanted: RunFilter) -> list[FunctionRunSource]:
    """Those that may have a match, sorted. Raises NotFoundError for an undefined function."""
    found = [
        (FunctionRunSource(each.name, partition), each.counts)
        for partition, listed in enumerate(await _by_partition(gateway, wanted.function))
        for each in listed
        if wanted.function in (b"", each.name)
    ]
    if wanted.function and not found:
        raise gateway.undefined(wanted.function.decode())
    return sorted(
        source
        for source, counts in found
        if any(count and wanted.has_state(state) for state, count in enumerate(counts))
        and (
            not (wanted.key or _is_only_declared(wanted, source.function))
            or _is_home(gateway, source)
        )
    )


def _is_only_declared(wanted: RunFilter, function: bytes) -> bool:
    """The timers of named schedules would crowd out all other runs, so only a filter that names
    their function finds them. That of the declared schedule has the id of the empty key."""
    return not wanted.function and function.startswith(SCHEDULE)


def _is_home(gateway: Gateway, source: FunctionRunSource) -> bool:
    """A run with a key lives in its function's home partition."""
    home = gateway.home(source.function)
    return source.partition == partition_of_slot(home, gateway.partition_count)


async def read_page(
    gateway: Gateway,
    wanted: RunFilter,
    source: FunctionRunSource,
    cursor: int,
    limit: int,
    *,
    detailed: bool = True,
) -> wire.RunPage:
    """Newest first. A page may be empty, though its cursor is not 0.

    `since` does not end a list early: a run that has continued as new, or was imported, has a
    creation time that is out of order.
    """
    name, partition = source
    body = wire.RunList(
        *(gateway.namespace, partition, name, wanted.stored_states, cursor, limit),
        *(wanted.labels, wanted.since_ms, wanted.until_ms, detailed),
    )
    try:
        if wanted.key or _is_only_declared(wanted, name):
            return wire.RunPage(await _with_key(gateway, wanted, name), 0)
        if wanted.narrows_delayed:
            return await _narrowed_page(gateway, wanted, body)
        return await _page(gateway, wanted, body)
    except NotFoundError:  # No such run; or a deleted function has gone with its last run.
        return wire.RunPage((), 0)


async def _page(gateway: Gateway, wanted: RunFilter, body: wire.RunList) -> wire.RunPage:
    if wanted.tags:
        return await gateway.search(RunSearch._make((*body, wanted.tags)))
    return await gateway.page_of_runs(body)


async def _narrowed_page(gateway: Gateway, wanted: RunFilter, body: wire.RunList) -> wire.RunPage:
    """Reads a full page, since few delayed runs may be blocked. If too many match, it reads a
    shorter page, whose cursor skips none of them.

    The node's own list of blocked runs does not serve here: each replay changes its order.
    """
    size = ITEMS_MAX
    while True:
        page = await _page(gateway, wanted, body._replace(limit=size))
        matches = [at for at, run in enumerate(page.runs) if wanted.admits(run)]
        if len(matches) <= body.limit:
            return page._replace(runs=tuple(page.runs[at] for at in matches))
        size = matches[body.limit]


async def _with_key(
    gateway: Gateway, wanted: RunFilter, name: bytes
) -> tuple[wire.RunSummary, ...]:
    run = derived_id(gateway.home(name), gateway.namespace, name, wanted.key)
    body = wire.RunGet(gateway.namespace, run, whole=True)
    details: wire.RunDetails = await gateway.ask(body, slot_of_id(run))
    summary = details.summary
    tags = tags_in(details.headers)
    has_all = set(wanted.labels) <= set(details.labels) and set(wanted.tags) <= set(tags)
    if summary and wanted.admits(summary) and has_all:
        return (summary._replace(key=wanted.key, error=short_error(details), tags=tags),)
    return ()


async def newest(gateway: Gateway, wanted: RunFilter, limit: int) -> list[wire.RunSummary]:
    if wanted.tags and not wanted.key:
        return await _newest_tagged(gateway, wanted, limit)
    runs: list[wire.RunSummary] = []

    async def add(source: FunctionRunSource) -> None:
        found: list[wire.RunSummary] = []
        cursor = 0
        while len(found) < limit:
            size = min(limit - len(found), ITEMS_MAX)
            page, cursor, _ = await read_page(gateway, wanted, source, cursor, size)
            found += page
            if not cursor:
                break
        runs[:] = sorted(runs + found, key=lambda run: -run.created_ms)[:limit]

    at_once = REQUESTS_AT_ONCE if wanted.key else 1
    await for_each(await sources_of(gateway, wanted), add, at_once)
    return runs


async def _newest_tagged(gateway: Gateway, wanted: RunFilter, limit: int) -> list[wire.RunSummary]:
    """Asks all sources at once for a share of the limit, and reads on in those that may have newer
    runs than the last one of the result. So a common tag does not cost the limit for each."""
    runs: list[wire.RunSummary] = []
    cursors = dict.fromkeys(await sources_of(gateway, wanted), 0)
    reached_ms: dict[FunctionRunSource, int] = {}

    async def read(source: FunctionRunSource) -> None:
        page, cursors[source], _ = await read_page(gateway, wanted, source, cursors[source], size)
        runs.extend(page)
        if page:
            reached_ms[source] = page[-1].created_ms

    while cursors:
        size = min(limit, ITEMS_MAX, max(_SHARE_MIN, 2 * limit // len(cursors)))
        await for_each(cursors, read)
        last_ms = -1
        if len(runs) >= limit:
            runs[:] = sorted(runs, key=lambda run: -run.created_ms)[:limit]
            last_ms = runs[-1].created_ms
        cursors = {
            source: cursor
            for source, cursor in cursors.items()
            if cursor and reached_ms.get(source, TIME_MS_MAX) > last_ms
        }
    return sorted(runs, key=lambda run: -run.created_ms)


async def for_each(
    items: Iterable[_T], work: Callable[[_T], Awaitable[None]], at_once: int = REQUESTS_AT_ONCE
) -> None:
    """Works on several items at once, begun in their order. The first error ends all."""
    todo = list(items)
    rest = iter(todo)

    async def drain() -> None:
        for item in rest:
            await work(item)

    tasks = [asyncio.create_task(drain()) for _ in todo[:at_once]]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
