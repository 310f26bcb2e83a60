"""Node heartbeats between nodes: idle partitions sleep, and a silent leader is replaced soon."""

from random import Random

import pytest

from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.partition.status import ReplicaStatus, StopCause
from cluster.primitives.kv.queries import GET
from cluster.raft import messages
from cluster.raft.heartbeats import NodeHeartbeats
from cluster.raft.messages import MalformedMessageError
from cluster.state.commands import encode_entry
from flo.wire.messages.run import LeasedTasks, RunTaskPoll, ServedFunction
from tests.support.memory_files import Crash
from tests.unit.node.heartbeats_kit import STEP_S, Idle


def test_idle_partitions_sleep_and_send_nothing():
    idle = Idle()
    terms = idle.terms()
    idle.sent.clear()
    idle.run(4)
    assert {kind for _, _, kind in idle.sent} == {messages.NODE_HEARTBEAT}
    assert idle.sleeps()
    assert idle.terms() == terms


def test_they_sleep_again_while_a_follower_is_away():
    idle = Idle()
    idle.world.crash(3, Crash.PROCESS)
    idle.run(3)
    assert idle.sleeps()
    assert [len(idle.leaders(number)) for number in range(3)] == [1, 1, 1]


def test_a_write_wakes_one_partition_and_reaches_every_state():
    idle = Idle()
    leader = idle.nodes[idle.leaders()[0]]
    leader.group.propose(b"")
    leader.turns.request(leader.partition)
    idle.run(0.5)
    assert {node.replica.applied_index for node in idle.nodes.values()} == {leader.log.last_index}
    assert idle.sleeps()


def test_a_forwarded_call_that_waits_without_a_try_ends_on_time():
    idle = Idle()
    (leader,) = idle.leaders()
    take = RunTaskPoll(b"ns", 0, (ServedFunction(b"f"),), b"worker", wait_ms=100)
    for _ in range(3):  # The first one opens a session, which wakes the partition.
        answers = []
        idle.nodes[leader % 3 + 1].ask(ClientRequest(take, None, ProtocolLimits()), answers.append)
        idle.run(0.2)
        assert answers == [LeasedTasks(())]
        idle.run(0.4)


def test_a_sleeping_node_notices_that_its_full_disk_has_space_again():
    idle = Idle()
    node = idle.nodes[idle.leaders()[0]]
    node.storage.space_bytes = 0
    while node.wal.has_capacity(1 << 20):
        for _ in range(20):
            node.group.propose(encode_entry(0, ()))
        node.turns.request(node.partition)
        idle.run(STEP_S)
    idle.run(3)
    assert idle.sleeps()
    assert node.partition.log_full
    node.storage.space_bytes = None
    idle.run(3)
    assert not node.partition.log_full


@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("phase", range(3))
def test_a_silent_leader_is_replaced_within_half_a_second_by_one_election(nodes, phase):
    idle = Idle(nodes)
    idle.run(phase * STEP_S)
    (old,) = idle.leaders()
    term = idle.nodes[old].group.term
    idle.nodes[old].paused = True
    assert 0.25 < idle.time_until_led() < 0.5
    assert idle.nodes[idle.leaders()[0]].group.term == term + 1
    idle.nodes[old].paused = False
    idle.run(0.2)
    assert not idle.nodes[old].group.is_leader


def test_a_short_pause_costs_no_leadership_and_earns_patience():
    idle = Idle()
    terms, (leader,) = idle.terms(), idle.leaders()
    idle.stall(leader, 0.26)
    idle.stall(leader, 0.44)
    assert idle.terms() == terms
    idle.run(45)
    idle.stall(leader, 0.44)
    assert idle.terms() != terms


def test_a_pause_of_all_nodes_is_nobodys_silence():
    idle = Idle()
    terms = idle.terms()
    idle.world.clock.now += 5
    for link in idle.world.links.values():
        link.stalled = True
    idle.run(0.1)
    assert not any(node.handler.node_heartbeats.silent() for node in idle.nodes.values())
    idle.heal()
    idle.run(1)
    assert idle.terms() == terms


