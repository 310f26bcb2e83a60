"""Encodes the key-value operations in v1: conditions, waits and transactions are options.

In a detailed response, the version of a counter has its highest bit set.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from flo.wire.codec import tlv
from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.counters import COUNTER_MARK
from flo.wire.errors import LocalProtocolError, refused
from flo.wire.fields import Reader, flag, i64, u32, u64
from flo.wire.kv.mget import MGET as MGET
from flo.wire.kv.scan import SCAN as SCAN
from flo.wire.limits import (
    check_key,
    check_length,
    check_ttl_ms,
    check_wait_ms,
)
from flo.wire.messages.core import (
    Counter,
    Deleted,
    Done,
    Exists,
    KvDelete,
    KvExists,
    KvExpire,
    KvGet,
    KvIncr,
    KvIncrTtl,
    KvPut,
    Stored,
    Value,
)
from flo.wire.status import Reason
from flo.wire.tuples import build

_PLAIN_PUT: Final = (None, False, False, None, None, None)
_PLAIN_GET: Final = (0, False, None, None)
"""The fields of requests without options, after their names and value."""
_unpack_version: Final = Struct("<Q").unpack_from


def _transaction_options(routing_key: bytes | None, txn: int | None) -> dict[int, bytes]:
    options: dict[int, bytes] = {}
    if routing_key is not None:
        options[tlv.ROUTING_KEY] = routing_key
    if txn is not None:
        options[tlv.TRANSACTION] = u64(txn)
    return options


def _add_ttl(options: dict[int, bytes], ttl_ms: int) -> None:
    if ttl_ms % 1000:
        options[tlv.TTL_MS] = u64(ttl_ms)


def _seconds(ttl_ms: int) -> int:
    return -(-ttl_ms // 1000)


def _ttl_ms(options: tlv.Options, seconds: int) -> int:
    ttl_ms = tlv.exact_option(options, tlv.TTL_MS, 8)
    return check_ttl_ms(seconds * 1000 if ttl_ms is None else ttl_ms)


def _ttl_option(options: tlv.Options) -> int | None:
    seconds = options.get(tlv.TTL_SECONDS)
    if seconds is None:
        return _ttl_ms(options, 0) or None
    if len(seconds) != 8:
        # The only integer whose wrong width is not ignored: the value would live forever.
        raise refused(Reason.MALFORMED, f"the TTL field has {len(seconds)} bytes: 8 expected")
    return _ttl_ms(options, int.from_bytes(seconds, "little")) or None


def _decode_put(payload: DecodedRequestPayload, value_bytes_max: int) -> KvPut:
    namespace, key, value, options, _ = payload
    check_key(namespace, key)
    check_length("value", value, value_bytes_max)
    if not options:
        return build(KvPut, (namespace, key, value, None, False, False, None, None, None))
    return KvPut(
        namespace,
        key,
        value,
        _ttl_option(options),
        tlv.ONLY_IF_ABSENT in options,
        tlv.ONLY_IF_PRESENT in options,
        tlv.integer_option(options, tlv.EXPECTED_VERSION, 8),
        options.get(tlv.ROUTING_KEY),
        tlv.integer_option(options, tlv.TRANSACTION, 8),
    )


def _encode_put(put: KvPut) -> DecodedRequestPayload:
    if put[3:] == _PLAIN_PUT:
        return build(DecodedRequestPayload, (put[0], put[1], put[2], tlv.NO_OPTIONS, None))
    options = _transaction_options(put.routing_key, put.txn)
    if put.ttl_ms is not None:
        options[tlv.TTL_SECONDS] = u64(_seconds(put.ttl_ms))
    if put.cas is not None:
        options[tlv.EXPECTED_VERSION] = u64(put.cas)
    if put.if_absent:
        options[tlv.ONLY_IF_ABSENT] = b""
    if put.if_present:
        options[tlv.ONLY_IF_PRESENT] = b""
    if put.ttl_ms is not None:
        _add_ttl(options, put.ttl_ms)
    return DecodedRequestPayload(put.namespace, put.key, put.value, options)


def _encode_stored(stored: Stored) -> bytes:
    return u64(stored.version or 0)


def _decode_stored(data: bytes, _put: KvPut) -> Stored:
    if len(data) == 8:
        return build(Stored, (_unpack_version(data)[0] or None,))
    return Stored(Reader(data).u64() or None) if data else Stored(None)


def _decode_get(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvGet:
    namespace, key, _, options, _ = payload
    check_key(namespace, key)
    if not options:
        return build(KvGet, (namespace, key, 0, False, None, None))
    change_ms = tlv.integer_option(options, tlv.WAIT_FOR_CHANGE_MS, 4)
    block_ms = tlv.integer_option(options, tlv.BLOCK_MS, 4) or 0
    return KvGet(
        namespace,
        key,
        check_wait_ms(block_ms if change_ms is None else change_ms),
        change_ms is not None,
        options.get(tlv.ROUTING_KEY),
        tlv.integer_option(options, tlv.TRANSACTION, 8),
    )


def _encode_get(get: KvGet) -> DecodedRequestPayload:
    if get[2:] == _PLAIN_GET:
        return build(DecodedRequestPayload, (get[0], get[1], b"", tlv.NO_OPTIONS, None))
    options = _transaction_options(get.routing_key, get.txn)
    if get.wait_for_change:
        options[tlv.WAIT_FOR_CHANGE_MS] = u32(get.wait_ms)
    elif get.wait_ms:
        options[tlv.BLOCK_MS] = u32(get.wait_ms)
    return DecodedRequestPayload(get.namespace, get.key, b"", options)


def _encode_value(value: Value) -> bytes:
    return u64(value.version) + value.value


def _encode_marked_value(value: Value) -> bytes:
    version = value.version | COUNTER_MARK if value.counter else value.version
    return u64(version) + value.value


def _decode_value(data: bytes, _get: KvGet) -> Value:
    # The reader raises the error for a response that is too short.
    version: int = _unpack_version(data)[0] if len(data) >= 8 else Reader(data).u64()
    if version < COUNTER_MARK:
        return build(Value, (version, data[8:], False))
    return Value(version - COUNTER_MARK, data[8:], counter=True)


def _decode_delete(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvDelete:
    namespace, key, _, options, _ = payload
    check_key(namespace, key)
    return KvDelete(
        namespace,
        key,
        tlv.integer_option(options, tlv.EXPECTED_VERSION, 8),
        options.get(tlv.ROUTING_KEY),
        tlv.integer_option(options, tlv.TRANSACTION, 8),
    )


def _encode_delete(delete: KvDelete) -> DecodedRequestPayload:
    options = _transaction_options(delete.routing_key, delete.txn)
    if delete.cas is not None:
        options[tlv.EXPECTED_VERSION] = u64(delete.cas)
    return DecodedRequestPayload(delete.namespace, delete.key, b"", options)


def _encode_nothing(_result: Deleted | Done) -> bytes:
    return b""


def _decode_deleted(_data: bytes, delete: KvDelete) -> Deleted:
    return Deleted(True if delete.txn is None else None)


def _decode_incr(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvIncr:
    namespace, key, value, options, _ = payload
    check_key(namespace, key)
    if len(value) not in (0, 8):
        raise refused(
            Reason.MALFORMED, f"the increment's delta field has {len(value)} bytes: 0 or 8 expected"
        )
    return KvIncr(
        namespace,
        key,
        int.from_bytes(value, "little", signed=True) if value else 1,
        options.get(tlv.ROUTING_KEY),
        tlv.integer_option(options, tlv.TRANSACTION, 8),
    )


def _encode_incr(incr: KvIncr) -> DecodedRequestPayload:
    options = _transaction_options(incr.routing_key, incr.txn)
    value = b"" if incr.delta == 1 else i64(incr.delta)
    return DecodedRequestPayload(incr.namespace, incr.key, value, options)


def _decode_incr_ttl(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvIncrTtl:
    namespace, key, value, options, _ = payload
    check_key(namespace, key)
    reader = Reader(value)
    delta, ttl_ms = reader.i64(), check_ttl_ms(reader.u64())
    reader.finish()
    return KvIncrTtl(namespace, key, delta, ttl_ms, tlv.integer_option(options, tlv.TRANSACTION, 8))


def _encode_incr_ttl(incr: KvIncrTtl) -> DecodedRequestPayload:
    value, options = i64(incr.delta) + u64(incr.ttl_ms), _transaction_options(None, incr.txn)
    return DecodedRequestPayload(incr.namespace, incr.key, value, options)


def _encode_counter(counter: Counter) -> bytes:
    value = counter.value or 0
    if counter.version is None:
        # Inside a transaction, the official v1 SDKs read the value from the first word, otherwise
        # from the second.
        return i64(value) + i64(value)
    return u64(counter.version) + i64(value)


def _decode_counter(data: bytes, incr: KvIncr | KvIncrTtl) -> Counter:
    reader = Reader(data)
    if incr.txn is not None:
        return Counter(None, reader.i64())
    return Counter(reader.u64(), reader.i64())


def _expire(payload: DecodedRequestPayload, ttl_ms: int) -> KvExpire:
    namespace, key, _, options, _ = payload
    check_key(namespace, key)
    return KvExpire(
        namespace,
        key,
        ttl_ms,
        tlv.integer_option(options, tlv.EXPECTED_VERSION, 8),
        options.get(tlv.ROUTING_KEY),
        tlv.integer_option(options, tlv.TRANSACTION, 8),
    )


def _decode_touch(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvExpire:
    value = payload.value
    if len(value) != 8:
        raise refused(Reason.MALFORMED, f"the TTL field has {len(value)} bytes: 8 expected")
    return _expire(payload, _ttl_ms(payload.options, int.from_bytes(value, "little")))


def _expire_options(expire: KvExpire) -> dict[int, bytes]:
    options = _transaction_options(expire.routing_key, expire.txn)
    if expire.cas is not None:
        options[tlv.EXPECTED_VERSION] = u64(expire.cas)
    return options


def _encode_touch(expire: KvExpire) -> DecodedRequestPayload:
    options = _expire_options(expire)
    _add_ttl(options, expire.ttl_ms)
    return DecodedRequestPayload(
        expire.namespace, expire.key, u64(_seconds(expire.ttl_ms)), options
    )


def _decode_persist(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvExpire:
    return _expire(payload, 0)


def _encode_persist(expire: KvExpire) -> DecodedRequestPayload:
    if expire.ttl_ms:
        raise LocalProtocolError(f"persist clears a TTL, it cannot set one of {expire.ttl_ms} ms")
    return DecodedRequestPayload(expire.namespace, expire.key, b"", _expire_options(expire))


def _decode_done(_data: bytes, _expire: KvExpire) -> Done:
    return Done()


def _decode_exists(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvExists:
    namespace, key, _, options, _ = payload
    check_key(namespace, key)
    return KvExists(
        namespace,
        key,
        options.get(tlv.ROUTING_KEY),
        tlv.integer_option(options, tlv.TRANSACTION, 8),
    )


def _encode_exists(exists: KvExists) -> DecodedRequestPayload:
    options = _transaction_options(exists.routing_key, exists.txn)
    return DecodedRequestPayload(exists.namespace, exists.key, b"", options)


def _encode_existence(result: Exists) -> bytes:
    return u64(result.version) + flag(result.exists)


def _decode_existence(data: bytes, _exists: KvExists) -> Exists:
    reader = Reader(data)
    version = reader.u64()
    return Exists(reader.flag(), version)


PUT: Codec[KvPut, Stored] = Codec(_decode_put, _encode_put, _encode_stored, _decode_stored)
GET: Codec[KvGet, Value] = Codec(
    _decode_get,
    _encode_get,
    _encode_value,
    _decode_value,
    encode_detailed=_encode_marked_value,
)
DELETE: Codec[KvDelete, Deleted] = Codec(
    _decode_delete, _encode_delete, _encode_nothing, _decode_deleted, Deleted(False)
)
INCR: Codec[KvIncr, Counter] = Codec(_decode_incr, _encode_incr, _encode_counter, _decode_counter)
INCR_TTL: Codec[KvIncrTtl, Counter] = Codec(
    _decode_incr_ttl, _encode_incr_ttl, _encode_counter, _decode_counter
)
TOUCH: Codec[KvExpire, Done] = Codec(_decode_touch, _encode_touch, _encode_nothing, _decode_done)
PERSIST: Codec[KvExpire, Done] = Codec(
    _decode_persist, _encode_persist, _encode_nothing, _decode_done
)
EXISTS: Codec[KvExists, Exists] = Codec(
    _decode_exists, _encode_exists, _encode_existence, _decode_existence
)
