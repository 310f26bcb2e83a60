"""Fields that operations of streams and groups share: ids, records, names, options.

Ids are two big-endian u64 inside options, and little-endian elsewhere. An integer option of another
width is ignored in v1, as in the original, and refused in v2; `Integer` selects this. Limits and
ids are never ignored: that would trim too much, or read the wrong records.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from struct import Struct
from typing import Final, TypeAlias

from flo.wire.codec import tlv
from flo.wire.errors import LocalProtocolError, refused, too_wide
from flo.wire.fields import Reader, b16, b32, optional_u32, u16, u32
from flo.wire.limits import (
    APPEND_RECORDS_MAX,
    GROUP_NAME_BYTES_MAX,
    READ_LIMIT_MAX,
    RETENTION_AGE_S_MAX,
    check_length,
    check_range,
    check_wait_ms,
)
from flo.wire.messages.stream import (
    READ_LIMIT_DEFAULT,
    Headers,
    Retention,
    StreamId,
    StreamItem,
    StreamRecord,
)
from flo.wire.status import Reason
from flo.wire.tuples import build

Integer: TypeAlias = Callable[[tlv.Options, int, int], int | None]

ID: Final = Struct("<QQ")
_ID_IN_OPTION: Final = Struct(">QQ")
# Without the presence byte of the name, which follows.
_RECORD_HEAD: Final = Struct("<QqBI")
_pack_record_head: Final = _RECORD_HEAD.pack
_pack_u32: Final = Struct("<I").pack
_pack_laneless: Final = Struct("<Ix").pack
_NO_HEADERS: Final = bytes(4)
U8: Final = Struct("<B")
U16: Final = Struct("<H")
U32: Final = Struct("<I")
U64: Final = Struct("<Q")

# v1 has four tiers; v2 clients refuse all but the first two.
V1_TIER_MAX: Final = 3
V2_TIER_MAX: Final = 1


def pack(layout: Struct, *values: int) -> bytes:
    """Encodes consecutive integers. Raises `LocalProtocolError` if one does not fit."""
    try:
        return layout.pack(*values)
    except struct.error as error:
        raise LocalProtocolError(f"{values}: a number does not fit its field: {error}") from error


def check_text(field: str, text: bytes) -> bytes:
    """Refuses text that is not UTF-8: official SDKs would lose a whole response that includes
    it."""
    try:
        text.decode()
    except UnicodeDecodeError as error:
        raise refused(Reason.MALFORMED, f"{field} is not UTF-8") from error
    return text


def check_name(field: str, name: bytes) -> bytes:
    """Checks the name of a group or consumer: 1 to 255 bytes of UTF-8 without a NUL."""
    if not name:
        raise refused(Reason.MALFORMED, f"{field} is empty")
    check_length(field, name, GROUP_NAME_BYTES_MAX)
    if 0 in name:
        raise refused(Reason.MALFORMED, f"{field} contains a NUL byte")
    return check_text(field, name)


# --- options ---


def id_option(options: tlv.Options, tag: int) -> StreamId | None:
    value = options.get(tag)
    if value is None:
        return None
    if len(value) != _ID_IN_OPTION.size:
        raise refused(Reason.MALFORMED, f"stream id of {len(value)} bytes: 16 expected")
    return StreamId(*_ID_IN_OPTION.unpack(value))


def put_id(options: dict[int, bytes], tag: int, value: StreamId | None) -> None:
    if value is not None:
        options[tag] = pack(_ID_IN_OPTION, *value)


def put_integer(options: dict[int, bytes], tag: int, layout: Struct, value: int | None) -> None:
    if value is not None:
        options[tag] = pack(layout, value)


def limit_of(wanted: int | None) -> int:
    """The number of records to return: 0 selects the default, and larger values are capped."""
    return min(wanted or READ_LIMIT_DEFAULT, READ_LIMIT_MAX)


def limit_option(options: tlv.Options, integer: Integer) -> int:
    wanted = integer(options, tlv.COUNT, 4)
    return limit_of(integer(options, tlv.LIMIT, 4) if wanted is None else wanted)


def wait_option(options: tlv.Options, integer: Integer) -> int:
    return check_wait_ms(integer(options, tlv.BLOCK_MS, 4) or 0)


def put_limit_and_wait(options: dict[int, bytes], limit: int, wait_ms: int) -> None:
    put_integer(options, tlv.COUNT, U32, None if limit == READ_LIMIT_DEFAULT else limit)
    put_integer(options, tlv.BLOCK_MS, U32, wait_ms or None)


def retention_of(options: tlv.Options) -> Retention:
    """The limits of a stream, from the tags of create, alter and v1's trim."""
    return Retention(
        tlv.exact_option(options, tlv.RETAIN_LEN, 8),
        check_age_s(tlv.exact_option(options, tlv.RETAIN_AGE_S, 8)),
        tlv.exact_option(options, tlv.RETAIN_BYTES, 8),
    )


