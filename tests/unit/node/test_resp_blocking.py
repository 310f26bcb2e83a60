"""Blocking Redis commands at protocol handlers without sockets, where the test decides on order and
time."""

from collections import Counter
from random import Random
from unittest.mock import Mock

import pytest

from cluster.gate import refusals
from cluster.partition.waiting import BlockedCalls
from cluster.primitives.kv.retained_versions import LIST
from cluster.primitives.redis.replies import bulks
from cluster.primitives.redis.topics import key_topic, wait_topics
from cluster.primitives.table import FAILS
from cluster.protocols.handler import DirectReply
from cluster.storage.wal_config import WalConfig
from flo.wire.limits import WAIT_MS_MAX
from flo.wire.messages.redis import REDIS_TAKE, RedisBlockingPop
from tests.support.builds import interpreted_only
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.node.waiting_kit import Looked
from tests.unit.state.redis_bench import words_of, zadd

UNKNOWN = refusals.no_answer_in_time(3)


@pytest.fixture
def cluster():
    return SmallCluster(wal_config=WalConfig(segment_bytes=8 << 20))


@pytest.fixture(params=[1, 2])
def node(request):
    """One of them leads the database."""
    return request.param


def test_a_timeout_may_be_longer_than_one_call(cluster, node):
    most_s = WAIT_MS_MAX // 1000
    endless = Connection(cluster, node)("BLPOP a 0")
    timed = Connection(cluster, node)(f"BLPOP b {2 * most_s + 0.5}")
    for _ in range(2 * most_s):
        cluster.tick(1)
    cluster.tick(0.4)
    assert timed.replies == endless.replies == []
    cluster.tick(0.2)
    assert timed.replies == [None]
    Connection(cluster)("RPUSH a x")
    assert endless.replies == [[b"a", b"x"]]


@pytest.mark.parametrize(
    ("commands", "refusal", "last"),
    [
        (["BRPOP a 1"], UNKNOWN, None),
        (["BLMOVE a b LEFT LEFT 0", "PING"], UNKNOWN, None),
        (["BRPOP a 1"], refusals.no_leader(3, 3, []), b"-LOADING not run"),
        (["INCR n", "BRPOP a 1"], UNKNOWN, b"-ERR outcome unknown"),
    ],
)
def test_a_pop_of_unknown_outcome_ends_a_connection_that_may_repeat_it(
    cluster, commands, refusal, last
):
    handler, said, is_closed = Connection(cluster).handler, b"", False
    data = b"".join(bulks(words_of(each)) for each in commands)
    while not is_closed and (items := handler.receive(data)):
        (item,), data = items, b""
        if isinstance(item, DirectReply):
            said, is_closed = said + item.answer, item.close is not None
        else:
            is_pop = isinstance(item.body, RedisBlockingPop)
            said = item.encode(refusal if is_pop else cluster.run(item.body))
    assert (said.partition(b":")[0], is_closed) == (last or b"", last is None)


def test_equal_pops_behind_others_share_a_look_at_their_keys(cluster, monkeypatch):
    other, *workers = [Connection(cluster) for _ in range(6)]
    for each in (other, *workers):
        each("BRPOP a 0")  # Each opens a session, which takes a log entry.
    Connection(cluster)("RPUSH a 1 2 3 4 5 6", "SET text 1")
    fails = Mock(wraps=FAILS[REDIS_TAKE])
    monkeypatch.setitem(FAILS, REDIS_TAKE, fails)
    for each in workers:
        each("BRPOP a b 0")
    assert fails.call_count == 1
    assert other("BRPOP a text 0").message.startswith("WRONGTYPE")
    assert other("SET b 1", "BRPOP a b 0").message.startswith("WRONGTYPE")


