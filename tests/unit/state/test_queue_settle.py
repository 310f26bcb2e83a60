"""Outcomes of deliveries, also of late ones, and the pauses after failures (level 5)."""

from __future__ import annotations

import pytest

from cluster.levels import KEPT_DEAD_LETTERS, QUOTAS
from cluster.primitives.queue import moves as queue_moves
from cluster.primitives.queue.commands import LARGE_MAX
from cluster.state.store import Table
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.messages.queue import DELIVERY_CONSUME
from flo.wire.status import Reason
from tests.unit.state.queue_bench import (
    Counts,
    QueueBench,
    ack,
    batch,
    configure,
    dequeue,
    enqueue,
    nack,
    purge,
    requeue,
    requeue_after,
    set_retries,
    settle,
)

LEASE_MS = 30_000
DONE, BACK, FAILED = DeliveryOutcome.DONE, DeliveryOutcome.BACK, DeliveryOutcome.FAILED
DEAD, UNSEEN, HELD = DeliveryOutcome.DEAD, DeliveryOutcome.UNSEEN, DeliveryOutcome.HELD
COUNTS, LOST = (0, ()), (0, (0,))


@pytest.fixture
def bench() -> QueueBench:
    bench = QueueBench()
    bench.rise()
    return bench


def delivered(bench: QueueBench, times: int = 1, *, last: int = 5) -> None:
    """The only message was delivered so often, and is leased now."""
    bench.run(configure(max_attempts=last), enqueue(b"m"))
    for _ in range(times - 1):
        bench.take()
        bench.one(nack(1))
    assert bench.taken() == [(1, times, times)]


class TestTokens:
    def test_every_delivery_has_another_token(self, bench: QueueBench) -> None:
        bench.one(enqueue())
        assert bench.taken() == [(1, 1, 1)]
        assert bench.taken(at_ms=LEASE_MS) == [(1, 2, 2)]

    def test_tokens_go_on_after_a_dead_letter_was_requeued(self, bench: QueueBench) -> None:
        delivered(bench, 2)
        bench.run(nack(1, to_dead_letter=True), requeue(1))
        assert bench.peek()[0][3] == 0
        assert bench.taken() == [(1, 3, 1)]

    def test_there_are_none_below_level_5(self) -> None:
        bench = QueueBench()
        bench.rise(4)
        bench.one(enqueue())
        result = bench.one(dequeue())
        assert result[3] == ((1, 1),)
        bench.rise()
        assert bench.messages(result)[0][3] == 1, "an earlier result is still readable"

    def test_rows_are_as_short_as_before_without_excused_deliveries(self) -> None:
        bench, below = QueueBench(), QueueBench()
        bench.rise(QUOTAS - 1)  # From there on, the record also counts bytes.
        for each in (bench, below):
            each.run(*(enqueue(b"%d" % number, delay_ms=number) for number in range(4)))
            each.take(1)
            each.one(nack(1, to_dead_letter=True))
            each.take(1, at_ms=2)
        tables = (Table.QUEUE_READY, Table.QUEUE_STATE, Table.QUEUE_DEAD, Table.KV)
        with bench.read() as one, below.read() as other:
            for table in tables:
                assert list(one.scan(table, b"")) == list(other.scan(table, b""))


