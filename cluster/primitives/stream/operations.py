"""Operations on streams."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.gate.refusals import out_of_range, reserved
from cluster.levels import CONDITIONAL_APPENDS, FIRST, HISTORY, KEYED_APPENDS
from cluster.primitives.operation import Operation
from cluster.primitives.stream import commands, layouts, queries
from cluster.primitives.stream.rows import FIRST_ID, LAST_ID, key_hash_of
from cluster.state.commands import ARG_NAMES_END, NAME_AT
from cluster.state.fields import (
    ANY_BYTES,
    ANY_INT,
    FLAG,
    NAME,
    OPTIONAL_U64,
    U64,
    VALUE,
    Bytes,
    ListOf,
    Number,
)
from flo.wire.limits import APPEND_RECORDS_MAX, HEADERS_MAX, STREAM_PARTITIONS_MAX, TTL_MS_MAX
from flo.wire.messages import stream as wire
from flo.wire.messages.core import Deleted, Done
from flo.wire.messages.engine_terms import EVENTS, KEPT_S
from flo.wire.messages.group import GroupBody
from flo.wire.routing import stream_home
from flo.wire.tuples import build

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from cluster.primitives.operation import Arguments, Effect, Topics
    from cluster.primitives.view import Result
    from cluster.state.fields import Layout
    from flo.wire.messages.core import Result as WireResult
    from flo.wire.status import Refusal

NamedBody: TypeAlias = (
    wire.StreamAppend
    | wire.StreamAppendKeyed
    | wire.StreamAppendIf
    | wire.StreamRead
    | wire.StreamReadLast
    | wire.StreamInfo
    | wire.StreamTrim
    | wire.StreamCreate
    | wire.StreamAlter
    | wire.StreamDelete
    | GroupBody
)


_DONE: Final = Done()

# A record in a result.
_RECORD_MS_AT: Final = 0
_RECORD_SEQUENCE_AT: Final = 1
_RECORD_PARTITION_AT: Final = 2
_RECORD_HEADERS_AT: Final = 3
_RECORD_PAYLOAD_AT: Final = 4
_RECORD_TOKEN_AT: Final = 5
_RECORD_LANE_AT: Final = 6


def home(body: NamedBody) -> bytes:
    """The name whose hash selects the partition; a dead letter stream shares that of its origin."""
    return stream_home(body.stream)


def refuse_early(body: NamedBody) -> Refusal | None:
    """Refuses reserved names."""
    return reserved(body.stream)


def _refuse_append_early(
    body: wire.StreamAppend | wire.StreamAppendKeyed | wire.StreamAppendIf,
) -> Refusal | None:
    most = 0
    for item in body.records:
        if item.headers:
            most = max(most, len(item.headers))
    if most > HEADERS_MAX:
        return out_of_range(f"a record has {most} headers: at most {HEADERS_MAX}")
    return reserved(body.stream)


def to_records(name: bytes, rows: object) -> tuple[wire.StreamRecord, ...]:
    """Converts records into the protocol's form."""
    return tuple([_to_record(name, row) for row in cast("Iterable[tuple[object, ...]]", rows)])


def _to_record(name: bytes, row: tuple[object, ...]) -> wire.StreamRecord:
    """Converts ms, sequence, partition, headers, payload; for a delivery also token and lane."""
    is_delivery = len(row) > _RECORD_TOKEN_AT
    token, lane = (row[_RECORD_TOKEN_AT], row[_RECORD_LANE_AT]) if is_delivery else (0, None)
    of = build(wire.StreamId, (row[_RECORD_MS_AT], row[_RECORD_SEQUENCE_AT]))
    payload, headers = row[_RECORD_PAYLOAD_AT], row[_RECORD_HEADERS_AT]
    fields = (of, payload, headers, row[_RECORD_PARTITION_AT], 0, name, token, lane)
    return build(wire.StreamRecord, fields)


def records_answer(result: Result) -> WireResult:
    """The response of a read, also of a group."""
    records = to_records(cast(bytes, result[1]), result[2])
    return build(wire.Records, (records,))


def to_summary(listed: tuple[bytes, int, int, int, int, int]) -> wire.StreamSummary:
    """Converts a listed stream into the protocol's form."""
    name, count, payload_bytes, partitions, ms, sequence = listed
    return wire.StreamSummary(name, count, payload_bytes, partitions, wire.StreamId(ms, sequence))


