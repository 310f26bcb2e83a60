"""Options and results of stream operations."""

from dataclasses import dataclass, field
from enum import IntEnum

from flo._util.delivered import Delivered
from flo.argument_types import Duration, Payload
from flo.wire.messages.group import GroupMode as GroupMode

_U64_MAX = (1 << 64) - 1


@dataclass(frozen=True, slots=True, order=True)
class StreamID:
    """The id of a stream record, written `ms-sequence`.

    Ids increase across all partitions of a stream, and compare in that order.

    Attributes:
        timestamp_ms: The time of the append, in Unix milliseconds.
        sequence: Orders records with the same timestamp.
        token: Identifies a group's delivery, so that an ack, nack or touch does nothing once
            another consumer has received the record. 0 means no particular delivery. Comparisons
            ignore it.
        repeated: In the result of an append: whether nothing was added, because this earlier
            record has the same `dedup_key`. Comparisons ignore it.
    """

    timestamp_ms: int = 0
    sequence: int = 0
    token: int = field(default=0, compare=False, repr=False)
    repeated: bool = field(default=False, compare=False, repr=False)

    def next(self) -> "StreamID":
        """The smallest id after this one, for use as the next start."""
        if self.sequence == _U64_MAX:
            return StreamID(self.timestamp_ms + 1)
        return StreamID(self.timestamp_ms, self.sequence + 1)

    def to_bytes(self) -> bytes:
        """Encodes the id as 16 bytes that sort in id order."""
        return self.timestamp_ms.to_bytes(8, "big") + self.sequence.to_bytes(8, "big")

    @classmethod
    def from_bytes(cls, data: bytes) -> "StreamID":
        """Decodes an id.

        Args:
            data: The result of `to_bytes`.

        Raises:
            ValueError: `data` is not 16 bytes long.
        """
        if len(data) != 16:
            raise ValueError(f"a stream id has 16 bytes, not {len(data)}")
        return cls(int.from_bytes(data[:8], "big"), int.from_bytes(data[8:], "big"))

    @classmethod
    def parse(cls, text: str) -> "StreamID":
        """Parses an id such as "1700000000000-0".

        Args:
            text: `ms-sequence`, or `ms` alone for sequence 0.

        Raises:
            ValueError: `text` has another form.

        Example:
            from flo import StreamID

            print(StreamID.parse("1700000000000-3").sequence)  # 3
        """
        time, _, sequence = text.partition("-")
        try:
            return cls(int(time), int(sequence or 0))
        except ValueError:
            raise ValueError(f"{text!r} is not a stream id: write it as 1700000000000-0") from None

    def __str__(self) -> str:
        return f"{self.timestamp_ms}-{self.sequence}"


FIRST_ID = StreamID()
"""0-0, which sorts before every record."""
LAST_ID = StreamID(_U64_MAX, _U64_MAX)
"""Sorts after every record."""


class StorageTier(IntEnum):
    """Where a record was read from, for information only."""

    HOT = 0
    WARM = 1


@dataclass
class StreamRecord(Delivered):
    """A record read from a stream.

    Attributes:
        headers: The record's headers, or None if it has none.
        lane: The ordering group of a record that a consumer group delivered. Handle records with
            the same lane one after another. None means any order.
    """

    id: StreamID = FIRST_ID
    tier: StorageTier = StorageTier.HOT
    stream: str = ""
    payload: bytes = b""
    headers: dict[str, str] | None = None
    partition: int = 0
    lane: int | None = field(default=None, compare=False, repr=False)

    def _data(self) -> bytes:
        return self.payload


@dataclass
class StreamItem:
    """One record for `stream.append_batch`, with its own headers and keys.

    Attributes:
        partition_key: A key whose hash selects the partition, and by which a key-shared group
            orders. Default: that of the batch.
        dedup_key: Skip the record if one with this key was appended in the last five minutes.
    """

    payload: Payload
    headers: dict[str, str] | None = None
    partition_key: str | bytes | None = None
    dedup_key: str | bytes | None = None


@dataclass
class StreamAppendResult:
    """The result of `stream.append`: the `id` of the new record."""

    id: StreamID = FIRST_ID

    @property
    def repeated(self) -> bool:
        """Whether nothing was added: `id` is that of an earlier record with this `dedup_key`."""
        return self.id.repeated


@dataclass
class StreamReadResult:
    """The `records` from `stream.read` or `stream.group_read`, in id order; possibly none."""

    records: list[StreamRecord] = field(default_factory=list[StreamRecord])


@dataclass
class PendingEntry:
    """A record that was delivered to a consumer and is not acknowledged."""

    id: StreamID = FIRST_ID
    consumer: str = ""
    delivery_count: int = 0


@dataclass
class StreamClaimResult:
    """One page of records from `stream.group_claim` or `stream.group_dlq_list`.

    Attributes:
        next_cursor: The `start_id` of the next page. On the last page it sorts after all ids.
        done: Whether this is the last page.
    """

    records: list[StreamRecord] = field(default_factory=list[StreamRecord])
    next_cursor: StreamID = FIRST_ID
    done: bool = False


