"""Routes of functions, actions, their runs and their workers."""

from dataclasses import asdict, replace
from struct import Struct
from typing import Any

from flo.action_types import ActionInvokeOptions, ActionListOptions, WorkerListOptions
from flo.functions._history.changes import RunPosition, read_changes
from flo.functions._history.conversions import details_of, function_of, shown_fields
from flo.functions._history.reasons import read_reasons
from flo.functions._search.listing import functions_by_name
from flo.functions._store.arguments import id_of
from flo.functions._store.values import UNKNOWN, text_of
from flo.functions.run import Run
from flo.functions.run_types import STATES, RunDetails, RunStep
from flo.web import _json
from flo.web._answers import JSON, Document, cursor_of, malformed, value_fields
from flo.web._inputs import (
    REQUIRED,
    BoolInput,
    DurationInput,
    Field,
    InputType,
    IntInput,
    ListInput,
    NameInput,
    RegexInput,
)
from flo.web._route import CURSOR, PAGE, PREFIX, WAIT, RawBody, Request, Routes
from flo.web._schemas import (
    FLAG,
    INTEGER,
    NUMBER,
    TEXT,
    array,
    nullable,
    page,
    record,
    told,
    value,
    words,
)
from flo.wire.limits import TTL_MS_MAX, U8_MAX
from flo.wire.messages.labels import json_object, offered_labels
from flo.wire.messages.run import FunctionInfo, RunAwait
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.run_tags import TAG_BYTES_MAX, TAGS_MAX
from flo.wire.run_terms import (
    DEFAULT_PRIORITY,
    LARGE_STEPS_MAX,
    NAME_BYTES_MAX,
    TEXT_BYTES_MAX,
    RunState,
)


class LabelsInput(InputType):
    def __init__(self) -> None:
        self._text = NameInput(TEXT_BYTES_MAX, least=2)
        self.schema = {**self._text.schema, "contentMediaType": JSON, "examples": ['{"gpu": true}']}
        self.wanted = 'a JSON object, such as {"gpu": true}'

    def of_text(self, name: str, text: bytes) -> object:
        self._text.of_text(name, text)
        if not isinstance(found := _json.parsed(text, name), dict):
            raise self.wrong(name, text)
        return found


