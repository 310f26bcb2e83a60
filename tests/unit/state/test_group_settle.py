"""What consumers report about their deliveries, and what becomes of the records."""

from __future__ import annotations

import pytest

from cluster.levels import NEWEST
from cluster.primitives.group.lease import LEASE_MS
from cluster.state.store import Table
from flo.wire.messages.outcomes import DeliveryOutcome, RetryBackoff
from flo.wire.status import Reason
from tests.unit.state import stream_kit as kit
from tests.unit.state.stream_kit import Bounds, Settings, StreamBench

SHARED, EXCLUSIVE, KEY_SHARED = 0, 1, 2
TIMEOUT_MS = 100
DLQ = b"s.dlq"
GIVES_BACK = [
    DeliveryOutcome.BACK,
    DeliveryOutcome.FAILED,
    DeliveryOutcome.UNSEEN,
    DeliveryOutcome.DEAD,
    DeliveryOutcome.HELD,
]


def make(mode: int = SHARED, *, max_deliver: int = 10) -> StreamBench:
    bench = StreamBench(level=NEWEST)
    bench.one(kit.group_create(mode=mode, settings=Settings(TIMEOUT_MS, max_deliver)))
    return bench


@pytest.fixture
def bench() -> StreamBench:
    return make()


class TestTokens:
    def test_each_delivery_of_a_record_has_another_token(self, bench: StreamBench) -> None:
        ids = bench.append(b"a")
        assert bench.deliver(b"one") == [(ids[0], 1, None)]
        assert bench.deliver(b"two", at_ms=TIMEOUT_MS) == [(ids[0], 2, None)]
        bench.restart()
        assert bench.deliver(b"one", at_ms=2 * TIMEOUT_MS) == [(ids[0], 3, None)]

    def test_lane_says_what_must_stay_in_order(self) -> None:
        exclusive = make(EXCLUSIVE)
        exclusive.append(b"a", b"b")
        assert [each.lane for each in exclusive.deliver(b"c")] == [0, 0]
        by_key = make(KEY_SHARED)
        for key in (b"k1", b"k2", b"k1", None):
            by_key.one(kit.append(b"a", key=key))
        first, second, third, free = (each.lane for each in by_key.deliver(b"c"))
        assert first == third != second
        assert free is None

    def test_claim_tells_token_and_lane_too(self, bench: StreamBench) -> None:
        bench.append(b"a")
        bench.deliver(b"one")
        result = bench.expand(bench.one(kit.claim(b"two", 1), at_ms=5))
        ((*_, token, lane),) = result[2]  # type: ignore[misc]
        assert (token, lane) == (2, None)

    def test_below_level_5_answers_are_as_before(self) -> None:
        bench = StreamBench()
        bench.append(b"a")
        assert len(bench.expand(bench.one(kit.read(b"c")))[2][0]) == 5  # type: ignore[index, arg-type]


class TestDone:
    def test_done_counts_after_the_lease_has_ended(self, bench: StreamBench) -> None:
        bench.append(b"a")
        (first,) = bench.deliver(b"one")
        bench.run(at_ms=TIMEOUT_MS)
        assert bench.settle(first, DeliveryOutcome.DONE, at_ms=TIMEOUT_MS)
        assert bench.deliver(b"two", at_ms=TIMEOUT_MS) == []
        assert bench.rows(Table.GROUP_PENDING, Table.GROUP_DUE, Table.TIMERS) == 0

    def test_done_of_a_former_consumer_changes_nothing(self, bench: StreamBench) -> None:
        ids = bench.append(b"a")
        (first,) = bench.deliver(b"one")
        (second,) = bench.deliver(b"two", at_ms=TIMEOUT_MS)
        assert not bench.settle(first, DeliveryOutcome.DONE, at_ms=TIMEOUT_MS)
        assert bench.pending() == [(ids[0], 2, b"two")]
        assert bench.settle(second, DeliveryOutcome.DONE, at_ms=TIMEOUT_MS)
        assert bench.settle(first, DeliveryOutcome.DONE, at_ms=TIMEOUT_MS), "it was done, not lost"

    def test_done_of_an_earlier_delivery_counts_while_nobody_has_it(
        self, bench: StreamBench
    ) -> None:
        bench.append(b"a")
        (first,) = bench.deliver(b"one")
        (second,) = bench.deliver(b"two", at_ms=TIMEOUT_MS)
        bench.settle(second, DeliveryOutcome.FAILED, at_ms=TIMEOUT_MS)
        assert bench.settle(first, DeliveryOutcome.DONE, at_ms=TIMEOUT_MS)
        assert bench.pending() == []

    def test_late_success_is_no_dead_letter(self) -> None:
        bench = make(max_deliver=1)
        bench.append(b"a")
        (first,) = bench.deliver(b"one")
        bench.run(at_ms=TIMEOUT_MS)
        assert len(bench.letters()) == 1
        assert bench.settle(first, DeliveryOutcome.DONE, at_ms=TIMEOUT_MS)
        assert bench.letters() == []


