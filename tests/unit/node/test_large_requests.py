"""The limits of Redis requests and replies from level 19 on, and the budgets that they share."""

from collections import deque

import pytest

from cluster.config.limits import Limits
from cluster.gate.admission import AdmissionControl
from cluster.peers.network import MessageTooLargeError
from cluster.primitives.redis.replies import bulks
from cluster.protocols.flo_handler import FloHandler
from cluster.protocols.resp.reader import InvalidRequest, RespParser
from cluster.state.packing import pack
from cluster.storage.wal_config import WalConfig
from flo.wire.connection import encode_request
from flo.wire.messages.core import KvGet, KvMget, KvPut, KvScan
from flo.wire.messages.export import ExportRowKind, ImportRows
from flo.wire.messages.redis import DATABASES, TAG, TAGGED, RedisWrite
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.routing import partition_of
from flo.wire.status import Reason
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster, SmallNode

MIB = 1 << 20
WAL = WalConfig(segment_bytes=5 * MIB, groups_max=8)
UPGRADE = "after the upgrade of all nodes to Flo 0.17.0"


@pytest.fixture
def cluster():
    return SmallCluster(wal_config=WAL)


def queue(client, commands):
    """Sends MULTI and the commands; returns the most that the protocol handler has held."""
    client("MULTI")
    most = 0
    for command in commands:
        client.handler.receive(command)
        while client.handler.has_backlog:
            client.handler.receive(b"")
        most = max(most, client.handler.buffered_bytes)
    return most


