"""The read of a stream's last records, in v1 frames. Key: the stream.

    value   start:id end:id ?partition:u32 limit:u32
    answer  that of a plain read

It is an operation of its own because earlier nodes would ignore an option of the plain read.
"""

from __future__ import annotations

from functools import partial

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.fields import Reader, optional_u32, u32
from flo.wire.limits import READ_LIMIT_MAX, check_range, check_stream
from flo.wire.messages.stream import Records, StreamReadLast
from flo.wire.stream.fields import ID, V1_TIER_MAX, pack, read_id
from flo.wire.stream.sdk import decode_records, encode_records


def _decode(payload: DecodedRequestPayload, _value_bytes_max: int) -> StreamReadLast:
    check_stream(payload.namespace, payload.key)
    reader = Reader(payload.value)
    start, end = read_id(reader), read_id(reader)
    partition, limit = reader.optional_u32(), reader.u32()
    reader.finish()
    check_range("number of records", limit, least=1, most=READ_LIMIT_MAX)
    return StreamReadLast(payload.namespace, payload.key, start, end, partition, limit)


def _encode(read: StreamReadLast) -> DecodedRequestPayload:
    value = pack(ID, *read.start) + pack(ID, *read.end) + optional_u32(read.partition)
    return DecodedRequestPayload(read.namespace, read.stream, value + u32(read.limit))


READ_LAST: Codec[StreamReadLast, Records] = Codec(
    _decode, _encode, partial(encode_records, V1_TIER_MAX), partial(decode_records, V1_TIER_MAX)
)
