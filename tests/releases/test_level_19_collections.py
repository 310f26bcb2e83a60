"""Collections that 0.12.0 has stored: on nodes that are upgraded, and while their ranks are being
indexed."""

from contextlib import closing

import pytest
from redis import Redis

from bench.harness.cluster_view import wait_until_settled
from cluster.levels import LARGE_REDIS, NEWEST
from cluster.primitives.redis.running import homes
from cluster.primitives.redis.zsets import index_backfill as zset_sweep
from cluster.restore.repartition import repartitioned
from cluster.restore.states import ScratchPartitionStores
from cluster.state.freeze import FREEZE
from cluster.state.store import Table
from flo.wire.resp import decode_reply
from tests.releases.upgraded import Upgraded
from tests.resp.connection import TIMEOUT_S, Connection
from tests.support.old_release import PRESENT, MixedCluster
from tests.support.waiting import until
from tests.unit.state.export_kit import bring_back, numbered, rows_of
from tests.unit.state.helpers import NO_SESSION, START_MS, Bench
from tests.unit.state.redis_bench import DATABASE, RedisBench, in_round, multi, words_of
from tests.unit.state.zset_kit import nodes_of, read

ITEMS = [b"%04d" % number for number in range(1500)]
SCORES = {b"%04d" % number: number * 7 % 1000 for number in range(5000)}
SCORES |= {b"k" * 450 + b"%d" % number: 500 for number in range(200)}
DAY_MS = 86_400_000


def fill(client):
    """The sweep goes by the age of collections, so it meets `z` first."""
    pipeline = client.pipeline(transaction=False)
    pipeline.zadd("z", SCORES).pexpire("z", DAY_MS).zadd("later", dict.fromkeys(ITEMS, 0))
    pipeline.rpush("list", *ITEMS).sadd("set", *ITEMS)
    pipeline.hset("hash", mapping={each: each for each in ITEMS})
    for number, each in enumerate(ITEMS, 1):
        pipeline.xadd("stream", {"f": each}, id=f"{number}-0")
    pipeline.execute()


