"""Routes of what starts runs: schedules and events."""

from dataclasses import asdict
from json import JSONEncoder

from flo.functions._store.event_records import EVENT_BYTES_MAX, new_event
from flo.web import _json
from flo.web._answers import JSON, Document, ProblemError, malformed
from flo.web._inputs import REQUIRED, Field, Name
from flo.web._route import Raw, Request, Routes
from flo.web._schemas import FLAG, INTEGER, TEXT, array, nullable, record, told
from flo.wire.run_terms import NAME_BYTES_MAX

_encode = JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode

_NAME = Name(NAME_BYTES_MAX)
_SCHEDULE = record(
    function=TEXT,
    cron=nullable(TEXT),
    interval_ms=nullable(INTEGER),
    timezone=TEXT,
    max_concurrent=told(INTEGER, "0 for no limit."),
    paused=FLAG,
    next_ms=told(nullable(INTEGER), "The next scheduled time; null while it is paused."),
    last_ms=told(nullable(INTEGER), "The scheduled time that last started a run."),
    last_run=nullable(TEXT),
    skipped=told(INTEGER, "Scheduled times skipped because of max_concurrent."),
)
_CHANGED = record(function=TEXT, changed=told(FLAG, "False if there was nothing to do."))

routes = Routes(
    "Schedules and events",
    Field("function", _NAME, "The function; that of a workflow is @workflow/NAME.", REQUIRED),
    Field("event", _NAME, "The name of the event.", REQUIRED),
)


@routes.add("GET /v1/schedules", "Lists schedules.", answer=record(schedules=array(_SCHEDULE)))
async def list_schedules(request: Request) -> Document:
    return {"schedules": list(map(asdict, await request.client.schedules.list()))}


@routes.add("POST /v1/schedules/{function}/pause", "Pauses a schedule.", answer=_CHANGED)
async def pause_schedule(request: Request) -> Document:
    (function,) = request.names
    return {"function": function, "changed": await request.client.schedules.pause(function)}


@routes.add("POST /v1/schedules/{function}/resume", "Resumes a schedule.", answer=_CHANGED)
async def resume_schedule(request: Request) -> Document:
    (function,) = request.names
    return {"function": function, "changed": await request.client.schedules.resume(function)}


@routes.add(
    "POST /v1/schedules/{function}/run",
    "Starts a run with the schedule's input now.",
    answer=record(id=TEXT),
)
async def run_schedule(request: Request) -> Document:
    return {"id": (await request.client.schedules.run(request.names[0])).id}


@routes.add(
    "POST /v1/events/{event}",
    "Emits an event with the body as its data.",
    query=(Field("key", _NAME, "For 24 hours, the same name and key are the same event."),),
    body=Raw("The data, or nothing.", (JSON,)),
    answer=record(
        id=TEXT,
        runs=told(array(record(function=TEXT, id=TEXT)), "The runs that it starts."),
        existed=told(FLAG, "An event with this key was there."),
    ),
)
async def emit_event(request: Request) -> Document:
    gateway, data = request.client.runs._gateway, _data_of(request.body)
    new = new_event(request.names[0], None, gateway.now_ms(), request.args["key"])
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
            raise malformed("the data has too large a number, or half a surrogate pair") from None
    if len(body) > EVENT_BYTES_MAX:
        raise ProblemError(413, "too_large", f"the data has more than {EVENT_BYTES_MAX} bytes")
    return body