class TestLost:
    @pytest.mark.parametrize("outcome", GIVES_BACK)
    def test_report_of_a_former_consumer_changes_nothing(
        self, bench: StreamBench, outcome: DeliveryOutcome
    ) -> None:
        ids = bench.append(b"a")
        (first,) = bench.deliver(b"one")
        bench.deliver(b"two", at_ms=TIMEOUT_MS)
        before = bench.replica.digest()
        assert not bench.settle(first, outcome, 10_000, at_ms=TIMEOUT_MS)
        assert bench.pending() == [(ids[0], 2, b"two")]
        assert bench.deliver(b"three", at_ms=2 * TIMEOUT_MS - 1) == []
        assert bench.replica.digest() != before, "only its index differs"
        assert [each.token for each in bench.deliver(b"three", at_ms=2 * TIMEOUT_MS)] == [3]

    @pytest.mark.parametrize("outcome", GIVES_BACK)
    def test_unknown_and_trimmed_records_are_not_lost(
        self, bench: StreamBench, outcome: DeliveryOutcome
    ) -> None:
        bench.append(b"a", b"b")
        first, _ = bench.deliver(b"one")
        bench.one(kit.trim(bounds=Bounds(max_len=1)))
        assert bench.settle(first, outcome)
        assert bench.settle(first._replace(id=(1, 1)), outcome)
        assert len(bench.pending()) == 1

    def test_places_of_lost_reports_are_told(self, bench: StreamBench) -> None:
        bench.append(b"a", b"b", b"c")
        deliveries = bench.deliver(b"one")
        bench.deliver(b"two", 2, at_ms=TIMEOUT_MS)
        reports = [kit.report(each.id, each.token, DeliveryOutcome.BACK) for each in deliveries]
        assert bench.one(kit.settle(*reports), at_ms=TIMEOUT_MS) == (0, (0, 1))

    def test_unknown_group_is_refused(self, bench: StreamBench) -> None:
        for command in (kit.settle(group=b"h"), kit.settle(stream=b"t")):
            assert bench.one(command)[0] == Reason.NOT_FOUND


class TestToken0:
    """It stands for whatever is leased now, as in acks, nacks and touches."""

    def test_it_is_about_the_present_delivery(self, bench: StreamBench) -> None:
        ids = bench.append(b"a")
        bench.deliver(b"one")
        bench.deliver(b"two", at_ms=TIMEOUT_MS)
        assert bench.one(
            kit.settle(kit.report(ids[0], 0, DeliveryOutcome.BACK)), at_ms=TIMEOUT_MS
        ) == (
            0,
            (),
        )
        assert [each.token for each in bench.deliver(b"one", at_ms=TIMEOUT_MS)] == [3]
        assert bench.one(kit.settle(kit.report(ids[0], 0, DeliveryOutcome.DONE)), at_ms=TIMEOUT_MS)
        assert bench.pending() == []

    def test_it_does_not_touch_what_another_named_consumer_has(self, bench: StreamBench) -> None:
        ids = bench.append(b"a")
        bench.deliver(b"one")
        command = kit.settle(kit.report(ids[0], 0, DeliveryOutcome.BACK), consumer=b"two")
        assert bench.one(command) == (0, (0,))
        assert bench.pending() == [(ids[0], 1, b"one")]

    def test_it_ignores_what_is_not_leased(self, bench: StreamBench) -> None:
        ids = bench.append(b"a")
        bench.one(kit.nack(*[each.id for each in bench.deliver(b"one")]))
        command = kit.settle(kit.report(ids[0], 0, DeliveryOutcome.HELD, 10_000))
        assert bench.one(command) == (0, ())
        assert len(bench.deliver(b"two")) == 1