TAGS = ListInput(NameInput(TAG_BYTES_MAX), TAGS_MAX)
_NAME = NameInput(NAME_BYTES_MAX)
_START = (
    Field(
        "key",
        _NAME,
        "An idempotency key: starting again with the same key returns the existing run.",
    ),
    Field("delay", DurationInput(TTL_MS_MAX), "Delays the start of the run by this duration.", 0),
    Field(
        "priority",
        IntInput(0, U8_MAX),
        "The run's priority; higher values run first.",
        DEFAULT_PRIORITY,
    ),
    Field(
        "labels",
        LabelsInput(),
        "A JSON object of labels that a worker must have to execute the run.",
    ),
)
_POSITION = Struct(">QQBQIQB")
_TIME_MS_MAX = (1 << 53) - 1
_TIME = nullable(INTEGER)
LISTED_RUN = {
    "id": TEXT,
    "function": TEXT,
    "state": words(*STATES),
    "paused": FLAG,
    **dict.fromkeys(("version", "priority", "attempt", "failures"), INTEGER),
    "worker": nullable(TEXT),
    "created_ms": INTEGER,
    **dict.fromkeys(("taken_ms", "ended_ms", "due_ms"), _TIME),
    **dict.fromkeys(("step_count", "waits", "messages"), INTEGER),
    "blocked": told(
        nullable(TEXT), "Why the run is blocked: the reason that workers could not replay it."
    ),
    "key": told(nullable(TEXT), "The idempotency key that the run was started with."),
    "error": told(nullable(TEXT), "The run's latest error. Long errors are truncated in listings."),
    "tags": array(TEXT),
    "rollback": told(nullable(TEXT), "The run's rollback: running, finished or unfinished."),
    "not_undone": told(
        nullable(TEXT), "What an unfinished rollback has left; truncated in listings."
    ),
}
_STEP = record(
    value("output"),
    number=INTEGER,
    id=TEXT,
    name=TEXT,
    kind=told(TEXT, "The step's kind: step, sleep, receive, event, call, try, value or post."),
    status=told(TEXT, "The step's status: open, done, failed, elapsed, abandoned, cut or dropped."),
    child=nullable(TEXT),
    detail=TEXT,
    began_ms=INTEGER,
    ended_ms=told(
        _TIME, "When the step ended, or its deadline if it is still open, in Unix milliseconds."
    ),
)
_OUTPUT = {
    **value("output"),
    "output": told(nullable(TEXT), "The run's output; null unless the run has completed."),
}
_DETAILS = record(
    {**value("input"), **_OUTPUT},
    **LISTED_RUN,
    why=told(array(TEXT), "A human-readable explanation of what the run is waiting for."),
    outcome=TEXT,
    traceback=told(nullable(TEXT), "The traceback of the run's error."),
    labels=array(TEXT),
    parent=nullable(TEXT),
    steps=array(_STEP),
    notes=array(record(kind=TEXT, detail=TEXT, at_ms=INTEGER)),
    progress=nullable(record(done=NUMBER, total=nullable(NUMBER), message=TEXT)),
)
_FUNCTION = record(
    function=TEXT,
    app=told(nullable(TEXT), "The app that defines the function; null for an action."),
    deleted=FLAG,
    attempts=INTEGER,
    counts=record(None, **dict.fromkeys(STATES, INTEGER)),
    engine=told(
        FLAG,
        "Whether this is an internal function that Flo runs for workflows, schedules or "
        "deployments.",
    ),
    on=told(array(TEXT), "The events that trigger the function."),
    cancel_on=array(record(event=TEXT, field=nullable(TEXT))),
    key=told(
        nullable(TEXT),
        "An input field: the function's limits apply separately to each of its values.",
    ),
    **dict.fromkeys(("concurrency", "debounce_ms", "throttle_ms"), nullable(INTEGER)),
    throttle_retries=told(FLAG, "Whether the throttle also counts retries."),
    release_waiting=told(FLAG, "Whether a suspended run, or a job in a backoff, frees its slot."),
    actor_key=told(
        nullable(TEXT), "A second input field: one run at a time executes for each of its values."
    ),
)
_WORKER = record(
    worker=TEXT,
    state=words("active", "idle", "draining", "unhealthy"),
    load=INTEGER,
    concurrency=INTEGER,
    functions=array(TEXT),
    labels=array(TEXT),
    machine=nullable(TEXT),
    registered_ms=INTEGER,
    heartbeat_ms=INTEGER,
)
_ACTION = record(action=TEXT, timeout_ms=INTEGER, max_retries=INTEGER, owner=nullable(TEXT))
_CHANGED = record(id=TEXT, changed=told(FLAG, "Whether the request changed anything."))
RUN = Field(
    "run", RegexInput("r[0-7][0-9a-v]{25}", "the id of a run", 27), "The run's id.", REQUIRED
)
REASON = Field(
    "reason",
    NameInput(TEXT_BYTES_MAX, least=0),
    "The reason for cancelling, stored as the run's error.",
    "",
)

routes = Routes(
    "Runs",
    Field("function", _NAME, "The function.", REQUIRED),
    Field("action", _NAME, "The action.", REQUIRED),
    RUN,
    Field("message", _NAME, "The name of the message.", REQUIRED),
)


def handle_of(request: Request) -> Run[Any]:
    # With `existed`, a missing run is told at once.
    run = Run(request.client.runs._gateway, id_of(request.names[0]), UNKNOWN, existed=True)
    run._reads_excerpt = True
    return run


@routes.add(
    "GET /v1/functions",
    "Lists functions and actions with their triggers, limits and run counts.",
    answer=record(functions=array(_FUNCTION)),
)
async def list_functions(request: Request) -> Document:
    found = await functions_by_name(request.client.runs._gateway)
    return {"functions": list(map(_function, found))}


def _function(parts: list[FunctionInfo]) -> Document:
    info, rules, about = function_of(parts), parts[0].rules, json_object(parts[0].about) or {}
    on = about.get("on")
    return {
        "function": info.name,
        "app": info.app,
        "deleted": info.deleted,
        "attempts": info.attempts,
        "counts": info.counts,
        "engine": bool(rules.engine),
        "on": list(map(str, on)) if isinstance(on, list | tuple) else [],
        "cancel_on": [
            {"event": text_of(event), "field": text_of(path) or None}
            for event, path in rules.cancel_on
        ],
        "key": text_of(rules.key) or None,
        "concurrency": rules.concurrency or None,
        "debounce_ms": rules.debounce_ms or None,
        "throttle_ms": rules.throttle_ms or None,
        "throttle_retries": bool(rules.throttle_retries),
        "release_waiting": "release_waiting" in info.limits,
        "actor_key": text_of(rules.actor_key) or None,
    }


