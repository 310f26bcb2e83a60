"""The route of a run's output."""

from flo.functions._store.output import OutputReader
from flo.functions.run_types import STATES
from flo.web._answers import EVENTS, SseResponse
from flo.web._events import event, following
from flo.web._inputs import Field, NameInput
from flo.web._route import RawBody, Request, Routes
from flo.web._runs import RUN, handle_of

routes = Routes("Runs", RUN)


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
