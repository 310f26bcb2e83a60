"""The operations on workflows, the same in both revisions. The key is a workflow or a run.

create            value   the definition; answer: the name
get_definition    value   version; answer: the definition
start             value   version:b16 ?idempotency_key:b16 ?run:b16 input; answer: the run
signal            value   signal:b16 data
cancel            value   reason
status            answer  run:b16 workflow:b16 version:b16 status:u8 step:b16 input:b32
                          created_ms:i64 ?started_ms:i64 ?ended_ms:i64 ?signal:b16 ?output:b32,
                          then for our client: error:b32 attributes:b32
history           value   limit:u32 cursor
                  answer  count:u32 (kind:b16 detail:b16 at_ms:i64)* end
list_runs         value   limit:u32 status:b16 cursor:b16 search:b16
                  answer  count:u32 (run:b16 workflow:b16 status:b16 created_ms:i64)* end
list_definitions  value   limit:u32 cursor
                  answer  count:u32 (workflow:b16 version:b16 created_ms:i64)* end,
                          then for our client: (disabled:u8)*

end   more:u8 cursor:b16

The value of a listing may stop after any field.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.errors import refused
from flo.wire.fields import Reader, b16, b32, flag, i64, optional_b16, optional_i64, u8, u32
from flo.wire.limits import check_length, check_name, cut_text
from flo.wire.messages.workflow import (
    STATUSES,
    DefinitionEntry,
    DefinitionPage,
    HistoryEntry,
    HistoryPage,
    RunEntries,
    RunEntry,
    WorkflowCancel,
    WorkflowCreate,
    WorkflowDisable,
    WorkflowEnable,
    WorkflowGetDefinition,
    WorkflowHistory,
    WorkflowListDefinitions,
    WorkflowListRuns,
    WorkflowRun,
    WorkflowSignal,
    WorkflowStart,
    WorkflowStatusRequest,
    WorkflowTextResponse,
)
from flo.wire.messages.workflow_terms import SOURCE_BYTES_MAX, WORKFLOW_NAME_BYTES_MAX
from flo.wire.run_terms import DATA_BYTES_MAX, HISTORY_BYTES_MAX, HISTORY_MAX, ITEMS_MAX
from flo.wire.runs.worker import done_codec
from flo.wire.status import Reason

if TYPE_CHECKING:
    from flo.wire.messages.core import Done

KEY_BYTES_MAX: Final = 1024
"""For an idempotency key, and a text to search for."""
_LIMIT_DEFAULT: Final = 100


def _name(field: str, name: bytes) -> bytes:
    check_length(field, name, WORKFLOW_NAME_BYTES_MAX)
    return check_name(field, name)


def _workflow(payload: DecodedRequestPayload) -> bytes:
    return _name("workflow name", payload.key)


def _run(payload: DecodedRequestPayload) -> bytes:
    return _name("run id", payload.key)


def _version(version: bytes) -> bytes:
    return _name("version", version) if version else b""


def _bounded(field: str, value: bytes, bytes_max: int) -> bytes:
    check_length(field, value, bytes_max)
    return value


def _encode_text(answer: WorkflowTextResponse) -> bytes:
    return answer.text


def _decode_text(data: bytes, _request: object) -> WorkflowTextResponse:
    return WorkflowTextResponse(data)


def _decode_create(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkflowCreate:
    source = _bounded("definition", payload.value, SOURCE_BYTES_MAX)
    return WorkflowCreate(payload.namespace, _workflow(payload), source)


def _encode_create(request: WorkflowCreate) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.workflow, request.source)


def _no_version(payload: DecodedRequestPayload) -> bytes:
    if payload.value.strip(b"\x00"):
        message = "a workflow is disabled and enabled with all its versions: omit the version"
        raise refused(Reason.MALFORMED, message)
    return _workflow(payload)


def _decode_disable(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkflowDisable:
    return WorkflowDisable(payload.namespace, _no_version(payload))


def _decode_enable(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkflowEnable:
    return WorkflowEnable(payload.namespace, _no_version(payload))


def _encode_switch(request: WorkflowDisable | WorkflowEnable) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.workflow, b"")


def _decode_get(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkflowGetDefinition:
    return WorkflowGetDefinition(payload.namespace, _workflow(payload), _version(payload.value))


def _encode_get(request: WorkflowGetDefinition) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.workflow, request.version)


def _decode_start(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkflowStart:
    reader = Reader(payload.value)
    version, key, run = _version(reader.b16()), reader.optional_b16(), reader.optional_b16()
    return WorkflowStart(
        payload.namespace,
        _workflow(payload),
        _bounded("input", reader.rest(), DATA_BYTES_MAX),
        version,
        _bounded("idempotency key", key, KEY_BYTES_MAX) if key else None,
        _name("run id", run) if run else None,
    )


def _encode_start(request: WorkflowStart) -> DecodedRequestPayload:
    head = b16(request.version) + optional_b16(request.idempotency_key) + optional_b16(request.run)
    return DecodedRequestPayload(request.namespace, request.workflow, head + request.input)


def _decode_signal(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkflowSignal:
    reader = Reader(payload.value)
    signal = check_name("signal type", reader.b16())
    data = _bounded("payload", reader.rest(), DATA_BYTES_MAX)
    return WorkflowSignal(payload.namespace, _run(payload), signal, data)


def _encode_signal(request: WorkflowSignal) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.run, b16(request.signal) + request.data)


def _decode_cancel(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkflowCancel:
    reason = payload.value
    if len(reason) > HISTORY_BYTES_MAX:
        reason = cut_text(reason, HISTORY_BYTES_MAX)
    return WorkflowCancel(payload.namespace, _run(payload), reason)


def _encode_cancel(request: WorkflowCancel) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.run, request.reason)


def _decode_status(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkflowStatusRequest:
    Reader(payload.value).finish()
    return WorkflowStatusRequest(payload.namespace, _run(payload))


def _encode_status(request: WorkflowStatusRequest) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.run, b"")


def _encode_run(run: WorkflowRun) -> bytes:
    what = b16(run.run) + b16(run.workflow) + b16(run.version) + u8(run.status) + b16(run.step)
    times = i64(run.created_ms) + optional_i64(run.started_ms) + optional_i64(run.ended_ms)
    output = b"\x00" if run.output is None else b"\x01" + b32(run.output)
    return b"".join((what, b32(run.input), times, optional_b16(run.signal), output))


def _encode_run_extended(run: WorkflowRun) -> bytes:
    return _encode_run(run) + b32(run.error) + b32(run.attributes)


def _decode_run(data: bytes, _request: WorkflowStatusRequest) -> WorkflowRun:
    reader = Reader(data)
    run = WorkflowRun(
        reader.b16(),
        reader.b16(),
        reader.b16(),
        reader.u8(),
        reader.b16(),
        reader.b32(),
        reader.i64(),
        reader.optional_i64(),
        reader.optional_i64(),
        reader.optional_b16(),
        reader.b32() if reader.flag() else None,
    )
    if reader.left:
        run = run._replace(error=reader.b32(), attributes=reader.b32())
    reader.finish()
    return run


def _limit(reader: Reader, most: int = ITEMS_MAX) -> int:
    return min((reader.u32() if reader.left else 0) or _LIMIT_DEFAULT, most)


def _page(rows: list[bytes], cursor: bytes | None) -> bytes:
    return u32(len(rows)) + b"".join(rows) + flag(cursor is not None) + b16(cursor or b"")


def _read_cursor(reader: Reader) -> bytes | None:
    more, cursor = reader.flag(), reader.b16()
    return cursor if more else None


def _decode_history(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkflowHistory:
    reader = Reader(payload.value)
    limit = _limit(reader, HISTORY_MAX)
    cursor = _bounded("cursor", reader.rest(), WORKFLOW_NAME_BYTES_MAX)
    return WorkflowHistory(payload.namespace, _run(payload), limit, cursor)


def _encode_history(request: WorkflowHistory) -> DecodedRequestPayload:
    return DecodedRequestPayload(
        request.namespace, request.run, u32(request.limit) + request.cursor
    )


def _encode_events(page: HistoryPage) -> bytes:
    rows = [b16(each.kind) + b16(each.detail) + i64(each.at_ms) for each in page.events]
    return _page(rows, page.cursor)


def _decode_events(data: bytes, _request: WorkflowHistory) -> HistoryPage:
    reader = Reader(data)
    events = [HistoryEntry(reader.b16(), reader.b16(), reader.i64()) for _ in range(reader.u32())]
    page = HistoryPage(tuple(events), _read_cursor(reader))
    reader.finish()
    return page


def _decode_list_runs(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkflowListRuns:
    reader = Reader(payload.value)
    limit = _limit(reader)
    status, cursor, search = [reader.b16() if reader.left else b"" for _ in range(3)]
    reader.finish()
    shown = status[:40].decode(errors="replace")
    if status and shown not in STATUSES:
        raise refused(
            Reason.OUT_OF_RANGE, f"status {shown!r}: expected one of {', '.join(STATUSES)}"
        )
    check_length("search", search, KEY_BYTES_MAX)
    workflow = _workflow(payload) if payload.key else b""
    return WorkflowListRuns(payload.namespace, workflow, limit, status, cursor, search)


def _encode_list_runs(request: WorkflowListRuns) -> DecodedRequestPayload:
    value = u32(request.limit) + b16(request.status) + b16(request.cursor) + b16(request.search)
    return DecodedRequestPayload(request.namespace, request.workflow, value)


def _encode_runs(page: RunEntries) -> bytes:
    rows = [
        b16(each.run) + b16(each.workflow) + b16(each.status) + i64(each.created_ms)
        for each in page.runs
    ]
    return _page(rows, page.cursor)


def _decode_runs(data: bytes, _request: object) -> RunEntries:
    reader = Reader(data)
    runs = [
        RunEntry(reader.b16(), reader.b16(), reader.b16(), reader.i64())
        for _ in range(reader.u32())
    ]
    page = RunEntries(tuple(runs), _read_cursor(reader))
    reader.finish()
    return page


def _decode_list_definitions(
    payload: DecodedRequestPayload, _value_bytes_max: int
) -> WorkflowListDefinitions:
    reader = Reader(payload.value)
    limit = _limit(reader)
    cursor = _bounded("cursor", reader.rest(), WORKFLOW_NAME_BYTES_MAX)
    return WorkflowListDefinitions(payload.namespace, limit, cursor)


def _encode_list_definitions(request: WorkflowListDefinitions) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, b"", u32(request.limit) + request.cursor)


def _encode_definitions(page: DefinitionPage) -> bytes:
    rows = [
        b16(each.workflow) + b16(each.version) + i64(each.created_ms) for each in page.definitions
    ]
    return _page(rows, page.cursor)


def _encode_definitions_extended(page: DefinitionPage) -> bytes:
    return _encode_definitions(page) + b"".join([flag(each.disabled) for each in page.definitions])


def _decode_definitions(data: bytes, _request: WorkflowListDefinitions) -> DefinitionPage:
    reader = Reader(data)
    found = [DefinitionEntry(reader.b16(), reader.b16(), reader.i64()) for _ in range(reader.u32())]
    cursor = _read_cursor(reader)
    if reader.left:
        found = [each._replace(disabled=reader.flag()) for each in found]
    reader.finish()
    return DefinitionPage(tuple(found), cursor)


CREATE: Codec[WorkflowCreate, WorkflowTextResponse] = Codec(
    _decode_create, _encode_create, _encode_text, _decode_text
)
GET_DEFINITION: Codec[WorkflowGetDefinition, WorkflowTextResponse] = Codec(
    _decode_get, _encode_get, _encode_text, _decode_text
)
START: Codec[WorkflowStart, WorkflowTextResponse] = Codec(
    _decode_start, _encode_start, _encode_text, _decode_text
)
DISABLE: Codec[WorkflowDisable, Done] = done_codec(_decode_disable, _encode_switch)
ENABLE: Codec[WorkflowEnable, Done] = done_codec(_decode_enable, _encode_switch)
SIGNAL: Codec[WorkflowSignal, Done] = done_codec(_decode_signal, _encode_signal)
CANCEL: Codec[WorkflowCancel, Done] = done_codec(_decode_cancel, _encode_cancel)
STATUS: Codec[WorkflowStatusRequest, WorkflowRun] = Codec(
    _decode_status, _encode_status, _encode_run, _decode_run, encode_extended=_encode_run_extended
)
HISTORY: Codec[WorkflowHistory, HistoryPage] = Codec(
    _decode_history, _encode_history, _encode_events, _decode_events
)
LIST_RUNS: Codec[WorkflowListRuns, RunEntries] = Codec(
    _decode_list_runs, _encode_list_runs, _encode_runs, _decode_runs
)
LIST_DEFINITIONS: Codec[WorkflowListDefinitions, DefinitionPage] = Codec(
    _decode_list_definitions,
    _encode_list_definitions,
    _encode_definitions,
    _decode_definitions,
    encode_extended=_encode_definitions_extended,
)
