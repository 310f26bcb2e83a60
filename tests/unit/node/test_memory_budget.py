"""Large work stays within the node's memory budget, ends, and lets small work pass."""

import asyncio
from random import Random
from unittest.mock import Mock

import pytest

from cluster.config.limits import Limits
from cluster.engine.ironflow.calls import ApiError
from cluster.engine.ironflow.http.bodies import BodyMemoryBudget, RequestBody
from cluster.engine.ironflow.large_replies import LargeReplyPermit, reply_grows_to
from cluster.errors import ConfigError
from cluster.gate.large_redis import LargeRedisLimitsToggle
from cluster.gate.refusals import SCANS_FULL
from cluster.partition.long_reads import MEMORY_WAIT_S
from cluster.partition.reads import DAMAGED_ROW
from cluster.partition.screening import DamagedRowFilter
from cluster.partition.status import ReplicaStatus, StopCause
from cluster.primitives.redis.limits import MEMORY_SHIFT
from cluster.primitives.redis.replies import bulks
from cluster.primitives.redis.scripts.rounds import EFFECTS
from cluster.protocols.resp.batcher import CommandBatcher
from cluster.protocols.resp.client import Keyspace
from cluster.protocols.resp.in_flight import InFlightRequests
from cluster.protocols.resp.partial_replies import PartialReplies
from cluster.protocols.resp.steps import request
from cluster.state.commands import OPEN_SESSION, REPLIES
from cluster.state.packing import pack
from cluster.state.sessions import SessionTable
from cluster.storage.lmdb_store import LmdbStore
from cluster.storage.wal_config import WalConfig
from cluster.util.byte_budget import ByteBudget
from flo.wire.messages.redis import SCRIPTED, TAGGED, RedisReplies
from tests.support.resting import rest_everywhere
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.state.redis_bench import RedisBench, redis

MIB = 1 << 20
ITEMS = [b"%0500d" % number for number in range(40)]
WHOLE = "LRANGE list 0 -1"
SCRIPT = "redis.call('incr', 'runs') return redis.call('lrange', 'list', 0, -1)"


@pytest.fixture
def cluster(monkeypatch):
    """Node 1 leads all. Four databases have a list that exceeds its budget."""
    rest_everywhere(monkeypatch, steps=2)
    cluster = SmallCluster(owners=(1,) * 4, wal_config=WalConfig(segment_bytes=8 << 20))
    cluster.nodes[1].forwarding.routes.tokens[2] = 2
    for number in range(4):
        Connection(cluster)(f"SELECT {number}", ["RPUSH", "list", *ITEMS], "SET runs 0")
    monkeypatch.setattr("cluster.util.memory_budget.SMALL_WORK_BYTES", 1000)
    monkeypatch.setattr("cluster.partition.applying.LARGE_ENTRY_BYTES", 10_000)
    cluster.nodes[1].router.admission.memory.bytes_max = 15_000
    return cluster


@pytest.fixture
def memory(cluster):
    return cluster.nodes[1].router.admission.memory


def send(cluster, command, database=0, node=1):
    client = Connection(cluster, node).send(f"SELECT {database}")
    client.replies.clear()
    return client.send(command)


def turn(cluster):
    while cluster.on_wire:
        cluster.step()
    for node in cluster.nodes.values():
        for partition in node.partitions.values():
            node.turns.request(partition)
        node.run_turn()


@pytest.mark.parametrize("seed", range(3))
def test_all_large_work_ends_within_the_budget(cluster, memory, seed):
    rng, clients, peak, runs = Random(seed), [], 0, [0] * 4
    for _ in range(5000):
        if len(clients) < 24 and rng.random() < 0.5:
            database, count = rng.randrange(4), rng.randrange(1, 41)
            command, reply = rng.choice(
                [
                    (f"LRANGE list 0 {count - 1}", ITEMS[:count]),
                    (["EVAL", SCRIPT, 0], ITEMS),
                    (["RPUSH", len(clients), *ITEMS[:count]], count),
                ]
            )
            runs[database] += command[0] == "EVAL"
            clients.append((send(cluster, command, database, rng.choice((1, 2))), reply))
        turn(cluster)
        partitions = cluster.nodes[1].partitions.values()
        reads = [read for each in partitions for read, _ in each._reads.long._running]
        sizes = sorted(read.meter.nbytes for read in reads if read.meter.nbytes > 1000)
        assert sum(sizes[:-1]) <= memory.bytes_max
        peak = max(peak, memory.claimed)
        if len(clients) == 24 and all(client.replies for client, _ in clients):
            break
    cluster.settle()
    assert [client.replies for client, _ in clients] == [[reply] for _, reply in clients]
    assert [int(Connection(cluster)(f"SELECT {n}", "GET runs")) for n in range(4)] == runs
    assert peak > memory.bytes_max
    assert (memory.claimed, memory.large_entries) == (0, [])


