"""Clusters that earlier releases have stored get keys while they serve."""

import asyncio

import pytest

from cluster.levels import ACCESS
from flo import FloClient, UnauthorizedError
from tests.releases.kept import HERE, HeldClock, Kept, running
from tests.support.waiting import until


@pytest.mark.parametrize("release", ["0.1.0", "0.7.0"])
async def test_keys_come_without_the_wait_for_the_level_and_without_a_failed_call(
    release, tmp_path
):
    kept = Kept(HERE / release / "three", tmp_path)
    async with running(kept, HeldClock(kept.at_ms)) as (admin, nodes):
        endpoints = ",".join(str(node.config.client_address) for node in nodes)
        await until(lambda: all(node._parts.upgrade.lacking(ACCESS) is None for node in nodes))
        assert (await admin.keys.list()).keys == []
        assert all(node._data.directory.level < ACCESS for node in nodes), "the way back is open"
        made = await admin.keys.create("web", "write", namespace="new", keep_open=True)
        counted = []

        async def count(client):
            while True:
                counted.append((await client.kv.incr("n")).value)

        async with FloClient(endpoints, namespace="new", key=made.key) as client:
            counting = asyncio.create_task(count(client))
            await until(lambda: counted or counting.done())
            await admin.keys.require()
            await until(lambda: all(node._parts.describe.level() >= ACCESS for node in nodes))
            enough = len(counted) + 20
            await until(lambda: len(counted) > enough or counting.done())
            assert counting.cancel(), counting.exception()
        assert counted == list(range(1, len(counted) + 1))
        with pytest.raises(UnauthorizedError):
            await admin.kv.get("n")
