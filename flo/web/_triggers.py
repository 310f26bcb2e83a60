"""Routes of what starts runs: schedules and events."""

import json
from contextlib import aclosing
from dataclasses import asdict
from json import JSONEncoder
from struct import Struct

from flo.functions._sourcing.event_search import backwards
from flo.functions._sourcing.log import EventLogReader, before, name_in
from flo.functions._store.event_records import (
    EVENT_BYTES_MAX,
    METADATA_BYTES_MAX,
    checked_metadata,
    decode_event,
    event_name,
    fits,
    new_event,
)
from flo.functions._store.named_schedules import ScheduleQuery, find
from flo.web import _json
from flo.web._answers import JSON, Document, ProblemError, cursor_of, malformed
from flo.web._inputs import REQUIRED, BoolInput, Field, IntInput, NameInput
from flo.web._route import CURSOR, PAGE, RawBody, Request, Routes
from flo.web._schemas import FLAG, INTEGER, TEXT, array, nullable, page, record, told
from flo.wire.limits import U32_MAX
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.stream import StreamId, StreamRecord
from flo.wire.run_terms import NAME_BYTES_MAX

_encode = JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode

_NAME = NameInput(NAME_BYTES_MAX)
_SCHEDULE = record(
    function=TEXT,
    cron=nullable(TEXT),
    interval_ms=nullable(INTEGER),
    timezone=TEXT,
    max_concurrent=told(INTEGER, "The maximum number of concurrent runs; 0 for no limit."),
    paused=FLAG,
    next_ms=told(nullable(INTEGER), "The next scheduled time; null while the schedule is paused."),
    last_ms=told(nullable(INTEGER), "The scheduled time that last started a run."),
    last_run=nullable(TEXT),
    skipped=told(INTEGER, "Scheduled times skipped because of max_concurrent."),
    name=told(nullable(TEXT), "The name of a schedule that a program has created at run time."),
    tags=array(TEXT),
)
_NAMED = (
    Field("name", _NAME, "The schedule's name. Default: the one that the function declares."),
)
_CHANGED = record(function=TEXT, changed=told(FLAG, "Whether the request changed anything."))
_STARTED = told(
    array(record(function=TEXT, id=TEXT)), "The ids of the runs that the event triggers."
)
_EVENT = record(
    id=TEXT,
    name=TEXT,
    time_ms=told(
        INTEGER, "When the event was emitted, in Unix milliseconds on the emitter's clock."
    ),
    source=told(nullable(TEXT), "The source of the event, such as a run id."),
    key=nullable(TEXT),
    runs=_STARTED,
    data=told(TEXT, "JSON."),
    schema_version=told(INTEGER, "The version of the data's schema."),
    metadata=told(TEXT, "A JSON object."),
)
_POSITION = Struct(">QQ")
_LOOKED_AT_MAX = 5000
_PAGE_BYTES = 2 << 20
"""A page of events ends when it has read so many records or bytes, however few of them match."""

routes = Routes(
    "Schedules and events",
    Field(
        "function",
        _NAME,
        "The scheduled function's name; for a workflow, @workflow/NAME.",
        REQUIRED,
    ),
    Field("event", _NAME, "The name of the event.", REQUIRED),
)


@routes.add(
    "GET /v1/schedules",
    "Lists schedules, sorted by function and name.",
    query=(
        Field("named", BoolInput(), "Includes the schedules that were created at run time.", True),
        Field("contains", _NAME, "Selects schedules whose function or name contains this text."),
        Field("limit", IntInput(1, 1000), "The maximum number of schedules. Default: all."),
        CURSOR,
    ),
    answer=page("schedules", _SCHEDULE),
)
async def list_schedules(request: Request) -> Document:
    args, schedules = request.args, request.client.schedules
    function, end, name = (args["cursor"] or b"\0").partition(b"\0")
    if not end or max(len(function), len(name)) > NAME_BYTES_MAX:
        raise malformed("invalid cursor for listing schedules: pass the previous page's cursor")
    limit = args["limit"]
    query = ScheduleQuery(
        b"", args["named"], args["contains"] or "", (function, name), limit and limit + 1
    )
    found = await find(schedules._gateway, query)
    shown = found[:limit]
    cursor = shown[-1].function + b"\0" + shown[-1].name if len(found) > len(shown) else None
    return {
        "schedules": list(map(asdict, await schedules._infos(shown))),
        "cursor": cursor_of(cursor),
    }


@routes.add(
    "POST /v1/schedules/{function}/pause", "Pauses a schedule.", query=_NAMED, answer=_CHANGED
)
async def pause_schedule(request: Request) -> Document:
    (function,) = request.names
    return {
        "function": function,
        "changed": await request.client.schedules.pause(function, request.args["name"]),
    }


