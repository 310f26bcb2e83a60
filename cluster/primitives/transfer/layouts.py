"""The import command, as stored in the log.

Its rows are those of `flo.wire.messages.export`. Each is preceded by its *number*: how many rows of
the same key, queue or stream come before it. With it, a repeated import skips rows that were
imported already.
"""

from __future__ import annotations

from typing import Final, NamedTuple, TypeAlias, cast

from cluster.state.fields import (
    NAME,
    OPTIONAL_U64,
    U16,
    U32,
    U64,
    VALUE,
    Bytes,
    Layout,
    ListOf,
    Number,
    is_row,
)
from flo.wire.limits import GROUP_NAME_BYTES_MAX, IMPORT_ROWS_MAX, STREAM_PARTITIONS_MAX, TTL_MS_MAX
from flo.wire.messages.export import (
    HEADER_BYTES_MAX,
    IMPORT_DELIVERIES_MAX,
    IMPORT_FINISH,
    IMPORT_NUMBER_MAX,
    IMPORT_REPLACE,
    ROW_KIND_AT,
    ExportRowKind,
    Numbered,
    Row,
    needs_types,
)
from flo.wire.messages.group import GroupMode
from flo.wire.messages.queue import DELIVERY_CONSUME

IMPORT = 0xF006
IMPORT_MORE = 0xF007
"""The same for rows with fields that level 4 does not know."""
IMPORT_COUNTERS = 0xF032
"""The same for rows with marked counters, from level 6 on."""
IMPORT_MEMBERS = 0xF062
"""The same for rows with members of sorted sets, from level 8 on."""
IMPORT_TYPES = 0xF06A
"""The same for hashes, sets, lists and Redis streams, from level 12 on."""
IMPORT_STREAM_DEDUP = 0xF027
"""The same for deduplication keys of streams, from level 20 on."""

ImportCommand: TypeAlias = "tuple[int, int, int, int, int, int, tuple[Numbered, ...]]"
"""source, flags, rows. The source is a number that identifies the exported file."""
IMPORT_ROWS_AT: Final = 6


class _TupleField(NamedTuple):
    """A list or tuple with exactly these fields."""

    fields: Layout

    def allows(self, value: object) -> bool:
        return is_row(value, self.fields)


class ImportRowField(NamedTuple):
    """A row of any kind, validated by its layout. `more` has the layouts of the fields that may
    follow, and each of `latest` those that may follow the ones before it."""

    layouts: dict[object, Layout]
    more: dict[object, Layout]
    latest: dict[object, tuple[Layout, ...]]

    def allows(self, value: object) -> bool:
        if not isinstance(value, (list, tuple)) or not value:
            return False
        fields = cast("list[object] | tuple[object, ...]", value)
        if type(fields[ROW_KIND_AT]) is not int:
            return False
        layout = self.layouts.get(fields[ROW_KIND_AT], ())
        if len(fields) > len(layout):
            layout = (*layout, *self.more.get(fields[ROW_KIND_AT], ()))
        for later in self.latest.get(fields[ROW_KIND_AT], ()):
            if len(fields) > len(layout):
                layout = (*layout, *later)
        return is_row(fields, layout)


_DELIVERIES = Number(0, IMPORT_DELIVERIES_MAX)
_TEXT = Bytes(HEADER_BYTES_MAX)
_GROUP = Bytes(GROUP_NAME_BYTES_MAX)
_NUMBER = Number(0, IMPORT_NUMBER_MAX)
_ID = _TupleField((_NUMBER, U64))
_NAMES: Layout = (U64, NAME, NAME)
_HEADERS = ListOf((_TEXT, _TEXT), 1024)
"""Higher than the limit of an append, since each dead-lettering adds some."""

_ROWS: dict[object, Layout] = {
    int(ExportRowKind.VERSION): (*_NAMES, _NUMBER, _NUMBER, VALUE),
    int(ExportRowKind.KEY): (*_NAMES, _NUMBER, _NUMBER, Number(0, TTL_MS_MAX), VALUE),
    int(ExportRowKind.QUEUE): (
        *(*_NAMES, Number(0, DELIVERY_CONSUME), Number(1, 2**32 - 1), Number(1, 2**16 - 1)),
        _NUMBER,
    ),
    int(ExportRowKind.MESSAGE): (
        *(*_NAMES, Number(1, IMPORT_NUMBER_MAX), Number(0, 3), _NUMBER, _NUMBER, _DELIVERIES),
        *(Number(0, 255), _NUMBER, VALUE),
    ),
    int(ExportRowKind.DEDUP): (*_NAMES, Bytes(16), U64, _NUMBER),
    int(ExportRowKind.STREAM): (*_NAMES, Number(0, STREAM_PARTITIONS_MAX), U64, _NUMBER, U64, _ID),
    int(ExportRowKind.RECORD): (*_NAMES, _ID, U16, U32, _HEADERS, VALUE),
    int(ExportRowKind.GROUP): (
        *(*_NAMES, _GROUP, Number(0, max(GroupMode)), U32, Number(0, 255), U16),
        *(Number(1, 2**16 - 1), _ID, _NUMBER, _GROUP),
    ),
    int(ExportRowKind.CONSUMER): (*_NAMES, _GROUP, _GROUP, _NUMBER),
    int(ExportRowKind.PENDING): (
        *(*_NAMES, _GROUP, _ID, Number(0, 3), OPTIONAL_U64, _DELIVERIES, _NUMBER, _GROUP),
    ),
}

