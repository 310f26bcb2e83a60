"""Operations that set limits and read usage."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.gate.refusals import reserved
from cluster.levels import QUOTAS
from cluster.primitives.objects import read_object
from cluster.primitives.operation import Operation
from cluster.primitives.queue import backfill
from cluster.primitives.queue.commands import open_queue
from cluster.primitives.queue.rows import Queue, decode_queue, queue_key
from cluster.primitives.usage.meter import LAZILY, SOON
from cluster.state.commands import ARG_NAME_AT, ARG_NAMESPACE_AT, ARGUMENTS_AT
from cluster.state.fields import ANY_BYTES, ANY_INT, NAME, U64, Number
from flo.wire.admin.usage_ops import NAMESPACE_LIMIT, NAMESPACE_USAGE, QUEUE_LIMIT, QUEUE_USAGE
from flo.wire.limits import LIMITED_MAX, QUOTA_MAX
from flo.wire.messages.usage import QueueUsageResult, SetLimitsResult
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.view import ReadView, Result

NAMESPACE_MARK: Final = 0x1F0E0


def _too_many(what: str) -> Result:
    text = f"{LIMITED_MAX} {what} have limits, which is the maximum: remove one first"
    return int(Reason.OUT_OF_RANGE), text.encode()


def _count_queues(context: Context) -> None:
    """Development versions of 0.18.0 reached the level without counting."""
    context.is_backfilling = context.is_backfilling or backfill.begin(context.txn)


def _limit_queue(context: Context, command: Sequence[Any]) -> Result:
    """`(0, max_messages, max_bytes)`; None leaves a limit as it is. A limit creates the queue."""
    namespace, name, messages, nbytes = command[ARGUMENTS_AT:]
    full, quotas = queue_key(namespace, name), context.quotas
    before = quotas.queues.get(full, (0, 0))
    messages = before[0] if messages is None else messages
    nbytes = before[1] if nbytes is None else nbytes
    if messages or nbytes:
        if full not in quotas.queues and len(quotas.queues) >= LIMITED_MAX:
            return _too_many("queues of this partition")
        if open_queue(context, full).uncounted:
            _count_queues(context)
    quotas.set_queue(context.txn, full, messages, nbytes)
    return 0, messages, nbytes


def _limit_namespace(context: Context, command: Sequence[Any]) -> Result:
    namespace, nbytes = command[ARGUMENTS_AT:]
    quotas = context.quotas
    if nbytes and namespace not in quotas.namespaces:
        if len(quotas.namespaces) >= LIMITED_MAX:
            return _too_many("namespaces")
        _count_queues(context)
    is_full = namespace in quotas.full and nbytes <= quotas.namespaces[namespace]
    quotas.set_namespace(context.txn, namespace, nbytes, is_full=is_full)
    return 0, 0, nbytes


def _mark_namespace(context: Context, command: Sequence[Any]) -> Result:
    """Stores whether the leader found a namespace full, unless its limit has changed since."""
    namespace, nbytes, is_full = command[ARGUMENTS_AT:]
    if context.quotas.namespaces.get(namespace) == nbytes:
        context.quotas.set_namespace(context.txn, namespace, nbytes, is_full=bool(is_full))
    return (0,)


def _queue_usage(view: ReadView, args: Sequence[Any]) -> Result:
    """`(0, messages, bytes or None, max_messages, max_bytes)`"""
    view.check_timers()
    assert view.quotas is not None
    full = queue_key(args[ARG_NAMESPACE_AT], args[ARG_NAME_AT])
    queue = read_object(view.txn, full, decode_queue) or Queue(0, 0)
    nbytes = None if queue.uncounted and queue.held else queue.held_bytes
    return 0, queue.held, nbytes, *view.quotas.queues.get(full, (0, 0))


def _namespace_usage(view: ReadView, args: Sequence[Any]) -> Result:
    """The fields of `PartitionUsage`. It answers from the meter, and asks that for newer sums."""
    namespace, least_index = args
    meter, quotas = view.meter, view.quotas
    assert meter is not None
    assert quotas is not None
    last = meter.last
    totals = {} if last is None else last.totals
    index, at_ms = (0, 0) if last is None else (last.index, last.at_ms)
    if last is not None and namespace in last.tracked:
        index, at_ms = meter.index, view.now_ms
        meter.wants_store = meter.wants_store or index < least_index
    elif index < view.applied_index:
        meter.wanted = max(meter.wanted, SOON if index < least_index else LAZILY)
    else:
        at_ms = view.now_ms
    names = [namespace] if namespace else sorted({*totals, *quotas.namespaces})
    rows = [(it, quotas.namespaces.get(it, 0), *totals.get(it, (0, 0, 0, 0))) for it in names]
    return 0, view.applied_index, index, at_ms, rows


def to_limits(result: Sequence[Any]) -> SetLimitsResult:
    return SetLimitsResult(*result[1:])


def _to_used(result: Sequence[Any]) -> QueueUsageResult:
    return QueueUsageResult(*result[1:])


_LIMIT = Number(0, QUOTA_MAX, optional=True)
_OF_QUEUE: dict[str, Any] = {
    "name": lambda body: body.queue,
    "early": lambda body: reserved(body.queue),
    "arguments": tuple,
}

USAGE_OPERATIONS = (
    Operation(
        QUEUE_LIMIT,
        "write",
        (NAME, NAME, _LIMIT, _LIMIT),
        _limit_queue,
        answer=to_limits,
        level=QUOTAS,
        **_OF_QUEUE,
    ),
    Operation(
        QUEUE_USAGE, "read", (ANY_BYTES, ANY_BYTES), _queue_usage, answer=_to_used, **_OF_QUEUE
    ),
    Operation(NAMESPACE_LIMIT, "write", (NAME, U64), _limit_namespace, requests=(), level=QUOTAS),
    Operation(
        NAMESPACE_MARK,
        "write",
        (NAME, U64, Number(0, 1)),
        _mark_namespace,
        requests=(),
        level=QUOTAS,
    ),
    Operation(NAMESPACE_USAGE, "read", (ANY_BYTES, ANY_INT), _namespace_usage, requests=()),
)
