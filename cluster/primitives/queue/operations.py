"""Operations on queues."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeAlias, cast

from cluster.gate.refusals import reserved
from cluster.levels import OUTCOMES, QUEUE_DELETION
from cluster.primitives.operation import Operation
from cluster.primitives.pauses import RETRIES_FIELDS, level_of_retries, retries_fields
from cluster.primitives.queue import commands, deletion, layouts, purge, queries, settle
from cluster.primitives.queue.reads import consumes, expand
from cluster.state.commands import ARG_NAMES_END
from cluster.state.fields import (
    ANY_BYTES,
    ANY_INT,
    NAME,
    U32,
    U64,
    VALUE,
    Bytes,
    ListOf,
    Number,
    SequenceOf,
)
from flo.wire.limits import (
    QUEUE_BATCH_ITEMS_MAX,
    QUEUE_COUNT_MAX,
    QUEUE_DLQ_LIMIT_MAX,
    QUEUE_SEQUENCES_MAX,
    TTL_MS_MAX,
)
from flo.wire.messages import queue as wire
from flo.wire.messages.core import Deleted, Done
from flo.wire.messages.outcomes import DeliveryOutcome, SettleResult
from flo.wire.messages.queue import DELIVERY_CONSUME, DELIVERY_LEASE
from flo.wire.tuples import build

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from cluster.primitives.operation import Arguments, Topics
    from cluster.primitives.view import Result
    from cluster.state.fields import Layout
    from flo.wire.messages.core import Result as WireResult
    from flo.wire.status import Refusal

_DLQ_LIMIT_DEFAULT = 100

_NamedBody: TypeAlias = (
    wire.QueueEnqueue
    | wire.QueueEnqueueBatch
    | wire.QueueDequeue
    | wire.QueuePeek
    | wire.QueueAck
    | wire.QueueNack
    | wire.QueueTouch
    | wire.QueueDlqList
    | wire.QueueDlqPage
    | wire.QueueDlqRequeue
    | wire.QueueDlqPurge
    | wire.QueuePurge
    | wire.QueueDelete
    | wire.QueueStats
    | wire.QueueConfigure
    | wire.QueueSettle
    | wire.QueueSetRetries
    | wire.QueueDlqRequeueDelayed
)


def _name(body: _NamedBody) -> bytes:
    return body.queue


def _refuse_early(body: _NamedBody) -> Refusal | None:
    return reserved(body.queue)


def _fields(body: tuple[object, ...]) -> Arguments:
    """For commands whose fields equal those of the request."""
    return tuple(body)


def _batch_arguments(body: wire.QueueEnqueueBatch) -> Arguments:
    return body.namespace, body.queue, tuple(tuple(item) for item in body.items)


def _requeue_arguments(body: wire.QueueDlqRequeueDelayed) -> Arguments:
    takes_all = int(body.sequences is None)
    return body.namespace, body.queue, body.delay_ms, takes_all, body.sequences or ()


def _dequeue_arguments(body: wire.QueueDequeue) -> Arguments:
    return body.namespace, body.queue, body.count, body.visibility_ms


def _settle_arguments(body: wire.QueueSettle) -> Arguments:
    reports = tuple((*item[:2], int(item.outcome), item.ms) for item in body.items)
    return body.namespace, body.queue, reports


def _retries_arguments(body: wire.QueueSetRetries) -> Arguments:
    return body.namespace, body.queue, *retries_fields(body.retries, body.keeps)


def _nack_arguments(body: wire.QueueNack) -> Arguments:
    return body.namespace, body.queue, body.sequences, int(body.to_dead_letter)


def _dlq_list_arguments(body: wire.QueueDlqList) -> Arguments:
    return body.namespace, body.queue, body.limit or _DLQ_LIMIT_DEFAULT


def _delete_arguments(body: wire.QueueDelete) -> Arguments:
    return body.namespace, body.queue, int(body.force)


def _wait_ms(body: wire.QueueDequeue) -> int:
    return body.wait_ms


def _topics(args: Sequence[object]) -> Topics:
    namespace, name = cast("Sequence[bytes]", args[:ARG_NAMES_END])
    return (b"q" + namespace + b"\x00" + name,)


def _enqueued(result: Result) -> WireResult:
    return build(wire.Enqueued, (cast(int, result[1]), len(result) > 2))


def _enqueued_batch(result: Result) -> WireResult:
    repeated = cast("Iterable[int]", result[2]) if len(result) > 2 else ()
    return wire.EnqueuedBatch(tuple(cast("Iterable[int]", result[1])), tuple(map(bool, repeated)))


def _messages(result: Result) -> WireResult:
    rows = cast("Iterable[tuple[Any, ...]]", result[1])
    return build(wire.QueueMessages, (tuple([_message(tuple(row)) for row in rows]),))


def _dead_letter_page(result: Result) -> WireResult:
    _, rows, cursor = cast("tuple[int, Iterable[tuple[Any, ...]], int]", tuple(result))
    return wire.DeadLetterPage(tuple([_message(tuple(row)) for row in rows]), cursor)


def _message(row: tuple[Any, ...]) -> wire.QueueMessage:
    """Only a delivery has the sixth field, its token."""
    return build(wire.QueueMessage, row) if len(row) == 6 else wire.QueueMessage(*row)


def _settled(result: Result) -> WireResult:
    return build(SettleResult, (tuple(cast("Iterable[int]", result[1])),))


def _purged(result: Result) -> WireResult:
    return wire.QueuePurgeResult(cast(int, result[1]))


def _deleted(result: Result) -> WireResult:
    return Deleted(bool(result[1]))


def _summary(result: Result) -> WireResult:
    return to_summary(cast("tuple[bytes, int, int, int, int, int]", result[1]))


def to_summary(listed: tuple[bytes, int, int, int, int, int]) -> wire.QueueSummary:
    """Converts a listed queue into the protocol's form."""
    return wire.QueueSummary(*listed)


