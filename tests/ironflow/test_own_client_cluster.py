"""A subscription group of Flo's own client, while a node and a member are killed."""

import asyncio
import sys

import pytest

from bench.harness.local_cluster import LocalCluster
from flo import FloClient
from flo.functions._store.topics import TOPICS
from flo.wire.routing import partition_of
from tests.support.processes import child_environment
from tests.support.waiting import until

pytestmark = pytest.mark.nightly

COUNT = 300
DOOMED = """
import sys
from flo.sync import FloClient

with FloClient(sys.argv[1]) as client:
    events = client.subscribe("topic:a", group="g")
    print(next(events).data, flush=True)
    sys.stdin.read()
"""


async def test_no_message_is_lost_or_published_twice(tmp_path):
    handled = {}

    async def member(client):
        async with client.subscribe("topic:a", group="g") as events:
            async for event in events:
                await events.ack(event)
                handled.setdefault(event.data, event)

    async def kill_the_leader(client):
        partitions = (await client.cluster_status())["partitions"]
        cluster.kill(partitions[partition_of(b"default", TOPICS, len(partitions))]["leader"])

    with LocalCluster(3, 2, tmp_path) as cluster:
        async with FloClient(cluster.endpoints, timeout_ms=60_000) as client:
            await client.subscription_groups.create("g", "topic:a", ack_wait=2, attempts=0)
            await client.publish("a", 0)
            pipes = dict.fromkeys(("stdin", "stdout"), asyncio.subprocess.PIPE)
            doomed = await asyncio.create_subprocess_exec(
                sys.executable, "-c", DOOMED, cluster.endpoints, env=child_environment(), **pipes
            )
            assert await doomed.stdout.readline() == b"0\n"
            doomed.kill()
            await doomed.communicate()
            members = [asyncio.create_task(member(client)) for _ in range(2)]
            for first in range(1, COUNT, 10):
                numbers = range(first, min(first + 10, COUNT))
                calls = [client.publish("a", n, key=str(n) if n % 2 else None) for n in numbers]
                await asyncio.gather(*calls, *([kill_the_leader(client)] if first == 101 else ()))
            await until(lambda: len(handled) == COUNT)
            assert not any(task.done() for task in members)
            for task in members:
                task.cancel()
            await asyncio.wait(members)
            assert handled[0].attempt > 1
            assert (await client.stream.info("@topics")).count == COUNT
