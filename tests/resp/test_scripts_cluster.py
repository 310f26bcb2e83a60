"""Scripts on three nodes: at their limits, and when the leader dies."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from bench.harness.cluster_view import replicas_of, wait_until_led
from bench.harness.local_cluster import LocalCluster
from tests.resp.connection import Connection, words

TOO_LONG = b"ERR script ran too long"
LONG = (
    b"for i = 1, 5000 do redis.call('sadd', 's', i) end"
    b" local s = ('x'):rep(2000) while true do s:upper() end"
)
"""It runs until its time is up. An empty loop would use up its instructions within a few reads."""
EXCESSES = {
    "while true do pcall(function() while true do end end) end": TOO_LONG,
    "local s = 'x' while true do s = s .. s end": TOO_LONG,
    "local function f() pcall(f) f() end f()": TOO_LONG,
    "return ('a'):rep(200):find('.-.-.-.-b')": TOO_LONG,
    "local t = {} t[1] = t return t": TOO_LONG,
    "local x = ('x'):rep(2 ^ 19) for i = 1, 99 do redis.pcall('set', i, x) end": (
        b"ERR script too large"
    ),
    "redis.pcall('zrandmember', 'z', -2000001)": b"ERR too many elements",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    parent = tmp_path_factory.mktemp("scripts")
    with LocalCluster(nodes=3, partitions=1, parent_dir=parent, keep=True) as cluster:
        asyncio.run(wait_until_led(cluster))
        yield cluster


@pytest.fixture
def client(cluster):
    with closing(Connection(cluster.client_ports[1])) as client:
        client.call("FLUSHDB")
        yield client


def state_of(cluster):
    return replicas_of(cluster.client_ports[1])[0]


@pytest.mark.parametrize(("body", "expected"), EXCESSES.items())
def test_a_script_beyond_a_limit_changes_nothing(cluster, client, body, expected):
    script = f"redis.call('set', 'a', 1) redis.call('zadd', 'z', 1, 'm') {body}".encode()
    for _ in range(3):  # A busy machine may cause an election too, but not each time.
        term = state_of(cluster)["term"]
        client.send([(b"EVAL", script, b"0"), words("INCR after"), words("KEYS *")])
        assert client.read().text.startswith(expected)
        assert client.read().kind == b":"
        assert client.read().texts == [b"after"]
        if state_of(cluster)["term"] == term:
            return
    pytest.fail("the script has cost the leader its place")


def test_reads_go_on_during_a_long_script_and_see_nothing_of_it(cluster, client):
    with closing(Connection(cluster.client_ports[2])) as reader:
        client.send([(b"EVAL", b"redis.call('set', 'a', 1) " + LONG, b"0")])
        with ThreadPoolExecutor(1) as pool:
            reply, reads = pool.submit(client.read), 0
            while not reply.done():
                assert reader.call("EXISTS a").text == b"0"
                reads += 1
    assert reply.result().text.startswith(TOO_LONG)
    assert reads > 10


def test_the_scripts_of_a_transaction_share_their_time(client):
    script = (b"EVAL", b"redis.call('incr', 'a') for _ = 1, 5e5 do end", b"0")
    client.send([words("MULTI"), words("SET b 1"), *[script] * 1000, words("EXEC")])
    replies = [client.read() for _ in range(1003)]
    assert replies[-1].text.startswith(b"ERR not run: script ran too long")
    assert client.call("DBSIZE").text == b"0"


def test_a_new_leader_has_the_scripts_and_their_effects(cluster, client):
    text = b"redis.call('rpush', 'l', math.random(1e9)) return redis.call('lrange', 'l', 0, -1)"
    sha = client.call("SCRIPT LOAD", text).text
    before = client.call("EVALSHA", sha, b"0").texts
    leader = state_of(cluster)["leader"]
    cluster.kill(leader)
    with closing(Connection(cluster.client_ports[leader % 3 + 1])) as other:
        while (reply := other.call("EVALSHA", sha, b"0")).text.startswith(b"LOADING"):
            pass
    cluster.start(leader)
    asyncio.run(wait_until_led(cluster))
    assert len(before) == 1
    assert reply.texts[:-1] == before
