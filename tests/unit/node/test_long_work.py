"""Long entries, reads and stores among the other work of a node."""

from random import Random

import pytest

from cluster.partition.replica import Replica
from cluster.primitives.redis.running import homes
from cluster.primitives.table import new_machine
from cluster.routing.deadline_extension import EXTENSION_MAX_S
from cluster.state.packing import unpack_arrays
from cluster.state.yield_points import YieldPoints, sort_yielding
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.core import CallContext
from flo.wire.messages.redis import DATABASES, TAGGED, RedisRead
from flo.wire.shapes import pack
from flo.wire.status import Refusal
from tests.support.resting import rest_everywhere
from tests.unit.node.kit import TIMEOUT_MS
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster

HOME = homes(4)[DATABASES[0]]
ELSEWHERE = next(number for number in range(16) if homes(4)[DATABASES[number]] != HOME)
COUNT = 300
INCREMENTS = ["INCR n"] * COUNT
MEMBERS = [b"%d" % number for number in range(COUNT)]


def new_cluster():
    """Node 1 leads everything, and node 2 forwards to it."""
    cluster = SmallCluster(owners=(1,) * 4, wal_config=WalConfig(segment_bytes=8 << 20))
    cluster.nodes[1].forwarding.routes.tokens[2] = 2
    return cluster


@pytest.fixture
def cluster(monkeypatch):
    rest_everywhere(monkeypatch)
    return new_cluster()


@pytest.fixture
def partition(cluster):
    return cluster.nodes[1].partitions[HOME]


def turn(cluster):
    while cluster.on_wire:
        cluster.step()
    for node in cluster.nodes.values():
        for _ in range(len(node.callbacks)):
            node.callbacks.popleft()()


def turn_until(cluster, condition):
    for _ in range(10_000):
        if condition():
            return
        turn(cluster)
    pytest.fail("it did not happen")


def pass_time(cluster, seconds):
    """With a single slice for each tick."""
    for _ in range(round(seconds / (TIMEOUT_MS / 4000))):
        cluster.clock.advance(TIMEOUT_MS / 4000)
        for node in cluster.nodes.values():
            node.dispatcher.tick()
            turn(cluster)


def begin(cluster, commands, node=1):
    """A client whose transaction is half applied."""
    client = Connection(cluster, node)
    client("SET n 0", "MULTI", *commands)
    client.replies.clear()
    client.send("EXEC")
    turn_until(cluster, lambda: cluster.nodes[1].partitions[HOME].is_changing)
    return client


def random_command(rng):
    key, some = rng.choice("ab"), [rng.randrange(200) for _ in range(2 * rng.randrange(1, 60))]
    return rng.choice(
        [
            *(["RPUSH", "l" + key, *some], ["SADD", "s" + key, *some], ["HSET", "h" + key, *some]),
            *(["ZADD", "z" + key, *some], ["MSET", *some], ["DEL", "s" + key, *some]),
            *(f"LRANGE l{key} 0 -1", f"LREM l{key} 0 7", f"LTRIM l{key} 9 -9", "KEYS *"),
            *(f"HGETALL h{key}", f"SMEMBERS s{key}", "SUNIONSTORE sa sa sb", f"XADD x * f {key}"),
            *(f"ZRANGE z{key} 0 -1", f"ZREMRANGEBYSCORE z{key} 50 99", "XRANGE x - +"),
            ["EVAL", "return redis.call('sadd', 'sb', 0, unpack(redis.call('hvals', 'ha')))", 0],
            ["EVAL_RO", "return redis.call('hkeys', 'hb')", 0],
        ]
    )


def story(seed):
    rng, cluster = Random(seed), new_cluster()
    client = Connection(cluster)
    for _ in range(25):
        client(random_command(rng))
        client("MULTI", *[random_command(rng) for _ in range(3)], "EXEC")
    return client.replies, cluster.nodes[1].partitions[HOME].digest()


@pytest.mark.parametrize("seed", [1, 4])
def test_rests_change_no_reply_and_no_row(seed, monkeypatch):
    expected = story(seed)
    rest_everywhere(monkeypatch, steps=seed)
    assert story(seed) == expected


