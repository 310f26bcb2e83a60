"""Routes of workflows and their runs. None reads a definition: the engine does that."""

import asyncio
import zlib

from flo._validation.names import encode_text
from flo.functions._store import system_keys as _system
from flo.functions._store.arguments import id_of
from flo.web import _json
from flo.web._answers import (
    JSON,
    JSON_HEADERS,
    NO_STORE,
    BufferedHttpResponse,
    Document,
    ProblemError,
    cursor_of,
    not_found,
    shown,
    value_fields,
)
from flo.web._inputs import REQUIRED, ChoiceInput, Field, IntInput, NameInput
from flo.web._route import PAGE, RawBody, Request, Routes
from flo.web._schemas import FLAG, INTEGER, TEXT, nullable, page, record, told, value, words
from flo.wire.limits import U32_MAX
from flo.wire.messages.run import FunctionList, RunGet
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.workflow import STATUSES
from flo.wire.messages.workflow_terms import (
    WORKFLOW_NAME_BYTES_MAX,
    WorkflowVersion,
    function_name,
    program_key,
    source_key,
    version_key,
)
from flo.wire.run_terms import HISTORY_BYTES_MAX, NAME_BYTES_MAX
from flo.wire.runs.workflow import KEY_BYTES_MAX
from flo.wire.runs.workflow_runs import newest_version, stored_version
from flo.workflow_types import (
    WorkflowHistoryOptions,
    WorkflowListDefinitionsOptions,
    WorkflowListRunsOptions,
    WorkflowStartOptions,
)

_YAML = "application/yaml"
_PROGRAM_BYTES_MAX = 64 << 20
_NAME = NameInput(WORKFLOW_NAME_BYTES_MAX)
_VERSION = Field("version", _NAME, "The workflow version. Default: the most recently deployed.")
_REVISION = Field(
    "revision",
    IntInput(1, U32_MAX),
    "Selects the nth deployed definition. Cannot be combined with `version`.",
)
_STATUS = words(*STATUSES)
_WORKFLOW = record(workflow=TEXT, version=TEXT, deployed_ms=INTEGER, disabled=FLAG)
_SWITCHED = record(workflow=TEXT, disabled=FLAG)
_RUN = record(
    {**value("input"), **value("output"), "output": nullable(TEXT)},
    run=told(TEXT, "The run's name, or its id if it has no name."),
    id=told(TEXT, "The run's id, for use with the /v1/runs routes."),
    workflow=TEXT,
    version=TEXT,
    revision=told(INTEGER, "The revision of the workflow definition that the run uses."),
    status=_STATUS,
    step=told(TEXT, "The current step, or the last one."),
    signal=told(nullable(TEXT), "The signal that the run is waiting for."),
    error=nullable(TEXT),
    attributes={"type": "object"},
    created_ms=INTEGER,
    ended_ms=nullable(INTEGER),
)

routes = Routes(
    "Workflows",
    Field("workflow", _NAME, "The workflow.", REQUIRED),
    Field("run", _NAME, "The id or name of the run.", REQUIRED),
    Field("signal", NameInput(NAME_BYTES_MAX), "The type of the signal.", REQUIRED),
)


@routes.add(
    "GET /v1/workflows", "Lists workflows.", query=PAGE, answer=page("workflows", _WORKFLOW)
)
async def list_workflows(request: Request) -> Document:
    options = WorkflowListDefinitionsOptions(None, request.args["limit"], request.args["cursor"])
    found = await request.client.workflow.definitions(options)
    rows = [
        {
            "workflow": each.name,
            "version": each.version,
            "deployed_ms": each.created_at,
            "disabled": each.disabled,
        }
        for each in found.definitions
    ]
    return {"workflows": rows, "cursor": cursor_of(found.cursor)}


@routes.add(
    "PUT /v1/workflows/{workflow}",
    "Deploys the request body as a workflow's latest definition.",
    body=RawBody("The definition in YAML or JSON, with any content type.", (_YAML,)),
    answer=record(workflow=TEXT),
)
async def put_workflow(request: Request) -> Document:
    await request.client.workflow.create(request.names[0], request.body)
    return {"workflow": request.names[0]}


