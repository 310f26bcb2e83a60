"""Dead letters that a group remembers, groups of a deleted stream, and consumers that are gone."""

from __future__ import annotations

from typing import cast

import pytest

from cluster.levels import KEPT_DEAD_LETTERS, NEWEST
from cluster.primitives.group import dead_letters
from cluster.primitives.group.members import GONE_MS
from cluster.state.store import Table
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.status import Reason
from tests.unit.state import stream_kit as kit
from tests.unit.state.stream_kit import Settings, StreamBench

DLQ = b"s.dlq"
EXCLUSIVE = 1


@pytest.fixture
def bench() -> StreamBench:
    return StreamBench(level=NEWEST)


def bury(bench: StreamBench, count: int) -> list[tuple[int, int]]:
    """Appends records and makes dead letters of them."""
    ids = bench.append(*[b"x"] * count)
    for delivery in bench.deliver(b"c", count):
        bench.settle(delivery, DeliveryOutcome.DEAD)
    return ids


class TestLetters:
    def test_they_are_listed_in_pages(self, bench: StreamBench) -> None:
        ids = bury(bench, 5)
        assert bench.letters(limit=2) == ids[:2]
        assert bench.letters(ids[2]) == ids[2:]
        assert bench.group_info()[8] == 5

    def test_requeued_record_starts_again_under_its_id(self, bench: StreamBench) -> None:
        bench.one(kit.group_create(settings=Settings(max_deliver=2)))
        ids = bury(bench, 2)
        assert bench.one(kit.requeue(ids[0], (1, 1))) == (0,)
        assert bench.letters() == ids[1:]
        (again,) = bench.deliver(b"d")
        assert (again.id, again.token) == (ids[0], 2)
        assert bench.pending() == [(ids[0], 1, b"d")]
        bench.settle(again, DeliveryOutcome.BACK)
        (last,) = bench.deliver(b"d")
        bench.settle(last, DeliveryOutcome.BACK)
        assert bench.letters() == ids, "after as many deliveries as at first"
        assert len(bench.payloads(DLQ)) == 3

    def test_requeue_may_have_a_delay(self, bench: StreamBench) -> None:
        ids = bury(bench, 1)
        bench.one(kit.requeue(*ids, delay_ms=500))
        assert bench.deliver(b"d", at_ms=499) == []
        assert len(bench.deliver(b"d", at_ms=500)) == 1

    def test_purge_forgets_them_all_and_leaves_no_rows(self, bench: StreamBench) -> None:
        ids = bury(bench, 50)
        assert bench.one(kit.purge()) == (0, 50)
        assert bench.one(kit.purge()) == (0, 0)
        bench.one(kit.requeue(*ids))
        assert bench.deliver(b"c") == []
        bench.tidy()
        assert bench.rows(Table.GROUP_PENDING) == 0
        assert len(bench.payloads(DLQ)) == 50, "the copies are another stream's"

    def test_trimmed_records_are_forgotten(self, bench: StreamBench) -> None:
        ids = bury(bench, 3)
        bench.one(kit.trim(ids[1]))
        assert bench.letters() == ids[2:]
        assert bench.group_info()[8] == 1
        bench.one(kit.requeue(ids[0]))
        assert bench.deliver(b"c") == []
        assert bench.rows(Table.GROUP_PENDING) == 1

    def test_all_are_remembered_and_a_call_looks_at_some(self, bench, monkeypatch):
        monkeypatch.setattr(dead_letters, "LETTERS_MAX", 3)
        ids = bury(bench, 6)
        assert bench.letters() + bench.letters(ids[3]) == ids
        assert bench.group_info()[8] == 6
        bench.one(kit.trim(ids[0]))
        assert bench.group_info()[8] == 5
        assert bench.one(kit.purge()) == (0, 5)

    def test_below_level_20_only_the_newest_are_remembered(self, monkeypatch):
        bench = StreamBench(level=KEPT_DEAD_LETTERS - 1)
        monkeypatch.setattr(dead_letters, "LETTERS_MAX", 3)
        ids = bury(bench, 5)
        assert bench.letters() == ids[2:]
        assert bench.group_info()[8] == 3

    def test_deleted_group_leaves_no_rows(self, bench: StreamBench) -> None:
        bury(bench, 50)
        bench.one(kit.group_delete())
        bench.tidy()
        assert bench.rows(Table.GROUP_PENDING, Table.GROUP_MEMBERS) == 0

    def test_stream_with_a_long_name_has_them_without_copies(self, bench: StreamBench) -> None:
        name = b"n" * (4095 - len(b"default") - 3)
        ids = bench.append(b"a", stream=name)
        bench.one(kit.group_create(settings=Settings(max_deliver=1), stream=name))
        bench.take(b"c", stream=name)
        bench.one(kit.nack(*ids, stream=name))
        assert bench.letters(stream=name) == ids
        assert bench.streams() == [name]

    def test_below_level_5_a_group_remembers_none(self) -> None:
        bench = StreamBench()
        ids = bench.append(b"a")
        bench.one(kit.group_create(settings=Settings(max_deliver=1)))
        bench.take(b"c")
        bench.one(kit.nack(*ids))
        assert bench.payloads(DLQ) == [b"a"]
        assert bench.letters() == []


