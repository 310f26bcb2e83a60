"""The messages of export and import: rows, pages of rows, and outcomes.

A row is a tuple that begins with its kind, namespace and name. The first fields are its *place*,
which is unique, and after which a read can continue on any node.

    VERSION    namespace, key, version | created_ms, value                     an earlier one
               [1: it is a counter]
    KEY        namespace, key | version, created_ms, expires_at_ms or 0, value
               [1: it is a counter]
    MEMBER     namespace, key of a sorted set | expires_at_ms or 0, score as `SCORE`, member
               Its place ends with the `member_digest`, which the row lacks.
    FIELD      namespace, key of a hash | expires_at_ms or 0, field, value      the same
    SET_MEMBER namespace, key of a set | expires_at_ms or 0, member             the same
    ELEMENT    namespace, key of a list | expires_at_ms or 0, position, value
               Its place ends with the position as `POSITION`. An import ignores positions.
    QUEUE      namespace, queue | delivery, visibility_ms, max_attempts, last sequence
               [first_ms, max_ms of its pauses]
    MESSAGE    namespace, queue, sequence | state, until_ms or 0, dead-letter number or 0,
               deliveries, priority, enqueued_at_ms, payload
               [excused deliveries, digest of its deduplication key or empty]
    DEDUP      namespace, queue, digest of the deduplication key | sequence, until_ms
               [1: it lasts until the message was delivered]
    STREAM     namespace, stream | partitions or 0, max_len, max_age_ms, max_bytes, last id
               [expires_at_ms or 0: the stream has a key, as those of Redis clients do]
    RECORD     namespace, stream, id | partition, hash of the partition key or 0, headers, payload
    STREAM_DEDUP namespace, stream, digest of a deduplication key | id of its record, until_ms
    GROUP      namespace, stream, group | mode, ack_timeout_ms, max_deliver, max_standbys, slots,
               cursor, lease_until_ms, holder
               [first_ms, max_ms of its pauses]
    CONSUMER   namespace, stream, group, consumer | seen_ms
    PENDING    namespace, stream, group, id | state, due_ms or None, deliveries, delivered_ms,
               consumer
               [excused deliveries, 1: it waits after a failure, 1: it is a dead letter]

Fields in brackets are left out if they all have their defaults. An id is a pair of integers,
headers are pairs of texts. The rows of one key, queue or stream come in this order, and are all in
one partition. `export_runs` has the rows of functions and runs.
"""

from __future__ import annotations

from enum import IntEnum
from hashlib import blake2b
from struct import Struct
from typing import Final, NamedTuple, TypeAlias, cast


class ExportRowKind(IntEnum):
    """The kind of object in a row."""

    VERSION = 1
    KEY = 2
    QUEUE = 3
    MESSAGE = 4
    DEDUP = 5
    STREAM = 6
    RECORD = 7
    GROUP = 8
    CONSUMER = 9
    PENDING = 10
    FUNCTION = 11
    RUN = 12
    RUN_MESSAGE = 13
    RUN_NOTE = 14
    RUN_STEP = 15
    RUN_INPUT = 16
    POSTS = 17
    MEMBER = 18
    SYSTEM = 19
    FIELD = 20
    SET_MEMBER = 21
    ELEMENT = 22
    STREAM_DEDUP = 23


RUN_KINDS = frozenset(
    (*range(ExportRowKind.FUNCTION, ExportRowKind.POSTS + 1), int(ExportRowKind.SYSTEM))
)
"""Those that `export_runs` describes."""

TYPE_KINDS = frozenset(
    (int(ExportRowKind.FIELD), int(ExportRowKind.SET_MEMBER), int(ExportRowKind.ELEMENT))
)
"""Those that came with 0.10.0."""
ELEMENT_KINDS = TYPE_KINDS | {int(ExportRowKind.MEMBER)}
"""Those that stand for one element of a key."""

POSITION = Struct(">?q")
"""Whether the position is not negative, and the position: these bytes sort as positions do."""
SCORE = Struct(">d")
MEMBER_DIGEST_BYTES = 16


def member_digest(member: bytes) -> bytes:
    """Orders the members of a set or sorted set, and the fields of a hash."""
    return blake2b(member, digest_size=MEMBER_DIGEST_BYTES).digest()


