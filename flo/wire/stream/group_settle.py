"""The outcomes of a group's deliveries, its pauses after failures, and its dead letters.

They are in v1 frames. Key: the stream.

    settle       value   group:b16 consumer:b16 count:u32
                         (timestamp_ms:u64 sequence:u64 token:u32 outcome:u8 ?ms:u32)*
                 answer  count:u32 (place:u32)*: the reports that changed nothing
    set retries  value   group:b16 first_ms:u32 max_ms:u32
    dlq list     value   group:b16 timestamp_ms:u64 sequence:u64 limit:u32
                 answer  as a claim
    dlq requeue  value   group:b16 ids delay_ms:u32
    dlq purge    value   group:b16
                 answer  removed:u64
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.fields import Reader, b16, optional_u32, u32, u64
from flo.wire.limits import GROUP_IDS_MAX, check_range
from flo.wire.messages.group import (
    Claimed,
    GroupClaim,
    GroupDlqList,
    GroupDlqPurge,
    GroupDlqRequeue,
    GroupSetRetries,
    GroupSettle,
    RecordOutcomeReport,
)
from flo.wire.messages.outcomes import (
    SettleResult,
    check_outcome,
    decode_settled,
    encode_settled,
    read_retries,
    write_retries,
)
from flo.wire.messages.queue import QueuePurgeResult
from flo.wire.messages.stream import StreamId
from flo.wire.stream.fields import ID, check_name, limit_of, pack, read_id, read_ids, write_ids
from flo.wire.stream.group import CLAIM_V1, decode_done, encode_done, read_group
from flo.wire.tuples import build

if TYPE_CHECKING:
    from flo.wire.messages.core import Body, Done

_REPORT: Final = Struct("<QQIB")


def _decode_settle(payload: DecodedRequestPayload, _value_bytes_max: int) -> GroupSettle:
    namespace, stream, group, reader = read_group(payload)
    consumer = reader.b16()
    if consumer:
        check_name("consumer name", consumer)
    count = reader.u32()
    check_range("number of reports", count, least=0, most=GROUP_IDS_MAX)
    items = tuple([_read_item(reader) for _ in range(count)])
    reader.finish()
    return build(GroupSettle, (namespace, stream, group, consumer, items))


def _read_item(reader: Reader) -> RecordOutcomeReport:
    timestamp_ms, sequence, token, outcome = reader.integers(_REPORT)
    place = build(StreamId, (timestamp_ms, sequence))
    return build(RecordOutcomeReport, (place, token, check_outcome(outcome), reader.optional_u32()))


def _encode_settle(settle: GroupSettle) -> DecodedRequestPayload:
    parts = [b16(settle.group), b16(settle.consumer), u32(len(settle.items))]
    for place, token, outcome, ms in settle.items:
        parts += (pack(_REPORT, *place, token, outcome), optional_u32(ms))
    return DecodedRequestPayload(settle.namespace, settle.stream, b"".join(parts))


def _decode_set_retries(payload: DecodedRequestPayload, _value_bytes_max: int) -> GroupSetRetries:
    namespace, stream, group, reader = read_group(payload)
    return GroupSetRetries(namespace, stream, group, *read_retries(reader))


def _encode_set_retries(request: GroupSetRetries) -> DecodedRequestPayload:
    value = b16(request.group) + write_retries(request.retries, request.keeps)
    return DecodedRequestPayload(request.namespace, request.stream, value)


def _decode_dlq_list(payload: DecodedRequestPayload, _value_bytes_max: int) -> GroupDlqList:
    namespace, stream, group, reader = read_group(payload)
    start, limit = read_id(reader), reader.u32()
    reader.finish()
    return GroupDlqList(namespace, stream, group, start, limit_of(limit))


def _encode_dlq_list(request: GroupDlqList) -> DecodedRequestPayload:
    value = b16(request.group) + pack(ID, *request.start) + u32(request.limit)
    return DecodedRequestPayload(request.namespace, request.stream, value)


def _decode_letters(data: bytes, request: GroupDlqList) -> Claimed:
    # Only the response is that of a claim.
    claim = GroupClaim(request.namespace, request.stream, request.group, b"", 0)
    return CLAIM_V1.decode_result(data, claim)


def _decode_dlq_requeue(payload: DecodedRequestPayload, _value_bytes_max: int) -> GroupDlqRequeue:
    namespace, stream, group, reader = read_group(payload)
    ids, delay_ms = read_ids(reader), reader.u32()
    reader.finish()
    check_range("number of ids", len(ids), least=0, most=GROUP_IDS_MAX)
    return GroupDlqRequeue(namespace, stream, group, ids, delay_ms)


def _encode_dlq_requeue(request: GroupDlqRequeue) -> DecodedRequestPayload:
    value = b16(request.group) + write_ids(request.ids) + u32(request.delay_ms)
    return DecodedRequestPayload(request.namespace, request.stream, value)


def _decode_dlq_purge(payload: DecodedRequestPayload, _value_bytes_max: int) -> GroupDlqPurge:
    namespace, stream, group, reader = read_group(payload)
    reader.finish()
    return GroupDlqPurge(namespace, stream, group)


def _encode_dlq_purge(request: GroupDlqPurge) -> DecodedRequestPayload:
    return DecodedRequestPayload(request.namespace, request.stream, b16(request.group))


def _encode_purged(purged: QueuePurgeResult) -> bytes:
    return u64(purged.removed)


def _decode_purged(data: bytes, _request: Body) -> QueuePurgeResult:
    reader = Reader(data)
    purged = QueuePurgeResult(reader.u64())
    reader.finish()
    return purged


SETTLE: Codec[GroupSettle, SettleResult] = Codec(
    _decode_settle, _encode_settle, encode_settled, decode_settled
)
SET_RETRIES: Codec[GroupSetRetries, Done] = Codec(
    _decode_set_retries, _encode_set_retries, encode_done, decode_done
)
DLQ_LIST: Codec[GroupDlqList, Claimed] = Codec(
    _decode_dlq_list,
    _encode_dlq_list,
    CLAIM_V1.encode_result,
    _decode_letters,
    encode_detailed=CLAIM_V1.encode_detailed,
)
DLQ_REQUEUE: Codec[GroupDlqRequeue, Done] = Codec(
    _decode_dlq_requeue, _encode_dlq_requeue, encode_done, decode_done
)
DLQ_PURGE: Codec[GroupDlqPurge, QueuePurgeResult] = Codec(
    _decode_dlq_purge, _encode_dlq_purge, _encode_purged, _decode_purged
)
