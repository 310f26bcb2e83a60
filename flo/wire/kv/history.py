"""The versions of a key, in both revisions.

            v1                                        v2
request     option limit                              ?limit:u32 ?routing_key:b16
answer      count:u32                                 count:u8
            (version:u64 at_ms:i64 value:b32)*        the same

In a detailed response, the version of a counter has its highest bit set.
"""

from __future__ import annotations

from flo.wire.codec import tlv
from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.counters import COUNTER_MARK
from flo.wire.fields import Reader, b32, i64, optional_b16, optional_u32, u8, u32, u64
from flo.wire.limits import HISTORY_ENTRIES_MAX, check_key, check_range, check_routing_key
from flo.wire.messages.kv import History, HistoryEntry, KvHistory


def _decode_v1(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvHistory:
    namespace, key, _, options, _ = payload
    check_key(namespace, key)
    tlv.refuse_transaction(options)
    limit = tlv.integer_option(options, tlv.LIMIT, 4)
    # v1 clients check no maximum; there are never more versions than this.
    limit = min(limit, HISTORY_ENTRIES_MAX) if limit else None
    return KvHistory(namespace, key, limit, options.get(tlv.ROUTING_KEY))


def _encode_v1(history: KvHistory) -> DecodedRequestPayload:
    options: dict[int, bytes] = {}
    if history.routing_key is not None:
        options[tlv.ROUTING_KEY] = history.routing_key
    if history.limit is not None:
        options[tlv.LIMIT] = u32(history.limit)
    return DecodedRequestPayload(history.namespace, history.key, b"", options)


def _encode_entries(history: History) -> bytes:
    return b"".join(
        u64(version) + i64(at_ms) + b32(value) for version, at_ms, value, _ in history.entries
    )


def _read_entries(reader: Reader, count: int) -> History:
    return History(tuple(_read_entry(reader) for _ in range(count)))


def _read_entry(reader: Reader) -> HistoryEntry:
    version, at_ms, value = reader.u64(), reader.i64(), reader.b32()
    return HistoryEntry(version & ~COUNTER_MARK, at_ms, value, version >= COUNTER_MARK)


def _encode_history_v1(history: History) -> bytes:
    return u32(len(history.entries)) + _encode_entries(history)


def _encode_marked_history(history: History) -> bytes:
    entries = tuple(
        entry._replace(version=entry.version | COUNTER_MARK) if entry.counter else entry
        for entry in history.entries
    )
    return _encode_history_v1(History(entries))


def _decode_history_v1(data: bytes, _history: KvHistory) -> History:
    reader = Reader(data)
    return _read_entries(reader, reader.u32())


def _decode_v2(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvHistory:
    namespace, key, body, _, _ = payload
    reader = Reader(body)
    limit, routing_key = reader.optional_u32(), reader.optional_b16()
    reader.finish()
    check_key(namespace, key)
    if limit is not None:
        check_range("history limit", limit, least=1, most=HISTORY_ENTRIES_MAX)
    return KvHistory(namespace, key, limit, check_routing_key(routing_key))


def _encode_v2(history: KvHistory) -> DecodedRequestPayload:
    body = optional_u32(history.limit) + optional_b16(history.routing_key)
    return DecodedRequestPayload(history.namespace, history.key, body)


def _encode_history_v2(history: History) -> bytes:
    return u8(len(history.entries)) + _encode_entries(history)


def _decode_history_v2(data: bytes, _history: KvHistory) -> History:
    reader = Reader(data)
    result = _read_entries(reader, reader.u8())
    reader.finish()
    return result


V1: Codec[KvHistory, History] = Codec(
    _decode_v1,
    _encode_v1,
    _encode_history_v1,
    _decode_history_v1,
    encode_detailed=_encode_marked_history,
)
V2: Codec[KvHistory, History] = Codec(
    _decode_v2, _encode_v2, _encode_history_v2, _decode_history_v2
)
