"""Calls that were forwarded to a node which falls silent, while its link stays."""

from cluster.partition.transactions import TXN_COMMIT_ASKED
from cluster.primitives.queue.layouts import DEQUEUE
from cluster.routing.calls import Call
from cluster.routing.messages import FORWARD, FORWARD_CANCEL
from flo.wire.status import Ran, Reason
from tests.unit.node.kit import Calls, Said, empty_tables, refused, session

RESULT, NOT_LEADER = 0, 1
WAIT, WAIT_AGAIN = 3, 4


def led_by_two() -> Calls:
    calls = Calls()
    calls.lead(2)
    return calls


def test_a_write_follows_the_new_leader_and_a_late_answer_is_dropped() -> None:
    calls = led_by_two()
    said = calls.write(context=session(9))
    ((_, first),) = calls.network.take()
    calls.dispatcher.note_silent({2})
    calls.lead(0)
    calls.lead(3)
    ((node, second),) = calls.network.take()
    assert (node, second[3:]) == (3, first[3:])
    calls.reply(2, first[2], RESULT, [0, 1])
    assert not said.outcomes
    calls.reply(3, second[2], RESULT, [0, 2])
    assert said.outcome == (0, 2)
    empty_tables(calls)


def test_the_election_may_be_known_before_the_silence() -> None:
    calls = led_by_two()
    said = calls.write(context=session(9))
    calls.lead(1)
    assert not calls.partition.writes
    calls.dispatcher.note_silent({2})
    (asked,) = calls.partition.take()
    asked.waiter.on_result((Reason.SHARD_BUSY,))
    assert refused(said) == (Reason.ANSWER_LOST, Ran.UNKNOWN)


def test_a_leader_that_hands_over_answers_by_itself() -> None:
    calls = led_by_two()
    said = calls.write(context=session(9))
    ((_, first),) = calls.network.take()
    calls.lead(1)
    calls.tick()
    assert not calls.partition.writes
    calls.reply(2, first[2], NOT_LEADER, 1)
    calls.tick()
    calls.partition.take()[0].waiter.on_result((Reason.SHARD_BUSY,))
    assert refused(said) == (Reason.SHARD_BUSY, Ran.NO)


def test_a_leader_that_was_only_slow_keeps_its_calls_and_gets_the_later_ones() -> None:
    calls = led_by_two()
    said = calls.write(context=session(9))
    ((_, first),) = calls.network.take()
    calls.dispatcher.note_silent({2})
    calls.write(context=session(10))
    calls.lead(0)
    calls.lead(2)
    calls.tick()
    assert not calls.network.take()
    calls.dispatcher.note_silent(set())
    assert [(node, message[5]) for node, message in calls.network.take()] == [(2, [5, 10, 10])]
    calls.reply(2, first[2], RESULT, [Reason.SHARD_BUSY])
    assert refused(said) == (Reason.SHARD_BUSY, Ran.NO)


def test_only_the_calls_of_the_partition_with_another_leader_move() -> None:
    calls = Calls(replicas=((1, 2, 3), (1, 2, 3)))
    calls.lead(2, 0)
    calls.lead(2, 1)
    calls.read()
    calls.network.take()
    calls.dispatcher.note_silent({2})
    calls.lead(3, 1)
    calls.tick()
    assert not calls.network.take()


def test_a_blocked_call_is_cancelled_there_and_waits_at_the_new_leader() -> None:
    calls = led_by_two()
    calls.dispatcher.write(0, DEQUEUE, (b"ns", b"queue"), None, Said().done, wait_s=30.0)
    ((_, opening),) = calls.network.take()
    calls.reply(2, opening[2], RESULT, [0, 77])
    ((_, first),) = calls.network.take()
    calls.dispatcher.note_silent({2})
    calls.lead(3)
    cancel, (node, second) = calls.network.take()
    assert cancel == (2, [FORWARD_CANCEL, 0, first[2]])
    assert (first[3], node, second[3], second[5]) == (WAIT, 3, WAIT_AGAIN, first[5])


def test_a_commit_asks_the_new_leader_for_its_outcome() -> None:
    calls = led_by_two()
    calls.write(b"ns", 4, context=session(9), code=TXN_COMMIT_ASKED)
    calls.dispatcher.note_silent({2})
    calls.lead(1)
    assert [each.content for each in calls.partition.take()] == [
        (TXN_COMMIT_ASKED, 5, 9, 9, b"ns", 4)
    ]


def test_a_node_without_a_replica_asks_the_others_until_they_have_elected() -> None:
    calls = Calls(replicas=((2, 3),))
    calls.dispatcher.leader_changed(0, 2)
    said = calls.write(context=session(9))
    calls.network.take()
    calls.dispatcher.note_silent({2})
    ((node, second),) = calls.network.take()
    assert (node, second[0]) == (3, FORWARD)
    calls.reply(3, second[2], NOT_LEADER, 2)
    assert calls.dispatcher.has_parked
    assert not calls.network.take()
    calls.tick()
    ((node, third),) = calls.network.take()
    calls.reply(node, third[2], RESULT, [0, 1])
    assert (node, said.outcome) == (3, (0, 1))


def test_a_call_for_that_very_node_stays() -> None:
    calls, said = led_by_two(), Said()
    call = Call(Calls().dispatcher, 0, 0x101, (), said.done)
    assert calls.forwarding.forward(call, 2)
    calls.dispatcher.note_silent({2})
    calls.lead(3)
    assert calls.forwarding.calls_at(2) == [call]
