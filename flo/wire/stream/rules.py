"""The rules of streams and groups for requests that were not read from the wire, see `rules`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flo.wire.limits import (
    APPEND_RECORDS_MAX,
    GROUP_IDS_MAX,
    READ_LIMIT_MAX,
    U16_MAX,
    U32_MAX,
    U64_MAX,
    WAIT_MS_MAX,
    check_stream,
    in_range,
    is_flag,
)
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.stream.fields import check_name, check_text

if TYPE_CHECKING:
    from flo.wire.messages.group import (
        GroupAck,
        GroupClaim,
        GroupJoin,
        GroupLeave,
        GroupNack,
        GroupPending,
        GroupRead,
        GroupSettle,
        GroupTouch,
        RecordOutcomeReport,
    )
    from flo.wire.messages.stream import StreamAppend, StreamId, StreamInfo, StreamRead


def append(append: StreamAppend, value_bytes_max: int) -> bool:
    namespace, stream, records, partition, _ = append
    check_stream(namespace, stream)
    if partition is not None and not in_range(partition, 0, U32_MAX):
        return False
    if len(records) == 1 and not records[0].headers:
        return len(records[0].payload) <= value_bytes_max
    texts = [text for record in records for header in record.headers for text in header]
    texts_bytes = sum(map(len, texts))
    for text in texts:
        check_text("header", text)
    # The records are encoded as one value, in which a length or count takes less than 8 bytes.
    lengths_bytes = 8 * (1 + len(records) + len(texts))
    payloads_bytes = sum(len(record.payload) for record in records)
    return (
        1 <= len(records) <= APPEND_RECORDS_MAX
        # Then no header is too long for its field, and no record has too many.
        and len(texts) + texts_bytes <= U16_MAX
        and lengths_bytes + texts_bytes + payloads_bytes <= value_bytes_max
    )


def read(read: StreamRead, _value_bytes_max: int) -> bool:
    namespace, stream, start, end, tail, partition, limit, wait_ms, _ = read
    check_stream(namespace, stream)
    return (
        (start is None or _is_id(start))
        and (end is None or _is_id(end))
        and is_flag(tail)
        and (partition is None or in_range(partition, 0, U32_MAX))
        and in_range(limit, 1, READ_LIMIT_MAX)
        and in_range(wait_ms, 0, WAIT_MS_MAX)
    )


def _is_id(place: StreamId) -> bool:
    timestamp_ms, sequence = place
    return in_range(timestamp_ms, 0, U64_MAX) and in_range(sequence, 0, U64_MAX)


def info(info: StreamInfo, _value_bytes_max: int) -> bool:
    check_stream(info.namespace, info.stream)
    return True


# --- groups ---


def group_member(
    request: GroupJoin | GroupLeave | GroupRead | GroupClaim, _value_bytes_max: int
) -> bool:
    check_stream(request.namespace, request.stream)
    check_name("group name", request.group)
    check_name("consumer name", request.consumer)
    return True


def group_read(read: GroupRead, value_bytes_max: int) -> bool:
    return (
        group_member(read, value_bytes_max)
        and in_range(read.limit, 1, READ_LIMIT_MAX)
        and in_range(read.wait_ms, 0, WAIT_MS_MAX)
        and is_flag(read.free_keys)
    )


def group_claim(claim: GroupClaim, value_bytes_max: int) -> bool:
    return (
        group_member(claim, value_bytes_max)
        and in_range(claim.min_idle_ms, 0, U32_MAX)
        and _is_id(claim.start)
        and in_range(claim.limit, 1, READ_LIMIT_MAX)
    )


def group_acked(request: GroupAck | GroupNack | GroupTouch, _value_bytes_max: int) -> bool:
    check_stream(request.namespace, request.stream)
    check_name("group name", request.group)
    if request.consumer != b"":
        check_name("consumer name", request.consumer)
    return all(map(_is_id, request.ids))


def group_nack(nack: GroupNack, value_bytes_max: int) -> bool:
    return in_range(nack.delay_ms, 0, U32_MAX) and group_acked(nack, value_bytes_max)


def group_touch(touch: GroupTouch, value_bytes_max: int) -> bool:
    extend_ms = touch.extend_ms
    return (extend_ms is None or in_range(extend_ms, 0, U32_MAX)) and group_acked(
        touch, value_bytes_max
    )


def group_settle(settle: GroupSettle, _value_bytes_max: int) -> bool:
    check_stream(settle.namespace, settle.stream)
    check_name("group name", settle.group)
    if settle.consumer != b"":
        check_name("consumer name", settle.consumer)
    return len(settle.items) <= GROUP_IDS_MAX and all(map(_is_report, settle.items))


def _is_report(report: RecordOutcomeReport) -> bool:
    place, token, outcome, ms = report
    return (
        _is_id(place)
        and in_range(token, 0, U32_MAX)
        and type(outcome) is DeliveryOutcome
        and (ms is None or in_range(ms, 0, U32_MAX))
    )


def group_pending(pending: GroupPending, _value_bytes_max: int) -> bool:
    check_stream(pending.namespace, pending.stream)
    check_name("group name", pending.group)
    return pending.consumer is None or bool(check_name("consumer name", pending.consumer))
