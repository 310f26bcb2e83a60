"""Encodes time to live, deletion by prefix and watching (v1 frames).

ttl             value   empty; the key is that of the frame
                answer  version:u64 ?left_ms:u64
delete prefix   value   partition:u16 prefix:b16 after:b16
                answer  count:u32 ?last:b16
watch           value   partition:u16 prefix:b16 exact:u8 wait_ms:u32 has_place:u8 (place)
                answer  lost:u8 more:u8 place, then (key:b16 version:u64 ?value:b32)* to the end
watch set       value   partition:u16 set:u64 base:u64 sequence:u64 revision:u64 wait_ms:u32
                        removed:numbers, then members to the end
                answer  sequence:u64 revision:u64 refused:numbers,
                        then (number:u64 answer of a watch:b32)* to the end

numbers         count:u16 (number:u64)*
member          number:u64 prefix:b16 exact:u8 at_once:u8 has_place:u8 (place)
place           gone:u64 written:u64 since:u64 ?listed:b16
"""

from __future__ import annotations

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.errors import refused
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
    ADDED_MAX,
    REMOVED_MAX,
    KvChange,
    KvChanges,
    KvDeletePrefix,
    KvPrefixDeleted,
    KvSetChanges,
    KvSetMember,
    KvTtl,
    KvTtlLeft,
    KvWatch,
    KvWatchCursor,
    KvWatchSet,
)
from flo.wire.status import Reason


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
    _check_watch(payload.namespace, prefix, exact, place)
    return KvWatch(partition, payload.namespace, prefix, exact, place, check_wait_ms(wait_ms))


def _check_watch(namespace: bytes, prefix: bytes, exact: bool, place: KvWatchCursor | None) -> None:
    (check_key if exact else check_prefix)(namespace, prefix)
    if place is not None and place.listed is not None:
        check_prefix(namespace, place.listed)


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
    return _read_changes(Reader(data))


def _read_changes(reader: Reader) -> KvChanges:
    lost, more, place = reader.flag(), reader.flag(), _read_place(reader)
    changes: list[KvChange] = []
    while reader.left:
        key, version = reader.b16(), reader.u64()
        changes.append(KvChange(key, version, reader.b32() if reader.flag() else None))
    return KvChanges(lost, more, place, tuple(changes))


def _decode_set(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvWatchSet:
    reader, namespace = Reader(payload.value), payload.namespace
    partition, set_id, base, sequence = reader.u16(), reader.u64(), reader.u64(), reader.u64()
    revision, wait_ms, removed = reader.u64(), reader.u32(), _read_numbers(reader)
    added: list[KvSetMember] = []
    while reader.left and len(added) <= ADDED_MAX:
        number, prefix, exact, at_once = reader.u64(), reader.b16(), reader.flag(), reader.flag()
        place = _read_place(reader) if reader.flag() else None
        _check_watch(namespace, prefix, exact, place)
        added.append(KvSetMember(number, prefix, exact, at_once, place))
    if len(added) > ADDED_MAX or len(removed) > REMOVED_MAX:
        raise refused(
            Reason.OUT_OF_RANGE,
            f"one request may add {ADDED_MAX} watches and remove {REMOVED_MAX}: send several",
        )
    if base >= sequence:
        raise refused(Reason.OUT_OF_RANGE, f"sequence {sequence} must be above base {base}")
    wait_ms = check_wait_ms(wait_ms)
    return KvWatchSet(
        partition, namespace, set_id, base, sequence, revision, removed, tuple(added), wait_ms
    )


def _encode_set(request: KvWatchSet) -> DecodedRequestPayload:
    partition, namespace, set_id, base, sequence, revision, removed, added, wait_ms = request
    parts = [u16(partition), u64(set_id), u64(base), u64(sequence), u64(revision), u32(wait_ms)]
    parts.append(_encode_numbers(removed))
    for number, prefix, exact, at_once, place in added:
        parts += u64(number), b16(prefix), flag(exact), flag(at_once), flag(place is not None)
        if place is not None:
            parts.append(_encode_place(place))
    return DecodedRequestPayload(namespace, b"", b"".join(parts))


def _encode_set_changes(answer: KvSetChanges) -> bytes:
    parts = [u64(answer.sequence), u64(answer.revision), _encode_numbers(answer.refused)]
    for number, changes in answer.changed:
        parts += u64(number), b32(_encode_changes(changes))
    return b"".join(parts)


def _decode_set_changes(data: bytes, _request: KvWatchSet) -> KvSetChanges:
    reader = Reader(data)
    sequence, revision, numbers = reader.u64(), reader.u64(), _read_numbers(reader)
    changed: list[tuple[int, KvChanges]] = []
    while reader.left:
        changed.append((reader.u64(), _read_changes(Reader(reader.b32()))))
    return KvSetChanges(sequence, revision, numbers, tuple(changed))


def _encode_numbers(numbers: tuple[int, ...]) -> bytes:
    return u16(len(numbers)) + b"".join([u64(number) for number in numbers])


def _read_numbers(reader: Reader) -> tuple[int, ...]:
    return tuple([reader.u64() for _ in range(reader.u16())])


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
WATCH_SET: Codec[KvWatchSet, KvSetChanges] = Codec(
    _decode_set, _encode_set, _encode_set_changes, _decode_set_changes
)
