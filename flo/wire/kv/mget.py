"""Encodes reads of several keys in v1. In a detailed response, the version of a counter has its
highest bit set."""

from __future__ import annotations

from flo.wire.codec import tlv
from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.counters import COUNTER_MARK
from flo.wire.errors import LocalProtocolError
from flo.wire.fields import Reader, b16, b32, u8, u16, u32, u64
from flo.wire.limits import MGET_KEYS_MAX, check_key, check_range
from flo.wire.messages.core import KvMget, ValueEntry, Values

_FOUND = 0
_MISSING = 2


def _decode_mget(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvMget:
    reader = Reader(payload.value)
    count = reader.u16()
    check_range("number of keys", count, least=1, most=MGET_KEYS_MAX)
    keys = tuple(reader.b16() for _ in range(count))
    reader.finish()
    tlv.refuse_transaction(payload.options)
    for key in keys:
        check_key(payload.namespace, key)
    return KvMget(payload.namespace, keys, payload.options.get(tlv.ROUTING_KEY))


def _encode_mget(mget: KvMget) -> DecodedRequestPayload:
    options = {} if mget.routing_key is None else {tlv.ROUTING_KEY: mget.routing_key}
    value = u16(len(mget.keys)) + b"".join(b16(key) for key in mget.keys)
    return DecodedRequestPayload(mget.namespace, b"", value, options)


def _encode_marked_values(values: Values) -> bytes:
    entries = tuple(
        entry._replace(version=entry.version | COUNTER_MARK) if entry.counter else entry
        for entry in values.entries
    )
    return _encode_values(values._replace(entries=entries))


def _encode_values(values: Values) -> bytes:
    if values.next_index is not None:
        raise LocalProtocolError(
            "protocol v1 cannot return a partial mget result: return all keys, or an error"
        )
    parts = [u32(len(values.entries))]
    for key, found, version, value, _ in values.entries:
        parts += (u8(_FOUND if found else _MISSING), b16(key), u64(version), b32(value))
    return b"".join(parts)


def _decode_values(data: bytes, mget: KvMget) -> Values:
    reader = Reader(data)
    count = reader.u32()
    check_range("number of answered keys", count, least=len(mget.keys), most=len(mget.keys))
    return Values(tuple(_read_entry(reader) for _ in range(count)))


def _read_entry(reader: Reader) -> ValueEntry:
    found = reader.u8() == _FOUND
    key, version, value = reader.b16(), reader.u64(), reader.b32()
    return ValueEntry(key, found, version & ~COUNTER_MARK, value, version >= COUNTER_MARK)


MGET: Codec[KvMget, Values] = Codec(
    _decode_mget,
    _encode_mget,
    _encode_values,
    _decode_values,
    encode_detailed=_encode_marked_values,
)