@routes.add(
    "GET /v1/workflows/{workflow}",
    "Returns the source text of a workflow definition.",
    query=(_VERSION, _REVISION),
    answer=RawBody("The definition.", (_YAML,)),
)
async def get_workflow(request: Request) -> BufferedHttpResponse:
    name, serial = await _revision(request)
    source = await _stored(request, name, source_key(name, serial))
    return BufferedHttpResponse(200, [(b"content-type", _YAML.encode()), NO_STORE], source)


@routes.add(
    "GET /v1/workflows/{workflow}/program",
    "Returns the parsed form of a workflow definition.",
    query=(_VERSION, _REVISION),
    answer=RawBody(
        "The parsed definition. Its structure is versioned by the `format` field.", (JSON,)
    ),
)
async def get_program(request: Request) -> BufferedHttpResponse:
    name, serial = await _revision(request)
    packed = await _stored(request, name, program_key(name, serial))
    # It is stored in the form that HTTP calls deflate.
    accepted = request.headers.get(b"accept-encoding", b"").lower().split(b",")
    if b"deflate" in map(bytes.strip, accepted):
        return BufferedHttpResponse(200, [*JSON_HEADERS, (b"content-encoding", b"deflate")], packed)
    text = await asyncio.to_thread(zlib.decompressobj().decompress, packed, _PROGRAM_BYTES_MAX)
    return BufferedHttpResponse(200, JSON_HEADERS, text)


async def _revision(request: Request) -> tuple[bytes, int]:
    """The workflow, and the serial of the text that is asked for."""
    gateway, args = request.client.runs._gateway, request.args
    name = encode_text(request.names[0], "workflow name")
    function = function_name(name)
    if args["revision"] and args["version"]:
        raise ProblemError(400, "malformed", "pass version or revision, not both")
    if args["revision"]:
        return name, args["revision"]
    if args["version"] not in (None, "latest"):
        key = version_key(name, encode_text(args["version"], "version"))
        found = stored_version(await _stored(request, name, key))
    else:
        found = await _newest(request, function, gateway.home(function))
    if found is None:
        raise not_found("workflow", request.names[0])
    return name, found.serial


async def _newest(request: Request, function: bytes, slot: int) -> WorkflowVersion | None:
    gateway = request.client.runs._gateway
    listed = await gateway.ask(FunctionList(gateway.namespace, slot, function, limit=1), slot)
    found = [each for each in listed.functions if each.name == function and not each.deleted]
    return newest_version(found[0].about) if found else None


async def _stored(request: Request, name: bytes, key: bytes) -> bytes:
    gateway = request.client.runs._gateway
    row = await _system.get(gateway, gateway.home(function_name(name)), key)
    if row is None:
        detail = f"there is no workflow {shown(name)} with this version or revision"
        raise ProblemError(404, "not_found", detail)
    return row.value


@routes.add(
    "POST /v1/workflows/{workflow}/disable",
    "Disables a workflow: rejects new runs and pauses its schedule and trigger.",
    answer=_SWITCHED,
)
async def disable_workflow(request: Request) -> Document:
    await request.client.workflow.disable(request.names[0])
    return {"workflow": request.names[0], "disabled": True}


@routes.add(
    "POST /v1/workflows/{workflow}/enable", "Enables a disabled workflow.", answer=_SWITCHED
)
async def enable_workflow(request: Request) -> Document:
    await request.client.workflow.enable(request.names[0])
    return {"workflow": request.names[0], "disabled": False}


@routes.add(
    "POST /v1/workflows/{workflow}/runs",
    "Starts a run with the body as its input.",
    query=(
        Field(
            "key",
            NameInput(KEY_BYTES_MAX),
            "An idempotency key: starting again with the same key returns the existing run.",
        ),
        Field("name", _NAME, "A name for the run, usable instead of its id."),
        _VERSION,
    ),
    body=RawBody("The run's input. Default: {}.", (JSON,)),
    answer=record(run=told(TEXT, "The run's name, or its id if it has no name.")),
)
async def start_workflow(request: Request) -> Document:
    args, data = request.args, _json.checked_if_given(request.body)
    options = WorkflowStartOptions(None, args["key"], args["name"], args["version"])
    return {"run": await request.client.workflow.start(request.names[0], data, options)}


