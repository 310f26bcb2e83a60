"""The output of a run: a stream in its partition, which no stream command can name."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.levels import RUN_OUTPUT
from cluster.primitives.objects import object_key, read_object
from cluster.primitives.runs import refusals
from cluster.primitives.runs.reads import PAGE_BYTES
from cluster.primitives.runs.record import HELD, Run, find_run
from cluster.primitives.stream.commands import add_records, drop_stream, open_stream
from cluster.primitives.stream.rows import FIRST_ID, decode_stream, next_id, scan_records
from cluster.state.commands import ARGUMENTS_AT, EMPTY
from flo.wire.messages.run_output import OUTPUT_BYTES_MAX
from flo.wire.run_terms import ITEMS_MAX
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.runs.layouts import Fields
    from cluster.primitives.view import ReadView, Result

OUTPUT: Final = b"o"
"""The kind of the stream's record. With the id of a run, the topic of its readers."""


def append(context: Context, command: Fields) -> Result:
    namespace, run_id, task, first, chunks = command[ARGUMENTS_AT:]
    run = find_run(context.txn, namespace, run_id)
    if run is None:
        return refusals.no_run(run_id)
    if run.state != HELD or run.task != task:
        return refusals.stale(run)
    full = object_key(OUTPUT, namespace, run.number)
    stream = context.streams.get(context.txn, full)
    start = (task, first) if stream is None else max((task, first), next_id(stream.last))
    items = [(b"", each) for each in chunks[start[1] - first :]]
    if items:
        stream = stream or open_stream(context, full)
        stream.max_bytes = OUTPUT_BYTES_MAX
        add_records(context, full, stream, items, partition=0, key_hash=0, first=start)
        context.touch(OUTPUT + run.id, 1)
    return 0, run.state


def read(view: ReadView, args: Sequence[Any]) -> Result:
    if view.level < RUN_OUTPUT:
        return int(Reason.UNKNOWN_OP), b"run output needs cluster level 21: finish the upgrade"
    namespace, run_id, task, number = args
    run = find_run(view.txn, namespace, run_id)
    if run is None:
        return refusals.no_run(run_id)
    stream = read_object(view.txn, object_key(OUTPUT, namespace, run.number), decode_stream)
    chunks: list[tuple[int, int, bytes]] = []
    room, is_trimmed = PAGE_BYTES, False
    if stream is not None:
        # A later id is from before an import or a restore.
        start = next_id((task, number)) if (task, number) <= stream.last else FIRST_ID
        is_trimmed = start < stream.first
        for row in scan_records(view.txn, stream, start):
            if room <= 0 or len(chunks) == ITEMS_MAX:
                return 0, chunks, is_trimmed, 0
            chunks.append((row.id[0], row.id[1], row.payload))
            room -= len(row.payload)
    end = run.state if run.has_ended else 0
    return (0, chunks, is_trimmed, end) if chunks or end else (EMPTY,)


def remove(context: Context, run: Run) -> None:
    full = object_key(OUTPUT, run.namespace, run.number)
    if (stream := context.streams.get(context.txn, full)) is not None:
        drop_stream(context, full, stream, keeps_settings=False)