class TestMadeAgain:
    """A stream is deleted, and made again under the same name."""

    def remake(self, bench: StreamBench) -> None:
        bench.one(kit.set_retries(5, 6))
        bench.append(b"a", b"b")
        bench.take(b"c")
        bench.one(kit.delete(force=True))

    def test_group_has_its_settings_and_no_position(self, bench: StreamBench) -> None:
        settings = (5, 6, 7, 8)
        bench.one(kit.group_create(mode=EXCLUSIVE, settings=Settings(*settings)))
        self.remake(bench)
        assert bench.group_info()[1:3] == (EXCLUSIVE, settings), "also while there is no stream"
        ids = bench.append(b"c", b"d")
        assert bench.take(b"one", 1) == ids[:1]
        assert bench.take(b"two", 1) == []
        assert bench.group_info()[1:3] == (EXCLUSIVE, settings)
        assert bench.group_info()[9] == (5, 6)
        bench.one(kit.delete(force=True))
        bench.restart()
        bench.append(b"e")
        assert bench.one(kit.ack()) == (0,), "it is there before anybody reads"
        assert bench.group_info()[1] == EXCLUSIVE

    def test_creating_it_in_another_mode_is_refused(self, bench: StreamBench) -> None:
        bench.one(kit.group_create(mode=EXCLUSIVE))
        self.remake(bench)
        assert bench.one(kit.group_create(mode=0))[0] == Reason.CONDITION_FAILED
        assert bench.group_info()[1] == EXCLUSIVE

    def test_creating_it_again_may_give_a_start(self, bench: StreamBench) -> None:
        bench.one(kit.group_create(mode=EXCLUSIVE))
        self.remake(bench)
        bench.append(b"a")
        assert bench.one(kit.group_create(mode=EXCLUSIVE, tail=True)) == (0,)
        assert bench.take(b"c") == []

    @pytest.mark.parametrize("is_there", [False, True])
    def test_deleting_the_group_forgets_them(self, bench: StreamBench, is_there: bool) -> None:
        bench.one(kit.group_create(mode=EXCLUSIVE))
        self.remake(bench)
        if is_there:
            bench.append(b"a")
        assert bench.one(kit.group_delete()) == (0, True)
        assert bench.one(kit.group_delete()) == (0, False)
        bench.append(b"a")
        bench.take(b"c")
        assert bench.group_info()[1] == 0

    def test_default_groups_leave_nothing(self, bench: StreamBench) -> None:
        before = bench.rows(Table.KV, Table.LONG)
        bench.append(b"a")
        bench.take(b"c")
        bench.one(kit.delete(force=True))
        bench.tidy()
        assert bench.rows(Table.KV, Table.LONG) == before


class TestGone:
    """Consumers that do not come back."""

    def names(self, bench: StreamBench) -> list[bytes]:
        consumers = cast("tuple[tuple[bytes, int, bool], ...]", bench.group_info()[6])
        return [each[0] for each in consumers]

    def test_idle_consumer_leaves_and_its_row_goes(self, bench: StreamBench) -> None:
        bench.append(b"a")
        bench.one(kit.group_create(settings=Settings(ack_timeout_ms=0)))
        bench.take(b"busy")
        for number in range(20):
            bench.take(b"gone %d" % number)
        bench.take(b"here", at_ms=GONE_MS // 2)
        assert len(self.names(bench)) == 22
        bench.run(at_ms=GONE_MS)
        assert self.names(bench) == [b"busy", b"here"]
        for number in range(3):
            bench.take(b"new %d" % number, at_ms=GONE_MS)
        # The group's name, two consumers, three new ones.
        assert bench.rows(Table.GROUP_MEMBERS) == 6

    def test_members_from_before_level_5_have_as_much_time(self) -> None:
        """Nothing tells when they were last active."""
        bench = StreamBench()
        bench.one(kit.join(b"old"))
        bench.rise()
        assert self.names(bench) == [b"old"]
        bench.one(kit.join(b"new"), at_ms=1)
        bench.run(at_ms=GONE_MS)
        assert self.names(bench) == [b"new", b"old"]
        bench.run(at_ms=GONE_MS + 1)
        assert self.names(bench) == []

    def test_reads_without_a_record_seldom_write(self, bench: StreamBench) -> None:
        bench.append(b"a")
        bench.take(b"c", at_ms=0)
        before = bench.group_record(), bench.rows(Table.GROUP_MEMBERS)
        with bench.read() as txn:
            rows = list(txn.scan(Table.GROUP_MEMBERS, b""))
        bench.take(b"c", at_ms=59_999)
        with bench.read() as txn:
            assert list(txn.scan(Table.GROUP_MEMBERS, b"")) == rows
        assert before[1] == len(rows)

    def test_info_tells_when_there_are_more_consumers(
        self, bench: StreamBench, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("cluster.primitives.group.reads.CONSUMERS_MAX", 2)
        for name in (b"a", b"b"):
            bench.one(kit.join(name))
        assert bench.group_info()[7] is False
        bench.one(kit.join(b"c"))
        assert len(self.names(bench)) == 2
        assert bench.group_info()[7] is True
