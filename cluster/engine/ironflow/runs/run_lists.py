"""Lists the runs of all functions, newest first.

Each function lists its own runs in pages. A cursor names the last run that was shown, and for each
function the page at which to read on.
"""

import asyncio
import base64
import json
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import NamedTuple

from cluster.engine.ironflow.calls import (
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    UnaryRpc,
    invalid,
)
from cluster.engine.ironflow.large_replies import reply_grows_to
from cluster.engine.ironflow.runs import functions, runs, workers
from cluster.engine.ironflow.runs.inputs import event_id_of
from cluster.engine.ironflow.values import number_in
from flo._validation.checks import within
from flo._version import __version__
from flo.exceptions import NotFoundError
from flo.functions._store.event_records import Event
from flo.functions._store.gateway import Gateway
from flo.functions._store.values import text_of
from flo.wire.limits import U64_MAX
from flo.wire.messages import run as wire
from flo.wire.messages.run_ids import format_id, parse_id, slot_of_id, time_of_id
from flo.wire.run_terms import ITEMS_MAX, RunState

LOOKED_AT_MAX = 200_000
"""Runs that one call may read."""
OFFSET_MAX = 10_000
PAGE_BYTES = 16 << 20
"""Of inputs and outputs. The SDK takes no response of more than 32 MiB."""
_AT_ONCE = 16
_STATES = {
    "running": (RunState.HELD,),
    "waiting": (RunState.READY, RunState.WAITING, RunState.DELAYED),
    "paused": (RunState.READY, RunState.WAITING, RunState.DELAYED),
    "waiting_for_capacity": (RunState.DELAYED,),
    "completed": (RunState.COMPLETED,),
    "failed": (RunState.FAILED, RunState.TIMED_OUT),
    "cancelled": (RunState.CANCELLED,),
}
_WAITING = {"waiting", "paused", "waiting_for_capacity"}
"""These share states, so the counts of a function do not tell them apart."""


class _FunctionOnPartition(NamedTuple):
    partition: int
    info: wire.FunctionInfo

    @property
    def key(self) -> str:
        return f"{self.partition}/{text_of(self.info.name)}"


def _rank(run: wire.RunSummary) -> tuple[int, bytes]:
    return run.created_ms, run.run


class _RunListing:
    def __init__(self, gateway: Gateway, request: Message) -> None:
        self._gateway = gateway
        given = {request.get("status", ""), *request.get("statuses", ())} - {"", "unspecified"}
        if unknown := given - _STATES.keys():
            raise invalid(
                f"invalid status {unknown.pop()!r:.80}: expected one of {', '.join(_STATES)}"
            )
        self._statuses = given or set(_STATES)
        self._states = {state for each in self._statuses for state in _STATES[each]}
        self._since_ms = request.get("since") or 0
        self._until_ms = request.get("until") or U64_MAX
        self._looked_at = 0
        self.last, self.pages = _decoded(request.get("cursor", ""))
        self._starts: dict[str, list[tuple[int, int]]] = {}
        """For each page that was read of a function: its oldest time, and the next cursor."""

    def fits(self, run: wire.RunSummary) -> bool:
        is_in_time = self._since_ms <= run.created_ms <= self._until_ms
        return is_in_time and runs.status_of(run) in self._statuses

    def at_most(self, source: _FunctionOnPartition) -> int:
        return sum([source.info.counts[state] for state in self._states])

    async def count(self, source: _FunctionOnPartition) -> int:
        is_plain = self._statuses >= _WAITING or not self._statuses & _WAITING
        if is_plain and (self._since_ms, self._until_ms) == (0, U64_MAX):
            return self.at_most(source)
        pages = self._read(source, 0, ITEMS_MAX)
        return sum([sum(map(self.fits, page.runs)) async for page in pages])

    async def newest(self, source: _FunctionOnPartition, count: int) -> list[wire.RunSummary]:
        """At least so many behind the cursor, and all that are as old as the last of these."""
        found: list[wire.RunSummary] = []
        starts = self._starts[source.key] = []
        async for page in self._read(source, self.pages.get(source.key, 0), count + 1):
            if page.runs:
                found += [each for each in page.runs if self.fits(each) and _rank(each) < self.last]
                starts.append((page.runs[-1].created_ms, page.cursor))
                if len(found) >= count and page.runs[-1].created_ms < found[count - 1].created_ms:
                    break
        return found

    def cursor_behind(self, run: wire.RunSummary) -> str:
        pages = self.pages | {
            key: cursor
            for key, starts in self._starts.items()
            for oldest_ms, cursor in starts
            if oldest_ms > run.created_ms and cursor
        }
        text = json.dumps([run.created_ms, run.run.hex(), pages], separators=(",", ":"))
        return base64.urlsafe_b64encode(text.encode()).decode()

    async def _read(
        self, source: _FunctionOnPartition, cursor: int, size: int
    ) -> AsyncIterator[wire.RunPage]:
        gateway, mask = self._gateway, sum([1 << state for state in self._states])
        while True:
            size = min(size, ITEMS_MAX)
            name, partition = source.info.name, source.partition
            body = wire.RunList(gateway.namespace, partition, name, mask, cursor, size)
            try:
                page: wire.RunPage = await gateway.ask(body, partition)
            except NotFoundError:  # It was deleted, and its last run has gone.
                return
            self._looked_at += len(page.runs)
            if self._looked_at > LOOKED_AT_MAX:
                raise invalid(
                    f"this listing would read more than {LOOKED_AT_MAX} runs: narrow it down by"
                    " function_id, status or since"
                )
            yield page
            cursor, size = page.cursor, 2 * size
            if not cursor or (page.runs and page.runs[-1].created_ms < self._since_ms):
                return


