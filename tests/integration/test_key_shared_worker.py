"""A worker of a key-shared group: one key's backlog or failure holds up no other key."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from flo import GroupMode, RetryAfterError, StreamAppendOptions, StreamGroupCreateOptions
from tests.support.waiting import until


@pytest.fixture
async def client(flo_cluster):
    async with flo_cluster.client() as client:
        yield client


@asynccontextmanager
async def working(client, handler):
    by_key = StreamGroupCreateOptions(mode=GroupMode.KEY_SHARED, retry_ms=60_000)
    await client.stream.group_create("work", "group", by_key)
    worker = client.new_stream_worker(stream="work", group="group", handler=handler, concurrency=3)
    running = asyncio.create_task(worker.start())
    try:
        yield
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def append(client, key, count=1):
    payloads = [[key, number] for number in range(count)]
    await client.stream.append_batch("work", payloads, StreamAppendOptions(partition_key=key))


async def test_other_keys_pass_a_stalled_key_and_a_failing_one(client):
    done, resume = {}, asyncio.Event()

    async def handle(ctx):
        key, number = ctx.json()
        if key == "failing":
            raise RuntimeError("its endpoint is down")
        if key == "stalled":
            await resume.wait()
        done.setdefault(key, []).append(number)

    # Each is more than one read passes over.
    await append(client, "stalled", 1_100)
    await append(client, "failing", 1_100)
    await append(client, "early", 30)
    async with working(client, handle):
        await until(lambda: done.get("early") == list(range(30)))
        await append(client, "late")
        await until(lambda: "late" in done)
        assert len(await client.stream.group_pending("work", "group")) < 60
        resume.set()
        await until(lambda: len(done.get("stalled", ())) == 1_100)
    assert done["stalled"] == list(range(1_100))


async def test_no_record_overtakes_one_that_has_asked_for_a_later_retry(client):
    begun = []

    async def handle(ctx):
        begun.append(ctx.json()[1])
        if len(begun) == 1:
            raise RetryAfterError("200ms")

    await append(client, "limited", 3)
    async with working(client, handle):
        await until(lambda: len(begun) == 4)
    assert begun == [0, 0, 1, 2]
