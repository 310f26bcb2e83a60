"""Requests and answers of streams, independent of the revision; ids and records.

The rules of `flo.wire.messages.core` hold: named tuples, real `bytes`, and a request decoded from
the wire has passed the protocol's limits.
"""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

READ_LIMIT_DEFAULT = 100

Headers: TypeAlias = tuple[tuple[bytes, bytes], ...]
"""Names and values, both UTF-8; order and duplicates are kept."""


class StreamId(NamedTuple):
    """The id of a record, strictly increasing within its stream. 0-0 sorts before every record."""

    timestamp_ms: int
    sequence: int


class StreamItem(NamedTuple):
    """A record to append. The payload may be empty."""

    payload: bytes
    headers: Headers = ()


class StreamRecord(NamedTuple):
    """A record of a stream.

    `partition` is its index. `tier` is 0 (memory) or 1 (disk), for information only; v1 also allows
    2 and 3. `stream` is the stream's name, which official SDKs show; empty is none.

    A group's delivery has two more fields, which only our client gets: `token` identifies it among
    those of this record, and records of the same `lane` must be handled one after the other (None:
    at any time).
    """

    id: StreamId
    payload: bytes
    headers: Headers = ()
    partition: int = 0
    tier: int = 0
    stream: bytes = b""
    token: int = 0
    lane: int | None = None


class Retention(NamedTuple):
    """The limits of a stream. None is no limit (create), or leaves it unchanged (alter); 0 removes
    it."""

    max_len: int | None = None
    max_age_s: int | None = None
    max_bytes: int | None = None


class StreamAppend(NamedTuple):
    """Appends 1 to 1000 records, and creates the stream if needed.

    The records get consecutive sequence numbers. They go to the given partition, else to that of
    the key, else to 0.
    """

    namespace: bytes
    stream: bytes
    records: tuple[StreamItem, ...]
    partition: int | None = None
    partition_key: bytes | None = None


class StreamRead(NamedTuple):
    """Reads records from `start` to `end`, both included, oldest first.

    Without a start it begins at the first record, without an end it stops at the last. `tail`
    returns only records appended after the request arrived, whatever the start. Without a partition
    it merges all. It returns at most `limit` (1 to 1000) records. `wait_ms` > 0 waits for the first
    one.
    """

    namespace: bytes
    stream: bytes
    start: StreamId | None = None
    end: StreamId | None = None
    tail: bool = False
    partition: int | None = None
    limit: int = READ_LIMIT_DEFAULT
    wait_ms: int = 0
    partition_key: bytes | None = None


class StreamInfo(NamedTuple):
    """Returns size and ids of a stream."""

    namespace: bytes
    stream: bytes


class StreamTrim(NamedTuple):
    """Deletes the oldest records, up to and including `before` or beyond a limit.

    At least one of the four is given (v2: exactly one), none is 0, and all given ones apply.
    `dry_run` only counts.
    """

    namespace: bytes
    stream: bytes
    before: StreamId | None = None
    max_len: int | None = None
    max_age_s: int | None = None
    max_bytes: int | None = None
    dry_run: bool = False


class StreamCreate(NamedTuple):
    """Creates a stream. The number of partitions never changes."""

    namespace: bytes
    stream: bytes
    partitions: int = 1
    retention: Retention = Retention()


class StreamAlter(NamedTuple):
    """Changes the limits of a stream."""

    namespace: bytes
    stream: bytes
    retention: Retention = Retention()


class StreamDelete(NamedTuple):
    """Deletes a stream; with `force` even if it has records or groups."""

    namespace: bytes
    stream: bytes
    force: bool = False


class StreamList(NamedTuple):
    """Returns one page of the streams whose names start with a prefix. `limit` None is 100."""

    namespace: bytes
    prefix: bytes = b""
    limit: int | None = None
    cursor: bytes = b""


class Appended(NamedTuple):
    """The id of the first record appended."""

    id: StreamId


class Records(NamedTuple):
    """Records by id, or in a group's order of delivery."""

    records: tuple[StreamRecord, ...]


class StreamInfoResult(NamedTuple):
    """The size and ids of a stream; first and last are 0-0 if it is empty.

    A stream that does not exist looks like an empty one with 1 partition.
    """

    first: StreamId
    last: StreamId
    record_count: int
    payload_bytes: int
    partitions: int


class Trimmed(NamedTuple):
    """Number of deleted records, and the sequence of the first remaining one; 0 if there is
    none."""

    removed: int
    first_sequence: int


class StreamSummary(NamedTuple):
    """One stream of a listing."""

    name: bytes
    record_count: int
    payload_bytes: int
    partitions: int
    last: StreamId


class StreamListing(NamedTuple):
    """One page of streams by name. `cursor` is None on the last page, and only there."""

    streams: tuple[StreamSummary, ...]
    cursor: bytes | None


StreamBody: TypeAlias = (
    StreamAppend
    | StreamRead
    | StreamInfo
    | StreamTrim
    | StreamCreate
    | StreamAlter
    | StreamDelete
    | StreamList
)

StreamResult: TypeAlias = Appended | Records | StreamInfoResult | Trimmed | StreamListing