def _decoded(cursor: str) -> tuple[tuple[int, bytes], dict[str, int]]:
    if not cursor:
        return (U64_MAX, b""), {}
    with suppress(ValueError, TypeError, AttributeError, RecursionError):
        ms, run, pages = json.loads(base64.urlsafe_b64decode(cursor))
        if all(type(each) is int and 0 <= each <= U64_MAX for each in (ms, *pages.values())):
            return (ms, bytes.fromhex(run)), pages
    raise invalid("invalid cursor: pass the previous page's next_cursor unchanged")


async def _named(
    gateway: Gateway, sources: list[_FunctionOnPartition], name: str
) -> list[wire.RunSummary]:
    """The run with this id, or those of the event with it: an event determines their ids."""
    named = parse_id("r" + name[1:])
    if named is None:
        return []
    ids = [named]
    if name != format_id(named) and name == event_id_of(named):
        event = Event(name, "", time_of_id(named), b"")
        ids += [event.run_id(gateway.home(it.info.name), text_of(it.info.name)) for it in sources]
    names, found = {each.info.name for each in sources}, list[wire.RunSummary]()
    for run in dict.fromkeys(ids):
        with suppress(NotFoundError):
            summary = (
                await gateway.ask(wire.RunGet(gateway.namespace, run), slot_of_id(run))
            ).summary
            if summary.function in names:
                found.append(summary)
    return found


async def list_runs(call: Call, request: Message) -> Message:
    gateway, listing = call.gateway, _RunListing(call.gateway, request)
    limit = functions.page_size(request.get("limit", 0), 50)
    offset = within("offset", request.get("offset", 0), 0, OFFSET_MAX)
    search, function = request.get("search", ""), request.get("function_id", "")
    named = request.get("event_id") or (search if parse_id(search) else "")
    part = "" if search == named else search.lower()
    sources = [
        source
        for source in map(_FunctionOnPartition._make, await functions.every(gateway))
        if listing.at_most(source) and function in ("", name := text_of(source.info.name))
        if part in name.lower()
    ]
    found: list[wire.RunSummary] = []
    if named:
        found = list(filter(listing.fits, await _named(gateway, sources, named)))
        total, found = len(found), [each for each in found if _rank(each) < listing.last]
    else:
        total, most = 0, offset + limit + 1
        for source in sources:
            total += await listing.count(source)
            found += await listing.newest(source, most)
            found = sorted(found, key=_rank, reverse=True)[:most]
    found = sorted(found, key=_rank, reverse=True)[offset:]
    shown, count = await _described(gateway, found[:limit])
    cursor = listing.cursor_behind(found[count - 1]) if count < len(found) else ""
    return {"runs": shown, "next_cursor": cursor, "total_count": min(total, (1 << 31) - 1)}


async def newest(
    gateway: Gateway, request: Message, count: int
) -> tuple[list[wire.RunSummary], Callable[[wire.RunSummary], str]]:
    """The first runs of a listing, and what gives the cursor behind one of them."""
    listing, function = _RunListing(gateway, request), request.get("function_id", "")
    found: list[wire.RunSummary] = []
    for source in map(_FunctionOnPartition._make, await functions.every(gateway)):
        if listing.at_most(source) and function in ("", text_of(source.info.name)):
            found += await listing.newest(source, count)
            found = sorted(found, key=_rank, reverse=True)[:count]
    return found, listing.cursor_behind


async def _described(gateway: Gateway, found: list[wire.RunSummary]) -> tuple[list[Message], int]:
    """The first runs, which fit into a response, and how many of `found` that covers."""

    async def read(run: bytes) -> wire.RunDetails | None:
        with suppress(NotFoundError):
            body = wire.RunGet(gateway.namespace, run, whole=True)
            details: wire.RunDetails = await gateway.ask(body, slot_of_id(run))
            return details
        return None

    shown: list[Message] = []
    room = PAGE_BYTES
    for first in range(0, len(found), _AT_ONCE):
        group = await asyncio.gather(*[read(each.run) for each in found[first : first + _AT_ONCE]])
        for count, details in enumerate(group, first + 1):
            if details is not None:
                shown.append(await runs.described(gateway, details))
                room -= len(details.input) + len(details.output)
                await reply_grows_to(PAGE_BYTES - room)
                if room < 0:
                    return shown, count
    return shown, len(found)


async def rest_list(call: Call) -> RestReply:
    request: Message = {name: call.query.get(name, "") for name in ("function_id", "cursor")}
    request.update(limit=number_in(call.query, "limit", 0), status=call.query.get("status", ""))
    page = await list_runs(call, request)
    return RestReply({**page, "runs": list(map(runs.for_rest, page["runs"]))})


async def info(call: Call, _request: Message) -> Message:
    found = [each for _, each in await functions.every(call.gateway)]
    return {
        "version": __version__,
        "function_count": len({each.name for each in found if not each.deleted}),
        "active_runs": sum([sum(each.counts[: RunState.COMPLETED]) for each in found]),
        "connected_workers": len(await workers.connected(call.gateway)),
    }


ROUTES: tuple[Route, ...] = (
    UnaryRpc("IronflowService/ListRuns", list_runs),
    UnaryRpc("IronflowService/Info", info),
    RestRoute("GET", "/api/v1/runs", rest_list),
)
