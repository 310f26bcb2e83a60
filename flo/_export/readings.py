"""Combines two readings of the functions, system keys and runs of a cluster that is in use.

Runs cause writes, and writes cause runs: a step commits with keys and messages, and a transaction
or a consumer starts and signals runs. No single order of reading has the effects of both. So a
run's progress is taken from before the data was read, and its start and messages from afterwards.
After an import, work may then be repeated, but nothing counts as done whose writes are missing.
"""

from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterable, Iterator
from contextlib import contextmanager, suppress
from typing import TypeAlias, cast

from flo.exceptions import FloError
from flo.wire.admin.export import pack_rows, unpack_rows
from flo.wire.messages.engine_terms import WORKFLOW, home_of
from flo.wire.messages.export import (
    ROW_KIND_AT,
    ROW_NAME_AT,
    ROW_NAMES_END,
    ROW_NAMESPACE_AT,
    RUNS,
    SECTIONS,
    ExportRowKind,
    Place,
    Row,
)
from flo.wire.messages.export_runs import (
    FUNCTION_SPREAD_AT,
    KEPT_MESSAGES_MAX,
    PART_FIELDS_AT,
    AssembledExportedRun,
)
from flo.wire.run_terms import RunState, StepKind, StepStatus

_MEMORY_BYTES = 16 << 20
_LENGTH_BYTES = 8

Parts: TypeAlias = list[Row]
"""The parts of a run, or the one row of a function or system key."""
Order: TypeAlias = tuple[int, Row]


def order_of(row: Place) -> Order:
    """Sorts by section, namespace and name. The runs of a function may be in several partitions."""
    section = SECTIONS[cast(int, row[ROW_KIND_AT])]
    return section, row[ROW_NAMESPACE_AT : PART_FIELDS_AT if section == RUNS else ROW_NAMES_END]


class FirstReading:
    """Keeps the first reading in memory or, if it is large, in a temporary file without a name.
    Raises FloError."""

    def __init__(self) -> None:
        from tempfile import SpooledTemporaryFile  # Other clients start faster without it.

        self._file = SpooledTemporaryFile(_MEMORY_BYTES)  # noqa: SIM115

    def close(self) -> None:
        with suppress(OSError):  # A full disk has been reported already.
            self._file.close()

    async def keep(self, objects: AsyncIterable[Parts]) -> None:
        async for parts in objects:
            packed = pack_rows(parts)
            with _advising():
                self._file.write(len(packed).to_bytes(_LENGTH_BYTES) + packed)
        with _advising():
            self._file.seek(0)

    async def combined(self, second: AsyncIterable[Parts]) -> AsyncGenerator[Parts, None]:
        """The objects of both readings, in their order."""
        first, home = self._next(), None
        async for later in second:
            order, is_new = order_of(later[0]), True
            while first and order_of(first[0]) <= order:
                is_new = order_of(first[0]) != order
                yield first if is_new else _updated(first, later)
                home, first = _home(first), self._next()
            if is_new and later[0][ROW_KIND_AT] == ExportRowKind.RUN:
                if not _is_called_again(later):
                    yield _as_started(later)
            elif is_new and (_home(later) is None or _home(later) not in (home, _home(first))):
                # The keys of one home belong together, such as a cursor and what it has written.
                yield later
        while first:
            yield first
            first = self._next()

    def _next(self) -> Parts:
        """Empty at the end."""
        with _advising():
            packed = self._file.read(int.from_bytes(self._file.read(_LENGTH_BYTES)))
        return list(unpack_rows(packed)) if packed else []


@contextmanager
def _advising() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise FloError(
            f"the export cannot keep the runs in a temporary file: {error.strerror}. Free disk "
            "space, or set TMPDIR to another directory"
        ) from error


def _home(parts: Parts) -> tuple[object, bytes | None] | None:
    """Namespace and home of a system key; None for anything else, and for those of workflows."""
    if not parts or parts[0][0] != ExportRowKind.SYSTEM or _is_of_workflow(parts[0]):
        return None
    return parts[0][1], home_of(cast(bytes, parts[0][2]))


def _is_of_workflow(row: Row) -> bool:
    """Whether a function or system key defines a workflow. That is taken from the second reading,
    since new runs need the revision with which they have started."""
    return row[ROW_KIND_AT] != ExportRowKind.RUN and cast(bytes, row[ROW_NAME_AT]).startswith(
        WORKFLOW
    )


def _updated(first: Parts, later: Parts) -> Parts:
    """An object of the first reading, with what the second adds to it."""
    row = first[0]
    if _is_of_workflow(row):
        return later
    if row[ROW_KIND_AT] == ExportRowKind.FUNCTION:
        at = FUNCTION_SPREAD_AT  # New runs may need it to be spread.
        return [(*row[:at], row[at] or later[0][at], *row[at + 1 :])]
    if row[ROW_KIND_AT] == ExportRowKind.SYSTEM or first == later:
        return first
    old, new = AssembledExportedRun(first), AssembledExportedRun(later)
    if old.head.ended_ms:
        return first
    is_same_round = old.head.created_ms == new.head.created_ms
    known = Counter(_messages(old) if is_same_round else old.messages)
    arrived: Parts = []
    for message in _messages(new):
        known[message] -= 1
        if known[message] < 0:
            arrived.append(
                (int(ExportRowKind.RUN_MESSAGE), *row[ROW_NAMESPACE_AT:PART_FIELDS_AT], *message)
            )
    # An import gives them to open waits. The last part has their idempotency keys.
    room = max(0, KEPT_MESSAGES_MAX - len(old.messages))
    return [*first[:-1], *arrived[:room], (later if is_same_round else first)[-1]]


def _messages(run: AssembledExportedRun) -> list[Row]:
    """Name and data of those that it has received, and then of the unread ones."""
    steps = [it for it in run.steps if (it.kind, it.status) == (StepKind.RECEIVE, StepStatus.DONE)]
    steps.sort(key=lambda step: step.order)
    return [*[(step.name, step.output) for step in steps], *run.messages]


def _is_called_again(parts: Parts) -> bool:
    """Whether a new run is the child of a call. After an import its caller makes that call again,
    and without a key the child then has another id, so both would run."""
    run = AssembledExportedRun(parts)
    return bool(run.head.only_called) and not (run.origin and run.origin[0])


def _as_started(parts: Parts) -> Parts:
    """A run of the second reading alone, without its progress."""
    head = AssembledExportedRun(parts).head
    if not (head.steps or head.memo or (head.attempt and head.ended_ms)):
        return parts
    head = head._replace(state=int(RunState.READY), version=head.asked_version, suspect=0)
    head = head._replace(attempt=0, failures=0, worker=b"", taken_ms=0, ended_ms=0, until_ms=0)
    head = head._replace(wakes_after=0, memo=b"", output=b"", outcome=b"", error=b"")
    return _updated([(*parts[0][:5], *head._replace(steps=0, order=0)), parts[-1]], parts)