def test_nobody_sees_half_an_entry_and_other_partitions_go_on(cluster, partition):
    other = Connection(cluster)
    other(f"SELECT {ELSEWHERE}", "SET k 0")
    client = begin(cluster, INCREMENTS)
    reader, writer = Connection(cluster).send("GET n"), Connection(cluster).send("INCR n")
    other.send("INCR k")
    turn_until(cluster, lambda: other.replies[-1] == 1)
    assert client.replies == reader.replies == writer.replies == []
    assert partition.read_applied(bool) is partition.digest() is None
    assert partition.read_flushed(bool)
    stored = partition.replica.flushed_index
    partition.flush()
    assert partition.replica.flushed_index == stored
    cluster.settle()
    assert client.replies == [list(range(1, COUNT + 1))]
    assert int(reader.replies[0]) >= COUNT
    assert writer.replies == [COUNT + 1]
    assert partition.replica.flushed_index > stored


@pytest.mark.parametrize(
    "read", ["SMEMBERS s", ["EVAL_RO", "return redis.call('smembers', 's')", 0]]
)
def test_a_long_read_sees_one_state_while_writes_and_stores_go_on(cluster, partition, read):
    writer = Connection(cluster)
    writer(["SADD", "s", *MEMBERS])
    reader = Connection(cluster).send(read)
    turn_until(cluster, lambda: partition.leads_long_work)
    writer.send(["SREM", "s", *MEMBERS[:20]])
    turn_until(cluster, lambda: writer.replies[-1] == 20)
    partition.flush()
    turn_until(cluster, lambda: partition.replica.flushed_index == partition.replica.applied_index)
    assert not reader.replies
    cluster.settle()
    assert set(reader.replies[0]) == set(MEMBERS)


def test_a_stale_read_rests_too(cluster, partition):
    Connection(cluster)(["SADD", "s", *MEMBERS])
    read = RedisRead(DATABASES[0], HOME, TAGGED, pack([[b"SMEMBERS", b"s"]]))
    answers = cluster.start(read, revision=2, context=CallContext(stale=True))
    assert partition.leads_long_work
    cluster.tick()
    assert answers.answer.replies[0].startswith(b"*%d\r\n" % COUNT)


