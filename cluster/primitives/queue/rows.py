"""Table rows of queues: their records and messages.

A message has a QUEUE_BODY row, which never changes, and a row that tells which of four states it is
in:

    ready             QUEUE_READY   live id, priority, sequence -> deliveries, size, more
    delayed, leased   QUEUE_STATE   live id, sequence -> state, time, deliveries, priority, size,
                                    more
                      and a timer for that time
    dead              QUEUE_DEAD    id, number of the death -> sequence, deliveries, priority, size,
                                    more
                      and QUEUE_STATE id, sequence -> that number

`more` is empty for most messages. It has the number of excused deliveries if there are any, and the
key of the message's row in QUEUE_DEDUP if it has one; see `dedup.py`.

Purged dead letters may have their rows for a while, and are then known by the garbage range that
covers their deaths; see `purge.py`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import islice
from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.primitives.queue.front import ReadyMessageCache
from cluster.primitives.queue.messages import DEAD, LEASED, READY, Message, MessageBody
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.garbage import last_of_garbage
from cluster.state.overlay import delete_known
from cluster.state.store import Table
from flo.wire.messages.outcomes import RetryBackoff

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.state.store import ReadTransaction, WriteTransaction

QUEUE_KIND: Final = b"q"
VISIBILITY_MS_DEFAULT: Final = 30_000
MAX_ATTEMPTS_DEFAULT: Final = 5
RETRIES_DEFAULT: Final = RetryBackoff()
ALL_UNCOUNTED: Final = 2**64 - 1

MESSAGE_TIMER: Final = 1
"""Timer kind of a delayed or leased message; the timer holds its live id and sequence number."""
DEDUP_TIMER: Final = 2
"""Timer kind of a deduplication key; the timer holds the key of its row."""

_QUEUE: Final = Struct("<QQQQQQQQBIH")
_RETRIES: Final = Struct("<II")
_SIZES: Final = Struct("<QQQ")
_BODY: Final = Struct("<QB")  # enqueued_at_ms, priority; the payload follows
_READY_KEY: Final = Struct(">QBQ")
_READY: Final = Struct("<II")
_PENDING: Final = Struct("<BQIBI")
_DEAD: Final = Struct("<QIBI")
_EXCUSED: Final = Struct("<I")
_NUMBER: Final = Struct("<Q")
_PAIR: Final = Struct(">QQ")
_pair: Final = _PAIR.pack
_pack_id: Final = Struct(">Q").pack
# Every message passes these, so their methods are looked up once.
_pack_body: Final = _BODY.pack
_unpack_body: Final = _BODY.unpack_from
_pack_ready_key: Final = _READY_KEY.pack
_unpack_ready_key: Final = _READY_KEY.unpack
_pack_ready: Final = _READY.pack
_unpack_ready: Final = _READY.unpack_from
_BODIES: Final = Table.QUEUE_BODY
_READIES: Final = Table.QUEUE_READY
_BODY_BYTES: Final[int] = _BODY.size
_READY_BYTES: Final[int] = _READY.size
DIGEST_BYTES: Final = 16
DEDUP_KEY_BYTES: Final = 8 + DIGEST_BYTES


@dataclass(slots=True)
class Queue:
    """The record of a queue: its counts and settings. Sequence numbers start at 1.

    `queue_id` never changes. `live_id`, which all messages but dead letters are stored under, is
    replaced by a purge.
    """

    queue_id: int
    live_id: int
    last_sequence: int = 0
    ready: int = 0
    delayed: int = 0
    leased: int = 0
    dead: int = 0
    last_death: int = 0
    delivery: int = 0
    visibility_ms: int = VISIBILITY_MS_DEFAULT
    max_attempts: int = MAX_ATTEMPTS_DEFAULT
    retries: RetryBackoff = RETRIES_DEFAULT
    nbytes: int = 0
    dead_bytes: int = 0
    """Payload bytes of all messages, and of the dead letters among them."""
    uncounted: int = ALL_UNCOUNTED
    """Both lack the messages up to this sequence number; see `backfill.py`."""
    front: ReadyMessageCache = field(default_factory=ReadyMessageCache, repr=False, compare=False)
    """A cache of rows, which is not stored with the record."""

    @property
    def held(self) -> int:
        """The messages that count against a limit: all but dead letters."""
        return self.ready + self.delayed + self.leased

    @property
    def held_bytes(self) -> int:
        return self.nbytes - self.dead_bytes

    def counted(self, message: Message) -> int:
        """What a message contributes to `nbytes`."""
        return message.size if message.sequence > self.uncounted else 0

    def encode(self) -> bytes:
        record = _QUEUE.pack(
            self.queue_id,
            self.live_id,
            self.last_sequence,
            self.ready,
            self.delayed,
            self.leased,
            self.dead,
            self.last_death,
            self.delivery,
            self.visibility_ms,
            self.max_attempts,
        )
        if self.uncounted != ALL_UNCOUNTED:
            sizes = _SIZES.pack(self.nbytes, self.dead_bytes, self.uncounted)
            return record + _RETRIES.pack(*self.retries) + sizes
        return record if self.retries == RETRIES_DEFAULT else record + _RETRIES.pack(*self.retries)


def decode_queue(body: bytes) -> Queue:
    queue = Queue(*_QUEUE.unpack_from(body))
    if len(body) > _QUEUE.size:
        queue.retries = RetryBackoff(*_RETRIES.unpack_from(body, _QUEUE.size))
    sizes_at = _QUEUE.size + _RETRIES.size
    if len(body) > sizes_at:
        queue.nbytes, queue.dead_bytes, queue.uncounted = _SIZES.unpack_from(body, sizes_at)
    return queue


def queue_key(namespace: bytes, name: bytes) -> bytes:
    """The `object_key` of a queue, made in one step."""
    return b"".join((b"\x00q", namespace, b"\x00", name))


message_key: Final = _pair
"""Key from an id and a sequence number (or death number), in all tables but QUEUE_READY and
QUEUE_DEDUP."""
split_message_key: Final = _PAIR.unpack
id_prefix: Final = _pack_id
"""Common prefix of all keys of an id."""


def _pack_more(message: Message) -> bytes:
    return _EXCUSED.pack(message.excused) + message.dedup if message.excused else message.dedup


def _read_more(message: Message, row: bytes, start: int) -> None:
    """Reads the excused deliveries and the deduplication key from the end of a row."""
    if len(row) == start:
        return
    if (len(row) - start) % DEDUP_KEY_BYTES:
        message.excused = _EXCUSED.unpack_from(row, start)[0]
        start += _EXCUSED.size
    message.dedup = row[start:]


# --- bodies ---


def insert_body(txn: WriteTransaction, queue_id: int, sequence: int, body: MessageBody) -> None:
    key = _pair(queue_id, sequence)
    head = _pack_body(body.enqueued_at_ms, body.priority)
    txn.insert(Table.QUEUE_BODY, key, seal(key, head + body.payload))


def find_body(txn: ReadTransaction, queue_id: int, sequence: int) -> MessageBody | None:
    key = _pair(queue_id, sequence)
    row = txn.get(_BODIES, key)
    if row is None:
        return None
    return _decode_body(key, row)


def get_body(txn: ReadTransaction, queue_id: int, sequence: int) -> MessageBody:
    """The body of an existing message. Raises `CorruptState`."""
    body = find_body(txn, queue_id, sequence)
    if body is None:
        key = _pair(queue_id, sequence)
        raise corrupt(Table.QUEUE_BODY, key, "the body of a queue message is missing")
    return body


def scan_bodies(
    txn: ReadTransaction, queue_id: int, after: int
) -> Iterator[tuple[int, MessageBody]]:
    """Sequence numbers and bodies after `after`, including those of purged messages."""
    prefix = _pack_id(queue_id)
    for key, row in txn.scan(Table.QUEUE_BODY, _pair(queue_id, after) + b"\x00"):
        if not key.startswith(prefix):
            return
        yield _PAIR.unpack(key)[1], _decode_body(key, row)


def scan_bodies_back(
    txn: ReadTransaction, queue_id: int, last: int
) -> Iterator[tuple[int, MessageBody]]:
    """The same from `last` down."""
    prefix = _pack_id(queue_id)
    for key, row in txn.scan_back(Table.QUEUE_BODY, _pair(queue_id, last)):
        if not key.startswith(prefix):
            return
        yield _PAIR.unpack(key)[1], _decode_body(key, row)


def _decode_body(key: bytes, row: bytes) -> MessageBody:
    stored = unseal(_BODIES, key, row)
    enqueued_at_ms, priority = _unpack_body(stored)
    return MessageBody(enqueued_at_ms, priority, stored[_BODY_BYTES:])


def delete_body(txn: WriteTransaction, queue_id: int, sequence: int) -> None:
    delete_known(txn, _BODIES, _pair(queue_id, sequence))


# --- ready ---


def insert_ready(txn: WriteTransaction, live_id: int, message: Message) -> None:
    """Also sets the `key` of the message."""
    key = message.key = _pack_ready_key(live_id, message.priority, message.sequence)
    row = _pack_ready(message.deliveries, message.size) + _pack_more(message)
    txn.insert(Table.QUEUE_READY, key, seal(key, row))


def find_ready(txn: ReadTransaction, live_id: int, priority: int, sequence: int) -> Message | None:
    key = _pack_ready_key(live_id, priority, sequence)
    row = txn.get(Table.QUEUE_READY, key)
    return None if row is None else decode_ready(key, row)


def scan_ready(txn: ReadTransaction, live_id: int) -> Iterator[Message]:
    """Ready messages in order of delivery."""
    prefix = _pack_id(live_id)
    for key, row in txn.scan(Table.QUEUE_READY, prefix):
        if not key.startswith(prefix):
            return
        yield decode_ready(key, row)


def first_ready(txn: ReadTransaction, queue: Queue, count: int) -> list[Message]:
    """The next messages to deliver: at least `count`, if there are so many. The list is the front
    of the queue itself, and changes with it."""
    front = queue.front
    wanted = front.lacks(count)
    if wanted:
        prefix = _pack_id(queue.live_id)
        loaded: list[Message] = []
        for key, row in txn.scan(Table.QUEUE_READY, front.end or prefix):
            if not key.startswith(prefix):
                break
            loaded.append(decode_ready(key, row))
            if len(loaded) == wanted:
                break
        front.extend(loaded, is_whole=len(loaded) < wanted)
    return front.first


def decode_ready(key: bytes, row: bytes) -> Message:
    _, priority, sequence = _unpack_ready_key(key)
    stored = unseal(_READIES, key, row)
    deliveries, size = _unpack_ready(stored)
    message = Message(READY, sequence, priority, size)
    message.key = key
    message.deliveries = deliveries
    if len(stored) > _READY_BYTES:
        _read_more(message, stored, _READY_BYTES)
    return message


def delete_ready(txn: WriteTransaction, ready: Message) -> None:
    delete_known(txn, _READIES, ready.key)


# --- delayed and leased ---


def insert_pending(txn: WriteTransaction, live_id: int, message: Message) -> bytes:
    """Returns the key of the row, which its timer holds."""
    key = _pair(live_id, message.sequence)
    row = _PENDING.pack(
        message.state, message.at_ms, message.deliveries, message.priority, message.size
    )
    txn.insert(Table.QUEUE_STATE, key, seal(key, row + _pack_more(message)))
    return key


def get_pending(txn: ReadTransaction, live_id: int, sequence: int) -> Message | None:
    key = _pair(live_id, sequence)
    row = txn.get(Table.QUEUE_STATE, key)
    return None if row is None else decode_pending(key, row)


def oldest_leased(txn: ReadTransaction, live_id: int, most: int) -> int:
    """The lowest leased sequence number among the first `most` that are leased or delayed, or 0."""
    prefix = _pack_id(live_id)
    for key, row in islice(txn.scan(Table.QUEUE_STATE, prefix), most):
        if key.startswith(prefix) and (message := decode_pending(key, row)).state == LEASED:
            return message.sequence
    return 0


def decode_pending(key: bytes, row: bytes) -> Message:
    stored = unseal(Table.QUEUE_STATE, key, row)
    state, at_ms, deliveries, priority, size = _PENDING.unpack_from(stored)
    message = Message(state, split_message_key(key)[1], priority, size)
    message.at_ms = at_ms
    message.deliveries = deliveries
    _read_more(message, stored, _PENDING.size)
    return message


def delete_pending(txn: WriteTransaction, live_id: int, sequence: int) -> bytes:
    """Deletes a row that was just read. Returns its key, which its timer holds."""
    key = _pair(live_id, sequence)
    delete_known(txn, Table.QUEUE_STATE, key)
    return key


# --- dead ---


def put_dead(txn: WriteTransaction, queue_id: int, dead: Message) -> None:
    key = _pair(queue_id, dead.death)
    row = _DEAD.pack(dead.sequence, dead.deliveries, dead.priority, dead.size) + _pack_more(dead)
    txn.put(Table.QUEUE_DEAD, key, seal(key, row))
    key = _pair(queue_id, dead.sequence)
    txn.put(Table.QUEUE_STATE, key, seal(key, _NUMBER.pack(dead.death)))


def _death_of(txn: ReadTransaction, queue_id: int, sequence: int) -> int | None:
    key = _pair(queue_id, sequence)
    row = txn.get(Table.QUEUE_STATE, key)
    if row is None:
        return None
    death: int = _NUMBER.unpack(unseal(Table.QUEUE_STATE, key, row))[0]
    return death


def _first_death(txn: ReadTransaction, queue_id: int) -> int:
    """Rows with a lower number are those of purged dead letters."""
    last = last_of_garbage(txn, Table.QUEUE_DEAD, _pair(queue_id, 0))
    death: int = _PAIR.unpack(last)[1] if last else -1
    return death + 1


def is_purged_dead(txn: ReadTransaction, queue_id: int, sequence: int) -> bool:
    """Whether this was a dead letter, which is purged but still has its rows."""
    death = _death_of(txn, queue_id, sequence)
    return death is not None and death < _first_death(txn, queue_id)


def find_dead(txn: ReadTransaction, queue_id: int, sequence: int) -> Message | None:
    death = _death_of(txn, queue_id, sequence)
    if death is None or death < _first_death(txn, queue_id):
        return None
    key = _pair(queue_id, death)
    row = txn.get(Table.QUEUE_DEAD, key)
    if row is None:
        raise corrupt(Table.QUEUE_DEAD, key, f"the dead letter {sequence} is missing")
    return _decode_dead(death, key, row)


def has_dead(txn: ReadTransaction, queue_id: int, death: int) -> bool:
    """Whether this death number is taken."""
    is_purged = death < _first_death(txn, queue_id)
    return is_purged or txn.get(Table.QUEUE_DEAD, _pair(queue_id, death)) is not None


def scan_dead(txn: ReadTransaction, queue_id: int, start: int = 0) -> Iterator[Message]:
    """Dead letters, oldest first, from the one whose `death` is `start`."""
    prefix, first = _pack_id(queue_id), max(start, _first_death(txn, queue_id))
    for key, row in txn.scan(Table.QUEUE_DEAD, _pair(queue_id, first)):
        if not key.startswith(prefix):
            return
        yield _decode_dead(_PAIR.unpack(key)[1], key, row)


def _decode_dead(death: int, key: bytes, row: bytes) -> Message:
    stored = unseal(Table.QUEUE_DEAD, key, row)
    sequence, deliveries, priority, size = _DEAD.unpack_from(stored)
    message = Message(DEAD, sequence, priority, size)
    message.death = death
    message.deliveries = deliveries
    _read_more(message, stored, _DEAD.size)
    return message


def delete_dead(txn: WriteTransaction, queue_id: int, dead: Message) -> None:
    delete_row(txn, Table.QUEUE_DEAD, _pair(queue_id, dead.death))
    delete_row(txn, Table.QUEUE_STATE, _pair(queue_id, dead.sequence))


def drop_purged_dead(txn: WriteTransaction, key: bytes, row: bytes) -> Message:
    """Deletes the other rows of a purged dead letter, given that of QUEUE_DEAD; returns it."""
    queue_id, death = _PAIR.unpack(key)
    dead = _decode_dead(death, key, row)
    txn.delete(Table.QUEUE_STATE, _pair(queue_id, dead.sequence))
    txn.delete(_BODIES, _pair(queue_id, dead.sequence))
    return dead


def end_with_bodies(queue: Queue) -> bytes:
    """An end for the garbage range of a live id, which has each row deleted with its body. It lies
    behind all keys of the live id, and ends with the id that the bodies are stored under."""
    return _pack_ready_key(queue.live_id, 255, 2**64 - 1) + _pack_id(queue.queue_id)


def drop_purged_body(txn: WriteTransaction, table: Table, key: bytes, sequence: int) -> None:
    """Deletes the body of a purged row, if its garbage range has the `end_with_bodies`."""
    last = last_of_garbage(txn, table, key[:8])
    if last:
        txn.delete(_BODIES, last[-8:] + _pack_id(sequence))


def size_in(table: Table, key: bytes, row: bytes) -> int:
    """The payload bytes of a ready, pending or dead message, from its row."""
    if table == Table.QUEUE_DEAD:
        return _decode_dead(0, key, row).size
    return (decode_ready(key, row) if table == _READIES else decode_pending(key, row)).size


def delete_row(txn: WriteTransaction, table: Table, key: bytes) -> None:
    """Deletes an existing row. Raises `CorruptState`."""
    if not txn.delete(table, key):
        raise corrupt(table, key, "an expected row is missing")
