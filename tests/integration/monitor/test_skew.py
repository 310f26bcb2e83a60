"""The finding about a partition that is far larger than the others."""

import pytest
from redis.asyncio import Redis

from cluster.monitor.skew import stands_out, with_skew
from cluster.services.authorization import without_names
from tests.integration.monitor.watched import Watched
from tests.support.waiting import until

CODE = "partition_skewed"
VALUE = bytes(20 << 10)
COUNT = 60


@pytest.fixture(autouse=True)
def small(monkeypatch):
    monkeypatch.setattr("cluster.monitor.skew.LEAST_BYTES", 1 << 20)


async def subjects(nodes):
    """What the nodes report, once all data is flushed and they know each other's sizes."""
    sources = [each.monitor._sources for each in nodes.running.values()]
    await until(
        lambda: sum(each.parts.describe.vitals.led_bytes for each in sources) > COUNT * len(VALUE)
    )
    await until(
        lambda: all(
            it.replica.flushed_index == it.replica.applied_index and not it.replica.meter.wanted
            for each in sources
            for it in each.parts.partitions.values()
        )
    )
    return [it for each in sources for it in with_skew(each, each.parts.describe.vitals).affected]


async def test_partition_skewed(three):
    async with three.client(namespace="tenant") as client:
        for number in range(COUNT):
            await client.kv.put(f"shop:\x1bsession:{number}", VALUE)
        async with three.finding(CODE, "in namespace tenant has about 1.2 MiB") as found:
            assert (found["prefix"], found["severity"]) == ("shop:\\x1bsession:", "advisory")
            status = three.running[1]._parts.describe.status(None, digest=False)
            assert b"shop" in status
            assert b"shop" not in without_names(status)
            for number in range(COUNT):
                await client.kv.put(f"shop.session:{number}", VALUE)
                await client.kv.delete(f"shop:\x1bsession:{number}")


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("kind", "name"), [("tag", "{all}"), ("queue", "q"), ("stream", "s"), ("database", "redis0")]
)
async def test_it_names_what_dominates_among_many_small_prefixes(tmp_path, kind, name):
    async with Watched(tmp_path, 2) as nodes:
        await nodes.start(1, 2, replication=1)
        await nodes.ready()
        async with nodes.client() as client, Redis(host="127.0.0.1", port=nodes.ports[1]) as redis:
            write = {
                "tag": lambda number: client.kv.put(f"{number}{name}", VALUE),
                "queue": lambda _: client.queue.enqueue(name, VALUE),
                "stream": lambda _: client.stream.append(name, VALUE),
                "database": lambda number: redis.hset("hash", number, VALUE),
            }[kind]
            for number in range(900):
                await client.kv.put(f"{number}:user:name", b"")
            for number in range(COUNT):
                await write(number)
        describe = nodes.running[1]._parts.describe
        await until(lambda: any((kind, name) in each.names for each in describe.find()))


@pytest.mark.nightly
async def test_a_queue_that_every_node_has_is_not_reported(three):
    async with three.client() as client:
        for _ in range(COUNT):
            await client.queue.enqueue("mail", VALUE)
    assert await subjects(three) == []


@pytest.mark.nightly
async def test_a_single_node_reports_and_scans_nothing(one):
    await one.start(1)
    async with one.client() as client:
        for number in range(COUNT):
            await client.kv.put(f"shop:session:{number}", VALUE)
    assert await subjects(one) == []
    assert not any(each.replica.meter.last for each in one.running[1].partitions.values())


def test_only_a_partition_far_above_the_others_stands_out():
    assert stands_out(40, 47, 8)
    assert stands_out(40, 86, 8), "two large ones"
    assert not stands_out(20, 90, 8)
    assert not stands_out(60, 100, 2)
    assert not stands_out(40, 40, 1)
    assert not stands_out(40, 1000, 1024)
