"""Reads of streams and groups."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from cluster.primitives.group import listing, reads
from cluster.primitives.stream.reads import (
    ReadRange,
    last_id,
    list_streams,
    read_stream,
    stream_info,
)
from cluster.primitives.stream.rows import LAST_ID, next_id
from cluster.state.commands import ARG_NAME_AT, ARG_NAMES_END, EMPTY, STATUS_AT

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.view import ReadView, Result

STREAM_READ = 0x131
STREAM_INFO = 0x133
STREAM_LIST = 0x13B
GROUP_PENDING = 0x156
GROUP_INFO = 0x15B
GROUP_DLQ_LIST = 0xF023
STREAM_READ_LAST = 0xF029
GROUP_LIST = 0xF039
WAIT_STREAM_READ = 0x10131
"""A blocking read: an internal code, outside the range of the wire protocol."""
NO_PARTITION = -1
"""Means all partitions; as a key hash, that no key was given."""

# The arguments of the reads of a stream; an id takes two fields.
_READ_START_AT: Final = 2
_READ_END_AT: Final = 4
_READ_TAIL_AT: Final = 9
_READ_MAX_BYTES_AT: Final = 10


def read(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, stream, records)`: the records that exist now."""
    if args[_READ_TAIL_AT]:
        # With `tail` only later records are wanted, and this read does not wait.
        return 0, args[ARG_NAME_AT], ()
    return _read_range(view, args)


def wait_read(view: ReadView, args: Sequence[object]) -> Result:
    """Like `read`, but returns EMPTY when the call must wait. With `tail` it has new arguments,
    which start after the present last record."""
    namespace, name = cast("Sequence[bytes]", args[:ARG_NAMES_END])
    if args[_READ_TAIL_AT]:
        start = next_id(last_id(view.txn, namespace, name, view.stamp_ms))
        unchanged = args[_READ_END_AT:_READ_TAIL_AT]
        return EMPTY, (namespace, name, *start, *unchanged, False, args[_READ_MAX_BYTES_AT])
    result = _read_range(view, args)
    return result if result[STATUS_AT] != 0 or result[2] else (EMPTY,)


def read_last(view: ReadView, args: Sequence[object]) -> Result:
    """Like `read`, for the last records of the range."""
    return _read_range(view, args, from_end=True)


def _read_range(view: ReadView, args: Sequence[object], *, from_end: bool = False) -> Result:
    namespace, name = cast("Sequence[bytes]", args[:ARG_NAMES_END])
    start_ms, start, end_ms, end, partition, key_hash, limit = cast(
        "Sequence[int]", args[_READ_START_AT:_READ_TAIL_AT]
    )
    wanted = ReadRange(
        (_word(start_ms), _word(start)),
        (_word(end_ms), _word(end)),
        None if partition == NO_PARTITION else partition,
        None if key_hash == NO_PARTITION else key_hash,
    )
    max_bytes = cast(int, args[_READ_MAX_BYTES_AT])
    return read_stream(
        view.txn,
        namespace,
        name,
        wanted,
        limit=max(1, limit),
        max_bytes=max_bytes,
        stamp_ms=view.stamp_ms,
        from_end=from_end,
    )


def _word(number: int) -> int:
    """Limits a number to 64 bits, since another node may have sent anything."""
    return min(max(number, 0), LAST_ID[0])


def info(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, ...)` as returned by `reads.stream_info`."""
    namespace, name = cast("Sequence[bytes]", args)
    return stream_info(view.txn, namespace, name, view.stamp_ms)


def list_names(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, streams, more)`"""
    namespace, prefix, after, limit = cast("tuple[bytes, bytes, bytes, int]", tuple(args))
    streams, more = list_streams(
        view.txn, namespace, prefix, after, limit=limit, stamp_ms=view.stamp_ms
    )
    return 0, streams, more


def pending(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, entries)` of a group, or of one consumer."""
    namespace, name, group, consumer, max_bytes = cast("Sequence[Any]", args)
    return reads.pending(
        view.txn,
        (namespace, name, group),
        consumer or None,
        max_bytes=max_bytes,
        stamp_ms=view.stamp_ms,
    )


def group_info(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, ...)` as returned by `cluster.primitives.group.reads`."""
    names = cast("tuple[bytes, bytes, bytes]", tuple(args))
    return reads.group_info(view.txn, names, now_ms=view.now_ms, level=view.level)


def dead_letters(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, stream, records, cursor)`: the dead letters that a group remembers."""
    namespace, name, group, ms, sequence, limit, max_bytes = cast("Sequence[Any]", args)
    names = (namespace, name, group)
    start = (_word(ms), _word(sequence))
    return reads.dead_letters(
        view.txn, names, start, limit=max(1, limit), max_bytes=max_bytes, stamp_ms=view.stamp_ms
    )


def group_list(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, groups, more)`"""
    namespace, name, after, limit = cast("tuple[bytes, bytes, bytes, int]", tuple(args))
    return listing.list_groups(view, (namespace, name), after, limit=max(1, limit))
