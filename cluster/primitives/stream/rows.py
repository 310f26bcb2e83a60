"""Table rows of streams: their settings and records.

    STREAM_RECORDS   stream id, id -> ordinal, bytes before, partition, key hash, headers, payload
    STREAM_PARTS     stream id, partition, id -> nothing, for streams with several partitions

The *ordinal* of a record is the number of records ever appended before it, and *bytes before* the
size of their payloads. So the number and size of the records between any two follow from these two,
and a retention bound is found by binary search. Only XDEL removes records elsewhere than at the
front: `gaps.py` counts those. The record with the last id may be among them.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from struct import Struct
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.state.store import ReadTransaction, WriteTransaction

STREAM_KIND: Final = b"s"
GROUP_KIND: Final = b"g"

Id: TypeAlias = tuple[int, int]
"""Milliseconds and sequence number, which order the records of a stream."""
Headers: TypeAlias = tuple[tuple[bytes, bytes], ...]

FIRST_ID: Final[Id] = (0, 0)
LAST_ID: Final[Id] = (2**64 - 1, 2**64 - 1)

_STREAM: Final = Struct("<QQQQQQQQQQIIQQQQ")
_DELETED: Final = Struct("<QQQQ")
# ordinal, bytes_before, partition, key_hash, bytes of the headers
_RECORD: Final = Struct("<QQHII")
_RECORD_ORDINAL_AT: Final = 0
_RECORD_PARTITION_AT: Final = 2
_RECORD_KEY_HASH_AT: Final = 3
_RECORD_HEADERS_BYTES_AT: Final = 4
_KEY: Final = Struct(">QQQ")
_PART_KEY: Final = Struct(">QHQQ")
_PART: Final = Struct(">QH")
_ID: Final = Struct(">QQ")
_TEXT: Final = Struct("<I")
_pack_record: Final = _RECORD.pack
_record_key: Final = _KEY.pack
_unpack_record: Final = _RECORD.unpack_from
_unpack_key: Final = _KEY.unpack
_pack_id: Final = _ID.pack
_RECORD_BYTES: Final[int] = _RECORD.size
_RECORDS: Final = Table.STREAM_RECORDS
"""A member of an enum is slow to look up."""
_WORD: Final = 64
SEQUENCE_MAX: Final = 2**64 - 1


@dataclass(slots=True)
class Stream:
    """The record of a stream.

    Stream records before `first` are removed, even if their rows still exist. `partitions` is 0
    until a create or append sets it, which counts as 1. A retention setting of 0 means no limit.
    `age_timer_ms` is when the timer for old records runs, 0 for none. For `has_key` see `keys.py`.
    `removed` is the ordinal of the first record, and `deleted` counts those missing behind it.
    """

    stream_id: int
    created_ms: int
    last_ms: int = 0
    last_sequence: int = 0
    first_ms: int = 0
    first_sequence: int = 0
    appended: int = 0
    appended_bytes: int = 0
    removed: int = 0
    removed_bytes: int = 0
    partitions: int = 0
    groups: int = 0
    max_len: int = 0
    max_age_ms: int = 0
    max_bytes: int = 0
    age_timer_ms: int = 0
    has_key: bool = False
    deleted: int = 0
    deleted_bytes: int = 0
    max_deleted_ms: int = 0
    max_deleted_sequence: int = 0
    deletions: int = field(default=0, compare=False)
    """Grows with each gap, which outdates what was read ahead. It is not stored."""

    @property
    def last(self) -> Id:
        """The last assigned id."""
        return self.last_ms, self.last_sequence

    @property
    def first(self) -> Id:
        """No remaining record has a lower id."""
        return self.first_ms, self.first_sequence

    @property
    def max_deleted(self) -> Id:
        """The highest id that XDEL has deleted, from level 19 on."""
        return self.max_deleted_ms, self.max_deleted_sequence

    @property
    def count(self) -> int:
        """Number of remaining records."""
        return self.appended - self.removed - self.deleted

    @property
    def payload_bytes(self) -> int:
        """Size of the remaining records' payloads."""
        return self.appended_bytes - self.removed_bytes - self.deleted_bytes

    @property
    def partition_count(self) -> int:
        return self.partitions or 1

    def encode(self) -> bytes:
        packed = _STREAM.pack(
            self.stream_id,
            self.created_ms,
            self.last_ms,
            self.last_sequence,
            self.first_ms,
            self.first_sequence,
            self.appended,
            self.appended_bytes,
            self.removed,
            self.removed_bytes,
            self.partitions,
            self.groups,
            self.max_len,
            self.max_age_ms,
            self.max_bytes,
            self.age_timer_ms,
        )
        if self.max_deleted_ms or self.max_deleted_sequence or self.deleted:
            more = _DELETED.pack(self.deleted, self.deleted_bytes, *self.max_deleted)
            return packed + (b"k" if self.has_key else b"-") + more
        return packed + b"k" if self.has_key else packed


