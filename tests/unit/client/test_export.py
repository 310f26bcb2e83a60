"""How the rows of all partitions become one order, whatever their pages."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from hypothesis import given
from hypothesis import strategies as st

from flo._export.exporter import read_rows
from flo.wire.admin.export import pack_rows
from flo.wire.messages.export import ExportPage, ExportRead, ExportRowKind, Place, Row

if TYPE_CHECKING:
    from flo._rpc.caller import RpcCaller

NAMES = st.sampled_from([b"a", b"b", b"c", b"d", b"e"])


def rows_of(partition: int, names: list[bytes], sizes: list[int]) -> list[Row]:
    """Keys and queues of one partition: no other has the same names."""
    rows: list[Row] = [(ExportRowKind.KEY, b"n", b"%s%d" % (name, partition)) for name in names]
    for name, size in zip(names, sizes, strict=False):
        queue = b"%s%d" % (name, partition)
        rows.append((ExportRowKind.QUEUE, b"n", queue))
        rows += [(ExportRowKind.MESSAGE, b"n", queue, number) for number in range(1, size + 1)]
    return rows


class Partitions:
    """A `RpcCaller` to partitions that give a few rows at a time."""

    def __init__(self, partitions: list[list[Row]], pages: list[int]) -> None:
        self.partition_count = len(partitions)
        self._partitions = partitions
        self._pages = pages
        self._asked = 0

    async def call(self, read: ExportRead, *, partition: int) -> ExportPage:
        rows = self._partitions[partition]
        places: list[Place] = [(), *rows]
        first = places.index(read.after)
        self._asked += 1
        size = self._pages[self._asked % len(self._pages)]
        end = min(first + size, len(rows))
        return ExportPage(pack_rows(rows[first:end]), places[end] if end < len(rows) else None)


parts = st.lists(
    st.tuples(st.sets(NAMES).map(sorted), st.lists(st.integers(0, 4), min_size=5, max_size=5)),
    min_size=1,
    max_size=4,
)


@given(parts, st.lists(st.integers(1, 5), min_size=1, max_size=5))
async def test_pages_of_all_partitions_are_merged(
    given_parts: list[tuple[list[bytes], list[int]]], pages: list[int]
) -> None:
    partitions = [rows_of(number, *part) for number, part in enumerate(given_parts)]
    caller = cast("RpcCaller", Partitions(partitions, pages))
    found = [row async for row in read_rows(caller, None, b"", ())]
    everything = [row for rows in partitions for row in rows]
    section = {ExportRowKind.KEY: 0, ExportRowKind.QUEUE: 1, ExportRowKind.MESSAGE: 1}
    assert found == sorted(
        everything, key=lambda row: (section[cast("ExportRowKind", row[0])], row[2])
    )
