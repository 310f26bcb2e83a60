"""Keyspace notifications where the random comparison does not reach, and on three nodes."""

import asyncio
from contextlib import ExitStack, closing

import pytest

from bench.harness.cluster_view import leader_of_database
from bench.harness.local_cluster import LocalCluster
from tests.resp.comparison import Comparison, heard, listening
from tests.resp.connection import Connection, words
from tests.resp.scenarios import Step
from tests.support.waiting import until_sync

SET, GET = "CONFIG SET notify-keyspace-events", "CONFIG GET notify-keyspace-events"


def test_the_setting_has_the_forms_and_errors_of_redis(ports, protocol):
    flags = ("KEA", "AnK", "nmEKdtexzhsl$", "dtexzhsl$g", "xxE", "q", "K x", "K " + SET[11:] + " E")
    lines = [line for each in flags for line in (f"{SET} {each}", GET)]
    lines += ["CONFIG SET a", "MULTI", f"{SET} Kl", GET, "EXEC"]
    steps = [Step(0, words(line)) for line in lines]
    Comparison(ports, protocol).check([*steps, Step(0, (*words(SET), b"")), Step(0, words(GET))])


@pytest.mark.parametrize(
    ("blocking", "feeding"),
    [
        ("BLPOP none a 0", "RPUSH a 1"),
        ("BLMOVE a b RIGHT LEFT 0", "RPUSH a 1"),
        ("BLMPOP 0 2 none a RIGHT COUNT 2", "LPUSH a 1 2 3"),
        ("BZPOPMAX a 0", "ZADD a 1 m"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS x >", "XADD x * f v"),
    ],
)
def test_a_blocked_command_has_its_events_after_those_that_serve_it(ports, blocking, feeding):
    def messages(port):
        with closing(Connection(port)) as client, closing(Connection(port)) as blocked:
            client.call("FLUSHALL")
            client.call("XGROUP CREATE x g $ MKSTREAM")
            with listening(port, "KEAn") as listener:
                blocked.send([words(blocking)])
                until_sync(lambda: b"blocked_clients:1" in client.call("INFO clients").text)
                client.call(feeding)
                blocked.read()
                return [each.texts[2:] for each in heard(listener, client)]

    assert messages(ports.flo) == messages(ports.redis)


def test_subscribers_of_all_nodes_hear_once_through_a_killed_leader_and_restarts(tmp_path):
    with LocalCluster(3, 2, tmp_path, keep=True) as cluster, ExitStack() as stack:

        def connect(node):
            return stack.enter_context(closing(Connection(cluster.client_ports[node])))

        def subscriber(node):
            client = connect(node)
            client.call("SUBSCRIBE __keyevent@0__:incrby __keyevent@0__:expired ready")
            client.read(), client.read()
            return client

        def call(client, line):
            while (reply := client.call(line)).text.startswith((b"LOADING", b"TRYAGAIN")):
                pass
            return reply

        def keys(client, count):
            found = []
            while len(found) < count:
                _, channel, key = client.read().texts
                found += [] if channel == b"ready" else [key.decode()]
            return found

        def until_all_hear(nodes):
            for client in map(connect, nodes):
                until_sync(lambda each=client: int(each.call("PUBLISH ready x").text) == len(nodes))

        leader = asyncio.run(leader_of_database(cluster, 0))
        follower, other = (node for node in (1, 2, 3) if node != leader)
        listeners = {node: subscriber(node) for node in (1, 2, 3)}
        until_all_hear((1, 2, 3))
        assert call(connect(follower), f"{SET} E$x").text == b"OK"
        writer = connect(other)
        assert call(writer, GET).texts[1] == b"$xE"
        call(writer, "INCR one")
        # The events of two leaders have no order, so each is awaited before the next command.
        assert [keys(each, 1) for each in listeners.values()] == [["one"]] * 3
        call(writer, "SET brief 1 PX 100")
        assert [keys(each, 1) for each in listeners.values()] == [["brief"]] * 3

        cluster.kill(leader)
        call(writer, "GET one")
        call(writer, "INCR two")
        assert keys(listeners[follower], 1) == ["two"]

        cluster.start(leader)
        assert asyncio.run(leader_of_database(cluster, 0)) == leader
        listeners[leader] = subscriber(leader)
        until_all_hear((1, 2, 3))
        call(writer, "INCR three")
        assert keys(listeners[follower], 1) == keys(listeners[leader], 1) == ["three"]

        for node in (1, 2, 3):
            cluster.kill(node)
        for node in (follower, other):
            cluster.start(node)
        assert call(connect(other), GET).texts[1] == b"$xE"
