"""Publish and subscribe on three nodes, which freeze, die and stop."""

import asyncio
import signal
from contextlib import ExitStack, closing

import pytest

from bench.harness.cluster_view import wait_until_led
from bench.harness.local_cluster import LocalCluster
from tests.resp.connection import Connection, words
from tests.support.waiting import until_sync

NODES = (1, 2, 3)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    parent = tmp_path_factory.mktemp("pubsub")
    with LocalCluster(nodes=3, partitions=2, parent_dir=parent, keep=True) as cluster:
        asyncio.run(wait_until_led(cluster))
        yield cluster


@pytest.fixture
def connect(cluster):
    with ExitStack() as stack:

        def connect(node):
            return stack.enter_context(closing(Connection(cluster.client_ports[node])))

        for node in NODES:
            subscribed(connect(node), "SUBSCRIBE joined")
        for node in NODES:
            until(connect(node), "PUBLISH joined x", b":3\r\n")
        yield connect


def subscribed(client, line):
    assert client.call(line).texts[0].endswith(b"subscribe")
    return client


def until(client, line, raw):
    """A busy machine can make a node late for a count."""
    until_sync(lambda: client.call(line).raw == raw, f"{line} answers {raw}")


def messages(subscriber, count):
    return [subscriber.read().texts[-1] for _ in range(count)]


def test_every_node_has_the_messages_of_each_publisher_in_order(connect):
    subscribers = [subscribed(connect(node), "PSUBSCRIBE order*") for node in NODES]
    publishers = [connect(node) for node in NODES]
    until(publishers[0], "PUBSUB NUMPAT", b":1\r\n")
    sent = [[b"%d:%d" % (node, each) for each in range(1500)] for node in NODES]
    for publisher, texts in zip(publishers, sent, strict=True):
        publisher.send([(b"PUBLISH", b"order", text) for text in texts])
    for subscriber in subscribers:
        received = messages(subscriber, 4500)
        assert [[each for each in received if each[:1] == b"%d" % n] for n in NODES] == sent


def test_counts_and_listings_are_of_all_nodes(connect):
    for node in NODES:
        subscribed(connect(node), "SUBSCRIBE all")
        subscribed(connect(node), f"SSUBSCRIBE only{node}")
    client = connect(1)
    until(client, "PUBLISH all x", b":3\r\n")
    until(client, "SPUBLISH only3 x", b":1\r\n")
    until(client, "PUBSUB NUMSUB all", b"*2\r\n$3\r\nall\r\n:3\r\n")
    until(client, "PUBSUB CHANNELS a*", b"*1\r\n$3\r\nall\r\n")
    until(client, "PUBSUB SHARDCHANNELS *[23]", b"*2\r\n$5\r\nonly2\r\n$5\r\nonly3\r\n")


def test_a_message_follows_the_commit_of_its_transaction_or_script(connect):
    subscriber, writer, reader = subscribed(connect(2), "SUBSCRIBE done"), connect(1), connect(3)
    failing = "WATCH k; SET k 0; MULTI; PUBLISH done never; EXEC"
    writer.send(map(words, f"{failing}; MULTI; SET k 1; PUBLISH done 1; EXEC".split(";")))
    assert messages(subscriber, 1) == [b"1"]
    assert reader.call("GET k").text == b"1"
    writer.send([(b"EVAL", b"redis.call('publish', 'done', redis.call('incr', 'k'))", b"0")])
    assert messages(subscriber, 1) == [b"2"]
    assert reader.call("GET k").text == b"2"


def test_messages_larger_than_the_window_of_a_link_arrive(connect):
    subscriber, publishers = subscribed(connect(2), "SUBSCRIBE big"), [connect(1) for _ in range(8)]
    sent = [b"%01048576d" % each for each in range(8)]
    for publisher, message in zip(publishers, sent, strict=True):
        publisher.send([(b"PUBLISH", b"big", message)])
    assert sorted(messages(subscriber, 8)) == sent


def test_the_others_go_on_without_a_frozen_a_killed_and_a_stopped_node(cluster, connect):
    subscribers = {node: subscribed(connect(node), "SUBSCRIBE news") for node in NODES}
    publisher = connect(1)

    def publish_until(receivers, *nodes):
        sent = 1
        while int(publisher.call(f"PUBLISH news {sent}").text) != receivers:
            sent += 1
        for node in nodes:
            assert messages(subscribers[node], sent) == [b"%d" % (at + 1) for at in range(sent)]

    cluster.processes[3].send_signal(signal.SIGSTOP)
    try:
        publish_until(2, 1, 2)
    finally:
        cluster.kill(3)
    publish_until(2, 1, 2)
    cluster.start(3)
    subscribers[3] = subscribed(connect(3), "SUBSCRIBE news")
    publish_until(3, 1, 2)
    cluster.stop(2)
    with pytest.raises(ConnectionError):
        subscribers[2].read()
    publish_until(2, 1)
    cluster.start(2)
