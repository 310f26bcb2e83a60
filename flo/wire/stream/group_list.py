"""The list of a stream's groups, in v1 frames. Key: the stream.

    value   limit:u32 (0: the default), then the cursor
    answer  count:u32 group* has_more:u8 cursor:b16

A group is `name:b16 mode:u8 consumers:u64 pending:u64 lag:u64 dead:u64 kept:u8`.
"""

from __future__ import annotations

from struct import Struct

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.errors import refused
from flo.wire.fields import Reader, b16, flag, u32
from flo.wire.limits import (
    GROUP_LIST_LIMIT_MAX,
    GROUP_NAME_BYTES_MAX,
    check_length,
    check_range,
    check_stream,
)
from flo.wire.messages.group import GroupList, GroupListing, GroupMode, GroupSummary
from flo.wire.status import Reason
from flo.wire.stream.fields import pack

_COUNTS = Struct("<BQQQQ")


def _decode_list(payload: DecodedRequestPayload, _value_bytes_max: int) -> GroupList:
    check_stream(payload.namespace, payload.key)
    reader = Reader(payload.value)
    limit, cursor = reader.u32(), reader.rest()
    check_range("limit", limit, least=0, most=GROUP_LIST_LIMIT_MAX)
    check_length("cursor", cursor, GROUP_NAME_BYTES_MAX)
    if b"\x00" in cursor:
        raise refused(Reason.MALFORMED, "cursor contains a NUL byte")
    return GroupList(payload.namespace, payload.key, limit or None, cursor)


def _encode_list(request: GroupList) -> DecodedRequestPayload:
    return DecodedRequestPayload(
        request.namespace, request.stream, u32(request.limit or 0) + request.cursor
    )


def _encode_listing(listing: GroupListing) -> bytes:
    parts = [u32(len(listing.groups))]
    for name, mode, consumers, pending, lag, dead, kept in listing.groups:
        parts += (b16(name), pack(_COUNTS, mode, consumers, pending, lag, dead), flag(kept))
    parts += (flag(listing.cursor is not None), b16(listing.cursor or b""))
    return b"".join(parts)


def _decode_listing(data: bytes, _request: GroupList) -> GroupListing:
    reader = Reader(data)
    groups = tuple(_read_summary(reader) for _ in range(reader.u32()))
    has_more, cursor = reader.flag(), reader.b16()
    reader.finish()
    return GroupListing(groups, cursor if has_more else None)


def _read_summary(reader: Reader) -> GroupSummary:
    name = reader.b16()
    mode, consumers, pending, lag, dead = reader.integers(_COUNTS)
    check_range("mode", mode, least=0, most=max(GroupMode))
    return GroupSummary(name, GroupMode(mode), consumers, pending, lag, dead, reader.flag())


LIST: Codec[GroupList, GroupListing] = Codec(
    _decode_list, _encode_list, _encode_listing, _decode_listing
)
