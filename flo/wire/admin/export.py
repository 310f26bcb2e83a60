"""Encodes export and import of everything in a partition (v1 frames).

    export   value    partition:u16 max_bytes:u32 ?namespace:b16 prefix:b16, then the place
             answer   has_more:u8 place:b32, then the rows, to the end
    import   value    partition:u16 source:u64 flags:u8, then the numbered rows, to the end
             answer   more:u8, then a byte for each row, to the end

A place and the rows are msgpack; `messages/export.py` says what is in them.
"""

from __future__ import annotations

from typing import cast

from flo.wire.codec.base import Codec
from flo.wire.codec.payload import DEFAULT_NAMESPACE, EMPTY_PAYLOAD, DecodedRequestPayload
from flo.wire.errors import refused, unreadable
from flo.wire.fields import Reader, b16, b32, flag, optional_b16, u8, u16, u32, u64
from flo.wire.limits import check_namespace, check_prefix
from flo.wire.messages.engine_terms import SYSTEM_KEY_BYTES_MAX
from flo.wire.messages.export import (
    ELEMENT_KINDS,
    MEMBER_DIGEST_BYTES,
    PLACE_FIELDS,
    POSITION,
    ROW_KIND_AT,
    ROW_NAMES_END,
    ROW_NAMESPACE_AT,
    RUN_KINDS,
    ExportPage,
    ExportRead,
    ExportRowKind,
    ImportRows,
    ImportRowsResult,
    Numbered,
    Place,
    Row,
)
from flo.wire.run_terms import NAME_BYTES_MAX
from flo.wire.status import Reason


# Import msgpack late: clients that use no export need no other package than Flo.
def _pack(value: object) -> bytes:
    import msgpack  # type: ignore[import-untyped]  # it ships no type information

    return cast("bytes", msgpack.packb(value))


def _unpack(packed: bytes) -> object:
    import msgpack

    return cast("object", msgpack.unpackb(packed, use_list=False))


def pack_rows(rows: list[Row]) -> bytes:
    """The rows of a page as they travel."""
    return _pack(rows)


def unpack_rows(packed: bytes) -> tuple[Row, ...]:
    """The rows of a page. Raises `ProtocolError`."""
    try:
        rows = _unpack(packed)
    except ValueError as error:
        raise unreadable(f"cannot decode an export page of {len(packed)} bytes") from error
    if not isinstance(rows, tuple):
        raise unreadable("invalid export page: expected a list of rows")
    return cast("tuple[Row, ...]", rows)


def pack_place(place: Place) -> bytes:
    """Encodes a place; the start is empty."""
    return _pack(place) if place else b""


def unpack_place(packed: bytes) -> Place:
    """Decodes a place from an untrusted program. Raises `ProtocolError`."""
    if not packed:
        return ()
    try:
        place = _unpack(packed)
    except ValueError as error:
        raise refused(
            Reason.MALFORMED,
            "malformed export cursor: pass the previous page's cursor, or restart the export",
        ) from error
    if not is_place(place):
        raise refused(
            Reason.MALFORMED,
            "invalid export cursor: pass the previous page's cursor, or restart the export",
        )
    return cast("Place", place)


def is_place(place: object) -> bool:
    """Whether a read can continue after it."""
    if not isinstance(place, tuple) or not place:
        return False
    fields = cast("tuple[object, ...]", place)
    kind = fields[ROW_KIND_AT]
    if type(kind) is not int or PLACE_FIELDS.get(kind) != len(fields):
        return False
    if kind in ELEMENT_KINDS:
        size = POSITION.size if kind == ExportRowKind.ELEMENT else MEMBER_DIGEST_BYTES
        are_bytes = all(type(field) is bytes for field in fields[ROW_NAMESPACE_AT:])
        return are_bytes and len(cast("bytes", fields[ROW_NAMES_END])) == size
    if kind in RUN_KINDS and not _is_among_runs(fields):
        return False
    return all(map(_is_part, fields[ROW_NAMESPACE_AT:]))


def _is_among_runs(place: tuple[object, ...]) -> bool:
    kinds = (int, bytes, bytes, int, bytes, bytes)
    most = SYSTEM_KEY_BYTES_MAX if place[0] == ExportRowKind.SYSTEM else NAME_BYTES_MAX
    return all(
        type(field) is kind and not (isinstance(field, bytes) and len(field) > most)
        for field, kind in zip(place, kinds, strict=False)
    )


def _is_part(field: object) -> bool:
    if type(field) is int:
        return 0 <= field < 1 << 64
    if isinstance(field, tuple):
        numbers = cast("tuple[object, ...]", field)
        return len(numbers) == 2 and all(type(each) is int and _is_part(each) for each in numbers)
    return type(field) is bytes


def _decode_read(payload: DecodedRequestPayload, _value_bytes_max: int) -> ExportRead:
    reader = Reader(payload.value)
    partition, max_bytes = reader.u16(), reader.u32()
    namespace, prefix = reader.optional_b16(), reader.b16()
    if namespace is not None:
        namespace = namespace or DEFAULT_NAMESPACE
        check_namespace(namespace)
    check_prefix(namespace or DEFAULT_NAMESPACE, prefix)
    return ExportRead(partition, max_bytes, namespace, prefix, unpack_place(reader.rest()))


def _encode_read(read: ExportRead) -> DecodedRequestPayload:
    partition, max_bytes, namespace, prefix, after = read
    parts = (u16(partition), u32(max_bytes), optional_b16(namespace), b16(prefix))
    return EMPTY_PAYLOAD._replace(value=b"".join(parts) + pack_place(after))


def _encode_page(page: ExportPage) -> bytes:
    after = page.next_after
    return b"".join((flag(after is not None), b32(pack_place(after or ())), page.rows))


def _decode_page(data: bytes, _read: ExportRead) -> ExportPage:
    reader = Reader(data)
    has_more, after = reader.flag(), unpack_place(reader.b32())
    return ExportPage(reader.rest(), after if has_more else None)


def _decode_import(payload: DecodedRequestPayload, _value_bytes_max: int) -> ImportRows:
    """The state machine checks the rows, as it has the layouts."""
    reader = Reader(payload.value)
    partition, source, flags = reader.u16(), reader.u64(), reader.u8()
    rows = cast("tuple[Numbered, ...]", unpack_rows(reader.rest()))
    return ImportRows(partition, source, flags, rows)


def _encode_import(request: ImportRows) -> DecodedRequestPayload:
    head = u16(request.partition) + u64(request.source) + u8(request.flags)
    return EMPTY_PAYLOAD._replace(value=head + _pack(request.rows))


def _encode_imported(imported: ImportRowsResult) -> bytes:
    return flag(imported.more) + imported.outcomes


def _decode_imported(data: bytes, _request: ImportRows) -> ImportRowsResult:
    reader = Reader(data)
    more = reader.flag()
    return ImportRowsResult(reader.rest(), more)


EXPORT: Codec[ExportRead, ExportPage] = Codec(
    _decode_read, _encode_read, _encode_page, _decode_page
)
IMPORT: Codec[ImportRows, ImportRowsResult] = Codec(
    _decode_import, _encode_import, _encode_imported, _decode_imported
)