class TestLatestDelivery:
    def test_done_deletes(self, bench: QueueBench) -> None:
        delivered(bench)
        assert bench.one(settle((1, 1, DONE, None))) == COUNTS
        assert bench.counts() == Counts()
        assert bench.rows() == bench.rows(Table.TIMERS) == 0
        assert bench.one(settle((1, 1, DONE, None), (1, 1, FAILED, None))) == COUNTS, "it was done"

    def test_done_counts_after_the_lease_has_ended(self, bench: QueueBench) -> None:
        delivered(bench)
        bench.run(at_ms=LEASE_MS)
        assert bench.counts() == Counts(ready=1)
        assert bench.one(settle((1, 1, DONE, None)), at_ms=LEASE_MS) == COUNTS
        assert bench.rows() == 0

    def test_done_counts_during_a_pause(self, bench: QueueBench) -> None:
        delivered(bench)
        assert bench.run(settle((1, 1, FAILED, None)), settle((1, 1, DONE, None))) == [COUNTS] * 2
        assert bench.rows() == bench.rows(Table.TIMERS) == 0

    def test_done_counts_for_what_has_just_become_a_dead_letter(self, bench: QueueBench) -> None:
        delivered(bench, 2, last=2)
        bench.run(at_ms=LEASE_MS)
        assert bench.counts() == Counts(dead=1)
        assert bench.one(settle((1, 2, DONE, None)), at_ms=LEASE_MS) == COUNTS
        assert bench.rows() == 0

    def test_back_delivers_at_once_or_later_and_counts(self, bench: QueueBench) -> None:
        delivered(bench)
        assert bench.one(settle((1, 1, BACK, None))) == COUNTS
        assert bench.taken() == [(1, 2, 2)]
        bench.one(settle((1, 2, BACK, 70)))
        assert bench.taken(at_ms=69) == []
        assert bench.taken(at_ms=70) == [(1, 3, 3)]

    @pytest.mark.parametrize("outcome", [BACK, FAILED])
    def test_the_last_allowed_delivery_makes_a_dead_letter(
        self, bench: QueueBench, outcome: DeliveryOutcome
    ) -> None:
        delivered(bench, 2, last=2)
        assert bench.one(settle((1, 2, outcome, 5))) == COUNTS
        assert bench.counts() == Counts(dead=1)

    def test_failed_pauses_as_long_as_it_is_told(self, bench: QueueBench) -> None:
        delivered(bench)
        bench.one(settle((1, 1, FAILED, 70)))
        assert bench.taken(at_ms=69) == []
        assert bench.taken(at_ms=70) == [(1, 2, 2)]
        bench.one(settle((1, 2, FAILED, 0)), at_ms=70)
        assert bench.taken(at_ms=70) == [(1, 3, 3)]

    def test_back_at_once_changes_only_what_is_leased(self, bench: QueueBench) -> None:
        """A node returns what a worker held, which may have reported over another connection."""
        delivered(bench)
        bench.one(settle((1, 1, FAILED, 50)))
        assert bench.one(settle((1, 1, BACK, None))) == COUNTS
        assert bench.counts() == Counts(delayed=1)
        assert bench.taken(at_ms=50) == [(1, 2, 2)]
        bench.one(settle((1, 2, DEAD, None)), at_ms=50)
        assert bench.one(settle((1, 2, BACK, None)), at_ms=50) == COUNTS
        assert bench.counts() == Counts(dead=1)

    def test_dead_makes_a_dead_letter_at_once(self, bench: QueueBench) -> None:
        delivered(bench)
        assert bench.one(settle((1, 1, DEAD, None))) == COUNTS
        assert bench.dead() == [1]

    def test_unseen_deliveries_never_make_a_dead_letter(self, bench: QueueBench) -> None:
        bench.run(configure(max_attempts=2), enqueue())
        for token in range(1, 10):
            assert bench.taken() == [(1, token, 1)]
            assert bench.one(settle((1, token, UNSEEN, None))) == COUNTS
        assert bench.peek()[0][3] == 0
        bench.crash()
        assert bench.taken() == [(1, 10, 1)]

    def test_unseen_brings_back_what_died_meanwhile(self, bench: QueueBench) -> None:
        delivered(bench, last=1)
        bench.run(at_ms=LEASE_MS)
        assert bench.counts() == Counts(dead=1)
        bench.one(settle((1, 1, UNSEEN, None)), at_ms=LEASE_MS)
        assert bench.taken(at_ms=LEASE_MS) == [(1, 2, 1)]

    def test_held_renews_a_lease_also_one_that_has_ended(self, bench: QueueBench) -> None:
        delivered(bench)
        bench.one(settle((1, 1, HELD, None)), at_ms=20_000)
        bench.run(at_ms=20_000 + LEASE_MS - 1)
        assert bench.counts() == Counts(leased=1)
        bench.run(at_ms=20_000 + LEASE_MS)
        assert bench.counts() == Counts(ready=1)
        assert bench.one(settle((1, 1, HELD, 10)), at_ms=60_000) == COUNTS
        assert bench.taken(at_ms=60_009) == []
        assert bench.taken(at_ms=60_010) == [(1, 2, 2)]