def _append_arguments(body: wire.StreamAppend) -> Arguments:
    records = tuple([(item.payload, item.headers) for item in body.records])
    return body.namespace, body.stream, records, body.partition, body.partition_key


def _keyed_arguments(body: wire.StreamAppendKeyed | wire.StreamAppendIf) -> Arguments:
    records = [
        (item.payload, item.headers, item.partition_key, item.dedup_key) for item in body.records
    ]
    return body.namespace, body.stream, tuple(records), body.partition


def _if_arguments(body: wire.StreamAppendIf) -> Arguments:
    return *_keyed_arguments(body), *body.last_id


def _last_arguments(body: wire.StreamReadLast) -> Arguments:
    namespace, name, start, end, partition, limit = body
    return _read_arguments(wire.StreamRead(namespace, name, start, end, False, partition, limit))


def _read_arguments(body: wire.StreamRead) -> Arguments:
    partition = queries.NO_PARTITION if body.partition is None else body.partition
    key_hash = (
        queries.NO_PARTITION if body.partition_key is None else key_hash_of(body.partition_key)
    )
    start, end = body.start or FIRST_ID, LAST_ID if body.end is None else body.end
    where = (*start, *end, partition, key_hash)
    return body.namespace, body.stream, *where, body.limit, body.tail


def _trim_arguments(body: wire.StreamTrim) -> Arguments:
    before = (None, None) if body.before is None else body.before
    bounds = (body.max_len, body.max_age_s, body.max_bytes)
    return body.namespace, body.stream, *before, *bounds, int(body.dry_run)


def _create_arguments(body: wire.StreamCreate) -> Arguments:
    return body.namespace, body.stream, body.partitions, *body.retention


def _alter_arguments(body: wire.StreamAlter) -> Arguments:
    return body.namespace, body.stream, *body.retention


def _delete_arguments(body: wire.StreamDelete) -> Arguments:
    return body.namespace, body.stream, int(body.force)


def _info_arguments(body: wire.StreamInfo) -> Arguments:
    return body.namespace, body.stream


def _wait_ms(body: wire.StreamRead) -> int:
    return body.wait_ms


def _level_of_create(command: Sequence[object]) -> int:
    """Below this level the next emitter would shorten the limit again."""
    name, max_age_s = command[NAME_AT], command[layouts.CREATE_MAX_AGE_S_AT]
    return HISTORY if name == EVENTS and max_age_s == KEPT_S else FIRST


def _topics(args: Sequence[object]) -> Topics:
    namespace, name = cast("Sequence[bytes]", args[:ARG_NAMES_END])
    return (b"s" + namespace + b"\x00" + name,)


def _appended(result: Result) -> WireResult:
    of = build(wire.StreamId, (result[1], result[2]))
    return build(wire.Appended, (of,))


def _appended_keyed(result: Result) -> WireResult:
    rows = cast("Sequence[Sequence[int]]", result[1])
    ids = tuple([wire.StreamId(ms, sequence) for ms, sequence, _ in rows])
    return wire.AppendedKeyed(ids, tuple([bool(repeated) for _, _, repeated in rows]))


def _info(result: Result) -> WireResult:
    first_ms, first, last_ms, last, *counts = cast("tuple[int, ...]", result[1:])
    count, payload_bytes, partitions = counts
    ends = wire.StreamId(first_ms, first), wire.StreamId(last_ms, last)
    return wire.StreamInfoResult(*ends, count, payload_bytes, partitions)


def _trimmed(result: Result) -> WireResult:
    removed, first_sequence = cast("tuple[int, int]", result[1:])
    return wire.Trimmed(removed, first_sequence)


def done(_result: Result) -> WireResult:
    """The response of operations that return nothing."""
    return _DONE


def deleted(result: Result) -> WireResult:
    """The response that tells whether something was deleted."""
    return Deleted(bool(result[1]))