def test_the_time_that_a_command_blocks_is_no_latency(cluster):
    waiter = Connection(cluster)("BLPOP a 0")
    Connection(cluster)("RPUSH a x")
    waiter("BLPOP a 0.01")
    cluster.tick()
    tally = waiter.router.admission.counts.tallies["resp", "blpop"]
    assert (tally.waited, tally.prompt, sum(tally.durations.buckets)) == (2, 0, 0)


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    "pop",
    [
        *("BLPOP k 0", "BRPOP j k 0", "BLMPOP 0 1 k LEFT COUNT 2", "BLMPOP 0 1 k RIGHT COUNT 9"),
        *("BZPOPMIN k 0", "BZPOPMAX j k 0", "BZMPOP 0 1 k MAX COUNT 2"),
    ],
)
@pytest.mark.extended(after=5)
def test_what_is_taken_while_the_client_leaves_goes_back(cluster, pop, protocol):
    other, waiter = Connection(cluster), Connection(cluster)
    read = "ZRANGE k 0 -1 WITHSCORES" if "Z" in pop else "LRANGE k 0 -1"
    before = other("ZADD k -inf a 0.1 b 1e100 c" if "Z" in pop else "RPUSH k a b c", read)
    waiter(f"HELLO {protocol}")
    other("WATCH k")
    waiter.send(pop)
    waiter.is_gone = True
    cluster.settle()
    assert other("MULTI", "PING", "EXEC") is None, "it was taken"
    assert other(read) == before
    assert len(waiter.replies) == 1


def test_more_goes_back_than_a_log_entry_holds(cluster):
    other, waiter = Connection(cluster), Connection(cluster)
    elements = [bytes([number]) * 900_000 for number in range(6)]
    other(*[["RPUSH", "k", each] for each in elements], "WATCH k")
    waiter.send("BLMPOP 0 1 k LEFT COUNT 6")
    waiter.is_gone = True
    cluster.settle()
    assert other("MULTI", "PING", "EXEC") is None, "it was taken"
    assert other("LRANGE k 0 -1") == elements


@interpreted_only("it replaces a method of the router")
def test_a_return_that_the_partition_puts_off_is_repeated(cluster):
    other, waiter = Connection(cluster, 2), Connection(cluster)
    other("RPUSH k a")
    waiter.send("BLPOP k 0")
    waiter.is_gone = True
    run = waiter.router.run

    def behind_much_work(ask, done):
        waiter.router.run = run
        Connection(cluster).send(zadd("z", 20_001))
        return run(ask, done)

    waiter.router.run = behind_much_work
    cluster.settle()
    assert other("LRANGE k 0 -1") == [b"a"]


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.extended(after=1)
def test_no_wake_up_is_lost_and_no_element(cluster, seed):
    rng, keys, observer = Random(seed), "abcd", Connection(cluster)
    waiters, takers, pushed = {}, [], []
    for _ in range(60):
        for _ in range(rng.randint(1, 6)):
            client, some = Connection(cluster, rng.randint(1, 2)), rng.sample(keys, 3)
            some, draw = some[: rng.randint(1, 3)], rng.randrange(12)
            if draw < 3:
                elements = [b"#%d" % (len(pushed) + at) for at in range(rng.randint(1, 3))]
                pushed += elements
                client.send(["RPUSH", some[0], *elements])
            elif draw == 3:
                takers.append(client.send(["LPOP", some[0]]))
            elif draw == 4 and (left := [each for each in waiters if not each.replies]):
                waiters.pop(gone := rng.choice(left))
                gone.leave()
            elif draw < 7:
                waiters[client.send(["BRPOPLPUSH", some[0], some[-1], 0])] = some[:1]
            else:
                takers.append(client.send(["BLPOP", *some, 0]))
                waiters[client] = some
            for _ in range(rng.randrange(8)):
                cluster.step()
        for _ in range(4):
            cluster.tick()
        lists = {key: observer(f"LRANGE {key} 0 -1") for key in keys}
        awaited = {key for each, some in waiters.items() if not each.replies for key in some}
        assert not [key for key in awaited if lists[key]]
    taken = [each.replies[0] for each in takers if each.replies and each.replies[0]]
    found = [each[1] if isinstance(each, list) else each for each in taken]
    assert Counter(found + [each for key in keys for each in lists[key]]) == Counter(pushed)


def test_a_push_looks_only_at_the_pop_that_it_wakes():
    waiting = BlockedCalls(2000)
    made = [Looked(str(n), *wait_topics(LIST, [b"all", b"%d" % n], b"")) for n in range(2000)]
    for each in made:
        waiting.park(each)
    for each in made:
        waiting.wake({key_topic(LIST, b"all"): 1})
        assert each.heard == ["woken"]
    assert max(each.looks for each in made) <= 2
    assert not waiting.has_any(key_topic(LIST, b"7"))