Field: TypeAlias = (
    "int | bytes | tuple[int, int] | tuple[bytes, ...] | tuple[tuple[bytes, bytes], ...] | None"
)
Row: TypeAlias = "tuple[Field, ...]"
Place: TypeAlias = "tuple[Field, ...]"
"""The first fields of a row; empty for the start."""

# Indexes in all rows and places, then in the rows of each kind.
ROW_KIND_AT: Final = 0
ROW_NAMESPACE_AT: Final = 1
ROW_NAME_AT: Final = 2
ROW_NAMES_END: Final = 3
VERSION_IS_COUNTER_AT: Final = 6
KEY_EXPIRY_AT: Final = 5
KEY_IS_COUNTER_AT: Final = 7
COLLECTION_EXPIRY_AT: Final = 3
MEMBER_SCORE_AT: Final = 4
MEMBER_MEMBER_AT: Final = 5
FIELD_FIELD_AT: Final = 4
FIELD_VALUE_AT: Final = 5
ELEMENT_POSITION_AT: Final = 4
ELEMENT_VALUE_AT: Final = 5
QUEUE_VISIBILITY_MS_AT: Final = 4
QUEUE_MAX_ATTEMPTS_AT: Final = 5
QUEUE_FIRST_PAUSE_MS_AT: Final = 7
MESSAGE_PAYLOAD_AT: Final = 10
MESSAGE_EXCUSED_COUNT_AT: Final = 11
DEDUP_UNTIL_DELIVERED_AT: Final = 6
STREAM_LAST_ID_AT: Final = 7
STREAM_KEY_EXPIRY_AT: Final = 8
RECORD_ID_AT: Final = 3
RECORD_PARTITION_AT: Final = 4
RECORD_HEADERS_AT: Final = 6
RECORD_PAYLOAD_AT: Final = 7
GROUP_NAME_AT: Final = 3
GROUP_MODE_AT: Final = 4
GROUP_CURSOR_AT: Final = 9
GROUP_FIRST_PAUSE_MS_AT: Final = 12
CONSUMER_NAME_AT: Final = 4
PENDING_ID_AT: Final = 4
PENDING_STATE_AT: Final = 5
PENDING_CONSUMER_AT: Final = 9
PENDING_EXCUSED_COUNT_AT: Final = 10
PENDING_DEAD_AT: Final = 12


PLACE_FIELDS: dict[int, int] = {
    ExportRowKind.VERSION: 4,
    ExportRowKind.KEY: 3,
    ExportRowKind.QUEUE: 3,
    ExportRowKind.MESSAGE: 4,
    ExportRowKind.DEDUP: 4,
    ExportRowKind.STREAM: 3,
    ExportRowKind.RECORD: 4,
    ExportRowKind.STREAM_DEDUP: 4,
    ExportRowKind.GROUP: 4,
    ExportRowKind.CONSUMER: 5,
    ExportRowKind.PENDING: 5,
    ExportRowKind.FUNCTION: 3,
    ExportRowKind.RUN: 6,
    ExportRowKind.POSTS: 1,
    **dict.fromkeys(ELEMENT_KINDS, 4),
    ExportRowKind.SYSTEM: 3,
}
"""Number of fields in the place of each kind."""

KEYS, QUEUES, STREAMS, FUNCTIONS, SYSTEM, RUNS = range(6)
SECTIONS: dict[int, int] = {
    **dict.fromkeys((ExportRowKind.VERSION, ExportRowKind.KEY, *ELEMENT_KINDS), KEYS),
    **dict.fromkeys((ExportRowKind.QUEUE, ExportRowKind.MESSAGE, ExportRowKind.DEDUP), QUEUES),
    **dict.fromkeys(
        (
            ExportRowKind.STREAM,
            ExportRowKind.RECORD,
            ExportRowKind.STREAM_DEDUP,
            ExportRowKind.GROUP,
            ExportRowKind.CONSUMER,
            ExportRowKind.PENDING,
        ),
        STREAMS,
    ),
    ExportRowKind.FUNCTION: FUNCTIONS,
    ExportRowKind.SYSTEM: SYSTEM,
    **dict.fromkeys(range(ExportRowKind.RUN, ExportRowKind.RUN_INPUT + 1), RUNS),
}
"""The sections come in this order; in each, names in byte order."""