_TEXT = Bytes(2**16 - 1)
_HEADERS = ListOf((_TEXT, _TEXT), HEADERS_MAX)
_PARTITION = Number(0, 2**32 - 1, optional=True)
_KEY = Bytes(2**16 - 1, optional=True)
_AGE_S = Number(0, TTL_MS_MAX // 1000, optional=True)
_RETENTION = (OPTIONAL_U64, _AGE_S, OPTIONAL_U64)
_YES = Number(0, 1)
_READ: Layout = (
    *(ANY_BYTES, ANY_BYTES),  # namespace, stream
    *(ANY_INT, ANY_INT, ANY_INT, ANY_INT),  # first and last id
    *(ANY_INT, ANY_INT),  # partition, hash of the partition key
    *(ANY_INT, FLAG, ANY_INT),  # limit, only later records, maximum bytes of the response
)


def on_stream(
    effect: Effect,
    code: int,
    layout: Layout,
    run: Callable[..., Result],
    arguments: Callable[..., Arguments],
) -> Operation:
    """An operation on a stream or one of its groups; by default its response is `Done`."""
    operation = Operation(code, effect, layout, run, home, arguments, done)
    return operation._replace(early=refuse_early)


def _write(
    code: int, layout: Layout, run: Callable[..., Result], arguments: Callable[..., Arguments]
) -> Operation:
    return on_stream("write", code, (NAME, NAME, *layout), run, arguments)


STREAM_OPERATIONS = (
    _write(
        layouts.STREAM_APPEND,
        (ListOf((VALUE, _HEADERS), APPEND_RECORDS_MAX), _PARTITION, _KEY),
        commands.append,
        _append_arguments,
    )._replace(answer=_appended, early=_refuse_append_early, rows_at=layouts.APPEND_RECORDS_AT),
    _write(
        layouts.STREAM_APPEND_KEYED,
        (ListOf((VALUE, _HEADERS, _KEY, _KEY), APPEND_RECORDS_MAX), _PARTITION),
        commands.append_keyed,
        _keyed_arguments,
    )._replace(
        answer=_appended_keyed,
        early=_refuse_append_early,
        rows_at=layouts.APPEND_RECORDS_AT,
        level=KEYED_APPENDS,
    ),
    _write(
        layouts.STREAM_APPEND_IF,
        (ListOf((VALUE, _HEADERS, _KEY, _KEY), APPEND_RECORDS_MAX), _PARTITION, U64, U64),
        commands.append_if,
        _if_arguments,
    )._replace(
        answer=_appended_keyed,
        early=_refuse_append_early,
        rows_at=layouts.APPEND_RECORDS_AT,
        level=CONDITIONAL_APPENDS,
    ),
    _write(
        layouts.STREAM_TRIM,
        (OPTIONAL_U64, OPTIONAL_U64, *_RETENTION, _YES),
        commands.trim,
        _trim_arguments,
    )._replace(answer=_trimmed),
    _write(
        layouts.STREAM_CREATE,
        (Number(1, STREAM_PARTITIONS_MAX), *_RETENTION),
        commands.create,
        _create_arguments,
    )._replace(needs=_level_of_create),
    _write(layouts.STREAM_ALTER, _RETENTION, commands.alter, _alter_arguments),
    _write(layouts.STREAM_DELETE, (_YES,), commands.delete, _delete_arguments)._replace(
        answer=deleted
    ),
    on_stream("read", queries.STREAM_READ, _READ, queries.read, _read_arguments)._replace(
        answer=records_answer, bounded=True, wait_ms=_wait_ms, waiting=queries.WAIT_STREAM_READ
    ),
    on_stream("read", queries.STREAM_READ_LAST, _READ, queries.read_last, _last_arguments)._replace(
        answer=records_answer, bounded=True
    ),
    on_stream("read", queries.WAIT_STREAM_READ, _READ, queries.wait_read, _read_arguments)._replace(
        answer=records_answer, requests=(), bounded=True, empty=wire.Records(()), waits_for=_topics
    ),
    on_stream(
        "read", queries.STREAM_INFO, (ANY_BYTES, ANY_BYTES), queries.info, _info_arguments
    )._replace(answer=_info),
    # namespace, prefix, after, limit; sent to all partitions
    Operation(
        queries.STREAM_LIST,
        "read",
        (ANY_BYTES, ANY_BYTES, ANY_BYTES, ANY_INT),
        queries.list_names,
        requests=(),
    ),
)
