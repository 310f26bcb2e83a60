"""The rules of keys for requests that were not read from the wire, see `rules`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flo.wire.limits import (
    HISTORY_ENTRIES_MAX,
    I64_MAX,
    I64_MIN,
    JSON_PATH_BYTES_MAX,
    MGET_KEYS_MAX,
    TTL_MS_MAX,
    U64_MAX,
    V1_CURSOR_BYTES_MAX,
    V1_SCAN_LIMIT_MAX,
    WAIT_MS_MAX,
    check_key,
    check_prefix,
    in_range,
    is_flag,
)

if TYPE_CHECKING:
    from flo.wire.messages.core import (
        KvDelete,
        KvExists,
        KvExpire,
        KvGet,
        KvIncr,
        KvMget,
        KvPut,
        KvScan,
    )
    from flo.wire.messages.kv import KvHistory, KvJsonDelete, KvJsonGet, KvJsonSet


def put(put: KvPut, value_bytes_max: int) -> bool:
    namespace, key, value, ttl_ms, if_absent, if_present, cas, _, txn = put
    check_key(namespace, key)
    return (
        len(value) <= value_bytes_max
        and (ttl_ms is None or in_range(ttl_ms, 1, TTL_MS_MAX))
        and is_flag(if_absent)
        and is_flag(if_present)
        and (cas is None or in_range(cas, 0, U64_MAX))
        and (txn is None or in_range(txn, 0, U64_MAX))
    )


def get(get: KvGet, _value_bytes_max: int) -> bool:
    namespace, key, wait_ms, wait_for_change, _, txn = get
    check_key(namespace, key)
    return (
        in_range(wait_ms, 0, WAIT_MS_MAX)
        and is_flag(wait_for_change)
        and (txn is None or in_range(txn, 0, U64_MAX))
    )


def mget(mget: KvMget, _value_bytes_max: int) -> bool:
    for key in mget.keys:
        check_key(mget.namespace, key)
    return 1 <= len(mget.keys) <= MGET_KEYS_MAX


def delete(delete: KvDelete, _value_bytes_max: int) -> bool:
    namespace, key, cas, _, txn = delete
    check_key(namespace, key)
    return (cas is None or in_range(cas, 0, U64_MAX)) and (txn is None or in_range(txn, 0, U64_MAX))


def scan(scan: KvScan, _value_bytes_max: int) -> bool:
    namespace, prefix, limit, cursor, keys_only = scan
    check_prefix(namespace, prefix)
    return (
        (limit is None or in_range(limit, 1, V1_SCAN_LIMIT_MAX))
        and len(cursor) <= V1_CURSOR_BYTES_MAX
        and is_flag(keys_only)
    )


def incr(incr: KvIncr, _value_bytes_max: int) -> bool:
    namespace, key, delta, _, txn = incr
    check_key(namespace, key)
    return in_range(delta, I64_MIN, I64_MAX) and (txn is None or in_range(txn, 0, U64_MAX))


def expire(expire: KvExpire, _value_bytes_max: int) -> bool:
    namespace, key, ttl_ms, cas, _, txn = expire
    check_key(namespace, key)
    return (
        in_range(ttl_ms, 0, TTL_MS_MAX)
        and (cas is None or in_range(cas, 0, U64_MAX))
        and (txn is None or in_range(txn, 0, U64_MAX))
    )


def exists(exists: KvExists, _value_bytes_max: int) -> bool:
    check_key(exists.namespace, exists.key)
    return exists.txn is None or in_range(exists.txn, 0, U64_MAX)


def history(history: KvHistory, _value_bytes_max: int) -> bool:
    check_key(history.namespace, history.key)
    return history.limit is None or in_range(history.limit, 1, HISTORY_ENTRIES_MAX)


def json_path(request: KvJsonGet | KvJsonDelete, _value_bytes_max: int) -> bool:
    check_key(request.namespace, request.key)
    return len(request.path) <= JSON_PATH_BYTES_MAX


def json_set(request: KvJsonSet, value_bytes_max: int) -> bool:
    check_key(request.namespace, request.key)
    return len(request.path) <= JSON_PATH_BYTES_MAX and len(request.document) <= value_bytes_max