def decode_stream(body: bytes) -> Stream:
    stream = Stream(*_STREAM.unpack_from(body))
    rest = body[_STREAM.size :]
    stream.has_key = rest.startswith(b"k")
    if len(rest) > 1:
        fields: tuple[int, int, int, int] = _DELETED.unpack_from(rest, 1)
        stream.deleted, stream.deleted_bytes, ms, sequence = fields
        stream.max_deleted_ms, stream.max_deleted_sequence = ms, sequence
    return stream


@dataclass(slots=True, init=False)
class RecordRow:
    """A record as it is stored."""

    id: Id
    ordinal: int
    bytes_before: int
    partition: int
    key_hash: int
    """0 if it was appended without a partition key."""
    headers: bytes
    payload: bytes

    def __init__(
        self,
        id: Id,  # noqa: A002 - the name of the field
        ordinal: int,
        bytes_before: int,
        partition: int,
        key_hash: int,
        *,
        headers: bytes,
        payload: bytes,
    ) -> None:
        self.id = id
        self.ordinal = ordinal
        self.bytes_before = bytes_before
        self.partition = partition
        self.key_hash = key_hash
        self.headers = headers
        self.payload = payload


class RecordHeader:
    """What a group needs to deliver a record. Only the leader reads the rest, for its response."""

    __slots__ = ("id", "key_hash", "ordinal", "size")

    def __init__(self, key: bytes, row: bytes) -> None:
        body = unseal(_RECORDS, key, row)
        ids: tuple[int, int, int] = _unpack_key(key)
        fields: tuple[int, int, int, int, int] = _unpack_record(body)
        self.id: Id = (ids[1], ids[2])
        self.ordinal = fields[_RECORD_ORDINAL_AT]
        self.key_hash = fields[_RECORD_KEY_HASH_AT]
        self.size = len(body) - _RECORD_BYTES
        """Bytes of headers and payload."""


def stream_name(full: bytes) -> bytes:
    """The name in a full key, which follows the namespace and a NUL."""
    return full[full.index(b"\x00", 2) + 1 :]


def topic_of(full: bytes) -> bytes:
    """The topic of calls blocked on a stream: its full key without the leading NUL."""
    return full[1:]


def upset_topic_of(full: bytes) -> bytes:
    """Touched when the stream or a group is gone. Only Redis clients wait for it: a blocked read of
    Flo's own would make both again."""
    return b"x" + full[2:]


def key_hash_of(key: bytes) -> int:
    """The stored hash of a partition key; never 0."""
    return crc32(key) or 1


def next_id(of: Id) -> Id:
    """The next possible id."""
    ms, sequence = of
    return (ms + 1, 0) if sequence == SEQUENCE_MAX else (ms, sequence + 1)


def is_before(one: Id, other: Id) -> bool:
    """`one < other`, for which compiled code would create two tuples."""
    return one[0] < other[0] or (one[0] == other[0] and one[1] < other[1])


def previous_id(of: Id) -> Id:
    """The previous possible id; `of` must not be 0-0."""
    number = (of[0] << _WORD | of[1]) - 1
    return number >> _WORD, number & (1 << _WORD) - 1


def pack_id(of: Id) -> bytes:
    return _pack_id(of[0], of[1])


def unpack_ids(packed: bytes) -> list[Id]:
    """Unpacks consecutive ids."""
    return [(ms, sequence) for ms, sequence in _ID.iter_unpack(packed)]


def records_prefix(stream_id: int) -> bytes:
    """Common prefix of all keys of a stream."""
    return stream_id.to_bytes(8, "big")


def record_key(stream_id: int, of: Id) -> bytes:
    return _record_key(stream_id, of[0], of[1])


# --- records ---