def test_one_follower_that_hears_nothing_deposes_nobody():
    idle = Idle()
    (leader,) = idle.leaders()
    term = idle.nodes[leader].group.term
    idle.world.links[leader, leader % 3 + 1].cut = True
    idle.run(3)
    assert (idle.leaders(), idle.nodes[leader].group.term) == ([leader], term)


def test_a_sleeping_leader_that_hears_nobody_steps_down_and_is_replaced():
    idle = Idle()
    (old,) = idle.leaders()
    for (_, to), link in idle.world.links.items():
        link.cut = to == old
    idle.run(3)
    assert len(idle.leaders()) == 1
    assert idle.leaders() != [old]


def test_pulses_do_not_vouch_for_a_replica_that_has_stopped():
    idle = Idle()
    (old,) = idle.leaders()
    idle.nodes[old].partition.transition(ReplicaStatus.FAILED, StopCause("stopped"))
    idle.world.check = lambda: None
    idle.run(1.5)
    assert set(idle.leaders()) - {old}


@pytest.mark.parametrize("delay_s", [0, 0.5])
def test_the_next_pulse_omits_a_replica_that_has_stopped_in_its_sleep(delay_s):
    idle = Idle()
    idle.run(delay_s)
    (old,) = idle.leaders()
    term, node_heartbeats = (
        idle.nodes[old].group.term,
        idle.nodes[old % 3 + 1].handler.node_heartbeats,
    )
    idle.nodes[old].partition.transition(ReplicaStatus.FAILED, StopCause("stopped"))
    idle.world.check = lambda: None
    idle.run(0.12)
    assert not node_heartbeats.confirms_leader(old, 0, term)


def test_a_leader_whose_followers_have_stopped_resigns_after_a_read():
    idle = Idle()
    (leader,) = idle.leaders()
    idle.world.check = lambda: None
    for node in idle.nodes.values():
        if node.node_id != leader:
            node.partition.transition(ReplicaStatus.FAILED, StopCause("stopped"))
    idle.run(1.2)
    assert idle.nodes[leader].group.is_leader
    idle.nodes[leader].dispatcher.read(0, GET, (b"n", b"key"), None, lambda _: None)
    idle.run(1.2)
    assert not idle.nodes[leader].group.is_leader


def test_an_earlier_release_gets_heartbeats_and_no_pulses():
    idle = Idle(old=[3])
    terms = idle.terms()
    idle.sent.clear()
    idle.run(3)
    assert not idle.sent[1, 3, messages.NODE_HEARTBEAT]
    assert idle.sent[1, 3, messages.APPEND] > 20
    assert not idle.sent[1, 2, messages.APPEND]
    assert idle.terms() == terms


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.extended(after=2)
def test_after_any_faults_all_agree_on_their_leaders_and_sleep(seed):
    rng = Random(seed)
    idle = Idle(rng.choice((3, 3, 5)))
    world = idle.world
    for _ in range(12):
        node, link = rng.choice(list(idle.nodes.values())), rng.choice(list(world.links.values()))
        fault = rng.randrange(5)
        if fault == 0:
            link.cut = True
        elif fault == 1:
            node.paused = True
        elif fault == 2 and node.alive:
            world.crash(node.node_id, Crash.SYNCED)
        elif fault == 3:
            world.disconnect(*rng.choice(world.pairs))
        else:
            idle.heal()
        idle.run(rng.choice((0.04, 0.3, 0.4, 1.2)))
    idle.heal()
    idle.run(3)
    for number in range(3):
        (leader,) = idle.leaders(number)
        assert {node.partitions[number].group.leader for node in idle.nodes.values()} == {leader}
    assert idle.sleeps()


@pytest.mark.parametrize("fields", [[1], [1, None], [1, -1], ["a", 1], [1, True]])
def test_a_malformed_pulse_is_refused(fields):
    node_heartbeats = NodeHeartbeats()
    node_heartbeats.connected(2)
    with pytest.raises(MalformedMessageError):
        node_heartbeats.receive(2, [messages.NODE_HEARTBEAT, *fields])
    assert not node_heartbeats.is_alive(2)
