"""Reads everything in a state, as an export does."""

from __future__ import annotations

from itertools import groupby
from typing import TYPE_CHECKING, cast

from cluster.primitives.transfer.export import ExportScope, export_rows
from cluster.primitives.transfer.layouts import import_code
from cluster.primitives.transfer.run_layouts import IMPORT_RUNS
from flo.wire.messages.export import SECTIONS, ExportRowKind
from tests.unit.state.helpers import NO_SESSION

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.state.commands import Command, Result
    from flo.wire.messages.export import Numbered, Place, Row
    from tests.unit.state.helpers import Bench

EVERYTHING = ExportScope(None, b"")


def rows_of(
    bench: Bench, scope: ExportScope = EVERYTHING, *, max_bytes: int = 1 << 30, after: Place = ()
) -> list[Row]:
    """All rows, page by page."""
    rows: list[Row] = []
    place: Place | None = after
    with bench.replica.view() as (txn, stamp_ms):
        while place is not None:
            before = place
            page, place = export_rows(txn, stamp_ms, scope, before, max_bytes=max_bytes)
            assert place != before, "a page gets on"
            rows += page
    return rows


def numbered(rows: list[Row]) -> list[Numbered]:
    """Rows with their places among those of the same key, queue or stream."""
    return [
        each
        for _, of_one in groupby(rows, key=lambda row: (SECTIONS[cast("int", row[0])], *row[1:3]))
        for each in enumerate(of_one)
    ]


def bring_back(rows: Sequence[Numbered], *, source: int = 1, flags: int = 0) -> Command:
    plain = tuple((number, (int(cast("int", row[0])), *row[1:])) for number, row in rows)
    return (import_code(plain), *NO_SESSION, source, flags, plain)


def outcomes(result: Result) -> list[int]:
    """What became of each row."""
    assert result[0] == 0
    return list(cast("bytes", result[1]))


def without_versions(rows: list[Row]) -> list[Row]:
    """Keys get new versions, and everything else stays."""
    return [
        (*row[:3], 0, *row[4:]) if row[0] in (ExportRowKind.VERSION, ExportRowKind.KEY) else row
        for row in rows
    ]


NAMES = (b"default", b"name")
LAST_ID = (2**62, 2**64 - 1)
EVERY_ROW: list[Row] = [
    (ExportRowKind.VERSION, *NAMES, 1, 2, b"old"),
    (ExportRowKind.KEY, *NAMES, 2**62, 2**62, 2**44, b"value"),
    (ExportRowKind.QUEUE, *NAMES, 1, 2**32 - 1, 2**16 - 1, 2**62),
    (ExportRowKind.MESSAGE, *NAMES, 1, 3, 0, 1, 2**31, 255, 2**62, b"payload"),
    (ExportRowKind.DEDUP, *NAMES, bytes(16), 1, 2),
    (ExportRowKind.STREAM, *NAMES, 1024, 2**64 - 1, 2**62, 2**64 - 1, LAST_ID),
    (ExportRowKind.RECORD, *NAMES, (1, 2), 3, 2**32 - 1, ((b"name", b"text"),), b"payload"),
    (ExportRowKind.GROUP, *NAMES, b"g", 2, 2**32 - 1, 255, 2**16 - 1, 64, (1, 2), 3, b"c"),
    (ExportRowKind.CONSUMER, *NAMES, b"g", b"c", 1),
    (ExportRowKind.PENDING, *NAMES, b"g", (1, 2), 3, None, 1, 2, b"c"),
]
EVERY_LONG_ROW: list[Row] = [
    (ExportRowKind.QUEUE, *NAMES, 1, 2**32 - 1, 2**16 - 1, 2**62, 0, 2**32 - 1),
    (ExportRowKind.MESSAGE, *NAMES, 1, 3, 0, 1, 2**31, 255, 2**62, b"payload", 2**31, bytes(16)),
    (ExportRowKind.DEDUP, *NAMES, bytes(16), 1, 2, 1),
    (
        ExportRowKind.GROUP,
        *NAMES,
        b"g",
        2,
        2**32 - 1,
        255,
        2**16 - 1,
        64,
        (1, 2),
        3,
        b"c",
        0,
        2**32 - 1,
    ),
    (ExportRowKind.PENDING, *NAMES, b"g", (1, 2), 3, None, 1, 2, b"c", 1, 1, 1),
]
"""With the fields that only level 5 knows."""
EVERY_COUNTER: list[Row] = [
    (ExportRowKind.VERSION, *NAMES, 1, 2, bytes(8), 1),
    (ExportRowKind.KEY, *NAMES, 2**62, 2**62, 2**44, bytes(8), 1),
]
"""With those that only level 6 knows."""
EVERY_MEMBER: list[Row] = [(ExportRowKind.MEMBER, *NAMES, 2**44, bytes(8), b"member")]
EVERY_TYPE: list[Row] = [
    (ExportRowKind.FIELD, *NAMES, 2**44, b"field", b"value"),
    (ExportRowKind.SET_MEMBER, *NAMES, 2**44, b"member"),
    (ExportRowKind.ELEMENT, *NAMES, 2**44, -(2**63), b"value"),
]
EVERY_STREAM_KEY: list[Row] = [(ExportRowKind.STREAM_DEDUP, *NAMES, bytes(16), LAST_ID, 2**62)]
EVERY_COMMAND = [
    bring_back(numbered(rows), source=2**64 - 1, flags=3)
    for rows in (
        EVERY_ROW,
        EVERY_LONG_ROW,
        EVERY_COUNTER,
        EVERY_MEMBER,
        EVERY_TYPE,
        EVERY_STREAM_KEY,
    )
]
_FUNCTION = (
    int(ExportRowKind.FUNCTION),
    *NAMES,
    1,
    1,
    2**31,
    2**32 - 1,
    1,
    2,
    3,
    4,
    5,
    6,
    1,
    b"{}",
)
EVERY_COMMAND.append((IMPORT_RUNS, *NO_SESSION, 2**64 - 1, 1, ((0, _FUNCTION),)))