def put_record(txn: WriteTransaction, stream: Stream, row: RecordRow) -> None:
    """Writes a new record at the end."""
    ms, sequence = row.id
    partition, headers = row.partition, row.headers
    key = _record_key(stream.stream_id, ms, sequence)
    head = _pack_record(row.ordinal, row.bytes_before, partition, row.key_hash, len(headers))
    txn.put(Table.STREAM_RECORDS, key, seal(key, head + headers + row.payload))
    if stream.partitions > 1:
        _put_part(txn, stream.stream_id, partition, ms, sequence)


def append_records(
    txn: WriteTransaction,
    stream: Stream,
    first: Id,
    items: list[tuple[bytes, bytes]],
    *,
    partition: int,
    key_hash: int,
) -> None:
    """Like `put_record` for packed headers and payloads, with consecutive ids from `first` on.
    Also counts them in `stream`."""
    ms, sequence = first
    stream_id, ordinal, bytes_before = stream.stream_id, stream.appended, stream.appended_bytes
    for headers, payload in items:
        key = _record_key(stream_id, ms, sequence)
        head = _pack_record(ordinal, bytes_before, partition, key_hash, len(headers))
        txn.put(_RECORDS, key, seal(key, head + headers + payload))
        if stream.partitions > 1:
            _put_part(txn, stream_id, partition, ms, sequence)
        sequence += 1
        ordinal += 1
        bytes_before += len(payload)
    stream.last_ms, stream.last_sequence = ms, sequence - 1
    stream.appended, stream.appended_bytes = ordinal, bytes_before


def _put_part(
    txn: WriteTransaction, stream_id: int, partition: int, ms: int, sequence: int
) -> None:
    key = _PART_KEY.pack(stream_id, partition, ms, sequence)
    txn.put(Table.STREAM_PARTS, key, seal(key, b""))


def find_record(txn: ReadTransaction, stream_id: int, of: Id) -> RecordRow | None:
    """A record by its id, even a trimmed one whose row still exists."""
    key = _record_key(stream_id, of[0], of[1])
    row = txn.get(Table.STREAM_RECORDS, key)
    return None if row is None else _decode(key, row)


def is_gone(txn: ReadTransaction, stream: Stream, of: Id) -> bool:
    """Whether a record that the stream once had is trimmed or deleted."""
    if is_before(of, stream.first):
        return True
    return stream.deleted > 0 and txn.get(_RECORDS, record_key(stream.stream_id, of)) is None


def find_content(
    txn: ReadTransaction, stream_id: int, ms: int, sequence: int
) -> tuple[int, bytes, bytes] | None:
    """Like `find_record`, but only partition, headers and payload."""
    key = _record_key(stream_id, ms, sequence)
    row = txn.get(_RECORDS, key)
    if row is None:
        return None
    body = unseal(_RECORDS, key, row)
    fields: tuple[int, int, int, int, int] = _unpack_record(body)
    end = _RECORD_BYTES + fields[_RECORD_HEADERS_BYTES_AT]
    return fields[_RECORD_PARTITION_AT], body[_RECORD_BYTES:end], body[end:]


def get_record(txn: ReadTransaction, stream_id: int, of: Id) -> RecordRow:
    """A record that must exist. Raises `CorruptState`."""
    row = find_record(txn, stream_id, of)
    if row is None:
        key = _record_key(stream_id, of[0], of[1])
        raise corrupt(Table.STREAM_RECORDS, key, "a retained stream record is missing")
    return row


def get_head(txn: ReadTransaction, stream_id: int, of: Id) -> RecordHeader:
    """The head of a record that must exist. Raises `CorruptState`."""
    key = _record_key(stream_id, of[0], of[1])
    row = txn.get(Table.STREAM_RECORDS, key)
    if row is None:
        raise corrupt(Table.STREAM_RECORDS, key, "a retained stream record is missing")
    return RecordHeader(key, row)


def scan_records(txn: ReadTransaction, stream: Stream, start: Id) -> Iterator[RecordRow]:
    """The remaining records from `start` on, in order."""
    if not stream.count:
        return
    prefix = records_prefix(stream.stream_id)
    for key, row in txn.scan(
        Table.STREAM_RECORDS, record_key(stream.stream_id, max(start, stream.first))
    ):
        if not key.startswith(prefix):
            return
        yield _decode(key, row)


def scan_records_back(txn: ReadTransaction, stream: Stream, start: Id) -> Iterator[RecordRow]:
    """The remaining records from `start` down."""
    first = record_key(stream.stream_id, stream.first)
    for key, row in txn.scan_back(Table.STREAM_RECORDS, record_key(stream.stream_id, start)):
        if key < first:
            return
        yield _decode(key, row)


