"""Imports objects, each into the partition that its name has now.

Objects of one key, queue or stream are sent in order, in batches; partitions work in parallel.
"""

import asyncio
from collections.abc import AsyncIterable, Callable, Iterable, Mapping
from hashlib import blake2b
from typing import TypeAlias, cast

from flo._export.documents import describe, to_rows
from flo._export.fields import Malformed
from flo._rpc.caller import RpcCaller
from flo.exceptions import ValidationError
from flo.export_types import PROBLEMS_MAX, ImportResult
from flo.functions._store.endpoints import endpoint_key
from flo.functions._store.events import CURSOR
from flo.functions._store.followers import TriggerRegistryEntry
from flo.functions._store.triggers import trigger_key
from flo.wire.messages.engine_terms import ENGINE, SCHEDULE, home_of
from flo.wire.messages.export import (
    ELEMENT_KINDS,
    EXISTS,
    FUNCTIONS,
    IMPORT_FINISH,
    IMPORT_REPLACE,
    KEYS,
    NUMBERED_ROW_AT,
    REFUSED,
    ROW_KIND_AT,
    ROW_NAMES_END,
    ROW_NAMESPACE_AT,
    RUNS,
    SECTIONS,
    STREAMS,
    SYSTEM,
    ExportRowKind,
    ImportRows,
    ImportRowsResult,
    Numbered,
    Row,
)
from flo.wire.messages.export_runs import FUNCTION_SPREAD_AT
from flo.wire.messages.run_ids import derived_id, slot_of_id
from flo.wire.routing import partition_of_slot, slot_of, stream_home

_BATCH_ROWS, _BATCH_BYTES = 500, 256 << 10
_LARGE_ROW_BYTES, _LARGE_ROW_MS = 2 << 20, 45_000
"""A longer row, which only Redis clients write, has at least this time."""

_BATCHES_MAX = 2
"""Limit on concurrent batches, which leaves the nodes time for other clients."""

_RUN_REFUSED = (
    "cannot be imported: its function is not defined or has too many sets of labels, a run of "
    "another function has its id, or it is too large"
)

_Name: TypeAlias = tuple[int, bytes, bytes]
_OnRow: TypeAlias = Callable[[Row, int], None] | None


async def import_objects(
    caller: RpcCaller,
    objects: Iterable[Mapping[str, object]] | AsyncIterable[Mapping[str, object]],
    source: str,
    *,
    overwrite: bool,
    on_row: _OnRow = None,
) -> ImportResult:
    """Writes the objects in their order. `on_row` gets the last row of each, and its outcome.
    Raises FloError."""
    work = _ImportJob(caller, source, IMPORT_REPLACE * overwrite, on_row)
    try:
        if isinstance(objects, Iterable):
            for each in objects:
                await work.add(_rows_of(each))
        else:
            async for each in objects:
                await work.add(_rows_of(each))
        await work.flush()
        await work.add_followers()
    finally:
        await work.close()
    await work.finish()
    return work.result()


def _rows_of(document: Mapping[str, object]) -> list[Row]:
    try:
        return to_rows(dict(document))
    except Malformed as error:
        raise ValidationError(str(error)) from error


