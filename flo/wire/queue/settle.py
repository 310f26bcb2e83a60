"""The outcomes of a queue's deliveries, its pauses after failures, and its dead letters.

They are in v1 frames. Key: the queue.

    settle             value   count:u32 (sequence:u64 token:u32 outcome:u8 ?ms:u32)*
                       answer  count:u32 (place:u32)*: the reports that changed nothing
    set retries        value   first_ms:u32 max_ms:u32
    dlq requeue after  value   delay_ms:u64, then count:u32 (sequence:u64)*; without them all
                       answer  count:u64
    dlq page           value   limit:u32 cursor:u64
                       answer  cursor:u64, then messages as in v2 (`sdk.py`)
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.fields import Reader, optional_u32, u8, u32, u64
from flo.wire.limits import (
    QUEUE_DLQ_LIMIT_MAX,
    QUEUE_SEQUENCES_MAX,
    check_delay_ms,
    check_queue,
    check_range,
)
from flo.wire.messages.core import Done
from flo.wire.messages.outcomes import (
    SettleResult,
    check_outcome,
    decode_settled,
    encode_settled,
    read_retries,
    write_retries,
)
from flo.wire.messages.queue import (
    DeadLetterPage,
    MessageOutcomeReport,
    QueueDlqPage,
    QueueDlqRequeueDelayed,
    QueueMessages,
    QueuePurgeResult,
    QueueSetRetries,
    QueueSettle,
)
from flo.wire.queue.sdk import decode_messages_v2, encode_messages_v2
from flo.wire.tuples import build

if TYPE_CHECKING:
    from flo.wire.messages.core import Body

_REPORT: Final = Struct("<QIB")


def _decode_settle(payload: DecodedRequestPayload, _value_bytes_max: int) -> QueueSettle:
    check_queue(payload.namespace, payload.key)
    reader = Reader(payload.value)
    count = reader.u32()
    check_range("number of reports", count, least=0, most=QUEUE_SEQUENCES_MAX)
    items = tuple([_read_item(reader) for _ in range(count)])
    reader.finish()
    return build(QueueSettle, (payload.namespace, payload.key, items))


def _read_item(reader: Reader) -> MessageOutcomeReport:
    sequence, token, outcome = reader.integers(_REPORT)
    return build(
        MessageOutcomeReport, (sequence, token, check_outcome(outcome), reader.optional_u32())
    )


def _encode_settle(settle: QueueSettle) -> DecodedRequestPayload:
    parts = [u32(len(settle.items))]
    for sequence, token, outcome, ms in settle.items:
        parts += (u64(sequence), u32(token), u8(outcome), optional_u32(ms))
    return DecodedRequestPayload(settle.namespace, settle.queue, b"".join(parts))


def _decode_set_retries(payload: DecodedRequestPayload, _value_bytes_max: int) -> QueueSetRetries:
    check_queue(payload.namespace, payload.key)
    return QueueSetRetries(payload.namespace, payload.key, *read_retries(Reader(payload.value)))


def _encode_set_retries(request: QueueSetRetries) -> DecodedRequestPayload:
    return DecodedRequestPayload(
        request.namespace, request.queue, write_retries(request.retries, request.keeps)
    )


def _decode_requeue_after(
    payload: DecodedRequestPayload, _value_bytes_max: int
) -> QueueDlqRequeueDelayed:
    check_queue(payload.namespace, payload.key)
    reader = Reader(payload.value)
    delay_ms = check_delay_ms(reader.u64())
    sequences = None
    if reader.left:
        count = reader.u32()
        check_range("number of sequences", count, least=0, most=QUEUE_SEQUENCES_MAX)
        sequences = tuple(reader.u64() for _ in range(count))
    reader.finish()
    return QueueDlqRequeueDelayed(payload.namespace, payload.key, delay_ms, sequences)


def _encode_requeue_after(request: QueueDlqRequeueDelayed) -> DecodedRequestPayload:
    value = u64(request.delay_ms)
    if request.sequences is not None:
        value += u32(len(request.sequences)) + b"".join(map(u64, request.sequences))
    return DecodedRequestPayload(request.namespace, request.queue, value)


def _decode_dlq_page(payload: DecodedRequestPayload, _value_bytes_max: int) -> QueueDlqPage:
    check_queue(payload.namespace, payload.key)
    reader = Reader(payload.value)
    request = QueueDlqPage(payload.namespace, payload.key, reader.u32(), reader.u64())
    reader.finish()
    check_range("number of messages", request.limit, least=1, most=QUEUE_DLQ_LIMIT_MAX)
    return request


def _encode_dlq_page(request: QueueDlqPage) -> DecodedRequestPayload:
    value = u32(request.limit) + u64(request.cursor)
    return DecodedRequestPayload(request.namespace, request.queue, value)


def _encode_letters(page: DeadLetterPage) -> bytes:
    return u64(page.cursor) + encode_messages_v2(QueueMessages(page.messages))


def _decode_letters(data: bytes, request: QueueDlqPage) -> DeadLetterPage:
    reader = Reader(data)
    cursor = reader.u64()
    return DeadLetterPage(
        decode_messages_v2(reader.bytes_of(reader.left), request).messages, cursor
    )


def _encode_count(purged: QueuePurgeResult) -> bytes:
    return u64(purged.removed)


def _decode_count(data: bytes, _request: Body) -> QueuePurgeResult:
    reader = Reader(data)
    purged = QueuePurgeResult(reader.u64())
    reader.finish()
    return purged


def _encode_done(_done: Done) -> bytes:
    return b""


def _decode_done(_data: bytes, _request: Body) -> Done:
    return Done()


SETTLE: Codec[QueueSettle, SettleResult] = Codec(
    _decode_settle, _encode_settle, encode_settled, decode_settled
)
SET_RETRIES: Codec[QueueSetRetries, Done] = Codec(
    _decode_set_retries, _encode_set_retries, _encode_done, _decode_done
)
DLQ_REQUEUE_AFTER: Codec[QueueDlqRequeueDelayed, QueuePurgeResult] = Codec(
    _decode_requeue_after, _encode_requeue_after, _encode_count, _decode_count
)
DLQ_PAGE: Codec[QueueDlqPage, DeadLetterPage] = Codec(
    _decode_dlq_page, _encode_dlq_page, _encode_letters, _decode_letters
)
