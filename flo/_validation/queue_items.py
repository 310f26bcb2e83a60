"""Converts messages of queues to the wire format and back."""

from collections.abc import Iterable
from typing import cast

from flo._validation.batches import batches_of
from flo._validation.checks import ms_within, whole
from flo._validation.names import encode_text
from flo._validation.payloads import payload_of
from flo.exceptions import ValidationError
from flo.queue_types import DequeueResult, Message, MessageSeq, QueueItem
from flo.wire.limits import TTL_MS_MAX
from flo.wire.messages import queue as wire
from flo.wire.messages.core import Result

_DEDUP_KEY_BYTES_MAX = 255
_CURSOR_BYTES = 8


def item_of(item: QueueItem) -> wire.QueueItem:
    """Checks and converts one message."""
    whole("priority", item.priority)
    if not 0 <= item.priority <= 255:
        raise ValidationError(
            f"priority of {item.priority}: must be 0 to 255 (lower numbers are delivered first)"
        )
    delay_ms = ms_within("delay_ms", item.delay_ms, 0, TTL_MS_MAX)
    key = item.dedup_key
    encoded = key if key is None or isinstance(key, bytes) else encode_text(key, "dedup_key")
    if encoded is not None and len(encoded) > _DEDUP_KEY_BYTES_MAX:
        raise ValidationError(
            f"dedup_key of {len(encoded)} bytes: at most {_DEDUP_KEY_BYTES_MAX} allowed"
        )
    return wire.QueueItem(payload_of(item.payload), item.priority, delay_ms, encoded or None)


def steps_of(items: Iterable[wire.QueueItem]) -> list[tuple[wire.QueueItem, ...]]:
    """Groups messages into requests."""
    return batches_of(items, _size_of)


def messages_of(result: Result) -> DequeueResult:
    """Converts a response with messages."""
    found = cast(wire.QueueMessages, result).messages
    return DequeueResult(
        [
            Message(MessageSeq(sequence, token), payload, at_ms, deliveries, priority)
            for sequence, payload, at_ms, deliveries, priority, token in found
        ]
    )


def page_of(result: Result) -> DequeueResult:
    """Converts a page of dead letters."""
    messages, cursor = cast(wire.DeadLetterPage, result)
    page = messages_of(wire.QueueMessages(messages))
    page.cursor = cursor.to_bytes(_CURSOR_BYTES) if cursor else None
    return page


def read_cursor(cursor: object) -> int:
    if cursor is None:
        return 0
    if not isinstance(cursor, bytes) or len(cursor) not in (0, _CURSOR_BYTES):
        raise ValidationError("invalid cursor: pass that of the previous page of dead letters")
    return int.from_bytes(cursor)


def _size_of(item: wire.QueueItem) -> int:
    return len(item.payload) + len(item.dedup_key or b"")