class _ImportJob:
    def __init__(self, caller: RpcCaller, source: str, flags: int, on_row: _OnRow) -> None:
        self._caller, self._on_row = caller, on_row
        self._source = int.from_bytes(blake2b(source.encode(), digest_size=8).digest())
        self._flags = flags
        self._sending = asyncio.Semaphore(_BATCHES_MAX)
        self._lanes = [_PartitionBatches(self) for _ in range(caller.partition_count)]
        self._name: _Name = (KEYS, b"", b"")
        self._number = 0
        self._element_kind = 0
        self._phase = STREAMS
        self._spread: set[Row] = set()
        self._cursors: list[Row] = []
        self._registry: list[Row] = []
        self._counts = [0] * (REFUSED + 1)
        self._problems: list[str] = []

    async def add(self, rows: list[Row]) -> None:
        """Adds the rows of the next object. Raises FloError, also for earlier rows."""
        row = rows[0]
        phase = max(STREAMS, SECTIONS[cast(int, row[ROW_KIND_AT])])
        if phase != self._phase:
            # A run may be taken at once, and must find the data and functions of all partitions.
            await self.flush()
            self._phase = phase
        if phase == RUNS:
            await self._add_run(rows)
        elif phase == SYSTEM:
            await self._add_system_key(row)
        elif phase == FUNCTIONS:
            await self._add_function(row)
        else:
            await self._add_data(row)

    async def add_followers(self) -> None:
        """Writes cursors, and then starts their followers, which must find all runs that listen."""
        for rows in (self._cursors, self._registry):
            for row in rows:
                for lane in self._lanes:
                    await lane.add((0, row))
            await self.flush()

    async def _add_system_key(self, row: Row) -> None:
        _, namespace, key, _, value = cast("tuple[int, bytes, bytes, int, bytes]", row)
        home = home_of(key)
        if home:
            await self._lanes[self._home_of(row)].add((0, row))
        else:
            self._cursors.append(row)
        is_endpoint = bool(home and key == endpoint_key(home))
        if is_endpoint or key == (trigger_key(home) if home else CURSOR):
            entry = TriggerRegistryEntry(namespace, home or b"", is_endpoint).key
            self._registry.append((row[ROW_KIND_AT], ENGINE, entry, 0, value if home else b""))

    async def _add_function(self, row: Row) -> None:
        lanes = [self._lanes[self._home_of(row)]]
        if row[FUNCTION_SPREAD_AT]:
            self._spread.add(row[ROW_NAMESPACE_AT:ROW_NAMES_END])
            lanes = self._lanes
        for lane in lanes:
            await lane.add((0, row))

    async def _add_run(self, parts: list[Row]) -> None:
        count = len(self._lanes)
        parts = _with_local_id(parts, count)
        last = parts[-1]
        partition = partition_of_slot(slot_of_id(cast(bytes, last[4])), count)
        home = self._home_of(last)
        if partition == home or last[1:3] in self._spread:
            for numbered in enumerate(parts):
                await self._lanes[partition].add(numbered)
        else:
            why = (
                f"has an id that belongs to partition {partition} of {count}, but its function is "
                f"in partition {home}: keep the original namespace and function names, and import "
                "into as many partitions as the exported cluster had"
            )
            self._count(last, REFUSED, why)

    def _home_of(self, row: Row) -> int:
        namespace, name = cast("tuple[bytes, bytes]", row[ROW_NAMESPACE_AT:ROW_NAMES_END])
        home = home_of(name) or b"" if row[ROW_KIND_AT] == ExportRowKind.SYSTEM else name
        return self._caller.partition_of(namespace, home)

    async def _add_data(self, row: Row) -> None:
        kind, namespace, name = cast(_Name, row[:ROW_NAMES_END])
        section = SECTIONS[kind]
        of = (section, namespace, name)
        # A key that became a collection during the export may have versions before its elements.
        before, self._element_kind = self._element_kind, kind if kind in ELEMENT_KINDS else 0
        if of == self._name and before == self._element_kind:
            self._number += 1
        elif section != KEYS and of < self._name:
            raise ValidationError(
                f"{describe(row)} is out of order: queues and streams must be sorted by name, "
                "with the objects of each kept together, as they were exported"
            )
        else:
            self._name, self._number = of, 0
        home = stream_home(name) if section == STREAMS else name
        lane = self._lanes[self._caller.partition_of(namespace, home)]
        await lane.add((self._number, row))

    async def flush(self) -> None:
        """Returns when all rows are written."""
        for lane in self._lanes:
            await lane.flush()
        for lane in self._lanes:
            await lane.wait()

    async def finish(self) -> None:
        """Lets the partitions delete what they stored to detect repeated rows."""
        for partition in range(len(self._lanes)):
            while (await self.send(partition, (), IMPORT_FINISH)).more:
                pass

    async def close(self) -> None:
        """Cancels all requests."""
        for lane in self._lanes:
            await lane.close()

    async def write(self, lane: "_PartitionBatches", rows: list[Numbered]) -> None:
        """Sends rows and counts the outcomes."""
        partition = self._lanes.index(lane)
        async with self._sending:
            imported = await self.send(partition, tuple(rows), self._flags)
        for (_, row), outcome in zip(rows, imported.outcomes, strict=True):
            section = SECTIONS[cast(int, row[ROW_KIND_AT])]
            if row[ROW_KIND_AT] == ExportRowKind.RUN_INPUT:
                self._count(row, outcome, _RUN_REFUSED)
            elif section == SYSTEM and row[ROW_NAMESPACE_AT] == ENGINE:
                continue  # No object of the file.
            elif section < FUNCTIONS or (section < RUNS and self._home_of(row) == partition):
                why = "exists already" if outcome == EXISTS else "conflicts with existing data"
                self._count(row, outcome, why)

    def _count(self, row: Row, outcome: int, why: str) -> None:
        self._counts[outcome] += 1
        if self._on_row is not None:
            self._on_row(row, outcome)
        if outcome in (EXISTS, REFUSED) and len(self._problems) < PROBLEMS_MAX:
            self._problems.append(f"{describe(row)} {why}")

    async def send(
        self, partition: int, rows: tuple[Numbered, ...], flags: int
    ) -> ImportRowsResult:
        request = ImportRows(partition, self._source, flags, rows)
        is_large = len(rows) == 1 and _bytes_of(rows[0][NUMBERED_ROW_AT]) > _LARGE_ROW_BYTES
        timeout_ms = max(_LARGE_ROW_MS, self._caller.timeout_ms) if is_large else None
        call = self._caller.call(request, partition=partition, is_write=True, timeout_ms=timeout_ms)
        return cast(ImportRowsResult, await call)

    def result(self) -> ImportResult:
        written, there, existing, left, expired, refused = self._counts
        return ImportResult(
            *(written, there, existing, left, expired, refused), tuple(self._problems)
        )


