"""Options and results of stream operations."""

from dataclasses import dataclass, field
from enum import IntEnum

from flo.argument_types import Duration, Payload
from flo.wire.messages.group import GroupMode as GroupMode

_U64_MAX = (1 << 64) - 1


@dataclass(frozen=True, slots=True, order=True)
class StreamID:
    """The id of a record: the time of its append, and a sequence number within that time.

    Ids of a stream always increase, over all its partitions. They compare in that order, and are
    written `ms-sequence`.

    The id of a record that a group has delivered also knows the delivery: `token` makes no
    difference to comparisons, but acks, nacks and touches change nothing if another consumer has
    got the record since. 0 is no particular delivery.
    """

    timestamp_ms: int = 0
    sequence: int = 0
    token: int = field(default=0, compare=False, repr=False)

    def next(self) -> "StreamID":
        """The smallest id after this one, for use as the next start."""
        if self.sequence == _U64_MAX:
            return StreamID(self.timestamp_ms + 1)
        return StreamID(self.timestamp_ms, self.sequence + 1)

    def to_bytes(self) -> bytes:
        """Encodes it to 16 bytes that sort like the ids."""
        return self.timestamp_ms.to_bytes(8, "big") + self.sequence.to_bytes(8, "big")

    @classmethod
    def from_bytes(cls, data: bytes) -> "StreamID":
        """Decodes the result of `to_bytes`. Raises ValueError."""
        if len(data) != 16:
            raise ValueError(f"a stream id has 16 bytes, not {len(data)}")
        return cls(int.from_bytes(data[:8], "big"), int.from_bytes(data[8:], "big"))

    @classmethod
    def parse(cls, text: str) -> "StreamID":
        """The id that is written `text`; without `-sequence` the first of its time.

        Raises ValueError.

        Example:
            from flo import StreamID

            print(StreamID.parse("1700000000000-3").sequence)  # 3
        """
        time, _, sequence = text.partition("-")
        try:
            return cls(int(time), int(sequence or 0))
        except ValueError:
            raise ValueError(f"{text!r} is no stream id: write it as 1700000000000-0") from None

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
class StreamRecord:
    """A record of a stream. `headers` is None when it has none.

    When a group delivers it, records of the same `lane` are to be handled one after the other; None
    is at any time.
    """

    id: StreamID = FIRST_ID
    tier: StorageTier = StorageTier.HOT
    stream: str = ""
    payload: bytes = b""
    headers: dict[str, str] | None = None
    partition: int = 0
    lane: int | None = field(default=None, compare=False, repr=False)


@dataclass
class StreamItem:
    """One record of a batch."""

    payload: Payload
    headers: dict[str, str] | None = None


@dataclass
class StreamAppendResult:
    """The id of a record; for a batch, that of the first one, and the others follow in sequence."""

    id: StreamID = FIRST_ID


@dataclass
class StreamReadResult:
    """Records by id; the list may be empty."""

    records: list[StreamRecord] = field(default_factory=list[StreamRecord])


@dataclass
class PendingEntry:
    """A record that was delivered to a consumer and is not acknowledged."""

    id: StreamID = FIRST_ID
    consumer: str = ""
    delivery_count: int = 0


@dataclass
class StreamClaimResult:
    """Claimed records. Continue from `next_cursor`; when `done`, it is after all ids."""

    records: list[StreamRecord] = field(default_factory=list[StreamRecord])
    next_cursor: StreamID = FIRST_ID
    done: bool = False


@dataclass
class StreamInfo:
    """The size of a stream. Ids are 0-0 if it is empty."""

    count: int
    bytes_size: int
    first_id: StreamID = FIRST_ID
    last_id: StreamID = FIRST_ID
    partition_count: int = 1


@dataclass
class StreamTrimResult:
    """Number of removed records, and the sequence of the first remaining one, or 0."""

    removed: int
    first_seq: int


@dataclass
class StreamSummary:
    """A stream in a list."""

    name: str
    count: int
    bytes_size: int
    partition_count: int
    last_id: StreamID


