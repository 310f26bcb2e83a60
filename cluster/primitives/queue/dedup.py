"""Deduplication keys: which message a key belongs to, and for how long.

A QUEUE_DEDUP row is `id, digest of the key -> sequence, until_ms`, with a timer. It holds the key
until that time, whatever becomes of the message. From level 5 on, the rows of messages that are not
done also have `home, waits`. Such a key is free as soon as the message was purged, which nobody has
to look for: the queue has another live id then. That of a delayed message waits for its first
delivery, so it has no timer before.
"""

from __future__ import annotations

from hashlib import blake2b
from struct import Struct
from typing import TYPE_CHECKING, NamedTuple

from cluster.primitives.queue import rows as rows
from cluster.primitives.queue.rows import DEDUP_TIMER, DIGEST_BYTES, MESSAGE_TIMER
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table
from cluster.state.timers import discard_timer

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.context import Context
    from cluster.primitives.queue.rows import Queue
    from cluster.state.store import ReadTransaction, WriteTransaction

DEDUP_MS = 300_000
"""How long a deduplication key is remembered after its message was enqueued; that of a delayed
message at least until it was delivered."""

_DONE = Struct("<QQ")
_OPEN = Struct("<QQQB")


class DedupEntry(NamedTuple):
    """The message that a deduplication key belongs to, and when the key expires.

    `home` is the queue's live id when the message got there; 0 if the key outlives the message. If
    it `waits`, it does not expire before the first delivery.
    """

    sequence: int
    until_ms: int
    home: int = 0
    waits: int = 0


def key_of(queue_id: int, name: bytes) -> bytes:
    """The key of the row for a deduplication key."""
    return rows.id_prefix(queue_id) + blake2b(name, digest_size=DIGEST_BYTES).digest()


def holder_of(context: Context, queue: Queue, key: bytes) -> int | None:
    """The sequence number of the message that has this key now."""
    known = get_dedup(context.txn, key)
    if known is None:
        return None
    expired = known.until_ms <= context.stamp_ms and not known.waits
    if not expired and is_held(context.txn, queue, known):
        return known.sequence
    # If it has expired, its timer has not run yet: a log entry runs a limited number of timers.
    forget(context, key, known)
    return None


def is_held(txn: ReadTransaction, queue: Queue, known: DedupEntry) -> bool:
    """Whether the message was not purged. Dead letters survive a purge of the others."""
    if not known.home:
        return True
    if known.home == queue.live_id:
        return not rows.is_purged_dead(txn, queue.queue_id, known.sequence)
    return rows.find_dead(txn, queue.queue_id, known.sequence) is not None


def remember(context: Context, key: bytes, known: DedupEntry) -> None:
    """Stores a free key."""
    _put(context.txn, key, known)
    if not known.waits:
        context.timers.insert(context.txn, known.until_ms, DEDUP_TIMER, key)


def keep(context: Context, key: bytes, sequence: int, home: int) -> None:
    """Called after the first delivery of a message with a key, when it moves to another live id,
    and with `home` 0 when it is done."""
    known = get_dedup(context.txn, key)
    if known is None or known.sequence != sequence:
        return  # It has expired; another message may have the key.
    if known.waits and known.until_ms <= context.stamp_ms:
        forget(context, key, known)
    elif known.waits:
        remember(context, key, known._replace(home=home, waits=0))
    elif known.home != home:
        _put(context.txn, key, known._replace(home=home))


def free(context: Context, key: bytes, sequence: int) -> None:
    """Forgets the key of a message that was discarded."""
    known = get_dedup(context.txn, key)
    if known is not None and known.sequence == sequence:
        forget(context, key, known)


def dedup_due(context: Context, what: bytes) -> None:
    """Deletes an expired deduplication key."""
    rows.delete_row(context.txn, Table.QUEUE_DEDUP, what)


def drop_ready(txn: WriteTransaction, key: bytes, row: bytes) -> None:
    """Deletes what belongs to a purged message that was ready."""
    ready = rows.decode_ready(key, row)
    rows.drop_purged_body(txn, Table.QUEUE_READY, key, ready.sequence)
    if ready.dedup:
        _drop(txn, ready.dedup, ready.sequence)


def drop_pending(txn: WriteTransaction, key: bytes, row: bytes) -> None:
    """Deletes what belongs to a purged message that was delayed or leased."""
    pending = rows.decode_pending(key, row)
    discard_timer(txn, pending.at_ms, MESSAGE_TIMER, key)
    sequence = rows.split_message_key(key)[1]
    rows.drop_purged_body(txn, Table.QUEUE_STATE, key, sequence)
    if pending.dedup:
        _drop(txn, pending.dedup, sequence)


def drop_dead(txn: WriteTransaction, key: bytes, row: bytes) -> None:
    """Deletes what belongs to a purged dead letter."""
    dead = rows.drop_purged_dead(txn, key, row)
    if dead.dedup:
        _drop(txn, dead.dedup, dead.sequence)


def drop_dedup(txn: WriteTransaction, key: bytes, row: bytes) -> None:
    """Deletes the timer of a deduplication key that is deleted with its queue."""
    known = _decode(key, row)
    if not known.waits:
        discard_timer(txn, known.until_ms, DEDUP_TIMER, key)


def get_dedup(txn: ReadTransaction, key: bytes) -> DedupEntry | None:
    row = txn.get(Table.QUEUE_DEDUP, key)
    return None if row is None else _decode(key, row)


def scan_dedups(
    txn: ReadTransaction, queue_id: int, after: bytes
) -> Iterator[tuple[bytes, DedupEntry]]:
    """Digests of deduplication keys after `after`, with their rows."""
    prefix = rows.id_prefix(queue_id)
    for key, row in txn.scan(Table.QUEUE_DEDUP, prefix + after + b"\x00" if after else prefix):
        if not key.startswith(prefix):
            return
        yield key[len(prefix) :], _decode(key, row)


def _put(txn: WriteTransaction, key: bytes, known: DedupEntry) -> None:
    row = _OPEN.pack(*known) if known.home else _DONE.pack(known.sequence, known.until_ms)
    txn.put(Table.QUEUE_DEDUP, key, seal(key, row))


def _decode(key: bytes, row: bytes) -> DedupEntry:
    stored = unseal(Table.QUEUE_DEDUP, key, row)
    return DedupEntry(*(_DONE if len(stored) == _DONE.size else _OPEN).unpack(stored))


def forget(context: Context, key: bytes, known: DedupEntry) -> None:
    """Deletes a key before its time."""
    rows.delete_row(context.txn, Table.QUEUE_DEDUP, key)
    if not known.waits:
        context.timers.remove(context.txn, known.until_ms, DEDUP_TIMER, key)


def _drop(txn: WriteTransaction, key: bytes, sequence: int) -> None:
    """Deletes the key of a purged message, unless another one has it now."""
    known = get_dedup(txn, key)
    if known is not None and known.sequence == sequence:
        txn.delete(Table.QUEUE_DEDUP, key)
        discard_timer(txn, known.until_ms, DEDUP_TIMER, key)