class TestOlderDelivery:
    """Another consumer has got the message since."""

    @pytest.mark.parametrize("outcome", DeliveryOutcome)
    def test_nothing_changes_while_another_one_has_it(
        self, bench: QueueBench, outcome: DeliveryOutcome
    ) -> None:
        delivered(bench, 2)
        before = bench.counts(), bench.rows(Table.TIMERS)
        reports = settle((1, 1, outcome, 0), (9, 1, outcome, 0), (1, 1, outcome, None))
        assert bench.one(reports) == (0, (0, 2))
        assert (bench.counts(), bench.rows(Table.TIMERS)) == before
        assert bench.one(settle((1, 2, DONE, None))) == COUNTS

    @pytest.mark.parametrize("outcome", DeliveryOutcome)
    @pytest.mark.parametrize("last", [2, 3])
    def test_only_done_counts_when_nobody_has_it(
        self, bench: QueueBench, outcome: DeliveryOutcome, last: int
    ) -> None:
        delivered(bench, 2, last=last)
        bench.run(at_ms=LEASE_MS)
        before = bench.counts()
        assert before in (Counts(ready=1), Counts(dead=1))
        result = bench.one(settle((1, 1, outcome, None)), at_ms=LEASE_MS)
        assert result == (COUNTS if outcome is DONE else LOST)
        assert bench.counts() == (Counts() if outcome is DONE else before)


class TestAnyDelivery:
    """Token 0, as from `ack`, `nack` and `touch`."""

    @pytest.mark.parametrize("outcome", DeliveryOutcome)
    def test_it_counts_for_what_is_leased_alone(
        self, bench: QueueBench, outcome: DeliveryOutcome
    ) -> None:
        bench.run(enqueue(), enqueue(), enqueue(delay_ms=5), enqueue())
        bench.take(2)
        bench.one(nack(2, to_dead_letter=True))
        reports = settle(*((sequence, 0, outcome, None) for sequence in (1, 2, 3, 4, 5)))
        assert bench.one(reports) == (0, (1, 2, 3))

    def test_ack_still_ignores_a_returned_message(self, bench: QueueBench) -> None:
        delivered(bench)
        bench.one(ack(1), at_ms=LEASE_MS)
        assert bench.counts() == Counts(ready=1)