@routes.add(
    "GET /v1/workflow-runs",
    "Lists runs of workflows, newest first.",
    query=(
        Field("workflow", _NAME, "Lists only runs of this workflow."),
        Field("status", ChoiceInput(*STATUSES), "Lists only runs with this status."),
        Field(
            "search",
            NameInput(KEY_BYTES_MAX),
            "Text to search for in a run's id, workflow, step, input or attributes.",
        ),
        *PAGE,
    ),
    answer=page("runs", record(run=TEXT, workflow=TEXT, status=_STATUS, created_ms=INTEGER)),
)
async def list_workflow_runs(request: Request) -> Document:
    args = request.args
    options = WorkflowListRunsOptions(
        None, args["workflow"], args["status"], args["cursor"], args["limit"], args["search"]
    )
    found = await request.client.workflow.runs(options)
    rows = [
        {
            "run": it.run_id,
            "workflow": it.workflow,
            "status": it.status,
            "created_ms": it.created_at,
        }
        for it in found.runs
    ]
    return {"runs": rows, "cursor": cursor_of(found.cursor)}


@routes.add("GET /v1/workflow-runs/{run}", "Returns a run of a workflow.", answer=_RUN)
async def get_workflow_run(request: Request) -> Document:
    workflows, gateway = request.client.workflow, request.client.runs._gateway
    run_id = await workflows.id_of(request.names[0])
    run, encoded_id = await workflows.status(run_id), id_of(run_id)
    details = await gateway.ask(RunGet(gateway.namespace, encoded_id), slot_of_id(encoded_id))
    return {
        "run": run["run_id"],
        "id": run_id,
        "workflow": run["workflow"],
        "version": run["version"],
        "revision": details.summary.version,
        "status": run["status"],
        "step": run["current_step"],
        "signal": run.get("wait_signal"),
        **value_fields(run["input"], "input"),
        **(value_fields(run["output"], "output") if "output" in run else {"output": None}),
        "error": run.get("error"),
        "attributes": run.get("search_attributes", {}),
        "created_ms": run["created_at"],
        "ended_ms": run.get("completed_at"),
    }


@routes.add(
    "GET /v1/workflow-runs/{run}/history",
    "Returns a workflow run's event history, oldest first.",
    query=PAGE,
    answer=page("events", record(type=TEXT, detail=TEXT, at_ms=INTEGER)),
)
async def get_workflow_history(request: Request) -> Document:
    options = WorkflowHistoryOptions(None, request.args["limit"], request.args["cursor"])
    found = await request.client.workflow.events(request.names[0], options)
    rows = [{"type": it.type, "detail": it.detail, "at_ms": it.timestamp} for it in found.events]
    return {"events": rows, "cursor": cursor_of(found.cursor)}


@routes.add(
    "POST /v1/workflow-runs/{run}/signals/{signal}",
    "Sends the body to a run as a signal.",
    body=RawBody("The signal's payload (optional).", (JSON,)),
    answer=record(run=TEXT, sent=TEXT),
)
async def signal_workflow(request: Request) -> Document:
    run, signal = request.names
    await request.client.workflow.signal(run, signal, _json.checked_if_given(request.body))
    return {"run": run, "sent": signal}


@routes.add(
    "POST /v1/workflow-runs/{run}/cancel",
    "Cancels a workflow run. Has no effect on a finished run.",
    query=(
        Field(
            "reason",
            NameInput(HISTORY_BYTES_MAX, least=0),
            "A reason to record in the run's history.",
            "",
        ),
    ),
    answer=record(run=TEXT),
)
async def cancel_workflow(request: Request) -> Document:
    await request.client.workflow.cancel(request.names[0], request.args["reason"])
    return {"run": request.names[0]}