def newest_id(txn: ReadTransaction, stream: Stream) -> Id:
    """That of the last remaining record; 0-0 if there is none."""
    if stream.count:
        for key, _ in txn.scan_back(_RECORDS, record_key(stream.stream_id, stream.last)):
            if key >= record_key(stream.stream_id, stream.first):
                ids: tuple[int, int, int] = _unpack_key(key)
                return ids[1], ids[2]
            break
        return stream.last  # Up to level 11, an import could count records that a trim had passed.
    return FIRST_ID


def scan_partition(
    txn: ReadTransaction, stream: Stream, partition: int, start: Id
) -> Iterator[RecordRow]:
    """Like `scan_records`, for one partition."""
    if partition >= stream.partition_count or not stream.count:
        return
    if stream.partitions <= 1:
        yield from scan_records(txn, stream, start)
        return
    prefix = _PART.pack(stream.stream_id, partition)
    begin = prefix + _ID.pack(*max(start, stream.first))
    for key, row in txn.scan(Table.STREAM_PARTS, begin):
        if not key.startswith(prefix):
            return
        unseal(Table.STREAM_PARTS, key, row)
        ms, sequence = _ID.unpack_from(key, len(prefix))
        yield get_record(txn, stream.stream_id, (ms, sequence))


def scan_partition_back(
    txn: ReadTransaction, stream: Stream, partition: int, start: Id
) -> Iterator[RecordRow]:
    """Like `scan_records_back`, for one partition."""
    if partition >= stream.partition_count:
        return
    if stream.partitions <= 1:
        yield from scan_records_back(txn, stream, start)
        return
    prefix = _PART.pack(stream.stream_id, partition)
    first = prefix + pack_id(stream.first)
    for key, row in txn.scan_back(Table.STREAM_PARTS, prefix + pack_id(start)):
        if key < first:
            return
        unseal(Table.STREAM_PARTS, key, row)
        ms, sequence = _ID.unpack_from(key, len(prefix))
        yield get_record(txn, stream.stream_id, (ms, sequence))


def delete_record(txn: WriteTransaction, key: bytes, row: bytes) -> None:
    """Deletes the row of a trimmed record."""
    txn.delete(Table.STREAM_RECORDS, key)
    drop_part(txn, key, row)


def erase_record(txn: WriteTransaction, stream: Stream, of: Id, partition: int) -> None:
    """Deletes the rows of a remaining record. The caller counts the gap."""
    txn.delete(_RECORDS, record_key(stream.stream_id, of))
    if stream.partitions > 1:
        txn.delete(Table.STREAM_PARTS, _PART_KEY.pack(stream.stream_id, partition, of[0], of[1]))


def drop_part(txn: WriteTransaction, key: bytes, row: bytes) -> None:
    """Deletes a record's row in STREAM_PARTS."""
    stream_id, ms, sequence = _KEY.unpack(key)
    partition = _RECORD.unpack_from(unseal(Table.STREAM_RECORDS, key, row))[2]
    txn.delete(Table.STREAM_PARTS, _PART_KEY.pack(stream_id, partition, ms, sequence))


def _decode(key: bytes, row: bytes) -> RecordRow:
    body = unseal(Table.STREAM_RECORDS, key, row)
    ids: tuple[int, int, int] = _unpack_key(key)
    fields: tuple[int, int, int, int, int] = _unpack_record(body)
    ordinal, bytes_before, partition, key_hash, headers_bytes = fields
    end = _RECORD_BYTES + headers_bytes
    headers = body[_RECORD_BYTES:end]
    return RecordRow(
        (ids[1], ids[2]),
        ordinal,
        bytes_before,
        partition,
        key_hash,
        headers=headers,
        payload=body[end:],
    )


# --- headers: a row stores them with the same size as a response ---


def encode_headers(headers: Headers) -> bytes:
    if not headers:
        return b""
    return b"".join(
        _TEXT.pack(len(text)) + text for name_and_value in headers for text in name_and_value
    )


def decode_headers(packed: bytes) -> Headers:
    texts: list[bytes] = []
    at = 0
    while at < len(packed):
        end = at + _TEXT.size + _TEXT.unpack_from(packed, at)[0]
        texts.append(packed[at + _TEXT.size : end])
        at = end
    return tuple(zip(texts[::2], texts[1::2], strict=True))
