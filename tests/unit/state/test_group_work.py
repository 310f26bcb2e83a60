"""What the commands of a group keep in memory: it saves work, and never changes an outcome."""

from collections import Counter

import pytest

from cluster.primitives.group import cache, unwritten
from cluster.primitives.group.rows import ACK_TIMEOUT_MS_DEFAULT
from cluster.primitives.group.take import DELIVERY
from cluster.primitives.stream.read_ahead import HEADS_MAX
from cluster.state.overlay import Overlay
from cluster.state.store import Table
from flo.wire.messages.outcomes import DeliveryOutcome
from tests.support.builds import interpreted_only
from tests.unit.state import stream_kit as kit
from tests.unit.state.helpers import START_MS, Bench
from tests.unit.state.redis_bench import RedisBench, multi, native, redis
from tests.unit.state.stream_audit import audit_streams

TOO_MUCH = ("ZADD z 1 m", "ZRANDMEMBER z -20000000")
"""These undo their transaction."""


def filled(count: int) -> Bench:
    bench = Bench()
    bench.rise()
    bench.run(kit.append(*[b"x"] * count), kit.join(b"one"))
    bench.replica.flush()
    return bench


def taken(bench: Bench, limit: int = 1, consumer: bytes = b"one") -> list[int]:
    """The sequence numbers of the records that a read delivers."""
    result = bench.one(kit.read(consumer, limit))
    return [each[1] for each in DELIVERY.iter_unpack(result[3])] if result[0] == 0 else []


def count_calls(monkeypatch, owner, name: str) -> Counter[Table]:
    calls, method = Counter[Table](), getattr(owner, name)

    def counted(self, table, *arguments):
        calls[table] += 1
        return method(self, table, *arguments)

    monkeypatch.setattr(owner, name, counted)
    return calls


@interpreted_only("it replaces parts of the server")
def test_single_reads_share_their_scans(monkeypatch):
    bench = filled(3 * HEADS_MAX)
    scans = count_calls(monkeypatch, Overlay, "scan")
    assert [taken(bench) for _ in range(3 * HEADS_MAX)] == [[n] for n in range(3 * HEADS_MAX)]
    assert taken(bench) == taken(bench) == []
    assert scans[Table.STREAM_RECORDS] == 9  # 1, 2, 4 ... 64 heads, 64 again, and the rest


@interpreted_only("it replaces parts of the server")
def test_a_short_lease_leaves_the_store_nothing_to_delete(monkeypatch):
    bench = filled(5)
    with bench.store.write() as txn:
        deletes = count_calls(monkeypatch, type(txn), "delete")
    ids = [(START_MS, sequence) for sequence in taken(bench, 5)]
    bench.run(kit.touch(*ids, extend_ms=7), kit.ack(*ids))
    bench.replica.flush()
    assert not deletes


@interpreted_only("it replaces parts of the server")
def test_a_record_that_is_done_at_once_never_gets_a_row(monkeypatch):
    bench = filled(2)
    inserts = count_calls(monkeypatch, Overlay, "insert")
    assert taken(bench, 2) == [0, 1]
    bench.run(
        kit.ack((START_MS, 0)), kit.settle(kit.report((START_MS, 1), 1, DeliveryOutcome.DONE))
    )
    bench.replica.flush()
    assert not inserts


@interpreted_only("it replaces parts of the server")
def test_entries_without_rows_are_bounded(monkeypatch):
    monkeypatch.setattr(unwritten, "FRESH_MAX", 3)
    bench = filled(5)
    inserts = count_calls(monkeypatch, Overlay, "insert")
    taken(bench, 3)
    assert not inserts
    taken(bench, 1)
    assert inserts == {Table.GROUP_PENDING: 4, Table.TIMERS: 4}


def test_a_lease_without_a_row_ends_in_time():
    bench = filled(1)
    assert taken(bench) == [0]
    assert bench.replica.timers_due_ms == START_MS + ACK_TIMEOUT_MS_DEFAULT
    bench.run(at_ms=ACK_TIMEOUT_MS_DEFAULT)
    assert taken(bench) == [0]


