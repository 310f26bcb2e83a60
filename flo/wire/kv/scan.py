"""Encodes scans of keys in v1. A detailed response with values ends with a version for each entry:
that of a counter has its highest bit set, and that of a Redis collection is 0."""

from __future__ import annotations

from typing import Final

from flo.wire.codec import tlv
from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DecodedRequestPayload
from flo.wire.counters import COUNTER_MARK
from flo.wire.fields import Reader, b16, b32, flag, u32, u64
from flo.wire.limits import (
    KEY_WITH_NAMESPACE_BYTES_MAX,
    V1_CURSOR_BYTES_MAX,
    V1_SCAN_LIMIT_MAX,
    check_length,
    check_prefix,
    check_range,
)
from flo.wire.messages.core import KvScan, Page, PageEntry, ValueEntry

AFTER_KEY: Final = b"k"
"""Begins a cursor whose rest is the key that the scan continues after."""


def cursor_at(key: bytes) -> bytes:
    """The cursor of a scan that begins at a key: no key lies between the two."""
    before = key[:-1] + bytes([key[-1] - 1])
    return AFTER_KEY + before.ljust(KEY_WITH_NAMESPACE_BYTES_MAX, b"\xff")


def value_entry(key: bytes, marked: int, value: bytes) -> ValueEntry:
    """The entry of a page with versions."""
    return ValueEntry(key, marked > 0, marked & ~COUNTER_MARK, value, marked >= COUNTER_MARK)


def _decode_scan(payload: DecodedRequestPayload, _value_bytes_max: int) -> KvScan:
    namespace, prefix, value, options, _ = payload
    check_prefix(namespace, prefix)
    limit, cursor = 0, b""
    if value:
        reader = Reader(value)
        limit, cursor = reader.u32(), reader.rest()
    check_range("scan limit", limit, least=0, most=V1_SCAN_LIMIT_MAX)
    check_length("cursor", cursor, V1_CURSOR_BYTES_MAX)
    tlv.refuse_transaction(options)
    keys_only = tlv.integer_option(options, tlv.KEYS_ONLY, 1) or 0
    return KvScan(namespace, prefix, limit or None, cursor, keys_only > 0)


def _encode_scan(scan: KvScan) -> DecodedRequestPayload:
    options = {tlv.KEYS_ONLY: b"\x01"} if scan.keys_only else tlv.NO_OPTIONS
    return DecodedRequestPayload(
        scan.namespace, scan.prefix, u32(scan.limit or 0) + scan.cursor, options
    )


def _encode_page(page: Page) -> bytes:
    parts = [flag(page.cursor is not None), b32(page.cursor or b""), u32(len(page.entries))]
    for entry in page.entries:
        parts += (b16(entry.key), b32(entry.value))
    return b"".join(parts)


def _encode_page_with_versions(page: Page) -> bytes:
    versions = [
        u64(each.version | COUNTER_MARK if each.counter else each.version)
        for each in page.entries
        if isinstance(each, ValueEntry)
    ]
    return _encode_page(page) + b"".join(versions)


def _decode_page(data: bytes, _scan: KvScan) -> Page:
    reader = Reader(data)
    has_more, cursor, count = reader.flag(), reader.b32(), reader.u32()
    entries = tuple(PageEntry(reader.b16(), reader.b32()) for _ in range(count))
    page = Page(entries, cursor if has_more else None)
    if not reader.left:
        return page
    found = [value_entry(each.key, reader.u64(), each.value) for each in entries]
    return Page(tuple(found), page.cursor)


SCAN: Codec[KvScan, Page] = Codec(
    _decode_scan,
    _encode_scan,
    _encode_page,
    _decode_page,
    encode_detailed=_encode_page_with_versions,
)
