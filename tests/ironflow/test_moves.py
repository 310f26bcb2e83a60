"""Scans, subscriptions and SQL projections continue while replicas move.

They are used at nodes 1 and 2. Two of the three replicas of each partition are deleted, and copied
again; then a new node replaces node 3.
"""

from contextlib import ExitStack, closing
from itertools import count, islice
from time import monotonic

import httpx
import pytest
from ironflow import IronflowRPC

from bench.harness.cluster_view import ask, replicas_of
from flo import ScanOptions, sync
from flo.wire.messages.member import REMOVE, SET, MembersChange
from tests.ironflow import sql_kit as sql
from tests.ironflow.cluster_kit import three
from tests.ironflow.conftest import TIMEOUT_S, running_node
from tests.ironflow.subscriptions_kit import line_to
from tests.ironflow.topics_kit import publish, subscribe
from tests.resp.connection import Connection
from tests.support.waiting import until_sync

__all__ = ["three"]

PARTITIONS = 4
STAYING = (1, 2)


class Moving:
    """The cluster, with the client ports and URLs of its nodes."""

    def __init__(self, three, directory, stack):
        self.nodes, self.urls = three
        self.ports = dict(enumerate(map(port_of, self.nodes.endpoints.split(",")), 1))
        self.open = stack.enter_context
        self._directory = directory

    def rounds(self):
        """Yields False while a move continues, and True once after each."""
        for replication in (1, 3):
            ask(self.ports[1], MembersChange(SET, replication=replication))
            yield from self._until_held(replication)
        peer = self.nodes._configs[1].peer_listen
        new = self.open(running_node(self._directory, join=[peer]))
        self.ports[4], self.urls[4] = port_of(new.endpoint), new.url
        ask(self.ports[1], MembersChange(REMOVE, 3))
        del self.ports[3]
        yield from self._until_held(3)

    def _until_held(self, replication):
        deadline = monotonic() + 2 * TIMEOUT_S
        yield False
        while not self._is_held(replication):
            assert monotonic() < deadline, f"the partitions do not get {replication} replicas"
            yield False
        yield True

    def _is_held(self, replication):
        held = [row for port in self.ports.values() for row in replicas_of(port)]
        return len(held) == PARTITIONS * replication and all(
            len(row["voters"]) == replication and set(row["voters"]) <= set(self.ports)
            for row in held
        )

    def is_level(self):
        rows = [row for port in self.ports.values() for row in replicas_of(port)]
        return len({(row["partition"], row["applied_index"]) for row in rows}) == PARTITIONS

    def redis(self, node):
        return self.open(closing(Connection(self.ports[node])))

    def flo(self, namespace="default"):
        client = sync.FloClient(self.nodes.endpoints, namespace=namespace, timeout_ms="60s")
        return self.open(client)

    def http(self, node):
        options = {"timeout": TIMEOUT_S, "trust_env": False, "verify": False}
        return self.open(httpx.Client(base_url=self.urls[node], **options))


def port_of(endpoint):
    return int(endpoint.rpartition(":")[2])


@pytest.fixture
def moving(three, tmp_path):
    with ExitStack() as stack:
        yield Moving(three, tmp_path, stack)


def flo_pages(client, *, stale=False):
    cursor = None
    while True:
        page = client.kv.scan("key", ScanOptions(cursor=cursor, limit=5, stale=stale))
        yield page.names
        if (cursor := page.cursor) is None:
            return


def redis_pages(connection):
    cursor = b"0"
    while True:
        reply = connection.call("SCAN", cursor, b"COUNT", b"5")
        assert reply.items, reply
        yield [each.decode() for each in reply.items[1].texts]
        if (cursor := reply.items[0].text) == b"0":
            return


def test_a_scan_shows_each_key_once(moving):
    """Whole scans run during each move, and slow ones keep their cursors through all moves."""
    client, keys = moving.flo(), [f"key{number:02}" for number in range(40)]
    for key in keys:
        client.kv.put(key, b"value")
    until_sync(moving.is_level, "a stale scan finds all keys at every node")
    connections = [moving.redis(node) for node in STAYING]
    for connection in connections:
        connection.call("SELECT default")

    def scans():
        return [flo_pages(client), *map(redis_pages, connections)]

    slow = [(pages, next(pages)) for pages in scans()]
    for is_over in moving.rounds():
        for pages in [*scans(), flo_pages(client, stale=True)]:
            assert sorted(key for page in pages for key in page) == keys
        if is_over:
            for pages, found in slow:
                found += next(pages)
    for pages, found in slow:
        assert sorted(found + [key for page in pages for key in page]) == keys


def test_redis_subscribers_get_each_message_once_and_in_order(moving):
    subscribers = [moving.redis(node) for node in STAYING]
    for subscriber in subscribers:
        subscriber.call("SUBSCRIBE news")
    publishers, numbers = [moving.redis(node) for node in STAYING], count()
    for is_over in moving.rounds():
        if 4 in moving.ports and is_over:
            subscribers.append(moving.redis(4))
            subscribers[-1].call("SUBSCRIBE news")
            until_sync(
                lambda: all(each.call("PUBSUB NUMSUB news").texts[1] == b"3" for each in publishers)
            )
        for publisher in publishers:
            plain, logged = (b"%d" % next(numbers) for _ in range(2))
            publisher.call("PUBLISH news", plain)
            script = b"redis.call('set', KEYS[1], 1) redis.call('publish', 'news', ARGV[1])"
            assert publisher.call("EVAL", script, b"1", logged, logged).kind != b"-"
            for subscriber in subscribers:
                assert [subscriber.read().texts[-1] for _ in range(2)] == [plain, logged]


def test_subscribers_of_a_topic_get_each_message_once_and_in_order(moving, env):
    rpcs = [
        moving.open(IronflowRPC(moving.urls[node], timeout=TIMEOUT_S, environment=env))
        for node in STAYING
    ]
    lines = [moving.open(line_to(moving.urls[node], env)) for node in STAYING]
    for line in lines:
        line.subscribe("topic:a")
    own = moving.open(moving.flo(env).subscribe("topic:a"))
    stream = moving.open(subscribe(rpcs[0], "topic:a", replay=2))
    numbers = count()
    for _ in moving.rounds():
        sent = [next(numbers) for _ in rpcs]
        for rpc, number in zip(rpcs, sent, strict=True):
            publish(rpc, "a", number)
        assert [line.data(2) for line in lines] == [sent] * 2
        assert [each.data for each in islice(own, 2)] == sent
        assert [each.data_value.to_python() for each in islice(stream, 2)] == sent


def test_a_sql_projection_counts_each_event_once(moving):
    nodes = [moving.http(node) for node in STAYING]
    sql.create(nodes[0])
    added = 0
    for _ in moving.rounds():
        for http in nodes:
            added += len(sql.add(http, "a"))
            assert [sql.rows(each) for each in nodes] == [{"a": added}] * 2
    assert sql.rows(moving.http(4)) == {"a": added}