def check_age_s(age_s: int | None) -> int | None:
    if age_s is not None:
        check_range("age in seconds", age_s, least=0, most=RETENTION_AGE_S_MAX)
    return age_s


def put_retention(options: dict[int, bytes], retention: Retention) -> None:
    put_integer(options, tlv.RETAIN_LEN, U64, retention.max_len)
    put_integer(options, tlv.RETAIN_AGE_S, U64, retention.max_age_s)
    put_integer(options, tlv.RETAIN_BYTES, U64, retention.max_bytes)


# --- ids ---


def read_id(reader: Reader) -> StreamId:
    return build(StreamId, reader.integers(ID))


def read_ids(reader: Reader) -> tuple[StreamId, ...]:
    packed = reader.bytes_of(reader.u32() * ID.size)
    return tuple([build(StreamId, pair) for pair in ID.iter_unpack(packed)])


def write_ids(ids: tuple[StreamId, ...]) -> bytes:
    return u32(len(ids)) + b"".join(pack(ID, *one) for one in ids)


# --- batches ---


def read_batch(value: bytes) -> tuple[StreamItem, ...]:
    """Decodes the records of an append."""
    reader = Reader(value)
    count = reader.u32()
    check_range("number of records", count, least=1, most=APPEND_RECORDS_MAX)
    items = tuple(read_item(reader) for _ in range(count))
    reader.finish()
    for item in items:
        check_headers(item.headers)
    return items


def check_headers(headers: Headers) -> None:
    for name, text in headers:
        check_text("header name", name)
        check_text("header value", text)


def read_item(reader: Reader) -> StreamItem:
    payload = reader.b32()
    headers = tuple((reader.b16(), reader.b16()) for _ in range(reader.u16()))
    return build(StreamItem, (payload, headers))


def write_batch(items: tuple[StreamItem, ...]) -> bytes:
    parts = [u32(len(items))]
    for payload, headers in items:
        write_item(parts, payload, headers)
    return b"".join(parts)


def write_item(parts: list[bytes], payload: bytes, headers: Headers) -> None:
    parts += (b32(payload), u16(len(headers)))
    for name, text in headers:
        parts += (b16(name), b16(text))


# --- records ---


def read_records(reader: Reader, tier_max: int) -> tuple[StreamRecord, ...]:
    return tuple([_read_record(reader, tier_max) for _ in range(reader.u32())])


def _read_record(reader: Reader, tier_max: int) -> StreamRecord:
    sequence, timestamp_ms, tier, partition = reader.integers(_RECORD_HEAD)
    check_range("tier of a record", tier, least=0, most=tier_max)
    stream = reader.b32() if reader.flag() else b""
    payload = reader.b32()
    count = reader.u32()
    headers: Headers = tuple((reader.b32(), reader.b32()) for _ in range(count)) if count else ()
    of = build(StreamId, (timestamp_ms, sequence))
    return build(StreamRecord, (of, payload, headers, partition, tier, stream, 0, None))


def write_records(records: tuple[StreamRecord, ...], tier_max: int) -> bytes:
    parts = [u32(len(records))]
    named, name = b"", b"\x00"
    for (timestamp_ms, sequence), payload, headers, partition, tier, stream, _, _ in records:
        if tier > tier_max:
            raise LocalProtocolError(
                f"storage tier {tier} of a record: at most {tier_max} can be encoded"
            )
        if stream != named:
            named, name = stream, b"\x01" + b32(stream) if stream else b"\x00"
        try:
            head = _pack_record_head(sequence, timestamp_ms, tier, partition)
            parts += (head, name, _pack_u32(len(payload)), payload)
        except struct.error as error:
            raise too_wide(error) from error
        parts.append(u32(len(headers)) if headers else _NO_HEADERS)
        for header, text in headers:
            parts += (b32(header), b32(text))
    return b"".join(parts)


def read_deliveries(reader: Reader, records: tuple[StreamRecord, ...]) -> tuple[StreamRecord, ...]:
    """Adds what `write_deliveries` has written; a response to an earlier client ends before
    that."""
    if not reader.left:
        return records
    return tuple(
        [build(StreamRecord, (*each[:6], reader.u32(), reader.optional_u32())) for each in records]
    )


def write_deliveries(records: tuple[StreamRecord, ...]) -> bytes:
    """Encodes the fields that belong to the delivery of a record, not to the record."""
    parts: list[bytes] = []
    try:
        for record in records:
            token, lane = record.token, record.lane
            parts.append(_pack_laneless(token) if lane is None else u32(token) + optional_u32(lane))
    except struct.error as error:
        raise too_wide(error) from error
    return b"".join(parts)