class TestPauses:
    def test_they_double_from_a_second_on(self, bench: QueueBench) -> None:
        delivered(bench, last=10)
        at_ms = 0
        for token, longest in enumerate((1_000, 2_000, 4_000, 8_000), start=1):
            bench.one(settle((1, token, FAILED, None)), at_ms=at_ms)
            assert bench.taken(at_ms=at_ms + longest * 3 // 4 - 1) == []
            at_ms += longest
            assert bench.taken(at_ms=at_ms) == [(1, token + 1, token + 1)]

    def test_excused_deliveries_do_not_make_them_longer(self, bench: QueueBench) -> None:
        bench.one(enqueue())
        for token in range(1, 9):
            assert bench.taken() == [(1, token, 1)]
            bench.one(settle((1, token, UNSEEN, None)))
        bench.taken()
        bench.one(settle((1, 9, FAILED, None)))
        assert bench.taken(at_ms=1_000) == [(1, 10, 2)]

    def test_a_queue_has_its_own(self, bench: QueueBench) -> None:
        bench.one(set_retries(10, 15))
        bench.crash()
        bench.restart()
        delivered(bench)
        for token in (1, 2, 3):
            bench.one(settle((1, token, FAILED, None)), at_ms=token * 15)
            assert bench.taken(at_ms=(token + 1) * 15) == [(1, token + 1, token + 1)]

    def test_others_are_delivered_meanwhile(self, bench: QueueBench) -> None:
        bench.run(enqueue(), enqueue(priority=9))
        bench.take()
        bench.one(settle((1, 1, FAILED, None)))
        assert bench.take() == [2]

    def test_nack_and_a_lost_lease_have_none(self, bench: QueueBench) -> None:
        delivered(bench)
        bench.one(nack(1))
        assert bench.taken() == [(1, 2, 2)]
        assert bench.taken(at_ms=LEASE_MS) == [(1, 3, 3)]


class TestRequeue:
    def bury(self, bench: QueueBench, count: int) -> None:
        bench.one(batch(*[(b"", 0, 0, None)] * count))
        bench.one(nack(*bench.take(count), to_dead_letter=True))

    def test_all_at_once(self, bench: QueueBench) -> None:
        self.bury(bench, 3)
        assert bench.one(requeue_after(0)) == (0, 3)
        assert bench.taken(5) == [(1, 2, 1), (2, 2, 1), (3, 2, 1)]

    def test_some_after_a_delay(self, bench: QueueBench) -> None:
        self.bury(bench, 3)
        assert bench.one(requeue_after(50, 3, 1, 3, 9)) == (0, 2)
        assert bench.counts() == Counts(delayed=2, dead=1)
        assert bench.taken(5, at_ms=49) == []
        assert bench.taken(5, at_ms=50) == [(1, 2, 1), (3, 2, 1)]

    def test_an_unknown_queue_has_none(self, bench: QueueBench) -> None:
        assert bench.one(requeue_after(0)) == (0, 0)
        assert bench.one(settle((1, 1, DONE, None))) == COUNTS


class TestLargeMessages:
    """Some clients read only short answers."""

    def test_what_is_behind_one_is_delivered(self, bench: QueueBench) -> None:
        bench.run(enqueue(bytes(300)), enqueue(bytes(300)), enqueue(b"a"), enqueue(priority=9))
        assert bench.taken(5, max_bytes=200) == [(3, 1, 1), (4, 1, 1)]
        assert bench.taken(5) == [(1, 1, 1), (2, 1, 1)], "others can read them"

    @pytest.mark.parametrize("delivery", [0, DELIVERY_CONSUME])
    def test_it_is_refused_only_if_there_is_no_other(
        self, bench: QueueBench, delivery: int
    ) -> None:
        bench.run(configure(delivery, max_attempts=2), enqueue(bytes(300)), enqueue())
        assert bench.one(dequeue(5, max_bytes=200))[0] == 0
        for _ in range(2):
            result = bench.one(dequeue(5, max_bytes=200))
            assert result[0] == Reason.FIELD_TOO_LONG
            assert isinstance(result[1], bytes)
            assert b"message 1 has 300 bytes" in result[1]
        assert bench.dead() == [1]

    def test_many_of_them_do_not_block_the_queue_either(self, bench: QueueBench) -> None:
        bench.run(configure(max_attempts=1), *(enqueue(bytes(300)) for _ in range(LARGE_MAX + 2)))
        bench.one(enqueue(b"a"))
        answers = [bench.one(dequeue(max_bytes=200))[0] for _ in range(4)]
        assert answers == [Reason.FIELD_TOO_LONG] * 3 + [0]

    def test_looks_show_what_is_behind_one(self, bench: QueueBench) -> None:
        bench.run(enqueue(bytes(300)), enqueue(b"a"))
        assert bench.seen(max_bytes=200) == [2]
        bench.one(nack(*bench.take(2), to_dead_letter=True))
        assert bench.seen(max_bytes=200, dead=True) == [2]


class TestDeduplication:
    """When a key is free again."""

    def again(self, bench: QueueBench, *, at_ms: int = 0) -> bool:
        """Whether another message with the key is a repetition."""
        result = bench.one(enqueue(dedup=b"k"), at_ms=at_ms)
        return len(result) > 2

    def test_a_repetition_says_so(self, bench: QueueBench) -> None:
        assert bench.one(enqueue(dedup=b"k")) == (0, 1)
        assert bench.one(enqueue(dedup=b"k")) == (0, 1, 1)
        items = ((b"", 0, 0, b"n"), (b"", 0, 0, b"k"), (b"", 0, 0, None), (b"", 0, 0, b"n"))
        assert bench.one(batch(*items)) == (0, (2, 1, 3, 2), (0, 1, 0, 1))
        assert bench.one(batch((b"", 0, 0, None))) == (0, (4,))

    def test_a_purged_message_frees_its_key_at_once(self, bench: QueueBench) -> None:
        bench.run(enqueue(dedup=b"k"), enqueue(dedup=b"leased"), enqueue(dedup=b"late", delay_ms=9))
        bench.take()
        results = bench.run(purge(), *(enqueue(dedup=key) for key in (b"k", b"leased", b"late")))
        assert results[1:] == [(0, 4), (0, 5), (0, 6)]
        for _ in range(3):
            bench.run()
        assert self.again(bench), "the rows of the purged message go, not that of the new one"

    def test_an_acknowledged_message_keeps_it_also_after_a_purge(self, bench: QueueBench) -> None:
        bench.run(enqueue(dedup=b"k"), enqueue())
        bench.take()
        bench.run(ack(1), purge())
        assert self.again(bench, at_ms=299_999)
        assert not self.again(bench, at_ms=300_000)

    def test_a_purged_dead_letter_frees_it(self, bench: QueueBench) -> None:
        bench.run(enqueue(dedup=b"k"), enqueue())
        bench.take()
        bench.run(nack(1, to_dead_letter=True), purge())
        assert self.again(bench), "the dead letter is still there"
        bench.one(requeue_after(0))
        assert self.again(bench)
        bench.one(purge())
        assert not self.again(bench)

    def test_a_dead_letter_that_comes_back_after_a_purge_keeps_it(self, bench: QueueBench) -> None:
        bench.run(enqueue(dedup=b"k"), enqueue())
        assert bench.taken() == [(1, 1, 1)]
        bench.run(nack(1, to_dead_letter=True), purge(), settle((1, 1, UNSEEN, None)))
        assert bench.counts() == Counts(ready=1)
        assert self.again(bench)

    def test_the_oldest_dead_letter_frees_it_when_it_is_dropped(
        self, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        bench = QueueBench()
        bench.rise(KEPT_DEAD_LETTERS - 1)
        monkeypatch.setattr(queue_moves, "DEAD_MAX", 1)
        bench.run(enqueue(dedup=b"k"), enqueue())
        bench.take(2)
        bench.one(nack(1, to_dead_letter=True))
        assert self.again(bench)
        bench.one(nack(2, to_dead_letter=True))
        assert not self.again(bench)

    def test_a_dropped_dead_letter_leaves_it_to_a_newer_message(self, monkeypatch):
        bench = QueueBench()
        bench.rise(KEPT_DEAD_LETTERS - 1)
        monkeypatch.setattr(queue_moves, "DEAD_MAX", 1)
        bench.run(enqueue(dedup=b"k"), enqueue())
        bench.take()
        bench.one(nack(1, to_dead_letter=True))
        assert not self.again(bench, at_ms=300_000)
        assert bench.take(at_ms=300_000) == [2]
        bench.one(nack(2, to_dead_letter=True), at_ms=300_000)
        assert self.again(bench, at_ms=300_000)

    def test_a_delayed_message_keeps_it_until_it_was_delivered(self, bench: QueueBench) -> None:
        bench.one(enqueue(dedup=b"k", delay_ms=600_000))
        bench.crash()
        assert self.again(bench, at_ms=599_999)
        assert self.again(bench, at_ms=900_000), "it is late, but was not delivered yet"
        assert bench.take(at_ms=900_000) == [1]
        assert not self.again(bench, at_ms=900_000)

    def test_a_short_delay_does_not_shorten_the_window(self, bench: QueueBench) -> None:
        bench.one(enqueue(dedup=b"k", delay_ms=10))
        assert bench.take(at_ms=10) == [1]
        bench.one(ack(1), at_ms=10)
        assert self.again(bench, at_ms=299_999)
        assert not self.again(bench, at_ms=300_000)

    def test_a_purge_takes_the_keys_of_delayed_messages_with_it(self, bench: QueueBench) -> None:
        bench.one(batch(*((b"", 0, 600_000, b"%d" % number) for number in range(600))))
        bench.one(purge())
        for _ in range(10):
            bench.run()
        assert bench.rows() == bench.rows(Table.TIMERS, Table.GARBAGE) == 0

    def test_consumed_messages_keep_it(self, bench: QueueBench) -> None:
        bench.run(configure(DELIVERY_CONSUME), enqueue(dedup=b"k"), dequeue())
        assert self.again(bench)
        assert not self.again(bench, at_ms=300_000)

    def test_messages_from_before_level_5_keep_it(self) -> None:
        bench = QueueBench()
        bench.one(enqueue(dedup=b"k"))
        bench.rise()
        bench.one(purge())
        assert self.again(bench)
        assert not self.again(bench, at_ms=300_000)
