"""Blocked dequeues: which one gets a message, also when one of them ends."""

from __future__ import annotations

import pytest

from cluster.config.node import Limits
from flo.wire.messages.core import CallContext
from flo.wire.messages.queue import (
    QueueDequeue,
    QueueDlqRequeue,
    QueueEnqueue,
    QueueEnqueueBatch,
    QueueItem,
    QueueMessages,
    QueueNack,
)
from tests.unit.node.queue_kit import (
    NS,
    Q,
    both_nodes,
    enqueue,
    leader,
    queue_cluster,
    stats,
    taken,
    wait,
    wake_in_vain,
    write_while,
)
from tests.unit.node.small_cluster import SmallCluster

LEASE_S = 30.0


@pytest.fixture
def cluster() -> SmallCluster:
    return queue_cluster()


@both_nodes
class TestWaiting:
    def test_blocked_dequeue_is_woken_by_an_enqueue(self, cluster: SmallCluster, node: int) -> None:
        answers = wait(cluster, node)
        cluster.run(QueueEnqueue(NS, b"other", b"m"))
        assert not answers.given
        enqueue(cluster, b"m")
        assert taken(answers.answer) == [b"m"]

    def test_blocked_dequeue_is_woken_by_the_end_of_a_delay(
        self, cluster: SmallCluster, node: int
    ) -> None:
        answers = wait(cluster, node)
        cluster.run(QueueEnqueue(NS, Q, b"m", delay_ms=500))
        cluster.tick(0.48)
        assert not answers.given
        cluster.tick(0.02)
        assert taken(answers.answer) == [b"m"]

    def test_blocked_dequeue_is_woken_by_the_end_of_a_lease(
        self, cluster: SmallCluster, node: int
    ) -> None:
        enqueue(cluster, b"m")
        cluster.run(QueueDequeue(NS, Q))
        answers = wait(cluster, node)
        cluster.tick(LEASE_S - 1)
        assert not answers.given
        cluster.tick(1.0)
        assert taken(answers.answer) == [b"m"]

    def test_blocked_dequeue_is_woken_by_a_requeued_message(
        self, cluster: SmallCluster, node: int
    ) -> None:
        enqueue(cluster, b"m")
        cluster.run(QueueDequeue(NS, Q))
        answers = wait(cluster, node)
        cluster.run(QueueNack(NS, Q, (1,), to_dead_letter=True))
        assert not answers.given
        cluster.run(QueueDlqRequeue(NS, Q, (1,)))
        assert taken(answers.answer) == [b"m"]

    def test_blocked_dequeue_is_empty_at_its_deadline(
        self, cluster: SmallCluster, node: int
    ) -> None:
        context = CallContext(deadline_ms=500)
        answers = cluster.start(QueueDequeue(NS, Q, 1, 60_000), node=node, context=context)
        cluster.settle()
        cluster.tick(0.44)
        assert not answers.given
        cluster.tick(0.02)
        assert answers.answer == QueueMessages(()), "a little earlier, to arrive in time"

    def test_blocked_dequeue_is_empty_after_its_wait_time(
        self, cluster: SmallCluster, node: int
    ) -> None:
        answers = wait(cluster, node, wait_ms=1000)
        cluster.tick(1.1)
        assert answers.answer == QueueMessages(())
        enqueue(cluster, b"m")
        assert stats(cluster) == (1, 0, 0, 0)

    def test_cancelled_dequeue_takes_nothing(self, cluster: SmallCluster, node: int) -> None:
        answers, other = wait(cluster, node), wait(cluster, node)
        assert answers.call is not None
        answers.call.cancel()
        cluster.settle()
        enqueue(cluster, b"m")
        assert taken(other.answer) == [b"m"]
        assert not answers.given
        assert stats(cluster) == (0, 0, 1, 0)

    def test_blocked_dequeues_are_served_in_order(self, cluster: SmallCluster, node: int) -> None:
        answers = [wait(cluster, node) for _ in range(4)]
        for number in range(4):
            enqueue(cluster, b"%d" % number)
            assert [bool(each.given) for each in answers] == [n <= number for n in range(4)]
        assert [taken(each.answer) for each in answers] == [[b"0"], [b"1"], [b"2"], [b"3"]]

    def test_a_batch_serves_as_many_as_it_can(self, cluster: SmallCluster, node: int) -> None:
        answers = [wait(cluster, node) for _ in range(6)]
        cluster.run(QueueEnqueueBatch(NS, Q, tuple(QueueItem(b"%d" % n) for n in range(4))))
        assert [taken(each.answer) for each in answers[:4]] == [[b"0"], [b"1"], [b"2"], [b"3"]]
        assert not answers[4].given
        assert not answers[5].given
        enqueue(cluster, b"4", b"5")
        assert [taken(each.answer) for each in answers[4:]] == [[b"4"], [b"5"]]

    def test_dequeue_woken_for_nothing_keeps_its_place(
        self, cluster: SmallCluster, node: int
    ) -> None:
        first, second = wait(cluster, node), wait(cluster)
        passing = QueueEnqueueBatch(NS, Q, (QueueItem(b"0"),)), QueueDequeue(NS, Q)
        _, quicker = map(cluster.start, passing)
        cluster.settle()
        assert taken(quicker.answer) == [b"0"]
        enqueue(cluster, b"2")
        assert taken(first.answer) == [b"2"]
        assert not second.given

    def test_only_as_many_dequeues_run_as_there_are_messages(
        self, cluster: SmallCluster, node: int
    ) -> None:
        waiting = [wait(cluster, node) for _ in range(20)]
        partition = leader(cluster)
        before = partition.commands_applied
        enqueue(cluster, b"m")
        opened, enqueued, dequeued = 1, 1, 1
        assert partition.commands_applied <= before + opened + enqueued + dequeued
        assert sum(len(each.given) for each in waiting) == 1
        before = partition.commands_applied
        cluster.tick()
        assert partition.commands_applied == before

    def test_new_blocking_dequeue_queues_behind_earlier_ones(
        self, cluster: SmallCluster, node: int
    ) -> None:
        first = wait(cluster, node)
        warm = wait(cluster)
        enqueue(cluster, b"0", b"1")
        assert first.given
        assert warm.given
        first = wait(cluster, node)
        enqueued = cluster.start(QueueEnqueue(NS, Q, b"2"))
        newcomer = cluster.start(QueueDequeue(NS, Q, 1, 60_000))
        cluster.settle()
        assert enqueued.given
        assert taken(first.answer) == [b"2"]
        assert not newcomer.given
        enqueue(cluster, b"3")
        assert taken(newcomer.answer) == [b"3"]

    def test_dequeue_without_wait_takes_an_available_message(
        self, cluster: SmallCluster, node: int
    ) -> None:
        first = wait(cluster, node)
        cluster.run(QueueDequeue(NS, Q))
        cluster.start(QueueEnqueue(NS, Q, b"m"))
        hasty = cluster.start(QueueDequeue(NS, Q))
        cluster.settle()
        assert taken(hasty.answer) == [b"m"]
        assert not first.given

    def test_temporarily_refused_dequeue_is_retried(self, cluster: SmallCluster, node: int) -> None:
        first, second = wait(cluster, node), wait(cluster, node)
        wake_in_vain(cluster, leader(cluster), QueueEnqueue(NS, Q, b"m"))
        assert not first.given
        assert stats(cluster) == (1, 0, 0, 0)
        cluster.tick()
        assert taken(first.answer) == [b"m"]
        assert not second.given

    def test_dequeue_cancelled_before_its_proposal_wakes_the_next(
        self, cluster: SmallCluster, node: int
    ) -> None:
        first, second = wait(cluster, node), wait(cluster, node)
        partition = leader(cluster)
        cluster.run(QueueEnqueue(NS, Q, b"a message that brings a session"))
        assert first.given
        third = wait(cluster, node)
        cluster.start(QueueEnqueue(NS, Q, b"m"))
        while len(partition.waiting) == 2:
            cluster.nodes[1].callbacks.popleft()()
        assert second.call is not None
        second.call.cancel()
        while cluster.on_wire:
            cluster.step()
        partition.applying.disk_full = True
        cluster.settle()
        partition.applying.disk_full = False
        cluster.tick()
        assert taken(third.answer) == [b"m"]

    @pytest.mark.parametrize("ended", ["goes away", "stops", "has no time left"])
    def test_message_of_a_refused_dequeue_goes_to_the_next_one(
        self, cluster: SmallCluster, node: int, ended: str
    ) -> None:
        first, second = wait(cluster, node, wait_ms=1000), wait(cluster, node)
        wake_in_vain(cluster, leader(cluster), QueueEnqueue(NS, Q, b"m"))
        leader(cluster).log_too_long = True
        assert first.call is not None
        if ended == "goes away":
            first.call.cancel()
        elif ended == "stops":
            first.call.stop_waiting()
        cluster.settle()
        cluster.tick(0.02 if ended != "has no time left" else 1.1)
        cluster.tick()
        assert first.given or ended == "goes away"
        leader(cluster).log_too_long = False
        cluster.tick()
        assert taken(second.answer) == [b"m"]

    def test_dequeue_moving_to_another_leader_wakes_no_other_at_once(
        self, cluster: SmallCluster, node: int, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """Otherwise hundreds of calls would end recursively."""
        for _ in range(3):
            wait(cluster, node)
        partition = leader(cluster)
        with monkeypatch.context() as patched:
            patched.setattr(partition, "is_stopped", True)
            partition.waiting.wake({b"q" + NS + b"\x00" + Q: 1})
            assert len(partition.waiting) == 2

    def test_failed_leadership_transfer_keeps_the_order(
        self, cluster: SmallCluster, node: int
    ) -> None:
        first, second = wait(cluster, node), wait(cluster, node)
        group = leader(cluster).group

        def move(moves: bool) -> None:
            group._transfer_to = 2 if moves else 0

        write_while(cluster, QueueEnqueue(NS, Q, b"m"), move)
        assert not first.given
        cluster.tick()
        assert taken(first.answer) == [b"m"]
        assert not second.given

    def test_dequeue_keeps_its_place_while_it_is_tried(self, node: int) -> None:
        cluster = SmallCluster(owners=(1, 1, 1, 1), limits=Limits(partition_waiting_max=1))
        first = wait(cluster, node)
        cluster.start(QueueEnqueue(NS, Q, b"m"))
        hasty = cluster.start(QueueDequeue(NS, Q))
        cluster.settle()
        assert taken(hasty.answer) == [b"m"]
        assert not first.given
        enqueue(cluster, b"m2")
        assert taken(first.answer) == [b"m2"]