@interpreted_only("it replaces parts of the server")
def test_a_consumer_is_decoded_once(monkeypatch):
    bench = filled(5)
    taken(bench)
    monkeypatch.setattr(cache, "Member", None)
    for sequence in range(1, 5):
        assert taken(bench) == [sequence]
        bench.run(kit.ack((START_MS, sequence)))


@interpreted_only("it replaces parts of the server")
def test_open_groups_and_their_members_are_bounded(monkeypatch):
    monkeypatch.setattr(cache, "OPENED_MAX", 3)
    monkeypatch.setattr(cache, "MEMBERS_MAX", 2)
    bench = filled(1)
    for number in range(8):
        bench.run(*[kit.join(b"%d" % n, group=b"%d" % number) for n in range(6)])
        groups = bench.replica._machine.context.opened_groups
        assert len(groups) <= 3
        assert all(len(each._members) <= 2 for each in groups.values())


@pytest.mark.parametrize("deletion", [kit.group_delete(), kit.delete(force=True)])
def test_a_deleted_group_does_not_stay_open(deletion):
    bench = filled(1)
    taken(bench)
    groups = bench.replica._machine.context.opened_groups
    assert len(groups) == 1
    bench.run(deletion)
    assert not groups


def test_records_that_were_read_ahead_may_be_trimmed():
    bench = filled(20)
    assert [taken(bench) for _ in range(4)] == [[0], [1], [2], [3]]
    bench.run(kit.trim((START_MS, 4)))
    assert taken(bench) == [5]
    bench.run(kit.trim(bounds=kit.Bounds(max_len=0)), kit.append(b"new"))
    assert taken(bench, 9) == [20]


def test_a_read_finds_what_was_appended_after_it_had_reached_the_end():
    bench = filled(1)
    assert [taken(bench, 9), taken(bench, 9)] == [[0], []]
    bench.run(kit.append(b"new"))
    assert taken(bench, 9) == [1]


@pytest.mark.parametrize(
    ("between", "following"),
    [
        (redis("XGROUP SETID s g 1-0"), 2),
        (redis("XGROUP SETID s g 5-0"), 6),
        (redis("XGROUP DESTROY s g", "XGROUP CREATE s g 2-0"), 3),
        (redis("DEL s", "XADD s 9-0 a b", "XGROUP CREATE s g 4-0"), 9),
        (redis("RENAME s t", "XREADGROUP GROUP g one COUNT 1 STREAMS t >", "RENAME t s"), 6),
        (multi("XREADGROUP GROUP g one STREAMS s >", "XGROUP DELCONSUMER s g one", *TOO_MUCH), 5),
    ],
)
def test_redis_commands_change_a_group_that_is_open(between, following):
    bench = RedisBench()
    bench.run(redis(*[f"XADD s {ms}-0 a b" for ms in range(1, 9)], "XGROUP CREATE s g 0"))
    read = native(kit.read(b"one", 1))
    bench.run(read, read, read, read, native(kit.ack((2, 0))), between)
    assert DELIVERY.unpack(bench.one(read)[3])[0] == following
    bench.audit()
    with bench.read() as txn:
        audit_streams(txn)


@interpreted_only("it replaces parts of the server")
def test_a_lease_that_is_renewed_at_once_needs_no_row(monkeypatch):
    bench = filled(2)
    inserts = count_calls(monkeypatch, Overlay, "insert")
    ids = [(START_MS, sequence) for sequence in taken(bench, 2)]
    bench.run(kit.settle(*[kit.report(of, 1, DeliveryOutcome.HELD, 70) for of in ids]))
    bench.run(kit.ack(ids[0]))
    assert not inserts
    bench.run(at_ms=70)
    assert taken(bench, 2) == [1]


@interpreted_only("it replaces parts of the server")
def test_the_records_of_a_read_share_one_entry():
    bench = filled(5)
    taken(bench, 5)
    (entries,) = bench.replica._machine.context.fresh_entries._by_group.values()
    assert len(entries) == 5
    assert len(set(map(id, entries.values()))) == 1
