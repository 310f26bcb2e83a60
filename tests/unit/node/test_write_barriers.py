"""What a cut does to other requests, and what its calls between nodes refuse."""

import pytest

from cluster.backup.write_barriers import APPEND, HOLD, HOLD_S, LEADS, RELEASE
from cluster.routing.messages import FORWARD
from flo.wire.messages.backup import LogRead, RestorePointCreate, RestorePointCreated, SnapshotTake
from flo.wire.messages.core import KvGet
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.status import Reason, Refusal
from tests.unit.node.backup_kit import NAMESPACE, Calm, put

ORDER = (7, (0,), False)
READS = range(0xF0A2, 0xF0A6)


@pytest.fixture
def calm():
    return Calm()


def call(calm, code, args=ORDER):
    """Node 1 gets a call of a cut."""
    told = []
    calm.nodes[1].forwarding.node_calls[code](args, told.append)
    return told


def test_reads_go_on_during_a_hold_and_writes_wait_without_turns(calm):
    node, write = calm.nodes[1], put(0, b"2")
    assert call(calm, HOLD) == [(0,)]
    began, written = calm.world.clock.now, calm.start(write)
    assert calm.ask(KvGet(NAMESPACE, write.key), 4).value == b"1"
    assert not isinstance(calm.ask(put(1)), Refusal)
    calm.run(HOLD_S / 3)
    for _ in range(3):
        node.run_callbacks()
    assert not node.callbacks
    assert not written
    assert not isinstance(calm.answer(written), Refusal)
    assert HOLD_S <= calm.world.clock.now - began < 0.2


def test_nothing_is_appended_once_the_hold_is_over(calm):
    call(calm, HOLD)
    calm.run(HOLD_S + 0.01)
    last = calm.nodes[1].log.last_index
    assert b"was not complete within" in call(calm, APPEND)[0][1]
    assert calm.nodes[1].log.last_index == last


def test_a_restore_point_is_reported_only_once_it_is_committed(calm):
    call(calm, HOLD)
    told = call(calm, APPEND)
    for _ in range(3):  # No message reaches a follower.
        calm.nodes[1].tick()
        calm.nodes[1].run_callbacks()
    assert not told
    assert calm.answer(told)[0] == 0


def test_the_calls_of_another_cut_leave_a_hold_alone(calm):
    call(calm, HOLD)
    other = (9, (0,), False)
    assert [call(calm, code, other)[0][0] for code in (HOLD, APPEND, RELEASE)] == [
        *(Reason.SHARD_BUSY, Reason.SHARD_BUSY, 0)
    ]
    assert calm.leaders[0].is_held
    assert calm.answer(call(calm, APPEND))[0] == 0


def test_a_node_that_is_told_to_hold_all_the_time_does_so_for_a_third_of_it(calm):
    held = 0
    for step in range(1, 901):
        call(calm, HOLD, (step, (0,), False))
        calm.step()
        held += calm.leaders[0].is_held
    assert 250 < held < 320


def test_cuts_in_a_tight_loop_do_not_starve_writes(calm):
    asked, made, longest = (
        {node: calm.start(RestorePointCreate(), node) for node in (1, 2, 3, 4)},
        0,
        0.0,
    )
    for number in range(100):
        began, written = calm.world.clock.now, calm.start(put(number % 2), 3)
        while not written:
            calm.step()
            for node, answers in asked.items():
                if answers:
                    made += isinstance(answers[0], RestorePointCreated)
                    asked[node] = calm.start(RestorePointCreate(), node)
        assert not isinstance(written[0], Refusal)
        longest = max(longest, calm.world.clock.now - began)
    assert made >= 3
    assert longest < 0.05


def test_nobody_holds_while_a_partition_has_no_leader_in_reach(calm):
    calm.world.parted.add((1, 2))
    calm.world.disconnect(1, 2)
    answers = calm.start(RestorePointCreate())
    while not answers:
        assert not calm.leaders[0].is_held
        calm.step()
    assert answers[0].message == "partition 1 has no leader that this node can reach"