@dataclass
class StreamListResult:
    """Streams by name. `cursor` continues the listing; None on the last page."""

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
    """The position of a group: the last delivered record, and the number of records after it.

    `dead` is the number of its dead letters. `has_more` says that the group has further consumers,
    which are not listed.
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
    """A group in the list of `groups`. `dead` are its dead letters.

    kept: its stream was deleted; only the settings are left, for a new stream of the same name.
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
    """How records are appended.

    partition: which one; else the one that `partition_key` hashes to, else the first.
    """

    namespace: str | None = None
    headers: dict[str, str] | None = None
    partition: int | None = None
    partition_key: str | bytes | None = None


@dataclass
class StreamReadOptions:
    """What to read: records from `start` to `end`, both included, by default all.

    tail: only records that are appended after the request; the start does not count then.
    partition: of one partition; None is all of them, merged.
    count: 1 to 1,000; None is 100.
    block_ms: how long to wait for a first record, at most 300,000.
    """

    namespace: str | None = None
    start: StreamID | None = None
    end: StreamID | None = None
    tail: bool = False
    partition: int | None = None
    count: int | None = None
    block_ms: Duration | None = None


@dataclass
class StreamTrimOptions:
    """Which records to remove. Give at least one limit; all that are given apply.

    before: up to and including this id. max_len: all but the newest `max_len`. max_age_seconds:
    older ones. max_bytes: all but the newest with this many bytes of payload. dry_run: only count.
    """

    namespace: str | None = None
    before: StreamID | None = None
    max_len: int | None = None
    max_age_seconds: Duration | None = None
    dry_run: bool = False
    max_bytes: int | None = None


@dataclass
class StreamCreateOptions:
    """Settings of a new stream: its partitions, which never change, and its limits.

    Without limits it keeps everything; see `StreamTrimOptions`.
    """

    namespace: str | None = None
    partitions: int = 1
    max_len: int | None = None
    max_age_seconds: Duration | None = None
    max_bytes: int | None = None


@dataclass
class StreamAlterOptions:
    """The limits of a stream from now on. None leaves a limit as it is, 0 removes it."""

    namespace: str | None = None
    max_len: int | None = None
    max_age_seconds: Duration | None = None
    max_bytes: int | None = None


@dataclass
class StreamInfoOptions:
    """Where the stream is."""

    namespace: str | None = None


@dataclass
class StreamListOptions:
    """Which streams to list: names that begin with `prefix`, at most `limit`, from `cursor` on."""

    namespace: str | None = None
    prefix: str | bytes = ""
    limit: int = 100
    cursor: bytes | None = None


@dataclass
class StreamGroupCreateOptions:
    """Settings of a new group. It starts at `start`, at the end with `tail`, or else at the first
    record.

    mode: SHARED delivers to any consumer, EXCLUSIVE all records to one, KEY_SHARED the records of
        a partition key to one.
    ack_timeout_ms: unacknowledged records are delivered again after it; 0: never. Default 330 s.
    max_deliver: deliveries before a record is moved to `<stream>.dlq`; 0: never moved. Default 10.
    max_standbys: limit of standby consumers in an exclusive group; further ones are refused.
    retry_ms: the backoff after the first failure in a worker, doubled after each later one, up to
        `retry_max_ms`. Default 1 s and 5 min.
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
    """New settings of a group; see `StreamGroupCreateOptions`. None leaves one as it is, but if one
    of `retry_ms` and `retry_max_ms` is given, the other one gets its default."""

    namespace: str | None = None
    ack_timeout_ms: Duration | None = None
    max_deliver: int | None = None
    max_standbys: int | None = None
    retry_ms: Duration | None = None
    retry_max_ms: Duration | None = None


@dataclass
class StreamGroupJoinOptions:
    """Where the stream is."""

    namespace: str | None = None


@dataclass
class StreamGroupReadOptions:
    """How many records to take, 1 to 1,000 (None: 100), and how long to wait for a first one."""

    namespace: str | None = None
    count: int | None = None
    block_ms: Duration | None = None


@dataclass
class StreamGroupAckOptions:
    """The consumer is optional: records are acknowledged by id alone."""

    namespace: str | None = None
    consumer: str = ""


@dataclass
class StreamGroupNackOptions:
    """The consumer that returns records, and the delay before they are delivered again."""

    namespace: str | None = None
    consumer: str = ""
    delay_ms: Duration = 0


@dataclass
class StreamGroupTouchOptions:
    """The new ack timeout of the records, from now; None is the group's setting."""

    namespace: str | None = None
    consumer: str = ""
    extend_ms: Duration | None = None
