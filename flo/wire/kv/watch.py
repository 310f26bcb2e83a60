"""Encodes time to live, deletion by prefix and watching (v1 frames).

ttl             value   empty; the key is that of the frame
                answer  version:u64 ?left_ms:u64
delete prefix   value   partition:u16 prefix:b16 after:b16
                answer  count:u32 ?last:b16
watch           value   partition:u16 prefix:b16 exact:u8 wait_ms:u32 has_place:u8 (place)
                answer  lost:u8 more:u8 place, then (key:b16 version:u64 ?value:b32)* to the end

place           gone:u64 written:u64 since:u64 ?listed:b16
"""

from __future__ import annotations

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.fields import (
    Reader,
    b16,
    b32,
    flag,
    optional_b16,
    optional_u64,
    u16,
    u32,
    u64,
)
from flo.wire.limits import check_key, check_prefix, check_wait_ms
from flo.wire.messages.kv_watch import (
    KvChange,
    KvChanges,
    KvDeletePrefix,
    KvPrefixDeleted,
    KvTtl,
    KvTtlLeft,
    KvWatch,
    KvWatchCursor,
)


def _decode_ttl(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvTtl:
    Reader(payload.value).finish()
    check_key(payload.namespace, payload.key)
    return KvTtl(payload.namespace, payload.key)


def _encode_ttl(request: KvTtl) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.key, b"")


def _encode_left(left: KvTtlLeft) -> bytes:
    return u64(left.version) + optional_u64(left.left_ms)


def _decode_left(data: bytes, _request: KvTtl) -> KvTtlLeft:
    reader = Reader(data)
    left = KvTtlLeft(reader.u64(), reader.optional_u64())
    reader.finish()
    return left


def _decode_delete(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvDeletePrefix:
    reader = Reader(payload.value)
    partition, prefix, after = reader.u16(), reader.b16(), reader.b16()
    reader.finish()
    check_prefix(payload.namespace, prefix)
    check_prefix(payload.namespace, after)
    return KvDeletePrefix(partition, payload.namespace, prefix, after)


def _encode_delete(request: KvDeletePrefix) -> DecodedRequestPayload:
    partition, namespace, prefix, after = request
    return DecodedRequestPayload(namespace, b"", u16(partition) + b16(prefix) + b16(after))


def _encode_deleted(deleted: KvPrefixDeleted) -> bytes:
    return u32(deleted.deleted) + optional_b16(deleted.last)


def _decode_deleted(data: bytes, _request: KvDeletePrefix) -> KvPrefixDeleted:
    reader = Reader(data)
    deleted = KvPrefixDeleted(reader.u32(), reader.optional_b16())
    reader.finish()
    return deleted


def _decode_watch(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvWatch:
    reader = Reader(payload.value)
    partition, prefix, exact, wait_ms = reader.u16(), reader.b16(), reader.flag(), reader.u32()
    place = _read_place(reader) if reader.flag() else None
    reader.finish()
    (check_key if exact else check_prefix)(payload.namespace, prefix)
    if place is not None and place.listed is not None:
        check_prefix(payload.namespace, place.listed)
    return KvWatch(partition, payload.namespace, prefix, exact, place, check_wait_ms(wait_ms))


def _encode_watch(request: KvWatch) -> DecodedRequestPayload:
    partition, namespace, prefix, exact, place, wait_ms = request
    value = u16(partition) + b16(prefix) + flag(exact) + u32(wait_ms) + flag(place is not None)
    if place is not None:
        value += _encode_place(place)
    return DecodedRequestPayload(namespace, b"", value)


def _encode_changes(answer: KvChanges) -> bytes:
    parts = [flag(answer.lost), flag(answer.more), _encode_place(answer.place)]
    for key, version, value in answer.changes:
        parts += b16(key), u64(version), flag(value is not None)
        if value is not None:
            parts.append(b32(value))
    return b"".join(parts)


def _decode_changes(data: bytes, _request: KvWatch) -> KvChanges:
    reader = Reader(data)
    lost, more, place = reader.flag(), reader.flag(), _read_place(reader)
    changes: list[KvChange] = []
    while reader.left:
        key, version = reader.b16(), reader.u64()
        changes.append(KvChange(key, version, reader.b32() if reader.flag() else None))
    return KvChanges(lost, more, place, tuple(changes))


def _encode_place(place: KvWatchCursor) -> bytes:
    gone, written, since, listed = place
    return u64(gone) + u64(written) + u64(since) + optional_b16(listed)


def _read_place(reader: Reader) -> KvWatchCursor:
    return KvWatchCursor(reader.u64(), reader.u64(), reader.u64(), reader.optional_b16())


TTL: Codec[KvTtl, KvTtlLeft] = Codec(_decode_ttl, _encode_ttl, _encode_left, _decode_left)
DELETE_PREFIX: Codec[KvDeletePrefix, KvPrefixDeleted] = Codec(
    _decode_delete, _encode_delete, _encode_deleted, _decode_deleted
)
WATCH: Codec[KvWatch, KvChanges] = Codec(
    _decode_watch, _encode_watch, _encode_changes, _decode_changes
)