_MORE: dict[object, Layout] = {
    int(ExportRowKind.QUEUE): (U32, U32),
    int(ExportRowKind.MESSAGE): (_DELIVERIES, Bytes(16)),
    int(ExportRowKind.DEDUP): (Number(1, 1),),
    int(ExportRowKind.GROUP): (U32, U32),
    int(ExportRowKind.PENDING): (_DELIVERIES, Number(0, 1), Number(0, 1)),
}
"""Fields at the end of rows from level 5 on. They are left out if all have their defaults."""

_COUNTERS: dict[object, Layout] = {
    int(ExportRowKind.VERSION): (Number(0, 1),),
    int(ExportRowKind.KEY): (Number(0, 1),),
}
"""The same from level 6 on."""

_ALL_ROWS: dict[object, Layout] = {
    **_ROWS,
    int(ExportRowKind.MEMBER): (*_NAMES, Number(0, TTL_MS_MAX), Bytes(8), VALUE),
}
"""The rows from level 8 on."""

_EXPIRES = Number(0, TTL_MS_MAX)
_TYPE_ROWS: dict[object, Layout] = {
    **_ALL_ROWS,
    int(ExportRowKind.FIELD): (*_NAMES, _EXPIRES, VALUE, VALUE),
    int(ExportRowKind.SET_MEMBER): (*_NAMES, _EXPIRES, VALUE),
    int(ExportRowKind.ELEMENT): (*_NAMES, _EXPIRES, Number(-(2**63), 2**63 - 1), VALUE),
    int(ExportRowKind.RECORD): (*_NAMES, _ID, U16, U32, ListOf((VALUE, VALUE), 1024), VALUE),
}
"""The rows from level 12 on."""
_LATEST_ROWS: dict[object, Layout] = {
    **_TYPE_ROWS,
    int(ExportRowKind.STREAM_DEDUP): (*_NAMES, Bytes(16), _ID, _NUMBER),
}
"""The rows from level 20 on."""
_TYPE_MORE: dict[object, Layout] = {**_MORE, **_COUNTERS, int(ExportRowKind.STREAM): (_EXPIRES,)}


def first_fields(row: Row) -> Row:
    """The fields that rows of this kind have at every level."""
    return row[: len(_LATEST_ROWS[row[ROW_KIND_AT]])]


def import_code(rows: tuple[Numbered, ...]) -> int:
    """The command that can import these rows."""
    if any(row[ROW_KIND_AT] == ExportRowKind.STREAM_DEDUP for _, row in rows):
        return IMPORT_STREAM_DEDUP
    if any(needs_types(row) for _, row in rows):
        return IMPORT_TYPES
    if any(row[ROW_KIND_AT] == ExportRowKind.MEMBER for _, row in rows):
        return IMPORT_MEMBERS
    code = IMPORT
    for _, row in rows:
        if len(row) > len(_ROWS.get(row[ROW_KIND_AT], ())):
            if row[ROW_KIND_AT] in _COUNTERS:
                return IMPORT_COUNTERS
            code = IMPORT_MORE
    return code


def _import_layout(rows: dict[object, Layout], more: dict[object, Layout]) -> Layout:
    return (
        U64,
        Number(0, IMPORT_REPLACE | IMPORT_FINISH),
        ListOf((_NUMBER, ImportRowField(rows, more, {})), IMPORT_ROWS_MAX),
    )


IMPORT_LAYOUT = _import_layout(_ROWS, {})
IMPORT_MORE_LAYOUT = _import_layout(_ROWS, _MORE)
IMPORT_COUNTERS_LAYOUT = _import_layout(_ROWS, {**_MORE, **_COUNTERS})
IMPORT_MEMBERS_LAYOUT = _import_layout(_ALL_ROWS, {**_MORE, **_COUNTERS})
IMPORT_TYPES_LAYOUT = _import_layout(_TYPE_ROWS, _TYPE_MORE)
IMPORT_STREAM_DEDUP_LAYOUT = _import_layout(_LATEST_ROWS, _TYPE_MORE)
"""Result: `(0, outcomes, more)`: one byte for each row; `more` is 1 if IMPORT_FINISH must be sent
again."""