MESSAGE_READY, MESSAGE_DELAYED, MESSAGE_LEASED, MESSAGE_DEAD = 0, 1, 2, 3
"""States of a message."""
ENTRY_PARKED, ENTRY_LEASED, ENTRY_DELAYED, ENTRY_DUE = 0, 1, 2, 3
"""States of a pending record. A parked one was skipped, because others with its key are leased."""

KNOWS_MEMBERS = 1 << 31
"""A flag in `ExportRead.max_bytes`, where nodes before 0.6.0 take it for a large page. Without it,
a page with a MEMBER is refused."""
KNOWS_ENGINE = 1 << 30
"""The same for nodes before 0.7.0, and the rows of which `export_runs.needs_engine` says so."""
KNOWS_TYPES = 1 << 29
"""The same for nodes before 0.10.0, and the rows of which `needs_types` says so."""
KNOWS_LEVEL_20 = 1 << 28
"""The same for nodes before 0.18.0, STREAM_DEDUP, and the rules and message keys of level 20."""
KNOWS_ALL = KNOWS_MEMBERS | KNOWS_ENGINE | KNOWS_TYPES | KNOWS_LEVEL_20

HEADER_BYTES_MAX = 2**16 - 1
"""Of a header's name or value before 0.10.0. The fields of a Redis stream may be longer."""


def _is_header(text: bytes) -> bool:
    """Whether Flo's own clients could have written it."""
    return len(text) <= HEADER_BYTES_MAX and text.decode(errors="ignore").encode() == text


def needs_types(row: Row) -> bool:
    """Whether releases before 0.10.0 would lose the row or a part of it."""
    if row[ROW_KIND_AT] == ExportRowKind.RECORD:
        headers = cast("tuple[tuple[bytes, bytes], ...]", row[RECORD_HEADERS_AT])
        return not all(_is_header(text) for pair in headers for text in pair)
    return row[ROW_KIND_AT] in TYPE_KINDS or (
        row[ROW_KIND_AT] == ExportRowKind.STREAM and len(row) > STREAM_KEY_EXPIRY_AT
    )


class ExportRead(NamedTuple):
    """Reads the next rows of one partition after a place, of one namespace or of all (None).

    A page has at most `max_bytes`, but at least one row. The node has its own maximum, which 0
    selects.
    """

    partition: int
    max_bytes: int = 0
    namespace: bytes | None = None
    prefix: bytes = b""
    after: Place = ()


class ExportPage(NamedTuple):
    """Packed rows (`flo.wire.admin.export.unpack_rows`), and the place after which to continue,
    None at the end. A page may have no rows."""

    rows: bytes
    next_after: Place | None


# --- import ---

Numbered: TypeAlias = "tuple[int, Row]"
"""A row, and the number of earlier rows of the same key, queue or stream."""
NUMBERED_ROW_AT: Final = 1

IMPORT_NUMBER_MAX = 2**62
"""Maximum for times, versions and message numbers: later additions still fit into 64 bits."""
IMPORT_DELIVERIES_MAX = 2**31
"""The same for delivery counts, which have 32 bits."""

IMPORT_REPLACE, IMPORT_FINISH = 1, 2
"""Flags. Replace: overwrite existing objects. Finish: no more rows will come, so the partition
deletes its notes on this import."""

WRITTEN, THERE, EXISTS, LEFT, EXPIRED, REFUSED = range(6)
"""Outcomes of a row: written now; already written; another object has the name, and was kept;
skipped with the object that it belongs to; expired; contradicts existing data."""


class ImportRows(NamedTuple):
    """Imports rows into the partition that their names have now.

    `source` identifies the imported data: the same rows of the same source are written only once,
    until the import is finished.
    """

    partition: int
    source: int
    flags: int
    rows: tuple[Numbered, ...]


class ImportRowsResult(NamedTuple):
    """The outcome of each row, one byte each. With `more`, the finish must be sent again."""

    outcomes: bytes
    more: bool
