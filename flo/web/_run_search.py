"""Routes that list, retry, cancel and unblock the runs that match a filter."""

from struct import Struct

from flo._validation.names import encode_text
from flo.functions._history.conversions import listed_fields, status_of
from flo.functions._history.edits import head_of
from flo.functions._search.bulk import (
    PAGE_RUNS,
    BulkAcceptArguments,
    BulkCancel,
    BulkCursor,
    BulkOperation,
    BulkRetry,
    bulk_fields,
)
from flo.functions._search.filters import (
    FILTER_STATES,
    TIME_MS_MAX,
    TIME_MS_MIN,
    RunFilter,
    filter_of,
)
from flo.functions._search.listing import FunctionRunSource
from flo.functions._store.gateway import name_of_target
from flo.web._answers import Document, cursor_of, malformed
from flo.web._inputs import REQUIRED, BoolInput, ChoiceInput, Field, IntInput, ListInput, NameInput
from flo.web._route import CURSOR, PAGE, Request, Routes
from flo.web._run_history import EDIT_REASON
from flo.web._run_pages import page_of_runs
from flo.web._runs import LISTED_RUN, REASON, TAGS, LabelsInput
from flo.web._schemas import INTEGER, TEXT, array, nullable, page, record, told
from flo.wire.run_terms import NAME_BYTES_MAX

_CURSOR = Struct(">QHQ")
"""When the pass began, a partition, and the node's cursor there. The function's name follows."""

_STATES = ListInput(ChoiceInput(*FILTER_STATES), len(FILTER_STATES))
_TIME = IntInput(TIME_MS_MIN, TIME_MS_MAX)
_FILTER = (
    Field("function", NameInput(NAME_BYTES_MAX), "Selects runs of this function or action."),
    Field("states", _STATES, "Selects runs in these states.", ()),
    Field("state", _STATES, "An alias of `states`.", ()),
    Field("key", NameInput(), "Selects runs started with this idempotency key."),
    Field("tags", TAGS, "Selects runs that have all of these tags.", ()),
    Field("labels", LabelsInput(), "Selects runs that have all the labels in this JSON object."),
    Field("since", _TIME, "Selects runs created at or after this time, in Unix milliseconds."),
    Field("until", _TIME, "Selects runs created before this time, in Unix milliseconds."),
)
_PASS = (
    Field("dry_run", BoolInput(), "Counts the matching runs without changing them.", False),
    Field(
        "limit",
        IntInput(1, PAGE_RUNS),
        "The maximum number of runs to process in this request.",
        PAGE_RUNS,
    ),
    CURSOR,
)
_BULK = (*_FILTER, *_PASS)
_DONE = record(
    matched=told(INTEGER, "The number of runs in this page that match the filter."),
    changed=told(INTEGER, "The number of runs changed; 0 in a dry run."),
    skipped=told(INTEGER, "The number of matching runs that were skipped."),
    cursor=told(
        nullable(TEXT), "Repeat the request with this cursor to continue; null after the last page."
    ),
)

routes = Routes("Runs", Field("function", NameInput(NAME_BYTES_MAX), "The function.", REQUIRED))


def _filter(request: Request) -> RunFilter:
    args = request.args
    return filter_of(
        request.client.runs._gateway.namespace,
        args["function"],
        states=(*args["states"], *args["state"]),
        key=args["key"],
        labels=args["labels"],
        tags=args["tags"],
        since=args["since"],
        until=args["until"],
    )


@routes.add(
    "GET /v1/runs",
    "Lists runs, newest first.",
    query=(*_FILTER, *PAGE),
    answer=page("runs", record(None, **LISTED_RUN)),
)
async def list_runs(request: Request) -> Document:
    args, gateway = request.args, request.client.runs._gateway
    runs, cursor = await page_of_runs(
        gateway, _filter(request), args["limit"], args["cursor"] or b""
    )
    return {"runs": [listed_fields(status_of(each)) for each in runs], "cursor": cursor_of(cursor)}


@routes.add(
    "POST /v1/runs/retry",
    "Retries a page of the runs that match a filter; by default failed and timed-out ones.",
    query=_BULK,
    answer=record(
        {"rolled_back": told(array(TEXT), "The rolled-back runs that start again, if any.")},
        **_DONE["properties"],
    ),
)
async def retry_runs(request: Request) -> Document:
    gateway, args = request.client.runs._gateway, request.args
    bulk = BulkRetry(gateway, _filter(request), dry_run=args["dry_run"], outage_s=0)
    began_ms, position = _read_cursor(request)
    if args["cursor"]:
        bulk.ended_by_ms = began_ms
    return await _page(bulk, began_ms, position, args["limit"])


@routes.add(
    "POST /v1/runs/cancel",
    "Cancels a page of the unfinished runs that match a filter.",
    query=(*_BULK, REASON),
    answer=_DONE,
)
async def cancel_runs(request: Request) -> Document:
    gateway, args = request.client.runs._gateway, request.args
    bulk = BulkCancel(gateway, _filter(request), dry_run=args["dry_run"], outage_s=0)
    bulk.reason = encode_text(args["reason"], "reason")
    return await _page(bulk, *_read_cursor(request), args["limit"])


@routes.add(
    "POST /v1/functions/{function}/accept-arguments",
    "Accepts changed arguments in a page of the function's blocked runs.",
    query=(*_PASS, EDIT_REASON),
    answer=_DONE,
)
async def accept_function_arguments(request: Request) -> Document:
    gateway, args = request.client.runs._gateway, request.args
    wanted = RunFilter(name_of_target(request.names[0]))
    bulk = BulkAcceptArguments(gateway, wanted, dry_run=args["dry_run"], outage_s=0)
    by = request.visitor and request.visitor.rights()[0]
    bulk.head = head_of("patched", args["reason"], by or "")
    return await _page(bulk, *_read_cursor(request), args["limit"])


async def _page(bulk: BulkOperation, began_ms: int, position: BulkCursor, limit: int) -> Document:
    cursor = None
    if (following := await bulk.page(position, limit)) is not None:
        function, partition = following.source
        cursor = _CURSOR.pack(began_ms, partition, following.cursor) + function
    return {**bulk_fields(bulk.result), "cursor": cursor_of(cursor)}


def _read_cursor(request: Request) -> tuple[int, BulkCursor]:
    cursor = request.args["cursor"]
    if not cursor:
        return request.client.runs._gateway.now_ms(), BulkCursor()
    if not _CURSOR.size < len(cursor) <= _CURSOR.size + NAME_BYTES_MAX:
        raise malformed("invalid cursor for this request: pass the previous page's cursor")
    began_ms, partition, at = _CURSOR.unpack_from(cursor)
    return began_ms, BulkCursor(FunctionRunSource(cursor[_CURSOR.size :], partition), at)