def test_one_large_entry_is_applied_at_a_time_even_without_memory(cluster, memory):
    memory.claim_for_link("link", MIB, list)
    clients, most = [send(cluster, ["SADD", "set", *ITEMS], number) for number in range(4)], 0
    for _ in range(2000):
        waiting = {each: each._replica.unflushed_bytes for each in memory.large_entries[2:]}
        turn(cluster)
        assert all(each._replica.unflushed_bytes == was for each, was in waiting.items())
        most = max(most, len(waiting))
        if all(each.replies for each in clients):
            break
    assert most
    assert [each.replies for each in clients] == [[40]] * 4


def test_a_large_read_waits_for_slow_readers_and_a_small_one_does_not(cluster, memory):
    memory.unread.large_taken = MIB
    node, large, small = cluster.nodes[1], [], []
    pool = CommandBatcher(node.router, node.callbacks.append, InFlightRequests(node.dispatcher))
    space = Keyspace(b"redis0", 4)
    pool.run(request(space, space.partition, tuple(WHOLE.encode().split())), large.append)
    pool.run(request(space, space.partition, (b"LLEN", b"list")), small.append)
    cluster.settle()
    assert (large, small, memory.claimed) == ([], [RedisReplies((b":40\r\n",))], 0)
    memory.unread.large_taken = 0
    cluster.tick()
    assert large[0].replies[0].startswith(b"*40\r\n")


def test_a_read_that_finds_no_memory_is_refused_in_the_end(cluster, memory):
    memory.sending = MIB
    client = send(cluster, WHOLE, node=2)
    for _ in range(int(10 * MEMORY_WAIT_S) + 3):
        cluster.tick(0.1)
    assert client.replies[0].message.startswith("LOADING not run: other large reads")
    memory.sending = 0
    assert Connection(cluster)(WHOLE) == ITEMS
    memory.is_exhausted = lambda: True
    assert "ask for less at once" in Connection(cluster)(WHOLE).message
    assert (memory.refused, memory.claimed) == (2, 0)


def test_a_stopped_replica_gives_its_memory_back(cluster, memory):
    for number in range(4):
        for command in (WHOLE, WHOLE, ["SADD", "set", *ITEMS] if number else ["EVAL", SCRIPT, 0]):
            send(cluster, command, number)
    for _ in range(200):
        if not memory.large_entries:
            turn(cluster)
    assert memory.large_entries
    for partition in cluster.nodes[1].partitions.values():
        partition.transition(ReplicaStatus.FAILED, StopCause("stopped"))
    assert memory.claimed == 0
    assert memory.claim_for_read("next", MIB, cluster.clock.monotonic() + 1)


def test_the_first_of_several_spread_reads_keeps_its_replies():
    room, part = ByteBudget(2 * MIB), RedisReplies((bytes(MIB),))
    first, second = PartialReplies(room), PartialReplies(room)
    for place in range(3):
        first.add(place, part, is_counted=True)
        second.add(place, part, is_counted=True)
    assert room.large_taken == 3 * MIB
    assert (first.take(), second.take(), room.large_taken) == ([part] * 3, [SCANS_FULL] * 3, 0)


def test_a_large_result_of_a_session_is_read_from_its_row(tmp_path):
    store, sessions = LmdbStore(tmp_path, boot_id="boot"), SessionTable()
    result = (0, REPLIES, (bytes(2 * MIB),))
    with store.write() as txn:
        sessions.begin(txn, 1, 1)
        number = sessions.open(7)[1]
        sessions.keep(number, 1, result)
        sessions.end()
        sessions.finish(txn)
        for _ in range(2):
            assert len(repr(sessions.recall(number, 1, 1))) < 100
            assert sessions.admit(number, 1, 1) == result
            sessions.load(txn, number)
        assert sessions.admit(number, 2, 2) is None
        assert sessions._sessions[number].nbytes == 0
    store.close()


