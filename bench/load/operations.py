"""Operations that take several requests: dequeue and acknowledge, read as a group and acknowledge,
a transaction.
"""

import itertools
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import cast

from bench.load.consumers import ConsumeOperation, message_ids, record_ids
from bench.load.frames import NAMESPACE
from bench.load.multi_request import Dialogue, MultiRequestOp, RanDryError
from flo.wire.messages.core import Body, KvPut, Result
from flo.wire.messages.group import GroupAck, GroupRead
from flo.wire.messages.kv import TxnBegin, TxnBegun, TxnCommit
from flo.wire.messages.queue import (
    QueueAck,
    QueueDequeue,
    QueueEnqueueBatch,
    QueueItem,
    QueueMessages,
)
from flo.wire.messages.stream import Records, StreamAppend, StreamId, StreamItem

GROUP, _CONSUMER = b"group", b"consumer"
_LEASE_MS = 300_000
_TXN_WRITES, _TXN_KEYS = 3, 10_000


def _again(
    dialogue: Callable[[bytes, bytes], Dialogue],
) -> Callable[[bytes, bytes], Iterator[Dialogue]]:
    """An endless series of independent operations."""

    def begin(name: bytes, payload: bytes) -> Iterator[Dialogue]:
        return map(dialogue, itertools.repeat(name), itertools.repeat(payload))

    return begin


def _dequeue(namespace: bytes, name: bytes, count: int) -> Body:
    return QueueDequeue(namespace, name, count, 0, _LEASE_MS)


def _ack(namespace: bytes, name: bytes, count: int) -> Body:
    return QueueAck(namespace, name, (0,) * count)


def sequences_of(answer: Result) -> tuple[int, ...]:
    """Sequence numbers of dequeued messages. Raises RanDryError if there were none."""
    taken = cast(QueueMessages, answer).messages
    if not taken:
        raise RanDryError
    return tuple(message.sequence for message in taken)


def _group_read(namespace: bytes, name: bytes, count: int) -> Body:
    return GroupRead(namespace, name, GROUP, _CONSUMER, count)


def _group_ack(namespace: bytes, name: bytes, count: int) -> Body:
    return GroupAck(namespace, name, GROUP, _CONSUMER, (StreamId(0, 0),) * count)


def ids_of(answer: Result) -> tuple[StreamId, ...]:
    """Ids of the records that a group read. Raises RanDryError if there were none."""
    taken = cast(Records, answer).records
    if not taken:
        raise RanDryError
    return tuple(record.id for record in taken)


def _transaction(rng: Random, namespace: bytes, name: bytes, payload: bytes) -> Dialogue:
    (begun,) = yield (TxnBegin(namespace, name),)
    txn = cast(TxnBegun, begun).txn
    for number in rng.sample(range(_TXN_KEYS), _TXN_WRITES):
        yield (KvPut(namespace, b"%s%d" % (name, number), payload, txn=txn),)
    yield (TxnCommit(namespace, name, txn),)


def _messages(namespace: bytes, name: bytes, payload: bytes, count: int) -> Body:
    return QueueEnqueueBatch(namespace, name, (QueueItem(payload),) * count)


def _records(namespace: bytes, name: bytes, payload: bytes, count: int) -> Body:
    return StreamAppend(namespace, name, (StreamItem(payload),) * count)


def operations_in(namespace: bytes) -> dict[str, MultiRequestOp]:
    """See `OPERATIONS`."""
    of_queue = ConsumeOperation(partial(_dequeue, namespace), partial(_ack, namespace), message_ids)
    of_group = ConsumeOperation(
        partial(_group_read, namespace), partial(_group_ack, namespace), record_ids
    )
    messages, records = partial(_messages, namespace), partial(_records, namespace)
    return {
        "dequeue": MultiRequestOp(of_queue, messages),
        "dequeue10": MultiRequestOp(of_queue, messages, 10),
        "consume": MultiRequestOp(of_queue._replace(is_together=True), messages),
        "prefetch": MultiRequestOp(of_queue._replace(is_together=True, in_batches=True), messages),
        "group": MultiRequestOp(of_group, records),
        "group10": MultiRequestOp(of_group, records, 10),
        "follow": MultiRequestOp(of_group._replace(is_together=True), records),
        "pull": MultiRequestOp(of_group._replace(in_batches=True), records),
        "txn3": MultiRequestOp(_again(partial(_transaction, Random(1), namespace))),
    }


OPERATIONS = operations_in(NAMESPACE)
"""By name. Those of queues and groups take data that was added before, and acknowledge it."""