@routes.add(
    "POST /v1/functions/{function}/runs",
    "Starts a run with the body as its input.",
    query=(*_START, Field("tags", TAGS, "Tags by which the run can be found.", ())),
    body=RawBody("The run's input (optional).", (JSON,)),
    answer=record(
        id=TEXT, existed=told(FLAG, "Whether a run with this idempotency key already existed.")
    ),
)
async def start_run(request: Request) -> Document:
    args = request.args
    run = await request.client.start(
        request.names[0],
        _json.checked_if_given(request.body),
        key=args["key"],
        delay=f"{args['delay']}ms",
        priority=args["priority"],
        labels=args["labels"],
        tags=args["tags"],
    )
    return {"id": run.id, "existed": run.existed}


@routes.add(
    "GET /v1/runs/{run}",
    "Returns a run with its input, output and steps.",
    query=(
        Field(
            "at",
            IntInput(0, _TIME_MS_MAX),
            "Returns the run as it was at this time, in Unix milliseconds.",
        ),
    ),
    answer=_DETAILS,
)
async def get_run(request: Request) -> Document:
    at_ms = request.args["at"]
    run = await handle_of(request).details(at_ms)
    return _details(run, await _reasons(request, run) if at_ms is None else [])


@routes.add(
    "GET /v1/runs/{run}/changes",
    "Returns a run with only the steps that have changed since an earlier request.",
    query=(CURSOR,),
    answer=record(
        run=told(nullable(_DETAILS), "Null if the run had finished, and has not changed."),
        whole=told(
            FLAG,
            "Whether `run` has its input and all steps. If not, its steps replace or follow "
            "those with the same numbers, and the earlier input is still valid.",
        ),
        cursor=told(TEXT, "Pass this cursor in the next request."),
    ),
)
async def get_run_changes(request: Request) -> Document:
    gateway, run_id = request.client.runs._gateway, id_of(request.names[0])
    known = _position_in(request.args["cursor"])
    if (found := await read_changes(gateway, run_id, known)) is None:
        return {"run": None, "whole": False, "cursor": cursor_of(request.args["cursor"])}
    run = details_of(found.run, found.steps, found.first)
    why = await _reasons(request, run)
    if known is not None and not found.is_whole:
        pairs = zip(run.steps, found.steps, strict=True)
        new = [it for it, step in pairs if it.number >= known.first or step.order > known.order]
        run = replace(run, steps=tuple(new))
    cursor = cursor_of(_POSITION.pack(*found.position))
    return {"run": _details(run, why), "whole": found.is_whole, "cursor": cursor}


def _position_in(cursor: bytes | None) -> RunPosition | None:
    if not cursor:
        return None
    if len(cursor) == _POSITION.size:
        position = RunPosition(*_POSITION.unpack(cursor))
        if position.first <= LARGE_STEPS_MAX:
            return position
    raise malformed("invalid cursor for a run's changes: pass the previous response's cursor")


def _details(run: RunDetails, why: list[str]) -> Document:
    return {
        **shown_fields(run.status),
        "why": why,
        **value_fields(run.input, "input"),
        **_output(run.output),
        "outcome": run.outcome,
        "error": run.error,
        "labels": run.labels,
        "parent": run.parent,
        "steps": list(map(_step, run.steps)),
        "notes": list(map(asdict, run.notes)),
        "progress": run.progress and asdict(run.progress),
    }


async def _reasons(request: Request, run: RunDetails) -> list[str]:
    return [] if run.status.ended else await read_reasons(request.client, run)


def _output(output: bytes | None) -> Document:
    return {"output": None} if output is None else value_fields(output, "output")


def _step(step: RunStep) -> Document:
    fields = {name: getattr(step, name) for name in _STEP["required"]}
    return fields | value_fields(step.output, "output")


@routes.add(
    "GET /v1/runs/{run}/result",
    "Returns a run's result.",
    query=(WAIT,),
    answer=record(
        _OUTPUT,
        id=TEXT,
        state=told(nullable(TEXT), "The run's final state; null if it has not finished."),
        error=nullable(TEXT),
    ),
)
async def get_result(request: Request) -> Document:
    gateway, run = request.client.runs._gateway, id_of(request.names[0])
    body = RunAwait(gateway.namespace, run, request.args["wait"])
    state, output, _ = await gateway.ask(body, slot_of_id(run), body.wait_ms)
    has_failed = state not in (None, RunState.COMPLETED)
    return {
        "id": request.names[0],
        "state": None if state is None else STATES[state],
        **_output(output if state == RunState.COMPLETED else None),
        "error": text_of(output) if has_failed else None,
    }


