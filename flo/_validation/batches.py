"""Splits many payloads into requests of limited size."""

from collections.abc import Callable, Iterable
from typing import TypeVar

from flo.exceptions import ValidationError

BATCH_ITEMS_MAX = 1000
BATCH_BYTES_MAX = 512 << 10
"""Half of a node's default limit for one request."""

_T = TypeVar("_T")


def items_of(items: Iterable[_T]) -> Iterable[_T]:
    """Refuses a single payload, which would be one item for each letter or key."""
    is_record = hasattr(items, "model_validate_json") and not hasattr(items, "root")
    if isinstance(items, str | bytes | bytearray | memoryview | dict) or is_record:
        raise ValidationError("items: expected a list of payloads")
    return items


def batches_of(items: Iterable[_T], size_of: Callable[[_T], int]) -> list[tuple[_T, ...]]:
    """Groups the items, in order, into as few requests as the limits allow."""
    batches: list[tuple[_T, ...]] = []
    batch: list[_T] = []
    bytes_in_batch = 0
    for item in items:
        size = size_of(item)
        if len(batch) == BATCH_ITEMS_MAX or (batch and bytes_in_batch + size > BATCH_BYTES_MAX):
            batches.append(tuple(batch))
            batch, bytes_in_batch = [], 0
        batch.append(item)
        bytes_in_batch += size
    return [*batches, tuple(batch)] if batch else batches