@routes.add(
    "POST /v1/schedules/{function}/resume", "Resumes a schedule.", query=_NAMED, answer=_CHANGED
)
async def resume_schedule(request: Request) -> Document:
    (function,) = request.names
    return {
        "function": function,
        "changed": await request.client.schedules.resume(function, request.args["name"]),
    }


@routes.add(
    "POST /v1/schedules/{function}/run",
    "Starts a run with the schedule's input now.",
    query=_NAMED,
    answer=record(id=TEXT),
)
async def run_schedule(request: Request) -> Document:
    return {"id": (await request.client.schedules.run(request.names[0], request.args["name"])).id}


@routes.add(
    "GET /v1/events",
    "Lists events, newest first. A page may be short or empty, and still have a cursor.",
    query=(Field("name", _NAME, "Lists only events with this name; * is a wildcard.", "*"), *PAGE),
    answer=page("events", _EVENT),
)
async def list_events(request: Request) -> Document:
    args, log = request.args, EventLogReader(request.client.runs._gateway, EVENTS)
    pattern, cursor = event_name(args["name"], is_pattern=True), args["cursor"]
    if cursor and len(cursor) != _POSITION.size:
        raise malformed("invalid cursor for listing events: pass the previous page's cursor")
    info = await log.info()
    last = min(info.last, StreamId(*_POSITION.unpack(cursor))) if cursor else info.last
    events: list[Document] = []
    count = size = 0
    async with aclosing(backwards(log, before(info.first), last)) as records:
        async for each in records:
            if len(events) == args["limit"] or count == _LOOKED_AT_MAX or size > _PAGE_BYTES:
                return {"events": events, "cursor": cursor_of(_POSITION.pack(*each.id))}
            count, size = count + 1, size + len(each.payload)
            if fits(pattern, name_in(each)) and (event := _event(each)) is not None:
                events.append(event)
    return {"events": events, "cursor": None}


def _event(stored: StreamRecord) -> Document | None:
    """None for what is no event, as anybody may append to the stream."""
    try:
        event = decode_event(stored.payload)[0]
    except ValueError:
        return None
    return {
        "id": event.id,
        "name": event.name,
        "time_ms": event.time_ms,
        "source": event.source or None,
        "key": event.key,
        "runs": [{"function": each.function, "id": format_id(each.run)} for each in event.starts],
        "data": event.data.decode(),
        "schema_version": event.version,
        "metadata": json.dumps(event.metadata or {}, ensure_ascii=False, separators=(",", ":")),
    }


@routes.add(
    "POST /v1/events/{event}",
    "Emits an event with the body as its data.",
    query=(
        Field(
            "key",
            _NAME,
            "An idempotency key: events with the same name and key are deduplicated for 24 hours.",
        ),
        Field("schema_version", IntInput(1, U32_MAX), "The version of the data's schema.", 1),
        Field("metadata", NameInput(METADATA_BYTES_MAX), "A JSON object with additional data."),
    ),
    body=RawBody("The event's data (optional).", (JSON,)),
    answer=record(
        id=TEXT,
        runs=_STARTED,
        existed=told(FLAG, "Whether an event with this idempotency key already existed."),
    ),
)
async def emit_event(request: Request) -> Document:
    gateway, data = request.client.runs._gateway, _data_of(request.body)
    args, metadata = request.args, None
    if args["metadata"] is not None:
        text = args["metadata"].encode(errors="surrogateescape")
        metadata = checked_metadata(_json.parsed(text, "metadata"))
    new = new_event(
        request.names[0],
        None,
        gateway.now_ms(),
        args["key"],
        schema_version=args["schema_version"],
        metadata=metadata,
    )
    event = await gateway.events.emit(new._replace(data=data))
    runs = [{"function": function, "id": run} for function, run in event.runs.items()]
    return {"id": event.id, "runs": runs, "existed": event.existed}


def _data_of(body: bytes) -> bytes:
    """As `client.emit` would encode it, but without Python code for each value."""
    if len(body) <= EVENT_BYTES_MAX:
        value = _json.parsed(body) if _json.trimmed(body) else None
        try:
            body = _encode(value).encode()
        except ValueError:
            raise malformed(
                "the event data contains a number that is too large, or an unpaired Unicode "
                "surrogate"
            ) from None
    if len(body) > EVENT_BYTES_MAX:
        raise ProblemError(
            413, "too_large", f"the event data exceeds the limit of {EVENT_BYTES_MAX} bytes"
        )
    return body
