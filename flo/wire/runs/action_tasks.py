"""What workers of actions send, the same in both revisions. The key is the worker's id.

await     value   count:u32 (action:b16)*; option 0x17: how long to wait
          answer  empty, or run:b16 action:b16 created_ms:i64 attempt:u32
                  ?(caller:b16 function:b16) input; the *plain* form has no field for the caller
complete  value   action:b16 run:b16 outcome:b16 result:b16
fail      value   action:b16 run:b16 retry:u8 error
touch     value   action:b16 run:b16 extend_ms:u32
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DEFAULT_NAMESPACE, DecodedRequestPayload
from flo.wire.codec.tlv import BLOCK_MS, exact_option, integer_option
from flo.wire.errors import ProtocolError, unreadable
from flo.wire.fields import Reader, b16, flag, i64, u16, u32
from flo.wire.limits import U16_MAX, check_name, check_namespace, check_range, check_wait_ms
from flo.wire.messages.action import (
    AWAIT_MS_DEFAULT,
    ActionComplete,
    ActionFail,
    ActionReport,
    ActionTaskPoll,
    ActionTaskPollResult,
    ActionTouch,
    AssignedTask,
)
from flo.wire.run_terms import DATA_BYTES_MAX, TAKE_MAX
from flo.wire.runs.worker import done_codec

if TYPE_CHECKING:
    from flo.wire.messages.core import Done


def _decode_await(payload: DecodedRequestPayload, wait_ms: int | None) -> ActionTaskPoll:
    reader = Reader(payload.value)
    count = reader.u32() if reader.left else 0
    check_range("number of actions", count, least=1, most=TAKE_MAX)
    actions = tuple([check_name("action name", reader.b16()) for _ in range(count)])
    reader.finish()
    wait_ms = AWAIT_MS_DEFAULT if wait_ms is None else check_wait_ms(wait_ms)
    return ActionTaskPoll(payload.namespace, check_name("worker id", payload.key), actions, wait_ms)


def _decode_await_v1(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionTaskPoll:
    return _decode_await(payload, integer_option(payload.options, BLOCK_MS, 4))


def _decode_await_v2(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionTaskPoll:
    return _decode_await(payload, exact_option(payload.options, BLOCK_MS, 4))


def _encode_await(request: ActionTaskPoll) -> DecodedRequestPayload:
    value = u32(len(request.actions)) + b"".join([b16(each) for each in request.actions])
    options = {} if request.wait_ms == AWAIT_MS_DEFAULT else {BLOCK_MS: u32(request.wait_ms)}
    return DecodedRequestPayload(request.namespace, request.worker, value, options)


def _head(task: AssignedTask) -> bytes:
    return b16(task.run) + b16(task.action) + i64(task.created_ms) + u32(task.attempt)


def _encode_awaited(awaited: ActionTaskPollResult) -> bytes:
    task = awaited.assignment
    if task is None:
        return b""
    caller = b"\x01" + b16(task.caller) + b16(task.caller_function) if task.caller else b"\x00"
    return _head(task) + caller + task.input


def _encode_awaited_plain(awaited: ActionTaskPollResult) -> bytes:
    task = awaited.assignment
    return b"" if task is None else _head(task) + task.input


def _decode_awaited(data: bytes, _request: ActionTaskPoll) -> ActionTaskPollResult:
    if not data:
        return ActionTaskPollResult()
    reader = Reader(data)
    run, action, created_ms, attempt = reader.b16(), reader.b16(), reader.i64(), reader.u32()
    caller, function = (reader.b16(), reader.b16()) if reader.flag() else (b"", b"")
    return ActionTaskPollResult(
        AssignedTask(run, action, created_ms, attempt, reader.rest(), caller, function)
    )


def _read_report(payload: DecodedRequestPayload) -> tuple[bytes, bytes, bytes, Reader]:
    """Worker, action, run, and the reader of what follows."""
    reader = Reader(payload.value)
    worker, action = check_name("worker id", payload.key), reader.b16()
    return worker, action, check_name("run id", reader.b16()), reader


def _encode_report(request: ActionReport, tail: bytes) -> DecodedRequestPayload:
    return DecodedRequestPayload(
        request.namespace, request.worker, b16(request.action) + b16(request.run) + tail
    )


def _decode_complete(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionComplete:
    worker, action, run, reader = _read_report(payload)
    outcome, length, result = reader.b16(), reader.u16(), reader.rest()
    if len(result) & U16_MAX != length:  # flo-go lets the length of a longer result overflow.
        raise unreadable(f"the result has {len(result)} bytes, but its declared length is {length}")
    return ActionComplete(payload.namespace, worker, action, run, result, outcome)


def cut_complete(start: bytes) -> ActionComplete | None:
    """The request whose payload begins like this, if its result is too long."""
    outer = Reader(start)
    try:
        namespace, key, length = outer.b16() or DEFAULT_NAMESPACE, outer.b16(), outer.u32()
        check_namespace(namespace)
        value = outer.rest()
        worker, action, run, reader = _read_report(DecodedRequestPayload(namespace, key, value))
        outcome, _length = reader.b16(), reader.u16()
    except ProtocolError:
        return None
    size = length - len(value) + reader.left
    if size <= DATA_BYTES_MAX:
        return None
    return ActionComplete(namespace, worker, action, run, b"", outcome, size)


def _encode_complete(request: ActionComplete) -> DecodedRequestPayload:
    length = u16(len(request.result) & U16_MAX)
    return _encode_report(request, b16(request.outcome) + length + request.result)


def _decode_fail(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionFail:
    worker, action, run, reader = _read_report(payload)
    retry = reader.flag()
    return ActionFail(payload.namespace, worker, action, run, reader.rest(), retry)


def _encode_fail(request: ActionFail) -> DecodedRequestPayload:
    return _encode_report(request, flag(request.retry) + request.error)


def _decode_touch(payload: DecodedRequestPayload, _value_bytes_max: int) -> ActionTouch:
    worker, action, run, reader = _read_report(payload)
    extend_ms = reader.u32()
    reader.finish()
    return ActionTouch(payload.namespace, worker, action, run, extend_ms)


def _encode_touch(request: ActionTouch) -> DecodedRequestPayload:
    return _encode_report(request, u32(request.extend_ms))


AWAIT_V1: Codec[ActionTaskPoll, ActionTaskPollResult] = Codec(
    _decode_await_v1, _encode_await, _encode_awaited, _decode_awaited
)
AWAIT_V2: Codec[ActionTaskPoll, ActionTaskPollResult] = AWAIT_V1._replace(
    decode_request=_decode_await_v2
)
AWAIT_PLAIN: Codec[ActionTaskPoll, ActionTaskPollResult] = AWAIT_V1._replace(
    encode_result=_encode_awaited_plain
)
COMPLETE: Codec[ActionComplete, Done] = done_codec(_decode_complete, _encode_complete)
FAIL: Codec[ActionFail, Done] = done_codec(_decode_fail, _encode_fail)
TOUCH: Codec[ActionTouch, Done] = done_codec(_decode_touch, _encode_touch)
