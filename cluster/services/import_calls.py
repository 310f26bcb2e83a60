"""Checks rows of an import before they are written to a log, and pages for older clients."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from cluster.gate import refusals
from cluster.primitives.table import is_command
from cluster.primitives.transfer.layouts import IMPORT_STREAM_DEDUP, first_fields, import_code
from cluster.primitives.transfer.run_layouts import IMPORT_RUNS
from flo.wire.admin.export import unpack_rows
from flo.wire.errors import ProtocolError
from flo.wire.limits import (
    VALUE_BYTES_MAX_DEFAULT,
    check_key,
    check_length,
    check_name,
    check_namespace,
)
from flo.wire.messages.engine_terms import TOPICS, home_of
from flo.wire.messages.export import (
    CONSUMER_NAME_AT,
    FIELD_FIELD_AT,
    GROUP_NAME_AT,
    KNOWS_ALL,
    KNOWS_ENGINE,
    KNOWS_LEVEL_20,
    KNOWS_MEMBERS,
    KNOWS_TYPES,
    NUMBERED_ROW_AT,
    ROW_KIND_AT,
    ROW_NAMES_END,
    ROW_NAMESPACE_AT,
    RUN_KINDS,
    SECTIONS,
    STREAMS,
    ExportRowKind,
    needs_types,
)
from flo.wire.messages.export_runs import (
    PART_RUN_AT,
    has_message_keys,
    needs_engine,
    needs_flow_control,
)
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.routing import partition_of, partition_of_slot, stream_home

if TYPE_CHECKING:
    from cluster.config.node import Limits
    from flo.wire.messages.export import ImportRows, Row
    from flo.wire.status import Refusal

_GROUP_KINDS = (ExportRowKind.GROUP, ExportRowKind.CONSUMER, ExportRowKind.PENDING)
_REDIS_KINDS = (
    ExportRowKind.KEY,
    ExportRowKind.VERSION,
    ExportRowKind.MEMBER,
    ExportRowKind.FIELD,
    ExportRowKind.SET_MEMBER,
    ExportRowKind.ELEMENT,
)
"""Rows whose value a Redis client may have written."""


def refuse_import(
    request: ImportRows, partition_count: int, limits: Limits, *, is_large: bool = True
) -> Refusal | None:
    """Refuses names and values that no client could have stored, and rows of another partition.
    With `is_large`, Redis clients have the limits of level 19."""
    partition, source, flags, rows = request
    of_redis = limits.redis_value_bytes_max if is_large else limits.value_bytes_max
    if rows and is_command((IMPORT_RUNS, 0, 0, 0, source, flags, rows)):
        return _refuse_runs(request, partition_count)
    if not is_command((IMPORT_STREAM_DEDUP, 0, 0, 0, source, flags, rows)):
        return refusals.malformed(
            "an imported row is malformed, or contains a number that is too large"
        )
    for _, row in rows:
        namespace, name = cast("tuple[bytes, bytes]", row[ROW_NAMESPACE_AT:ROW_NAMES_END])
        try:
            _check_row(
                first_fields(row),
                of_redis if row[ROW_KIND_AT] in _REDIS_KINDS else limits.value_bytes_max,
            )
            home = stream_home(name) if SECTIONS[cast(int, row[ROW_KIND_AT])] == STREAMS else name
            if partition_of(namespace, home, partition_count) != partition:
                return refusals.lives_elsewhere(name, partition)
        except ProtocolError as error:
            text = f"{name.decode(errors='replace')!r}: {error.refusal.message}"
            return error.refusal._replace(message=text)
    return None


def code_of_import(request: ImportRows) -> int:
    """The command for a request that was not refused."""
    rows = request.rows
    of_runs = rows and rows[0][NUMBERED_ROW_AT][ROW_KIND_AT] in RUN_KINDS
    return IMPORT_RUNS if of_runs else import_code(rows)


def refuse_page(packed: bytes, flags: int) -> Refusal | None:
    """Refuses a page to a client that cannot read it: a backup must not lack anything silently."""
    for row in () if flags == KNOWS_ALL else unpack_rows(packed):
        if not flags & KNOWS_LEVEL_20 and (what := _added_by_level_20(row)):
            return _too_old(row, what, "0.18.0")
        if not flags & KNOWS_TYPES and needs_types(row):
            return _too_old(row, "hashes, sets, lists or streams of Redis", "0.10.0")
        if row[ROW_KIND_AT] == ExportRowKind.MEMBER and not flags & KNOWS_MEMBERS:
            return _too_old(row, "sorted sets", "0.6.0")
        if not flags & KNOWS_ENGINE and needs_engine(row):
            return _too_old(row, "workflows, schedules, events or limits of functions", "0.7.0")
    return None


def _added_by_level_20(row: Row) -> str:
    if row[ROW_KIND_AT] == ExportRowKind.STREAM_DEDUP:
        return "deduplication keys of streams"
    if needs_flow_control(row):
        return "functions with throttle_retries, release_waiting or a separate actor key"
    return "runs with idempotency keys of messages" if has_message_keys(row) else ""


def _too_old(row: Row, what: str, release: str) -> Refusal:
    namespace = cast(bytes, row[ROW_NAMESPACE_AT]).decode(errors="replace")
    return refusals.malformed(
        f"namespace {namespace!r} has {what}, which this client cannot export: use Flo {release}"
        " or newer, or export another namespace"
    )


def _refuse_runs(request: ImportRows, partition_count: int) -> Refusal | None:
    for _, row in request.rows:
        try:
            check_namespace(cast(bytes, row[ROW_NAMESPACE_AT]))
        except ProtocolError as error:
            return error.refusal
        if row[ROW_KIND_AT] == ExportRowKind.SYSTEM:
            namespace, key = cast("tuple[bytes, bytes]", row[ROW_NAMESPACE_AT:ROW_NAMES_END])
            home = home_of(key)
            if home is None or 0 in key:
                return refusals.malformed("an imported system key is malformed")
            if home and partition_of(namespace, home, partition_count) != request.partition:
                return refusals.lives_elsewhere(home, request.partition)
        elif row[ROW_KIND_AT] != ExportRowKind.FUNCTION:
            run = cast(bytes, row[PART_RUN_AT])
            if partition_of_slot(slot_of_id(run), partition_count) != request.partition:
                return refusals.lives_elsewhere(format_id(run).encode(), request.partition)
    return None


def _check_row(row: Row, value_bytes_max: int) -> None:
    """Raises ProtocolError if a name or value is invalid."""
    kind, namespace, name = cast("tuple[int, bytes, bytes]", row[:ROW_NAMES_END])
    check_namespace(namespace)
    check_key(namespace, name)
    refusal = refusals.reserved(name)
    if not namespace:
        refusal = refusals.malformed(
            "the namespace is empty in an imported row: each row needs a namespace name"
        )
    if refusal is not None:
        raise ProtocolError(refusal, closes=False)
    if kind == ExportRowKind.RECORD and stream_home(name) == TOPICS:
        # Partitions announce runs there, with their outputs, whatever the limit is.
        value_bytes_max = max(value_bytes_max, VALUE_BYTES_MAX_DEFAULT)
    last = row[-1]
    if kind in _GROUP_KINDS:
        # Redis clients may give names that are not UTF-8.
        check_name("group", cast(bytes, row[GROUP_NAME_AT]))
        consumer = cast(bytes, row[CONSUMER_NAME_AT] if kind == ExportRowKind.CONSUMER else last)
        if consumer or kind == ExportRowKind.CONSUMER:
            check_name("consumer", consumer)
    elif type(last) is bytes:
        check_length("value", last, value_bytes_max)
    if kind == ExportRowKind.FIELD:
        check_length("field", cast(bytes, row[FIELD_FIELD_AT]), value_bytes_max)
