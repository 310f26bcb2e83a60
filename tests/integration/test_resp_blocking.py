"""Blocking pops on three node processes, with clients at the leader and at followers."""

import asyncio
import signal
import socket
import struct
import sys
import time
from contextlib import ExitStack, closing, contextmanager

import pytest

from bench.harness.cluster_view import leader_of_database
from bench.harness.local_cluster import LocalCluster
from cluster import Limits, Node, NodeConfig
from cluster.protocols.resp import blocking
from flo.wire.resp import decode_reply
from tests.access.wires import resp
from tests.integration.kit import eventually
from tests.resp.connection import TIMEOUT_S, Connection, words
from tests.support.builds import interpreted_only
from tests.support.stable_clusters import StableLocalCluster
from tests.support.waiting import until_sync


class Client(Connection):
    def __call__(self, *lines):
        """The last reply."""
        self.start(*lines)
        return [self.reply() for _ in lines][-1]

    def start(self, *lines):
        self.send(words(line) for line in lines)

    def reply(self):
        return decode_reply(self.read().raw)

    def count(self, name):
        return int(self("INFO clients").partition(name.encode() + b":")[2].split()[0])

    def reset(self):
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.close()


class Nodes:
    def __init__(self, cluster, stack):
        self.cluster, self._stack = cluster, stack
        self.leader = asyncio.run(leader_of_database(cluster, 0))
        self.followers = [node for node in cluster.client_ports if node != self.leader]
        self.at = {node: self.connect(node) for node in cluster.client_ports}
        self.call = self.at[self.leader]
        self.call("FLUSHDB")
        for each in self.at.values():
            until_sync(lambda each=each: each.count("blocked_clients") == 0)

    def connect(self, node):
        return self._stack.enter_context(closing(Client(self.cluster.client_ports[node])))

    def block(self, *lines, node=None):
        """A client whose first command waits at the leader."""
        node = node or self.followers[0]
        client, other = self.connect(node), self.at[node]
        before = other.count("blocked_clients")
        client.start(*lines)
        until_sync(lambda: other.count("blocked_clients") > before)
        for _ in range(2):  # The first follows the opening of its session, the second its call.
            other("INCR barrier")
        return client

    @contextmanager
    def without_commits(self):
        for node in self.followers:
            self.cluster.processes[node].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for node in self.followers:
                self.cluster.processes[node].send_signal(signal.SIGCONT)


@pytest.fixture(scope="module")
def processes(tmp_path_factory):
    """An election would change the order of the blocked clients."""
    with StableLocalCluster(3, 1, tmp_path_factory.mktemp("blocking"), keep=True) as cluster:
        yield cluster


@pytest.fixture
def nodes(processes):
    with ExitStack() as stack:
        yield Nodes(processes, stack)


@pytest.fixture
def own_nodes(tmp_path):
    """For tests that end a node."""
    with LocalCluster(3, 1, tmp_path, keep=True) as cluster, ExitStack() as stack:
        yield Nodes(cluster, stack)


def test_the_first_key_of_the_request_is_served(nodes):
    waiter = nodes.block("BLPOP a b c 0")
    nodes.call("MULTI", "RPUSH c 3", "RPUSH b 2", "EXEC")
    assert waiter.reply() == [b"b", b"2"]
    assert waiter("BRPOP a b c 0") == [b"c", b"3"]


def test_a_command_of_nearly_3_mib_waits_at_any_node(nodes):
    keys = " ".join(f"{n:04000}" for n in range(780))
    waiters = [nodes.block(f"BLPOP {keys} q 0", node=node) for node in nodes.at]
    nodes.call("RPUSH q 0 1 2")
    assert [each.reply()[1] for each in waiters] == [b"0", b"1", b"2"]


def test_who_waited_longest_comes_first(nodes):
    lines = ["BLPOP q 0", "BRPOP x q 0", "BLMOVE q y LEFT LEFT 0", "BLPOP q 0", "BLPOP q z 0"]
    waiters = [nodes.block(line, node=at % 3 + 1) for at, line in enumerate(lines)]
    expected = [[b"q", b"0"], [b"q", b"1"], b"2"]
    for at, reply in enumerate(expected):
        nodes.call(f"RPUSH q {at}")
        assert waiters[at].reply() == reply
    nodes.call("RPUSH q 3 4")
    assert [each.reply() for each in waiters[3:]] == [[b"q", b"3"], [b"q", b"4"]]


def test_a_timeout_is_never_early_and_the_pipeline_goes_on(nodes):
    client, began = nodes.connect(nodes.followers[0]), time.monotonic()
    client.start("INCR n", "BLPOP a 0.15", "BZPOPMIN a 1e-9", "INCR n")
    assert [client.reply() for _ in range(4)] == [1, None, None, 2]
    assert time.monotonic() - began >= 0.15
    assert client("BLPOP a -1").message == "ERR timeout is negative"


