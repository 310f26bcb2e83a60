"""Whether new messages fit within the limits of their queue."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from cluster.primitives.queue import dedup
from cluster.primitives.queue.layouts import ENQUEUE
from cluster.primitives.queue.rows import queue_key
from cluster.state.commands import CODE_AT, NESTED_NAME_AT, NESTED_NAMESPACE_AT, QUEUE_FULL
from flo.wire.messages.outcomes import ACK_MESSAGE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.queue.layouts import BatchItem
    from cluster.state.commands import Result


def refuse_items(context: Context, full: bytes, items: Sequence[BatchItem]) -> Result | None:
    """A refusal unless all fit. An item that its deduplication key skips needs no space."""
    limits = context.quotas.queues.get(full)
    if limits is None:
        return None
    queue = context.queues.get(context.txn, full)
    if queue is None:
        return None
    count = nbytes = 0
    seen: set[bytes] = set()
    for payload, _, _, name in items:
        if name is not None:
            key = dedup.key_of(queue.queue_id, name)
            if key in seen or dedup.holder_of(context, queue, key) is not None:
                continue
            seen.add(key)
        count += 1
        nbytes += len(payload)
    return refuse_excess(full, (queue.held, queue.held_bytes), limits, (count, nbytes))


def refuse_excess(
    full: bytes, used: tuple[int, int], limits: tuple[int, int], added: tuple[int, int]
) -> Result | None:
    """Each pair has messages and bytes."""
    if added[0] and 0 < limits[0] < used[0] + added[0]:
        return QUEUE_FULL, full[2:], b"messages", limits[0], used[0], added[0]
    if added[0] and 0 < limits[1] < used[1] + added[1]:
        return QUEUE_FULL, full[2:], b"bytes", limits[1], used[1], added[1]
    return None


def enqueued_by(posts: Sequence[Any]) -> dict[bytes, list[BatchItem]]:
    """The messages among posts, by the full key of their queue."""
    items: dict[bytes, list[BatchItem]] = {}
    for post in posts:
        if post[CODE_AT] == ENQUEUE:
            _, namespace, name, payload, priority, delay_ms, dedup_key = post
            item = (payload, priority, delay_ms, dedup_key)
            items.setdefault(queue_key(namespace, name), []).append(item)
    return items


def refuse_enqueues(
    context: Context, posts: Sequence[Any], conditions: Sequence[Any]
) -> Result | None:
    """A refusal if a commit would exceed the limit of a queue in its own partition. A queue whose
    message it acknowledges is exempt, or its consumers would wait for themselves."""
    consumed = {
        queue_key(each[NESTED_NAMESPACE_AT], each[NESTED_NAME_AT])
        for each in conditions
        if each[CODE_AT] == ACK_MESSAGE
    }
    for full, items in enqueued_by(posts).items():
        refusal = None if full in consumed else refuse_items(context, full, items)
        if refusal is not None:
            return refusal
    return None
