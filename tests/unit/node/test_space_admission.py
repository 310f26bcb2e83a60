"""What a leader admits while disks are at their reserve."""

from random import Random

import pytest

from cluster.levels import PENDING_CHANGES
from cluster.primitives.growth import DATA, NONE, WORK
from cluster.primitives.kv.layouts import INCR
from cluster.state.commands import OPEN_SESSION
from cluster.storage.wal_config import WalConfig
from cluster.upkeep.watermarks import DiskSpaceWatermarks, fitted
from flo.wire.status import Reason
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster

MIB, GIB = 1 << 20, 1 << 30


class Results(list):
    on_result = list.append


@pytest.fixture
def cluster():
    return SmallCluster(owners=(1,), nodes=(1,), wal_config=WalConfig(segment_bytes=8 * MIB))


@pytest.fixture
def space(cluster):
    return cluster.nodes[1].partitions[0].space


@pytest.fixture
def before_pending_changes(monkeypatch):
    monkeypatch.setattr("tests.unit.node.small_cluster.NEWEST", PENDING_CHANGES - 1)


def refusals(client, *commands):
    """Sends them as a pipeline."""
    client.replies.clear()
    for command in commands:
        client.send(command)
    client.cluster.settle()
    return ["MISCONF not run" in repr(each) for each in client.replies]


def test_each_command_of_a_pipeline_is_judged_by_itself(cluster, space):
    client = Connection(cluster)
    client("SET old 1")
    space.budget.full[1] = WORK
    commands = ("SET a 1", "LPUSH l 1", "DEL old", "GET a", "INCR n", "SET lock me NX PX 9000")
    assert refusals(client, *commands) == [True, True, False, False, True, False]
    assert client("EXISTS a l n old") == client("EXISTS nothing")
    space.budget.full[1] = NONE
    assert refusals(client, "SET lock2 me NX PX 9000", "DEL lock") == [True, False]


def test_a_script_is_judged_by_its_effects(cluster, space):
    client = Connection(cluster)
    client("RPUSH l 1")
    space.budget.full[1] = WORK
    script = ["EVAL", "redis.call('rpop', 'l') return redis.call('incr', 'n')", 0]
    assert refusals(client, script, script) == [False, True]
    assert refusals(client, "MULTI", script, "DEL n", "EXEC")[-1]
    assert client("GET n") == client("ECHO 1")


def test_a_removal_of_nothing_makes_no_consumer(cluster, space):
    client = Connection(cluster)
    client("ZADD due 1 job")
    space.budget.full[1] = WORK
    move = ("MULTI", "ZREM due job", "LPUSH l job", "EXEC")
    assert [refusals(client, *move)[-1] for _ in range(2)] == [False, True]
    assert client("LLEN l") == client("EXISTS l")
    assert not any(refusals(client, "MULTI", "ZREM due job", "HSET busy job 1", "EXEC"))


@pytest.mark.parametrize(
    "disguise",
    [
        ["RPOP nothing"],
        ["BLPOP nothing 1"],
        ["ZMPOP 1 nothing MIN"],
        ["XREADGROUP GROUP g me STREAMS s >"],
        ["RPOP l"],
        ["RPOPLPUSH other other"],
        ["SADD set 1", "SPOP set"],
    ],
    ids=" ".join,
)
def test_a_pop_makes_no_consumer_of_a_producer(cluster, space, disguise):
    client = Connection(cluster)
    client("RPUSH l 1")
    client("RPUSH other 1")
    client("XGROUP CREATE s g $ MKSTREAM")
    client("XGROUP CREATECONSUMER s g me")
    space.budget.full[1] = WORK
    assert refusals(client, "MULTI", *disguise, "LPUSH l 1 2", "EXEC")[-1]
    assert refusals(client, "RPOPLPUSH other other", "SET k 1") == [False, True]
    assert not any(refusals(client, "MULTI", "RPOP other", "LPUSH l 1", "EXEC"))


def test_a_worker_that_releases_a_lock_may_refill_what_it_takes_from(cluster, space):
    client = Connection(cluster)
    client("RPUSH active 1")
    client("SET 1:lock me")
    space.budget.full[1] = WORK
    retry = ("MULTI", "DEL 1:lock", "LREM active 1 1", "LPUSH active 1", "EXEC")
    assert [refusals(client, *retry)[-1] for _ in range(2)] == [False, True]


def test_consumers_can_only_double_a_full_namespace(cluster, space):
    client, move = Connection(cluster), ("MULTI", "RPOP a", "LPUSH b 1 2", "EXEC")
    client("RPUSH a 1 2 3 4 5 6")
    cluster.nodes[1].partitions[0].replica.quotas.namespaces[b"redis0"] = MIB
    for mebibytes, is_refused in ((10, False), (20, False), (22, True), (0, False), (30, False)):
        space.usage.set_share(0, {b"redis0": mebibytes * MIB})
        assert ("OOM not run" in repr(client(*move))) == is_refused
        assert refusals(client, "LPOP b") == [False]


