"""JavaScript and Python serve one queue on Flo."""

import asyncio
import json
import math
import struct
from contextlib import contextmanager
from pathlib import Path
from random import Random
from uuid import uuid4

import pytest
import redis.asyncio

from flo import FloClient, RetryPolicy
from flo.jobs import create_runner, define_jobs, flo_driver, job, redis_driver
from flo.jobs._json import stringify
from flo.wire.messages.redis import DATABASES, TAG
from flo.wire.routing import partition_of
from tests.compat.javascript import start_node
from tests.integration.kit import eventually
from tests.support.stable_clusters import StableEmbeddedCluster

SCRIPT = Path(__file__).parent / "programs" / "jobs.js"
EAGER = {"concurrency": 2, "poll_interval_ms": 10, "lease_ms": 120_000}
INPUT = {"é": [1.0, 1e-7, None], "B": "😀", "10": 1, "9": {"b": 1, "a": 2}}
ERROR = {"code": "E_JS", "message": "boom"}


@contextmanager
def javascript(library, port, prefix):
    def call(*arguments):
        print(json.dumps(arguments), file=node.stdin, flush=True)
        line = node.stdout.readline()
        assert line, node.stderr.read()
        return json.loads(line)

    with start_node(SCRIPT, library, port, prefix) as node:
        try:
            yield lambda *arguments: asyncio.to_thread(call, *arguments)
        finally:
            node.kill()


@pytest.fixture(scope="module")
def nodes():
    with StableEmbeddedCluster() as nodes:
        yield nodes


@pytest.fixture
def prefix():
    return uuid4().hex


@pytest.fixture(params=["ioredis", "redis"])
def js(request, nodes, prefix):
    with javascript(request.param, nodes.endpoints.rpartition(":")[2], prefix) as call:
        yield call


@pytest.fixture
async def client(nodes):
    async with nodes.client("redis0") as client:
        yield client


def runtime(driver, seen):
    async def note(value, meta: str | None):
        seen.append(value if meta is None else (value, meta))

    return define_jobs([job("note", handler=note)], driver=driver)


async def test_javascript_produces_and_python_works(js, client, prefix):
    seen = []
    flowli = runtime(flo_driver(client, prefix=prefix), seen)
    runner = create_runner(flowli)
    one = await js("enqueue", {"name": "note", "input": INPUT, "meta": "m", "maxAttempts": 2})
    held = await js("take")
    assert await runner.run_once() == 0
    await client.kv.delete(f"{{.}}flowli:{prefix}:lease:{one}")
    assert await runner.run_once() == 1
    assert await js("heartbeat", held) is False
    key = await js("schedule", {"name": "note", "cron": "0 0 1 1 *", "input": INPUT}, 0)
    assert await runner.run_once() == 1
    assert seen == [(INPUT, "m"), INPUT]
    assert (await flowli.note.schedule("0 0 1 1 *", INPUT)).key == key
    assert await flowli.inspect.get_queue_counts() == (0, 0, 2, 0, 1)


async def test_python_produces_and_javascript_works(js, client, prefix):
    driver = flo_driver(client, prefix=prefix)
    flowli = runtime(driver, [])
    receipt = await flowli.note.enqueue(INPUT, meta="m", max_attempts=3)
    stale = await driver.acquire_next_ready(receipt.scheduled_for, 120_000)
    await js("recover")
    assert await js("take") is None
    await client.kv.delete(f"{{.}}flowli:{prefix}:lease:{receipt.id}")
    await js("recover")
    for state in ("queued", "failed"):
        held = await js("take")
        assert (held["job"]["input"], held["job"]["meta"]) == (INPUT, "m")
        assert await driver.mark_completed(stale, 1) is None
        assert await js("heartbeat", held) == "OK"
        await js("finish", held, ERROR)
        record = await flowli.inspect.get_job(receipt.id)
        assert (record.state, record.last_error.code) == (state, "E_JS")
    due = (await flowli.note.schedule("* * * * *", 7)).next_run_at
    await js("materialize", due, due + 60_000)
    assert await driver.materialize_due_schedules(due, 1000) == 0
    await js("finish", await js("take", due))
    assert [each.input for each in await flowli.inspect.get_jobs_by_state("completed")] == [7]
    assert await flowli.inspect.get_queue_counts() == (0, 0, 1, 1, 1)


def some_json(random, depth=0):
    def text():
        alphabet = random.choice(["0149", 'aB"\\\n\0\x7f\u2028é\uffff😀\ud800'])
        return "".join(random.choices(alphabet, k=random.choice([0, 1, 2, 10])))

    if depth < 3 and random.random() < 0.6:
        items = [some_json(random, depth + 1) for _ in range(random.randrange(6))]
        return random.choice([items, {text(): each for each in items}])
    (bits,) = struct.unpack("d", random.randbytes(8))
    scaled = random.choice([1, -0.0, random.random()]) * 10.0 ** random.randint(-9, 23)
    return random.choice(
        [text(), math.isfinite(bits) and bits, scaled, random.randrange(2**53), None, True]
    )


@pytest.mark.parametrize("js", ["ioredis"], indirect=True)
async def test_json_has_the_bytes_of_javascript(js):
    values = [some_json(Random(seed)) for seed in range(1000)]
    for value, texts in zip(values, await js("stringify", values), strict=True):
        assert [stringify(value, sort_keys=sort).decode() for sort in (False, True)] == texts


@pytest.mark.parametrize("library", ["ioredis", "redis"])
async def test_nothing_is_lost_when_the_leader_is_killed(cluster, library):
    seen, count = [], 60

    async def serve_in_javascript():
        for number in range(count):
            await js("enqueue", {"name": "note", "input": number, "maxAttempts": 1})
            await js("recover")
            if held := await js("take"):
                seen.append(held["job"]["input"])
                await js("finish", held)

    async def produce(flowli, first):
        for number in range(first, first + count):
            await flowli.note.enqueue(number)
            if number == count + count // 3:
                cluster.kill(leader)

    async def has_ended():
        return await native.inspect.get_queue_counts() == (0, 0, 3 * count, 0, 0)

    async with FloClient(cluster.endpoints, timeout_ms=60_000, retry=RetryPolicy(1000)) as client:
        table = await client._open_caller().partition_table()
        address = table.partitions[partition_of(DATABASES[0], TAG, 8)].leader
        leader = cluster.endpoints.split(",").index(address) + 1
        port = cluster.client_ports[leader % 3 + 1]
        async with redis.asyncio.Redis(host="127.0.0.1", port=port) as other:
            native, by_resp = runtime(flo_driver(client), seen), runtime(redis_driver(other), seen)
            with javascript(library, port, "default") as js:
                await js("recover")  # It is connected.
                async with create_runner(native, **EAGER), create_runner(by_resp, **EAGER):
                    await asyncio.gather(
                        serve_in_javascript(), produce(native, count), produce(by_resp, 2 * count)
                    )
                    await eventually("all jobs have completed", has_ended)
    # A JavaScript runner that is held up in its recovery may repeat a job.
    assert set(seen) == set(range(3 * count))
