"""Dead letters, and purging a queue."""

from __future__ import annotations

from itertools import pairwise

import pytest

from cluster.levels import KEPT_DEAD_LETTERS
from cluster.primitives.queue import moves as queue_moves
from cluster.primitives.queue import purge as queue_purge
from cluster.primitives.queue.dedup import DEDUP_MS
from cluster.state.garbage import ROWS_PER_ENTRY, ROWS_PER_ROW
from cluster.state.store import Table
from tests.support.builds import interpreted_only
from tests.unit.state.queue_bench import (
    QUEUE_TABLES,
    Counts,
    QueueBench,
    ack,
    batch,
    delete,
    dequeue,
    dlq_purge,
    enqueue,
    nack,
    purge,
    requeue,
    requeue_after,
)

LEASE_MS = 30_000


@pytest.fixture
def bench() -> QueueBench:
    return QueueBench()


def bury(bench: QueueBench, *sequences: int) -> None:
    """The first messages die in this order."""
    bench.take(len(sequences))
    bench.one(nack(*sequences, to_dead_letter=True))


class TestDeadLetters:
    def test_dead_letters_are_listed_oldest_first(self, bench: QueueBench) -> None:
        bench.run(enqueue(b"a", priority=3), enqueue(b"b", priority=3), enqueue(b"c", priority=4))
        bury(bench, 2, 1)
        bury(bench, 3)
        assert bench.dead() == [2, 1, 3]
        assert bench.dead(2) == [2, 1]
        assert bench.counts() == Counts(dead=3)

    def test_dead_letters_stay_until_requeued_or_purged(self, bench: QueueBench) -> None:
        bench.one(enqueue())
        bury(bench, 1)
        bench.run(ack(1), nack(1), at_ms=10 * DEDUP_MS)
        bench.restart()
        assert bench.dead() == [1]
        assert bench.take() == []

    def test_requeued_message_starts_without_deliveries(self, bench: QueueBench) -> None:
        bench.run(enqueue(b"a", priority=9), enqueue(b"b"), enqueue(b"c"))
        bury(bench, 2, 3)
        assert bench.one(requeue(3, 3, 99, 1)) == (0,)
        assert bench.dead() == [2]
        assert bench.counts() == Counts(ready=2, dead=1)
        messages = bench.messages(bench.one(dequeue(5)))
        assert [message[:2] + message[3:] for message in messages] == [
            (3, b"c", 1, 0),
            (1, b"a", 1, 9),
        ]

    def test_requeued_message_can_become_the_newest_dead_letter(self, bench: QueueBench) -> None:
        bench.run(enqueue(), enqueue())
        bury(bench, 1, 2)
        bench.one(requeue(1))
        bury(bench, 1)
        assert bench.dead() == [2, 1]

    def test_below_level_20_the_oldest_is_deleted_beyond_the_limit(
        self, bench: QueueBench, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(queue_moves, "DEAD_MAX", 2)
        bench.run(*(enqueue() for _ in range(4)))
        bury(bench, 3, 1, 2)
        assert bench.dead() == [1, 2]
        assert bench.counts() == Counts(ready=1, dead=2)
        assert bench.rows(Table.QUEUE_BODY) == 3

    @pytest.mark.parametrize(
        ("level", "kept", "oldest"),
        [(KEPT_DEAD_LETTERS - 1, 10_000, 11), (KEPT_DEAD_LETTERS, 10_010, 1)],
    )
    def test_more_than_ten_thousand(self, bench: QueueBench, level, kept, oldest) -> None:
        bench.rise(level)
        for _ in range(11):
            bench.one(batch(*[(b"", 0, 0, None)] * 910))
            while taken := bench.take(100):
                bench.one(nack(*taken, to_dead_letter=True))
        assert bench.counts() == Counts(dead=kept)
        assert bench.dead(1) == [oldest]

    def test_dead_letters_can_be_purged(self, bench: QueueBench) -> None:
        bench.run(enqueue(), enqueue(), enqueue())
        bury(bench, 1, 2)
        assert bench.one(dlq_purge()) == (0, 2)
        assert bench.one(dlq_purge()) == (0, 0)
        assert bench.counts() == Counts(ready=1)
        assert bench.rows() == 2

    def test_unknown_queue_has_no_dead_letters(self, bench: QueueBench) -> None:
        assert bench.run(requeue(1), dlq_purge()) == [(0,), (0, 0)]


class TestManyDeadLetters:
    """Too many for one entry: the even ones of the first 1,200 messages are dead."""

    @pytest.fixture
    def bench(self, monkeypatch: pytest.MonkeyPatch) -> QueueBench:
        monkeypatch.setattr(queue_purge, "WALKED_MAX", 10)
        monkeypatch.setattr(queue_purge, "QUEUE_SEQUENCES_MAX", 10)
        bench = QueueBench()
        bench.rise()
        for first in (1, 601):
            bench.one(batch(*[(b"x", 0, 0, b"%d" % (first + at)) for at in range(600)]))
        bench.run(*[dequeue(100)] * 12)
        bench.one(nack(*range(2, 1201, 2), to_dead_letter=True))
        bench.one(nack(*range(1, 600, 2)))
        assert bench.counts() == Counts(ready=300, leased=300, dead=600)
        return bench

    def tidy(self, bench: QueueBench) -> None:
        bench.restart()
        assert bench.rows(Table.GARBAGE), "the rows go little by little"
        while bench.rows(Table.GARBAGE):
            bench.run()

    @interpreted_only("it lowers the dead letters of a request")
    def test_a_request_requeues_the_oldest(self, bench: QueueBench) -> None:
        assert bench.one(requeue_after(0)) == (0, 10)
        assert bench.dead(1) == [22]

    def test_purged_ones_are_gone_before_their_rows(self, bench: QueueBench) -> None:
        assert bench.one(dlq_purge()) == (0, 600)
        results = bench.run(requeue(1200), enqueue(dedup=b"1200"), nack(1199, to_dead_letter=True))
        assert results[1] == (0, 1201)
        assert bench.dead() == [1199]
        self.tidy(bench)
        assert bench.dead() == [1199]
        assert bench.counts() == Counts(ready=301, leased=299, dead=1)
        assert bench.rows(Table.QUEUE_BODY) == bench.rows(Table.QUEUE_DEDUP) == 601
        assert bench.one(enqueue(dedup=b"1200")) == (0, 1201, 1)

    def test_a_purge_of_the_others_keeps_them(self, bench: QueueBench) -> None:
        assert bench.run(purge(), requeue(1200)) == [(0, 600), (0,)]
        assert bench.rows(Table.GARBAGE) <= 2, "not a range between every two dead letters"
        self.tidy(bench)
        assert bench.rows(Table.QUEUE_BODY) == 600
        assert (bench.peeked(), bench.dead()) == ([1200], list(range(2, 1200, 2)))

    def test_a_deleted_queue_leaves_no_rows(self, bench: QueueBench) -> None:
        bench.one(delete(force=True))
        self.tidy(bench)
        assert bench.rows(Table.QUEUE_BODY, Table.QUEUE_STATE, Table.QUEUE_DEAD) == 0


class TestPurge:
    def test_purge_keeps_dead_letters_only(self, bench: QueueBench) -> None:
        bench.run(*(enqueue(b"%d" % number) for number in range(1, 8)))
        bury(bench, 1, 2, 3)
        bench.one(requeue(2))
        bench.one(enqueue(b"8", delay_ms=100))
        bench.take()
        assert bench.counts() == Counts(ready=4, delayed=1, leased=1, dead=2)
        assert bench.one(purge()) == (0, 6)
        assert bench.counts() == Counts(dead=2)
        bench.run()
        assert bench.rows(Table.QUEUE_BODY) == 2
        assert bench.rows(Table.TIMERS, Table.GARBAGE, Table.QUEUE_READY) == 0
        bench.one(requeue(1, 3))
        assert [message[1] for message in bench.peek()] == [b"1", b"3"]

    def test_purged_messages_are_not_delivered(self, bench: QueueBench) -> None:
        bench.run(enqueue(), enqueue(), enqueue())
        results = bench.run(dequeue(), purge(), enqueue(), dequeue(2))
        assert [message[0] for message in bench.messages(results[3])] == [4]

    def test_messages_enqueued_after_a_purge_stay(self, bench: QueueBench) -> None:
        results = bench.run(enqueue(), purge(), enqueue(b"new"), purge(), enqueue(b"newer"))
        assert results == [(0, 1), (0, 1), (0, 2), (0, 1), (0, 3)]
        bench.run()
        assert [message[:2] for message in bench.peek()] == [(3, b"newer")]
        assert bench.rows(Table.QUEUE_BODY, Table.QUEUE_READY) == 2

    def test_timers_of_purged_messages_do_nothing(self, bench: QueueBench) -> None:
        bench.run(*(enqueue(delay_ms=LEASE_MS) for _ in range(ROWS_PER_ENTRY + 5)), enqueue())
        bench.take()
        bench.one(purge())
        assert bench.rows(Table.TIMERS) > 0, "its rows go little by little"
        bench.one(ack(1), at_ms=LEASE_MS)
        for _ in range(4):
            bench.run(at_ms=LEASE_MS)
        assert bench.counts() == Counts()
        assert bench.rows(*QUEUE_TABLES, Table.TIMERS, Table.GARBAGE) == 0

    def test_distant_timers_of_purged_messages_are_deleted(self, bench: QueueBench) -> None:
        bench.run(enqueue(delay_ms=100 * 365 * 86_400_000), purge())
        bench.run()
        assert bench.rows(Table.TIMERS) == 0

    def test_log_entry_deletes_a_limited_number_of_purged_rows(self, bench: QueueBench) -> None:
        bench.one(batch(*[(b"", 0, 0, None)] * 1000))
        left = [bench.rows(Table.QUEUE_BODY, Table.QUEUE_READY)]
        bench.one(purge())
        while bench.rows(Table.GARBAGE):
            left.append(bench.rows(Table.QUEUE_BODY, Table.QUEUE_READY))
            bench.restart()
            bench.run()
        assert bench.rows() == 0
        steps = [before - after for before, after in pairwise(left)]
        assert max(steps) <= ROWS_PER_ENTRY + ROWS_PER_ROW

    def test_deduplication_goes_on(self, bench: QueueBench) -> None:
        bench.run(enqueue(dedup=b"k"), purge())
        assert bench.one(enqueue(dedup=b"k")) == (0, 1)

    def test_purged_rows_do_not_pile_up(self, bench: QueueBench) -> None:
        left: list[int] = []
        for _ in range(20):
            bench.run(batch(*[(b"", 0, 0, None)] * 300), purge())
            left.append(bench.rows(*QUEUE_TABLES, Table.GARBAGE))
        assert max(left) <= 300

    def test_a_long_name_may_be_purged(self, bench: QueueBench) -> None:
        name = b"n" * 3000
        bench.run(enqueue(queue=name), enqueue(queue=name, delay_ms=5))
        assert bench.one(purge(queue=name)) == (0, 2)
        bench.one(enqueue(queue=name, delay_ms=5))
        bench.run(at_ms=10)
        assert bench.counts(queue=name) == Counts(ready=1)
