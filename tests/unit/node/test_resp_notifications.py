"""CONFIG and keyspace notifications between the protocol handler and real partitions, without
sockets."""

from random import Random

import pytest

from cluster.config.node import NodeConfig
from cluster.gate import refusals
from cluster.primitives.redis.replies import bulks
from cluster.primitives.redis.running import homes
from cluster.protocols.resp.client import RespServerState
from cluster.protocols.resp.handler import RespHandler
from cluster.routing.notifications import KeyspaceEventPublisher
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.redis import DATABASES
from flo.wire.resp import decode_reply
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster

NO_LEADER = refusals.no_leader(3, 3, [])
GET, SET = "CONFIG GET notify-keyspace-events", "CONFIG SET notify-keyspace-events"


class Node:
    """It has all partitions and a client, and is the `FramedPeerConnection` of a subscriber of all
    channels."""

    def __init__(self):
        self.cluster = SmallCluster(
            owners=(1,) * 4, nodes=(1,), wal_config=WalConfig(segment_bytes=8 << 20)
        )
        self.node, self.messages, self.asked = self.cluster.nodes[1], [], []
        config = NodeConfig("unused", partition_count=4, redis_databases={5: "cache", 6: "redis1"})
        broadcast = self.node.parts.broadcast
        for partition in self.node.partitions.values():
            KeyspaceEventPublisher(broadcast, config.redis_databases).connect(partition)
        server = RespServerState(config, self.cluster.clock, Random(0), broadcast)
        self.client = Connection(self.cluster)
        self.caller, self.client.router = self.client.caller, self
        self.client.handler = RespHandler(server, self.node.router, self.client)
        RespHandler(server, self.node.router, self).receive(bulks([b"PSUBSCRIBE", b"*"]))

    def __call__(self, *commands, instead=()):
        """`instead` has answers for the next requests; None lets one run."""
        self.instead, self.client.replies = iter(instead), []
        self.client(*commands)
        return [getattr(each, "message", each) for each in self.client.replies]

    def run(self, ask, done):
        self.asked.append(ask)
        answer = next(self.instead, None)
        if answer is None:
            self.node.router.run(ask, done)
        else:
            self.node.callbacks.append(lambda: done(answer))

    def send(self, frame, *, needs_room):
        self.messages.append(b" ".join(decode_reply(frame)[2:]).decode())
        return True

    def heard(self):
        messages, self.messages = self.messages, []
        return messages


@pytest.fixture
def send():
    return Node()


def test_events_have_the_numbers_of_their_database(send):
    send(f"{SET} Kgx$", "SELECT redis5", "SET none 1", "SELECT default", "SET none 1")
    send("SELECT 5", "SET a 1 PX 50", "SELECT redis1", "SET b 1")
    send.cluster.tick(0.06)
    assert send.heard() == [
        *("__keyspace@5__:a set", "__keyspace@5__:a expire"),
        *("__keyspace@1__:b set", "__keyspace@6__:b set", "__keyspace@5__:a expired"),
    ]


def test_an_idle_leader_is_awake_when_keys_expire_and_removes_them_all_at_once(send):
    send(f"{SET} Ex", *[f"SET k{each} 1 PX 5000" for each in range(200)])
    leader = next(each for each in send.node.partitions.values() if each.replica.due_ms < 2**63)
    asleep = []
    for seconds in (1, 1, 1, 1, 0.99):
        send.cluster.tick(seconds)
        leader.tick()
        asleep.append(leader.is_asleep)
    assert (asleep[2:], send.heard()) == ([True, False, False], [])
    send.cluster.tick(0.02)
    assert len(set(send.heard())) == 200


def test_after_a_change_in_some_partitions_a_program_sees_that_it_must_set_it_again(send):
    assert send(f"{SET} Egx", GET) == [b"OK", [b"notify-keyspace-events", b"gxE"]]
    (reply,) = send(f"{SET} EA", instead=[None] * 7 + [NO_LEADER])
    assert reply.startswith("ERR outcome unknown")
    assert send(GET)[0][1] == b"gxE"
    assert send(f"{SET} EA", GET) == [b"OK", [b"notify-keyspace-events", b"AE"]]


def test_config_without_leaders_leaves_a_transaction_its_other_replies(send):
    replies = send("MULTI", GET, f"{SET} KA", "PING", "EXEC", instead=[NO_LEADER] * 8)[-1]
    assert [each.message[:16] for each in replies[:2]] == ["TRYAGAIN not run"] * 2
    assert replies[2] == b"PONG"
    assert send(GET, instead=[NO_LEADER] * 3) == [[b"notify-keyspace-events", b""]]


def test_a_pattern_waits_briefly_for_leaders_and_then_shows_the_flags_last_read(send):
    send(f"{SET} Ex", GET)
    with_leaders = send("CONFIG GET *")
    assert b"xE" in with_leaders[0]
    assert send("CONFIG GET *", instead=[NO_LEADER] * 4) == with_leaders
    assert [each.context.deadline_ms for each in send.asked[-4:]] == [300] * 4


def test_a_leader_that_is_elected_again_sends_the_events_of_its_earlier_term(send):
    send(f"{SET} E$")
    leader = send.node.partitions[homes(4)[DATABASES[0]]]
    term = leader.group.term
    send.client.send("INCR a")
    leader.before_sync()
    assert leader.group.last_index > leader.group.commit_index
    leader.group._core.resign()
    for _ in range(50):
        send.cluster.tick(0.1)
    assert (leader.group.leads_term > term, send.client.replies[-1]) == (True, 1)
    assert send.heard() == ["__keyevent@0__:incrby a"]


def test_a_change_with_another_parameter_changes_nothing(send):
    refusal, setting = send(f"{SET} KA maxmemory 1", GET)
    assert refusal.startswith("ERR 'CONFIG SET maxmemory' is not served by Flo")
    assert setting[1] == b""
