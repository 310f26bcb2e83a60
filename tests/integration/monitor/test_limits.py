"""Limits of queues and namespaces on real nodes, in each protocol."""

import asyncio
import json

import httpx
import pytest
import redis.asyncio as redis

from flo import App, Context, FloClient, NackOptions, RateLimitedError, UnauthorizedError
from flo.wire.routing import partition_of
from tests.access.kit import running
from tests.integration.kit import eventually
from tests.integration.monitor.watched import Watched
from tests.integration.nodes_here import PARTITIONS
from tests.support.waiting import until
from tests.web.console.shop import serving


def in_each_partition(prefix):
    names = [f"{prefix}{at}" for at in range(20)]
    return list({partition_of(b"default", it.encode(), PARTITIONS): it for it in names}.values())


async def refused(call, words):
    with pytest.raises(RateLimitedError, match=words) as caught:
        await call
    assert (caught.value.outcome, caught.value.retryable) == ("not_applied", True)


async def until_marked(nodes, *namespaces):
    def agree():
        replicas = [
            it.replica for core in nodes.running.values() for it in core.partitions.values()
        ]
        return all(each.quotas.full == set(namespaces) for each in replicas)

    await until(agree, f"the full namespaces are {namespaces}")


async def commit_message(client, key):
    async with client.kv.transaction(key) as txn:
        await txn.put(key, b"v")
        txn.outbox.queue.enqueue("mail", b"posted")


def http_of(nodes):
    return httpx.AsyncClient(base_url=f"http://{nodes.endpoint(1)}/v1", trust_env=False)


async def test_a_queue_at_its_limit(one: Watched):
    await one.start(1)
    await one.order("queue", "limit", "mail", "--max-messages", "3", "--max-bytes", "1KiB")
    async with one.client() as client, http_of(one) as http:
        queue = client.queue
        await refused(queue.enqueue("mail", bytes(1025)), "max_bytes=1024: send less")
        await queue.enqueue("mail", b"ab")
        await refused(queue.enqueue_batch("mail", [b"c"] * 3), "'mail'.*max_messages=3")
        await queue.enqueue_batch("mail", [b"c"] * 2)
        answer = await http.post("/queues/mail/messages", content=b"x")
        assert (answer.status_code, answer.json()["code"]) == (429, "limit_reached")
        await until(lambda: one.running[1]._parts.usage.full_queues, "all partitions know")
        for key in in_each_partition("k"):
            await refused(commit_message(client, key), "max_messages=3")
            assert await client.kv.get(key) is None

        taken = (await queue.dequeue("mail")).messages
        await queue.nack("mail", [taken[0].seq], NackOptions(to_dlq=True))
        await queue.enqueue("mail", b"d")
        assert await queue.dlq_requeue("mail", None) == 1
        used = {"messages": 4, "payload_bytes": 5, "max_messages": 3, "max_bytes": 1024}
        printed = json.loads((await one.flo("--format", "json", "queue", "usage")).stdout)
        assert printed["queues"] == [{"queue": "mail", **used}]
        assert (await http.get("/queues/mail/usage")).json() == {"queue": "mail", **used}
        scrape = await one.scrape()
        names = ("flo_queue_bytes", "flo_queue_limit_messages", "flo_queue_limit_bytes")
        assert [scrape.sum(name, queue="mail") for name in names] == [5, 3, 1024]
        assert scrape.sum("flo_refused_total", reason="limit") == 5

        await http.post("/queues/mail/limits", json={"max_messages": 0})
        await queue.enqueue("mail", b"e")
        assert (await queue.usage("mail")).max_bytes == 1024
        assert (await http.post("/queues/mail/limits", json={})).status_code == 400
    for wrong in ((), ("--max-bytes", "much"), ("--max-bytes", "9" * 400), ("--max-messages=-1",)):
        assert (await one.flo("queue", "limit", "mail", *wrong)).exit_code == 2


async def test_running_work_ends_with_its_outbox_past_both_limits(one: Watched):
    app, queues = App(edition=2), in_each_partition("q")

    @app.function
    async def notify(ctx: Context) -> str:
        for queue in queues * 3:
            ctx.outbox.queue.enqueue(queue, b"m")
        return "sent"

    async def have_all():
        return [(await client.queue.usage(each)).messages for each in queues] == [3, 3]

    await one.start(1)
    async with one.client() as client:
        for queue in queues:
            await client.queue.set_limits(queue, max_messages=1)
        run = await client.start(notify)
        await client.namespaces.set_limit("default", max_bytes=1)
        await until_marked(one, b"default")
        await refused(client.start(notify), "max_bytes=1")
        async with serving(client, app):
            assert await run.result() == "sent"
        await eventually("the outbox is delivered", have_all)


