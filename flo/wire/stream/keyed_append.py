"""The append whose records have keys of their own, in v1 frames. Key: the stream.

    value   ?partition:u32 count:u32
            (payload:b32 count:u16 (name:b16 text:b16)* ?partition_key:b8 dedup_key:b8)*
    answer  (timestamp_ms:u64 sequence:u64 repeated:u8)*, for each record

An empty deduplication key is none. It is an operation of its own because earlier nodes would ignore
an option of the plain append. The conditional append has the expected last id before that value.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.fields import Reader, b8, flag, optional_b8, optional_u32, u32
from flo.wire.limits import APPEND_RECORDS_MAX, check_length, check_range, check_stream
from flo.wire.messages.stream import AppendedKeyed, KeyedItem, StreamAppendIf, StreamAppendKeyed
from flo.wire.stream.fields import ID, check_headers, pack, read_id, read_item, write_item

if TYPE_CHECKING:
    from flo.wire.messages.stream import StreamId


def _decode(payload: DecodedRequestPayload, value_bytes_max: int) -> StreamAppendKeyed:
    check_stream(payload.namespace, payload.key)
    reader = Reader(payload.value)
    partition, count = reader.optional_u32(), reader.u32()
    check_range("number of records", count, least=1, most=APPEND_RECORDS_MAX)
    records = tuple([_read_record(reader) for _ in range(count)])
    reader.finish()
    for record in records:
        check_headers(record.headers)
        headers = b"".join([name + text for name, text in record.headers])
        check_length("record", record.payload + headers, value_bytes_max)
    return StreamAppendKeyed(payload.namespace, payload.key, records, partition)


def _read_record(reader: Reader) -> KeyedItem:
    item = read_item(reader)
    return KeyedItem(item.payload, item.headers, reader.optional_b8(), reader.b8() or None)


def _encode(append: StreamAppendKeyed | StreamAppendIf) -> DecodedRequestPayload:
    parts = [optional_u32(append.partition), u32(len(append.records))]
    for payload, headers, partition_key, dedup_key in append.records:
        write_item(parts, payload, headers)
        parts += (optional_b8(partition_key), b8(dedup_key or b""))
    return DecodedRequestPayload(append.namespace, append.stream, b"".join(parts))


def _decode_if(payload: DecodedRequestPayload, value_bytes_max: int) -> StreamAppendIf:
    last_id = read_id(Reader(payload.value))
    append = _decode(payload._replace(value=payload.value[ID.size :]), value_bytes_max)
    return StreamAppendIf(*append, last_id)


def _encode_if(append: StreamAppendIf) -> DecodedRequestPayload:
    payload = _encode(append)
    return payload._replace(value=pack(ID, *append.last_id) + payload.value)


def _encode_appended(appended: AppendedKeyed) -> bytes:
    pairs = zip(appended.ids, appended.repeated, strict=True)
    return b"".join([pack(ID, *of) + flag(repeated) for of, repeated in pairs])


def _decode_appended(data: bytes, append: StreamAppendKeyed | StreamAppendIf) -> AppendedKeyed:
    reader = Reader(data)
    ids: list[StreamId] = []
    repeated: list[bool] = []
    for _ in append.records:
        ids.append(read_id(reader))
        repeated.append(reader.flag())
    reader.finish()
    return AppendedKeyed(tuple(ids), tuple(repeated))


APPEND_KEYED: Codec[StreamAppendKeyed, AppendedKeyed] = Codec(
    _decode, _encode, _encode_appended, _decode_appended
)
APPEND_IF: Codec[StreamAppendIf, AppendedKeyed] = Codec(
    _decode_if, _encode_if, _encode_appended, _decode_appended
)