def test_a_delete_of_any_size_is_admitted(cluster, space):
    space.budget.full[1], space.budget.left = WORK, 0
    assert Connection(cluster)(["DEL", *range(2000)]) == 0


@pytest.mark.usefixtures("before_pending_changes")
def test_a_delete_that_may_copy_more_pages_than_fit_is_refused(cluster, space):
    client, many = Connection(cluster), ["DEL", *range(2000)]
    client("SET 1999 1")
    space.budget.full[1], space.budget.left = WORK, 0
    assert refusals(client, many[:1001], many, "DEL a") == [False, True, False]
    assert "1000 at a time" in client("MULTI", many[:1001], many[:1001], "EXEC").message
    space.budget.left = 16 * MIB
    assert client(many) == 1


@pytest.mark.usefixtures("before_pending_changes")
def test_deletes_of_several_clients_get_separate_entries(cluster, space):
    clients = [Connection(cluster) for _ in range(3)]
    clients[0]("SET 1 1")
    space.budget.full[1], space.budget.left = WORK, 0
    before, delete = space.group.last_index, ["DEL", *range(1000)]
    clients[0].send(delete)
    clients[1].send(delete)
    clients[2].send("MULTI").send(delete).send("EXEC")
    cluster.settle()
    assert [each.replies[-1] for each in clients] == [1, 0, [0]]
    assert space.group.last_index == before + 3


def test_a_consumer_may_record_what_it_has_popped(cluster, space):
    client, job = Connection(cluster), "x" * 5000
    client(f"RPUSH l {job}")
    space.budget.full[1] = WORK
    record = f"HSET busy job {job}"
    assert refusals(client, "RPOP none", record, "BRPOP l 1") == [False, True, False]
    assert refusals(client, "LPUSH l 1", record, record) == [True, False, True]


def test_a_burst_cannot_overrun_the_reserve_between_two_measurements(cluster, space):
    client, space.budget.left = Connection(cluster), 8000
    assert [refusals(client, f"SET k {'x' * 5000}") for _ in range(2)] == [[False], [True]]


@pytest.mark.parametrize("seed", range(5))
def test_a_write_that_was_admitted_is_never_refused_when_it_is_repeated(cluster, space, seed):
    rng, partition = Random(seed), cluster.nodes[1].partitions[0]

    def submit(*command):
        partition.submit(command, 10, results := Results())
        cluster.nodes[1].turns.request(partition)
        return results

    opened = submit(OPEN_SESSION, 0, 0, 0, 7)
    cluster.settle()
    admitted, sent = {}, []
    for step in range(200):
        is_full, sequence = rng.random() < 0.7, 1 + step // 4 + rng.randrange(3)
        space.budget.full = {1: WORK} if is_full else {}
        partition.is_held = rng.random() < 0.5
        results = submit(INCR, opened[0][1], sequence, 0, b"ns", b"n", 1)
        if not is_full:
            admitted.setdefault(sequence, results)
        sent.append((sequence, results, admitted.get(sequence)))
        if rng.random() < 0.5:
            cluster.settle()
    partition.is_held = False
    cluster.tick()
    for sequence, results, first in sent:
        if first is not None:
            assert results == first
            assert results[0][0] == 0
        elif sequence not in admitted:
            assert results[0][0] == Reason.WRITES_STOPPED


@pytest.mark.parametrize(
    ("full", "linked", "expected"),
    [
        ({2: NONE}, {2, 3}, DATA),
        ({1: NONE}, {2, 3}, DATA),
        ({2: WORK, 3: NONE}, {2, 3}, WORK),
        ({2: WORK}, {2}, WORK),
    ],
)
def test_a_majority_with_space_admits_everything(space, full, linked, expected):
    space.group.members.voters, space.group.members.linked = (1, 2, 3), linked
    space.budget.full = full
    assert space.growth_max() == expected


@pytest.mark.parametrize(
    ("volume", "free", "data", "expected"),
    [
        (100 * MIB, 90 * MIB, 0, ""),
        (100 * MIB, 38 * MIB, 52 * MIB, "low"),
        (100 * MIB, 25 * MIB, 65 * MIB, "full"),
        (100 * MIB, 2 * MIB, 88 * MIB, "critical"),
        (500 * GIB, 25 * GIB, GIB, ""),
        (500 * GIB, GIB // 2, 10 * MIB, ""),
        (500 * GIB, 50 * GIB, 450 * GIB, "low"),
        (500 * GIB, GIB, 499 * GIB, "full"),
    ],
)
def test_watermarks_fit_small_volumes_and_shared_disks(volume, free, data, expected):
    segment = fitted(WalConfig(), volume).segment_bytes
    marks = DiskSpaceWatermarks(free, data, 2 * segment, segment, 256 * MIB)
    assert marks.pressure(was_full=False) == expected