@dataclass
class StreamInfo:
    """A stream's size and id range, from `stream.info`. The ids are 0-0 if it is empty."""

    count: int
    bytes_size: int
    first_id: StreamID = FIRST_ID
    last_id: StreamID = FIRST_ID
    partition_count: int = 1


@dataclass
class StreamTrimResult:
    """The result of `stream.trim`.

    Attributes:
        removed: The number of records deleted.
        first_seq: The sequence number of the first remaining record, or 0.
    """

    removed: int
    first_seq: int


@dataclass
class StreamSummary:
    """A stream's name, size and last id, from `stream.list`."""

    name: str
    count: int
    bytes_size: int
    partition_count: int
    last_id: StreamID


@dataclass
class StreamListResult:
    """One page from `stream.list`, sorted by name. `cursor` is None on the last page."""

    streams: list[StreamSummary]
    cursor: bytes | None

    @property
    def has_more(self) -> bool:
        """Whether there are further streams."""
        return self.cursor is not None


@dataclass
class GroupMember:
    """A consumer of a group. One that is not `active` is a standby."""

    name: str
    pending: int
    active: bool


@dataclass
class GroupInfo:
    """The state and settings of a consumer group, from `stream.group_info`.

    Attributes:
        cursor: The id of the last delivered record.
        pending: The number of delivered but unacknowledged records.
        lag: The number of records after `cursor`.
        dead: The number of dead letters.
        has_more: Whether the group has more consumers than `consumers` lists.
    """

    mode: GroupMode
    cursor: StreamID
    pending: int
    lag: int
    ack_timeout_ms: int
    max_deliver: int
    consumers: list[GroupMember]
    dead: int = 0
    retry_ms: int = 1_000
    retry_max_ms: int = 300_000
    has_more: bool = False


@dataclass
class GroupSummary:
    """A consumer group's name, mode and counts, from `stream.groups`.

    Attributes:
        dead: The number of dead letters.
        kept: Whether its stream was deleted. Only the settings remain, for a new stream of that
            name.
    """

    name: str
    mode: GroupMode
    consumers: int
    pending: int
    lag: int
    dead: int
    kept: bool = False


@dataclass
class StreamAppendOptions:
    """Options for `stream.append` and `stream.append_batch`.

    Attributes:
        namespace: Overrides the client's namespace.
        headers: Text headers to store with the record.
        partition: The stream partition to append to. Default: chosen by `partition_key`, or else
            the first.
        partition_key: A key whose hash selects the partition, and by which a key-shared group
            orders.
        dedup_key: For `append`: skip the record if one with this key was appended in the last five
            minutes.
        expected_last_id: Append only if the stream's last record, of any partition, has this id.
            `StreamID()` requires an empty or missing stream. It is tested before `dedup_key`.
    """

    namespace: str | None = None
    headers: dict[str, str] | None = None
    partition: int | None = None
    partition_key: str | bytes | None = None
    dedup_key: str | bytes | None = None
    expected_last_id: StreamID | None = None


@dataclass
class StreamReadOptions:
    """Options for `stream.read` and `stream.follow`.

    Attributes:
        namespace: Overrides the client's namespace.
        start: The first id, inclusive. Default: the oldest record.
        end: The last id, inclusive. Default: no limit.
        tail: Read only records appended after the request, and ignore `start`.
        partition: Read only this partition. Default: all, merged.
        count: Maximum records per request, 1 to 1,000 (default 100).
        block_ms: Milliseconds to wait for the first record, up to 300,000. By default a read does
            not wait.
        last: Only the last so many records of the range and partition, 1 to 1,000. It excludes
            `tail`, and in `read` also `count` and `block_ms`.
    """

    namespace: str | None = None
    start: StreamID | None = None
    end: StreamID | None = None
    tail: bool = False
    partition: int | None = None
    count: int | None = None
    block_ms: Duration | None = None
    last: int | None = None


@dataclass
class StreamTrimOptions:
    """Options for `stream.trim`. Set at least one limit; all that are set apply.

    Attributes:
        namespace: Overrides the client's namespace.
        before: Delete records up to and including this id.
        max_len: Keep only this many of the newest records.
        max_age_seconds: Delete records older than this many seconds.
        dry_run: Count the records without deleting them.
        max_bytes: Keep only the newest records, up to this many payload bytes.
    """

    namespace: str | None = None
    before: StreamID | None = None
    max_len: int | None = None
    max_age_seconds: Duration | None = None
    dry_run: bool = False
    max_bytes: int | None = None


@dataclass
class StreamCreateOptions:
    """Options for `stream.create`. Without limits, a stream retains all records.

    Attributes:
        namespace: Overrides the client's namespace.
        partitions: The number of partitions, 1 (default) to 1,024. It cannot be changed later.
        max_len: Keep only this many of the newest records.
        max_age_seconds: Delete records older than this many seconds.
        max_bytes: Keep only the newest records, up to this many payload bytes.
    """

    namespace: str | None = None
    partitions: int = 1
    max_len: int | None = None
    max_age_seconds: Duration | None = None
    max_bytes: int | None = None


