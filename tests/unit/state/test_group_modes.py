"""Exclusive and key_shared groups."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

import pytest

from cluster.primitives.group import rows as group_rows
from cluster.primitives.group import take as group_take
from cluster.primitives.group import work as group_work
from cluster.primitives.group.layouts import WAIT_FOR_KEYS, WAIT_FOR_LEASE, WAIT_FOR_RECORDS
from cluster.primitives.group.lease import (
    GIVEN_BACK_MAX,
    LEASE_MS,
    RENEW_MS,
    STANDBY_MS,
    standby_topic,
)
from cluster.primitives.group.rows import EVERYBODY
from cluster.primitives.group.work import own_topic
from cluster.state.commands import EMPTY, GROUP_LOCKED
from cluster.state.store import Table
from flo.wire.status import Reason
from tests.support.builds import interpreted_only
from tests.unit.state import stream_kit as kit
from tests.unit.state.helpers import NAMESPACE
from tests.unit.state.stream_kit import Bounds, Settings, StreamBench

if TYPE_CHECKING:
    from cluster.state.commands import Result

EXCLUSIVE, KEY_SHARED = 1, 2
TOPIC = b"g" + NAMESPACE + b"\x00s\x00g"


@pytest.fixture
def exclusive() -> StreamBench:
    bench = StreamBench()
    bench.one(kit.group_create(mode=EXCLUSIVE))
    return bench


@pytest.fixture
def key_shared() -> StreamBench:
    bench = StreamBench()
    bench.one(kit.group_create(mode=KEY_SHARED))
    return bench


def touched(bench: StreamBench) -> dict[bytes, int]:
    """What was touched since it was last asked."""
    return bench.replica.take_touched()


def append(bench: StreamBench, key: bytes | None, *payloads: bytes) -> None:
    bench.one(kit.append(*payloads, key=key))


def take(bench: StreamBench, consumer: bytes, limit: int = 100, *, at_ms: int = 0) -> list[bytes]:
    """The payloads of what a consumer gets."""
    ids = bench.take(consumer, limit, at_ms=at_ms)
    payloads = {record.id: record.payload for record in bench.records()}
    return [payloads[of] for of in ids]


def active(bench: StreamBench) -> dict[bytes, bool]:
    consumers = cast("tuple[tuple[bytes, int, bool], ...]", bench.group_info()[6])
    return {name: is_active for name, _, is_active in consumers}


def waits_for(told: Result) -> object:
    """What a read that found nothing is told to wait for."""
    return cast("tuple[object, ...]", told[1])[5]


class TestExclusive:
    def test_only_the_lease_holder_gets_records(self, exclusive: StreamBench) -> None:
        append(exclusive, None, b"a", b"b")
        assert take(exclusive, b"one", 1) == [b"a"]
        assert take(exclusive, b"two") == []
        assert take(exclusive, b"one") == [b"b"]
        assert active(exclusive) == {b"one": True, b"two": False}

    def test_expired_lease_passes_to_the_next_reader(self, exclusive: StreamBench) -> None:
        append(exclusive, None, b"a", b"b")
        take(exclusive, b"one", 1)
        assert take(exclusive, b"two", at_ms=LEASE_MS - 1) == []
        assert take(exclusive, b"two", at_ms=LEASE_MS) == [b"a", b"b"]
        assert take(exclusive, b"one", at_ms=LEASE_MS) == []
        assert active(exclusive) == {b"one": False, b"two": True}

    @pytest.mark.parametrize("what", ["read", "ack", "nack", "touch", "claim"])
    def test_each_command_of_the_holder_renews_the_lease(
        self, exclusive: StreamBench, what: str
    ) -> None:
        append(exclusive, None, b"a")
        ids = exclusive.take(b"one")
        command = {
            "read": kit.read(b"one"),
            "ack": kit.ack(*ids, consumer=b"one"),
            "nack": kit.nack(*ids, consumer=b"one"),
            "touch": kit.touch(*ids, consumer=b"one"),
            "claim": kit.claim(b"one"),
        }[what]
        exclusive.one(command, at_ms=20_000)
        append(exclusive, None, b"b")
        assert take(exclusive, b"two", at_ms=20_000 + LEASE_MS - 1) == []
        assert take(exclusive, b"two", at_ms=20_000 + LEASE_MS) != []

    def test_ack_by_another_consumer_does_not_renew_the_lease(self, exclusive: StreamBench) -> None:
        append(exclusive, None, b"a")
        ids = exclusive.take(b"one")
        exclusive.one(kit.ack(*ids, consumer=b"two"), at_ms=20_000)
        exclusive.one(kit.ack(*ids), at_ms=20_000)
        append(exclusive, None, b"b")
        assert take(exclusive, b"two", at_ms=LEASE_MS) == [b"b"]

    def test_leaving_ends_the_lease(self, exclusive: StreamBench) -> None:
        take(exclusive, b"one")
        exclusive.one(kit.leave(b"one"))
        append(exclusive, None, b"a")
        assert take(exclusive, b"two") == [b"a"]

    def test_number_of_standby_consumers_is_limited(self) -> None:
        bench = StreamBench()
        bench.one(kit.group_create(mode=EXCLUSIVE, settings=Settings(max_standbys=1)))
        take(bench, b"one")
        take(bench, b"two")
        for command in (kit.read(b"three"), kit.join(b"three"), kit.claim(b"three")):
            assert bench.one(command) == (GROUP_LOCKED,)
        assert bench.one(kit.read(b"two"))[0] == EMPTY
        # A holder that fell silent keeps no place.
        bench.run(at_ms=LEASE_MS)
        assert bench.one(kit.join(b"three"), at_ms=LEASE_MS) == (0,)

    def test_new_holder_first_gets_the_entries_of_the_old_one(self, exclusive: StreamBench) -> None:
        # A timer gives back some at the begin of an entry, and the read some more.
        count = 3 * GIVEN_BACK_MAX + 10
        ids = exclusive.append(*[b"x"] * count)
        assert exclusive.take(b"one", count - 1) == ids[:-1]
        exclusive.one(kit.ack(*ids[:5], consumer=b"one"))
        assert exclusive.take(b"two") == []
        touched(exclusive)
        assert exclusive.take(b"two", 1000, at_ms=LEASE_MS) == []
        assert standby_topic(TOPIC) not in touched(exclusive)
        exclusive.run(at_ms=LEASE_MS)
        exclusive.run(at_ms=LEASE_MS)
        assert touched(exclusive)[standby_topic(TOPIC)] == 1
        assert exclusive.take(b"two", 1000, at_ms=LEASE_MS) == ids[5:]
        assert {each[1] for each in exclusive.pending()} == {1, 2}

    def test_new_holder_gets_all_entries_after_the_old_one_leaves(
        self, exclusive: StreamBench
    ) -> None:
        append(exclusive, None, b"a", b"b")
        take(exclusive, b"one", 1)
        exclusive.one(kit.leave(b"one"))
        assert take(exclusive, b"two") == [b"a", b"b"]

    def test_holder_that_returns_during_the_handover_keeps_the_lease(
        self, exclusive: StreamBench
    ) -> None:
        given = 2 * GIVEN_BACK_MAX
        ids = exclusive.append(*[b"x"] * (given + 10))
        exclusive.take(b"one", 1000)
        exclusive.run(at_ms=LEASE_MS)
        assert exclusive.take(b"one", 1000, at_ms=LEASE_MS) == ids[:given]
        assert active(exclusive) == {b"one": True}
        exclusive.run(at_ms=LEASE_MS)
        assert len(exclusive.pending(b"one")) == len(ids)
        for _ in range(3):
            exclusive.run(at_ms=2 * LEASE_MS)
        assert exclusive.take(b"two", 1000, at_ms=2 * LEASE_MS) == ids

    def test_blocked_read_of_the_holder_is_woken_before_the_lease_ends(
        self, exclusive: StreamBench
    ) -> None:
        take(exclusive, b"one")
        take(exclusive, b"one", at_ms=5_000)
        touched(exclusive)
        for at_ms in (LEASE_MS - RENEW_MS, 5_000 + LEASE_MS - RENEW_MS - 1):
            exclusive.run(at_ms=at_ms)
            assert touched(exclusive) == {}
        exclusive.run(at_ms=5_000 + LEASE_MS - RENEW_MS)
        assert touched(exclusive) == {TOPIC: 1}
        exclusive.run(at_ms=5_000 + LEASE_MS)
        assert active(exclusive) == {}

    def test_refused_consumer_wakes_the_next_read(self, exclusive: StreamBench) -> None:
        exclusive.one(kit.configure(Settings(max_standbys=0)))
        take(exclusive, b"one")
        append(exclusive, None, b"a")
        touched(exclusive)
        assert exclusive.one(kit.read(b"two")) == (GROUP_LOCKED,)
        assert touched(exclusive) == {TOPIC: 1}
        take(exclusive, b"one")
        touched(exclusive)
        assert exclusive.one(kit.read(b"two")) == (GROUP_LOCKED,)
        assert touched(exclusive) == {}

    def test_silent_standby_consumer_is_replaced(self) -> None:
        bench = StreamBench()
        bench.one(kit.group_create(mode=EXCLUSIVE, settings=Settings(max_standbys=1)))
        take(bench, b"one")
        take(bench, b"two", at_ms=5)
        for at_ms in range(0, STANDBY_MS, 20_000):
            take(bench, b"one", at_ms=at_ms)
        assert bench.one(kit.join(b"three"), at_ms=STANDBY_MS + 4) == (GROUP_LOCKED,)
        take(bench, b"one", at_ms=STANDBY_MS + 5)
        assert bench.one(kit.join(b"three"), at_ms=STANDBY_MS + 5) == (0,)
        assert list(active(bench)) == [b"one", b"three"]
        assert bench.one(kit.read(b"two"), at_ms=STANDBY_MS + 5) == (GROUP_LOCKED,)

    def test_empty_read_waits_for_records_or_for_the_lease(self, exclusive: StreamBench) -> None:
        assert exclusive.one(kit.read(b"one")) == (EMPTY,)
        told = exclusive.one(kit.read(b"two", 7, max_bytes=99))
        assert told == (EMPTY, (NAMESPACE, b"s", b"g", b"two", 7, WAIT_FOR_LEASE, 99))
        assert exclusive.one(kit.read(b"two", waits=WAIT_FOR_LEASE)) == (EMPTY,)
        told = exclusive.one(kit.read(b"two", waits=WAIT_FOR_LEASE), at_ms=LEASE_MS)
        assert told[0] == EMPTY
        assert waits_for(told) == WAIT_FOR_RECORDS

    def test_holder_leaving_with_many_entries_does_not_block_the_group(
        self, exclusive: StreamBench
    ) -> None:
        count = 2 * GIVEN_BACK_MAX + 1
        exclusive.append(*(b"%d" % number for number in range(count)))
        assert len(take(exclusive, b"one", count)) == count
        assert exclusive.one(kit.read(b"two"))[0] in (EMPTY, GROUP_LOCKED)
        exclusive.one(kit.leave(b"one"), at_ms=1)
        for _ in range(2):
            exclusive.run(at_ms=1)
        assert len(take(exclusive, b"two", count, at_ms=1)) == count

    def test_only_the_lease_holder_can_claim(self, exclusive: StreamBench) -> None:
        append(exclusive, None, b"a")
        take(exclusive, b"one")
        assert exclusive.one(kit.claim(b"two", 1), at_ms=100)[3] == b""
        result = exclusive.one(kit.claim(b"two", 1), at_ms=LEASE_MS)
        assert len(kit.recorded(exclusive.expand(result)[2])) == 1

    def test_renewals_keep_a_single_timer(self, exclusive: StreamBench) -> None:
        for at_ms in range(0, 100_000, 10_000):
            take(exclusive, b"one", at_ms=at_ms)
            assert exclusive.rows(Table.TIMERS) == 1
        exclusive.run(at_ms=90_000 + LEASE_MS)
        exclusive.run(at_ms=90_000 + LEASE_MS)
        assert exclusive.rows(Table.TIMERS) == 0
        assert active(exclusive) == {}


class TestKeyShared:
    def test_key_belongs_to_one_consumer_while_it_has_leased_records(
        self, key_shared: StreamBench
    ) -> None:
        append(key_shared, b"k1", b"a1")
        append(key_shared, b"k2", b"b1")
        append(key_shared, b"k1", b"a2")
        append(key_shared, b"k3", b"c1")
        assert take(key_shared, b"one", 1) == [b"a1"]
        assert take(key_shared, b"two") == [b"b1", b"c1"]
        assert take(key_shared, b"one") == [b"a2"]

    def test_key_is_free_after_its_last_ack(self, key_shared: StreamBench) -> None:
        append(key_shared, b"k", b"1", b"2", b"3")
        first = key_shared.take(b"one", 1)
        assert take(key_shared, b"two") == []
        key_shared.one(kit.ack(*first))
        assert take(key_shared, b"two", 1) == [b"2"]
        assert take(key_shared, b"one") == []
        assert take(key_shared, b"two") == [b"3"]

    def test_records_without_a_key_go_to_any_consumer(self, key_shared: StreamBench) -> None:
        append(key_shared, None, b"a", b"b")
        assert take(key_shared, b"one", 1) == [b"a"]
        assert take(key_shared, b"two") == [b"b"]

    def test_each_key_keeps_its_order(self, key_shared: StreamBench) -> None:
        for number in range(60):
            append(key_shared, b"k%d" % (number % 3), b"%d" % number)
        got: dict[int, list[int]] = {0: [], 1: [], 2: []}
        holders: dict[int, bytes] = {}
        for turn in range(60):
            consumer = (b"one", b"two")[turn % 2]
            ids = key_shared.take(consumer, 1)
            payloads = {record.id: int(record.payload) for record in key_shared.records()}
            for of in ids:
                key = payloads[of] % 3
                assert holders.get(key, consumer) == consumer
                got[key].append(payloads[of])
                key_shared.one(kit.ack(of))
        assert all(numbers == sorted(numbers) for numbers in got.values())
        assert sum(map(len, got.values())) == 60

    def test_a_timeout_and_a_nack_free_the_key(self, key_shared: StreamBench) -> None:
        key_shared.one(kit.configure(Settings(ack_timeout_ms=100)))
        append(key_shared, b"k", b"1", b"2")
        take(key_shared, b"one", 1)
        assert take(key_shared, b"two", at_ms=99) == []
        assert take(key_shared, b"two", at_ms=100) == [b"1", b"2"]
        ids = [entry[0] for entry in key_shared.pending()]
        key_shared.one(kit.nack(*ids), at_ms=100)
        assert take(key_shared, b"one", at_ms=100) == [b"1", b"2"]

    def test_claim_takes_over_the_key(self, key_shared: StreamBench) -> None:
        append(key_shared, b"k", b"1", b"2")
        take(key_shared, b"one", 1)
        key_shared.one(kit.claim(b"two", 1), at_ms=5)
        assert take(key_shared, b"one", at_ms=5) == []
        assert take(key_shared, b"two", at_ms=5) == [b"2"]

    def test_claim_skips_a_key_with_active_entries(self, key_shared: StreamBench) -> None:
        append(key_shared, b"k", b"1", b"2", b"3")
        first = key_shared.take(b"one", 1)
        key_shared.one(kit.nack(*first, delay_ms=100))
        assert take(key_shared, b"two", 1) == [b"2"]
        key_shared.run(at_ms=100)
        assert key_shared.one(kit.claim(b"one"), at_ms=110)[3] == b"", "the key is with two"
        assert take(key_shared, b"two", 1, at_ms=110) == [b"1"]
        assert key_shared.one(kit.claim(b"one", 50), at_ms=110)[3] == b"", "one of it is not idle"
        assert take(key_shared, b"one", at_ms=110) == []

    def test_claim_takes_over_all_entries_of_a_key(self, key_shared: StreamBench) -> None:
        append(key_shared, b"k", b"1", b"2", b"3", b"4")
        ids = key_shared.take(b"one", 3)
        result = key_shared.one(kit.claim(b"two", 1, limit=2), at_ms=5)
        assert [each.id for each in kit.recorded(key_shared.expand(result)[2])] == ids[:2]
        assert take(key_shared, b"one", at_ms=5) == []
        assert take(key_shared, b"two", at_ms=5) == [b"3", b"4"]
        assert [each[1:] for each in key_shared.pending()] == [
            (2, b"two"),
            (2, b"two"),
            (2, b"two"),
            (1, b"two"),
        ]

    def test_number_of_parked_records_is_limited(
        self, key_shared: StreamBench, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(group_take, "PARKED_MAX", 3)
        append(key_shared, b"k", *(b"%d" % number for number in range(5)))
        append(key_shared, b"other", b"x")
        first = key_shared.take(b"one", 1)
        assert take(key_shared, b"two") == []
        assert key_shared.rows(Table.GROUP_DUE) == 3
        assert key_shared.group_info()[5] == 5
        assert take(key_shared, b"one") == [b"1", b"2", b"3", b"4", b"x"]
        key_shared.one(kit.ack(*first))
        assert key_shared.group_info()[4:6] == (5, 0)

    def test_partial_cleanup_of_trimmed_entries_wakes_another_read(
        self, key_shared: StreamBench, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        append(key_shared, b"k", *(b"%d" % number for number in range(12)))
        take(key_shared, b"one", 1)
        take(key_shared, b"two")
        key_shared.one(kit.trim(key_shared.records()[10].id))
        monkeypatch.setattr(group_work, "TRIMMED_MAX", 3)
        looks = 0
        while key_shared.rows(Table.GROUP_DUE) > 1:
            touched(key_shared)
            key_shared.one(kit.claim(b"two"))
            looks += 1
            assert touched(key_shared) or key_shared.rows(Table.GROUP_DUE) == 1
        assert looks > 1

    def test_newer_records_wait_while_older_ones_may_be_beyond_the_scan(
        self, key_shared: StreamBench, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(group_work, "LOOKED_MAX", 2)
        append(key_shared, b"k", *(b"%d" % number for number in range(5)))
        take(key_shared, b"one", 1)
        take(key_shared, b"two")
        append(key_shared, b"other", b"x1", b"x2")
        key_shared.one(kit.nack(*key_shared.take(b"two", 1)))
        assert take(key_shared, b"three") == []
        touched(key_shared)
        assert take(key_shared, b"one", 2) == [b"1", b"2"]
        assert touched(key_shared)[TOPIC] >= EVERYBODY, "any may see more now"
        assert take(key_shared, b"three") == [b"x1", b"x2"]

    @interpreted_only("it replaces scan_due")
    def test_read_does_not_scan_entries_reserved_for_others(
        self, key_shared: StreamBench, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        append(key_shared, b"k", b"1", b"2", b"3")
        take(key_shared, b"one", 1)
        assert take(key_shared, b"two") == []
        append(key_shared, None, b"x")
        monkeypatch.setattr(group_rows, "scan_due", None)
        assert take(key_shared, b"two") == [b"x"]
        assert take(key_shared, b"three") == []

    def test_only_the_consumer_of_the_key_is_woken(self, key_shared: StreamBench) -> None:
        append(key_shared, b"k", b"1")
        first = key_shared.take(b"one", 1)
        append(key_shared, b"k", b"2", b"3")
        touched(key_shared)
        assert take(key_shared, b"two") == []
        assert touched(key_shared) == {own_topic(TOPIC, b"one"): 1}
        key_shared.one(kit.touch(*first))
        assert touched(key_shared) == {}
        key_shared.one(kit.ack(*first))
        assert touched(key_shared) == {TOPIC: 2}
        assert take(key_shared, b"two") == [b"2", b"3"]
        assert touched(key_shared) == {}
        (second, _) = [each[0] for each in key_shared.pending()]
        key_shared.one(kit.nack(second))
        assert touched(key_shared) == {own_topic(TOPIC, b"two"): 1}

    def test_trimmed_parked_records_are_removed(self, key_shared: StreamBench) -> None:
        append(key_shared, b"k", b"1", b"2", b"3")
        take(key_shared, b"one", 1)
        take(key_shared, b"two")
        key_shared.one(kit.trim(bounds=Bounds(max_len=1)))
        assert key_shared.group_info()[4:6] == (0, 1)
        assert take(key_shared, b"two") == [b"3"]
        assert key_shared.rows(Table.GROUP_DUE) == 0
        assert key_shared.group_info()[4:6] == (1, 0)

    def test_the_slots_change_only_while_nothing_is_pending(self, key_shared: StreamBench) -> None:
        append(key_shared, b"k", b"1")
        ids = key_shared.take(b"one")
        changed = kit.configure(Settings(slots=1))
        assert key_shared.one(changed)[0] == Reason.CONDITION_FAILED
        key_shared.one(kit.ack(*ids))
        assert key_shared.one(changed) == (0,)
        append(key_shared, b"k1", b"a")
        append(key_shared, b"k2", b"b")
        take(key_shared, b"one", 1)
        assert take(key_shared, b"two") == []

    def test_empty_read_waits_on_the_consumers_own_topic(self, key_shared: StreamBench) -> None:
        told = key_shared.one(kit.read(b"one"))
        assert told[0] == EMPTY
        assert waits_for(told) == WAIT_FOR_KEYS
        assert key_shared.one(kit.read(b"one", waits=WAIT_FOR_KEYS)) == (EMPTY,)

    def test_no_slots_are_held_after_all_acks(self, key_shared: StreamBench) -> None:
        for number in range(10):
            append(key_shared, b"k%d" % number, b"x", b"y")
        one = key_shared.take(b"one", 7)
        two = key_shared.take(b"two")
        one += key_shared.take(b"one")
        assert len(one + two) == 20
        key_shared.one(kit.ack(*one, *two))
        # The name of the group, and two members.
        assert key_shared.rows(Table.GROUP_MEMBERS) == 3
        assert key_shared.rows(Table.GROUP_DUE, Table.GROUP_PENDING, Table.TIMERS) == 0


def test_lease_and_entry_timers_may_be_due_together() -> None:
    """For example after a night in which the whole cluster was stopped."""
    bench = StreamBench()
    bench.one(kit.group_create(mode=EXCLUSIVE, settings=Settings(ack_timeout_ms=60_000)))
    append(bench, None, b"first", b"second")
    assert take(bench, b"one") == [b"first", b"second"]
    bench.run(at_ms=10 * LEASE_MS)
    assert take(bench, b"two", at_ms=10 * LEASE_MS) == [b"first", b"second"]
    assert bench.rows(Table.TIMERS) == 3