def test_a_command_rests_between_missing_keys(cluster, partition):
    client, turns = Connection(cluster).send(["EXISTS", *MEMBERS]), 0
    while not client.replies:
        turn(cluster)
        turns += 1
    assert (client.replies, turns > COUNT // 10) == ([0], True)


def test_a_store_waits_for_a_script_that_rests_in_a_scan(cluster, partition):
    client = Connection(cluster)
    client(["SADD", "s", *MEMBERS], "SET unstored 1")
    client.send(["EVAL", "return redis.call('sunionstore', 't', 's')", 0])
    turn_until(cluster, lambda: partition.leads_long_work)
    applied = partition.replica.applied_index
    partition.flush()
    assert partition.replica.flushed_index < applied
    cluster.settle()
    assert client.replies[-1] == COUNT
    assert partition.replica.flushed_index >= applied


@pytest.mark.parametrize("node", [1, 2])
def test_calls_wait_for_long_work_beyond_their_timeout(cluster, node):
    client, behind = begin(cluster, INCREMENTS, node), Connection(cluster, node).send("INCR n")
    read = RedisRead(DATABASES[0], HOME, TAGGED, pack([[b"GET", b"n"]]))
    hasty = cluster.start(read, revision=2, node=node, context=CallContext(deadline_ms=TIMEOUT_MS))
    pass_time(cluster, 3 * TIMEOUT_MS / 1000)
    assert isinstance(hasty.answer, Refusal)
    assert client.replies == behind.replies == []
    cluster.settle()
    assert (client.replies[0][-1], behind.replies) == (COUNT, [COUNT + 1])


def test_calls_do_not_wait_for_ever(cluster, partition):
    client = begin(cluster, INCREMENTS * 20)
    pass_time(cluster, EXTENSION_MAX_S + 2 * TIMEOUT_MS / 1000)
    assert partition.is_changing
    assert client.replies[0].message.startswith("ERR outcome unknown")


@pytest.mark.parametrize("during", ["entry", "store"])
def test_a_stop_during_a_rest_stores_nothing_of_it(cluster, partition, during):
    client = begin(cluster, [f"SET k{number} v" for number in range(COUNT)])
    if during == "store":
        turn_until(cluster, lambda: client.replies and partition.is_changing)
    store, last = cluster.nodes[1].stores[HOME], partition.group.last_index
    partition.stop()
    partition.replica.close()
    store.close()
    again = Replica(store, new_machine(partition=HOME, partition_count=4))
    assert again.applied_index < last
    again.apply(
        cluster.nodes[1].wal.group(HOME).entries(again.applied_index + 1, last + 1, 1 << 20), last
    )
    whole = new_cluster()
    begin(whole, [f"SET k{number} v" for number in range(COUNT)])
    whole.settle()
    assert again.digest() == whole.nodes[1].partitions[HOME].digest()


def test_a_long_store_on_a_full_disk_is_repeated(cluster, partition):
    client = begin(cluster, [f"SET k{number} v" for number in range(COUNT)])
    cluster.nodes[1].stores[HOME].full = True
    cluster.settle()
    assert partition.disk_full
    assert client("DBSIZE") == COUNT + 1
    cluster.nodes[1].stores[HOME].full = False
    cluster.tick(1.0)
    assert not partition.disk_full
    assert partition.replica.flushed_index == partition.replica.applied_index


@pytest.mark.parametrize("count", [0, 1, 7, 8, 9, 500])
def test_a_sort_with_rests_sorts(count):
    rng = Random(count)
    keys = [rng.randbytes(8) for _ in range(count)]
    for given in (keys, sorted(keys), sorted(keys, reverse=True)):
        assert sort_yielding(given, YieldPoints(), part=8) == sorted(keys)


def test_arrays_are_unpacked_with_rests_and_anything_else_is_refused():
    arrays, offers = ((b"a",), (), (b"b" * 50,) * 9000, (1, (2,))), []
    packed = pack(arrays)
    assert unpack_arrays(packed, 4, YieldPoints(lambda: offers.append(1))) == arrays
    assert offers
    huge = b"\xdd\xff\xff\xff\xff"
    wrong = (packed[:-1], packed[:9000], packed + b"\x00", pack((*arrays, ())), pack((1,)), pack(1))
    for each in (*wrong, huge, b"\x91" + huge, b"\x91\x91" + huge, b"\x91\x91\xc1"):
        with pytest.raises(ValueError, match=r"^"):
            unpack_arrays(each, 4, YieldPoints())


STREAMS = [b"stream-%030d" % number for number in range(COUNT)]


@pytest.mark.parametrize("block", [(), ("BLOCK", 0)])
def test_a_read_of_many_streams_rests(cluster, partition, block):
    Connection(cluster)(["XADD", STREAMS[-1], "1-0", "f", "v"])
    reader = Connection(cluster).send(["XREAD", *block, "STREAMS", *STREAMS, *[0] * COUNT])
    turn_until(cluster, lambda: partition._reads.long.count)
    cluster.settle()
    assert reader.replies == [[[STREAMS[-1], [[b"1-0", [b"f", b"v"]]]]]]
    assert len(partition.waiting) == 0


@pytest.mark.parametrize("is_suspended", [True, False])
def test_a_blocking_read_of_many_streams_misses_no_record(cluster, partition, is_suspended):
    reader = Connection(cluster).send(["XREAD", "BLOCK", 0, "STREAMS", *STREAMS, *[0] * COUNT])
    turn_until(cluster, lambda: partition._reads.long.count)
    turn(cluster)
    if not is_suspended:
        cluster.settle()
    writer = Connection(cluster).send(["XADD", STREAMS[0], "1-0", "f", "v"])
    turn_until(cluster, lambda: writer.replies)
    assert partition._reads.long.count or not is_suspended
    cluster.settle()
    assert reader.replies == [[[STREAMS[0], [[b"1-0", [b"f", b"v"]]]]]]
    assert len(partition.waiting) == 0