@pytest.mark.parametrize(
    ("head", "problem"),
    [
        (b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$16777217\r\n", "this cluster takes 16777216"),
        (b"*2097161\r\n", "at most 2097160 words"),
        (b"*9\r\n" + bulks([bytes(16 * MIB)] * 2)[4:] + b"$16385\r\n", "more than 33554432 bytes"),
    ],
    ids=["value", "words", "bytes"],
)
def test_a_command_beyond_a_limit_is_refused_from_its_header_and_not_kept(head, problem):
    found = deque()
    reader = RespParser(found, MIB, 16 * MIB)
    reader.enlarge()
    reader.feed(head)
    assert problem in found.pop().text
    reader.feed(b"$1\r\na\r\n" * 2000)
    assert reader.buffered_bytes < 10


def test_below_level_19_a_refusal_names_the_upgrade_if_that_helps(cluster):
    cluster.nodes[1].router.admission.large_redis.level = lambda: 18
    client = Connection(cluster)
    assert client(["SET", "k", bytes(MIB + 1)]).message.endswith(UPGRADE)
    assert client(["MSET", *("k", bytes(MIB)) * 4]).message.endswith(UPGRADE)
    assert "takes 1048576" in client("SETRANGE k 2000000 x").message
    found = deque()
    RespParser(found, 9000, 9000).feed(b"*1\r\n$9001\r\n")
    assert found.pop() == InvalidRequest(
        "ERR the value has 9001 bytes: this cluster takes 9000 (value_bytes_max)", False
    )


def test_a_given_value_bytes_max_binds_redis_clients_even_if_it_is_the_default():
    assert Limits().share(4, WAL).redis_value_bytes_max == 16 * MIB
    cluster = SmallCluster(limits=Limits(value_bytes_max=MIB), wal_config=WAL)
    assert "takes 1048576" in Connection(cluster)("SETRANGE k 2000000 x").message


def test_flos_own_protocol_keeps_its_limit(cluster):
    growing = pack([(b"SETRANGE", b"k", b"2000000", b"x")])
    write = RedisWrite(DATABASES[0], partition_of(DATABASES[0], TAG, 4), TAGGED, growing)
    assert b"takes 1048576" in cluster.run(write).replies[0]
    assert Connection(cluster)("SETRANGE k 2000000 x") == 2000001


@pytest.mark.parametrize(
    "commands",
    [[bulks([b"SET", b"k", bytes(MIB)])] * 40, [bulks([b"INCR", b"k"]) * 1000] * 101],
    ids=["bytes", "commands"],
)
def test_a_transaction_beyond_a_limit_is_dropped_while_it_comes(cluster, commands):
    client = Connection(cluster)
    assert queue(client, commands) < 33 * MIB
    assert client.handler.buffered_bytes == 0
    assert "at most 100000 commands, 2097160 words and 33554432 bytes" in client("EXEC").message
    assert client("EXISTS k") == 0


def test_a_large_reply_of_a_write_does_not_fill_the_session_of_the_node(cluster):
    one, other = Connection(cluster), Connection(cluster)
    one(["SET", "k", bytes(16 * MIB)])
    one.send("GETDEL k")
    other("INCR n")
    assert (len(one.replies[-1]), other.replies) == (16 * MIB, [1])


@pytest.mark.parametrize("size", [2 * MIB, 5 * MIB])
def test_large_and_small_commands_do_not_refuse_each_other(cluster, size):
    clients = [Connection(cluster) for _ in range(5)]
    clients[0]("SET k 0")
    for number, client in enumerate(clients):
        client.send(["SET", f"k{number}", bytes(size * (number % 2))])
    cluster.settle()
    assert [client.replies[-1] for client in clients] == [b"OK"] * 5
    assert not any(node.router.admission.writes.large_taken for node in cluster.nodes.values())


def test_a_reply_that_an_older_node_cannot_take_becomes_a_refusal(cluster, monkeypatch):
    def refuse(*_):
        raise MessageTooLargeError

    client = Connection(cluster, node=2 - partition_of(DATABASES[0], TAG, 4) % 2)
    client(f"SETRANGE k {3 * MIB} x")
    monkeypatch.setattr(SmallNode, "send_large", refuse)
    assert client("GET k").message.endswith(UPGRADE)
    assert client(["SET", "k", bytes(3 * MIB)]).message.endswith(UPGRADE)


def test_a_call_does_not_time_out_while_parts_move(cluster):
    node = 2 - partition_of(DATABASES[0], TAG, 4) % 2
    client, dispatcher = Connection(cluster, node), cluster.nodes[node].dispatcher
    client("SET k 1")
    client.send("INCR k")
    held = cluster.on_wire.pop()
    for _ in range(6):
        dispatcher.note_transfer(3 - node)
        cluster.tick(dispatcher.timeout_s / 2)
    cluster.on_wire.append(held)
    cluster.settle()
    assert client.replies == [b"OK", 2]


def test_a_large_write_runs_although_later_calls_have_overtaken_it(cluster):
    node = 2 - partition_of(DATABASES[0], TAG, 4) % 2
    large, small = Connection(cluster, node), Connection(cluster, node)
    cluster.nodes[3 - node].forwarding.routes.tokens[node] = 7
    small("SET k 1")
    large.send(["SET", "large", bytes(3 * MIB)])
    small.send("INCR k")
    cluster.on_wire.reverse()
    cluster.settle()
    assert (large.replies, small.replies) == ([b"OK"], [b"OK", 2])


def test_large_writes_have_a_budget_of_their_own_which_one_may_exceed():
    admission = AdmissionControl(Limits(calls_bytes_max=8 * MIB))
    assert admission.admit(32 * MIB, blocks=False) is None
    assert admission.admit(3 * MIB, blocks=False).reason is Reason.SHARD_BUSY
    assert admission.admit(MIB, blocks=False) is None
    admission.release(32 * MIB, blocked=False)
    assert admission.admit(3 * MIB, blocks=False) is None


def test_a_scan_gets_through_large_values_that_exceed_its_budget_together():
    cluster = SmallCluster(limits=Limits(answers_bytes_max=8 * MIB), wal_config=WAL)
    client, keys = Connection(cluster), [b"%d" % number for number in range(8)]
    assert len({partition_of(b"spread", key, 4) for key in keys}) > 2
    client("SELECT spread", *[["SETRANGE", key, str(3 * MIB), "x"] for key in keys])
    cluster.run(KvPut(b"spread", b"3a", b"small"))
    found, cursor = [], b""
    while cursor is not None:
        entries, cursor = cluster.run(KvScan(b"spread", b"", cursor=cursor))
        found += [key for key, _ in entries]
    assert found == sorted([*keys, b"3a"])
    assert "request fewer keys" in cluster.run(KvMget(b"spread", tuple(keys))).message


def test_a_client_of_version_2_gets_an_error_for_a_value_that_would_end_its_connection(cluster):
    Connection(cluster)("SELECT spread", f"SETRANGE k {3 * MIB} x")
    (received,) = FloHandler(Limits()).receive(
        encode_request(2, 1, OP_OF_REQUEST[KvGet], KvGet(b"spread", b"k"))
    )
    assert b"read it with a Redis client" in received.encode(cluster.run(received.body))


@pytest.mark.parametrize("is_allowed", [False, True])
def test_a_large_import_is_not_buffered_for_a_client_without_rights(is_allowed):
    handler = FloHandler(Limits())
    handler.allow_large_requests(Limits(), lambda: is_allowed)
    row = (int(ExportRowKind.SET_MEMBER), b"ns", b"k", 0, bytes(4 * MIB))
    frame = encode_request(1, 1, OP_OF_REQUEST[ImportRows], ImportRows(0, 1, 0, ((0, row),)))
    assert handler.receive(frame[:-1]) == []
    assert (handler.buffered_bytes > MIB) == is_allowed
