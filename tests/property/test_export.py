"""An export of any state is complete and in order, and does not depend on the page size."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from itertools import pairwise
from typing import TYPE_CHECKING, cast
from unittest.mock import patch

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.primitives.kv.layouts import DELETE, EXPIRE, INCR, JSON_DELETE, JSON_SET, PUT
from cluster.primitives.objects import object_key
from cluster.primitives.queue import layouts as queue
from cluster.primitives.queue.deletion import take_last
from cluster.primitives.queue.reads import stats
from cluster.primitives.queue.rows import QUEUE_KIND
from cluster.primitives.stream.reads import stream_info
from cluster.primitives.table import is_command
from cluster.primitives.transaction.layouts import TXN_COMMIT
from cluster.primitives.transfer import export
from flo._export.documents import place_of, to_document, to_row
from flo._export.fields import Malformed
from flo.cli.transfer.export_lines import parse_line, to_line
from flo.wire.admin.export import pack_place, pack_rows, unpack_place, unpack_rows
from flo.wire.messages.export import IMPORT_FINISH, SECTIONS, WRITTEN, ExportRowKind
from tests.property.logs import Steps, logs
from tests.unit.state.export_kit import (
    EVERY_LONG_ROW,
    EVERY_ROW,
    bring_back,
    numbered,
    outcomes,
    rows_of,
    without_versions,
)
from tests.unit.state.helpers import NAMESPACE, START_MS, Bench
from tests.unit.state.stream_kit import group_delete

if TYPE_CHECKING:
    from flo.wire.messages.export import Row

OF_KEYS = (PUT, DELETE, INCR, EXPIRE, JSON_SET, JSON_DELETE, TXN_COMMIT)


def kind_of(row: Row) -> int:
    return cast("int", row[0])


def state_of(steps: Steps) -> Bench:
    """What random commands leave."""
    bench, at_ms = Bench(), 0
    for batch, step_ms in steps:
        at_ms += step_ms
        if isinstance(batch, int):
            bench.rise(batch)
        else:
            bench.run(*(batch or ()), at_ms=at_ms)
    return bench


def empty_beside(other: Bench) -> Bench:
    """A new state at the same level."""
    bench = Bench()
    bench.rise(other.replica.level)
    return bench


@given(logs, st.integers(1, 400), st.integers(1, 7))
def test_pages_of_any_size_have_the_same_rows(steps: Steps, max_bytes: int, looked: int) -> None:
    bench = state_of(steps)
    rows = rows_of(bench)
    with patch.object(export, "LOOKED_MAX", looked):
        assert rows_of(bench, max_bytes=max_bytes) == rows
    places = [place_of(row) for row in rows]
    assert len(set(places)) == len(places)
    names = [(SECTIONS[kind_of(row)], *row[1:3]) for row in rows]
    assert all(one <= other for one, other in pairwise(names))


@given(logs, st.integers(0, 1000))
def test_export_continues_after_any_row(steps: Steps, at: int) -> None:
    bench = state_of(steps)
    rows = rows_of(bench)
    if rows:
        at %= len(rows)
        assert rows_of(bench, after=place_of(rows[at])) == rows[at + 1 :]


@given(logs)
def test_rows_survive_a_round_trip_through_a_file(steps: Steps) -> None:
    rows = rows_of(state_of(steps))
    assert unpack_rows(pack_rows(rows)) == tuple(rows)
    for row in rows:
        assert to_row(parse_line(to_line(to_document(row)))) == row
        assert unpack_place(pack_place(place_of(row))) == place_of(row)


@given(logs)
def test_export_has_every_message_and_record_that_is_counted(steps: Steps) -> None:
    bench = state_of(steps)
    rows = rows_of(bench)
    found = Counter((row[0], row[2]) for row in rows)
    with bench.replica.view() as (txn, _):
        for name in {row[2] for row in rows}:
            assert isinstance(name, bytes)
            assert found[ExportRowKind.MESSAGE, name] == sum(stats(txn, NAMESPACE, name)[1:5])
            assert found[ExportRowKind.RECORD, name] == stream_info(txn, NAMESPACE, name)[5]


@given(logs, st.integers(1, 9))
def test_imported_state_is_the_same_except_for_versions(steps: Steps, cut: int) -> None:
    before = state_of(steps)
    rows = numbered(rows_of(before))
    after = empty_beside(before)
    at_ms = before.replica.stamp_ms - START_MS
    for first in range(0, len(rows), cut):
        part = rows[first : first + cut]
        # An import that was interrupted begins anew.
        after.one(bring_back(rows[:first]), at_ms=at_ms)
        assert set(outcomes(after.one(bring_back(part), at_ms=at_ms))) == {WRITTEN}
    assert without_versions(rows_of(after)) == without_versions(rows_of(before))
    after.one(bring_back((), flags=IMPORT_FINISH), at_ms=at_ms)


ENQUEUE_ONE = (queue.ENQUEUE, 0, 0, 0, NAMESPACE, b"q", b"", 0, 0, None)
DELETE_QUEUE = (queue.DELETE, 0, 0, 0, NAMESPACE, b"q", 1)


@given(logs, logs)
@example([([ENQUEUE_ONE, DELETE_QUEUE], 0)], [([ENQUEUE_ONE], 0)])
def test_imported_state_continues_like_the_original(steps: Steps, later: Steps) -> None:
    before = state_of(steps)
    after = empty_beside(before)
    at_ms = before.replica.stamp_ms - START_MS
    forget_kept(before, at_ms)
    forget_deleted_queues(before, steps)
    after.one(bring_back(numbered(rows_of(before))), at_ms=at_ms)
    after.one(bring_back((), flags=IMPORT_FINISH), at_ms=at_ms)
    # Sessions and versions mean something else there; and it knows nothing of streams that were
    # deleted a moment ago, whose ids are not given again.
    at_ms += 1
    for batch, step_ms in later:
        at_ms += step_ms
        if isinstance(batch, int):
            before.rise(batch)
            after.rise(batch)
            continue
        plain = [each for each in batch or () if each[0] not in OF_KEYS and not each[1]]
        for bench in (before, after):
            bench.run(*plain, at_ms=at_ms)
    found, expected = (without_versions(rows_of(bench)) for bench in (after, before))
    assert [row for row in found if kind_of(row) > ExportRowKind.KEY] == [
        row for row in expected if kind_of(row) > ExportRowKind.KEY
    ]


def forget_deleted_queues(bench: Bench, steps: Steps) -> None:
    """The last sequence number of a deleted queue is not exported."""
    for batch, _ in steps:
        for command in () if isinstance(batch, int) else batch or ():
            if command[0] == queue.DELETE:
                take_last(bench.replica._machine._context, object_key(QUEUE_KIND, *command[4:6]))


def forget_kept(bench: Bench, at_ms: int) -> None:
    """Settings of groups whose stream was deleted are not exported."""
    there = {row[2] for row in rows_of(bench) if kind_of(row) == ExportRowKind.STREAM}
    for name in {b"s", b"s.dlq", b"long" * 200} - there:
        bench.run(*(group_delete(group, stream=name) for group in (b"g", b"h")), at_ms=at_ms)


LINE = to_line({"type": "message", "namespace": "n", "queue": "q", "seq": 1, "state": "ready"})
EDGES = [2**32 - 1, 2**32, 2**62, 2**62 + 1, 2**64 - 1, 2**64]
values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.sampled_from(EDGES)
    | st.floats()
    | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner),
    max_leaves=5,
)


@given(st.binary(max_size=50) | st.integers(0, len(LINE)).map(lambda size: LINE[:size]))
def test_any_bytes_are_a_line_or_malformed(line: bytes) -> None:
    with suppress(Malformed):
        to_row(parse_line(line))


@given(st.sampled_from([*EVERY_ROW, *EVERY_LONG_ROW]), st.data())
@pytest.mark.extended
def test_any_value_in_a_field_is_taken_or_malformed(row: Row, data: st.DataObject) -> None:
    """Accepted values can also be written to a log."""
    document = to_document(row)
    field = data.draw(st.sampled_from(sorted(document)))
    document[field] = data.draw(values)
    with suppress(Malformed):
        changed = to_row(document)
        assert is_command(bring_back([(0, changed)]))