def test_commands_behind_a_blocked_one_wait(nodes):
    waiter = nodes.block("BLPOP a 0", "INCR n", "BLPOP a 0", "GET n")
    assert nodes.call("GET n") is None
    nodes.call("RPUSH a x y")
    assert [waiter.reply() for _ in range(4)] == [[b"a", b"x"], 1, [b"a", b"y"], b"1"]


def test_nothing_waits_in_a_transaction_or_a_script(nodes):
    assert nodes.call("MULTI", "BLPOP a 0", "BRPOPLPUSH a b 0", "EXEC") == [None, None]
    assert nodes.call("EVAL return(redis.call('BLPOP','a',0)) 0") is None


@pytest.mark.parametrize(
    ("pop", "commands"),
    [
        ("BLPOP", "MULTI; RPUSH k gone; DEL k; EXEC; SET k 1; DEL k; ZADD k 1 a; DEL k; RPUSH k x"),
        ("BLPOP", "EVAL redis.call('RPUSH','k','x') 0"),
        ("BLPOP", "RPUSH j x; RENAME j k"),
        ("BLPOP", "RPUSH j x; COPY j k"),
        ("BLPOP", "RPUSH j x; LMOVE j k LEFT LEFT"),
        ("BLPOP", "SADD j x; SORT j ALPHA STORE k"),
        ("BZPOPMIN", "ZINCRBY k 1 x"),
        ("BZPOPMAX", "ZADD j 1 x; ZUNIONSTORE k 1 j"),
        ("BZPOPMAX", "ZADD j 1 x; ZRANGESTORE k j 0 -1"),
    ],
)
def test_whatever_fills_the_key_wakes(nodes, pop, commands):
    waiter = nodes.block(f"{pop} k 0")
    for command in commands.split(";"):
        nodes.call(command)
    assert waiter.reply()[:2] == [b"k", b"x"]


@pytest.mark.parametrize(
    ("command", "fill"),
    [
        ("BRPOP a b 0", "RPUSH b x"),
        ("BLMPOP 0 2 a b LEFT COUNT 2", "RPUSH b x"),
        ("BZPOPMIN a b 0", "ZADD b 1 x"),
        ("BZMPOP 0 2 a b MAX", "ZADD b 1 x"),
        ("XREAD COUNT 1 BLOCK 0 STREAMS a b 7 $", "XADD b 1 f x"),
    ],
)
def test_only_the_first_attempt_fails_at_a_key_of_another_type(nodes, command, fill):
    waiter = nodes.block(command)
    nodes.call("MULTI", fill.replace(" b ", " a "), "SET a text", "EXEC")
    assert nodes.at[nodes.followers[1]](command).message.startswith("WRONGTYPE")
    nodes.call(fill)
    reply = waiter.reply()
    assert b"b" in (reply[0], reply[0][0])
    assert "b'x'" in str(reply)


def test_a_move_waits_while_its_source_has_another_type_but_a_group_read_does_not(nodes):
    nodes.call("XGROUP CREATE s g $ MKSTREAM")
    mover = nodes.block("BLMOVE a b LEFT LEFT 0")
    reader = nodes.block("XREADGROUP GROUP g c BLOCK 0 STREAMS s >")
    nodes.call("MULTI", "RPUSH a gone", "MSET a text s text", "EXEC")
    assert reader.reply().message.startswith("WRONGTYPE")
    nodes.call("DEL a", "RPUSH a x")
    assert mover.reply() == b"x"


def test_an_element_passes_a_chain_of_moves(nodes):
    nodes.call("SET text 1")
    refused = nodes.block("BRPOPLPUSH a text 0")
    movers = [nodes.block(f"BRPOPLPUSH {keys} 0") for keys in ("a a", "a b", "c d", "b c")]
    nodes.call("RPUSH a x")
    assert refused.reply().message.startswith("WRONGTYPE")
    assert [each.reply() for each in movers] == [b"x"] * 4
    assert nodes.call("MULTI", "EXISTS a b c", "LRANGE d 0 -1", "EXEC") == [0, [b"x"]]


@pytest.mark.parametrize("leave", [Client.close, Client.reset])
def test_a_client_that_is_gone_takes_nothing_and_runs_nothing(nodes, leave):
    gone, staying = nodes.block("BLPOP a 0", "SET ran 1"), nodes.block("BLPOP a 0")
    leave(gone)
    until_sync(lambda: nodes.at[nodes.followers[0]].count("blocked_clients") == 1)
    nodes.call("RPUSH a x y")
    assert staying.reply() == [b"a", b"x"]
    assert nodes.call("MULTI", "LRANGE a 0 -1", "GET ran", "EXEC") == [[b"y"], None]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells of an unread end")
