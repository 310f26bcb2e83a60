"""What a node tells Sentinel clients, for given views of the cluster."""

from random import Random
from unittest.mock import Mock

import pytest

from cluster.config.node import ConfigError, NodeConfig
from cluster.gate.callers import ConnectionOrigin
from cluster.gate.gate import AccessGate
from cluster.gate.grants import Grant
from cluster.levels import NEWEST
from cluster.primitives.redis.replies import bulks
from cluster.protocols.resp.client import RespServerState
from cluster.protocols.resp.handler import RespHandler
from cluster.protocols.resp.masters import ClusterView, MasterSelector, NodeState
from cluster.protocols.resp.sentinel_events import SWITCH_DELAY_S, SentinelEvents
from flo.cli.config.load import SettingSources, load
from flo.cli.config.table import TABLES
from flo.cli.node import build_config
from flo.wire.messages.access import READ
from flo.wire.resp import decode_reply
from tests.unit.node.small_cluster import SmallCluster

ASK = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"


def view(leader, *, down=(), leaving=(), count=3, voters=(3, 2, 1)):
    ids = range(1, count + 1)
    nodes = {at: NodeState(f"n{at}:900{at}", at not in down, at in leaving) for at in ids}
    return ClusterView(nodes, leader, voters, tuple(ids))


class Connection:
    """To node 1. Implements `FramedPeerConnection`."""

    def __init__(self, dialled="127.0.0.1:9000", **settings):
        cluster = SmallCluster()
        self.server = RespServerState(NodeConfig("unused", **settings), cluster.clock, Random(0))
        self.caller = AccessGate().enter("resp", ConnectionOrigin("127.0.0.1"))
        self.handler = RespHandler(self.server, cluster.nodes[1].router, self)
        self.dialled, self.messages = dialled, []

    def address(self, end):
        return self.dialled

    def send(self, frame, *, needs_room):
        self.messages.append(b" ".join(decode_reply(frame)).decode())
        return True

    def sees(self, seen):
        self.server.masters.view_of = lambda _partition: seen

    def raw(self, line):
        return b"".join(each.answer for each in self.handler.receive(bulks(line.encode().split())))

    def __call__(self, line):
        reply = decode_reply(self.raw(line))
        return getattr(reply, "message", reply)

    def described(self, line, *fields):
        rows = [dict(zip(each[::2], each[1::2], strict=True)) for each in self(line)]
        return [b" ".join(row[name.encode()] for name in fields).decode() for row in rows]


@pytest.mark.parametrize(
    ("seen", "named"),
    [
        (view(2), 2),
        (view(0), 3),
        (view(3, down=[3]), 2),
        (view(3, leaving=[3]), 2),
        (view(3, down=[2], leaving=[3]), 1),
        (view(2, leaving=[1, 2, 3]), 2),
        (view(4), 3),  # It has been removed.
        (view(1, down=[2, 3]), 0),
        (view(2, down=[3, 4, 5], count=5), 2),  # The partition has its majority.
        (view(2, down=[2, 3], count=5), 1),  # Other partitions may have one.
        (view(1, down=[2, 3, 4], count=5), 0),
    ],
)
def test_the_choice(seen, named):
    assert MasterSelector(NodeConfig("unused")).choose(0, seen) == named


def test_the_choice_changes_only_for_a_leader_or_after_a_loss():
    rng, masters, last = Random(1), MasterSelector(NodeConfig("unused")), 0
    for _ in range(3000):
        down, leaving = rng.sample([2, 3, 4, 5], rng.randrange(3)), rng.sample([1, 2, 3, 4, 5], 1)
        seen = view(rng.choice([0, 0, 1, 2, 3]), down=down, leaving=leaving, count=5)
        fit = seen.nodes.keys() - {*down, *leaving}
        named = masters.choose(0, seen)
        assert named in (fit & {seen.leader} or fit & {last} or fit)
        last = named


def test_nodes_that_are_down_or_leaving_are_marked():
    send = Connection()
    send.sees(view(2, down=[3], leaving=[4], count=4))
    assert send(ASK) == [b"n2", b"9002"]
    master = send.described("SENTINEL MASTERS", "name", "ip", "flags", "num-other-sentinels")
    assert master == ["mymaster n2 master 3"]
    assert send.described("SENTINEL REPLICAS mymaster", "name", "flags") == [
        "n1:9001 slave",
        "n3:9003 slave,s_down,disconnected",
        "n4:9004 slave,s_down,disconnected",
    ]
    assert send.described("SENTINEL SENTINELS mymaster", "port", "flags") == [
        "9002 sentinel",
        "9003 sentinel,s_down,disconnected",
        "9004 sentinel",
    ]


def test_a_killed_node_is_not_named_while_its_link_is_closing():
    send = Connection()
    broadcast = send.server.broadcast
    broadcast.devices = Mock()
    broadcast.connected(3, NEWEST)
    send.sees(view(3))
    assert send.raw(ASK) == b""
    send.sees(view(3, down=[3]))
    broadcast.disconnected(3)
    assert send.messages == ["n2 9002"]


def test_a_node_without_a_majority_names_no_master():
    send = Connection()
    send.sees(view(1, down=[2, 3]))
    for line in (ASK, "SENTINEL MASTER mymaster"):
        assert send(line).startswith("MASTERDOWN This node cannot reach a majority")
    assert send("SENTINEL CKQUORUM mymaster").startswith("NOQUORUM 1 usable")
    for line in ("SENTINEL MASTERS", "SENTINEL SLAVES mymaster"):
        assert {"s_down" in each for each in send.described(line, "flags")} == {True}