def _done(_result: Result) -> WireResult:
    return build(Done, ())


_DELAY = Number(0, TTL_MS_MAX)
_DEDUP_KEY = Bytes(255, optional=True)
_ITEM = (VALUE, Number(0, 255), _DELAY, _DEDUP_KEY)
_SEQUENCES = SequenceOf(U64, QUEUE_SEQUENCES_MAX)
_VISIBILITY = Number(1, 2**32 - 1, optional=True)
_REPORT = (U64, U32, Number(0, max(DeliveryOutcome)), Number(0, 2**32 - 1, optional=True))
_DELIVERY = Number(DELIVERY_LEASE, DELIVERY_CONSUME, optional=True)
_PAGE: Layout = (ANY_BYTES, ANY_BYTES, ANY_INT, ANY_INT)
"""namespace, queue, count, maximum bytes of the response"""


def _write(
    code: int,
    layout: Layout,
    run: Callable[..., Result],
    arguments: Callable[..., Arguments],
    answer: Callable[[Result], WireResult],
) -> Operation:
    layout = (NAME, NAME, *layout)
    operation = Operation(code, "write", layout, run, _name, arguments, answer)
    return operation._replace(early=_refuse_early)


def _read(
    code: int,
    layout: Layout,
    run: Callable[..., Result],
    arguments: Callable[..., Arguments],
    answer: Callable[[Result], WireResult],
) -> Operation:
    operation = Operation(code, "read", layout, run, _name, arguments, answer)
    return operation._replace(early=_refuse_early)


QUEUE_OPERATIONS = (
    _write(layouts.ENQUEUE, _ITEM, commands.enqueue, _fields, _enqueued),
    _write(
        layouts.ENQUEUE_BATCH,
        (ListOf(_ITEM, QUEUE_BATCH_ITEMS_MAX),),
        commands.enqueue_batch,
        _batch_arguments,
        _enqueued_batch,
    )._replace(rows_at=layouts.BATCH_ITEMS_AT),
    _write(
        layouts.DEQUEUE,
        (Number(1, QUEUE_COUNT_MAX), _VISIBILITY, U64),
        commands.dequeue,
        _dequeue_arguments,
        _messages,
    )._replace(
        bounded=True,
        empty=wire.QueueMessages(()),
        wait_ms=_wait_ms,
        waits_for=_topics,
        takes_turns=True,
        shares=True,
        consumes=consumes,
        rows_at=layouts.DEQUEUE_COUNT_AT,
        expand=expand,
    ),
    _write(layouts.ACK, (_SEQUENCES,), commands.ack, _fields, _done)._replace(
        rows_at=layouts.SEQUENCES_AT
    ),
    _write(
        layouts.NACK, (_SEQUENCES, Number(0, 1)), commands.nack, _nack_arguments, _done
    )._replace(rows_at=layouts.SEQUENCES_AT),
    _write(layouts.TOUCH, (_SEQUENCES, _VISIBILITY), commands.touch, _fields, _done)._replace(
        rows_at=layouts.SEQUENCES_AT
    ),
    _write(layouts.DLQ_REQUEUE, (_SEQUENCES,), purge.dlq_requeue, _fields, _done)._replace(
        rows_at=layouts.SEQUENCES_AT
    ),
    _write(layouts.DLQ_PURGE, (), purge.dlq_purge, _fields, _purged),
    _write(layouts.PURGE, (), purge.purge, _fields, _purged),
    _write(
        layouts.CONFIGURE,
        (_DELIVERY, _VISIBILITY, Number(1, 2**16 - 1, optional=True)),
        commands.configure,
        _fields,
        _done,
    ),
    _write(
        layouts.SETTLE,
        (ListOf(_REPORT, QUEUE_SEQUENCES_MAX),),
        settle.settle,
        _settle_arguments,
        _settled,
    )._replace(level=OUTCOMES, rows_at=layouts.SETTLE_REPORTS_AT),
    _write(
        layouts.SET_RETRIES, RETRIES_FIELDS, commands.set_retries, _retries_arguments, _done
    )._replace(level=OUTCOMES, needs=level_of_retries),
    _write(
        layouts.DLQ_REQUEUE_AFTER,
        (_DELAY, Number(0, 1), _SEQUENCES),
        purge.dlq_requeue_after,
        _requeue_arguments,
        _purged,
    )._replace(level=OUTCOMES, rows_at=layouts.REQUEUE_SEQUENCES_AT),
    _write(layouts.DELETE, (Number(0, 1),), deletion.delete, _delete_arguments, _deleted)._replace(
        level=QUEUE_DELETION
    ),
    _read(queries.QUEUE_PEEK, _PAGE, queries.peek, _fields, _messages)._replace(bounded=True),
    _read(queries.QUEUE_DLQ_LIST, _PAGE, queries.dlq_list, _dlq_list_arguments, _messages)._replace(
        bounded=True
    ),
    _read(
        queries.QUEUE_DLQ_PAGE,
        (ANY_BYTES, ANY_BYTES, Number(1, QUEUE_DLQ_LIMIT_MAX), U64, ANY_INT),
        queries.dlq_page,
        _fields,
        _dead_letter_page,
    )._replace(bounded=True),
    _read(queries.QUEUE_STATS, (ANY_BYTES, ANY_BYTES), queries.stats, _fields, _summary),
    # namespace, prefix, after, limit; sent to all partitions
    Operation(
        queries.QUEUE_LIST,
        "read",
        (ANY_BYTES, ANY_BYTES, ANY_BYTES, ANY_INT),
        queries.list_names,
        requests=(),
    ),
)