@routes.add(
    "POST /v1/runs/{run}/messages/{message}",
    "Sends the request body to a run as a message.",
    query=(
        Field(
            "key", _NAME, "An idempotency key: a later message with this name and key is dropped."
        ),
    ),
    body=RawBody("The message's value (optional).", (JSON,)),
    answer=record(
        {"existed": told(FLAG, "With a key: whether the run had received that message already.")},
        id=TEXT,
        sent=TEXT,
    ),
)
async def send_message(request: Request) -> Document:
    value, key = _json.checked_if_given(request.body), request.args["key"]
    is_new = await handle_of(request).send(request.names[1], value, key=key)
    sent: Document = {"id": request.names[0], "sent": request.names[1]}
    return sent if key is None else {**sent, "existed": not is_new}


@routes.add(
    "POST /v1/runs/{run}/cancel",
    "Cancels a run. A further cancel stops its rollback only if an undo has failed or hangs.",
    query=(
        REASON,
        Field("force", BoolInput(), "Ends the run at once, with its rollback unfinished.", False),
    ),
    answer=_CHANGED,
)
async def cancel_run(request: Request) -> Document:
    changed = await handle_of(request).cancel(request.args["reason"], force=request.args["force"])
    return {"id": request.names[0], "changed": changed}


@routes.add("POST /v1/runs/{run}/rollback", "Continues an unfinished rollback.", answer=_CHANGED)
async def roll_back_run(request: Request) -> Document:
    return {"id": request.names[0], "changed": await handle_of(request).roll_back()}


@routes.add(
    "POST /v1/runs/{run}/retry",
    "Retries a finished run, keeping the results of successful steps.",
    query=(
        Field(
            "from_step", IntInput(0, LARGE_STEPS_MAX), "Re-executes this step and all later ones."
        ),
    ),
    answer=_CHANGED,
)
async def retry_run(request: Request) -> Document:
    return {
        "id": request.names[0],
        "changed": await handle_of(request).retry(request.args["from_step"]),
    }


@routes.add(
    "POST /v1/runs/{run}/pause", "Pauses a run, so that no worker picks it up.", answer=_CHANGED
)
async def pause_run(request: Request) -> Document:
    return {"id": request.names[0], "changed": await handle_of(request).pause()}


@routes.add("POST /v1/runs/{run}/resume", "Resumes a paused run.", answer=_CHANGED)
async def resume_run(request: Request) -> Document:
    return {"id": request.names[0], "changed": await handle_of(request).resume()}


@routes.add(
    "GET /v1/actions",
    "Lists actions.",
    query=(PREFIX._replace(kind=NameInput(NAME_BYTES_MAX, least=0)), *PAGE),
    answer=page("actions", _ACTION),
)
async def list_actions(request: Request) -> Document:
    args = request.args
    options = ActionListOptions(None, args["limit"], args["prefix"], args["cursor"])
    found = await request.client.action.list(options)
    rows = [
        {
            "action": each.name,
            "timeout_ms": each.timeout_ms,
            "max_retries": each.max_retries,
            "owner": each.description,
        }
        for each in found.actions
    ]
    return {"actions": rows, "cursor": cursor_of(found.cursor)}


@routes.add(
    "POST /v1/actions/{action}/invoke",
    "Starts a run of an action. Use /v1/runs/{run} to check its status.",
    query=_START,
    body=RawBody("The action's input, with any content type."),
    answer=record(id=TEXT),
)
async def invoke_action(request: Request) -> Document:
    args = request.args
    how = ActionInvokeOptions(None, args["labels"], args["priority"], args["delay"], args["key"])
    return {"id": (await request.client.action.invoke(request.names[0], request.body, how)).run_id}


@routes.add(
    "GET /v1/workers",
    "Lists workers, as of their latest heartbeats.",
    query=PAGE,
    answer=page("workers", _WORKER),
)
async def list_workers(request: Request) -> Document:
    options = WorkerListOptions(None, request.args["limit"], request.args["cursor"])
    found = await request.client.worker.list(options)
    rows = [
        {
            "worker": each.worker_id,
            "state": each.status.name.lower(),
            "load": each.current_load,
            "concurrency": each.max_concurrency,
            "functions": each.task_types,
            "labels": list(map(text_of, offered_labels((each.metadata or "").encode()))),
            "machine": each.machine_id,
            "registered_ms": each.registered_at_ms,
            "heartbeat_ms": each.last_heartbeat_ms,
        }
        for each in found.workers
    ]
    return {"workers": rows, "cursor": cursor_of(found.cursor)}
