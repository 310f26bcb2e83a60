"""Exports all data of a cluster in one order, independent of its partitions.

Each partition returns its rows in order, page by page. The next page is requested while the current
one is used. The pages of all partitions are merged. Runs are read before and after the other data;
`readings` says why.
"""

import asyncio
from bisect import bisect_right
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing, closing
from typing import cast

from flo._export.documents import place_of, to_document, to_rows
from flo._export.fields import Document, Malformed
from flo._export.outbox import await_posts
from flo._export.readings import FirstReading, Order, Parts, order_of
from flo._export.runs import run_document
from flo._rpc.caller import RpcCaller
from flo._validation.names import encode_namespace, encode_prefix
from flo.exceptions import UnavailableError, ValidationError
from flo.wire.admin.export import unpack_rows
from flo.wire.messages.export import (
    KNOWS_ALL,
    ROW_KIND_AT,
    ROW_NAMES_END,
    ROW_NAMESPACE_AT,
    RUN_KINDS,
    ExportPage,
    ExportRead,
    ExportRowKind,
    Place,
    Row,
)
from flo.wire.messages.export_runs import BEFORE_FUNCTIONS, PART_FIELDS_AT, PART_RUN_AT
from flo.wire.messages.run_ids import format_id

_PAGES_BYTES = 16 << 20
"""Budget for the pages of all partitions. A page with a single large value may exceed it."""
_READINGS_MAX = 100
"""How often a large run may begin again, because it has continued as new."""


async def export_objects(
    caller: RpcCaller,
    namespace: str | None,
    prefix: str | bytes,
    after: Mapping[str, object] | None,
    *,
    is_live: bool = True,
) -> AsyncGenerator[Document, None]:
    """Yields all objects after `after`, or from the start. `is_live`: they may change meanwhile.
    Raises FloError."""
    wanted = None if namespace is None else encode_namespace(namespace)
    begins = encode_prefix(wanted or b"", prefix, "prefix")
    try:
        place = () if after is None else place_of(to_rows(dict(after))[-1])
    except Malformed as error:
        raise ValidationError(
            f"invalid 'after': expected an object returned by an earlier export: {error}"
        ) from error
    has_runs = await await_posts(caller)
    has_data = not place or place[0] not in RUN_KINDS
    runs_after = BEFORE_FUNCTIONS if has_data else place
    with closing(FirstReading()) as first:
        if has_runs and is_live:
            async with aclosing(read_rows(caller, wanted, begins, runs_after)) as rows:
                await first.keep(_functions_and_runs(rows))
            await await_posts(caller)
        if has_data:
            async for row in read_rows(caller, wanted, begins, place):
                yield to_document(row)
            if has_runs and is_live:
                await await_posts(caller)
        if has_runs:
            async with aclosing(read_rows(caller, wanted, begins, runs_after)) as rows:
                found = _functions_and_runs(rows)
                async for parts in first.combined(found) if is_live else found:
                    yield run_document(parts) if len(parts) > 1 else to_document(parts[0])


async def _functions_and_runs(rows: AsyncGenerator[Row, None]) -> AsyncGenerator[Parts, None]:
    """One row for each function and system key, in however many partitions it is, and the parts of
    each run. A run that was removed before its last part was read is left out."""
    named: Row = ()
    parts: Parts = []
    readings = 0
    async for row in rows:
        if named and row[:ROW_NAMES_END] != named[:ROW_NAMES_END]:
            yield [named]
            named = ()
        if row[ROW_KIND_AT] == ExportRowKind.FUNCTION:
            named = max(named, row)  # Prefers one that is marked as spread.
        elif row[ROW_KIND_AT] == ExportRowKind.SYSTEM:
            named = min(named or row, row)  # Of the cursors of a stream, the one that is behind.
        elif row[ROW_KIND_AT] == ExportRowKind.RUN:
            head = slice(ROW_NAMESPACE_AT, PART_FIELDS_AT)
            readings = readings + 1 if parts and parts[0][head] == row[head] else 1
            if readings > _READINGS_MAX:
                run = format_id(cast(bytes, row[PART_RUN_AT]))
                raise UnavailableError(
                    f"run {run} is too large for one request, and restarted with continue_as_new "
                    f"during each of {_READINGS_MAX} attempts to read it: run `flo run pause "
                    f"{run}`, then export again"
                )
            parts = [row]
        else:
            parts.append(row)
            if row[ROW_KIND_AT] == ExportRowKind.RUN_INPUT:
                yield parts
    if named:
        yield [named]


async def read_rows(
    caller: RpcCaller, namespace: bytes | None, prefix: bytes, after: Place
) -> AsyncGenerator[Row, None]:
    """Yields the rows after a place, of one namespace or of all (None). Raises FloError."""
    count = caller.partition_count
    max_bytes = _PAGES_BYTES // count | KNOWS_ALL
    sources = [
        _PartitionRows(caller, ExportRead(partition, max_bytes, namespace, prefix, after))
        for partition in range(count)
    ]
    try:
        while sources:
            for source in sources:
                if not source.rows:
                    await source.fill()
            # A partition may continue right after the end of its page, so yield no rows beyond the
            # lowest end.
            ends = [source.end for source in sources if source.end is not None]
            end = min(ends, default=None)
            rows = [row for source in sources for row in source.take(end)]
            rows.sort(key=order_of)
            for row in rows:
                yield row
            sources = [source for source in sources if source.rows or source.end is not None]
    finally:
        await asyncio.gather(*(source.close() for source in sources))


class _PartitionRows:
    """The rows of one partition."""

    def __init__(self, caller: RpcCaller, read: ExportRead) -> None:
        self.rows: list[Row] = []
        self.end: Order | None = None
        """All rows that are still to come sort after this; None if there are none."""
        self._caller = caller
        self._read = read
        self._coming: asyncio.Future[ExportPage] | None = self._ask()

    async def fill(self) -> None:
        """Adds the next page, if there is one, and requests the one after it."""
        if self._coming is None:
            return
        page = await self._coming
        self._coming = self.end = None
        self.rows += unpack_rows(page.rows)
        if page.next_after is not None:
            self.end = order_of(page.next_after)
            self._read = self._read._replace(after=page.next_after)
            self._coming = self._ask()

    def take(self, end: Order | None) -> list[Row]:
        """Removes and returns the rows up to `end`."""
        at = len(self.rows) if end is None else bisect_right(self.rows, end, key=order_of)
        taken, self.rows = self.rows[:at], self.rows[at:]
        return taken

    async def close(self) -> None:
        """Cancels the request for the next page."""
        if self._coming is not None:
            self._coming.cancel()
            await asyncio.wait((self._coming,))
            if not self._coming.cancelled():
                self._coming.exception()

    def _ask(self) -> asyncio.Future[ExportPage]:
        call = self._caller.call(self._read, partition=self._read.partition)
        return cast("asyncio.Future[ExportPage]", asyncio.ensure_future(call))
