"""What callers of actions send. The key is the action, a run's id (status), or a prefix (list).

register   v1      type:u8 timeout_ms:u32 attempts:u32 ?description:b16, five absent fields
           v2      type:u8 timeout_ms:u32 attempts:u32 owner:b16
invoke     v1      priority:u8 delay_ms:i64 0:u8 ?idempotency_key:b16 ?labels:b16 input
           v2      ?labels:b16 input
           answer  run:b16 0:u8
status     answer  v1: run:b16 times ?output:b32 ?error:b32 retries:u32
                   v2: times attempt:u32 ?output:b16 ?error:b16 ?worker:b16
list       value   limit:u32 cursor
           answer  count:u32 (name:b16 detail:b32)* more:u8 cursor:b16
list_runs  value   limit:u32
           answer  count:u32 (run:b16 action:b16 times)*

times   status:u8 created_ms:i64 ?started_ms:i64 ?ended_ms:i64
detail  type:u8 version:u32 enabled:u8, then ours: timeout_ms:u64 attempts:u32 description
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.errors import LocalProtocolError, refused
from flo.wire.fields import Reader, b16, b32, flag, i64, optional_b16, optional_i64, u8, u32, u64
from flo.wire.limits import DESCRIPTION_BYTES_MAX, U16_MAX, check_delay_ms, check_length, check_name
from flo.wire.messages.action import (
    ActionDelete,
    ActionEntry,
    ActionInvoke,
    ActionInvoked,
    ActionList,
    ActionListRuns,
    ActionPage,
    ActionRegister,
    ActionRun,
    ActionRuns,
    ActionStatusRequest,
)
from flo.wire.run_terms import DATA_BYTES_MAX, DEFAULT_PRIORITY, ITEMS_MAX, NAME_BYTES_MAX
from flo.wire.runs.worker import done_codec
from flo.wire.status import Reason

if TYPE_CHECKING:
    from flo.wire.messages.core import Done

_LIMIT_DEFAULT: Final = 100


def _action(payload: DecodedRequestPayload) -> bytes:
    return check_name("action name", payload.key)


def _decode_register(payload: DecodedRequestPayload, revision: int) -> ActionRegister:
    reader = Reader(payload.value)
    kind, timeout_ms, attempts = reader.u8(), reader.u32(), reader.u32()
    description = (reader.optional_b16() or b"") if revision == 1 else reader.b16()
    if kind or reader.rest().strip(b"\x00"):
        message = (
            "WebAssembly and triggers of actions are not supported: register the action with "
            "type 0 (user), without them"
        )
        raise refused(Reason.OUT_OF_RANGE, message)
    check_length("description or owner", description, DESCRIPTION_BYTES_MAX)
    return ActionRegister(payload.namespace, _action(payload), timeout_ms, attempts, description)


def _decode_register_v1(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionRegister:
    return _decode_register(payload, 1)


def _decode_register_v2(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionRegister:
    return _decode_register(payload, 2)


def _encode_register(request: ActionRegister, tail: bytes) -> DecodedRequestPayload:
    value = b"\x00" + u32(request.timeout_ms) + u32(request.attempts) + tail
    return DecodedRequestPayload(request.namespace, request.action, value)


def _encode_register_v1(request: ActionRegister) -> DecodedRequestPayload:
    return _encode_register(request, optional_b16(request.description or None) + bytes(5))


def _encode_register_v2(request: ActionRegister) -> DecodedRequestPayload:
    return _encode_register(request, b16(request.description))


def _input(reader: Reader) -> bytes:
    data = reader.rest()
    check_length("input", data, DATA_BYTES_MAX)
    return data


def _decode_invoke_v1(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionInvoke:
    reader = Reader(payload.value)
    priority, delay_ms = reader.u8(), check_delay_ms(reader.i64())
    if reader.flag():
        raise refused(
            Reason.MALFORMED, "an action invocation cannot specify a caller: leave that field empty"
        )
    key = reader.optional_b16() or None
    is_plain = not reader.left or payload.value[-reader.left] > 1
    labels = None if is_plain else reader.optional_b16()
    action, data = _action(payload), _input(reader)
    return ActionInvoke(payload.namespace, action, data, labels, priority, delay_ms, key, is_plain)


def _encode_invoke_v1(request: ActionInvoke) -> DecodedRequestPayload:
    head = u8(request.priority) + i64(request.delay_ms) + b"\x00"
    head += optional_b16(request.idempotency_key)
    if not request.is_plain:
        head += optional_b16(request.labels)
    return DecodedRequestPayload(request.namespace, request.action, head + request.input)


def _decode_invoke_v2(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionInvoke:
    reader = Reader(payload.value)
    labels = reader.optional_b16()
    return ActionInvoke(payload.namespace, _action(payload), _input(reader), labels)


def _encode_invoke_v2(request: ActionInvoke) -> DecodedRequestPayload:
    if request.priority != DEFAULT_PRIORITY or request.delay_ms or request.idempotency_key:
        raise LocalProtocolError(
            "protocol v2 has no priority, delay or idempotency key for action invocations: use v1"
        )
    return DecodedRequestPayload(
        request.namespace, request.action, optional_b16(request.labels) + request.input
    )


def _encode_invoked(invoked: ActionInvoked) -> bytes:
    return b16(invoked.run) + b"\x00"


def _encode_invoked_plain(invoked: ActionInvoked) -> bytes:
    return invoked.run


def _decode_invoked(data: bytes, request: ActionInvoke) -> ActionInvoked:
    return ActionInvoked(data if request.is_plain else Reader(data).b16())


def _decode_status(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionStatusRequest:
    Reader(payload.value).finish()
    run = payload.key
    if run == _encode_invoked(ActionInvoked(run[2:-1])):
        run = run[2:-1]  # flo-python 0.1.1 takes the whole response of an invocation for the id.
    return ActionStatusRequest(payload.namespace, check_name("run id", run))


def _encode_status(request: ActionStatusRequest) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.run, b"")


def _times(run: ActionRun) -> bytes:
    later = optional_i64(run.started_ms) + optional_i64(run.ended_ms)
    return u8(run.status) + i64(run.created_ms) + later


def _read_times(run: bytes, reader: Reader) -> ActionRun:
    return ActionRun(run, reader.u8(), reader.i64(), reader.optional_i64(), reader.optional_i64())


def _optional_b32(value: bytes | None) -> bytes:
    return b"\x00" if value is None else b"\x01" + b32(value)


def _encode_run_v1(run: ActionRun) -> bytes:
    texts = _optional_b32(run.output) + _optional_b32(run.error)
    return b16(run.run) + _times(run) + texts + u32(max(0, run.attempt - 1))


def _decode_run_v1(data: bytes, _request: ActionStatusRequest) -> ActionRun:
    reader = Reader(data)
    run = _read_times(reader.b16(), reader)
    output = reader.b32() if reader.flag() else None
    error = reader.b32() if reader.flag() else None
    attempt = reader.u32() + int(run.started_ms is not None)
    reader.finish()
    return run._replace(attempt=attempt, output=output, error=error)


def _encode_run_v2(run: ActionRun) -> bytes:
    output, error = run.output, run.error
    if output is not None and len(output) > U16_MAX:
        too_long = f"output of {len(output)} bytes: this SDK reads at most {U16_MAX}"
        output, error = None, f"{too_long}; read it with `flo run show`".encode()
    texts = optional_b16(output) + optional_b16(error) + optional_b16(run.worker)
    return _times(run) + u32(run.attempt) + texts


def _decode_run_v2(data: bytes, request: ActionStatusRequest) -> ActionRun:
    reader = Reader(data)
    run, attempt = _read_times(request.run, reader), reader.u32()
    output, error, worker = reader.optional_b16(), reader.optional_b16(), reader.optional_b16()
    reader.finish()
    return run._replace(attempt=attempt, output=output, error=error, worker=worker)


def _limit(reader: Reader) -> int:
    return min((reader.u32() if reader.left else 0) or _LIMIT_DEFAULT, ITEMS_MAX)


def _decode_list(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionList:
    reader = Reader(payload.value)
    limit, cursor = _limit(reader), reader.rest()
    check_length("prefix", payload.key, NAME_BYTES_MAX)
    check_length("cursor", cursor, NAME_BYTES_MAX)
    return ActionList(payload.namespace, payload.key, limit, cursor)


def _encode_list(request: ActionList) -> DecodedRequestPayload:
    return DecodedRequestPayload(
        request.namespace, request.prefix, u32(request.limit) + request.cursor
    )


def _encode_page(page: ActionPage) -> bytes:
    parts = [u32(len(page.actions))]
    for each in page.actions:
        ours = u64(each.timeout_ms) + u32(each.attempts) + each.description
        parts += (b16(each.name), b32(b"\x00" + u32(each.version) + b"\x01" + ours))
    return b"".join(parts) + flag(page.cursor is not None) + b16(page.cursor or b"")


def _read_entry(reader: Reader) -> ActionEntry:
    name, detail = reader.b16(), Reader(reader.b32())
    _kind, version, _enabled = detail.u8(), detail.u32(), detail.u8()
    return ActionEntry(name, version, detail.u64(), detail.u32(), detail.rest())


def _decode_page(data: bytes, _request: ActionList) -> ActionPage:
    reader = Reader(data)
    actions = tuple([_read_entry(reader) for _ in range(reader.u32())])
    more, cursor = reader.flag(), reader.b16()
    reader.finish()
    return ActionPage(actions, cursor if more else None)


def _decode_list_runs(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionListRuns:
    return ActionListRuns(payload.namespace, _action(payload), _limit(Reader(payload.value)))


def _encode_list_runs(request: ActionListRuns) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.action, u32(request.limit))


def _encode_runs(found: ActionRuns) -> bytes:
    rows = [b16(run.run) + b16(found.action) + _times(run) for run in found.runs]
    return u32(len(rows)) + b"".join(rows)


def _decode_runs(data: bytes, request: ActionListRuns) -> ActionRuns:
    reader = Reader(data)
    runs: list[ActionRun] = []
    for _ in range(reader.u32()):
        run, _name = reader.b16(), reader.b16()
        runs.append(_read_times(run, reader))
    reader.finish()
    return ActionRuns(request.action, tuple(runs))


def _decode_delete(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionDelete:
    return ActionDelete(payload.namespace, _action(payload))


def _encode_delete(request: ActionDelete) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.action, b"")


REGISTER_V1: Codec[ActionRegister, Done] = done_codec(_decode_register_v1, _encode_register_v1)
REGISTER_V2: Codec[ActionRegister, Done] = done_codec(_decode_register_v2, _encode_register_v2)
INVOKE_V1: Codec[ActionInvoke, ActionInvoked] = Codec(
    _decode_invoke_v1, _encode_invoke_v1, _encode_invoked, _decode_invoked
)
INVOKE_V2: Codec[ActionInvoke, ActionInvoked] = Codec(
    _decode_invoke_v2, _encode_invoke_v2, _encode_invoked, _decode_invoked
)
INVOKE_PLAIN: Codec[ActionInvoke, ActionInvoked] = INVOKE_V1._replace(
    encode_result=_encode_invoked_plain
)
STATUS_V1: Codec[ActionStatusRequest, ActionRun] = Codec(
    _decode_status, _encode_status, _encode_run_v1, _decode_run_v1
)
STATUS_V2: Codec[ActionStatusRequest, ActionRun] = Codec(
    _decode_status, _encode_status, _encode_run_v2, _decode_run_v2
)
LIST: Codec[ActionList, ActionPage] = Codec(_decode_list, _encode_list, _encode_page, _decode_page)
LIST_RUNS: Codec[ActionListRuns, ActionRuns] = Codec(
    _decode_list_runs, _encode_list_runs, _encode_runs, _decode_runs
)
DELETE: Codec[ActionDelete, Done] = done_codec(_decode_delete, _encode_delete)
