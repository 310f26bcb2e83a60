"""The largest Redis values, requests and replies at real nodes, and on their ways out of them."""

import asyncio
from contextlib import aclosing, closing
from random import Random

import pytest
from httpx import AsyncClient
from redis import Redis

from flo import FloClient
from tests.access.kit import ROOT_KEY, SECRET, Nodes, running
from tests.backup.restore_kit import back_up, flo, restored
from tests.support.waiting import until

VALUE = Random(0).randbytes(16 << 20)
QUOTES = b'"' * len(VALUE)
PATIENT = {"election_timeout_ms": 10_000, "request_timeout_ms": 120_000}
"""All nodes share the event loop of the test. Elections are the subject of `test_staging.py`."""


async def call(nodes, node, work):
    def run():
        with closing(Redis("127.0.0.1", nodes.ports[node], protocol=2, socket_timeout=None)) as it:
            return work(it)

    return await asyncio.to_thread(run)


def fill(client):
    client.set("string", VALUE)
    client.hset("hash", QUOTES, QUOTES)
    client.eval("redis.call('rpush', KEYS[1], ARGV[1])", 1, "list", VALUE)
    client.xadd("stream", {"field": VALUE}, "1-1")


def has_all(client):
    found = (client.get("string"), client.hgetall("hash"), client.lrange("list", 0, -1))
    record = client.xrange("stream")
    return (*found, record) == (VALUE, {QUOTES: QUOTES}, [VALUE], [(b"1-1", {b"field": VALUE})])


async def test_the_largest_requests_and_replies_cross_a_link(tmp_path):
    def transaction(client):
        pipeline = client.pipeline()
        for _ in range(99_999):
            pipeline.exists("a")
        return pipeline.mset({"a": VALUE, "b": VALUE}).execute() == [0] * 99_999 + [True]

    def published(client):
        with closing(Redis("127.0.0.1", nodes.ports[1], protocol=2).pubsub()) as subscriber:
            subscriber.subscribe("results")
            subscriber.get_message(timeout=60)
            client.publish("results", VALUE)
            return subscriber.get_message(timeout=60)["data"] == VALUE

    async with running(tmp_path, 2, partition_count=1, replication=1, **PATIENT) as nodes:
        assert await call(nodes, 2, transaction)
        assert await call(nodes, 2, lambda it: it.mget(*"ababa") == [VALUE] * 5)
        assert await call(nodes, 2, published)
        async with FloClient(nodes.endpoint(2), namespace="redis0", timeout_ms=60_000) as client:
            assert (await client.kv.get("{.}a")).value == VALUE


async def test_a_watch_and_the_http_api_meet_a_large_string(tmp_path):
    async with running(tmp_path, **PATIENT) as nodes:
        await call(nodes, 1, lambda it: it.set("a", VALUE))
        client = FloClient(nodes.endpoint(), namespace="redis0", timeout_ms=60_000)
        async with client, aclosing(client.kv.watch("{.}a")) as changes:
            assert (await anext(changes)).value == VALUE
        async with AsyncClient(base_url=f"http://{nodes.endpoint()}", timeout=60) as http:
            assert (await http.get("/v1/kv/{.}a?namespace=redis0")).content == VALUE
            assert (await http.get("/v1/redis/0/strings/a")).content == VALUE
            assert (await http.get("/v1/redis/0/keys")).status_code == 200


async def test_large_values_survive_an_export_and_an_import(tmp_path):
    file = tmp_path / "export.jsonl"
    async with running(tmp_path / "old", **PATIENT) as old:
        await call(old, 1, fill)
        options = ("--host", old.endpoint(), "--timeout", "60s")
        ran = await asyncio.to_thread(flo, *options, "export", file)
        assert ran.exit_code == 0, ran.output
    async with running(tmp_path / "new", **PATIENT) as new:
        options = ("--host", new.endpoint(), "--timeout", "60s")
        ran = await asyncio.to_thread(flo, *options, "import", file)
        assert ran.exit_code == 0, ran.output
        assert await call(new, 1, has_all)


@pytest.mark.parametrize("options", [pytest.param((), marks=pytest.mark.long), ("--partitions", 3)])
async def test_large_values_survive_a_backup_and_a_restore(tmp_path, options):
    async with running(tmp_path / "old", **PATIENT) as old:
        await call(old, 1, fill)
        await back_up(old, tmp_path / "backups")
    async with restored([tmp_path / "backups", *options], tmp_path / "new", **PATIENT) as new:
        await new.ready()
        assert await call(new, 1, has_all)


@pytest.mark.long
async def test_large_values_reach_a_new_replica(tmp_path):
    settings = {"joining": 1, "partition_count": 1, "secret": SECRET}
    async with Nodes(tmp_path, 1, **settings, **PATIENT) as nodes:
        await nodes.start(1)
        await nodes.ready()
        await call(nodes, 1, fill)
        await nodes.start(2)
        await nodes.ready()
        options = ("--host", nodes.endpoint(), "--key", ROOT_KEY)
        ran = await asyncio.to_thread(flo, *options, "cluster", "set", "replication=2")
        assert ran.exit_code == 0, ran.output

        def is_equal():
            copies = [node._core.partitions.get(0) for node in nodes.running.values()]
            if None in copies or len({each.group.applied_index for each in copies}) > 1:
                return False
            return copies[0].digest() == copies[1].digest() is not None

        await until(is_equal, "the new replica has the same state")
