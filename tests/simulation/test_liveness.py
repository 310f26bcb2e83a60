"""Progress while distance and slow disks last."""

import pytest

from cluster.control.document import Placement
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.levels import NEWEST
from cluster.membership.registry import MembershipEdit
from flo.wire.messages.backup import RestorePointCreate, RestorePointCreated
from tests.simulation.lasting import Conditions, Lasting

CELLS = [
    Conditions(round_trip_ms / 1000, sync_ms / 1000)
    for round_trip_ms in (0, 50, 150, 300)
    for sync_ms in (1, 100, 600, 1_200)
]
LOOPBACK, WORST = CELLS[0], CELLS[-1]


def settled(conditions, **options):
    cluster = Lasting(conditions, **options)
    assert cluster.run_until(cluster.is_settled, 60), "the partitions find no leaders"
    cluster.time_to_write()
    return cluster


def assert_steady(cluster, seconds):
    terms = cluster.terms()
    cluster.outcomes.clear()
    cluster.run(seconds)
    assert cluster.terms() == terms, "there was an election"
    assert set(cluster.outcomes) == {"done"}


@pytest.mark.parametrize("conditions", CELLS, ids=str)
@pytest.mark.nightly(after=2)
def test_leaders_stay_under_load_and_are_replaced_in_time(conditions):
    seed = CELLS.index(conditions)
    cluster = settled(conditions, seed=seed)
    assert_steady(cluster, 30)
    cluster.kill(seed % 3 + 1)
    assert cluster.time_to_write() <= conditions.failover_s


@pytest.mark.parametrize("conditions", [LOOPBACK, WORST], ids=str)
@pytest.mark.nightly(after=1)
def test_five_nodes_need_one_election(conditions):
    cluster = settled(conditions, nodes=5)
    terms = cluster.terms()
    cluster.kill(2)
    assert cluster.time_to_write() <= conditions.failover_s
    assert sum(cluster.terms()) == sum(terms) + 1


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(("fault", "limit_s"), [(Lasting.kill, 0.1), (Lasting.freeze, 0.5)])
def test_failover_on_loopback_is_quick(fault, limit_s, seed):
    cluster = settled(LOOPBACK, seed=seed)
    cluster.run(2)
    fault(cluster, seed + 1)
    assert cluster.time_to_write() <= limit_s


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.nightly(after=1)
def test_connections_that_close_during_an_election_do_not_restart_it(seed):
    cluster = settled(WORST, seed=seed)
    cluster.run(3 + seed / 5)
    victim, terms = seed % 3 + 1, cluster.terms()
    led = sum(each.group.is_leader for each in cluster.nodes[victim].partitions.values())
    cluster.kill_in_a_sync(victim, WORST.sync_s)
    assert cluster.time_to_write() <= WORST.failover_s
    assert sum(cluster.terms()) == sum(terms) + led


@pytest.mark.nightly
def test_a_distant_leader_that_freezes_is_replaced_in_time():
    cluster = settled(WORST)
    cluster.freeze(1)
    assert cluster.time_to_write() <= WORST.failover_s + WORST.round_trip_s


@pytest.mark.parametrize("conditions", [WORST, Conditions(0.0, 3.0)], ids=str)
@pytest.mark.nightly(after=1)
def test_leaders_stay_when_conditions_worsen_at_once(conditions):
    cluster = settled(LOOPBACK)
    cluster.conditions = conditions
    assert_steady(cluster, 20)


@pytest.mark.nightly
def test_backoff_finds_leaders_without_any_measurement_of_peers():
    cluster = settled(LOOPBACK, has_news=False)
    cluster.conditions = WORST
    assert_steady(cluster, 10)
    cluster.kill(1)
    assert cluster.time_to_write() <= 2 * WORST.failover_s


