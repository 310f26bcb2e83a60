"""Rounds of scripts among the other work of a node."""

import pytest

from cluster.backup.write_barriers import APPEND, HOLD
from cluster.primitives.redis.running import homes
from cluster.state.commands import encode_entry
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.redis import DATABASES
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster

LONG = ["EVAL", "for _ = 1, 200 do redis.call('incr', 'n') end return 1", 0]


@pytest.fixture
def cluster(monkeypatch):
    """Each reading of its clock takes `step_s`, and scripts read it however fast they run."""
    monkeypatch.setattr("cluster.primitives.redis.scripts.stopwatch.SAMPLE_S", 0.0)
    cluster = SmallCluster(owners=(1,) * 4, nodes=(1,), wal_config=WalConfig(segment_bytes=8 << 20))
    cluster.clock.step_s = 0.0
    read = cluster.clock.monotonic

    def monotonic():
        cluster.clock.advance(cluster.clock.step_s)
        return read()

    cluster.clock.monotonic = monotonic
    return cluster


def partition_of(cluster, number=0):
    return cluster.nodes[1].partitions[homes(4)[DATABASES[number]]]


def turn(cluster):
    cluster.nodes[1].run_turn()


def resting(cluster):
    """A client whose script rests."""
    client = Connection(cluster)
    client("SET n 0")
    client.replies.clear()
    cluster.clock.step_s = 0.011
    client.send(LONG)
    turn(cluster)
    cluster.clock.step_s = 0.0
    assert partition_of(cluster).unanswered == 1
    return client


def test_the_partitions_of_a_node_take_turns_with_their_scripts(cluster):
    numbers = {partition_of(cluster, each): each for each in range(16)}
    clients = [Connection(cluster) for _ in numbers]
    for client, number in zip(clients, numbers.values(), strict=True):
        client(f"SELECT {number}", "SET n 0")
    cluster.clock.step_s = 0.011
    for client in clients:
        client.send(LONG)
    for turns in range(1, 5):
        turn(cluster)
        assert sum(each._rounds.is_suspended for each in numbers) == turns
    cluster.clock.step_s = 0.0
    cluster.settle()
    assert [client.replies[-1] for client in clients] == [1] * 4


def test_a_script_that_has_waited_too_long_does_not_run(cluster):
    first, late = resting(cluster), Connection(cluster).send(LONG)
    cluster.clock.advance(4.1)
    fresh = Connection(cluster).send(LONG)
    cluster.settle()
    assert first.replies == fresh.replies == [1]
    assert "not run" in late.replies[0].message
    assert first("GET n") == b"400"


@pytest.mark.parametrize(("seconds", "runs"), [(30, 2), (61, 1)])
def test_a_script_waits_longer_behind_long_work(cluster, seconds, runs):
    first, late = resting(cluster), Connection(cluster).send(LONG)
    cluster.clock.advance(seconds)
    partition_of(cluster).tick()
    cluster.settle()
    assert (late.replies == [1]) == (runs == 2)
    assert first("GET n") == b"%d" % (200 * runs)


def test_a_push_that_waits_for_a_script_wakes_one_pop(cluster):
    waiters = [Connection(cluster)("BLPOP a 0") for _ in range(5)]
    resting(cluster)
    Connection(cluster).send("RPUSH a x")
    before, cluster.clock.step_s = partition_of(cluster).commands_applied, 0.011
    cluster.settle()
    assert [each.replies for each in waiters] == [[[b"a", b"x"]], [], [], [], []]
    assert partition_of(cluster).commands_applied - before == 3


def test_a_script_begins_anew_after_the_entry_of_a_backup(cluster):
    client, partition = resting(cluster), partition_of(cluster)
    partition.group.propose(encode_entry(partition.stamps.now_ms(), ()))
    cluster.settle()
    assert client.replies == [1]
    assert client("GET n") == b"200"


def cut(cluster):
    """Whether the entry of a restore point was appended."""
    told, partition = [], partition_of(cluster)
    cluster.clock.advance(1)
    for code in (HOLD, APPEND):
        order = (7, (partition.partition_id,), False)
        last = partition.group.last_index
        cluster.nodes[1].forwarding.node_calls[code](order, told.append)
    return partition.group.last_index > last


def test_cuts_make_a_script_begin_anew_only_once(cluster):
    client = resting(cluster)
    assert cut(cluster)
    cluster.clock.step_s = 0.011
    for _ in range(2):
        turn(cluster)
    cluster.clock.step_s = 0.0
    assert partition_of(cluster).leads_long_work
    assert not cut(cluster)
    cluster.settle()
    assert client.replies == [1]
    resting(cluster)
    assert cut(cluster)


@pytest.fixture
def staged(monkeypatch):
    """A script whose effects go in parts."""
    monkeypatch.setattr("cluster.partition.proposing.WHOLE_BYTES_MAX", 1000)
    monkeypatch.setattr("cluster.partition.staging.PART_BYTES", 100)
    return [
        "EVAL",
        "redis.call('set', 'a', string.rep('x', 2000)) return redis.call('incr', 'n')",
        0,
    ]


def test_cuts_interrupt_the_parts_of_a_script_only_once(cluster, staged):
    client, partition = Connection(cluster), partition_of(cluster)
    client("SET n 0")
    client.send(staged)
    for is_first in (True, False):
        assert any(turn(cluster) or partition._commands.staging for _ in range(10))
        assert cut(cluster) == is_first
        turn(cluster)
        cluster.nodes[1].dispatcher.tick()
    cluster.settle()
    assert client.replies[-1] == 1
    assert not partition.repeats_scripts


def test_scripts_in_parts_do_not_starve_other_writes(cluster, staged):
    Connection(cluster)("SET n 0")
    clients = [Connection(cluster).send(staged)]
    turn(cluster)
    clients += [Connection(cluster).send("INCR n"), Connection(cluster).send(staged)]
    cluster.settle()
    assert [each.replies for each in clients] == [[1], [2], [3]]


def test_a_full_disk_ends_a_resting_script(cluster):
    client, partition = resting(cluster), partition_of(cluster)
    partition.applying.disk_full = True
    cluster.settle()
    cluster.tick()
    assert "not run" in client.replies[0].message
    assert client("GET n") == b"0"
    assert client(LONG) == 1