@pytest.mark.parametrize("leave", [Client.close, Client.reset])
def test_a_client_that_leaves_behind_a_long_pipeline_takes_nothing(nodes, leave):
    gone = nodes.block("BLPOP a 0")
    gone.start(*[f"SET ran {'x' * 1000}"] * 100)
    leave(gone)
    nodes.call("RPUSH a x")
    until_sync(lambda: nodes.at[nodes.followers[0]].count("blocked_clients") == 0)
    until_sync(lambda: nodes.call("MULTI", "LRANGE a 0 -1", "GET ran", "EXEC") == [[b"x"], None])


def test_a_client_that_leaves_during_the_commit_takes_nothing(nodes):
    waiter, pusher = nodes.block("BLPOP a 0", node=nodes.leader), nodes.connect(nodes.leader)
    pusher("PING")
    with nodes.without_commits():
        pusher.start("RPUSH a x y")
        connected = [nodes.call.count("connected_clients") for _ in range(3)][-1]
        waiter.reset()
        until_sync(lambda: nodes.call.count("connected_clients") < connected)
    assert pusher.reply() == 2
    until_sync(lambda: nodes.call("LRANGE a 0 -1") == [b"x", b"y"])


def test_a_killed_leader_loses_and_doubles_nothing(own_nodes):
    nodes = own_nodes
    waiters = [nodes.block(*["BLPOP other q 0"] * 10, node=node) for node in nodes.followers * 4]
    pusher = nodes.at[nodes.followers[0]]
    for number in range(80):
        pusher.start(f"RPUSH q {number}")
        if number == 30:
            nodes.cluster.kill(nodes.leader)
        assert pusher.reply() > 0
    taken = [int(waiter.reply()[1]) for waiter in waiters for _ in range(10)]
    assert sorted(taken) == list(range(80))
    assert pusher("EXISTS q") == 0


def test_a_key_of_another_type_ends_no_wait_at_the_next_leader(own_nodes):
    nodes = own_nodes
    waiter, other = nodes.block("BLPOP a b 0"), nodes.at[nodes.followers[0]]
    other("SET a text")
    assert other("BLPOP c 0.01") is None  # A tick has ended it, and told of the waiting call.
    nodes.cluster.kill(nodes.leader)
    other("RPUSH b x")
    assert waiter.reply() == [b"b", b"x"]


def test_a_stopping_node_disconnects_only_its_own_blocked_clients(own_nodes):
    nodes = own_nodes
    own, other = nodes.block("BLPOP q 0", node=nodes.leader), nodes.block("BLPOP q 0")
    nodes.cluster.stop(nodes.leader)
    with pytest.raises(ConnectionError):
        own.reply()
    nodes.at[nodes.followers[1]]("RPUSH q x")
    assert other.reply() == [b"q", b"x"]


async def test_a_stopping_node_does_not_wait_for_blocked_clients(tmp_path):
    anywhere, limits = "127.0.0.1:0", Limits(connection_close_s=10 * TIMEOUT_S)
    node = Node(NodeConfig(tmp_path, listen=anywhere, peer_listen=anywhere, limits=limits))
    await node.start()
    await node.ready()
    async with resp(node.endpoint) as waiter, resp(node.endpoint) as other:
        waiter.writer.write(b"*3\r\n$5\r\nBLPOP\r\n$1\r\nq\r\n$1\r\n0\r\n")

        async def is_blocked():
            return b"blocked_clients:1" in (await other("INFO clients"))[0]

        await eventually("the client blocks", is_blocked)
        await asyncio.wait_for(node.stop(), TIMEOUT_S)
        assert await waiter.rest() == b""


@interpreted_only("it replaces a function")
async def test_a_key_of_another_type_ends_no_wait_that_is_renewed(tmp_path, monkeypatch):
    calls = []
    monkeypatch.setattr(blocking, "_next_wait_ms", lambda *args: calls.append(args) or 1)
    node = Node(NodeConfig(tmp_path, listen="127.0.0.1:0", peer_listen="127.0.0.1:0"))
    await node.start()
    try:
        await node.ready()
        async with resp(node.endpoint) as waiter, resp(node.endpoint) as other:

            async def is_renewed():
                return len(calls) > 2

            popping = asyncio.create_task(waiter("BLPOP a b 0"))
            await eventually("the wait is renewed", is_renewed)
            await other("SET a text")
            calls.clear()
            await eventually("the wait is renewed again", is_renewed)
            await other("RPUSH b x")
            assert await popping == [[b"b", b"x"]]
    finally:
        await node.stop()
