"""Routes of a run's history and output."""

from flo.functions._history.edits import REASON_BYTES_MAX
from flo.functions._history.entries import behind, entry_of, marks_of
from flo.functions._store.output import OutputReader
from flo.functions.run_types import STATES, RunEntry
from flo.web import _json
from flo.web._answers import EVENTS, JSON, Document, SseResponse, cursor_of, malformed, value_fields
from flo.web._events import event, following
from flo.web._inputs import REQUIRED, BoolInput, Field, IntInput, NameInput
from flo.web._route import PAGE, RawBody, Request, Routes
from flo.web._runs import RUN, handle_of
from flo.web._schemas import FLAG, INTEGER, TEXT, nullable, page, record, told, value
from flo.wire.run_terms import LARGE_STEPS_MAX

PAGE_BYTES = 2 << 20
"""A page ends with the entry whose values exceed this."""

_ENTRY = record(
    {**value("output"), **value("former")},
    at_ms=INTEGER,
    type=told(TEXT, "The event type, such as run.created, step.completed or step.patched."),
    summary=TEXT,
    significant=FLAG,
    step=nullable(INTEGER),
    name=TEXT,
    reason=TEXT,
    by=told(TEXT, "For an edit: the name of the API key that was used."),
)
EDIT_REASON = Field(
    "reason", NameInput(REASON_BYTES_MAX, least=0), "A reason to record in the run's history.", ""
)

routes = Routes(
    "Runs", RUN, Field("step", IntInput(0, LARGE_STEPS_MAX), "The step number.", REQUIRED)
)


@routes.add(
    "GET /v1/runs/{run}/history",
    "Returns a run's event history, oldest first.",
    query=(
        Field(
            "significant", BoolInput(), "Omits the events for steps starting or succeeding.", False
        ),
        *PAGE,
    ),
    answer=page("entries", _ENTRY),
)
async def get_run_history(request: Request) -> Document:
    args, history = request.args, await handle_of(request)._history()
    try:
        marks = behind(marks_of(history), (args["cursor"] or b"").decode(errors="replace"))
    except ValueError as error:
        raise malformed(str(error)) from None
    rows: list[Document] = []
    room, place = PAGE_BYTES, ""
    for mark in marks:
        if args["significant"] and not mark.is_significant:
            continue
        if len(rows) == args["limit"] or room < 0:
            return {"entries": rows, "cursor": cursor_of(place.encode())}
        entry = entry_of(history, mark)
        rows.append(_entry(entry))
        room, place = room - len(entry.output or b"") - len(entry.former or b""), mark.place
    return {"entries": rows, "cursor": None}


def _entry(entry: RunEntry) -> Document:
    fields = {name: getattr(entry, name) for name in _ENTRY["required"]}
    for name, data in ("output", entry.output), ("former", entry.former):
        fields |= {} if data is None else value_fields(data, name)
    return fields


@routes.add(
    "POST /v1/runs/{run}/steps/{step}/patch",
    "Marks a step as succeeded, with the request body as its output.",
    query=(EDIT_REASON,),
    body=RawBody("The output.", (JSON,)),
    answer=record(id=TEXT, patched=told(INTEGER, "The number of the step.")),
)
async def patch_step(request: Request) -> Document:
    run, step = request.names
    by = request.visitor and request.visitor.rights()[0]
    output = _json.checked(request.body)
    await handle_of(request)._patch(step, output, request.args["reason"], by or "")
    return {"id": run, "patched": step}


@routes.add(
    "POST /v1/runs/{run}/steps/{step}/accept",
    "Unblocks a run by accepting a stored step that no longer matches the code.",
    query=(EDIT_REASON,),
    answer=record(id=TEXT, accepted=told(INTEGER, "The number of the step.")),
)
async def accept_step(request: Request) -> Document:
    run, step = request.names
    by = request.visitor and request.visitor.rights()[0]
    await handle_of(request)._accept(step, request.args["reason"], by or "")
    return {"id": run, "accepted": step}


@routes.add(
    "POST /v1/runs/{run}/accept-arguments",
    "Unblocks a run by accepting changed arguments for all its stored steps.",
    query=(EDIT_REASON, Field("dry_run", BoolInput(), "Answers without changing the run.", False)),
    answer=record(id=TEXT, accepted=told(FLAG, "False if changed arguments do not block the run.")),
)
async def accept_run_arguments(request: Request) -> Document:
    args, by = request.args, request.visitor and request.visitor.rights()[0]
    run = handle_of(request)
    accepted = await run._accept_arguments(args["reason"], by or "", dry_run=args["dry_run"])
    return {"id": request.names[0], "accepted": accepted}


@routes.add(
    "GET /v1/runs/{run}/output",
    "Streams what a run publishes as server-sent events, until the run has ended.",
    query=(Field("after", NameInput(40), "Resumes after this chunk id."),),
    headers=(Field("Last-Event-ID", NameInput(40), "Overrides `after`."),),
    answer=RawBody("One event per chunk, then an event `end` with the run's state.", (EVENTS,)),
)
async def follow_run_output(request: Request) -> SseResponse:
    run, last = handle_of(request), request.headers.get(b"last-event-id", b"").decode("latin-1")
    reader = OutputReader(run._gateway, run._run, last or request.args["after"])

    async def fetch(wait_ms: int) -> bytes:
        events = b"".join(event(*each) for each in await reader.read(wait_ms))
        if reader.end:
            events += b"event: end\ndata: %b\n\n" % STATES[reader.end].encode()
        return events

    # The first read comes before the response, so that a refusal has a status.
    return following(fetch, await fetch(0), lambda: bool(reader.end))
