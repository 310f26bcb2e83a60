"""Requests and responses of streams, independent of the revision; ids and records.

The rules of `flo.wire.messages.core` hold: named tuples, real `bytes`, and a request decoded from
the wire has passed the protocol's limits.
"""

from __future__ import annotations

from typing import TypeAlias

from flo.wire.messages.named_tuple import NamedTuple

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
    """A record read from a stream.

    Attributes:
        partition: The index of its partition within the stream.
        tier: 0 (memory) or 1 (disk), for information only. Protocol v1 also allows 2 and 3.
        stream: The stream's name, which official SDKs show. May be empty.
        token: Identifies one delivery by a consumer group. Sent only to this package's client.
        lane: The delivery's ordering group, whose records must be handled sequentially, or None.
            Sent only to this package's client.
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
    """The retention limits of a stream. None means unlimited in `StreamCreate`, and unchanged in
    `StreamAlter`; 0 removes a limit."""

    max_len: int | None = None
    max_age_s: int | None = None
    max_bytes: int | None = None


class StreamAppend(NamedTuple):
    """A request to append 1 to 1000 records, creating the stream if needed.

    The records get consecutive sequence numbers. Their stream partition is the specified one, or
    else is chosen by the partition key, or else is 0.
    """

    namespace: bytes
    stream: bytes
    records: tuple[StreamItem, ...]
    partition: int | None = None
    partition_key: bytes | None = None


class KeyedItem(NamedTuple):
    """A record to append, with keys of up to 255 bytes."""

    payload: bytes
    headers: Headers = ()
    partition_key: bytes | None = None
    dedup_key: bytes | None = None


class StreamAppendKeyed(NamedTuple):
    """Like `StreamAppend`, for records with keys of their own; it needs level 20.

    A record is skipped if a recent one has the same `dedup_key`.
    """

    namespace: bytes
    stream: bytes
    records: tuple[KeyedItem, ...]
    partition: int | None = None


class StreamAppendIf(NamedTuple):
    """Like `StreamAppendKeyed`, if the last record has this id (0-0: none); it needs level 21."""

    namespace: bytes
    stream: bytes
    records: tuple[KeyedItem, ...]
    partition: int | None
    last_id: StreamId


class StreamReadLast(NamedTuple):
    """Like `StreamRead`, for the last records of the range that fit in a response."""

    namespace: bytes
    stream: bytes
    start: StreamId
    end: StreamId
    partition: int | None
    limit: int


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
    """A request for a stream's size, and its first and last record id."""

    namespace: bytes
    stream: bytes


class StreamTrim(NamedTuple):
    """A request to delete a stream's oldest records: up to and including `before`, or beyond a
    length, age or size limit.

    Set at least one bound (in v2 exactly one), and none to 0. `dry_run` counts without deleting.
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
    """A request to change the retention limits of a stream."""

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
    """The response to `StreamAppend`: the id of the first appended record."""

    id: StreamId


class AppendedKeyed(NamedTuple):
    """The response to `StreamAppendKeyed`: the id of each record, and whether that is of an earlier
    one with its deduplication key."""

    ids: tuple[StreamId, ...]
    repeated: tuple[bool, ...]


class Records(NamedTuple):
    """The response to `StreamRead` (records in id order) or `GroupRead` (in delivery order)."""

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
    """The response to `StreamTrim`: the number of deleted records, and the sequence number of the
    first remaining one, or 0 if none remains."""

    removed: int
    first_sequence: int


class StreamSummary(NamedTuple):
    """The name and size of one stream in a `StreamListing`."""

    name: bytes
    record_count: int
    payload_bytes: int
    partitions: int
    last: StreamId


class StreamListing(NamedTuple):
    """The response to `StreamList`: one page, sorted by name. `cursor` is None only on the last."""

    streams: tuple[StreamSummary, ...]
    cursor: bytes | None


StreamBody: TypeAlias = (
    StreamAppend
    | StreamAppendKeyed
    | StreamAppendIf
    | StreamRead
    | StreamReadLast
    | StreamInfo
    | StreamTrim
    | StreamCreate
    | StreamAlter
    | StreamDelete
    | StreamList
)

StreamResult: TypeAlias = (
    Appended | AppendedKeyed | Records | StreamInfoResult | Trimmed | StreamListing
)