class TestOutcomes:
    def test_back_counts_as_a_delivery(self, bench: StreamBench) -> None:
        ids = bench.append(b"a")
        (first,) = bench.deliver(b"one")
        bench.settle(first, DeliveryOutcome.BACK, 50)
        assert bench.deliver(b"one", at_ms=49) == []
        (second,) = bench.deliver(b"one", at_ms=50)
        assert bench.pending() == [(ids[0], 2, b"one")]
        bench.settle(second, DeliveryOutcome.BACK, at_ms=50)
        assert len(bench.deliver(b"one", at_ms=50)) == 1

    def test_back_at_once_does_not_end_a_pause(self) -> None:
        """A node returns what a worker held, which may have reported over another connection."""
        bench = make(EXCLUSIVE)
        bench.append(b"a", b"b")
        first, second = bench.deliver(b"one")
        bench.settle(first, DeliveryOutcome.FAILED, 50)
        bench.settle(second, DeliveryOutcome.UNSEEN)
        assert bench.settle(first, DeliveryOutcome.BACK)
        assert bench.deliver(b"one", at_ms=49) == []
        assert len(bench.deliver(b"one", at_ms=50)) == 2

    def test_unseen_returns_at_once_and_does_not_count(self) -> None:
        bench = make(max_deliver=2)
        ids = bench.append(b"a")
        for token in range(1, 30):
            (delivery,) = bench.deliver(b"one")
            assert delivery.token == token
            assert bench.pending() == [(ids[0], 1, b"one")]
            assert bench.settle(delivery, DeliveryOutcome.UNSEEN)
            bench.restart()
        assert bench.letters() == []

    def test_unseen_twice_counts_no_delivery_twice(self, bench: StreamBench) -> None:
        ids = bench.append(b"a")
        (first,) = bench.deliver(b"one")
        bench.settle(first, DeliveryOutcome.UNSEEN)
        bench.settle(first, DeliveryOutcome.UNSEEN)
        bench.deliver(b"one")
        assert bench.pending() == [(ids[0], 1, b"one")]

    def test_dead_makes_a_dead_letter_at_once(self) -> None:
        bench = make(max_deliver=0)
        ids = bench.append(b"a", b"b")
        first, _ = bench.deliver(b"one")
        assert bench.settle(first, DeliveryOutcome.DEAD)
        assert bench.payloads(DLQ) == [b"a"]
        assert bench.letters() == ids[:1]
        assert len(bench.pending()) == 1

    def test_many_dead_letters_take_several_log_entries(self, bench: StreamBench) -> None:
        ids = bench.append(*[b"x"] * 100)
        reports = [kit.report(each.id, 1, DeliveryOutcome.DEAD) for each in bench.deliver(b"one")]
        bench.one(kit.settle(*reports))
        assert 0 < len(bench.letters()) < len(ids)
        assert bench.deliver(b"two") == []
        bench.run()
        assert bench.letters() == ids
        assert len(bench.payloads(DLQ)) == len(ids)
        assert bench.rows(Table.TIMERS, Table.GROUP_DUE) == 0

    def test_held_moves_the_end_of_the_lease(self, bench: StreamBench) -> None:
        bench.append(b"a")
        (first,) = bench.deliver(b"one")
        assert bench.settle(first, DeliveryOutcome.HELD, 1_000, at_ms=50)
        assert bench.deliver(b"two", at_ms=1_049) == []
        assert bench.settle(first, DeliveryOutcome.HELD, at_ms=1_049)
        assert bench.deliver(b"two", at_ms=1_148) == []
        assert len(bench.deliver(b"two", at_ms=1_149)) == 1

    def test_held_begins_a_lease_again_that_nobody_got(self, bench: StreamBench) -> None:
        ids = bench.append(b"a")
        (first,) = bench.deliver(b"one")
        bench.run(at_ms=TIMEOUT_MS)
        assert bench.settle(first, DeliveryOutcome.HELD, at_ms=TIMEOUT_MS)
        assert bench.deliver(b"two", at_ms=TIMEOUT_MS) == []
        assert bench.pending() == [(ids[0], 1, b"one")]

    def test_held_gets_no_record_whose_key_another_consumer_has(self) -> None:
        bench = make(KEY_SHARED)
        bench.one(kit.append(b"1", b"2", key=b"k"))
        _, second = bench.deliver(b"one")
        bench.run(at_ms=TIMEOUT_MS)
        assert len(bench.deliver(b"two", 1, at_ms=TIMEOUT_MS)) == 1
        assert not bench.settle(second, DeliveryOutcome.HELD, at_ms=TIMEOUT_MS)

    def test_held_gets_no_record_of_a_group_that_another_consumer_holds(self) -> None:
        bench = make(EXCLUSIVE)
        bench.append(b"1", b"2")
        _, second = bench.deliver(b"one")
        assert len(bench.deliver(b"two", 1, at_ms=LEASE_MS)) == 1
        assert not bench.settle(second, DeliveryOutcome.HELD, at_ms=LEASE_MS)

    def test_report_of_the_holder_renews_its_lease(self) -> None:
        bench = make(EXCLUSIVE)
        bench.append(b"1", b"2")
        (first,) = bench.deliver(b"one", 1)
        bench.settle(first, DeliveryOutcome.DONE, at_ms=20_000, consumer=b"one")
        assert bench.deliver(b"two", at_ms=20_000 + LEASE_MS - 1) == []
        assert len(bench.deliver(b"two", at_ms=20_000 + LEASE_MS)) == 1


