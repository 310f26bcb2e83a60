"""Runs are found, retried and cancelled before, during and after the upgrade to level 16."""

import asyncio
from datetime import UTC, datetime, timedelta

from cluster.levels import NEWEST
from flo import App, BulkResult, FloClient, current_run
from tests.integration.functions.kit import PATIENCE_S, error_of
from tests.releases.upgraded import Upgraded
from tests.support.old_release import PRESENT

LABELS = {"gpu": True}
DECLINED = "ValueError: declined"

app = App()


@app.function(attempts=1)
async def charge(is_declined: bool) -> bool:
    if is_declined:
        raise ValueError("declined")
    return current_run().scheduled_at is not None


async def check(client, name, *, is_kept):
    """Each filter selects the same at every level; only a list's keys differ."""
    async with client.new_worker(app, labels=LABELS) as worker:
        await worker.announce()
        working = asyncio.create_task(worker.start())
        delayed = await client.start(charge, False, delay="1ms")
        assert await delayed.result(PATIENCE_S) == is_kept
        failed = await client.start(charge, True, key=name, labels=LABELS)
        await error_of(failed)
        plain = await client.start(charge, True)
        await error_of(plain)
    await working
    since = (await failed.status()).created_ms

    async def found(**wanted):
        return [(each.id, each.key, each.error) for each in await client.runs.list(**wanted)]

    listed = (failed.id, name if is_kept else None, DECLINED)
    assert await found(key=name) == [(failed.id, name, DECLINED)]
    assert await found(labels=LABELS, since=since) == [listed]
    assert await found(states=["failed"]) == [(plain.id, None, DECLINED), listed]
    assert await found(states=["failed"], until=since) == []
    assert await found(since=datetime.now(UTC) + timedelta(days=1)) == []
    assert await client.runs.retry(labels=LABELS, dry_run=True) == BulkResult(1, 0, 0)
    assert await client.runs.retry(states=["failed"]) == BulkResult(2, 2, 0)
    assert await client.runs.cancel(labels=LABELS) == BulkResult(1, 1, 0)
    assert await client.runs.cancel(charge, since=since) == BulkResult(1, 1, 0)


async def test_filters_work_at_each_stage_of_an_upgrade(release_0_12, tmp_path):
    with Upgraded(dict.fromkeys((1, 2), release_0_12), tmp_path, nodes=2, partitions=2) as cluster:
        async with FloClient(cluster.endpoints, timeout_ms=30_000) as client:
            await check(client, "old", is_kept=False)
            cluster.level_wait_s = 0
            await cluster.restart(1, PRESENT)
            for number in range(2):
                await check(client.with_namespace(f"mixed-{number}"), "mixed", is_kept=False)
            await cluster.restart(2, PRESENT)
            await cluster.reach(NEWEST)
            await check(client, "new", is_kept=True)
            (old,) = await client.runs.list(key="old")
            assert (old.key, old.state) == ("old", "cancelled")