def test_a_leader_of_an_earlier_release_is_named(calm):
    calm.nodes[2].forwarding.node_calls.clear()
    for request in (RestorePointCreate(), LogRead(2, 0, 1, 1)):
        refusal = calm.ask(request)
        assert refusal.reason is Reason.UNKNOWN_OP
        assert refusal.message.endswith("or newer on node 2")


def test_a_follower_of_an_earlier_release_does_not_hinder_a_cut(calm):
    calm.nodes[3].forwarding.node_calls.clear()
    assert [(each.partition, each.node) for each in calm.ask(RestorePointCreate(), 4).marks] == [
        (0, 1),
        (1, 2),
    ]


@pytest.mark.parametrize("code", [LEADS, HOLD, APPEND, RELEASE, *READS])
def test_malformed_arguments_of_a_peer_change_nothing(calm, code):
    wrong = [[], [0, [0], False], [7, [], False], [7, [9], True], [7, 0, 1], [1, 0, -1], [b"x"] * 4]
    for number, args in enumerate(wrong):
        calm.nodes[1].handler.on_messages(2, [[FORWARD, 0, 10**6 + number, 2, code, [0] * 3, args]])
        assert not calm.leaders[0].is_held
    assert isinstance(calm.ask(RestorePointCreate()), RestorePointCreated)


MARK = (1, 2, 5, 1, 0, 0)
MALFORMED = [(0,), (0, 5), (0, ((1,),)), (0, (b"x",)), (int(Reason.CAS_MISMATCH),), (-5, b"x")]
MALFORMED += [(int(Reason.SHARD_BUSY), b"\xff"), (int(Reason.NOT_FOUND), 1)]


@pytest.mark.parametrize(
    ("code", "body", "more"),
    [
        (LEADS, RestorePointCreate(), []),
        (APPEND, RestorePointCreate(), [(0, ()), (0, (MARK, MARK)), (0, ((0, *MARK[1:]),))]),
        (OP_OF_REQUEST[LogRead].code, LogRead(2, 1, 1, 1), []),
        (OP_OF_REQUEST[SnapshotTake].code, SnapshotTake(2, 1), [(0, 1, 1, 1, 1, 1)]),
    ],
)
def test_a_malformed_answer_of_a_peer_is_a_refusal(calm, code, body, more):
    calls = calm.nodes[2].forwarding.node_calls
    real = calls[code]
    for answer in MALFORMED + more:
        calls[code] = lambda _, tell, answer=answer: tell(answer)
        refusal = calm.ask(body)
        assert isinstance(refusal, Refusal), answer
        assert refusal.reason is not Reason.CONFLICTING_FIELDS
        assert "another restore point" not in refusal.message
        calm.run(0.05)
    calls[code] = real
    assert not isinstance(calm.ask(body), Refusal)


@pytest.mark.parametrize("what", ["log", "state"])
def test_a_leader_with_a_full_disk_refuses_and_all_go_on(calm, what):
    node, leader = calm.nodes[2], calm.leaders[1]
    if what == "log":
        node.storage.space_bytes = 0
        while not isinstance(calm.ask(put(1, bytes(500)), 2), Refusal):
            pass
        # The entry of a cut is small.
        calm.until(lambda: isinstance(calm.ask(RestorePointCreate()), Refusal))
        calm.run(0.05)
    else:
        node.stores[1].full = True
        calm.ask(put(1))
        leader.flush()
    refusal = calm.ask(RestorePointCreate())
    assert refusal.reason is Reason.WRITES_STOPPED
    assert "the disk of node 2 is full" in refusal.message
    assert not any(each.is_held for each in calm.leaders)

    node.storage.heal()
    node.stores[1].full = False
    calm.until(lambda: isinstance(calm.ask(RestorePointCreate()), RestorePointCreated))