class TestPauses:
    def test_failed_records_wait_longer_each_time(self, bench: StreamBench) -> None:
        bench.append(b"a")
        at_ms, pauses = 0, list[int]()
        while not bench.letters():
            (delivery,) = bench.deliver(b"one", at_ms=at_ms)
            begun_ms = at_ms
            assert bench.settle(delivery, DeliveryOutcome.FAILED, at_ms=at_ms)
            if bench.letters():
                break
            while not bench.rows(Table.GROUP_DUE):
                at_ms += 50
                bench.run(at_ms=at_ms)
            pauses.append(at_ms - begun_ms)
        assert len(pauses) == 9
        for place, pause in enumerate(pauses):
            longest = min(1_000 * 2**place, 300_000)
            assert 0.75 * longest - 50 <= pause <= longest + 50

    def test_failed_records_do_not_hold_up_others_of_a_shared_group(
        self, bench: StreamBench
    ) -> None:
        bench.append(b"a", b"b")
        (first,) = bench.deliver(b"one", 1)
        bench.settle(first, DeliveryOutcome.FAILED)
        assert len(bench.deliver(b"one")) == 1

    def test_own_pause_of_a_report(self, bench: StreamBench) -> None:
        bench.append(b"a")
        (first,) = bench.deliver(b"one")
        bench.settle(first, DeliveryOutcome.FAILED, 7)
        assert bench.deliver(b"one", at_ms=6) == []
        assert len(bench.deliver(b"one", at_ms=7)) == 1

    def test_retries_of_a_group_are_kept(self, bench: StreamBench) -> None:
        size = len(bench.group_record().encode())
        assert bench.one(kit.set_retries(10, 20)) == (0,)
        bench.restart()
        assert bench.group_info()[9] == RetryBackoff(10, 20)
        bench.append(b"a")
        (first,) = bench.deliver(b"one")
        bench.settle(first, DeliveryOutcome.FAILED)
        assert len(bench.deliver(b"one", at_ms=10)) == 1
        bench.one(kit.set_retries(*RetryBackoff()))
        assert len(bench.group_record().encode()) == size, "defaults take no space"

    def test_setting_retries_makes_the_group(self) -> None:
        bench = StreamBench(level=NEWEST)
        assert bench.one(kit.set_retries(10, 20)) == (0,)
        assert bench.group_info()[9] == RetryBackoff(10, 20)


