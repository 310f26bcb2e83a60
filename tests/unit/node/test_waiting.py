"""Blocked calls: woken by the change itself, in order, and removed when they end."""

from __future__ import annotations

import pytest

from cluster.config.node import Limits
from cluster.partition.waiting import BlockedCalls
from flo.wire.messages.core import (
    Body,
    CallContext,
    KvDelete,
    KvGet,
    KvPut,
    OpenSession,
    SessionOpened,
    Stored,
    Value,
)
from flo.wire.routing import partition_of
from flo.wire.status import Ran, Reason, Refusal
from tests.unit.node.small_cluster import Answers, SmallCluster
from tests.unit.node.waiting_kit import Looked, Sleeper

NS = b"default"


def sleepers(waiting: BlockedCalls, count: int, *, is_write: bool = True) -> list[Sleeper]:
    made = [Sleeper(str(n), b"t", is_write=is_write) for n in range(count)]
    order: list[str] = []
    for each in made:
        each.order = order
        assert waiting.park(each)
    return made


class TestWaiting:
    def test_writes_wake_in_order_up_to_the_number_served(self) -> None:
        waiting = BlockedCalls(10)
        made = sleepers(waiting, 4)
        waiting.wake({b"t": 2, b"other": 5})
        assert made[0].order == ["0", "1"]
        assert len(waiting) == 2

    def test_all_reads_of_a_topic_are_woken(self) -> None:
        waiting = BlockedCalls(10)
        made = sleepers(waiting, 4, is_write=False)
        waiting.wake({b"t": 1})
        assert made[0].order == ["0", "1", "2", "3"]

    def test_call_woken_for_nothing_keeps_its_place(self) -> None:
        waiting = BlockedCalls(10)
        made = sleepers(waiting, 3)
        waiting.wake({b"t": 2})
        waiting.park(made[1])
        waiting.park(made[0])
        waiting.wake({b"t": 3})
        assert made[0].order == ["0", "1", "0", "1", "2"]

    def test_a_wider_topic_wakes_each_narrow_one(self) -> None:
        waiting = BlockedCalls(10)
        first, second = Sleeper("a", b"g1", b"s"), Sleeper("b", b"g1", b"s")
        other = Sleeper("c", b"g2", b"s")
        for each in (first, second, other):
            waiting.park(each)
        waiting.wake({b"s": 1})
        assert [each.heard for each in (first, second, other)] == [["woken"], [], ["woken"]]
        waiting.wake({b"g1": 1})
        assert second.heard == ["woken"]

    def test_calls_of_one_line_share_the_number_served(self) -> None:
        """Each of them can also be woken by its own topic."""
        waiting = BlockedCalls(10)
        order: list[str] = []
        for name, line in (("d", b"g1"), ("c", b"g1"), ("b", b"g2"), ("a", b"g1")):
            call = Sleeper(name, line + name.encode(), line, b"s")
            call.order = order
            waiting.park(call)
        waiting.wake({b"g1a": 1})
        assert order == ["a"]
        waiting.wake({b"s": 1})
        assert sorted(order) == ["a", "b", "d"]
        waiting.wake({b"g1": 1})
        assert order[-1] == "c"
        assert len(waiting) == 0

    def test_cancelled_call_is_not_woken(self) -> None:
        waiting = BlockedCalls(10)
        made = sleepers(waiting, 2)
        waiting.cancel(made[0])
        waiting.wake({b"t": 1})
        waiting.tick(100.0)
        assert [each.heard for each in made] == [[], ["woken"]]
        assert len(waiting) == 0

    def test_call_ends_at_its_deadline(self) -> None:
        waiting = BlockedCalls(10)
        short, long = Sleeper("short", b"t", until=5.0), Sleeper("long", b"t", until=6.0)
        for each in (long, short):
            waiting.park(each)
        waiting.tick(5.0)
        assert (short.heard, long.heard) == (["over"], [])

    def test_number_of_parked_calls_is_limited(self) -> None:
        waiting = BlockedCalls(1)
        assert waiting.park(Sleeper("a", b"t"))
        assert not waiting.park(Sleeper("b", b"t"))

    def test_call_parked_before_keeps_its_place_beyond_the_limit(self) -> None:
        waiting = BlockedCalls(1)
        first = Sleeper("a", b"t")
        waiting.park(first)
        waiting.wake({b"t": 1})
        assert waiting.park(Sleeper("b", b"t"))
        assert waiting.park(first)
        assert not waiting.park(Sleeper("c", b"t"))

    def test_call_that_takes_nothing_has_the_tick_wake_the_next(self) -> None:
        waiting = BlockedCalls(10)
        made = sleepers(waiting, 3)
        waiting.wake({b"t": 1})
        waiting.wake_later(b"t")
        assert made[0].order == ["0"]
        waiting.tick(1.0)
        assert made[0].order == ["0", "1"]
        waiting.tick(2.0)
        assert made[0].order == ["0", "1"]

    def test_held_call_is_retried_by_the_tick_only(self) -> None:
        waiting = BlockedCalls(2)
        made = sleepers(waiting, 1)
        held, more = Sleeper("held", b"h"), Sleeper("more", b"h")
        assert waiting.hold(held)
        assert not waiting.hold(more)
        assert not waiting.has_any(b"h")
        waiting.wake({b"h": 1})
        assert held.heard == []
        waiting.tick(1.0)
        waiting.tick(2.0)
        assert (held.heard, len(waiting)) == (["again"], 1)
        assert made[0].heard == []

    def test_held_call_can_be_cancelled_or_time_out(self) -> None:
        waiting = BlockedCalls(10)
        made = [Sleeper(str(n), b"t", until=5.0 + n) for n in range(3)]
        for each in made:
            waiting.hold(each)
        waiting.cancel(made[1])
        waiting.tick(5.0)
        assert [each.heard for each in made] == [["over"], [], ["again"]]
        waiting.hold(made[2])
        assert waiting.take_all() == [made[2]]
        waiting.tick(6.0)
        assert made[2].heard == ["again"]

    def test_held_calls_are_retried_in_turn(self) -> None:
        waiting = BlockedCalls(1000)
        made = [Sleeper(str(n), b"t") for n in range(300)]
        for each in made:
            waiting.hold(each)
        waiting.tick(1.0)
        for each in made[:256]:
            waiting.hold(each)
        waiting.tick(2.0)
        assert all(each.heard for each in made)

    def test_woken_call_knows_the_line_of_the_next(self) -> None:
        waiting = BlockedCalls(10)
        calls = [Sleeper(name, b"g" + name.encode(), b"g", b"s") for name in ("a", "b", "c")]
        for each in calls:
            waiting.park(each)
        for topic in (b"ga", b"g", b"s"):
            waiting.wake({topic: 1})
        assert [each.line for each in calls] == [b"ga", b"g", b"g"]

    def test_wake_inspects_only_the_calls_it_wakes(self) -> None:
        waiting = BlockedCalls(100)
        made = [Looked(str(n), b"t") for n in range(100)]
        for each in made:
            waiting.park(each)
        waiting.wake({b"t": 1})
        assert sum(each.looks for each in made) <= 2

    def test_pending_wakes_are_dropped_when_leadership_ends(self) -> None:
        waiting = BlockedCalls(10)
        waiting.wake_later(b"t")
        waiting.take_all()
        made = sleepers(waiting, 1)
        waiting.tick(1.0)
        assert made[0].order == []

    def test_ended_calls_leave_no_memory(self) -> None:
        waiting = BlockedCalls(10)
        for number in range(5000):
            call = Sleeper(str(number), b"t%d" % number, b"s")
            waiting.park(call)
            waiting.cancel(call)
        size = sum(len(getattr(waiting, name)) for name in ("_ends", "_parked", "_subtopics"))
        assert size < 1500

    def test_calls_move_to_a_new_leader_in_order(self) -> None:
        waiting = BlockedCalls(10)
        made = sleepers(waiting, 3)
        waiting.wake({b"t": 1})
        waiting.park(made[0])
        assert waiting.take_all() == made
        assert len(waiting) == 0


