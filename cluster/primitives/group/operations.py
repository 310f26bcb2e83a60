"""Operations on consumer groups."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeAlias, cast

from cluster.gate.refusals import out_of_range
from cluster.levels import FIRST, KEY_ORDER, OUTCOMES
from cluster.primitives.group import commands, layouts
from cluster.primitives.group.layouts import (
    IDS_MAX,
    WAIT_FOR_FREE_KEYS,
    WAIT_FOR_KEYS,
    WAIT_FOR_LEASE,
    WAIT_FOR_RECORDS,
)
from cluster.primitives.group.reads import expand
from cluster.primitives.group.settle import set_retries, settle
from cluster.primitives.pauses import RETRIES_FIELDS, level_of_retries, retries_fields
from cluster.primitives.stream import queries
from cluster.primitives.stream.operations import (
    deleted,
    on_stream,
    records_answer,
    refuse_early,
    to_records,
)
from cluster.state.fields import (
    ANY_BYTES,
    ANY_INT,
    NAME,
    OPTIONAL_U64,
    U32,
    U64,
    Bytes,
    ListOf,
    Number,
)
from flo.wire.limits import GROUP_NAME_BYTES_MAX, READ_LIMIT_MAX
from flo.wire.messages import group as wire
from flo.wire.messages.group import GroupMode
from flo.wire.messages.outcomes import DeliveryOutcome, RetryBackoff, SettleResult
from flo.wire.messages.queue import QueuePurgeResult
from flo.wire.messages.stream import Records, StreamId
from flo.wire.tuples import build

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from cluster.primitives.operation import Arguments, Operation, Topics
    from cluster.primitives.view import Result
    from cluster.state.fields import Layout
    from flo.wire.messages.core import Result as WireResult
    from flo.wire.status import Refusal

_IdsBody: TypeAlias = wire.GroupAck | wire.GroupNack | wire.GroupTouch


def _refuse_ids_early(body: _IdsBody) -> Refusal | None:
    ids = body.ids
    if len(ids) > IDS_MAX:
        return out_of_range(f"too many record ids in one request: {len(ids)}, at most {IDS_MAX}")
    return refuse_early(body)


def _fields(body: tuple[object, ...]) -> Arguments:
    """For commands whose fields equal those of the request."""
    return tuple(body)


def _create_arguments(body: wire.GroupCreate) -> Arguments:
    start = (None, None) if body.start is None else body.start
    names = (body.namespace, body.stream, body.group)
    return *names, int(body.mode), *start, int(body.tail), *body.settings


def _configure_arguments(body: wire.GroupConfigure) -> Arguments:
    return body.namespace, body.stream, body.group, *body.settings


def _read_arguments(body: wire.GroupRead) -> Arguments:
    waits = WAIT_FOR_FREE_KEYS if body.free_keys else WAIT_FOR_RECORDS
    return body.namespace, body.stream, body.group, body.consumer, body.limit, waits


def _level_of_read(command: Sequence[object]) -> int:
    return KEY_ORDER if command[layouts.READ_WAITS_AT] == WAIT_FOR_FREE_KEYS else FIRST


def _claim_arguments(body: wire.GroupClaim) -> Arguments:
    names = (body.namespace, body.stream, body.group, body.consumer)
    return *names, body.min_idle_ms, *body.start, body.limit


def _ids_arguments(body: _IdsBody) -> Arguments:
    ids = tuple([(each[0], each[1]) for each in body.ids])
    return body.namespace, body.stream, body.group, body.consumer, ids


def _nack_arguments(body: wire.GroupNack) -> Arguments:
    return *_ids_arguments(body), body.delay_ms


def _touch_arguments(body: wire.GroupTouch) -> Arguments:
    return *_ids_arguments(body), body.extend_ms


def _pending_arguments(body: wire.GroupPending) -> Arguments:
    return body.namespace, body.stream, body.group, body.consumer or b""


def _wait_ms(body: wire.GroupRead) -> int:
    return body.wait_ms


def _topics(args: Sequence[Any]) -> Topics:
    namespace, stream, group, consumer, _, waits, _ = args
    home = namespace + b"\x00" + stream
    topic = home + b"\x00" + group
    if waits == WAIT_FOR_LEASE:
        return (b"h" + topic,)
    if waits in (WAIT_FOR_KEYS, WAIT_FOR_FREE_KEYS):
        return b"g" + topic + b"\x00" + consumer, b"g" + topic, b"s" + home
    return b"g" + topic, b"s" + home


def _claimed(result: Result) -> WireResult:
    cursor = cast("Sequence[int] | None", result[3])
    records = to_records(cast(bytes, result[1]), result[2])
    return wire.Claimed(records, None if cursor is None else StreamId(*cursor))


def _pending(result: Result) -> WireResult:
    entries = cast("Iterable[tuple[int, int, int, bytes]]", result[1])
    return wire.PendingList(
        tuple(
            wire.PendingEntry(StreamId(ms, sequence), deliveries, consumer)
            for ms, sequence, deliveries, consumer in entries
        )
    )


def _info(result: Result) -> WireResult:
    mode, settings, cursor, pending, lag, consumers = cast(
        "tuple[int, Sequence[int], Sequence[int], int, int, Iterable[tuple[bytes, int, bool]]]",
        result[1:7],
    )
    info = wire.GroupInfoResult(
        wire.GroupMode(mode),
        wire.GroupSettings(*settings),
        StreamId(*cursor),
        pending,
        lag,
        tuple(wire.ConsumerSummary(*each) for each in consumers),
    )
    if len(result) == 7:
        return info  # The partition is below level 5.
    has_more, dead, retries = cast("tuple[bool, int, Sequence[int]]", result[7:])
    return info._replace(has_more=has_more, dead=dead, retries=RetryBackoff(*retries))


def _settle_arguments(body: wire.GroupSettle) -> Arguments:
    reports = [(of[0], of[1], token, int(outcome), ms) for of, token, outcome, ms in body.items]
    return body.namespace, body.stream, body.group, body.consumer, tuple(reports)


def _settled(result: Result) -> WireResult:
    return build(SettleResult, (tuple(cast("Iterable[int]", result[1])),))


def _retries_arguments(body: wire.GroupSetRetries) -> Arguments:
    return body.namespace, body.stream, body.group, *retries_fields(body.retries, body.keeps)


def _list_arguments(body: wire.GroupDlqList) -> Arguments:
    return body.namespace, body.stream, body.group, *body.start, body.limit


def _requeue_arguments(body: wire.GroupDlqRequeue) -> Arguments:
    ids = tuple([(each[0], each[1]) for each in body.ids])
    return body.namespace, body.stream, body.group, ids, body.delay_ms


def _groups_arguments(body: wire.GroupList) -> Arguments:
    return body.namespace, body.stream, body.cursor, body.limit or _GROUPS_LIMIT_DEFAULT


def _groups(result: Result) -> WireResult:
    rows = cast("Iterable[Sequence[Any]]", result[1])
    groups = tuple(wire.GroupSummary(name, GroupMode(mode), *rest) for name, mode, *rest in rows)
    return wire.GroupListing(groups, groups[-1].name if result[2] else None)


def _purged(result: Result) -> WireResult:
    return QueuePurgeResult(cast(int, result[1]))


_GROUP = Bytes(GROUP_NAME_BYTES_MAX)
_NAMES = (NAME, NAME, _GROUP)
_MEMBER = (*_NAMES, _GROUP)
_IDS = ListOf((U64, U64), IDS_MAX)
_LIMIT = Number(1, READ_LIMIT_MAX)
_U16 = Number(0, 2**16 - 1, optional=True)
_U32 = Number(0, 2**32 - 1, optional=True)
_SETTINGS = (_U32, Number(0, 255, optional=True), _U16, _U16)
_REPORTS = ListOf((U64, U64, U32, Number(0, max(DeliveryOutcome)), _U32), IDS_MAX)
_GROUPS_LIMIT_DEFAULT = 100


def _write(
    code: int, layout: Layout, run: Callable[..., Result], arguments: Callable[..., Arguments]
) -> Operation:
    return on_stream("write", code, layout, run, arguments)


GROUP_OPERATIONS = (
    _write(
        layouts.GROUP_CREATE,
        (
            *(*_NAMES, Number(0, max(GroupMode)), OPTIONAL_U64, OPTIONAL_U64, Number(0, 1)),
            *_SETTINGS,
        ),
        commands.create,
        _create_arguments,
    ),
    _write(
        layouts.GROUP_CONFIGURE, (*_NAMES, *_SETTINGS), commands.configure, _configure_arguments
    ),
    _write(layouts.GROUP_DELETE, _NAMES, commands.delete, _fields)._replace(answer=deleted),
    _write(layouts.GROUP_JOIN, _MEMBER, commands.join, _fields),
    _write(layouts.GROUP_LEAVE, _MEMBER, commands.leave, _fields),
    _write(
        layouts.GROUP_READ,
        (*_MEMBER, _LIMIT, Number(0, WAIT_FOR_FREE_KEYS), U64),
        commands.read,
        _read_arguments,
    )._replace(
        answer=records_answer,
        bounded=True,
        empty=Records(()),
        wait_ms=_wait_ms,
        waits_for=_topics,
        needs=_level_of_read,
        rows_at=layouts.READ_LIMIT_AT,
        expand=expand,
    ),
    _write(layouts.GROUP_ACK, (*_MEMBER, _IDS), commands.ack, _ids_arguments)._replace(
        early=_refuse_ids_early, rows_at=layouts.IDS_AT
    ),
    _write(layouts.GROUP_NACK, (*_MEMBER, _IDS, U32), commands.nack, _nack_arguments)._replace(
        early=_refuse_ids_early, rows_at=layouts.IDS_AT
    ),
    _write(layouts.GROUP_TOUCH, (*_MEMBER, _IDS, _U32), commands.touch, _touch_arguments)._replace(
        early=_refuse_ids_early, rows_at=layouts.IDS_AT
    ),
    _write(
        layouts.GROUP_CLAIM,
        (*_MEMBER, U32, U64, U64, _LIMIT, U64),
        commands.claim,
        _claim_arguments,
    )._replace(answer=_claimed, bounded=True, rows_at=layouts.CLAIM_LIMIT_AT, expand=expand),
    _write(layouts.GROUP_SETTLE, (*_MEMBER, _REPORTS), settle, _settle_arguments)._replace(
        answer=_settled, level=OUTCOMES, rows_at=layouts.REPORTS_AT
    ),
    _write(
        layouts.GROUP_SET_RETRIES, (*_NAMES, *RETRIES_FIELDS), set_retries, _retries_arguments
    )._replace(level=OUTCOMES, needs=level_of_retries),
    _write(
        layouts.GROUP_DLQ_REQUEUE, (*_NAMES, _IDS, U32), commands.requeue, _requeue_arguments
    )._replace(level=OUTCOMES, rows_at=layouts.REQUEUE_IDS_AT),
    _write(layouts.GROUP_DLQ_PURGE, _NAMES, commands.purge, _fields)._replace(
        answer=_purged, level=OUTCOMES
    ),
    on_stream(
        "read",
        queries.GROUP_DLQ_LIST,
        # namespace, stream, group, first id, limit, maximum bytes of the response
        (ANY_BYTES, ANY_BYTES, ANY_BYTES, ANY_INT, ANY_INT, ANY_INT, ANY_INT),
        queries.dead_letters,
        _list_arguments,
    )._replace(answer=_claimed, bounded=True),
    on_stream(
        "read",
        queries.GROUP_PENDING,
        # namespace, stream, group, consumer (may be empty), maximum bytes of the response
        (ANY_BYTES, ANY_BYTES, ANY_BYTES, ANY_BYTES, ANY_INT),
        queries.pending,
        _pending_arguments,
    )._replace(answer=_pending, bounded=True),
    on_stream(
        "read",
        queries.GROUP_INFO,
        (ANY_BYTES, ANY_BYTES, ANY_BYTES),
        queries.group_info,
        _fields,
    )._replace(answer=_info),
    on_stream(
        "read",
        queries.GROUP_LIST,
        # namespace, stream, name before the first one, limit
        (ANY_BYTES, ANY_BYTES, ANY_BYTES, ANY_INT),
        queries.group_list,
        _groups_arguments,
    )._replace(answer=_groups),
)
