"""The exported rows of each kind of object, in each state."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING

from cluster.levels import NEWEST
from cluster.primitives.stream.rows import key_hash_of
from cluster.primitives.transfer import export
from cluster.primitives.transfer.export import ExportScope
from flo.wire.messages.export import (
    ENTRY_DELAYED,
    ENTRY_DUE,
    ENTRY_LEASED,
    ENTRY_PARKED,
    MESSAGE_DEAD,
    MESSAGE_DELAYED,
    MESSAGE_LEASED,
    MESSAGE_READY,
    ExportRowKind,
)
from flo.wire.messages.group import GroupMode
from flo.wire.messages.outcomes import DeliveryOutcome
from tests.unit.state import helpers as kv
from tests.unit.state import queue_bench as queue
from tests.unit.state import stream_kit as stream
from tests.unit.state.export_kit import bring_back, numbered, rows_of
from tests.unit.state.helpers import NAMESPACE, START_MS, Bench

if TYPE_CHECKING:
    import pytest

NS = NAMESPACE


def test_a_key_comes_after_its_earlier_versions() -> None:
    bench = Bench()
    bench.one(kv.put(b"k", b"one"))
    bench.one(kv.put(b"k", b"two", ttl_ms=500), at_ms=5)
    assert rows_of(bench) == [
        (ExportRowKind.VERSION, NS, b"k", 1, START_MS, b"one"),
        (ExportRowKind.KEY, NS, b"k", 2, START_MS + 5, START_MS + 505, b"two"),
    ]


def test_a_key_has_64_earlier_versions() -> None:
    bench = Bench()
    for number in range(70):
        bench.one(kv.put(b"k", b"%d" % number))
    values = [row[-1] for row in rows_of(bench)]
    assert values == [b"%d" % number for number in range(5, 70)]
    assert [row[-1] for row in rows_of(bench, max_bytes=1)] == values


def test_expired_and_deleted_keys_are_not_exported() -> None:
    bench = Bench()
    bench.run(kv.put(b"a", b""), kv.put(b"b", b"", ttl_ms=10), kv.put(b"c", b""))
    bench.one(kv.delete(b"a"), at_ms=10)
    assert [row[2] for row in rows_of(bench)] == [b"c"]


def test_names_of_any_length_are_in_byte_order() -> None:
    bench = Bench()
    names = [b"a", b"a" * 479, b"a" * 480, b"a" * 481, b"a" * 2000, b"b"]
    for name in reversed(names):
        bench.run(kv.put(name, b""), queue.enqueue(queue=name), stream.append(b"", stream=name))
    rows = rows_of(bench)
    for kind in (ExportRowKind.KEY, ExportRowKind.QUEUE, ExportRowKind.STREAM):
        assert [row[2] for row in rows if row[0] == kind] == names


def test_messages_in_each_state() -> None:
    bench = Bench()
    bench.run(
        queue.configure(None, 20_000, 3),
        queue.enqueue(b"leased"),
        queue.enqueue(b"dead"),
        queue.enqueue(b"delayed", delay_ms=70),
        queue.enqueue(b"ready", priority=9, dedup=b"once"),
    )
    bench.run(queue.dequeue(2), at_ms=10)
    bench.run(queue.nack(2, to_dead_letter=True), at_ms=11)
    found = rows_of(bench)
    assert found[:-1] == [
        (ExportRowKind.QUEUE, NS, b"jobs", 0, 20_000, 3, 4),
        (
            *(ExportRowKind.MESSAGE, NS, b"jobs", 1, MESSAGE_LEASED, START_MS + 20_010, 0),
            *(1, 0, START_MS, b"leased"),
        ),
        (ExportRowKind.MESSAGE, NS, b"jobs", 2, MESSAGE_DEAD, 0, 1, 1, 0, START_MS, b"dead"),
        (
            *(ExportRowKind.MESSAGE, NS, b"jobs", 3, MESSAGE_DELAYED, START_MS + 70, 0),
            *(0, 0, START_MS, b"delayed"),
        ),
        (ExportRowKind.MESSAGE, NS, b"jobs", 4, MESSAGE_READY, 0, 0, 0, 9, START_MS, b"ready"),
    ]
    assert found[-1][0] == ExportRowKind.DEDUP
    assert found[-1][4:] == (4, START_MS + 300_000)


def test_messages_with_what_level_5_knows() -> None:
    bench = Bench()
    bench.rise()
    bench.run(
        queue.set_retries(5, 60),
        queue.enqueue(b"unseen"),
        queue.enqueue(b"late", delay_ms=400_000, dedup=b"k"),
        queue.enqueue(b"purged", dedup=b"n"),
        queue.dequeue(),
        queue.settle((1, 1, DeliveryOutcome.UNSEEN, None)),
    )
    found = rows_of(bench)
    digest = blake2b(b"k", digest_size=16).digest()
    assert found[0] == (ExportRowKind.QUEUE, NS, b"jobs", 0, 30_000, 5, 3, 5, 60)
    assert found[1][4:] == (MESSAGE_READY, 0, 0, 1, 0, START_MS, b"unseen", 1, b"")
    assert found[2][7:] == (0, 0, START_MS, b"late", 0, digest)
    assert (ExportRowKind.DEDUP, NS, b"jobs", digest, 2, START_MS + 300_000, 1) in found
    copy = Bench()
    copy.rise()
    copy.one(bring_back(numbered(found)))
    assert rows_of(copy) == found
    bench.one(queue.purge())
    assert [row[0] for row in rows_of(bench)] == [ExportRowKind.QUEUE], "no key is left"


def test_a_purged_queue_has_no_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(export, "LOOKED_MAX", 3)
    bench = Bench()
    for _ in range(40):
        bench.one(queue.batch(*[(b"", 0, 0, None)] * 100))
    bench.one(queue.purge())
    bench.one(queue.enqueue(b"new"))
    assert [row[0] for row in rows_of(bench)] == [ExportRowKind.QUEUE, ExportRowKind.MESSAGE]


def test_a_stream_with_its_records() -> None:
    bench = Bench()
    headers = ((b"n", b"1"), (b"n", b"2"))
    bench.one(stream.create(4, stream.Bounds(10, 60, 1000)))
    bench.one(stream.append(b"a", b"b", headers=headers, partition=3))
    bench.one(stream.append(b"c", partition=1, key=b"key"), at_ms=7)
    bench.one(stream.trim((START_MS, 0)), at_ms=7)
    assert rows_of(bench) == [
        (ExportRowKind.STREAM, NS, b"s", 4, 10, 60_000, 1000, (START_MS + 7, 0)),
        (ExportRowKind.RECORD, NS, b"s", (START_MS, 1), 3, 0, headers, b"b"),
        (ExportRowKind.RECORD, NS, b"s", (START_MS + 7, 0), 1, key_hash_of(b"key"), (), b"c"),
    ]


def test_a_group_with_its_pending_entries() -> None:
    bench = stream.StreamBench()
    bench.append(b"leased", b"delayed", b"due", b"new")
    settings = stream.Settings(1000, 5, 7, 9)
    bench.one(stream.group_create(settings=settings))
    bench.one(stream.read(b"worker", 3), at_ms=1)
    bench.one(stream.nack((START_MS, 1), delay_ms=50), at_ms=2)
    bench.one(stream.nack((START_MS, 2)), at_ms=2)
    names, first, delivered = (NS, b"s", b"g"), START_MS + 1, (START_MS + 1, b"worker")
    assert rows_of(bench)[5:] == [
        (ExportRowKind.GROUP, *names, GroupMode.SHARED, 1000, 5, 7, 9, (START_MS, 2), 0, b""),
        (ExportRowKind.CONSUMER, *names, b"worker", 0),
        (ExportRowKind.PENDING, *names, (START_MS, 0), ENTRY_LEASED, first + 1000, 1, *delivered),
        (ExportRowKind.PENDING, *names, (START_MS, 1), ENTRY_DELAYED, START_MS + 52, 1, *delivered),
        (ExportRowKind.PENDING, *names, (START_MS, 2), ENTRY_DUE, None, 1, *delivered),
    ]


def test_what_only_level_5_knows_of_a_group_comes_back() -> None:
    bench = stream.StreamBench(level=NEWEST)
    ids = bench.append(b"dead", b"paused", b"excused", b"plain")
    bench.one(stream.group_create(mode=GroupMode.EXCLUSIVE))
    bench.one(stream.set_retries(5, 6))
    dead, paused, excused, _ = bench.deliver(b"c")
    bench.settle(dead, DeliveryOutcome.DEAD)
    bench.settle(excused, DeliveryOutcome.UNSEEN)
    bench.settle(paused, DeliveryOutcome.FAILED, 50)
    rows = rows_of(bench)
    assert [row[10:] for row in rows if row[0] == ExportRowKind.PENDING] == [
        (0, 0, 1),
        (0, 1, 0),
        (1, 0, 0),
        (),
    ]
    again = stream.StreamBench(level=NEWEST)
    again.one(bring_back(numbered(rows)))
    assert rows_of(again) == rows
    for each in (bench, again):
        assert each.letters() == ids[:1]
        assert each.deliver(b"c", at_ms=49) == []
        assert [found[:2] for found in each.deliver(b"c", at_ms=50)] == [(ids[1], 2), (ids[2], 2)]
        assert each.pending()[1] == (ids[2], 1, b"c")


def test_parked_record_is_exported_as_pending() -> None:
    bench = stream.StreamBench()
    bench.one(stream.append(b"1", b"2", key=b"key"))
    bench.one(stream.append(b"3", key=b"other"))
    bench.one(stream.group_create(mode=GroupMode.KEY_SHARED, settings=stream.Settings(0)))
    bench.one(stream.read(b"one", 1))
    bench.one(stream.read(b"two"))
    states = [row[5:7] for row in rows_of(bench) if row[0] == ExportRowKind.PENDING]
    assert states == [(ENTRY_LEASED, None), (ENTRY_PARKED, None), (ENTRY_LEASED, None)]


def test_the_holder_of_an_exclusive_group() -> None:
    bench = stream.StreamBench()
    bench.append(b"1")
    bench.one(stream.group_create(mode=GroupMode.EXCLUSIVE))
    bench.one(stream.read(b"one"))
    bench.one(stream.join(b"two"))
    rows = rows_of(bench)
    assert [row[-2:] for row in rows if row[0] == ExportRowKind.GROUP] == [
        (START_MS + 30_000, b"one")
    ]
    assert [row[4] for row in rows if row[0] == ExportRowKind.CONSUMER] == [b"one", b"two"]


def test_one_namespace_or_a_prefix() -> None:
    bench = Bench()
    for name in (b"a1", b"a2", b"b"):
        bench.run(kv.put(name, b""), queue.enqueue(queue=name), stream.append(b"", stream=name))
        bench.one((0x100, 0, 0, 0, b"other", name, b"", 0, 0, None))
    both = rows_of(bench, ExportScope(None, b"a"))
    assert {row[1:3] for row in both} == {
        *((NS, b"a1"), (NS, b"a2")),
        *((b"other", b"a1"), (b"other", b"a2")),
    }
    assert rows_of(bench, ExportScope(NS, b"a")) == [row for row in both if row[1] == NS]
    assert rows_of(bench, ExportScope(b"othe", b"")) == []