class TestOrder:
    """What comes after a failed record waits with it."""

    def test_exclusive_group_waits_for_the_failed_record(self) -> None:
        bench = make(EXCLUSIVE)
        ids = bench.append(b"1", b"2", b"3")
        first, second = bench.deliver(b"one", 2)
        reports = (
            kit.report(first.id, 1, DeliveryOutcome.FAILED, 500),
            kit.report(second.id, 1, DeliveryOutcome.UNSEEN),
        )
        assert bench.one(kit.settle(*reports)) == (0, ())
        bench.restart()
        assert bench.deliver(b"one", at_ms=499) == []
        assert [each.id for each in bench.deliver(b"one", at_ms=500)] == ids

    def test_key_waits_for_its_failed_record(self) -> None:
        bench = make(KEY_SHARED)
        for key in (b"k1", b"k2", b"k1"):
            bench.one(kit.append(b"a", key=key))
        (first,) = bench.deliver(b"one", 1)
        bench.settle(first, DeliveryOutcome.FAILED, 500)
        (other,) = bench.deliver(b"one")
        assert other.lane != first.lane
        bench.settle(other, DeliveryOutcome.DONE)
        bench.restart()
        assert bench.deliver(b"two", at_ms=499) == []
        assert [each.lane for each in bench.deliver(b"two", at_ms=500)] == [first.lane] * 2

    def test_key_that_fails_for_long_does_not_stop_the_others(self) -> None:
        bench = make(KEY_SHARED)
        bench.one(kit.append(b"bad", key=b"k1"))
        (first,) = bench.deliver(b"one")
        bench.settle(first, DeliveryOutcome.FAILED, 10_000)
        for _ in range(3):
            bench.one(kit.append(*[b"waits"] * 1_000, key=b"k1"))
        bench.one(kit.append(b"good", key=b"k2"))
        reads = 0
        bench.replica.take_touched()
        while not (found := bench.deliver(b"one", 1)):
            assert bench.replica.take_touched(), "a blocked read continues"
            reads += 1
        assert found[0].lane != first.lane
        assert reads == 2, "each passes a limited number"

    @pytest.mark.parametrize("mode", [EXCLUSIVE, KEY_SHARED])
    def test_late_success_ends_the_wait(self, mode: int) -> None:
        bench = make(mode)
        bench.one(kit.append(b"1", b"2", key=b"k"))
        (first,) = bench.deliver(b"one", 1)
        bench.settle(first, DeliveryOutcome.FAILED, 10_000)
        assert bench.deliver(b"one") == []
        bench.replica.take_touched()
        bench.settle(first, DeliveryOutcome.DONE)
        assert bench.replica.take_touched(), "a blocked read continues"
        assert len(bench.deliver(b"one")) == 1

    @pytest.mark.parametrize("mode", [EXCLUSIVE, KEY_SHARED])
    def test_trimmed_record_holds_up_nothing(self, mode: int) -> None:
        bench = make(mode)
        bench.one(kit.append(b"1", b"2", key=b"k"))
        (first,) = bench.deliver(b"one", 1)
        bench.settle(first, DeliveryOutcome.FAILED, 10_000)
        bench.one(kit.trim(first.id))
        assert len(bench.deliver(b"one")) == 1

    @pytest.mark.parametrize("mode", [EXCLUSIVE, KEY_SHARED])
    def test_claim_does_not_pass_a_failed_record(self, mode: int) -> None:
        bench = make(mode)
        bench.one(kit.append(b"1", b"2", key=b"k"))
        first, _ = bench.deliver(b"one")
        bench.settle(first, DeliveryOutcome.FAILED, 10_000)
        assert bench.expand(bench.one(kit.claim(b"one")))[2] == ()


class TestTooLarge:
    """Records that do not fit into a response to this client."""

    def test_shared_group_goes_on_behind_it(self, bench: StreamBench) -> None:
        ids = bench.append(bytes(1000), b"a")
        assert [each.id for each in bench.deliver(b"one", max_bytes=900)] == ids[1:]
        assert [each.id for each in bench.deliver(b"two", at_ms=1_000)] == [ids[0], ids[1]]

    def test_read_that_finds_nothing_else_is_refused_once(self, bench: StreamBench) -> None:
        bench.append(bytes(1000))
        assert bench.one(kit.read(b"one", max_bytes=900))[0] == Reason.FIELD_TOO_LONG
        later = bench.append(b"a")
        assert [each.id for each in bench.deliver(b"one", max_bytes=900)] == later

    @pytest.mark.parametrize("mode", [EXCLUSIVE, KEY_SHARED])
    def test_lane_goes_on_behind_a_dead_letter(self, mode: int) -> None:
        bench = make(mode, max_deliver=0)
        bench.one(kit.append(bytes(1000), b"a", key=b"k"))
        (second,) = bench.deliver(b"one", max_bytes=900)
        assert bench.payloads(DLQ) == [bytes(1000)]
        assert bench.letters() < [second.id]
