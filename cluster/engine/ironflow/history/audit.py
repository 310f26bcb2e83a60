"""The audit trails of an environment, one run after the other, from the newest run on.

No index has their entries, so a call reads a bounded number of runs. A cursor has the cursor of the
listing of runs, the run that the page has ended in with the place in it, and the entries so far.
"""

import re
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiError, Call, Message, RestReply, invalid
from cluster.engine.ironflow.history.trails import (
    AuditEventPage,
    AuditFilter,
    after,
    filter_of,
    trail,
)
from cluster.engine.ironflow.large_replies import reply_grows_to
from cluster.engine.ironflow.runs import definitions, run_lists, runs
from cluster.engine.ironflow.values import number_in
from flo.exceptions import NotFoundError
from flo.functions._history.calls import history_of
from flo.functions._history.core import History
from flo.functions._history.excerpts import latest_steps
from flo.functions._store.arguments import id_of, name_of
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import RunGet
from flo.wire.messages.run_ids import format_id, slot_of_id

RUNS_MAX = 200
STEPS_MAX = 20_000
BYTES_MAX = 64 << 20
"""A call reads no further run after so many runs, steps and notes, or bytes of them."""
DEFAULT_DAYS = 7

_DAY_MS = 86_400_000
_CURSOR = re.compile(r"([0-9]{1,18})~(r[0-7][0-9a-v]{25}|)~([0-9.]{0,50})~([^~]+)")


class _AuditCursor(NamedTuple):
    told: int = 0
    run: str = ""
    place: str = ""
    listing: str = ""
    """Behind that run."""

    def __str__(self) -> str:
        return "~".join(map(str, self))


def _cursor_in(text: str) -> _AuditCursor:
    if not text:
        return _AuditCursor()
    if (found := _CURSOR.fullmatch(text)) is None:
        raise invalid("invalid cursor: pass the previous page's next_cursor unchanged")
    return _AuditCursor(int(found[1]), found[2], found[3], found[4])


async def _histories(
    gateway: Gateway, listing: Message, start: _AuditCursor
) -> AsyncGenerator[tuple[History | None, str], None]:
    """Each with the listing's cursor behind it. A last None tells that more runs follow."""
    request = {**listing, "cursor": start.listing}
    found, cursor_behind = await run_lists.newest(gateway, request, RUNS_MAX + 1)
    wanted = [(id_of(start.run), start.listing)] if start.run else []
    wanted += [(each.run, cursor_behind(each)) for each in found]
    steps, size, behind = 0, 0, ""
    for count, (run, cursor) in enumerate(wanted):
        if count == RUNS_MAX or steps >= STEPS_MAX or size >= BYTES_MAX:
            yield None, behind
            return
        behind, history = cursor, None
        with suppress(NotFoundError):  # Its time was over, or it was deleted.
            body = RunGet(gateway.namespace, run, 0, whole=True)
            details = await gateway.ask(body, slot_of_id(run))
            details = details._replace(steps=await latest_steps(gateway, details))
            history = await history_of(gateway, details)
        if history is not None:
            steps += len(history.steps) + len(history.notes)
            size += len(history.run.input) + len(history.run.output)
            size += sum([len(step.output) for step in history.steps])
            size += sum([len(note.detail) for note in history.notes.values()])
            await reply_grows_to(size)
            yield history, behind


async def _of_all_runs(call: Call, wanted: AuditFilter) -> Message:
    start = _cursor_in(call.query.get("cursor", ""))
    page = AuditEventPage(call, number_in(call.query, "limit", 0))
    listing = {"function_id": call.query.get("function_id", ""), "until": max(wanted.to_ms, 1)}
    total, end = start.told, None
    async with aclosing(_histories(call.gateway, listing, start)) as histories:
        async for history, behind in histories:
            if history is None:
                end = end or _AuditCursor(total, listing=behind)
                break
            run = format_id(history.summary.run)
            marks = after(wanted.marks(history), start.place if run == start.run else "")
            total += len(marks)
            before = len(page.events)
            if end is None and not page.add(history, marks):
                place = page.place if len(page.events) > before else ""
                end = _AuditCursor(start.told + len(page.events), run, place, behind)
    return {"events": page.events, "total_count": total, "next_cursor": str(end or "")}


async def listing(call: Call) -> RestReply:
    query, function = call.query, call.query.get("function_id", "")
    if query.get("action") or query.get("api_key_id"):
        raise ApiError(
            "unimplemented",
            "the filters action and api_key_id are not supported: use `flo audit` for the audit "
            "log of API keys",
        )
    kind, since, until = [query.get(name, "") for name in ("event_type", "from", "to")]
    if run_id := query.get("run_id"):
        run = runs.summary_of(await runs.read(call.gateway, run_id))
        request = {"run_id": run_id, "event_type": kind, "cursor": query.get("cursor", "")}
        limit = number_in(query, "limit", 0)
        found = await trail(
            call, {**request, "from_timestamp": since, "to_timestamp": until, "limit": limit}
        )
        if function not in ("", own := run.function.decode()):
            found = {"events": [], "total_count": 0, "next_cursor": ""}
        function = function or own
    else:
        found = await _of_all_runs(call, filter_of(kind, since, until))
    events = list(map(runs.for_rest, found["events"]))
    return RestReply({**found, "events": events, "retention_days": await _days(call, function)})


async def _days(call: Call, function: str) -> int:
    """0 stands for ever."""
    if function and (
        info := await definitions.read(call.gateway, name_of("function_id", function))
    ):
        return -(-info.settings.keep_ms // _DAY_MS)
    return DEFAULT_DAYS


async def settings(_call: Call) -> RestReply:
    return RestReply(
        {
            "retention_days": DEFAULT_DAYS,
            "capture_scope": "runs",
            "function_recording": "always",
            # An entry is the stored step or note itself, so none can be lost on a way.
            "delivery_guarantee": "transactional",
            "delivery_healthy": True,
            "delivery_failure_count": 0,
            "kv_capture": False,
            "authz_successful_reads": False,
            "authz_excluded_actions": [],
            "payload_redaction_enabled": False,
            "payload_redaction_fields": [],
            "changes_require_restart": False,
        }
    )
