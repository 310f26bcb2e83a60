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
"""

from __future__ import annotations

from dataclasses import dataclass, field
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from cluster.primitives.queue.front import Front
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table
from flo.wire.outcomes import Retries

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.state.store import ReadTransaction, WriteTransaction

QUEUE_KIND: Final = b"q"
VISIBILITY_MS_DEFAULT: Final = 30_000
MAX_ATTEMPTS_DEFAULT: Final = 5
RETRIES_DEFAULT: Final = Retries()

DELAYED: Final = 1
LEASED: Final = 2

MESSAGE_TIMER: Final = 1
"""Timer kind of a delayed or leased message; the timer holds its live id and sequence number."""
DEDUP_TIMER: Final = 2
"""Timer kind of a deduplication key; the timer holds the key of its row."""

_QUEUE: Final = Struct("<QQQQQQQQBIH")
_RETRIES: Final = Struct("<II")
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
    retries: Retries = RETRIES_DEFAULT
    front: Front = field(default_factory=Front, repr=False, compare=False)
    """A cache of rows, which is not stored with the record."""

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
        return record if self.retries == RETRIES_DEFAULT else record + _RETRIES.pack(*self.retries)


def decode_queue(body: bytes) -> Queue:
    queue = Queue(*_QUEUE.unpack_from(body))
    if len(body) > _QUEUE.size:
        queue.retries = Retries(*_RETRIES.unpack_from(body, _QUEUE.size))
    return queue


class Body(NamedTuple):
    """A message as it was enqueued."""

    enqueued_at_ms: int
    priority: int
    payload: bytes


class Ready(NamedTuple):
    """A message that can be dequeued. `size` is that of its payload.

    `deliveries` only grows from level 5 on, so it is the token of the latest delivery. The
    `excused` ones do not count. `dedup` is the key of its row in QUEUE_DEDUP, if it has one.
    """

    key: bytes
    priority: int
    sequence: int
    deliveries: int
    size: int
    excused: int = 0
    dedup: bytes = b""


class Pending(NamedTuple):
    """A message that becomes ready at `at_ms`: delayed or leased."""

    state: int
    at_ms: int
    deliveries: int
    priority: int
    size: int
    excused: int = 0
    dedup: bytes = b""


class Dead(NamedTuple):
    """A dead letter; `death` numbers them in order."""

    death: int
    sequence: int
    deliveries: int
    priority: int
    size: int
    excused: int = 0
    dedup: bytes = b""


Found: TypeAlias = Ready | Pending | Dead
"""A message in any state."""


def attempts_of(message: Found) -> int:
    """The deliveries that count."""
    return message.deliveries - message.excused


message_key: Final = _pair
"""Key from an id and a sequence number (or death number), in all tables but QUEUE_READY and
QUEUE_DEDUP."""
split_message_key: Final = _PAIR.unpack
id_prefix: Final = _pack_id
"""Common prefix of all keys of an id."""


def _pack_more(excused: int, dedup: bytes) -> bytes:
    return _EXCUSED.pack(excused) + dedup if excused else dedup


def _more(row: bytes, start: int) -> tuple[int, bytes]:
    """The excused deliveries and the deduplication key, from the end of a row."""
    if len(row) == start:
        return 0, b""
    if (len(row) - start) % DEDUP_KEY_BYTES == 0:
        return 0, row[start:]
    return _EXCUSED.unpack_from(row, start)[0], row[start + _EXCUSED.size :]


# --- bodies ---


def insert_body(txn: WriteTransaction, queue_id: int, sequence: int, body: Body) -> None:
    key = _pair(queue_id, sequence)
    head = _BODY.pack(body.enqueued_at_ms, body.priority)
    txn.insert(Table.QUEUE_BODY, key, seal(key, head + body.payload))


def find_body(txn: ReadTransaction, queue_id: int, sequence: int) -> Body | None:
    key = _pair(queue_id, sequence)
    row = txn.get(Table.QUEUE_BODY, key)
    if row is None:
        return None
    return _decode_body(key, row)


def get_body(txn: ReadTransaction, queue_id: int, sequence: int) -> Body:
    """The body of an existing message. Raises `CorruptState`."""
    body = find_body(txn, queue_id, sequence)
    if body is None:
        key = _pair(queue_id, sequence)
        raise corrupt(Table.QUEUE_BODY, key, "a message without its body")
    return body


def scan_bodies(txn: ReadTransaction, queue_id: int, after: int) -> Iterator[tuple[int, Body]]:
    """Sequence numbers and bodies after `after`, including those of purged messages."""
    prefix = _pack_id(queue_id)
    for key, row in txn.scan(Table.QUEUE_BODY, _pair(queue_id, after) + b"\x00"):
        if not key.startswith(prefix):
            return
        yield _PAIR.unpack(key)[1], _decode_body(key, row)


def _decode_body(key: bytes, row: bytes) -> Body:
    stored = unseal(Table.QUEUE_BODY, key, row)
    enqueued_at_ms, priority = _BODY.unpack_from(stored)
    return Body(enqueued_at_ms, priority, stored[_BODY.size :])


def delete_body(txn: WriteTransaction, queue_id: int, sequence: int) -> None:
    delete_row(txn, Table.QUEUE_BODY, _pair(queue_id, sequence))


# --- ready ---


def insert_ready(txn: WriteTransaction, live_id: int, sequence: int, message: Pending) -> bytes:
    """Makes a message ready; returns its key. The state and time in `message` are ignored."""
    _, _, deliveries, priority, size, excused, dedup = message
    key = _READY_KEY.pack(live_id, priority, sequence)
    row = _READY.pack(deliveries, size) + _pack_more(excused, dedup)
    txn.insert(Table.QUEUE_READY, key, seal(key, row))
    return key


def find_ready(txn: ReadTransaction, live_id: int, priority: int, sequence: int) -> Ready | None:
    key = _READY_KEY.pack(live_id, priority, sequence)
    row = txn.get(Table.QUEUE_READY, key)
    return None if row is None else decode_ready(key, row)


def scan_ready(txn: ReadTransaction, live_id: int) -> Iterator[Ready]:
    """Ready messages in order of delivery."""
    prefix = _pack_id(live_id)
    for key, row in txn.scan(Table.QUEUE_READY, prefix):
        if not key.startswith(prefix):
            return
        yield decode_ready(key, row)


def decode_ready(key: bytes, row: bytes) -> Ready:
    _, priority, sequence = _READY_KEY.unpack(key)
    stored = unseal(Table.QUEUE_READY, key, row)
    deliveries, size = _READY.unpack_from(stored)
    return Ready(key, priority, sequence, deliveries, size, *_more(stored, _READY.size))


def delete_ready(txn: WriteTransaction, ready: Ready) -> None:
    delete_row(txn, Table.QUEUE_READY, ready.key)


# --- delayed and leased ---


def insert_pending(txn: WriteTransaction, live_id: int, sequence: int, pending: Pending) -> None:
    key = _pair(live_id, sequence)
    row = _PENDING.pack(*pending[:5]) + _pack_more(*pending[5:])
    txn.insert(Table.QUEUE_STATE, key, seal(key, row))


def get_pending(txn: ReadTransaction, live_id: int, sequence: int) -> Pending | None:
    key = _pair(live_id, sequence)
    row = txn.get(Table.QUEUE_STATE, key)
    return None if row is None else decode_pending(key, row)


def decode_pending(key: bytes, row: bytes) -> Pending:
    stored = unseal(Table.QUEUE_STATE, key, row)
    state, at_ms, deliveries, priority, size = _PENDING.unpack_from(stored)
    return Pending(state, at_ms, deliveries, priority, size, *_more(stored, _PENDING.size))


def delete_pending(txn: WriteTransaction, live_id: int, sequence: int) -> None:
    delete_row(txn, Table.QUEUE_STATE, _pair(live_id, sequence))


# --- dead ---


def put_dead(txn: WriteTransaction, queue_id: int, dead: Dead) -> None:
    key = _pair(queue_id, dead.death)
    row = _DEAD.pack(*dead[1:5]) + _pack_more(*dead[5:])
    txn.put(Table.QUEUE_DEAD, key, seal(key, row))
    key = _pair(queue_id, dead.sequence)
    txn.put(Table.QUEUE_STATE, key, seal(key, _NUMBER.pack(dead.death)))


def find_dead(txn: ReadTransaction, queue_id: int, sequence: int) -> Dead | None:
    key = _pair(queue_id, sequence)
    row = txn.get(Table.QUEUE_STATE, key)
    if row is None:
        return None
    death = _NUMBER.unpack(unseal(Table.QUEUE_STATE, key, row))[0]
    key = _pair(queue_id, death)
    row = txn.get(Table.QUEUE_DEAD, key)
    if row is None:
        raise corrupt(Table.QUEUE_DEAD, key, f"the dead letter {sequence} is missing")
    return _decode_dead(death, key, row)


def has_dead(txn: ReadTransaction, queue_id: int, death: int) -> bool:
    """Whether this death number is taken."""
    return txn.get(Table.QUEUE_DEAD, _pair(queue_id, death)) is not None


def scan_dead(txn: ReadTransaction, queue_id: int) -> Iterator[Dead]:
    """Dead letters, oldest first."""
    prefix = _pack_id(queue_id)
    for key, row in txn.scan(Table.QUEUE_DEAD, prefix):
        if not key.startswith(prefix):
            return
        yield _decode_dead(_PAIR.unpack(key)[1], key, row)


def _decode_dead(death: int, key: bytes, row: bytes) -> Dead:
    stored = unseal(Table.QUEUE_DEAD, key, row)
    sequence, deliveries, priority, size = _DEAD.unpack_from(stored)
    return Dead(death, sequence, deliveries, priority, size, *_more(stored, _DEAD.size))


def delete_dead(txn: WriteTransaction, queue_id: int, dead: Dead) -> None:
    delete_row(txn, Table.QUEUE_DEAD, _pair(queue_id, dead.death))
    delete_row(txn, Table.QUEUE_STATE, _pair(queue_id, dead.sequence))


def delete_row(txn: WriteTransaction, table: Table, key: bytes) -> None:
    """Deletes an existing row. Raises `CorruptState`."""
    if not txn.delete(table, key):
        raise corrupt(table, key, "a row that should be there is missing")