@pytest.mark.nightly
def test_a_preferred_leader_gets_its_partitions_back_with_one_election():
    cluster = settled(WORST)
    terms, leader = cluster.terms(), cluster.nodes[1]
    assert leader.group.transfer_leadership(2)
    assert cluster.run_until(lambda: cluster.nodes[2].group.is_ready, WORST.failover_s)
    assert cluster.run_until(cluster.is_settled, 20)
    assert cluster.terms() == [terms[0] + 2, *terms[1:]]


@pytest.mark.nightly
def test_a_node_with_the_only_slow_disk_loses_its_partitions_for_good():
    cluster = settled(LOOPBACK)
    cluster.sync_s[1] = 4.0
    assert cluster.run_until(lambda: not cluster.nodes[1].leads, 10)
    cluster.run(5)
    assert_steady(cluster, 40)


def test_a_candidate_with_a_hung_disk_does_not_hold_up_the_others():
    cluster = settled(LOOPBACK, nodes=5)
    cluster.is_loaded = False
    cluster.run(1)
    cluster.sync_s[2] = 1_000.0
    cluster.kill(1)
    others = [cluster.nodes[each] for each in (3, 4, 5)]
    assert cluster.run_until(lambda: any(each.group.is_ready for each in others), 1.5)


def test_a_leader_resigns_when_the_disks_of_its_followers_hang_for_long():
    cluster = settled(LOOPBACK)
    cluster.sync_s = {2: 1_000.0, 3: 1_000.0}
    cluster.run(5)
    assert cluster.nodes[1].group.is_leader
    assert cluster.run_until(lambda: not cluster.nodes[1].group.is_leader, 10)


@pytest.mark.nightly
def test_a_longer_election_timeout_lets_a_node_pause_for_longer():
    cluster = settled(LOOPBACK, election_timeout_ms=3_000)
    cluster.run(1)
    cluster.freeze(1)
    assert 2.7 < cluster.time_to_write() <= 3


@pytest.mark.nightly
def test_a_longer_election_timeout_does_not_delay_failover_after_a_kill():
    cluster = settled(LOOPBACK, election_timeout_ms=3_000)
    cluster.kill(1)
    assert cluster.time_to_write() <= 0.1


@pytest.mark.parametrize("conditions", [Conditions(0.15, 0.001), Conditions(0.3, 2.0)], ids=str)
def test_a_backup_gets_its_cut(conditions):
    cluster = settled(conditions)
    cluster.run(5)
    node, answers = cluster.nodes[1], []
    node.ask(
        ClientRequest(RestorePointCreate(with_digests=False), None, ProtocolLimits()),
        answers.append,
    )
    assert cluster.run_until(lambda: answers, 10)
    assert isinstance(answers[0], RestorePointCreated), answers


def test_a_replica_moves_under_load():
    cluster = settled(WORST, nodes=4, replicas=3, has_keys=True, is_new_cluster=True)
    first = cluster.nodes[1]
    assert cluster.run_until(lambda: first.replica.level == NEWEST, 30)

    def edit(old):
        plan = {**old.plan, 0: Placement((1, 2, 4), 3)}
        return old._replace(plan=plan, plan_version=old.plan_version + 1)

    def has_moved():
        if not first.topology.document.plan_version:
            first.parts.members.registry.change(MembershipEdit(edit, "plan"), lambda _: None)
        cluster.run(10)
        return set(first.group.members.voters) == {1, 2, 4}

    assert any(has_moved() for _ in range(9))


@pytest.mark.parametrize("conditions", [Conditions(0.0, 1.2), WORST], ids=str)
@pytest.mark.nightly(after=1)
def test_a_hand_over_takes_at_most_two_syncs_more_than_a_failover(conditions):
    cluster = settled(conditions)
    leader = cluster.nodes[1]
    assert leader.group.transfer_leadership(2)
    assert cluster.time_to_write() <= conditions.failover_s + 2 * conditions.sync_s
    assert cluster.nodes[2].group.is_ready
