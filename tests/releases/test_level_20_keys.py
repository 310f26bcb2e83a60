"""Keys of records in a cluster that is upgraded from 0.17.0 while a key-shared worker runs."""

import asyncio
from collections import Counter

import pytest

from cluster.levels import KEY_ORDER, NEWEST
from flo import (
    FloClient,
    FloError,
    GroupMode,
    StreamAppendOptions,
    StreamGroupCreateOptions,
    StreamItem,
)
from tests.integration.kit import check_replicas_agree
from tests.releases.upgraded import Upgraded
from tests.support.old_release import PRESENT
from tests.support.waiting import until

NODES = (1, 2, 3)
ONCE = StreamAppendOptions(dedup_key="once")


async def refuses_keys(client):
    with pytest.raises(FloError):
        await client.stream.append("once", "x", ONCE)
    with pytest.raises(FloError):
        await client.stream.append_batch("once", [StreamItem("x", partition_key="a"), "y"])
    with pytest.raises(FloError):
        async with client.kv.transaction("{order}") as txn:
            txn.outbox.stream.append("once", "x", ONCE)
    assert (await client.stream.info("once")).count == 0
    with pytest.raises(FloError, match="needs level 21"):
        await client.kv.transact("{order}", lambda txn: anext(txn.items("{order}")))
    async with client.kv.transaction("{order}") as txn:  # An older node refuses the claim.
        txn.outbox.kv.put("{order}id", txn.id)
    assert (await client.kv.get("{order}id")).into(int) == txn.id


@pytest.mark.nightly
async def test_keys_stay_in_order_and_none_is_ignored(release_0_17, tmp_path):
    done, running, resume = {}, Counter(), asyncio.Event()

    async def handle(ctx):
        key, number = ctx.json()
        running[key] += 1
        if key == "stalled":
            await resume.wait()
        done.setdefault(key, []).append((number, running[key]))
        running[key] -= 1

    async def append(key, numbers):
        options = StreamAppendOptions(partition_key=key)
        await client.stream.append_batch("work", [[key, each] for each in numbers], options)

    with Upgraded(dict.fromkeys(NODES, release_0_17), tmp_path, partitions=2) as cluster:
        await cluster.reach(KEY_ORDER - 1)
        async with FloClient(cluster.endpoints, timeout_ms=30_000) as client:
            await refuses_keys(client)
            by_key = StreamGroupCreateOptions(mode=GroupMode.KEY_SHARED)
            await client.stream.group_create("work", "group", by_key)
            await append("stalled", range(3))
            worker = client.new_stream_worker(stream="work", group="group", handler=handle)
            working = asyncio.create_task(worker.start())
            await until(lambda: running["stalled"])
            for node in NODES:
                await cluster.restart(node, PRESENT)
                await refuses_keys(client)
            await cluster.flo("cluster", "upgrade", "--now", "--wait")
            await cluster.reach(NEWEST)
            await append("stalled", range(3, 6))
            await append("first", range(1))
            await until(lambda: "first" in done)
            await append("stalled", range(6, 200))
            await append("second", range(1))
            await until(lambda: "second" in done)
            assert "stalled" not in done
            resume.set()
            await until(lambda: len(done.get("stalled", ())) >= 200)
            assert done["stalled"] == [(number, 1) for number in range(200)]
            working.cancel()
            await asyncio.gather(working, return_exceptions=True)
            results = [await client.stream.append("once", "x", ONCE) for _ in range(2)]
            assert [each.repeated for each in results] == [False, True]
        await check_replicas_agree(cluster)