def test_a_degraded_replica_does_not_answer_a_retry_with_a_result_that_lacks_its_content():
    cluster = SmallCluster(owners=(1,), nodes=(1,), wal_config=WalConfig(segment_bytes=8 * MIB))
    partition, waiter = cluster.nodes[1].partitions[0], Mock()
    waiter.on_result.return_value = waiter.on_unknown.return_value = None  # Compiled code checks.

    def submit(*command):
        partition.submit(command, 10, waiter)
        cluster.nodes[1].turns.request(partition)
        cluster.settle()

    submit(OPEN_SESSION, 0, 0, 0, 7)
    session = waiter.on_result.call_args.args[0][1]
    result = pack((0, REPLIES, (bytes(2 * MIB),)))
    command = (EFFECTS, session, 1, 0, b"db0", 0, 0, b"", result, MIB)
    submit(*command)
    waiter.reset_mock()
    DamagedRowFilter(partition.replica, 0, 0)._refuse(command, waiter, DAMAGED_ROW)
    assert [each[0] for each in waiter.method_calls] == ["on_unknown"]


@pytest.mark.parametrize(
    ("given", "system", "expected"),
    [
        ({}, 1 << 20, (2048, 64, 128, 128)),
        ({}, 1024, (1024, 32, 64, 64)),
        ({}, 128, (128, 4, 32, 8)),
        ({"memory_bytes_max": 4096 * MIB}, 1024, (4096, 128, 256, 256)),
        ({"answers_bytes_max": 128 * MIB}, 1024, (1024, 32, 128, 64)),
    ],
)
def test_budgets_follow_the_memory_unless_they_are_given(given, system, expected):
    limits = Limits(**given).within(system * MIB)
    for each, count in ((limits, 1), (limits.share(2, WalConfig()), 2)):
        names = ("memory", "requests", "answers", "calls")
        assert tuple(count * getattr(each, f"{n}_bytes_max") // MIB for n in names) == expected


def test_little_memory_allows_fewer_words(cluster, monkeypatch):
    assert Limits().within(1536 * MIB).redis_words_max(1) > 1 << 21
    assert Limits().share(8, WalConfig()).redis_words_max(8) > 1 << 21
    assert Limits().within(1024 * MIB).redis_words_max(1) == 1_073_152
    monkeypatch.setattr(Limits, "redis_words_max", lambda *_: 30)
    client = Connection(cluster)
    assert "memory_bytes_max" in client(["SADD", "set", *[bytes(9000)] * 29]).message
    assert "30 words" in client("MULTI", *["INCR n"] * 16, "EXEC").message


def test_a_large_command_that_is_put_off_comes_again_whole(cluster):
    handler = Connection(cluster).handler
    (first,) = handler.receive(bulks([b"RPUSH", b"list", *[bytes(MIB // 2)] * 5]))
    assert first.encode(RedisReplies(())) == b""
    assert [each.body for each in handler.receive(b"")] == [first.body]


async def test_large_replies_of_the_engine_are_built_in_turn():
    permits, steps = asyncio.Semaphore(1), []

    async def call(name, nbytes):
        permit = LargeReplyPermit(permits)
        for _ in range(2):
            await reply_grows_to(nbytes)
            steps.append(name)
            await asyncio.sleep(0)
        permit.release()

    await asyncio.gather(call("a", 8 * MIB), call("b", 8 * MIB), call("s", 100))
    assert "".join(steps) == "asasbb"


def test_a_tiny_budget_is_refused():
    with pytest.raises(ConfigError, match="at least 256 MiB"):
        Limits(memory_bytes_max=1024)


def test_the_engine_counts_bodies_with_their_values():
    budget, text, dense = BodyMemoryBudget(1024 * MIB), bytes(8 * MIB), b"{}," * (2 * MIB)
    for data, count in ((text, 8), (dense, 1)):
        bodies = [RequestBody(budget) for _ in range(count)]
        assert all(each.inflated(data, "") is data for each in bodies)
        with pytest.raises(ApiError, match="too many large calls"):
            RequestBody(budget).inflated(data, "")
        assert RequestBody(budget).inflated(b"{}", "") == b"{}"
        for each in bodies:
            each.release()
        assert budget.taken == 0
    report = RequestBody(budget)
    report.most = 32 * MIB
    with pytest.raises(ApiError, match="memory_bytes_max"):
        report.inflated(2 * dense, "")


@pytest.mark.parametrize(
    ("nbytes", "level", "expected"),
    [(1024 * MIB, 20, 576), (256 * MIB, 20, 384), (1024 * MIB, 19, 0), (2048 * MIB - 2, 20, 0)],
)
def test_the_memory_limit_of_writes_follows_budget_and_level(nbytes, level, expected):
    large = LargeRedisLimitsToggle()
    large.memory_bytes, large.level = nbytes, lambda: level
    assert large.write_mib_max() == expected


def test_a_short_command_that_needs_too_much_memory_changes_nothing():
    cluster = SmallCluster(owners=(1,), nodes=(1,), wal_config=WalConfig(segment_bytes=8 * MIB))
    client = Connection(cluster)
    client(["SADD", "set", *[bytes([n]) * MIB for n in range(2)]], "SET target old")
    cluster.nodes[1].router.admission.large_redis.memory_bytes = 256 * MIB
    assert "384 MiB of memory" in client("SUNIONSTORE target" + " set" * 190).message
    assert client("GET target") == b"old"
    assert client("SUNIONSTORE target set") == 2


def with_one_mib(command):
    return (*command[:-1], 1 << MEMORY_SHIFT | command[-1])


@pytest.mark.parametrize("level", [19, 20])
def test_every_kind_of_copy_keeps_to_the_memory_limit_of_its_entry(level):
    bench, members = RedisBench(level=level), range(2500)
    bench(["SADD", "set", *members])
    bench(["ZADD", "zset", *[word for each in members for word in (0, each)]])
    for command in (
        "SUNIONSTORE target set",
        "ZUNIONSTORE target 1 set",
        "ZRANGESTORE target zset 0 1500",
        "GEOSEARCHSTORE target zset FROMMEMBER 0 BYRADIUS 1 km COUNT 1200 ANY",
        "COPY set target REPLACE",
        "SORT set STORE target",
        "ZPOPMIN zset 2500",
    ):
        (reply,) = bench.one(with_one_mib(redis(command)))[2]
        assert (b"memory_bytes_max" in reply) == (level == 20), command
        assert bench("EXISTS target") == (level == 19)
    assert bench("ZCARD zset") == (2500 if level == 20 else 0)


@pytest.mark.parametrize(("copies", "keys"), [(3, 4), (30, 1)])
def test_the_writes_of_a_script_count_together(copies, keys):
    bench, script = RedisBench(), f"for n = 1, {copies} do redis.call('copy', 'set', n) end"
    bench(["SADD", "set", *ITEMS])
    command = with_one_mib(redis(["EVAL", script, 0], flags=TAGGED | SCRIPTED))
    with bench.replica.view() as (txn, stamp_ms):
        effects = bench.replica.begin_round(txn, stamp_ms).run(command)
    assert effects[-1] == MIB
    assert (b"memory_bytes_max" in bench.one(effects)[2][0]) == (keys == 1)
    assert bench("DBSIZE") == keys


@pytest.mark.parametrize("is_late", [False, True])
def test_the_buffers_of_a_large_store_are_freed_at_its_checkpoint(tmp_path, monkeypatch, is_late):
    def checkpoint(index):
        store.checkpoints.begin(index)()
        store.checkpoints.end(is_durable=True)

    store = LmdbStore(tmp_path, boot_id="boot")
    monkeypatch.setattr("tests.unit.node.small_cluster.MemoryStore", lambda: store)
    monkeypatch.setattr("cluster.partition.replica.LONG_FLUSH_BYTES", 10_000)
    monkeypatch.setattr("cluster.partition.applying.BUFFERED_BYTES_MAX", 10_000)
    cluster = SmallCluster(owners=(1,), nodes=(1,), wal_config=WalConfig(segment_bytes=8 * MIB))
    partition, before = cluster.nodes[1].partitions[0], store._env
    checkpoint(1)
    send(cluster, ["RPUSH", "list", *ITEMS])
    for _ in range(50):
        turn(cluster)
    assert partition.is_changing
    if is_late:
        cluster.clock.advance(3)
        cluster.settle()
    assert store._env is before
    checkpoint(partition.replica.flushed_index)
    cluster.settle()
    if is_late:
        partition.flush()
    assert store._env is not before
    assert Connection(cluster)("RPUSH list last", WHOLE) == [*ITEMS, b"last"]
    partition.replica.close()
    store.close()
