"""Cursors of both protocols hold at any node, whatever happens to the one that issued them."""

from random import Random

import pytest

from cluster.levels import MACHINES
from cluster.routing import cursor_cache
from cluster.routing.cursor_cache import RESTARTS_MAX, ScanPosition
from flo.wire.limits import KEY_WITH_NAMESPACE_BYTES_MAX, V2_CURSOR_BYTES_MAX
from flo.wire.messages.core import KvPut, KvScan
from flo.wire.status import Reason
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster

GATEWAYS = (2, 3, 4)
"""Node 1 has the data, so the others can fail."""


class Client(Connection):
    def send(self, command, *, needs_room=None):
        if needs_room is None:
            return super().send(command)
        self._note(command)  # From a protocol handler that has asked other nodes.
        self._run(b"")
        return True


@pytest.fixture
def cluster():
    return SmallCluster(owners=(1, 1, 1, 1), nodes=(1, *GATEWAYS))


def stop(cluster, *nodes):
    """They lose their cursors and their links."""
    for node in nodes:
        cursors = cluster.nodes[node].parts.cursors
        cursors._fresh.clear()
        cursors._used.clear()
        for other in cluster.nodes.keys() - {node}:
            cluster.nodes[other].calls.disconnected(node)
            cluster.nodes[node].calls.disconnected(other)


def start(cluster, *nodes):
    for node in nodes:
        for other in cluster.nodes.keys() - {node}:
            cluster.nodes[other].calls.connected(node, MACHINES)
            cluster.nodes[node].calls.connected(other, MACHINES)


@pytest.mark.parametrize("space", ["0", "default"])
@pytest.mark.parametrize("seed", range(4))
def test_a_scan_repeats_nothing_while_nodes_restart_and_its_keys_go(cluster, space, seed):
    rng, clients = Random(seed), {node: Client(cluster, node) for node in GATEWAYS}
    for client in clients.values():
        client(f"SELECT {space}")
    keys = [f"{'k' * 70}{number}" for number in range(40)]
    clients[2](f"MSET {' v '.join(keys)} v")
    found, cursor, down = [], b"0", 0
    while not found or cursor != b"0":
        node = rng.choice([each for each in GATEWAYS if each != down])
        cursor, page = clients[node](f"SCAN {cursor.decode()} COUNT 3")
        assert int(cursor) < 2**53
        found += [each.decode() for each in page]
        if page and rng.random() < 0.5:
            clients[node](f"DEL {found[-1]}")
        start(cluster, *[down] * (down > 0))
        down = rng.choice((0, node, rng.choice(GATEWAYS)))
        stop(cluster, *[down] * (down > 0))
    assert sorted(found) == sorted(keys)


def test_a_cursor_that_all_have_lost_begins_again_but_not_for_ever(cluster):
    client = Client(cluster, 2)
    client("MSET a 1 b 1 c 1")
    cursor, _ = client("SCAN 0 COUNT 1")
    for _ in range(RESTARTS_MAX + 1):
        cursor, page = client(f"SCAN {cursor.decode()} COUNT 1")
        assert page == [b"b"]
        stop(cluster, *cluster.nodes)
        start(cluster, *cluster.nodes)
        reply = client(f"SCAN {cursor.decode()} COUNT 1")
        if isinstance(reply, list):
            cursor, page = reply
            assert page == [b"a"]
    assert "start the scan again" in reply.message


def test_a_cursor_stays_in_its_database(cluster):
    client = Client(cluster, 2)
    cursor, _ = client("MSET a 1 b 1", "SCAN 0 COUNT 1")
    assert "another database" in client("SELECT 1", f"SCAN {cursor.decode()}").message


@pytest.mark.parametrize(
    ("add", "scan"), [("HSET k {0} 1", "HSCAN"), ("SADD k {0}", "SSCAN"), ("ZADD k 1 {0}", "ZSCAN")]
)
def test_no_node_keeps_the_cursors_of_collections(cluster, add, scan):
    clients, members = [Client(cluster, node) for node in GATEWAYS], [f"m{n}" for n in range(140)]
    clients[0](*map(add.format, members))
    found, cursors = [], [b"0"]
    while not found or cursors[-1] != b"0":
        stop(cluster, *cluster.nodes)
        cursor, page = clients[len(cursors) % 3](f"{scan} k {cursors[-1].decode()} COUNT 30")
        cursors.append(cursor)
        found += [each.decode() for each in page if each != b"1"]
    assert sorted(found) == sorted(members)
    assert len(cursors) > 3
    assert max(map(int, cursors)) < 2**53


def test_a_fast_scan_pushes_out_no_slow_one_but_unfinished_ones_do(cluster, monkeypatch):
    monkeypatch.setattr(cursor_cache, "KEPT_MAX", 5)
    one, two, three = (cluster.nodes[node].parts.cursors for node in GATEWAYS)
    place = ScanPosition(b"redis0", 0, b"k")
    slow, abandoned = one.make(place), one.make(place)
    for _ in range(20):
        assert two.find(two.make(place)) == place
        cluster.settle()
    assert three.find(slow) == three.find(slow) == place
    for _ in range(5):
        two.make(place)
    cluster.settle()
    assert three.find(abandoned) is None


@pytest.mark.parametrize("length", [63, 64, KEY_WITH_NAMESPACE_BYTES_MAX - 10])
def test_a_v2_cursor_of_a_long_key(cluster, length):
    def after(cursor, node, namespace=b"shop"):
        return cluster.run(KvScan(namespace, b"", 1, cursor), node=node, revision=2)

    keys = [bytes([each]) * length for each in b"abc"]
    for key in keys:
        cluster.run(KvPut(b"shop", key, b"v"))
    stop(cluster, 4)
    cursor = after(b"", 2).cursor
    assert len(cursor) <= V2_CURSOR_BYTES_MAX
    start(cluster, 4)
    stop(cluster, 2)
    assert after(cursor, 3).entries[0].key == after(cursor, 4).entries[0].key == keys[1]
    if length > 63:
        assert "start the scan again" in after(cursor, 3, b"other").message
        stop(cluster, *cluster.nodes)
        start(cluster, *cluster.nodes)
        assert "start the scan again" in after(cursor, 3).message


@pytest.mark.parametrize("cursor", [b"?", b"n", b"n123456789", b"n" + b"\xff" * 10, b"\x00"])
def test_a_cursor_that_no_node_gave_is_refused(cluster, cursor):
    assert cluster.run(KvScan(b"shop", b"", 1, cursor), revision=2).reason is Reason.MALFORMED
