"""Registration of workers. The key is the worker's id.

register    value   kind:u8 max_concurrency:u32 processes:u16 (name:b16 kind:u8)*
                    ?metadata:b16 ?machine:b16
heartbeat   value   load:u32
            answer  state:u8
deregister  value   empty; so is that of drain
list        value   v1: limit:u32 cursor; v2: ?limit:u32 cursor:b16
            answer  count:u16 worker* ?cursor:b16

worker  id:b16 kind:u8 state:u8 load:u32 max_concurrency:u32 completed:u64 failed:u64
        registered_ms:i64 heartbeat_ms:i64 ?machine:b8;
        in v1, where no SDK reads it, also processes:u16 (name:b16)* ?metadata:b16
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from flo.wire.codec.base import B, Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.fields import (
    Reader,
    b16,
    i64,
    optional_b8,
    optional_b16,
    optional_u32,
    u8,
    u16,
    u32,
    u64,
)
from flo.wire.limits import (
    V1_CURSOR_BYTES_MAX,
    WORKER_LIST_LIMIT_MAX,
    check_key,
    check_length,
    check_range,
)
from flo.wire.messages.core import Done
from flo.wire.messages.worker import (
    WorkerDeregister,
    WorkerDrain,
    WorkerEntry,
    WorkerHeartbeat,
    WorkerList,
    WorkerPage,
    WorkerProcess,
    WorkerRegister,
    WorkerState,
)

if TYPE_CHECKING:
    from collections.abc import Callable


def _read(payload: DecodedRequestPayload) -> tuple[bytes, bytes, Reader]:
    check_key(payload.namespace, payload.key)
    return payload.namespace, payload.key, Reader(payload.value)


def _decode_register(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkerRegister:
    namespace, worker, reader = _read(payload)
    kind, max_concurrency = reader.u8(), reader.u32()
    processes = tuple(WorkerProcess(reader.b16(), reader.u8()) for _ in range(reader.u16()))
    metadata, machine = reader.optional_b16(), reader.optional_b16()
    reader.finish()
    return WorkerRegister(namespace, worker, kind, max_concurrency, processes, metadata, machine)


def _encode_register(request: WorkerRegister) -> DecodedRequestPayload:
    parts = [u8(request.kind), u32(request.max_concurrency), u16(len(request.processes))]
    for name, kind in request.processes:
        parts += (b16(name), u8(kind))
    parts += (optional_b16(request.metadata), optional_b16(request.machine))
    return DecodedRequestPayload(request.namespace, request.worker, b"".join(parts))


def _decode_heartbeat(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkerHeartbeat:
    namespace, worker, reader = _read(payload)
    load = reader.u32()
    reader.finish()
    return WorkerHeartbeat(namespace, worker, load)


def _encode_heartbeat(request: WorkerHeartbeat) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.worker, u32(request.load))


def _encode_state(state: WorkerState) -> bytes:
    return u8(state.state)


def _decode_state(data: bytes, _request: WorkerHeartbeat) -> WorkerState:
    return WorkerState(Reader(data).u8())


def _decode_deregister(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkerDeregister:
    namespace, worker, reader = _read(payload)
    reader.finish()
    return WorkerDeregister(namespace, worker)


def _decode_drain(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkerDrain:
    namespace, worker, reader = _read(payload)
    reader.finish()
    return WorkerDrain(namespace, worker)


def _encode_name(request: WorkerDeregister | WorkerDrain) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.worker, b"")


def _list_of(payload: DecodedRequestPayload, limit: int | None, cursor: bytes) -> WorkerList:
    check_length("cursor", cursor, V1_CURSOR_BYTES_MAX)
    if limit is None:
        return WorkerList(payload.namespace, cursor=cursor)
    check_range("limit", limit, least=1, most=WORKER_LIST_LIMIT_MAX)
    return WorkerList(payload.namespace, limit, cursor)


def _decode_list_v1(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkerList:
    reader = Reader(payload.value)
    limit = reader.u32() if reader.left else 0
    return _list_of(payload, limit or None, reader.rest())


def _encode_list_v1(request: WorkerList) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, b"", u32(request.limit) + request.cursor)


def _decode_list_v2(payload: DecodedRequestPayload, _value_bytes_max: int) -> WorkerList:
    reader = Reader(payload.value)
    limit, cursor = reader.optional_u32(), reader.b16()
    reader.finish()
    return _list_of(payload, limit, cursor)


def _encode_list_v2(request: WorkerList) -> DecodedRequestPayload:
    return DecodedRequestPayload(
        request.namespace, b"", optional_u32(request.limit) + b16(request.cursor)
    )


def _encode_page(revision: int, page: WorkerPage) -> bytes:
    parts = [u16(len(page.workers))]
    for each in page.workers:
        parts += (b16(each.worker), u8(each.kind), u8(each.state), u32(each.load))
        parts += (u32(each.max_concurrency), u64(each.completed), u64(each.failed))
        parts += (i64(each.registered_ms), i64(each.heartbeat_ms), optional_b8(each.machine))
        if revision == 1:
            names = [b16(name) for name in each.processes]
            parts += (u16(len(names)), b"".join(names), optional_b16(each.metadata))
    return b"".join(parts) + optional_b16(page.cursor)


def _read_entry(revision: int, reader: Reader) -> WorkerEntry:
    head = (reader.b16(), reader.u8(), reader.u8(), reader.u32(), reader.u32())
    tail = (reader.u64(), reader.u64(), reader.i64(), reader.i64(), reader.optional_b8())
    if revision == 2:
        return WorkerEntry(*head, *tail)
    processes = tuple([reader.b16() for _ in range(reader.u16())])
    return WorkerEntry(*head, *tail, processes, reader.optional_b16())


def _decode_page(revision: int, data: bytes, _request: WorkerList) -> WorkerPage:
    reader = Reader(data)
    workers = tuple([_read_entry(revision, reader) for _ in range(reader.u16())])
    cursor = reader.optional_b16()
    reader.finish()
    return WorkerPage(workers, cursor)


def _encode_done(_done: Done) -> bytes:
    return b""


def _decode_done(_data: bytes, _request: object) -> Done:
    return Done()


def done_codec(
    decode: Callable[[DecodedRequestPayload, int], B], encode: Callable[[B], DecodedRequestPayload]
) -> Codec[B, Done]:
    """The codec of an operation with an empty response."""
    return Codec(decode, encode, _encode_done, _decode_done)


REGISTER: Codec[WorkerRegister, Done] = done_codec(_decode_register, _encode_register)
HEARTBEAT: Codec[WorkerHeartbeat, WorkerState] = Codec(
    _decode_heartbeat, _encode_heartbeat, _encode_state, _decode_state
)
DEREGISTER: Codec[WorkerDeregister, Done] = done_codec(_decode_deregister, _encode_name)
DRAIN: Codec[WorkerDrain, Done] = done_codec(_decode_drain, _encode_name)
LIST_V1: Codec[WorkerList, WorkerPage] = Codec(
    _decode_list_v1, _encode_list_v1, partial(_encode_page, 1), partial(_decode_page, 1)
)
LIST_V2: Codec[WorkerList, WorkerPage] = Codec(
    _decode_list_v2, _encode_list_v2, partial(_encode_page, 2), partial(_decode_page, 2)
)
