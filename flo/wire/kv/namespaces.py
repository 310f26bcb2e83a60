"""Encodes the operations on namespaces (v1 frames), which a client sends to each partition.

list   value    partition:u16 limit:u16 after:b16
       answer   default:?u64 more:u8, then (namespace:b16 history_bytes:?u64)*, to the end
set    value    partition:u16 history_bytes:u64
       answer   empty
"""

from __future__ import annotations

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import EMPTY_PAYLOAD, DecodedRequestPayload
from flo.wire.fields import Reader, b16, flag, optional_u64, u16, u64
from flo.wire.limits import NAMESPACE_BYTES_MAX, NAMESPACES_MAX, check_length, check_range
from flo.wire.messages.core import Done
from flo.wire.messages.kv import NamespaceEntry, NamespaceList, NamespacePage, NamespaceSet


def _decode_list(payload: DecodedRequestPayload, _value_bytes_max: int) -> NamespaceList:
    reader = Reader(payload.value)
    request = NamespaceList(reader.u16(), reader.u16(), reader.b16())
    reader.finish()
    check_range("number of namespaces", request.limit, least=1, most=NAMESPACES_MAX)
    check_length("namespace", request.after, NAMESPACE_BYTES_MAX)
    return request


def _encode_list(request: NamespaceList) -> DecodedRequestPayload:
    value = u16(request.partition) + u16(request.limit) + b16(request.after)
    return EMPTY_PAYLOAD._replace(value=value)


def _encode_page(page: NamespacePage) -> bytes:
    parts = [optional_u64(page.default), flag(page.more)]
    parts += [b16(name) + optional_u64(history_bytes) for name, history_bytes in page.entries]
    return b"".join(parts)


def _decode_page(data: bytes, _request: NamespaceList) -> NamespacePage:
    reader = Reader(data)
    default, more = reader.optional_u64(), reader.flag()
    entries: list[NamespaceEntry] = []
    while reader.left:
        entries.append(NamespaceEntry(reader.b16(), reader.optional_u64()))
    return NamespacePage(default, tuple(entries), more)


def _decode_set(payload: DecodedRequestPayload, _value_bytes_max: int) -> NamespaceSet:
    reader = Reader(payload.value)
    request = NamespaceSet(reader.u16(), payload.namespace, reader.u64())
    reader.finish()
    return request


def _encode_set(request: NamespaceSet) -> DecodedRequestPayload:
    value = u16(request.partition) + u64(request.history_bytes)
    return DecodedRequestPayload(request.namespace, b"", value)


def _encode_done(_done: Done) -> bytes:
    return b""


def _decode_done(_data: bytes, _request: NamespaceSet) -> Done:
    return Done()


LIST: Codec[NamespaceList, NamespacePage] = Codec(
    _decode_list, _encode_list, _encode_page, _decode_page
)
SET: Codec[NamespaceSet, Done] = Codec(_decode_set, _encode_set, _encode_done, _decode_done)