async def test_a_full_namespace_after_a_failover_and_a_restart(three: Watched):
    keys = in_each_partition("k")
    async with three.client() as client:
        await client.kv.put(keys[0], bytes(6000))
        await client.queue.enqueue("mail", b"m")
        await three.order("namespace", "limit", "default", "--max-bytes", "10000")
        await client.kv.put(keys[1], bytes(6000))
        await until_marked(three, b"default")
        for call in (client.stream.append("s", b"r"), commit_message(client, "k")):
            await refused(call, "'default'.*max_bytes=10000")
        (used,) = (await client.namespaces.usage("default")).namespaces
        assert 12_000 < used.key_bytes < used.used_bytes < 12_500
        assert ", reached" in (await three.flo("namespace", "usage")).stdout
    await three.stop(next(node for node in three.running if three.leads(node)))
    await three.ready()
    async with three.client() as client, three.client(namespace="other") as other:
        for key in keys:
            await refused(client.kv.put(key, b"v"), "max_bytes")
            await other.kv.put(key, b"v")
    await three.stop(*list(three.running))
    with pytest.MonkeyPatch.context() as uncounted:
        uncounted.setattr("cluster.upkeep.metering.UsageScanScheduler.tick", lambda _: None)
        await three.start(1, 2, 3)
        await three.ready()
        async with three.client() as client:
            await refused(client.kv.put("k", b"v"), "max_bytes")
    async with three.client() as client:
        await client.queue.ack("mail", [(await client.queue.dequeue("mail")).messages[0].seq])
        await client.kv.delete(keys[0])
        await until_marked(three)
        await client.kv.put("k", b"v")


async def test_a_full_redis_database(one: Watched):
    await one.start(1)
    url = f"redis://{one.endpoint(1)}"
    async with redis.from_url(url) as db, redis.from_url(f"{url}/1") as other:
        await one.order("namespace", "limit", "redis0", "--max-bytes", "9000")
        await db.xadd("s", {"field": bytes(3000)})
        await db.rpush("l", bytes(3000), b"job")
        await db.setrange("b", 3000, b"x")
        await until_marked(one, b"redis0")
        script = "return redis.call('rpush', 'l', 'x')"
        for call in (
            db.rpush("l", "x"),
            db.eval(script, 0),
            db.pipeline().rpush("l", "x").execute(),
            db.pipeline().eval(script, 0).execute(),
        ):
            with pytest.raises(redis.OutOfMemoryError, match=r"not run.*max_bytes=9000"):
                await call
        mixed = db.pipeline(transaction=False).llen("l").rpush("l", "x").rpop("l")
        length, error, job = await mixed.execute(raise_on_error=False)
        assert (length, type(error), job) == (2, redis.OutOfMemoryError, b"job")
        assert await db.hset("taken", "1", job) == 1
        assert await other.eval(script, 0) == 1
        scrape = await one.scrape()
        assert 9000 < scrape.sum("flo_namespace_bytes", namespace="redis0") < 10_000
        assert scrape.sum("flo_namespace_limit_bytes", namespace="redis0") == 9000


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("partitions", [3, PARTITIONS])
async def test_a_restored_cluster_has_the_limits(one: Watched, tmp_path, partitions):
    await one.start(1)
    async with one.client() as client:
        await client.queue.set_limits("mail", max_bytes=5)
        await client.queue.enqueue("mail", b"abc")
        await client.namespaces.set_limit("default", max_bytes=1)
    await until_marked(one, b"default")
    backup = str(tmp_path / "backup")
    await one.order("backup", "create", backup)
    async with Watched(tmp_path / "new", 1) as new:
        words = ["--data-dir", str(tmp_path / "new"), "--cluster", new.settings[1]["members"]]
        made = await one.flo("restore", backup, *words, "--partitions", str(partitions))
        assert made.exit_code == 0, made.output
        await new.start(1, partition_count=partitions)
        async with new.client() as client:
            await refused(client.kv.put("k", b"v"), "max_bytes=1")
            await client.namespaces.set_limit("default", max_bytes=0)
            await refused(client.queue.enqueue("mail", b"def"), "holds 3 bytes.*max_bytes=5")


async def test_a_tenant_sees_only_its_own_usage_and_cannot_raise_its_limit(tmp_path):
    async with running(tmp_path) as nodes:
        async with FloClient(nodes.endpoint()) as client:
            await asyncio.gather(*(client.namespaces.set_limit(it, max_bytes=9) for it in "ab"))
        key = await nodes.create_key("tenant", "admin", "a")
        async with FloClient(nodes.endpoint(), key=key) as client:
            assert [each.name for each in (await client.namespaces.usage()).namespaces] == ["a"]
            for call in (
                client.namespaces.usage("b"),
                client.namespaces.set_limit("a", max_bytes=0),
            ):
                with pytest.raises(UnauthorizedError):
                    await call
        body, _ = await nodes.nodes[1]._core.monitor.metrics("", frozenset([b"a"]))
        assert b'namespace="a"' in body
        assert b'namespace="b"' not in body
