"""Requests and responses of consumer groups, independent of the revision.

The rules of `flo.wire.messages.core` hold: named tuples, real `bytes`, and a request decoded from
the wire has passed the protocol's limits.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, NamedTuple, TypeAlias

from flo.wire.messages.outcomes import KEEPS_NONE, DeliveryOutcome, RetryBackoff, SettleResult
from flo.wire.messages.stream import READ_LIMIT_DEFAULT, StreamId, StreamRecord

KEY_LANES_FROM: Final = 1 << 16
"""A lane with at least this number is a single key of a key_shared group. Below level 20, keys
share lanes with lower numbers."""


class GroupMode(IntEnum):
    """How a consumer group distributes records: to any consumer, to one exclusive consumer, or to
    one consumer per key."""

    SHARED = 0
    EXCLUSIVE = 1
    KEY_SHARED = 2


class GroupSettings(NamedTuple):
    """The settings of a consumer group. None selects the default in `GroupCreate`, and keeps the
    current value in `GroupConfigure`.

    `ack_timeout_ms` 0 never redelivers automatically; `max_deliver` 0 is unlimited. `max_standbys`
    is for exclusive groups, `slots` for key_shared ones below level 20.
    """

    ack_timeout_ms: int | None = None
    max_deliver: int | None = None
    max_standbys: int | None = None
    slots: int | None = None


class GroupCreate(NamedTuple):
    """A request to create a consumer group. It reads from `start` (inclusive), from the stream's
    end with `tail`, or by default from the first record."""

    namespace: bytes
    stream: bytes
    group: bytes
    mode: GroupMode = GroupMode.SHARED
    start: StreamId | None = None
    tail: bool = False
    settings: GroupSettings = GroupSettings()


class GroupConfigure(NamedTuple):
    """Changes the settings of a group. Its mode never changes."""

    namespace: bytes
    stream: bytes
    group: bytes
    settings: GroupSettings = GroupSettings()


class GroupDelete(NamedTuple):
    """Deletes a group with its pending records."""

    namespace: bytes
    stream: bytes
    group: bytes


class GroupInfo(NamedTuple):
    """Returns position, settings and consumers of a group."""

    namespace: bytes
    stream: bytes
    group: bytes


class GroupJoin(NamedTuple):
    """A request to add a consumer to a group, creating the group if needed."""

    namespace: bytes
    stream: bytes
    group: bytes
    consumer: bytes


class GroupLeave(NamedTuple):
    """A request to remove a consumer from a group. Its unacknowledged records stay pending."""

    namespace: bytes
    stream: bytes
    group: bytes
    consumer: bytes


class GroupRead(NamedTuple):
    """A request to read up to `limit` (1 to 1000) records as a group's consumer: redeliveries
    first, then new records.

    Creates group and member if needed. `wait_ms` > 0 waits for the first record. With `free_keys`,
    a key_shared group delivers only the first record of each key that nobody holds. That needs
    level 20, which a lane from `KEY_LANES_FROM` on shows.
    """

    namespace: bytes
    stream: bytes
    group: bytes
    consumer: bytes
    limit: int = READ_LIMIT_DEFAULT
    wait_ms: int = 0
    free_keys: bool = False


class GroupAck(NamedTuple):
    """A request to acknowledge records by id. `consumer` may be empty."""

    namespace: bytes
    stream: bytes
    group: bytes
    consumer: bytes
    ids: tuple[StreamId, ...]


class GroupNack(NamedTuple):
    """A request to release records for redelivery after a delay. `consumer` may be empty."""

    namespace: bytes
    stream: bytes
    group: bytes
    consumer: bytes
    ids: tuple[StreamId, ...]
    delay_ms: int = 0


class GroupTouch(NamedTuple):
    """A request to restart the ack timeout of records. A duration of None uses the group's setting.
    `consumer` may be empty."""

    namespace: bytes
    stream: bytes
    group: bytes
    consumer: bytes
    ids: tuple[StreamId, ...]
    extend_ms: int | None = None


class RecordOutcomeReport(NamedTuple):
    """What a consumer reports about one record.

    `token` is that of the delivery, or 0 for whichever there is now. `ms` is for the outcomes that
    have a time; None is the group's setting.
    """

    id: StreamId
    token: int
    outcome: DeliveryOutcome
    ms: int | None = None


class GroupSettle(NamedTuple):
    """Reports the outcomes of deliveries, in one step. The consumer may be empty.

    A report changes nothing if another consumer has got the record since. One whose lease has
    merely ended counts.
    """

    namespace: bytes
    stream: bytes
    group: bytes
    consumer: bytes
    items: tuple[RecordOutcomeReport, ...]


class GroupSetRetries(NamedTuple):
    """Sets the pauses after failures; creates the group if needed."""

    namespace: bytes
    stream: bytes
    group: bytes
    retries: RetryBackoff
    keeps: int = KEEPS_NONE


class GroupDlqList(NamedTuple):
    """Lists the dead letters of a group that are still in its stream, by id, from `start` on.

    `limit` is 1 to 1000.
    """

    namespace: bytes
    stream: bytes
    group: bytes
    start: StreamId = StreamId(0, 0)
    limit: int = READ_LIMIT_DEFAULT


class GroupDlqRequeue(NamedTuple):
    """Delivers dead letters again after a delay, with a delivery count of 0. Unknown ones are
    ignored."""

    namespace: bytes
    stream: bytes
    group: bytes
    ids: tuple[StreamId, ...]
    delay_ms: int = 0


class GroupDlqPurge(NamedTuple):
    """Forgets all dead letters of a group."""

    namespace: bytes
    stream: bytes
    group: bytes


class GroupClaim(NamedTuple):
    """A request to transfer up to `limit` (1 to 1000) pending records to a consumer, from the id
    `start` (inclusive).

    With `min_idle_ms` 0 only the consumer's own records; otherwise also those of others that were
    idle for at least that long.
    """

    namespace: bytes
    stream: bytes
    group: bytes
    consumer: bytes
    min_idle_ms: int
    start: StreamId = StreamId(0, 0)
    limit: int = READ_LIMIT_DEFAULT


class GroupList(NamedTuple):
    """Returns one page of the groups of a stream, by name, also of those whose settings were kept
    when the stream was deleted.

    `limit` (1 to 1000) None is the default of 100. `cursor` is the last name of the page before.
    """

    namespace: bytes
    stream: bytes
    limit: int | None = None
    cursor: bytes = b""


class GroupPending(NamedTuple):
    """A request to list the unacknowledged records of a group, or of one of its consumers."""

    namespace: bytes
    stream: bytes
    group: bytes
    consumer: bytes | None = None


class Claimed(NamedTuple):
    """The response to `GroupClaim`: the transferred records. `cursor` is None on the last page."""

    records: tuple[StreamRecord, ...]
    cursor: StreamId | None


class PendingEntry(NamedTuple):
    """A delivered record without acknowledgement."""

    id: StreamId
    delivery_count: int
    consumer: bytes


class PendingList(NamedTuple):
    """The response to `GroupPending`: unacknowledged records, sorted by id."""

    entries: tuple[PendingEntry, ...]


class ConsumerSummary(NamedTuple):
    """A member of a group. One that is not `active` is a standby, and gets no records."""

    name: bytes
    pending: int
    active: bool


class GroupInfoResult(NamedTuple):
    """The response to `GroupInfo`: a consumer group's position, settings and consumers.

    `cursor` is the id of the last delivered record, and `lag` the number of records after it. No
    setting is None. The last three fields are sent only to this package's client: whether the
    consumer list is truncated, the number of dead letters, and the retry backoff.
    """

    mode: GroupMode
    settings: GroupSettings
    cursor: StreamId
    pending: int
    lag: int
    consumers: tuple[ConsumerSummary, ...]
    has_more: bool = False
    dead: int = 0
    retries: RetryBackoff = RetryBackoff()


class GroupSummary(NamedTuple):
    """A group in a list. `kept`: only its settings are left, for when its stream is made again."""

    name: bytes
    mode: GroupMode
    consumers: int
    pending: int
    lag: int
    dead: int
    kept: bool = False


class GroupListing(NamedTuple):
    """One page of groups. `cursor` continues it; None on the last page, and only there."""

    groups: tuple[GroupSummary, ...]
    cursor: bytes | None


GroupBody: TypeAlias = (
    GroupCreate
    | GroupConfigure
    | GroupDelete
    | GroupInfo
    | GroupJoin
    | GroupLeave
    | GroupRead
    | GroupAck
    | GroupNack
    | GroupTouch
    | GroupSettle
    | GroupSetRetries
    | GroupDlqList
    | GroupDlqRequeue
    | GroupDlqPurge
    | GroupClaim
    | GroupList
    | GroupPending
)

GroupResult: TypeAlias = Claimed | PendingList | GroupInfoResult | GroupListing | SettleResult
