"""Tags and named schedules before, during and after the upgrade to level 20."""

import pytest

from cluster.levels import NEWEST
from flo import FloClient, ServerError
from tests.releases.upgraded import Upgraded
from tests.support.old_release import PRESENT

pytestmark = pytest.mark.nightly


async def check_below(client):
    await client.action.register("f")
    run = await client.start("f", tags=["a"])
    with pytest.raises(ServerError, match="a search by tags needs a cluster at level 20"):
        await client.runs.cancel(tags=["a"])
    with pytest.raises(ServerError, match="a named schedule needs a cluster at level 20"):
        await client.schedules.set("f", "acme", every="1h")
    assert (await run.status()).state == "ready"
    return run


async def test_starts_succeed_at_each_stage_and_the_rest_needs_the_level(
    release_0_17, tmp_path, caplog
):
    with Upgraded(dict.fromkeys((1, 2), release_0_17), tmp_path, nodes=2, partitions=2) as cluster:
        async with FloClient(cluster.endpoints, timeout_ms=30_000) as client:
            old = await check_below(client)
            assert caplog.text.count("no search by tags will find") == 1
            cluster.level_wait_s = 0
            await cluster.restart(1, PRESENT)
            for number in range(4):
                await check_below(client.with_namespace(f"mixed-{number}"))
            await cluster.restart(2, PRESENT)
            await cluster.reach(NEWEST)
            new = await client.start("f", tags=["a"])
            assert (await old.status()).tags == ("a",)
            assert [each.id for each in await client.runs.list(tags=["a"])] == [new.id]
            assert await client.schedules.set("f", "acme", every="1h")
            await old.cancel()
            assert (await client.runs.delete(states=["cancelled"])).changed == 1