def check_ranks(call, key, scores):
    members = sorted(scores, key=lambda each: (scores[each], each))
    assert call(["ZRANGE", key, 0, -1]) == members
    for rank in range(0, len(members), len(members) // 7 + 1):
        member = members[rank]
        assert call(["ZRANK", key, member]) == rank
        assert call(["ZRANGE", key, rank, rank + 1]) == members[rank : rank + 2]
        lower = sum(score < scores[member] for score in scores.values())
        assert call(["ZCOUNT", key, "-inf", f"({scores[member]}"]) == lower


def check_all(call, scores=SCORES):
    check_ranks(call, "z", scores)
    check_ranks(call, "later", dict.fromkeys(ITEMS, 0))
    assert call("LRANGE list 0 -1") == sorted(call("SMEMBERS set")) == ITEMS
    assert sorted(call("HGETALL hash")) == sorted(ITEMS * 2)
    entries = [[b"%d-0" % number, [b"f", each]] for number, each in enumerate(ITEMS, 1)]
    assert call("XRANGE stream - +") == entries


def redis_at(cluster, node):
    port = cluster.client_ports[node]
    return Redis("127.0.0.1", port, protocol=2, socket_timeout=TIMEOUT_S)


def caller(cluster, node):
    def call(command):
        with closing(Connection(cluster.client_ports[node])) as client:
            while True:
                client.send([tuple(words_of(command))])
                reply = client.read()
                if not reply.raw.startswith((b"-LOADING", b"-TRYAGAIN")):
                    return decode_reply(reply.raw)

    return call


async def test_each_stage_of_an_upgrade_and_a_node_that_joins(release_0_12, tmp_path):
    events = "notify-keyspace-events"
    with Upgraded(dict.fromkeys((1, 2), release_0_12), tmp_path, nodes=2, partitions=2) as cluster:
        await wait_until_settled(cluster)
        with redis_at(cluster, 1) as client:
            fill(client)
        settings = caller(cluster, 1)("CONFIG GET *")
        cluster.level_wait_s = 0
        await cluster.restart(1, PRESENT)
        await wait_until_settled(cluster)  # Each release leads a partition.
        call = caller(cluster, 1)
        check_all(call)
        assert call(f"CONFIG GET {events}") == [events.encode(), b""]
        assert "upgrade" in call(f"CONFIG SET {events} Ez").message

        cluster.stop(2)
        with closing(Connection(cluster.client_ports[1])) as client:
            assert set(client.call("CONFIG GET *").texts[::2]) >= set(settings[::2])
        cluster.old[2] = PRESENT
        cluster.start(2)
        await cluster.reach(NEWEST)
        check_all(call)

        assert call(f"CONFIG SET {events} Ez") == b"OK"
        await cluster.join()
        await wait_until_settled(cluster)
        assert caller(cluster, 3)(f"CONFIG GET {events}") == [events.encode(), b"zE"]
        with closing(Connection(cluster.client_ports[3])) as listener:
            listener.call("SUBSCRIBE __keyevent@0__:zadd")
            await until(lambda: all(caller(cluster, node)("PUBSUB CHANNELS") for node in (1, 2)))
            assert call("ZADD z -1 first") == 1
            assert listener.read().texts[2] == b"z"
        check_all(caller(cluster, 3), SCORES | {b"first": -1})


@pytest.fixture(scope="module")
def stored(release_0_12, tmp_path_factory):
    """The state file of the only partition."""
    parent = tmp_path_factory.mktemp("stored")
    with MixedCluster({1: release_0_12}, parent, nodes=1, partitions=1) as cluster:
        with redis_at(cluster, 1) as client:
            fill(client)
        cluster.stop(1)
        return cluster.directory / "node-1" / "state" / "0000" / "data.mdb"


class Swept(RedisBench):
    """The level has risen, and the sweep is within `z`."""

    def __init__(self, states, stored):
        states.add(0, stored).abandon()
        Bench.__init__(self, states.stores[0])
        self.states = states
        self.restart()
        self.rise(LARGE_REDIS)
        self.run()
        assert nodes_of(self)
        assert self.is_indexing()

    def restart(self):
        super().restart()
        self.states.replicas[0] = self.replica

    def is_indexing(self):
        with self.read() as txn:
            return zset_sweep.is_marked(txn)

    def ask(self, command):
        """A read, which does not move the sweep."""
        return read(self, command)[0]

    def finish(self, scores):
        assert self.is_indexing()
        check_ranks(self.ask, "z", scores)
        self.restart()
        self.audit()
        assert not self.is_indexing()
        check_all(self.ask, scores)


@pytest.fixture
def bench(stored, tmp_path):
    with ScratchPartitionStores(tmp_path / "states", 1) as states:
        yield Swept(states, stored)


def test_writes_and_scripts_on_both_sides_of_the_sweep(bench):
    moved = {member: 999 - SCORES[member] for member in list(SCORES)[::4]}
    pairs = [word for member, score in moved.items() for word in (score, member)]
    script = "redis.call('zadd', 'z', unpack(ARGV)) redis.call('zremrangebyscore', 'z', 0, 99)"
    in_round(bench, ["EVAL", script, 0, *pairs])
    bench.finish({member: score for member, score in (SCORES | moved).items() if score > 99})


def test_a_trim_that_copies_the_rest(bench):
    bench("ZREMRANGEBYSCORE z 0 849")
    kept = {member: score for member, score in SCORES.items() if score > 849}
    bench.audit()
    check_all(bench.ask, kept)


def test_a_copy_takes_the_place_of_the_set(bench):
    bench.one(multi("COPY z copy", "RENAME copy z"))
    bench.finish(SCORES)


@pytest.mark.parametrize("flushes", [True, False], ids=("flushed", "expired"))
def test_the_set_disappears(bench, flushes):
    if flushes:
        bench("FLUSHDB")
    else:
        bench.run(at_ms=bench.replica.stamp_ms - START_MS + DAY_MS)
    bench.audit()
    assert (bench("EXISTS z"), bench("DBSIZE")) == (0, 0 if flushes else 5)
    assert bool(bench.rows(Table.ELEMENTS)) != flushes


def test_a_frozen_partition_is_indexed_and_exports_the_same(bench):
    exported = rows_of(bench)
    bench.one((FREEZE, *NO_SESSION, 1, 1))
    assert bench.replica.refuses_writes
    bench.finish(SCORES)
    assert rows_of(bench) == exported

    target, rows = RedisBench(), numbered(exported)
    for at in range(0, len(rows), 400):
        target.one(bring_back(rows[at : at + 400]), at_ms=bench.replica.stamp_ms - START_MS)
    target.audit()
    check_all(lambda command: read(target, command)[0])


def test_a_restore_to_other_partitions(bench, tmp_path):
    bench.states.at_ms = bench.replica.stamp_ms
    with repartitioned(bench.states, 2, tmp_path / "new", lambda _: None) as made:
        target = RedisBench()
        target.replica = made.states.replicas[homes(2)[DATABASE]]
        assert nodes_of(target)
        check_all(lambda command: read(target, command)[0])
