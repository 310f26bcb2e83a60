"""Reads of streams.

A record of a response is `(ms, sequence, partition, headers, payload)`.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from cluster.primitives.objects import object_key, read_object, scan_objects
from cluster.primitives.stream.keys import is_hidden
from cluster.primitives.stream.pages import RecordPage
from cluster.primitives.stream.rows import (
    FIRST_ID,
    STREAM_KIND,
    Headers,
    Id,
    RecordRow,
    Stream,
    decode_headers,
    decode_stream,
    newest_id,
    scan_partition,
    scan_partition_back,
    scan_records,
    scan_records_back,
)
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction

Recorded: TypeAlias = tuple[int, int, int, Headers, bytes]
"""ms, sequence, partition, headers, payload"""
Listed: TypeAlias = tuple[bytes, int, int, int, int, int]
"""name, records, bytes of their payloads, partitions, ms and sequence of the last id"""

PAGE_BYTES_MAX: Final = 1 << 20
"""Maximum bytes of one response, unless its first record is larger."""


class ReadRange(NamedTuple):
    """The wanted records of a stream: from `start` to `end`, both included; of one partition if its
    number or the hash of a partition key is given."""

    start: Id
    end: Id
    partition: int | None = None
    key_hash: int | None = None


def find_stream(
    txn: ReadTransaction, namespace: bytes, name: bytes, stamp_ms: int = 0
) -> Stream | None:
    """The stored record of a stream, unless its key was flushed, or has expired by `stamp_ms`."""
    full = object_key(STREAM_KIND, namespace, name)
    stream = read_object(txn, full, decode_stream)
    return None if stream is None or is_hidden(txn, full, stream, stamp_ms) else stream


def read_stream(
    txn: ReadTransaction,
    namespace: bytes,
    name: bytes,
    wanted: ReadRange,
    *,
    limit: int,
    max_bytes: int,
    stamp_ms: int = 0,
    from_end: bool = False,
) -> Result:
    """`(0, name, records)`, oldest first; as many as fit in `max_bytes`, but at least one."""
    stream = find_stream(txn, namespace, name, stamp_ms)
    if stream is None or not stream.count:
        return 0, name, ()
    start, end, partition, key_hash = wanted
    if partition is None and key_hash is not None:
        partition = key_hash % stream.partition_count
    if partition is None:
        rows = scan_records_back(txn, stream, end) if from_end else scan_records(txn, stream, start)
    elif from_end:
        rows = scan_partition_back(txn, stream, partition, end)
    else:
        rows = scan_partition(txn, stream, partition, start)
    page = RecordPage(name, max_bytes, PAGE_BYTES_MAX)
    for row in islice(rows, limit):
        if (row.id < start if from_end else row.id > end) or not page.add(row):
            break
    if page.refused is not None:
        return int(Reason.FIELD_TOO_LONG), page.refused
    if from_end:
        page.rows.reverse()
    return 0, name, tuple(map(recorded, page.rows))


def last_id(txn: ReadTransaction, namespace: bytes, name: bytes, stamp_ms: int = 0) -> Id:
    """The last id of a stream; 0-0 when it does not exist."""
    stream = find_stream(txn, namespace, name, stamp_ms)
    return FIRST_ID if stream is None else stream.last


def stream_info(txn: ReadTransaction, namespace: bytes, name: bytes, stamp_ms: int = 0) -> Result:
    """`(0, first ms, first sequence, last ms, last sequence, records, bytes, partitions)`."""
    stream = find_stream(txn, namespace, name, stamp_ms)
    if stream is None:
        return 0, *FIRST_ID, *FIRST_ID, 0, 0, 1
    first = last = FIRST_ID
    if stream.count:
        first, last = next(scan_records(txn, stream, stream.first)).id, newest_id(txn, stream)
    return 0, *first, *last, stream.count, stream.payload_bytes, stream.partition_count


def list_streams(
    txn: ReadTransaction,
    namespace: bytes,
    prefix: bytes,
    after: bytes,
    *,
    limit: int,
    stamp_ms: int = 0,
) -> tuple[list[Listed], bool]:
    """Streams whose name starts with `prefix` and sorts after `after`; whether more follow."""
    head = object_key(STREAM_KIND, namespace, b"")
    start = head + after if after else b""
    found: list[Listed] = []
    for full, stream in scan_objects(txn, head + prefix, start, decode_stream):
        if is_hidden(txn, full, stream, stamp_ms):
            continue
        if len(found) == limit:
            return found, True
        last = newest_id(txn, stream)
        counts = (stream.count, stream.payload_bytes, stream.partition_count)
        found.append((full[len(head) :], *counts, *last))
    return found, False


def recorded(row: RecordRow) -> Recorded:
    """Converts a record into the form of a response."""
    ms, sequence = row.id
    return ms, sequence, row.partition, headers_of(row.headers) if row.headers else (), row.payload


def headers_of(packed: bytes) -> Headers:
    """Converts the headers of a row into the form of a response."""
    headers = decode_headers(packed)
    if packed.isascii():
        return headers
    return tuple([(_as_text(name), _as_text(value)) for name, value in headers])


def _as_text(field: bytes) -> bytes:
    """Redis clients may store any bytes, but others lose a response whose headers are not UTF-8. A
    `?` for each such byte keeps the size."""
    return field.decode("utf-8", "surrogateescape").encode("utf-8", "replace")
