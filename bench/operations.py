"""Operations that take several requests: dequeue and acknowledge, read as a group and acknowledge,
a transaction.
"""

import itertools
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import cast

from bench.dialogues import Dialogue, Operation, RanDryError
from bench.frames import NAMESPACE
from bench.takes import Taking, message_ids, record_ids
from flo.wire.group_messages import GroupAck, GroupRead
from flo.wire.kv_messages import TxnBegin, TxnBegun, TxnCommit
from flo.wire.messages import Body, KvPut, Result
from flo.wire.queue_messages import (
    QueueAck,
    QueueDequeue,
    QueueEnqueueBatch,
    QueueItem,
    QueueMessages,
)
from flo.wire.stream_messages import Records, StreamAppend, StreamId, StreamItem

_GROUP, _CONSUMER = b"group", b"consumer"
_LEASE_MS = 300_000
_TXN_WRITES, _TXN_KEYS = 3, 10_000


def _again(
    dialogue: Callable[[bytes, bytes], Dialogue],
) -> Callable[[bytes, bytes], Iterator[Dialogue]]:
    """An endless series of independent operations."""

    def begin(name: bytes, payload: bytes) -> Iterator[Dialogue]:
        return map(dialogue, itertools.repeat(name), itertools.repeat(payload))

    return begin


def _dequeue(name: bytes, count: int) -> Body:
    return QueueDequeue(NAMESPACE, name, count, 0, _LEASE_MS)


def _ack(name: bytes, count: int) -> Body:
    return QueueAck(NAMESPACE, name, (0,) * count)


def sequences_of(answer: Result) -> tuple[int, ...]:
    """Sequence numbers of dequeued messages. Raises RanDryError if there were none."""
    taken = cast(QueueMessages, answer).messages
    if not taken:
        raise RanDryError
    return tuple(message.sequence for message in taken)


def _group_read(name: bytes, count: int) -> Body:
    return GroupRead(NAMESPACE, name, _GROUP, _CONSUMER, count)


def _group_ack(name: bytes, count: int) -> Body:
    return GroupAck(NAMESPACE, name, _GROUP, _CONSUMER, (StreamId(0, 0),) * count)


def ids_of(answer: Result) -> tuple[StreamId, ...]:
    """Ids of the records that a group read. Raises RanDryError if there were none."""
    taken = cast(Records, answer).records
    if not taken:
        raise RanDryError
    return tuple(record.id for record in taken)


def _transaction(rng: Random, name: bytes, payload: bytes) -> Dialogue:
    (begun,) = yield (TxnBegin(NAMESPACE, name),)
    txn = cast(TxnBegun, begun).txn
    for number in rng.sample(range(_TXN_KEYS), _TXN_WRITES):
        yield (KvPut(NAMESPACE, b"%s%d" % (name, number), payload, txn=txn),)
    yield (TxnCommit(NAMESPACE, name, txn),)


def _messages(name: bytes, payload: bytes, count: int) -> Body:
    return QueueEnqueueBatch(NAMESPACE, name, (QueueItem(payload),) * count)


def _records(name: bytes, payload: bytes, count: int) -> Body:
    return StreamAppend(NAMESPACE, name, (StreamItem(payload),) * count)


_OF_QUEUE = Taking(_dequeue, _ack, message_ids)
_OF_GROUP = Taking(_group_read, _group_ack, record_ids)

OPERATIONS = {
    "dequeue": Operation(_OF_QUEUE, _messages),
    "dequeue10": Operation(_OF_QUEUE, _messages, 10),
    "consume": Operation(_OF_QUEUE._replace(is_together=True), _messages),
    "group": Operation(_OF_GROUP, _records),
    "group10": Operation(_OF_GROUP, _records, 10),
    "follow": Operation(_OF_GROUP._replace(is_together=True), _records),
    "txn3": Operation(_again(partial(_transaction, Random(1)))),
}
"""By name. Those of queues and groups take data that was added before, and acknowledge it."""
