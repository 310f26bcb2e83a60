"""Imports queues from an export."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from cluster.levels import KEPT_DEAD_LETTERS, OUTCOMES
from cluster.primitives.objects import forget_id, object_key
from cluster.primitives.queue import rows as rows
from cluster.primitives.queue.commands import make_queue
from cluster.primitives.queue.dedup import DedupEntry, get_dedup, remember
from cluster.primitives.queue.messages import DELAYED, LEASED, READY, Message, MessageBody
from cluster.primitives.queue.moves import DEAD_MAX, find, hold, offer
from cluster.primitives.queue.purge import dlq_purge, purge
from cluster.primitives.queue.rows import QUEUE_KIND, Queue
from cluster.primitives.transfer.marks import ImportProgress, find_mark, put_mark
from flo.wire.messages.export import (
    DEDUP_UNTIL_DELIVERED_AT,
    EXISTS,
    EXPIRED,
    LEFT,
    MESSAGE_DEAD,
    MESSAGE_EXCUSED_COUNT_AT,
    MESSAGE_LEASED,
    MESSAGE_PAYLOAD_AT,
    MESSAGE_READY,
    NUMBERED_ROW_AT,
    QUEUE_FIRST_PAUSE_MS_AT,
    REFUSED,
    ROW_KIND_AT,
    ROW_NAMES_END,
    THERE,
    WRITTEN,
    ExportRowKind,
    Numbered,
    Row,
)
from flo.wire.messages.outcomes import RetryBackoff

if TYPE_CHECKING:
    from cluster.primitives.context import Context


def import_queue(
    context: Context, source: int, numbered: list[Numbered], *, replace: bool
) -> list[int]:
    """Imports rows of one queue; returns the outcome of each."""
    kind, namespace, name = cast(
        "tuple[int, bytes, bytes]", numbered[0][NUMBERED_ROW_AT][:ROW_NAMES_END]
    )
    full = object_key(QUEUE_KIND, namespace, name)
    queue = context.queues.get(context.txn, full)
    mark = None if queue is None else find_mark(context.txn, queue.queue_id, source)
    if queue is None or mark is None:
        if kind != ExportRowKind.QUEUE:
            return [REFUSED if queue is None else LEFT] * len(numbered)
        if queue is not None:
            if not replace:
                return [EXISTS] + [LEFT] * (len(numbered) - 1)
            _give_up(context, queue, (namespace, name))
        queue, mark = make_queue(context, full), ImportProgress(source)
    outcomes: list[int] = []
    for number, row in numbered:
        if number < mark.number:
            outcomes.append(THERE)
            continue
        mark = mark._replace(number=number + 1)
        outcomes.append(_import_row(context, full, queue, row))
    put_mark(context.txn, queue.queue_id, mark)
    context.queues.changed(full, queue)
    return outcomes


def _give_up(context: Context, queue: Queue, names: tuple[bytes, bytes]) -> None:
    """Empties a queue that an imported one replaces."""
    for empty in (purge, dlq_purge):
        empty(context, (0, 0, 0, 0, *names))
    forget_id(context.txn, queue.live_id)


def _import_row(context: Context, full: bytes, queue: Queue, row: Row) -> int:
    if row[ROW_KIND_AT] == ExportRowKind.MESSAGE:
        return _import_message(context, full, queue, row)
    if row[ROW_KIND_AT] == ExportRowKind.DEDUP:
        return _import_dedup(context, queue, row)
    queue.delivery, queue.visibility_ms, queue.max_attempts, queue.last_sequence = cast(
        "tuple[int, int, int, int]", row[ROW_NAMES_END:QUEUE_FIRST_PAUSE_MS_AT]
    )
    if len(row) > QUEUE_FIRST_PAUSE_MS_AT:
        queue.retries = RetryBackoff(*cast("tuple[int, int]", row[QUEUE_FIRST_PAUSE_MS_AT:]))
    return WRITTEN


def _import_message(context: Context, full: bytes, queue: Queue, row: Row) -> int:
    sequence, state, until_ms, death, deliveries, priority, enqueued_at_ms = cast(
        "tuple[int, int, int, int, int, int, int]", row[ROW_NAMES_END:MESSAGE_PAYLOAD_AT]
    )
    payload = cast(bytes, row[MESSAGE_PAYLOAD_AT])
    excused, digest = (
        cast("tuple[int, bytes]", row[MESSAGE_EXCUSED_COUNT_AT:])
        if len(row) > MESSAGE_EXCUSED_COUNT_AT
        else (0, b"")
    )
    if rows.find_body(context.txn, queue.queue_id, sequence) is not None:
        return REFUSED
    if excused > deliveries or len(digest) not in (0, rows.DIGEST_BYTES):
        return REFUSED
    message = Message(READY, sequence, priority, len(payload))
    message.deliveries, message.excused, message.death = deliveries, excused, death
    message.dedup = rows.id_prefix(queue.queue_id) + digest if digest else b""
    if state == MESSAGE_DEAD:
        is_full = context.level < KEPT_DEAD_LETTERS and queue.dead >= DEAD_MAX
        if is_full or rows.has_dead(context.txn, queue.queue_id, death):
            return REFUSED
        rows.put_dead(context.txn, queue.queue_id, message)
        queue.dead += 1
        queue.dead_bytes += queue.counted(message)
        queue.last_death = max(queue.last_death, death)
    elif state == MESSAGE_READY:
        offer(context, full, queue, message)
    else:
        hold(context, queue, message, LEASED if state == MESSAGE_LEASED else DELAYED, until_ms)
    rows.insert_body(
        context.txn, queue.queue_id, sequence, MessageBody(enqueued_at_ms, priority, payload)
    )
    queue.nbytes += queue.counted(message)
    queue.last_sequence = max(queue.last_sequence, sequence)
    return WRITTEN


def _import_dedup(context: Context, queue: Queue, row: Row) -> int:
    """Its message was imported before, and may be done by now."""
    digest, sequence, until_ms = cast(
        "tuple[bytes, int, int]", row[ROW_NAMES_END:DEDUP_UNTIL_DELIVERED_AT]
    )
    key = rows.id_prefix(queue.queue_id) + digest
    known = DedupEntry(sequence, until_ms)
    message = find(context, queue, sequence) if context.level >= OUTCOMES else None
    if message is not None and message.dedup == key:
        waits = len(row) > DEDUP_UNTIL_DELIVERED_AT and not message.deliveries
        known = known._replace(home=queue.live_id, waits=int(waits))
    if until_ms <= context.stamp_ms and not known.waits:
        return EXPIRED
    if len(digest) != rows.DIGEST_BYTES or get_dedup(context.txn, key) is not None:
        return REFUSED
    remember(context, key, known)
    return WRITTEN