def _with_local_id(parts: list[Row], partition_count: int) -> list[Row]:
    """Gives the run that drives a schedule the id under which this cluster looks for it. That
    depends on the names and on the number of partitions, and no other run refers to it."""
    namespace, function = cast("tuple[bytes, bytes]", parts[0][1:3])
    if not function.startswith(SCHEDULE):
        return parts
    key = cast(bytes, parts[-1][6]) if len(parts[-1]) > 6 else b""
    run = derived_id(slot_of(namespace, function, partition_count), namespace, function, key)
    return [(*part[:4], run, *part[5:]) for part in parts]


def _bytes_of(fields: tuple[object, ...]) -> int:
    size = 0
    for field in fields:
        if isinstance(field, bytes):
            size += len(field)
        elif isinstance(field, tuple):
            size += _bytes_of(field)
    return size


class _PartitionBatches:
    """Rows for one partition: a batch that is being sent, and the next one."""

    def __init__(self, work: _ImportJob) -> None:
        self._work = work
        self._rows: list[Numbered] = []
        self._bytes = 0
        self._sending: asyncio.Task[None] | None = None

    async def add(self, numbered: Numbered) -> None:
        size = _bytes_of(numbered[1])
        if self._rows and self._bytes + size > _BATCH_BYTES:
            await self.flush()
        self._rows.append(numbered)
        self._bytes += size
        if len(self._rows) == _BATCH_ROWS:
            await self.flush()

    async def flush(self) -> None:
        """Sends the collected rows after the previous batch is written."""
        await self.wait()
        if self._rows:
            rows, self._rows, self._bytes = self._rows, [], 0
            self._sending = asyncio.create_task(self._work.write(self, rows))

    async def wait(self) -> None:
        """Returns when the batch is written. Raises its error."""
        if self._sending is not None:
            sending, self._sending = self._sending, None
            await sending

    async def close(self) -> None:
        if self._sending is not None:
            self._sending.cancel()
            await asyncio.wait((self._sending,))
            if not self._sending.cancelled():
                self._sending.exception()