@dataclass
class StreamAlterOptions:
    """Retention limits for `stream.alter`. None keeps a limit, and 0 removes it.

    Attributes:
        namespace: Overrides the client's namespace.
        max_len: Keep only this many of the newest records.
        max_age_seconds: Delete records older than this many seconds.
        max_bytes: Keep only the newest records, up to this many payload bytes.
    """

    namespace: str | None = None
    max_len: int | None = None
    max_age_seconds: Duration | None = None
    max_bytes: int | None = None


@dataclass
class StreamInfoOptions:
    """Options for `stream.info`.

    Attributes:
        namespace: Overrides the client's namespace.
    """

    namespace: str | None = None


@dataclass
class StreamListOptions:
    """Options for `stream.list`.

    Attributes:
        namespace: Overrides the client's namespace.
        prefix: List only names with this prefix.
        limit: Maximum streams per page, 1 to 1,000 (default 100).
        cursor: The previous page's cursor. Default: the first page.
    """

    namespace: str | None = None
    prefix: str | bytes = ""
    limit: int = 100
    cursor: bytes | None = None


@dataclass
class StreamGroupCreateOptions:
    """Options for `stream.group_create`.

    Attributes:
        namespace: Overrides the client's namespace.
        mode: `SHARED` (default) delivers to any consumer, `EXCLUSIVE` all records to one, and
            `KEY_SHARED` the records of each partition key to one.
        start: The id at which the group starts. Default: the first record.
        tail: Start at the end of the stream.
        ack_timeout_ms: Milliseconds until an unacknowledged record is redelivered (default
            330,000); 0 means never.
        max_deliver: Deliveries before a record goes to `<stream>.dlq` (default 10); 0 means no
            limit.
        max_standbys: Maximum standby consumers in an exclusive group. Further ones are rejected.
        retry_ms: Backoff in milliseconds after a worker's first failure (default 1,000). It doubles
            with each further failure.
        retry_max_ms: Maximum backoff in milliseconds (default 300,000).
    """

    namespace: str | None = None
    mode: GroupMode = GroupMode.SHARED
    start: StreamID | None = None
    tail: bool = False
    ack_timeout_ms: Duration | None = None
    max_deliver: int | None = None
    max_standbys: int | None = None
    retry_ms: Duration | None = None
    retry_max_ms: Duration | None = None


@dataclass
class StreamGroupConfigureOptions:
    """Settings for `stream.group_configure`.

    None leaves a setting unchanged. If `retry_ms` would then exceed `retry_max_ms`, both get the
    value that was given.

    Attributes:
        namespace: Overrides the client's namespace.
        ack_timeout_ms: Milliseconds until an unacknowledged record is redelivered (default
            330,000); 0 means never.
        max_deliver: Deliveries before a record goes to `<stream>.dlq` (default 10); 0 means no
            limit.
        max_standbys: Maximum standby consumers in an exclusive group. Further ones are rejected.
        retry_ms: Backoff in milliseconds after a worker's first failure (default 1,000). It doubles
            with each further failure.
        retry_max_ms: Maximum backoff in milliseconds (default 300,000).
    """

    namespace: str | None = None
    ack_timeout_ms: Duration | None = None
    max_deliver: int | None = None
    max_standbys: int | None = None
    retry_ms: Duration | None = None
    retry_max_ms: Duration | None = None


@dataclass
class StreamGroupJoinOptions:
    """Options for `stream.group_join` and `stream.group_leave`.

    Attributes:
        namespace: Overrides the client's namespace.
    """

    namespace: str | None = None


@dataclass
class StreamGroupReadOptions:
    """Options for `stream.group_read`.

    Attributes:
        namespace: Overrides the client's namespace.
        count: Maximum records per request, 1 to 1,000 (default 100).
        block_ms: Milliseconds to wait for the first record, up to 300,000. By default a read does
            not wait.
    """

    namespace: str | None = None
    count: int | None = None
    block_ms: Duration | None = None


@dataclass
class StreamGroupAckOptions:
    """Options for `stream.group_ack`.

    Attributes:
        namespace: Overrides the client's namespace.
        consumer: The consumer's name. Optional, since records are acknowledged by id alone.
    """

    namespace: str | None = None
    consumer: str = ""


@dataclass
class StreamGroupNackOptions:
    """Options for `stream.group_nack`.

    Attributes:
        namespace: Overrides the client's namespace.
        consumer: The name of the consumer that holds the records.
        delay_ms: Milliseconds until redelivery (default 0).
    """

    namespace: str | None = None
    consumer: str = ""
    delay_ms: Duration = 0


@dataclass
class StreamGroupTouchOptions:
    """Options for `stream.group_touch`.

    Attributes:
        namespace: Overrides the client's namespace.
        consumer: The name of the consumer that holds the records.
        extend_ms: The new ack timeout in milliseconds from now. Default: the group's setting.
    """

    namespace: str | None = None
    consumer: str = ""
    extend_ms: Duration | None = None