@pytest.fixture
def cluster() -> SmallCluster:
    return SmallCluster()


def not_found(answer: object) -> bool:
    return isinstance(answer, Refusal) and answer.reason is Reason.NOT_FOUND


def calls_waiting(cluster: SmallCluster) -> int:
    nodes = cluster.nodes.values()
    return sum(len(each.waiting) for node in nodes for each in node.partitions.values())


def start(cluster: SmallCluster, body: Body, node: int = 1) -> Answers:
    answers = cluster.start(body, node=node)
    cluster.settle()
    return answers


@pytest.mark.parametrize("node", [1, 2], ids=["at the leader", "at another node"])
class TestWaitingGet:
    def test_existing_key_is_returned_at_once(self, cluster: SmallCluster, node: int) -> None:
        cluster.run(KvPut(NS, b"k", b"v"))
        assert start(cluster, KvGet(NS, b"k", 1000), node).answer == Value(1, b"v")

    def test_blocked_get_is_woken_by_a_put(self, cluster: SmallCluster, node: int) -> None:
        answers = start(cluster, KvGet(NS, b"k", 1000), node)
        cluster.run(KvPut(NS, b"other", b"v"))
        assert not answers.given
        cluster.run(KvPut(NS, b"k", b"v"))
        assert answers.answer in (Value(1, b"v"), Value(2, b"v"))

    def test_blocked_get_is_not_found_after_its_wait_time(
        self, cluster: SmallCluster, node: int
    ) -> None:
        answers = start(cluster, KvGet(NS, b"k", 1000), node)
        cluster.tick(0.9)
        assert not answers.given
        cluster.tick(0.2)
        assert not_found(answers.answer)
        cluster.tick(100)
        assert len(answers.given) == 1

    def test_get_can_wait_for_a_change_of_an_existing_key(
        self, cluster: SmallCluster, node: int
    ) -> None:
        cluster.run(KvPut(NS, b"k", b"1"))
        answers = start(cluster, KvGet(NS, b"k", 1000, wait_for_change=True), node)
        assert not answers.given
        cluster.run(KvDelete(NS, b"k"))
        assert not answers.given
        cluster.run(KvPut(NS, b"k", b"2"))
        assert answers.answer == Value(3, b"2")

    def test_cancelled_get_is_removed(self, cluster: SmallCluster, node: int) -> None:
        answers = start(cluster, KvGet(NS, b"k", 1000), node)
        assert answers.call is not None
        answers.call.cancel()
        cluster.settle()
        assert calls_waiting(cluster) == 0
        assert [each.router.admission.calls for each in cluster.nodes.values()] == [0, 0]
        cluster.run(KvPut(NS, b"k", b"v"))
        assert not answers.given

    def test_a_client_that_stops_writing_waits_no_longer(
        self, cluster: SmallCluster, node: int
    ) -> None:
        answers = start(cluster, KvGet(NS, b"k", 1000), node)
        assert answers.call is not None
        answers.call.stop_waiting()
        cluster.settle()
        assert not_found(answers.answer)
        # Nor does it at another node: it would be given what nobody hears of.
        assert calls_waiting(cluster) == 0

    def test_too_many_blocked_gets_are_refused(self, node: int) -> None:
        cluster = SmallCluster(limits=Limits(partition_waiting_max=2))
        waiting = [start(cluster, KvGet(NS, b"k", 1000), node) for _ in range(3)]
        answer = waiting[2].answer
        assert isinstance(answer, Refusal)
        assert (answer.reason, answer.ran) == (Reason.TOO_MANY_WAITERS, Ran.NO)
        cluster.run(KvPut(NS, b"k", b"v"))
        assert [each.answer for each in waiting[:2]] == [Value(1, b"v")] * 2

    def test_too_many_blocked_gets_of_a_node_leave_room_for_other_calls(self, node: int) -> None:
        cluster = SmallCluster(limits=Limits(waiting_max=2))
        waiting = [start(cluster, KvGet(NS, b"k%d" % n, 1000), node) for n in range(3)]
        answer = waiting[2].answer
        assert isinstance(answer, Refusal)
        assert (answer.reason, answer.ran) == (Reason.TOO_MANY_WAITERS, Ran.NO)
        assert isinstance(cluster.run(KvPut(NS, b"k0", b"v"), node=node), Stored)
        cluster.tick(1.1)
        assert not start(cluster, KvGet(NS, b"k9", 1000), node).given

    def test_blocked_get_moves_to_the_next_leader(self, cluster: SmallCluster, node: int) -> None:
        answers = start(cluster, KvGet(NS, b"k", 1000), node)
        partition = partition_of(NS, b"k", 4)
        owner = cluster.nodes[cluster.replicas[partition][0]]
        # As after a hand-over that came back.
        for call in owner.partitions[partition].waiting.take_all():
            call.on_not_leader(owner.node_id)
        cluster.tick()
        assert not answers.given
        cluster.run(KvPut(NS, b"k", b"v"))
        assert answers.answer == Value(1, b"v")


def test_a_key_that_expires_while_it_is_awaited_is_no_answer(cluster: SmallCluster) -> None:
    cluster.run(KvPut(NS, b"k", b"1", ttl_ms=100))
    answers = start(cluster, KvGet(NS, b"k", 5000, wait_for_change=True))
    cluster.tick(1.0)
    assert not answers.given
    cluster.run(KvPut(NS, b"k", b"2"))
    assert isinstance(answers.answer, Value)


def test_a_wait_in_a_clients_session_uses_no_sequence_of_it(cluster: SmallCluster) -> None:
    opened = cluster.run(OpenSession(0))
    assert isinstance(opened, SessionOpened)
    context = CallContext(session=opened.session, sequence=1, floor=1)
    answers = cluster.start(KvGet(NS, b"k", 1000), context=context)
    cluster.settle()
    assert not answers.given
