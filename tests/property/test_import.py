"""No rows of an edited file can corrupt the state."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from hypothesis import given
from hypothesis import strategies as st

from cluster.primitives.table import is_command
from flo.wire.messages.export import IMPORT_DELIVERIES_MAX, IMPORT_NUMBER_MAX, ExportRowKind, Row
from tests.unit.state import stream_kit
from tests.unit.state.export_kit import bring_back, numbered, outcomes, rows_of
from tests.unit.state.helpers import START_MS, Bench
from tests.unit.state.queue_bench import dequeue, enqueue, nack
from tests.unit.state.queue_bench import purge as purge_queue
from tests.unit.state.queue_strategies import settling_batches
from tests.unit.state.stream_strategies import stream_batches

if TYPE_CHECKING:
    from cluster.primitives.stream.rows import Id

NS, Q, S = st.just(b"default"), st.just(b"q"), st.just(b"s")
times = st.sampled_from([0, 1, START_MS - 5, START_MS, START_MS + 5, IMPORT_NUMBER_MAX])
numbers = st.sampled_from([1, 2, 3, 4, IMPORT_NUMBER_MAX])
deliveries = st.sampled_from([0, 1, 2, IMPORT_DELIVERIES_MAX])
payloads = st.sampled_from([b"", b"abc"])
ids = st.sampled_from([(0, 0), (5, 1), (5, 2), (START_MS, 0), (IMPORT_NUMBER_MAX, 2**64 - 1)])
groups = st.sampled_from([b"g", b"g", b"h"])
consumers = st.sampled_from([b"one", b"two"])
bounds = st.sampled_from([0, 0, 1, 2**62])


def row(kind: ExportRowKind, *fields: st.SearchStrategy[object]) -> st.SearchStrategy[Row]:
    return st.tuples(st.just(int(kind)), NS, *fields)


messages = row(
    *(ExportRowKind.MESSAGE, Q, numbers, st.integers(0, 3), times, numbers, deliveries),
    *(st.sampled_from([0, 9]), times, payloads),
)
digests = st.sampled_from([bytes(16), bytes(16), b"short", b""])
dedups = row(ExportRowKind.DEDUP, Q, digests, numbers, times)
queues = row(
    ExportRowKind.QUEUE, Q, st.integers(0, 1), st.just(20), st.sampled_from([1, 5]), numbers
)


def longer(
    rows: st.SearchStrategy[Row], *more: st.SearchStrategy[object]
) -> st.SearchStrategy[Row]:
    """Also rows with the fields that only level 5 knows."""
    return st.tuples(rows, st.just(()) | st.tuples(*more)).map(lambda parts: parts[0] + parts[1])


pauses = st.sampled_from([0, 5, 2**32 - 1])
flags = st.integers(0, 1)
messages = longer(messages, deliveries, digests)
dedups = longer(dedups, st.just(1))
queues = longer(queues, pauses, pauses)
streams = row(ExportRowKind.STREAM, S, st.sampled_from([0, 1, 3]), bounds, bounds, bounds, ids)
records = row(
    ExportRowKind.RECORD, S, ids, st.integers(0, 2), st.integers(0, 3), st.just(()), payloads
)
made_groups = row(
    *(
        ExportRowKind.GROUP,
        S,
        groups,
        st.integers(0, 2),
        st.sampled_from([0, 5]),
        st.sampled_from([0, 2]),
    ),
    *(st.sampled_from([0, 9]), st.just(2), ids, times, st.sampled_from([b"", b"one"])),
)
members = row(ExportRowKind.CONSUMER, S, groups, consumers, times)
pending = row(
    *(
        ExportRowKind.PENDING,
        S,
        groups,
        ids,
        st.integers(0, 3),
        st.none() | times,
        deliveries,
        times,
    ),
    st.sampled_from([b"", b"one", b"two"]),
)
made_groups = longer(made_groups, pauses, pauses)
pending = longer(pending, deliveries, flags, flags)
queue_rows = st.tuples(queues, st.lists(messages | messages | dedups, max_size=12)).map(
    lambda parts: [parts[0], *parts[1]]
)
stream_rows = st.tuples(
    streams,
    st.lists(records, max_size=6).map(
        lambda rows: sorted(rows, key=lambda row: cast("Id", row[3]))
    ),
    st.lists(made_groups | members | pending | pending, max_size=12),
).map(lambda parts: [parts[0], *parts[1], *parts[2]])
steps = st.lists(st.tuples(settling_batches | stream_batches, st.sampled_from([0, 5, 30_000])))


@given(queue_rows, stream_rows, st.integers(0, 3), steps)
def test_no_imported_row_corrupts_the_state(
    queue: list[Row], stream: list[Row], flags: int, later: object
) -> None:
    bench = Bench()
    bench.rise()
    command = bring_back(numbered([*queue, *stream]), flags=flags)
    assert is_command(command)
    assert len(outcomes(bench.one(command))) == len(queue) + len(stream)
    rows_of(bench)
    at_ms = 0
    assert isinstance(later, list)
    for batch, step_ms in later:
        at_ms += step_ms
        bench.run(*batch, at_ms=at_ms)
    # Everything is looked at, taken, given back and thrown away.
    for each in (
        *(dequeue(100, queue=b"q"), nack(1, 2, queue=b"q"), enqueue(queue=b"q")),
        *(stream_kit.append(b""), stream_kit.read(b"one"), stream_kit.read(b"two", group=b"h")),
        *(stream_kit.claim(b"two", 1), stream_kit.leave(b"one"), stream_kit.trim((5, 1))),
        *(purge_queue(queue=b"q"), bring_back(numbered([*queue, *stream]), flags=1)),
        *(stream_kit.delete(force=True), enqueue(queue=b"q")),
    ):
        at_ms += 40_000
        bench.one(each, at_ms=at_ms)
        rows_of(bench)