def test_the_selected_database_decides_whose_leader_is_named():
    send = Connection()
    home = send.server.databases[3].partition
    send.server.masters.view_of = lambda partition: view(1 if partition == home else 2)
    assert [send(each) for each in (ASK, "SELECT 3", ASK)][::2] == [
        [b"n2", b"9002"],
        [b"n1", b"9001"],
    ]


@pytest.mark.parametrize(
    ("settings", "dialled", "told"),
    [
        ({"listen": "[::1]:7000"}, "::1:7000", "::1 7000"),
        ({"listen": "0.0.0.0:7000"}, "10.0.0.5:7000", "10.0.0.5 7000"),
        ({"listen": "[::]:7000"}, "::ffff:10.0.0.5:7000", "10.0.0.5 7000"),
        ({"listen": "[::]:7000"}, "fd00::5:7000", "fd00::5 7000"),
        ({"listen": "0.0.0.0:7000", "members": "a:7500"}, "10.0.0.5:7000", "a 7000"),
        ({"listen": "0.0.0.0:7001", "members": "127.0.0.1:7500"}, "10.0.0.5:7000", "10.0.0.5 7001"),
        ({"listen": "0.0.0.0:7000", "advertise": "localhost:80"}, "10.0.0.5:7000", "localhost 80"),
    ],
)
def test_the_address_is_one_that_the_client_can_reach(settings, dialled, told):
    assert Connection(dialled, node_id=1, **settings)(ASK) == told.encode().split()


def test_the_name_is_a_setting():
    chosen = load(TABLES, SettingSources({}, {"FLO_REDIS_MASTER_NAME": "jobs"}, None))
    send = Connection(redis_master_name=build_config(chosen).redis_master_name)
    assert (send(ASK), send.described("SENTINEL MASTERS", "name")) == (None, ["jobs"])
    for each in ("MASTER", "REPLICAS", "SENTINELS", "CKQUORUM"):
        assert "ask for 'jobs'" in send(f"SENTINEL {each} mymaster")
    for name in ("", "a b", "a\n", "a" * 129, b"a"):
        with pytest.raises(ConfigError, match="redis_master_name must be one word"):
            NodeConfig("unused", redis_master_name=name)


def test_other_subcommands_name_a_remedy():
    send = Connection()
    assert send("SENTINEL FAILOVER mymaster").endswith("use flo cluster drain")
    assert "master_name" in send("SENTINEL MONITOR a b 1 1")
    assert send("SENTINEL NOTHING").startswith("ERR unknown subcommand")
    assert b"GET-MASTER-ADDR-BY-NAME name" in send("SENTINEL HELP")


@pytest.mark.parametrize("is_named", [True, False], ids=["by its name", "by a limited key"])
def test_the_wide_pattern_of_lettuce_gets_the_changes(is_named):
    send = Connection()
    send.sees(view(3))
    events = SentinelEvents(send.server)
    if is_named:
        send.raw("CLIENT SETINFO lib-name Lettuce")
    else:
        send.caller.grant = Grant("shop", 0, {b"redis3": READ})
    send.raw("PSUBSCRIBE *")
    events.tick()
    send.sees(view(3, down=[2]))
    events.tick()
    assert send.messages == ["pmessage * +sdown slave n2:9002 n2 9002 @ mymaster n3 9003"]


def test_an_application_with_a_key_for_its_database_gets_no_changes_on_the_wide_pattern():
    send = Connection()
    send.sees(view(3))
    events = SentinelEvents(send.server)
    send.caller.grant = Grant("shop", 0, {b"redis0": READ})
    send.raw("PSUBSCRIBE *")
    events.tick()
    send.sees(view(3, down=[2]))
    events.tick()
    assert send.messages == []


def test_an_isolated_node_is_a_master_while_it_reaches_the_majority_of_the_database():
    send = Connection()
    send.server.is_isolated = lambda: True
    send.sees(view(1, down=[3, 4, 5], count=5))
    assert (send(ASK), send("ROLE")[0]) == ([b"n1", b"9001"], b"master")
    send.sees(view(1, down=[2, 3, 4], count=5))
    assert send("ROLE").startswith("MASTERDOWN")


def test_changes_are_told_to_sentinel_clients_alone():
    send = Connection()
    send.sees(view(3))
    clock = send.server.clock = Mock(**{"monotonic.return_value": 0.0})
    events = SentinelEvents(send.server)
    send.raw("SUBSCRIBE +switch-master")
    send.raw("PSUBSCRIBE [-+]sdown *")

    def after(seen, seconds=0.0):
        send.sees(seen)
        send.messages.clear()
        events.tick()
        clock.monotonic.return_value += seconds
        events.tick()
        return send.messages

    assert after(view(3)) == after(view(0), SWITCH_DELAY_S) == []
    assert after(view(0, down=[3])) == ["pmessage [-+]sdown +sdown master mymaster n3 9003"]
    assert after(view(1, down=[3]), SWITCH_DELAY_S) == [
        "message +switch-master mymaster n3 9003 n1 9001"
    ]
    assert after(view(1)) == ["pmessage [-+]sdown -sdown slave n3:9003 n3 9003 @ mymaster n1 9001"]
    assert after(view(3)) == after(view(1), SWITCH_DELAY_S) == [], "it has changed back"

    send.raw("UNSUBSCRIBE")
    assert after(view(3)) == []
    send.raw("SUBSCRIBE +switch-master")
    assert after(view(3), SWITCH_DELAY_S) == [], "it has subscribed after the change"

    without_3 = view(2, count=2, voters=(2, 1))
    assert after(without_3, SWITCH_DELAY_S)[1].endswith("mymaster n3 9003 n2 9002")
