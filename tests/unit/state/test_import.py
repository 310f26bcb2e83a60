"""Imports into existing data, and with contradictory rows."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.primitives.kv.keyspace import Record
from cluster.primitives.transfer import marks as import_marks
from cluster.primitives.transfer.commands import VERSIONS_APART
from flo.wire.messages.export import (
    ENTRY_DUE,
    ENTRY_LEASED,
    ENTRY_PARKED,
    EXISTS,
    EXPIRED,
    IMPORT_FINISH,
    IMPORT_REPLACE,
    LEFT,
    MESSAGE_DEAD,
    MESSAGE_READY,
    REFUSED,
    THERE,
    WRITTEN,
    ExportRowKind,
)
from flo.wire.messages.group import GroupMode
from tests.unit.state import helpers as kv
from tests.unit.state import queue_bench as queue
from tests.unit.state import stream_kit as stream
from tests.unit.state.export_kit import bring_back, numbered, outcomes, rows_of
from tests.unit.state.helpers import NAMESPACE as NS
from tests.unit.state.helpers import START_MS, Bench

if TYPE_CHECKING:
    import pytest

    from flo.wire.messages.export import Row

FIRST = (START_MS - 9, 0)
SECOND = (START_MS - 9, 1)


def key(value: bytes, version: int = 7, expires_at_ms: int = 0) -> Row:
    return (ExportRowKind.KEY, NS, b"k", version, START_MS - 9, expires_at_ms, value)


def message(sequence: int, state: int = MESSAGE_READY, death: int = 0) -> Row:
    tail = (0, 0, START_MS - 9, b"m%d" % sequence)
    return (ExportRowKind.MESSAGE, NS, b"jobs", sequence, state, 0, death, *tail)


JOBS: Row = (ExportRowKind.QUEUE, NS, b"jobs", 0, 30_000, 5, 3)
EVENTS: Row = (ExportRowKind.STREAM, NS, b"s", 1, 0, 0, 0, SECOND)
RECORDS: list[Row] = [
    (ExportRowKind.RECORD, NS, b"s", FIRST, 0, 5, (), b"one"),
    (ExportRowKind.RECORD, NS, b"s", SECOND, 0, 5, (), b"two"),
]


def group(mode: int = 0) -> Row:
    return (ExportRowKind.GROUP, NS, b"s", b"g", mode, 1000, 5, 9, 64, SECOND, 0, b"")


def pending(of: tuple[int, int], state: int, consumer: bytes = b"c") -> Row:
    return (ExportRowKind.PENDING, NS, b"s", b"g", of, state, None, 1, START_MS, consumer)


def brought(bench: Bench, *rows: Row, flags: int = 0, at_ms: int = 0) -> list[int]:
    return outcomes(bench.one(bring_back(numbered([*rows]), flags=flags), at_ms=at_ms))


# --- keys ---


def test_imported_versions_are_higher_than_any_before() -> None:
    bench = Bench()
    assert brought(bench, key(b"v")) == [WRITTEN]
    assert bench.get(b"k") == Record(VERSIONS_APART + 7, 0, b"v")
    later = bench.one(kv.put(b"other", b""))
    assert later == (0, VERSIONS_APART + 8)


def test_existing_key_stays_unless_replace_is_set() -> None:
    bench = Bench()
    bench.one(kv.put(b"k", b"mine"))
    assert brought(bench, key(b"theirs")) == [EXISTS]
    assert bench.stored(b"k").value == b"mine"  # type: ignore[union-attr]  # it is there
    assert brought(bench, key(b"theirs"), flags=IMPORT_REPLACE) == [WRITTEN]
    assert [each.value for each in bench.history(b"k")] == [b"theirs", b"mine"]
    assert brought(bench, key(b"theirs")) == [THERE]


def test_expired_key_is_not_imported() -> None:
    bench = Bench()
    assert brought(bench, key(b"v", expires_at_ms=START_MS + 5), at_ms=5) == [EXPIRED]
    assert brought(bench, key(b"v", expires_at_ms=START_MS + 6), at_ms=5) == [WRITTEN]
    bench.one(kv.put(b"other", b""), at_ms=6)
    assert bench.get(b"k") is None


def test_earlier_versions_are_invisible_before_their_key() -> None:
    bench = Bench()
    earlier: Row = (ExportRowKind.VERSION, NS, b"k", 3, START_MS - 20, b"old")
    assert brought(bench, earlier) == [WRITTEN]
    assert bench.history(b"k") == []
    # It is somebody's own key then.
    bench.one(kv.put(b"k", b"mine"))
    assert [each.value for each in bench.history(b"k")] == [b"mine"]
    assert brought(bench, earlier, key(b"v")) == [LEFT, EXISTS]


def test_key_can_be_imported_without_its_earlier_versions() -> None:
    bench = Bench()
    assert outcomes(bench.one(bring_back([(2, key(b"v"))]))) == [WRITTEN]
    assert [each.value for each in bench.history(b"k")] == [b"v"]


# --- queues ---


def test_repeated_import_does_not_restore_consumed_messages() -> None:
    bench = queue.QueueBench()
    assert brought(bench, JOBS, message(1), message(2)) == [WRITTEN] * 3
    assert bench.take(2) == [1, 2]
    bench.one(queue.ack(1, 2))
    assert brought(bench, JOBS, message(1), message(2), message(3)) == [*[THERE] * 3, WRITTEN]
    assert bench.peeked() == [3]
    assert bench.one(queue.enqueue(b"new")) == (0, 4)


def test_existing_queue_stays_unless_replace_is_set() -> None:
    bench = queue.QueueBench()
    for _ in range(5):
        bench.one(queue.enqueue(b"mine", dedup=b"once"))
        bench.one(queue.enqueue(b"mine"))
    bench.one(queue.dequeue(2))
    bench.one(queue.nack(1, to_dead_letter=True))
    assert brought(bench, JOBS, message(1)) == [EXISTS, LEFT]
    assert brought(bench, message(1)) == [LEFT]
    assert brought(bench, JOBS, message(1), flags=IMPORT_REPLACE) == [WRITTEN] * 2
    assert [row[-1] for row in rows_of(bench)[1:]] == [b"m1"]
    # What is left of the old one goes, with its timers.
    for at_ms in (1, 40_000, 400_000):
        bench.one(kv.put(b"k", b""), at_ms=at_ms)
    assert bench.peeked() == [1]
    assert bench.rows() == 2


def test_contradictory_messages_are_refused() -> None:
    bench = queue.QueueBench()
    dead = message(2, MESSAGE_DEAD, death=1)
    again = message(3, MESSAGE_DEAD, death=1)
    assert brought(bench, message(1)) == [REFUSED]
    assert brought(bench, JOBS, message(1), message(1), dead, again) == [
        *(WRITTEN, WRITTEN, REFUSED, WRITTEN, REFUSED)
    ]
    assert bench.counts() == queue.Counts(ready=1, dead=1)


def test_finished_import_can_start_over(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(import_marks, "FORGOTTEN_MAX", 1)
    bench = queue.QueueBench()
    brought(bench, JOBS, message(1), EVENTS)
    assert bench.one(bring_back((), flags=IMPORT_FINISH, source=2)) == (0, b"", 0)
    assert brought(bench, JOBS) == [THERE]
    assert bench.one(bring_back((), flags=IMPORT_FINISH)) == (0, b"", 1)
    assert bench.one(bring_back((), flags=IMPORT_FINISH)) == (0, b"", 1)
    assert bench.one(bring_back((), flags=IMPORT_FINISH)) == (0, b"", 0)
    assert brought(bench, JOBS) == [EXISTS]


# --- streams ---


def test_a_stream_goes_on_after_its_last_id() -> None:
    bench = stream.StreamBench()
    last = (START_MS + 50, 3)
    assert brought(bench, (*EVENTS[:-1], last)) == [WRITTEN]
    assert bench.append(b"new") == [(START_MS + 50, 4)]


def test_records_older_than_the_last_are_refused() -> None:
    bench = stream.StreamBench()
    assert brought(bench, EVENTS, RECORDS[0]) == [WRITTEN] * 2
    bench.append(b"new")
    assert brought(bench, EVENTS, *RECORDS) == [THERE, THERE, REFUSED]
    elsewhere = (*RECORDS[0][:4], 1, *RECORDS[0][5:])
    other = Bench()
    assert brought(other, EVENTS, elsewhere) == [WRITTEN, REFUSED]


def test_existing_stream_stays_unless_replace_is_set() -> None:
    bench = stream.StreamBench()
    bench.append(b"mine")
    bench.one(stream.read(b"c"))
    rows = (EVENTS, *RECORDS, group())
    assert brought(bench, *rows) == [EXISTS, *[LEFT] * 3]
    assert brought(bench, *rows, flags=IMPORT_REPLACE) == [WRITTEN] * 4
    assert rows_of(bench) == [*rows]


def test_group_created_during_the_import_stays() -> None:
    bench = stream.StreamBench()
    brought(bench, EVENTS, *RECORDS)
    bench.one(stream.read(b"mine", 1))
    before = rows_of(bench)
    rows = (EVENTS, *RECORDS, group(), pending(FIRST, ENTRY_LEASED))
    assert brought(bench, *rows) == [*[THERE] * 3, EXISTS, LEFT]
    assert rows_of(bench) == before


def test_contradictory_pending_records_are_refused() -> None:
    bench = stream.StreamBench()
    rows = (
        *(EVENTS, *RECORDS, group(GroupMode.KEY_SHARED)),
        *(pending(FIRST, ENTRY_LEASED), pending(FIRST, ENTRY_LEASED)),
        *(pending((5, 5), ENTRY_DUE), pending(SECOND, ENTRY_DUE, b"")),
        # Its key is with the other consumer.
        pending(SECOND, ENTRY_LEASED, b"other"),
    )
    assert brought(bench, *rows) == [*[WRITTEN] * 5, *[REFUSED] * 3, WRITTEN]
    states = [row[5] for row in rows_of(bench) if row[0] == ExportRowKind.PENDING]
    assert states == [ENTRY_LEASED, ENTRY_DUE]
    assert bench.take(b"other") == []
    assert len(bench.take(b"c")) == 1


def test_parked_record_is_refused_unless_the_group_is_key_shared() -> None:
    rows = (EVENTS, *RECORDS, group(), pending(FIRST, ENTRY_PARKED, b""))
    assert brought(Bench(), *rows)[-1] == REFUSED
