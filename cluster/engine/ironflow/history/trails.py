"""The timeline and the audit trail of one run: its history under Ironflow's names."""

import asyncio
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from cluster.engine.ironflow import dialects
from cluster.engine.ironflow.calls import Call, Message, invalid
from cluster.engine.ironflow.runs import functions, runs, steps
from cluster.engine.ironflow.runs.inputs import event_of_run
from cluster.engine.ironflow.runs.run_lists import PAGE_BYTES
from cluster.engine.ironflow.values import stored, time_ms
from flo.functions._history.core import History
from flo.functions._history.entries import EntryPosition, behind, entry_of, marks_of
from flo.functions._store.values import text_of
from flo.functions.run_types import RunEntry
from flo.wire.limits import U64_MAX
from flo.wire.messages.run_ids import format_id

PAGE = 100
_AT_ONCE = 500
"""After so many entries the engine's other calls get a turn."""
_STATUSES = {
    "run.completed": "completed",
    "run.failed": "failed",
    "run.timed_out": "failed",
    "run.cancelled": "cancelled",
}
_RENAMED = {
    **dict.fromkeys(_STATUSES, "run.status_changed"),
    "run.retried": "run.resumed",
    "step.timed_out": "step.failed",
}


class AuditFilter(NamedTuple):
    type: str
    from_ms: int
    to_ms: int

    def marks(self, history: History) -> list[EntryPosition]:
        return [
            mark
            for mark in marks_of(history)
            if self.from_ms <= mark.at_ms <= self.to_ms and self.type in ("", _type_of(mark))
        ]


def filter_of(event_type: str, since: str, until: str) -> AuditFilter:
    """Raises ApiError."""
    from_ms = time_ms("the start of the time range", since) if since else 0
    to_ms = time_ms("the end of the time range", until) if until else U64_MAX
    return AuditFilter(event_type, from_ms, to_ms)


def after(marks: Sequence[EntryPosition], cursor: str) -> Sequence[EntryPosition]:
    """Raises ApiError."""
    try:
        return behind(marks, cursor)
    except ValueError as error:
        raise invalid(str(error)) from None


def _type_of(mark: EntryPosition) -> str:
    return _RENAMED.get(mark.type, mark.type)


def _named(history: History, mark: EntryPosition, entry: RunEntry) -> Message:
    run_id = format_id(history.summary.run)
    step_id = "" if entry.step is None else steps.id_of(run_id, history.steps[entry.step])
    return {"id": f"{run_id}.{mark.place}", "event_type": _type_of(mark), "step_id": step_id}


async def timeline(call: Call, request: Message) -> Message:
    history, events = await runs.read_history(call.gateway, request.get("run_id", "")), []
    for count, mark in enumerate(marks_of(history), 1):
        if not count % _AT_ONCE:
            await asyncio.sleep(0)
        entry = entry_of(history, mark)
        said = {"step_name": entry.name, "summary": entry.summary, "timestamp": entry.at_ms}
        events.append({**_named(history, mark, entry), **said, "significant": entry.significant})
    return {"events": events}


class AuditEventPage:
    """Messages `AuditEvent`, up to a number and a size."""

    def __init__(self, call: Call, limit: int) -> None:
        self._environment = call.environment_id
        self._limit = functions.page_size(limit, PAGE)
        self._room = PAGE_BYTES
        self.events: list[Message] = []
        self.place = ""
        """That of the last one."""

    def add(self, history: History, marks: Iterable[EntryPosition]) -> bool:
        """Returns whether all of them fit."""
        for mark in marks:
            if len(self.events) == self._limit or self._room < 0:
                return False
            entry = entry_of(history, mark)
            self._room -= len(entry.output or b"") + len(entry.former or b"")
            self._room -= len(history.run.input) if mark.type == "run.created" else 0
            self.place = mark.place
            self.events.append(
                {
                    **_named(history, mark, entry),
                    "run_id": format_id(history.summary.run),
                    "function_id": text_of(history.summary.function),
                    "environment_id": self._environment,
                    "payload": _payload(history, entry),
                    "created_at": entry.at_ms,
                }
            )
        return True


def _payload(history: History, entry: RunEntry) -> Message:
    said = {"step_name": entry.name, "reason": entry.reason, "by": entry.by}
    fields: Message = {"summary": entry.summary, **{name: it for name, it in said.items() if it}}
    if entry.type == "run.created":
        run = history.summary
        event = event_of_run(run.run, run.created_ms, history.run.input)
        fields.update(event_id=event["id"], event_name=event["name"], input=event["data"])
    if entry.type in _STATUSES:
        fields["status"] = _STATUSES[entry.type]
    if entry.former is not None:
        fields["previous_output"] = stored(entry.former)
    if entry.output is not None:
        if entry.type.endswith(("completed", "patched", "injected")):
            fields["output"] = stored(entry.output)
        else:
            fields["error"] = text_of(entry.output)
    return fields


async def trail(call: Call, request: Message) -> Message:
    names = "event_type", "from_timestamp", "to_timestamp"
    wanted = filter_of(*[request.get(name, "") for name in names])
    # `getAuditTrail` of Node names no limit, and cannot ask for a second page.
    is_one_page = dialects.of_reader(call.headers).gets_added_fields
    page = AuditEventPage(call, request.get("limit", functions.PAGE_MAX if is_one_page else 0))
    history = await runs.read_history(call.gateway, request.get("run_id", ""))
    marks = wanted.marks(history)
    is_whole = page.add(history, after(marks, request.get("cursor", "")))
    cursor = "" if is_whole else page.place
    return {"events": page.events, "total_count": len(marks), "next_cursor": cursor}
